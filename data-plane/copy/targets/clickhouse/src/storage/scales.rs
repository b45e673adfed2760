//! Chooses the types with which a view shows decimals, so that their products do not overflow.
//!
//! ClickHouse checks no product of decimals with over 18 digits, and a product has the places of all its factors. A view
//! therefore shows each such decimal with 76 digits. If a column is stored with many places, as an unconstrained
//! `numeric` is, the view shows 10 places while they suffice. The storage's types never change.
//!
//! Once a value needs more, the view shows all such columns of the table with 26 places, so that ClickHouse refuses a
//! product of three. With a scale in between, or a mix of scales, that product would overflow at small values.
//! `coalesce`, `CASE` and `/` also fail on a mix.
//!
//! A cast hides a column of the sorting key from the primary index. The view therefore widens such a column by adding a
//! zero, which the index understands. If the view drops places, a `minmax` index on the cast finds the rows instead.
//!
//! Invariant: a field's [`Digits`] cover every row of its storage. The view is recreated before a row that needs more
//! is inserted.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_copy::cells::Cells;
use towpath_copy::keys::CASTS;

use super::{Field, Storage, index_name};
use crate::client::Client;
use crate::errors::{RequestError, Result};
use crate::sql::list;
use crate::types::{CHECKED_PRECISION, DEFAULT_SCALE, MAX_PRECISION, MEDIUM_PRECISION};
use crate::values::{ColumnType, Scalar};

/// The largest scale that a view shows regardless of the values.
const MAX_FIXED_SCALE: u8 = 18;
/// The fewest places that remain of a larger scale. A quotient has only the places of its dividend.
pub(crate) const MIN_SHOWN_SCALE: u8 = 10;
/// How long the stream waits while the values of one table are measured.
const MEASURE_SECONDS: u32 = 60;

/// What the values of a column need. The field names are part of the stored state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digits {
    scale: u8,
    /// Whether a stored value can exceed 38 digits.
    is_large: bool,
}

/// The digits of some fields, by column ID.
pub(crate) type DigitsById = BTreeMap<u32, Digits>;

impl Digits {
    /// Returns what a value with these digits before and after the point needs, or `None` if the view shows the stored
    /// scale for all values.
    pub(crate) fn new(stored: Scalar, whole: usize, places: usize) -> Option<Self> {
        let scale = reducible_scale(stored)?;
        let needed = [MIN_SHOWN_SCALE, DEFAULT_SCALE]
            .into_iter()
            .find(|level| places <= usize::from(*level));
        Some(Self {
            scale: needed.map_or(scale, |level| level.min(scale)),
            is_large: whole + usize::from(scale) > usize::from(MEDIUM_PRECISION),
        })
    }

    /// Like [`Self::new`], for a number in the stream's text.
    pub(crate) fn from_value(stored: Scalar, text: &[u8]) -> Option<Self> {
        let mut parts = text
            .strip_prefix(b"-")
            .unwrap_or(text)
            .split(|byte| *byte == b'.');
        let [whole, places] = [parts.next(), parts.next()].map(|part| part.map_or(0, <[u8]>::len));
        Self::new(stored, whole, places)
    }

    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            scale: self.scale.max(other.scale),
            is_large: self.is_large || other.is_large,
        }
    }
}

fn reducible_scale(stored: Scalar) -> Option<u8> {
    match stored {
        Scalar::Decimal { scale, .. } if scale > MAX_FIXED_SCALE => Some(scale),
        _ => None,
    }
}

/// Returns the type with which a view shows a column. `digits` is `None` if they are unknown.
pub(crate) fn shown_type(stored: Scalar, digits: Option<Digits>) -> Scalar {
    match stored {
        Scalar::Decimal { precision, scale } if precision > CHECKED_PRECISION => Scalar::Decimal {
            precision: MAX_PRECISION,
            scale: digits.map_or(scale, |digits| digits.scale),
        },
        _ => stored,
    }
}

