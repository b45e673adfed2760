//! Default values for absent fields.

use bytes::Bytes;
use prost_types::FieldDescriptorProto;
use prost_types::field_descriptor_proto::Label;
use towpath_connect::{Map, Type, Value};

use super::fields::has_optional_label;
use super::{Builder, FieldOwner, weight};
use crate::proto_file::WellKnown;
use crate::read::{self, MessageReader, ScalarReader, ValueReader};

impl Builder<'_, '_> {
    /// Returns the value that a field has in an empty message.
    pub(super) fn initial(
        &self,
        owner: FieldOwner<'_>,
        field: &FieldDescriptorProto,
        value: &ValueReader,
    ) -> Value {
        if matches!(value, ValueReader::Entry(_)) {
            return Value::Map(Map::new());
        }
        if field.label() == Label::Repeated {
            return Value::Array(Vec::new());
        }

        let can_be_absent = match value {
            ValueReader::Scalar(_) | ValueReader::Enum(_) => {
                field.proto3_optional()
                    || (self.settings.optional_for_proto2 && has_optional_label(owner, field))
            }
            _ => true,
        };
        // A required field stays null until it is read.
        if field.label() == Label::Required || (can_be_absent && !self.settings.struct_for_nulls) {
            return Value::Null;
        }

        let declared = field.default_value.as_deref();
        declared
            .and_then(|text| parse(value, text))
            .or_else(|| absent_value(value))
            .unwrap_or_default()
    }
}

/// Builds the reader for a map entry, which always has a key and a value even if the bytes omit them.
pub(super) fn entry_reader(message: &MessageReader) -> MessageReader {
    let mut entry = message.clone();
    for field in &message.fields {
        if let read::Destination::Field(slot) = field.destination
            && entry.initial[slot].is_null()
        {
            entry.initial[slot] = absent_value(&field.value).unwrap_or_default();
        }
    }
    entry.weight = entry.initial.iter().map(weight).sum();
    entry
}

/// Returns the default for an absent value. Dates and decimals have none.
fn absent_value(value: &ValueReader) -> Option<Value> {
    match value {
        ValueReader::Scalar(reader) | ValueReader::Wrapper(reader) => Some(reader.zero()),
        ValueReader::WellKnown(WellKnown::TimeOfDay | WellKnown::Timestamp) => Some(Value::Instant(0)),
        ValueReader::Enum(symbols) => symbols.value(symbols.first),
        ValueReader::Message(schema, reader) => read::empty_message(schema, reader),
        ValueReader::WellKnown(WellKnown::Date | WellKnown::Decimal)
        | ValueReader::Entry(_)
        | ValueReader::TooDeep(_) => None,
    }
}

/// Parses a field's explicit `proto2` default.
fn parse(value: &ValueReader, text: &str) -> Option<Value> {
    match value {
        ValueReader::Scalar(reader) => scalar(*reader, text),
        ValueReader::Enum(symbols) => {
            let (number, _) = symbols.symbols.iter().find(|(_, name)| **name == *text)?;
            symbols.value(*number)
        }
        _ => None,
    }
}

fn scalar(reader: ScalarReader, text: &str) -> Option<Value> {
    Some(match reader.kind {
        Type::Int8 => Value::Int8(text.parse().ok()?),
        Type::Int16 => Value::Int16(text.parse().ok()?),
        Type::Int32 => Value::Int32(text.parse().ok()?),
        // Unsigned values above `i64::MAX` wrap to negative numbers in Connect.
        Type::Int64 => Value::Int64(
            text.parse()
                .or_else(|_| text.parse().map(u64::cast_signed))
                .ok()?,
        ),
        Type::Float32 => Value::Float32(text.parse().ok()?),
        Type::Float64 => Value::Float64(text.parse().ok()?),
        Type::Boolean => Value::Boolean(text == "true"),
        Type::String => Value::string(text),
        Type::Bytes => Value::Bytes(unescape(text)),
        Type::Array | Type::Map | Type::Struct => return None,
    })
}

/// Decodes the compiler's escaping of bytes: octal escapes and C-style letter escapes.
fn unescape(text: &str) -> Bytes {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [byte, after @ ..] = rest {
        rest = after;
        let (b'\\', [escaped, after @ ..]) = (byte, rest) else {
            out.push(*byte);
            continue;
        };
        rest = after;

        match (escaped, after) {
            (b'0'..=b'3', [b @ b'0'..=b'7', c @ b'0'..=b'7', after @ ..]) => {
                out.push((escaped - b'0') << 6 | (b - b'0') << 3 | (c - b'0'));
                rest = after;
            }
            (b'n', _) => out.push(b'\n'),
            (b'r', _) => out.push(b'\r'),
            (b't', _) => out.push(b'\t'),
            _ => out.push(*escaped),
        }
    }
    out.into()
}
