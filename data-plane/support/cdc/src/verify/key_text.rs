//! Turns the value of a key column back into the text by which a query finds its row.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use towpath_connect::data::logical::MILLIS_PER_DAY;
use towpath_connect::{Decimal, Schema, Type, Value};
use uuid::Uuid;

use super::KeyedTable;
use crate::Column;
use crate::modes::from_hex;
use crate::temporal::{DAY, iso};

pub(super) const UUID: &str = "io.debezium.data.Uuid";
const CONNECT_PREFIX: &str = "org.apache.kafka.connect.data.";
const TIME_PREFIX: &str = "io.debezium.time.";
/// A double identifies every decimal with this many digits.
const DOUBLE_DIGITS: i32 = 15;
/// The maximum scale of a decimal, which is PostgreSQL's limit.
const MAX_SCALE: usize = 16_383;

/// The content of a cell, before the database's own spelling.
#[derive(Debug)]
pub enum Literal {
    Text(String),
    Bytes(Vec<u8>),
    Boolean(bool),
}

/// Returns the text by which a query finds `value` in the key column at `index`. `value` is text, or is as in an
/// event's key, with or without its schema. If a string can be interpreted in several ways, prefers the one that
/// converts back to `value`.
pub(super) fn key_text<R>(table: &impl KeyedTable<R>, index: usize, value: &Value) -> Option<String> {
    let column = &table.table().columns[index];
    let schema = column
        .schema
        .as_deref()
        .filter(|schema| !is_rounded(column, schema))?;
    let convert = |literal: Literal| {
        let text = table.spell(index, literal);
        let converted = table.value(index, Some(text.as_str()))?;
        (!converted.is_null()).then_some((text, converted))
    };
    let readings: Vec<_> = literals(schema, value).into_iter().filter_map(convert).collect();
    let exact = readings.iter().position(|(_, converted)| converted == value);
    let (text, _) = readings.into_iter().nth(exact.unwrap_or_default())?;
    Some(text)
}

/// Whether this text is certain to be valid in SQL if it converts to a value of the column, so that the server need not
/// be asked.
pub(super) fn is_known_valid(column: &Column, text: &str) -> bool {
    column
        .schema
        .as_deref()
        .is_some_and(|schema| match (schema.name(), schema.kind()) {
            (Some(name), _) => name == UUID,
            (None, Type::String) => column.is_character && text.is_ascii(),
            (None, _) => true,
        })
}

/// Whether events show only a part of the column's value. A query would then miss the row, which would look deleted.
fn is_rounded(column: &Column, schema: &Schema) -> bool {
    let name = schema.name().unwrap_or_default();
    if matches!(name.strip_prefix(CONNECT_PREFIX), Some("Time" | "Timestamp")) {
        return column.scale.or(column.length).is_some_and(|digits| digits > 3);
    }
    if schema.kind() == Type::Float64 && column.type_name != "float8" {
        return !matches!(column.length, Some(1..=DOUBLE_DIGITS));
    }
    matches!(
        name.strip_prefix(TIME_PREFIX),
        Some("ZonedTime" | "MicroDuration")
    )
}

fn literals(schema: &Schema, value: &Value) -> Vec<Literal> {
    let name = schema.name().unwrap_or_default();
    let logical = name
        .strip_prefix(TIME_PREFIX)
        .or(name.strip_prefix(CONNECT_PREFIX));
    let text = match (logical, value) {
        (Some("Decimal"), Value::String(text)) => {
            let scale = schema.parameter("scale").and_then(|scale| scale.parse().ok());
            let encoded = STANDARD.decode(text.as_bytes()).ok().zip(scale);
            let encoded = encoded.map(|(bytes, scale)| Decimal::from_bytes(&bytes, scale));
            let decimal = text.parse::<Decimal>().ok().or(encoded);
            decimal.as_ref().and_then(decimal_text)
        }
        (Some(logical), _) if !matches!(logical, "Decimal" | "Year") => time_text(logical, value),
        (_, Value::String(text)) if name == UUID => Uuid::try_parse(text).ok().map(|uuid| uuid.to_string()),
        (_, Value::String(text)) => return string_literals(schema.kind(), text),
        (_, Value::Bytes(bytes)) => return vec![Literal::Bytes(bytes.to_vec())],
        (_, Value::Boolean(flag)) => return vec![Literal::Boolean(*flag)],
        (_, Value::Decimal(decimal)) => decimal_text(decimal),
        (_, Value::Float32(number)) => Some(number.to_string()),
        (_, Value::Float64(number)) => Some(number.to_string()),
        // Debezium's `VariableScaleDecimal`.
        (_, Value::Struct(fields)) => match fields.values() {
            [Value::Int32(scale), Value::Bytes(bytes)] => decimal_text(&Decimal::from_bytes(bytes, *scale)),
            _ => None,
        },
        (_, other) => other.as_integer().map(|number| number.to_string()),
    };
    Vec::from_iter(text.map(Literal::Text))
}

