//! Converts one value to the kind in which a target stores it.

use std::borrow::Cow;

use super::json;
use super::rules::{Action, Rule, Rules};
use super::spelling::{canonical, decimal, float, into_bytes, split_digits};
use crate::messages::{Column, Conversion, Fallback, Problem, Translation, TypeKind};

pub(super) const REPLACEMENT: &str = "\u{fffd}";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Converted<'a> {
    /// The same value, in the target's format.
    Exact(Cow<'a, [u8]>),
    /// A substitute for a value that the target cannot hold. `None` is null.
    Changed(Option<Vec<u8>>),
    /// The target cannot hold the value, and no rule replaces it.
    Rejected,
}

impl Converted<'_> {
    pub fn value(&self) -> Option<&[u8]> {
        match self {
            Self::Exact(value) => Some(value),
            Self::Changed(value) => value.as_deref(),
            Self::Rejected => None,
        }
    }

    pub(super) fn into_owned(self) -> Converted<'static> {
        match self {
            Self::Exact(value) => Converted::Exact(value.into_owned().into()),
            Self::Changed(value) => Converted::Changed(value),
            Self::Rejected => Converted::Rejected,
        }
    }
}

impl Conversion {
    pub fn convert<'a>(&self, value: &'a [u8]) -> Converted<'a> {
        match (
            self.cast(value).unwrap_or(Converted::Rejected),
            self.effective_fallback(),
        ) {
            (converted @ Converted::Exact(_), _) | (converted, Fallback::Unspecified) => converted,
            (_, Fallback::Null) => Converted::Changed(None),
            (_, Fallback::Park) => Converted::Rejected,
        }
    }

    /// Says how the conversion changes values, such as "an invalid date becomes NULL".
    pub(crate) fn describe(&self) -> &'static str {
        match (self.source_kind(), self.cast_kind()) {
            _ if self.fallback() == Fallback::Null => "an unsupported value becomes NULL",
            _ if self.is_array => "array bounds are dropped",
            _ if self.rounds => "a number is rounded",
            (_, TypeKind::Boolean) => "any number but 0 becomes true",
            (_, TypeKind::Date | TypeKind::Timestamp | TypeKind::Instant) => "an invalid date becomes NULL",
            (TypeKind::Binary, _) => "a byte that is not text becomes U+FFFD",
            _ => "NUL becomes U+FFFD",
        }
    }

    /// Whether replacing this conversion with `new` leaves all stored values as they are. The fallback matters only if
    /// it has changed a value. More years matter only if a date outside the old range may have become NULL.
    pub(crate) fn keeps_values(&self, new: &Self, has_changed_values: bool) -> bool {
        let has_all_years = new.last_year == 0
            || (self.last_year != 0 && new.first_year <= self.first_year && new.last_year >= self.last_year);
        let has_same_substitutes = match (self.effective_fallback(), new.effective_fallback()) {
            (Fallback::Null, _) => self == new,
            // An invalid date's replacement is NULL too.
            (Fallback::Unspecified, Fallback::Null) => has_date(self.cast_kind()),
            (old, new) => old == new,
        };
        let adjusted = Self {
            first_year: new.first_year,
            last_year: new.last_year,
            fallback: new.fallback,
            forbids_substitutes: new.forbids_substitutes,
            ..*self
        };
        adjusted == *new && has_all_years && (has_same_substitutes || !has_changed_values)
    }

    fn effective_fallback(&self) -> Fallback {
        if self.forbids_substitutes {
            Fallback::Park
        } else {
            self.fallback()
        }
    }

    fn cast<'a>(&self, value: &'a [u8]) -> Option<Converted<'a>> {
        let text = || str::from_utf8(value).ok();
        match (self.source_kind(), self.cast_kind()) {
            (kind, _) if self.is_array => {
                let json = json::from_array(kind, text()?)?;
                Some(match self.store(json.as_bytes())? {
                    Converted::Exact(json) if value.starts_with(b"[") => {
                        Converted::Changed(Some(json.into_owned()))
                    }
                    converted => converted.into_owned(),
                })
            }
            _ if self.rounds => self.round(text()?),
            _ if self.trims_padding => {
                let padding = value.iter().rev().take_while(|byte| **byte == b' ').count();
                self.store(&value[..value.len() - padding])
            }
            (_, TypeKind::Boolean) => {
                let number = match text()? {
                    "f" => "0".into(),
                    "t" => "1".into(),
                    number => decimal(number)?,
                };
                let texts = if self.target_kind() == TypeKind::Int64 {
                    ["0", "1"]
                } else {
                    ["f", "t"]
                };
                let truth = texts[usize::from(number != "0")].as_bytes();
                Some(match &*number {
                    "0" | "1" => Converted::Exact(truth.into()),
                    _ => Converted::Changed(Some(truth.to_vec())),
                })
            }
            (TypeKind::Binary, TypeKind::Text) => self.store(&from_hex(value)?).map(Converted::into_owned),
            (kind, TypeKind::Binary) if kind != TypeKind::Binary => {
                Some(Converted::Exact(to_hex(value).into_bytes().into()))
            }
            _ => self.store(value),
        }
    }

    pub(super) fn store<'a>(&self, value: &'a [u8]) -> Option<Converted<'a>> {
        let kind = self.target_kind();
        let text = || str::from_utf8(value).ok();

        let ordinary = match kind {
            TypeKind::Json => return Some(json::fit(self, value)),
            TypeKind::Text if !self.holds_nul && value.contains(&0) => {
                let replaced = String::from_utf8_lossy(value).replace('\0', REPLACEMENT);
                return Some(Converted::Changed(Some(replaced.into_bytes())));
            }
            TypeKind::Text if text().is_none() => {
                return Some(Converted::Changed(Some(
                    into_bytes(String::from_utf8_lossy(value)).into_owned(),
                )));
            }
            TypeKind::Decimal => match decimal(text()?) {
                Some(number) if !self.holds_digits(&number) => return None,
                number => number.map(into_bytes),
            },
            TypeKind::Float32 | TypeKind::Float64 => float(kind, text()?).map(into_bytes),
            TypeKind::Date | TypeKind::Timestamp | TypeKind::Instant => match is_calendar_date(text()?) {
                Some(true) if !self.holds_year(value) => return None,
                Some(true) => Some(canonical(kind, value)),
                Some(false) => return Some(Converted::Changed(None)),
                None => None,
            },
            _ => Some(canonical(kind, value)),
        };

        ordinary
            .or_else(|| self.holds_special_values.then(|| canonical(kind, value)))
            .map(Converted::Exact)
    }

    fn holds_year(&self, date: &[u8]) -> bool {
        let year = || str::from_utf8(date.get(..4)?).ok()?.parse().ok();
        self.last_year == 0 || year().is_some_and(|year| (self.first_year..=self.last_year).contains(&year))
    }

    pub(super) fn holds_digits(&self, number: &str) -> bool {
        let digits = number.trim_start_matches(['-', '0']);
        let (whole, rest) = split_digits(digits);
        let fraction = rest.strip_prefix('.').unwrap_or(rest);
        let precision = self.precision as usize;
        let scale = self.scale as usize;
        precision == 0 || (whole.len() + scale <= precision && fraction.len() <= scale)
    }
}

