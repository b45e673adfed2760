//! Parses scalar values as leniently as Kafka Connect does: a string in place of a number reads as 0. Unlike in Kafka
//! Connect, a number that is too large for its type is rejected instead of being truncated to its low bits, and NaN, the
//! infinities and negative zero keep their values.

use bytes::Bytes;
use towpath_connect::data::logical;
use towpath_connect::{ConnectorError, Schema, Type, Value};

use crate::base64_text;
use crate::cursor::Cursor;
use crate::kind::{Kind, ReadError};
use crate::number::Number;

type Read<T> = Result<T, ReadError>;

/// Reads the next value as a logical or primitive type. `kind` is its JSON kind, which must not be null.
///
/// Returns `None` and consumes nothing if the schema is an array, map or struct. Returns null if the schema is a string
/// or bytes but the JSON value is not a string.
///
/// # Errors
/// `Syntax` if the input is not valid JSON, or `Data` if the value does not match the schema.
pub fn read_scalar(cursor: &mut Cursor<'_>, schema: &Schema, kind: Kind) -> Read<Option<Value>> {
    if let Some(value) = logical(cursor, schema, kind)? {
        return Ok(Some(value));
    }

    Ok(Some(match schema.kind() {
        Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64 => integer(cursor, schema.kind(), kind)?,
        Type::Float32 => Value::Float32(match kind {
            Kind::Number => float(cursor.number()?, Number::float),
            _ => non_finite(cursor, kind)?,
        }),
        Type::Float64 => Value::Float64(match kind {
            Kind::Number => float(cursor.number()?, Number::double),
            _ => non_finite(cursor, kind)?.into(),
        }),
        Type::Boolean => Value::Boolean(match kind {
            Kind::Boolean => cursor.boolean()?,
            _ => skip_and_return(cursor, kind, false)?,
        }),
        Type::String if kind == Kind::String => Value::String(cursor.string()?),
        Type::Bytes if kind == Kind::String => bytes(cursor)?,
        Type::String | Type::Bytes => skip_and_return(cursor, kind, Value::Null)?,
        Type::Array | Type::Map | Type::Struct => return Ok(None),
    }))
}

/// Skips a JSON value of the wrong kind and returns `value` in its place.
fn skip_and_return<T>(cursor: &mut Cursor<'_>, kind: Kind, value: T) -> Read<T> {
    if kind != Kind::Missing {
        cursor.skip()?;
    }
    Ok(value)
}

/// Converts a number with `nearest`, except that `-0.0`, which converters write for negative zero, keeps its sign.
fn float<'a, F: From<f32>>(number: Number<'a>, nearest: impl FnOnce(Number<'a>) -> F) -> F {
    if number.text() == "-0.0" {
        F::from(-0.0)
    } else {
        nearest(number)
    }
}

/// Reads NaN or an infinity from the string that converters write for it. Any other value is read as 0.
fn non_finite(cursor: &mut Cursor<'_>, kind: Kind) -> Read<f32> {
    if kind != Kind::String {
        return skip_and_return(cursor, kind, 0.0);
    }
    Ok(match &*cursor.text()? {
        "NaN" => f32::NAN,
        "Infinity" => f32::INFINITY,
        "-Infinity" => f32::NEG_INFINITY,
        _ => 0.0,
    })
}

fn integer(cursor: &mut Cursor<'_>, wanted: Type, kind: Kind) -> Read<Value> {
    if kind != Kind::Number {
        let zero = skip_and_return(cursor, kind, 0)?;
        return Ok(narrow(wanted, zero).unwrap_or_default());
    }
    let number = cursor.number()?;
    number
        .long()
        .and_then(|long| narrow(wanted, long))
        .ok_or_else(|| out_of_range(number, wanted))
}

fn bytes(cursor: &mut Cursor<'_>) -> Read<Value> {
    let text = cursor.text()?;
    match base64_text::decode(&text) {
        Ok(bytes) => Ok(Value::Bytes(Bytes::from(bytes))),
        Err(cause) => Err(ConnectorError::data("Invalid bytes field")
            .with_source(cause)
            .into()),
    }
}

