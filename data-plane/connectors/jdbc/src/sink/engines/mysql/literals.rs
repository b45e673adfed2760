//! Formats values as MySQL literals.

use std::fmt::Write as _;

use towpath_connect::Decimal;
use towpath_connect::data::java_text;
use towpath_sql_client::error::{DbError, RowError};

use crate::sink::cell::{Cell, Kind};
use crate::sink::reading::{FieldType, Reading};
use crate::sink::source_types::mysql_labels;
use crate::sink::store::TargetColumn;
use crate::sink::text;

/// The latest instant that a TIMESTAMP can hold in every server version.
const LAST_TIMESTAMP: i64 = 2_147_483_647;
/// The floats whose shortest decimal form the server misreads: it parses a double first, which then overflows or rounds
/// to a neighboring float.
const MISREAD_FLOATS: [f32; 2] = [f32::MAX, 7.038_531e-26];

/// The session settings that affect how literals are interpreted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Literals {
    pub(super) backslash_escapes: bool,
    /// Whether a TIMESTAMP column receives the record's exact instant. Otherwise it receives the local time in
    /// `db.timezone`, which the server interprets in the session's zone.
    pub(super) preserves_instants: bool,
}

impl Literals {
    /// Whether the column receives an instant rather than a local time.
    pub(super) fn writes_instant(self, column: &TargetColumn) -> bool {
        let FieldType { kind, reading } = &column.field_type;
        column.sql_type == "timestamp"
            && (self.preserves_instants || *kind == Kind::Instant || *reading == Reading::ZonedText)
    }

    pub(super) fn append(self, sql: &mut String, cell: &Cell, column: &TargetColumn) -> Result<(), DbError> {
        // Writing to a `String` cannot fail.
        match cell {
            Cell::Null => sql.push_str("NULL"),
            Cell::Boolean(value) => append_number(sql, u8::from(*value), column),
            Cell::Integer(number) => append_number(sql, number, column),
            Cell::Decimal(number) => append_number(sql, text::decimal(number), column),
            Cell::Float32(number) if MISREAD_FLOATS.contains(&number.abs()) && column.sql_type == "float" => {
                write!(sql, "{:e}", f64::from(*number)).ok();
            }
            Cell::Float32(number) if number.is_finite() && is_float(column) => {
                write!(sql, "{number:e}").ok();
            }
            Cell::Float64(number) if number.is_finite() && is_float(column) => {
                write!(sql, "{number:e}").ok();
            }
            // Send a decimal literal, as the Java drivers do. It rounds half up, whereas a float would round half to
            // even.
            Cell::Float32(number) if number.is_finite() => {
                append_number(sql, java_text::float32(*number), column);
            }
            Cell::Float64(number) if number.is_finite() => {
                append_number(sql, java_text::float64(*number), column);
            }
            Cell::Float32(number) if is_text(column) => {
                self.quote(sql, &java_text::float32(*number));
            }
            Cell::Float64(number) if is_text(column) => {
                self.quote(sql, &java_text::float64(*number));
            }
            Cell::Float32(_) | Cell::Float64(_) => {
                let problem = "would hold NaN or infinity, which MySQL and MariaDB cannot store in a number; use a text column";
                return Err(DbError::Row(RowError::new(Some(&column.name), problem)));
            }
            // Do not quote the number: the server may compare it as a float, so nearby 64-bit keys would match.
            Cell::Text(text) if is_exact_number(column) => {
                let problem = "holds numbers, but the field's text is not a number";
                let number = exact_number(text)
                    .ok_or_else(|| DbError::Row(RowError::new(Some(&column.name), problem)))?;
                sql.push_str(&number);
            }
            Cell::Text(text) if is_read_as_position(text, column) => {
                let problem = "has no label that equals the field's digits, and would read them as a label's position; \
                               send the label, or add it to the column";
                return Err(DbError::Row(RowError::new(Some(&column.name), problem)));
            }
            Cell::Text(text) => self.quote(sql, text),
            Cell::Bytes(bytes) => {
                sql.push_str("x'");
                for byte in bytes {
                    const HEX: &[u8; 16] = b"0123456789abcdef";
                    sql.push(char::from(HEX[usize::from(byte >> 4)]));
                    sql.push(char::from(HEX[usize::from(byte & 15)]));
                }
                sql.push('\'');
            }
            // Write an instant with `FROM_UNIXTIME`, because a text literal would be interpreted in the session's time
            // zone.
            Cell::Moment(moment, _)
                if self.writes_instant(column) && (1..=LAST_TIMESTAMP).contains(&moment.seconds()) =>
            {
                write!(
                    sql,
                    "FROM_UNIXTIME({}.{:06})",
                    moment.seconds(),
                    moment.nanos() / 1000
                )
                .ok();
            }
            Cell::Date(_) | Cell::Time(_) | Cell::Moment(..) | Cell::Array(_) => {
                self.quote(sql, &text::format_cell(cell).unwrap_or_default());
            }
        }
        Ok(())
    }