impl Translation {
    /// Explains a [`Converted::Rejected`] of this column, and advises a rule that keeps all its values.
    pub fn rejection(&self, column: u32) -> Problem {
        let source = self.source.clone().unwrap_or_default();
        let conversion = self.conversions.get(&column).copied().unwrap_or_default();
        let text = Action::Retype(TypeKind::Text);

        let (what, action) = match (conversion.source_kind(), conversion.cast_kind()) {
            _ if conversion.is_array => ("an array that the target cannot hold as JSON", text),
            (_, TypeKind::Boolean) => ("a number other than 0 and 1", Action::Keep),
            (TypeKind::Binary, _) => ("bytes that the target cannot hold as text", Action::Keep),
            (_, TypeKind::Text) => (
                "a character that the target cannot hold, such as NUL",
                Action::Retype(TypeKind::Binary),
            ),
            (_, TypeKind::Json) => ("JSON that the target cannot hold", text),
            (_, TypeKind::Date | TypeKind::Timestamp | TypeKind::Instant) => {
                ("a date that is invalid or out of the target's range", text)
            }
            _ => (
                "NaN, an infinity, or a number with more digits than the target holds",
                text,
            ),
        };

        let name = source.column(column).map_or("", |column| &column.name);
        let rule = Rule::new(&source.name.clone().unwrap_or_default(), Some(name), action);
        let advice = Rules(vec![rule]).advice();
        if source.key.contains(&column) {
            return Problem::new(format!("its key column \"{name}\" has {what}"), advice);
        }
        let mut fix = format!("{advice}; to keep the type and store NULL instead, end the rule with `=null`");
        fix.push_str(match (conversion.source_kind(), conversion.cast_kind()) {
            _ if conversion.is_array => ", or to drop an array's lower bounds, with `=replace`",
            (_, TypeKind::Decimal) => ", or for other digits, with `=decimal(P,S)` or `=float`, which round",
            (_, TypeKind::Boolean) => ", or to store true, with `=replace`",
            (_, TypeKind::Text | TypeKind::Json) => {
                ", or to store U+FFFD for each unsupported character, with `=replace`"
            }
            _ => "",
        });
        if let Some(selector) = source.column(column).and_then(type_selector) {
            fix += &format!("; for all columns of this type, begin the rule with `{selector}=`");
        }
        Problem::new(format!("its column \"{name}\" has {what}"), fix)
    }
}