/// Returns the schema's type, unless it has a logical type, which JSON encodes differently.
#[inline]
pub fn plain_type(schema: &Schema) -> Option<Type> {
    match schema.name() {
        Some(logical::DECIMAL | logical::DATE | logical::TIME | logical::TIMESTAMP) => None,
        _ => Some(schema.kind()),
    }
}

/// Reads a value of a logical type. Returns `None` if the schema has no logical type.
fn logical(cursor: &mut Cursor<'_>, schema: &Schema, kind: Kind) -> Read<Option<Value>> {
    let Some(name) = schema.name() else {
        return Ok(None);
    };
    Ok(Some(match name {
        logical::DECIMAL => decimal(cursor, schema, kind)?,
        logical::DATE => Value::Instant(logical::days_to_date(int(cursor, "Date", kind)?)),
        logical::TIME => Value::Instant(logical::millis_to_time(int(cursor, "Time", kind)?)?),
        logical::TIMESTAMP => {
            let number = (kind == Kind::Number)
                .then(|| cursor.number())
                .transpose()?
                .filter(|number| number.is_integral());
            let number = number.ok_or_else(|| wrong_number("Timestamp", "integral", kind))?;
            Value::Instant(number.long().ok_or_else(|| out_of_range(number, Type::Int64))?)
        }
        _ => return Ok(None),
    }))
}

fn int(cursor: &mut Cursor<'_>, logical: &str, kind: Kind) -> Read<i32> {
    let number = (kind == Kind::Number).then(|| cursor.number()).transpose()?;
    number
        .and_then(Number::int)
        .ok_or_else(|| wrong_number(logical, "integer", kind))
}

fn decimal(cursor: &mut Cursor<'_>, schema: &Schema, kind: Kind) -> Read<Value> {
    match kind {
        Kind::Number => {
            let number = cursor.number()?;
            let decimal = number.decimal();
            decimal
                .map(Value::Decimal)
                .ok_or_else(|| cursor.error("the exponent of a number is too big").into())
        }
        Kind::String => {
            let text = cursor.text()?;
            decimal_of_text(schema, &text).map_err(|cause| {
                ConnectorError::data("Invalid bytes for Decimal field")
                    .with_source(cause)
                    .into()
            })
        }
        Kind::Object | Kind::Array | Kind::Boolean | Kind::Null | Kind::Missing => Err(data(format!(
            "Invalid type for Decimal, underlying representation should be numeric or bytes but was {}",
            kind.name()
        ))),
    }
}

fn decimal_of_text(schema: &Schema, text: &str) -> Result<Value, ConnectorError> {
    let mut short = [0; 24];
    let bytes = base64_text::decode_short(text, &mut short)
        .map_err(|cause| ConnectorError::data("the text is not valid Base64").with_source(cause))?;
    if bytes.is_empty() {
        return Err(ConnectorError::data("the Base64 text is empty"));
    }
    let scale = logical::decimal_scale(schema)?;
    logical::decimal_from_bytes(&bytes, scale).map(Value::Decimal)
}

fn wrong_number(logical: &str, wanted: &str, kind: Kind) -> ReadError {
    data(format!(
        "Invalid type for {logical}, underlying representation should be {wanted} but was {}",
        kind.name()
    ))
}

fn data(message: String) -> ReadError {
    ReadError::Data(ConnectorError::data(message))
}

/// Converts to the given integer type, or returns `None` if the number is out of range.
fn narrow(kind: Type, long: i64) -> Option<Value> {
    Some(match kind {
        Type::Int8 => Value::Int8(long.try_into().ok()?),
        Type::Int16 => Value::Int16(long.try_into().ok()?),
        Type::Int32 => Value::Int32(long.try_into().ok()?),
        _ => Value::Int64(long),
    })
}

fn out_of_range(number: Number<'_>, wanted: Type) -> ReadError {
    data(format!(
        "the number {} is out of range for {wanted}; use a wider type or a string in its schema",
        number.text()
    ))
}