/// Returns the possible interpretations of a string. It may be encoded binary data, which `binary.handling.mode`, JSON
/// and a target's key all represent as strings.
fn string_literals(kind: Type, text: &str) -> Vec<Literal> {
    let base64 = [STANDARD.decode(text).ok(), URL_SAFE.decode(text).ok()];
    let base64 = base64.into_iter().flatten();
    match kind {
        Type::Boolean => vec![Literal::Boolean(matches!(text, "true" | "t" | "1"))],
        Type::Bytes => {
            let prefixed = text.strip_prefix("\\x").or(text.strip_prefix("0x"));
            let readings = prefixed.and_then(from_hex).into_iter().chain(base64);
            readings.map(Literal::Bytes).collect()
        }
        Type::String => {
            let binary = from_hex(text).into_iter().chain(base64).map(Literal::Bytes);
            [Literal::Text(text.to_owned())]
                .into_iter()
                .chain(binary)
                .collect()
        }
        _ => vec![Literal::Text(text.to_owned())],
    }
}

/// Formats a decimal. Unlike `Display`, this never uses an exponent.
fn decimal_text(decimal: &Decimal) -> Option<String> {
    let scale = usize::try_from(decimal.scale())
        .ok()
        .filter(|scale| *scale <= MAX_SCALE)?;
    let unscaled = decimal.unscaled().to_string();
    let sign = if unscaled.starts_with('-') { "-" } else { "" };
    let digits = unscaled.trim_start_matches('-');
    let width = scale + 1;
    let padded = format!("{digits:0>width$}");
    let (whole, fraction) = padded.split_at_checked(padded.len() - scale)?;
    let point = if scale > 0 { "." } else { "" };
    Some(format!("{sign}{whole}{point}{fraction}"))
}

/// Formats a date or time value. `logical` is the name of the logical type, without its package.
fn time_text(logical: &str, value: &Value) -> Option<String> {
    let number = match value {
        Value::Instant(millis) if logical == "Date" => millis.div_euclid(MILLIS_PER_DAY),
        Value::Instant(millis) => *millis,
        Value::String(text) => match text.parse::<i64>() {
            Ok(number) => number,
            Err(_) => return Some(from_iso(text)),
        },
        other => other.as_integer()?,
    };

    let micros = match logical {
        "Date" => {
            return iso(Some(i32::try_from(number).ok()?.into()), None, 0)
                .as_str()
                .map(from_iso);
        }
        "Time" | "Timestamp" => number.checked_mul(1000)?,
        "MicroTime" | "MicroTimestamp" => number,
        "NanoTime" | "NanoTimestamp" => number / 1000,
        _ => return None,
    };

    let text = if logical.ends_with("Timestamp") {
        iso(Some(micros.div_euclid(DAY)), Some(micros.rem_euclid(DAY)), 0)
    } else if (0..=DAY).contains(&micros) {
        iso(None, Some(micros), 0)
    } else {
        return None;
    };
    text.as_str().map(from_iso)
}

/// Converts an ISO time to SQL text without a time zone. Sessions are in UTC, and MySQL's text has no time zone.
fn from_iso(text: &str) -> String {
    let local = ["Z", "+00:00", "+00"]
        .into_iter()
        .find_map(|zone| text.strip_suffix(zone));
    local.unwrap_or(text).replacen('T', " ", 1)
}
