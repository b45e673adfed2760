//! Parses values from PostgreSQL's text format.

mod array;
mod binary;
pub(crate) mod geometry;
pub(crate) mod hstore;
mod interval;
mod number;
mod temporal;
mod vector;

use std::borrow::Cow;

use bytes::Bytes;
use bytestring::ByteString;
use towpath_cdc::text::share;
use towpath_connect::{SchemaRef, Struct, Value};

use crate::ValueError;
use crate::mapping::Kind;
pub(crate) use number::money_scale;

type Parsed<T = Value> = Result<T, ValueError>;

/// Parses `text` into a value of `schema`, which must be the schema of `kind`.
pub(crate) fn value(kind: &Kind, schema: &SchemaRef, text: &[u8], buffer: &Bytes) -> Parsed {
    match kind {
        Kind::Text(_) | Kind::Literal | Kind::Enum(_) => string(text, buffer),
        Kind::Boolean => match text {
            b"t" | b"f" => Ok(Value::Boolean(text == b"t")),
            _ => Err(ValueError::Malformed),
        },
        Kind::Int16 => number::integer(text).and_then(narrow).map(Value::Int16),
        Kind::Int32 => number::integer(text).and_then(narrow).map(Value::Int32),
        Kind::Int64 => number::integer(text).map(Value::Int64),
        Kind::Float32 => number::float(text).map(Value::Float32),
        Kind::Float64 => number::float(text).map(Value::Float64),
        Kind::Bytea(mode) => binary::bytea(text).map(|bytes| mode.encode(bytes)),
        Kind::Unknown(mode) => Ok(mode.encode(share(text, buffer))),
        Kind::UnknownShape(mode) => geometry::java_text(text).map(|text| mode.encode(text.into())),
        Kind::Bit => binary::bits(text).map(|bits| Value::Boolean(!bits.is_empty())),
        Kind::Bits { .. } => binary::bits(text).map(Value::Bytes),
        Kind::BitArray(_) => Err(ValueError::BitArray),
        Kind::Numeric(mode, size) => {
            number::numeric(*mode, size.map(|(_, scale)| scale), schema, text, buffer)
        }
        Kind::Money(mode, scale) => number::money(*mode, *scale, text),
        Kind::DoubleText => number::money_as_double_text(text),
        Kind::Date(unit, infinities) => temporal::date(*unit, *infinities, text),
        Kind::Time(unit) => temporal::time(*unit, text),
        Kind::Timestamp(unit, infinities) => temporal::timestamp(*unit, *infinities, text),
        Kind::ZonedTime => temporal::zoned_time(text),
        Kind::ZonedTimestamp { digits } => temporal::zoned_timestamp(*digits, text),
        Kind::Interval { as_string } => interval::parse(*as_string, text),
        Kind::Hstore { as_map } => hstore::parse(*as_map, text),
        Kind::Shape(shape) => geometry::shape(*shape, schema, text),
        Kind::Geometry | Kind::Geography => geometry::postgis(schema, text),
        Kind::DoubleVector => vector::dense(text, |text| number::float(text).map(Value::Float64)),
        Kind::FloatVector => vector::dense(text, |text| number::float(text).map(Value::Float32)),
        Kind::SparseVector => vector::sparse(schema, text),
        Kind::Array {
            element, delimiter, ..
        } => array::parse(element, *delimiter, schema, text, buffer),
    }
}

#[inline]
fn string(text: &[u8], buffer: &Bytes) -> Parsed {
    let text = ByteString::try_from(share(text, buffer));
    text.map(Value::String).map_err(|_| ValueError::Malformed)
}

fn owned_string(text: Vec<u8>) -> Parsed {
    let text = ByteString::try_from(text);
    text.map(Value::String).map_err(|_| ValueError::Malformed)
}

#[inline]
fn narrow<T: TryFrom<i64>>(number: i64) -> Parsed<T> {
    T::try_from(number).map_err(|_| ValueError::OutOfRange)
}

/// Builds a struct. Drops the values of the last fields if the imitated release does not have those fields.
fn record(schema: &SchemaRef, mut values: Vec<Value>) -> Parsed {
    values.truncate(schema.fields().len());
    let record = Struct::of(schema.clone(), values);
    record.map(Value::Struct).map_err(|_| ValueError::Malformed)
}

fn split_once(text: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let at = text.iter().position(|&byte| byte == separator)?;
    Some((&text[..at], &text[at + 1..]))
}

/// Reads a string in double quotes, from just after the opening quote. Returns its content, in which a backslash
/// escapes the next byte, and the text after the closing quote.
fn read_quoted(text: &[u8]) -> Parsed<(Cow<'_, [u8]>, &[u8])> {
    let plain = text.iter().position(|&byte| byte == b'"' || byte == b'\\');
    let (start, mut rest) = text.split_at(plain.ok_or(ValueError::Malformed)?);
    let mut content = Cow::Borrowed(start);
    loop {
        match rest {
            [b'"', after @ ..] => return Ok((content, after)),
            [b'\\', byte, after @ ..] | [byte, after @ ..] => {
                content.to_mut().push(*byte);
                rest = after;
            }
            [] => return Err(ValueError::Malformed),
        }
    }
}