/// Whether a view can show a column of the `stored` type as `shown`.
pub(crate) fn can_show(stored: Scalar, shown: &str) -> bool {
    let reduced = [MIN_SHOWN_SCALE, DEFAULT_SCALE].map(|scale| {
        reducible_scale(stored).map(|_| Digits {
            scale,
            is_large: false,
        })
    });
    let types = reduced
        .into_iter()
        .chain([None])
        .map(|digits| shown_type(stored, digits));
    types
        .chain([stored])
        .any(|scalar| shown == scalar.to_string() || shown == scalar.nullable().to_string())
}

impl Field {
    /// Returns the most digits that a stored value can have before the point.
    pub(crate) fn max_whole_digits(&self) -> u8 {
        match (self.data_type.scalar, self.digits) {
            (Scalar::Decimal { scale, .. }, Some(digits)) if !digits.is_large => {
                MEDIUM_PRECISION.saturating_sub(scale)
            }
            (Scalar::Decimal { precision, scale }, _) => precision.saturating_sub(scale),
            _ => 0,
        }
    }
}

impl Storage {
    pub(crate) fn shown_type(&self, field: &Field) -> Scalar {
        shown_type(field.data_type.scalar, self.shown_digits(field))
    }

    /// Returns a field's digits with the scale that it shares with the table's other fields.
    fn shown_digits(&self, field: &Field) -> Option<Digits> {
        let own = field.digits?;
        let stored = reducible_scale(field.data_type.scalar)?;
        let needed = self.fields.iter().filter_map(|other| Some(other.digits?.scale));
        let shared = needed.max().filter(|scale| *scale >= DEFAULT_SCALE);
        // A large value may not fit with more places than it is stored with.
        let limit = if own.is_large {
            stored
        } else {
            stored.max(DEFAULT_SCALE)
        };
        Some(Digits {
            scale: shared.map_or(own.scale, |scale| scale.min(limit)),
            ..own
        })
    }

    /// Whether the view shows a field with more places than it does in a new table.
    pub(crate) fn is_raised(&self, field: &Field) -> bool {
        self.shown_digits(field)
            .is_some_and(|digits| digits.scale > MIN_SHOWN_SCALE)
    }

    /// Whether the view shows a field with fewer places than the storage has.
    fn is_reduced(&self, field: &Field) -> bool {
        let scales = self
            .shown_digits(field)
            .zip(reducible_scale(field.data_type.scalar));
        scales.is_some_and(|(digits, stored)| digits.scale < stored)
    }

    /// Returns the definitions of the indexes that serve the view's casts of the sorting key, by name.
    pub(crate) fn cast_indexes(&self) -> BTreeMap<String, String> {
        let index = |field: &Field| {
            let cast = self.show(field, field.quoted(), field.data_type.is_nullable);
            (index_name(&cast), format!("{cast} TYPE minmax GRANULARITY 1"))
        };
        let fields = self.fields_of(&self.position()).into_iter();
        fields
            .filter(|field| self.is_reduced(field) && !self.has_nullable_position())
            .map(index)
            .collect()
    }

    /// Reports a cast of the sorting key that no index can serve.
    pub(crate) fn unindexed_cast(&self) -> Option<Finding> {
        let mut fields = self.fields_of(&self.position()).into_iter();
        let field = fields.find(|field| self.is_reduced(field) && self.has_nullable_position())?;
        let message = format!(
            "a filter on \"{}\" of \"{}\" uses no index, because the view casts it and the layout has a nullable column",
            field.alias, self.view
        );
        let fix = format!(
            "in `{CASTS}`, cast it to a decimal with at most {MAX_FIXED_SCALE} places, such as `decimal(38,10)`"
        );
        Some(Finding::new(FindingKind::Setting, Severity::Notice, message, fix).with_key(CASTS))
    }

    /// With `FINAL`, the server uses no skipping index of such a table.
    fn has_nullable_position(&self) -> bool {
        self.fields_of(&self.position())
            .iter()
            .any(|field| field.data_type.is_nullable)
    }

