//! Finds the values that the natural type in the target cannot store, such as NaN in MySQL. Their column becomes text or
//! bytes when the first one arrives.

use std::ops::RangeInclusive;

use towpath_java_time::moment::SECONDS_PER_DAY;
use towpath_sql_client::database::Database;

use super::names::TypeName;
use super::retyping::Retype;
use super::{CopiedType, Engine};
use crate::sink::capacity::{Capacity, Check};
use crate::sink::cell::{Cell, Kind};
use crate::sink::store::TableColumn;

/// The years 1 to 9999, in days since 1970.
const MYSQL_DAYS: RangeInclusive<i64> = -719_162..=2_932_896;
/// MySQL parses a JSON fraction exactly only if its digits and its power of ten are both exact as doubles.
const MAX_DIGITS: u64 = (1 << 53) - 1;
const MAX_POWER: u64 = 22;

/// A check of a column's values, and the alteration to make when a value fails the check.
#[derive(Clone, Debug)]
pub(crate) struct Limit {
    rule: Rule,
    pub(crate) wider: String,
    pub(crate) retype: Retype,
}

#[derive(Clone, Debug)]
enum Rule {
    /// The value must not contain this text. PostgreSQL's text cannot contain U+0000, `jsonb` cannot contain its
    /// escape, and an integer cannot be NaN.
    Without(&'static str),
    Labels(Vec<String>),
    /// The value must not be the empty string, which is MySQL's invalid enum value.
    NotEmpty,
    MaxBytes(usize),
    Finite,
    Dates,
    /// The value must be a real calendar date. PostgreSQL has no year, month or day 0, and no February 30.
    CalendarDates,
    Digits(Check),
    /// Each number must be exact as a 64-bit integer or a double, which is how MySQL's `JSON` stores it.
    JsonNumbers,
}

impl Limit {
    pub(crate) fn new(column: &TableColumn, copied: &CopiedType, kind: &Kind) -> Option<Self> {
        let capacity = Capacity::parse(copied.target, &column.declared);
        let is_from_postgres = copied.engine == Engine::Postgres;
        let mut wider = copied.text_type();

        let rule = match (copied.target, capacity) {
            _ if !copied.labels.is_empty() => Rule::Labels(copied.labels.clone()),
            (_, Some(Capacity::Integer(_))) if is_from_postgres && copied.has_fixed_text => {
                if copied.target == Database::Postgres {
                    "numeric".clone_into(&mut wider);
                }
                Rule::Without("NaN")
            }
            (Database::Postgres, _) if is_from_postgres => return None,
            (Database::Postgres, Some(Capacity::Date | Capacity::Timestamp(_) | Capacity::Instant(_)))
                if copied.has_fixed_text =>
            {
                Rule::CalendarDates
            }
            (Database::Postgres, Some(Capacity::Text(_))) if *kind == Kind::Text => {
                "bytea".clone_into(&mut wider);
                Rule::Without("\0")
            }
            (Database::Postgres, _) if column.sql_type == "jsonb" => Rule::Without("\\u0000"),
            (Database::Postgres | Database::Sqlite, _) => return None,
            // Check the length in bytes, because the source's character set may need fewer bytes than `utf8mb4`.
            (_, Some(Capacity::Text(Some(most)))) if column.sql_type.ends_with("text") => {
                Rule::MaxBytes(most)
            }
            _ if column.sql_type == "enum" => {
                let labels = TypeName::new(&column.declared).labels()?;
                labels
                    .iter()
                    .all(|label| !label.is_empty())
                    .then_some(Rule::NotEmpty)?
            }
            _ if column.sql_type == "json" => Rule::JsonNumbers,
            _ if !is_from_postgres => return None,
            (_, Some(Capacity::Float32 | Capacity::Float64)) => Rule::Finite,
            (_, Some(Capacity::Date | Capacity::Timestamp(_))) => Rule::Dates,
            (_, Some(Capacity::Decimal(_))) if *kind == Kind::Text => {
                Rule::Digits(Check::new(copied.target, &column.declared, kind)?)
            }
            _ => return None,
        };

        Some(Self {
            rule,
            retype: Retype::for_limit(column, copied, wider.clone()),
            wider,
        })
    }

    pub(crate) fn accepts(&self, cell: &Cell) -> bool {
        match (&self.rule, cell) {
            (Rule::Without(forbidden), Cell::Text(text)) => !text.contains(forbidden),
            (Rule::Labels(labels), Cell::Text(text)) if !text.starts_with('{') => {
                labels.iter().any(|label| **label == **text)
            }
            (Rule::Labels(_), Cell::Array(cells)) => cells.iter().all(|cell| self.accepts(cell)),
            (Rule::NotEmpty, Cell::Text(text)) => !text.is_empty(),
            (Rule::MaxBytes(most), Cell::Text(text)) => text.len() <= *most,
            (Rule::Finite, Cell::Float32(number)) => number.is_finite(),
            (Rule::Finite, Cell::Float64(number)) => number.is_finite(),
            (Rule::Dates, Cell::Date(days)) => MYSQL_DAYS.contains(days),
            (Rule::Dates, Cell::Moment(_, wall)) => {
                MYSQL_DAYS.contains(&wall.0.seconds().div_euclid(SECONDS_PER_DAY))
            }
            // A date that arrives as text is infinity.
            (Rule::Dates, Cell::Text(_)) => false,
            (Rule::CalendarDates, Cell::Text(text)) => starts_with_calendar_date(text),
            (Rule::Digits(check), _) => check.accepts(cell),
            (Rule::JsonNumbers, Cell::Text(json)) => has_exact_numbers(json),
            _ => true,
        }
    }
}

fn starts_with_calendar_date(text: &str) -> bool {
    let date = text.split_once(' ').map_or(text, |(date, _)| date);
    !date.starts_with("0000") && date.parse::<chrono::NaiveDate>().is_ok()
}

fn has_exact_numbers(json: &str) -> bool {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let mut tokens = json.split(|c: char| {
        let was_in_string = is_in_string;
        is_in_string ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        was_in_string || !matches!(c, '0'..='9' | '.' | '-' | '+' | 'e' | 'E')
    });
    // Accept a lone `e`, which is what the split leaves of `true` and `false`.
    tokens.all(|token| {
        matches!(token, "" | "e")
            || token.parse::<i64>().is_ok()
            || token.parse::<u64>().is_ok()
            || is_exact_double(token).unwrap_or(false)
    })
}

fn is_exact_double(number: &str) -> Option<bool> {
    let number = number.trim_start_matches('-');
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}");
    let power = i64::from(exponent.parse::<i32>().ok()?) - i64::try_from(fraction.len()).ok()?;
    let printed = format!("{:e}", number.parse::<f64>().ok()?).replace('.', "");
    Some(
        digits.parse::<u64>().ok()? <= MAX_DIGITS
            && power.unsigned_abs() <= MAX_POWER
            && printed.split_once('e')?.0.trim_matches('0') == digits.trim_matches('0'),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_numbers_are_exact_if_they_fit_an_integer_or_a_double() {
        assert!(has_exact_numbers(
            r#"{"a\"": "0.12345678901234567890\\", "b": [-9223372036854775807, -0.0, 1.50, 2.5e-7, 0.1234567890123456, true]}"#
        ));
        assert!(!has_exact_numbers(r#"{"a\\": 0.12345678901234567890}"#));
        for number in [
            "123456789012345678901234567890",
            "0.9187219868413551",
            "1e-23",
            "9.000000000000001",
        ] {
            assert!(!has_exact_numbers(number), "{number}");
        }
    }
}