    fn quote(self, sql: &mut String, text: &str) {
        sql.push('\'');
        let special = |c: char| c == '\'' || (self.backslash_escapes && matches!(c, '\\' | '\0'));
        let mut rest = text;
        while let Some((before, after)) = rest.find(special).map(|index| rest.split_at(index)) {
            sql.push_str(before);
            let mut chars = after.chars();
            match chars.next() {
                Some('\'') => sql.push_str("''"),
                Some('\0') => sql.push_str("\\0"),
                _ => sql.push_str("\\\\"),
            }
            rest = chars.as_str();
        }
        sql.push_str(rest);
        sql.push('\'');
    }
}

/// Appends a number, quoted if the column is text. Otherwise MySQL would compare numerically: 7 would match `007`, and
/// 0 would match `abc`. In an `ENUM` or `SET`, a delete would match a label by its position.
fn append_number(sql: &mut String, number: impl std::fmt::Display, column: &TargetColumn) {
    let quote = if has_labels(column) || is_text(column) {
        "'"
    } else {
        ""
    };
    write!(sql, "{quote}{number}{quote}").ok();
}

/// Converts text to a numeric literal. The literal is built from the parsed number, so no raw text reaches the
/// statement.
fn exact_number(text: &str) -> Option<String> {
    let text = text.trim();
    if let Ok(integer) = text.parse::<i128>() {
        return Some(integer.to_string());
    }
    text.parse::<f64>().ok().filter(|number| number.is_finite())?;
    text.parse::<Decimal>().ok().map(|number| text::decimal(&number))
}

/// Whether an `ENUM` or `SET` would select labels by the text's number, because it has no such label.
fn is_read_as_position(text: &str, column: &TargetColumn) -> bool {
    has_labels(column)
        && text.trim().parse::<u64>().is_ok()
        && mysql_labels(&column.declared)
            .is_some_and(|labels| !labels.iter().any(|label| label == text.trim_end()))
}

fn has_labels(column: &TargetColumn) -> bool {
    matches!(column.sql_type.as_str(), "enum" | "set")
}

fn is_text(column: &TargetColumn) -> bool {
    ["char", "text", "binary", "blob"]
        .iter()
        .any(|end| column.sql_type.ends_with(end))
}

fn is_float(column: &TargetColumn) -> bool {
    matches!(column.sql_type.as_str(), "float" | "double")
}

fn is_exact_number(column: &TargetColumn) -> bool {
    matches!(
        column.sql_type.as_str(),
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numeric_string_becomes_a_literal_without_precision_loss() {
        for (text, expected) in [
            (" +01800000000000000001 ", Some("1800000000000000001")),
            ("-1.50", Some("-1.50")),
            ("1.8e18", Some("1800000000000000000")),
            ("1 OR 1", None),
            ("NaN", None),
            ("", None),
        ] {
            assert_eq!(exact_number(text).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn string_literals_escape_quotes_and_backslashes() {
        for (backslash_escapes, expected) in [(true, r"'a''b\\''\0'"), (false, "'a''b\\''\0'")] {
            let mut sql = String::new();
            Literals {
                backslash_escapes,
                preserves_instants: true,
            }
            .quote(&mut sql, "a'b\\'\0");
            assert_eq!(sql, expected);
        }
    }
}