    /// Converts `value`, an expression of the field's stored type, to its type in the view.
    pub(crate) fn show(&self, field: &Field, value: String, is_nullable: bool) -> String {
        let cast = |value: String, scalar| format!("CAST({value} AS {})", ColumnType { scalar, is_nullable });
        let medium = |scale| Scalar::Decimal {
            precision: MEDIUM_PRECISION,
            scale,
        };

        let shown = self.shown_type(field);
        let is_sorted = self.position().contains(&field.id);
        match (field.data_type.scalar, self.shown_digits(field)) {
            (stored, _) if stored == shown => value,
            (Scalar::Decimal { scale, .. }, Some(digits)) if is_sorted && digits.scale > scale => {
                format!("{value} + toDecimal256(0, {})", digits.scale)
            }
            _ if is_sorted && !self.is_reduced(field) => format!("{value} + toDecimal256(0, 0)"),
            // An index has this cast and sees later rows too, so it must accept any value.
            _ if is_sorted => cast(value, shown),
            // Drop the places in 128 bits, because a division in 256 bits takes many times as long.
            (Scalar::Decimal { scale, .. }, Some(digits)) if self.is_reduced(field) && !digits.is_large => {
                cast(cast(cast(value, medium(scale)), medium(digits.scale)), shown)
            }
            _ => cast(value, shown),
        }
    }

    /// Raises the digits of the fields to at least `needed`.
    pub(crate) fn widen(&mut self, needed: &DigitsById) {
        for field in &mut self.fields {
            if let Some(needed) = needed.get(&field.id) {
                field.digits = Some(field.digits.map_or(*needed, |own| own.max(*needed)));
            }
        }
    }

    /// Returns the digits of the fields for which `rows` need more.
    pub(crate) fn excess(&self, rows: &[&Bytes]) -> DigitsById {
        let mut needed = DigitsById::new();
        if self.fields.iter().all(|field| field.digits.is_none()) {
            return needed;
        }

        for (field, cell) in rows
            .iter()
            .flat_map(|rows| self.fields.iter().cycle().zip(Cells::new(rows)))
        {
            if let Some((own, value)) = field.digits.zip(cell.value())
                && let Some(digits) = Digits::from_value(field.data_type.scalar, value)
                && own.max(digits) != own
            {
                let entry = needed.entry(field.id).or_insert(digits);
                *entry = entry.max(digits);
            }
        }
        needed
    }
}

/// Returns an expression for the most digits that `value` has before and after the point. The query needs
/// `output_format_decimal_trailing_zeros = 0`.
pub(crate) fn count_digits(value: &str) -> String {
    let parts = format!("splitByChar('.', ifNull(toString(abs({value})), ''))");
    format!("[max(length({parts}[1])), max(length({parts}[2]))]")
}

/// Returns what the rows of `table` need. `values` has fields with their expressions. If the server refuses or takes too
/// long, the fields need their stored types.
pub(crate) async fn measure(
    client: &Client,
    table: &str,
    mut values: Vec<(&Field, String)>,
) -> Result<DigitsById, RequestError> {
    values.retain(|(field, _)| reducible_scale(field.data_type.scalar).is_some());
    if values.is_empty() {
        return Ok(DigitsById::new());
    }

    let query = format!(
        "SELECT [{}] FROM {} SETTINGS output_format_decimal_trailing_zeros = 0, max_execution_time = {MEASURE_SECONDS}",
        list(values.iter().map(|(_, value)| count_digits(value))),
        client.table(table)
    );
    let counts = match client.query_one::<(Vec<[usize; 2]>,)>(&query).await {
        Ok((counts,)) => counts,
        Err(error) if error.is_outage() => return Err(error),
        Err(_) => vec![[usize::from(MAX_PRECISION); 2]; values.len()],
    };

    let digits = values
        .iter()
        .zip(counts)
        .filter_map(|((field, _), [whole, places])| {
            Some((field.id, Digits::new(field.data_type.scalar, whole, places)?))
        });
    Ok(digits.collect())
}