/// Returns the selector of a rule for the column's type.
fn type_selector(column: &Column) -> Option<String> {
    let declared = column.r#type.as_ref()?;
    let name = &declared.name.as_ref()?.name;
    Some(match &declared.modifiers[..] {
        _ if declared.is_array => format!("{name}[]"),
        [width] if name == "tinyint" => format!("{name}({width})"),
        _ => name.clone(),
    })
}

pub(super) fn has_date(kind: TypeKind) -> bool {
    matches!(kind, TypeKind::Date | TypeKind::Timestamp | TypeKind::Instant)
}

/// Whether the text begins with a day that exists. `None` for an infinity, or a year before Christ or after 9999.
fn is_calendar_date(text: &str) -> Option<bool> {
    if text.get(4..5)? != "-" || text.ends_with("BC") {
        return None;
    }
    let [year, month, day] = [0..4, 5..7, 8..10].map(|range| text.get(range)?.parse::<u32>().ok());
    let year = year?;
    let days = match month? {
        2 => 28 + u32::from(year.is_multiple_of(if year.is_multiple_of(100) { 400 } else { 4 })),
        4 | 6 | 9 | 11 => 30,
        1..=12 => 31,
        _ => 0,
    };
    Some(year > 0 && (1..=days).contains(&day?))
}

/// Encodes a binary value as the stream does: `\x` followed by hex digits.
pub fn to_hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    "\\x"
        .chars()
        .chain(digits.filter_map(|digit| char::from_digit(digit.into(), 16)))
        .collect()
}

pub fn from_hex(text: &[u8]) -> Option<Vec<u8>> {
    let (pairs, []) = text.strip_prefix(b"\\x")?.as_chunks::<2>() else {
        return None;
    };
    let digit = |byte: u8| char::from(byte).to_digit(16);
    pairs
        .iter()
        .map(|&[high, low]| u8::try_from(digit(high)? * 16 + digit(low)?).ok())
        .collect()
}
