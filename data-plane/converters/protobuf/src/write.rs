//! Encodes Connect values as Protobuf in a single pass.

use smallvec::SmallVec;
use towpath_connect::{NullDefaults, Schema, Struct, Value};

use crate::calendar;
use crate::decimal;
use crate::null_marker;
use crate::output;
use crate::proto_file::WellKnown;
use crate::scalar::{Scalar, Wire};
use crate::value_error::{Result, ValueError};
use crate::write_plan::{EnumWriter, FieldWriter, MessageWriter, Source, ValueWriter};

/// Appends a value to `out`.
#[derive(Debug)]
pub(crate) struct Writer<'o> {
    pub(crate) out: &'o mut Vec<u8>,
    /// Whether a null stays null even if its schema has a default.
    pub(crate) null_defaults: NullDefaults,
}

impl Writer<'_> {
    /// Writes a struct's fields, without a length prefix.
    pub(crate) fn message(&mut self, plan: &MessageWriter, value: &Value) -> Result<()> {
        let Value::Struct(value) = value else {
            return Err(wrong_type("STRUCT", value));
        };
        if !Schema::same(value.schema(), &plan.schema) {
            return Err(ValueError::new("Mismatching struct schema"));
        }

        let null_defaults = self.null_defaults;
        let mut unions: SmallVec<Option<(usize, &Value)>, 2> = SmallVec::new();
        for &index in &plan.unions {
            unions.push(chosen_union_member(
                null_defaults.field(value, index),
                null_defaults,
            )?);
        }

        for field in &plan.fields {
            let value = match field.source {
                Source::Field(index) if field.oneof_siblings.is_empty() => null_defaults.field(value, index),
                Source::Field(index) => match in_oneof(field, value, index, null_defaults)? {
                    Some(value) => value,
                    None => continue,
                },
                Source::Member(union, member) => match unions[union] {
                    Some((chosen, value)) if chosen == member => value,
                    _ => continue,
                },
            };
            self.field(field, value)
                .map_err(|error| error.within(&field.name))?;
        }
        Ok(())
    }

    /// Writes a wrapper message around `value`, without a length prefix.
    pub(crate) fn wrapper(&mut self, scalar: Scalar, value: &Value) -> Result<()> {
        if is_zero(value) {
            return Ok(());
        }
        output::key(self.out, 1, scalar.wire());
        self.scalar(scalar, value)
    }

    fn field(&mut self, field: &FieldWriter, value: &Value) -> Result<()> {
        match (&field.kind, value) {
            (_, Value::Null) => {
                if field.marks_null {
                    output::integer_field(self.out, null_marker::NUMBER, field.number.into());
                }
                Ok(())
            }
            (ValueWriter::Entry(parts), Value::Map(map)) => {
                for (key, value) in map.iter() {
                    output::key(self.out, field.number, Wire::Length);
                    self.delimited(|writer| {
                        writer.field(&parts[0], key)?;
                        writer.field(&parts[1], value)
                    })?;
                }
                Ok(())
            }
            (ValueWriter::Entry(_), other) => Err(wrong_type("MAP", other)),
            (_, Value::Array(elements)) if field.repeated => self.list(field, elements),
            (_, other) if field.repeated => Err(wrong_type("ARRAY", other)),
            _ if field.omits_zero && field.kind.omits(value) => Ok(()),
            _ => self.tagged(field, value),
        }
    }

    fn list(&mut self, field: &FieldWriter, elements: &[Value]) -> Result<()> {
        if elements.iter().any(Value::is_null) {
            return Err(ValueError::new(
                "it has a null, which lists in Protobuf cannot hold",
            ));
        }
        if elements.is_empty() {
            return Ok(());
        }
        if !field.kind.is_packed() {
            return elements
                .iter()
                .try_for_each(|element| self.tagged(field, element));
        }
        output::key(self.out, field.number, Wire::Length);
        self.delimited(|writer| {
            elements
                .iter()
                .try_for_each(|element| writer.value(&field.kind, element))
        })
    }

    fn tagged(&mut self, field: &FieldWriter, value: &Value) -> Result<()> {
        output::key(self.out, field.number, field.kind.wire());
        self.value(&field.kind, value)
    }

    /// Writes the value that follows a field's tag.
    fn value(&mut self, kind: &ValueWriter, value: &Value) -> Result<()> {
        match kind {
            ValueWriter::Scalar(scalar) => self.scalar(*scalar, value),
            ValueWriter::Wrapper(scalar) => self.delimited(|writer| writer.wrapper(*scalar, value)),
            ValueWriter::WellKnown(known) => self.delimited(|writer| writer.known(*known, value)),
            ValueWriter::Enum(symbols) => {
                let number = symbols.number(value)?;
                output::integer(self.out, i64::from(number));
                Ok(())
            }
            ValueWriter::Message(plan) => self.delimited(|writer| writer.message(plan, value)),
            ValueWriter::Entry(_) => Err(wrong_type("MAP", value)),
        }
    }

    fn delimited(&mut self, write: impl FnOnce(&mut Writer<'_>) -> Result<()>) -> Result<()> {
        let null_defaults = self.null_defaults;
        output::delimited(self.out, |out| write(&mut Writer { out, null_defaults }))
    }

    fn scalar(&mut self, scalar: Scalar, value: &Value) -> Result<()> {
        let out = &mut *self.out;
        match (scalar, value) {
            (Scalar::Float, Value::Float32(number)) => out.extend_from_slice(&number.to_le_bytes()),
            (Scalar::Double, Value::Float64(number)) => out.extend_from_slice(&number.to_le_bytes()),
            (Scalar::Bool, Value::Boolean(value)) => out.push(u8::from(*value)),
            (Scalar::String, Value::String(text)) => output::bytes(out, text.as_bytes()),
            (Scalar::Bytes, Value::Bytes(bytes)) => output::bytes(out, bytes),
            (Scalar::Float | Scalar::Double | Scalar::Bool | Scalar::String | Scalar::Bytes, _) => {
                return Err(wrong_type(scalar.connect_type().name(), value));
            }
            (_, value) => {
                let number = value
                    .as_integer()
                    .ok_or_else(|| wrong_type(scalar.connect_type().name(), value))?;
                integer(out, scalar, number)?;
            }
        }
        Ok(())
    }

    /// Writes the fields of the well-known message for a logical type.
    pub(crate) fn known(&mut self, known: WellKnown, value: &Value) -> Result<()> {
        let out = &mut *self.out;
        match (known, value) {
            (WellKnown::Decimal, Value::Decimal(number)) => {
                output::key(out, 1, Wire::Length);
                output::bytes(out, &number.unscaled_bytes());
                output::integer_field(out, 2, i64::from(decimal::digits(number.unscaled())));
                output::integer_field(out, 3, i64::from(number.scale()));
            }
            (WellKnown::Date, Value::Instant(millis)) => {
                let date = calendar::date(*millis)?;
                output::integer_field(out, 1, date.year);
                output::integer_field(out, 2, date.month);
                output::integer_field(out, 3, date.day);
            }
            (WellKnown::TimeOfDay, Value::Instant(millis)) => {
                for (part, number) in calendar::time_of_day(*millis)?.into_iter().zip(1..) {
                    output::integer_field(out, number, part);
                }
            }
            (WellKnown::Timestamp, Value::Instant(millis)) => {
                let (seconds, nanos) = calendar::timestamp(*millis)?;
                output::integer_field(out, 1, seconds);
                output::integer_field(out, 2, nanos);
            }
            (_, other) => {
                return Err(ValueError::new(format!(
                    "Invalid type for {}: class {}",
                    known.name(),
                    other.java_class()
                )));
            }
        }
        Ok(())
    }
}

impl ValueWriter {
    fn wire(&self) -> Wire {
        match self {
            Self::Scalar(scalar) => scalar.wire(),
            Self::Enum(_) => Wire::Varint,
            Self::Wrapper(_) | Self::WellKnown(_) | Self::Message(_) | Self::Entry(_) => Wire::Length,
        }
    }

    /// Whether repeated values of this type use the packed encoding.
    fn is_packed(&self) -> bool {
        self.wire() != Wire::Length
    }

    /// Whether `value` is the Protobuf default, so the field can be omitted.
    fn omits(&self, value: &Value) -> bool {
        match self {
            Self::Scalar(_) => is_zero(value),
            Self::Enum(symbols) => symbols.number(value).is_ok_and(|number| number == symbols.first),
            Self::Wrapper(_) | Self::WellKnown(_) | Self::Message(_) | Self::Entry(_) => false,
        }
    }
}

impl EnumWriter {
    fn number(&self, value: &Value) -> Result<i32> {
        match value {
            Value::String(symbol) => self
                .numbers
                .get(&**symbol)
                .copied()
                .ok_or_else(|| ValueError::new(format!("the text is no value of enum {}", self.name))),
            // Unknown numbers are valid, because a newer schema may define them.
            Value::Int32(number) => Ok(*number),
            other => Err(wrong_type("STRING", other)),
        }
    }
}

/// Returns the value to write for a field that shares a registered `oneof` with other struct fields. Returns `None` if
/// this field is zero and another member has a value, because readers keep only the last member written.
fn in_oneof<'v>(
    field: &FieldWriter,
    value: &'v Struct,
    index: usize,
    null_defaults: NullDefaults,
) -> Result<Option<&'v Value>> {
    let is_set = |index| {
        let value = null_defaults.field(value, index);
        !value.is_null() && !is_zero(value)
    };
    match (is_set(index), field.oneof_siblings.iter().copied().any(is_set)) {
        (true, true) => {
            Err(ValueError::new("another field of its registered oneof has a value too").within(&field.name))
        }
        (false, true) => Ok(None),
        (_, false) => Ok(Some(null_defaults.field(value, index))),
    }
}

/// Returns the index and value of the union member that is set.
fn chosen_union_member(union: &Value, null_defaults: NullDefaults) -> Result<Option<(usize, &Value)>> {
    match union {
        Value::Null => Ok(None),
        Value::Struct(union) => (0..union.values().len())
            .map(|index| (index, null_defaults.field(union, index)))
            .find(|(_, value)| !value.is_null())
            .map(Some)
            .ok_or_else(|| ValueError::new("Cannot find non-null field")),
        other => Err(wrong_type("STRUCT", other)),
    }
}

fn integer(out: &mut Vec<u8>, scalar: Scalar, number: i64) -> Result<()> {
    let bytes = number.to_le_bytes();
    let [a, b, c, d, ..] = bytes;
    let fits = match scalar {
        Scalar::Fixed32 | Scalar::Uint32 => u32::try_from(number).is_ok(),
        Scalar::Int32 | Scalar::Sint32 | Scalar::Sfixed32 => i32::try_from(number).is_ok(),
        _ => true,
    };
    if !fits {
        return Err(ValueError::new(format!(
            "the number does not fit {}",
            scalar.name()
        )));
    }
    match scalar {
        Scalar::Fixed32 | Scalar::Sfixed32 => out.extend_from_slice(&[a, b, c, d]),
        Scalar::Fixed64 | Scalar::Sfixed64 => out.extend_from_slice(&bytes),
        Scalar::Sint32 | Scalar::Sint64 => output::integer(out, (number << 1) ^ (number >> 63)),
        _ => output::integer(out, number),
    }
    Ok(())
}

/// Whether a value is the Protobuf default for its type. Negative zero is not.
fn is_zero(value: &Value) -> bool {
    match value {
        Value::Int8(number) => *number == 0,
        Value::Int16(number) => *number == 0,
        Value::Int32(number) => *number == 0,
        Value::Int64(number) => *number == 0,
        Value::Float32(number) => number.to_bits() == 0,
        Value::Float64(number) => number.to_bits() == 0,
        Value::Boolean(value) => !value,
        Value::String(text) => text.is_empty(),
        Value::Bytes(bytes) => bytes.is_empty(),
        _ => false,
    }
}

fn wrong_type(expected: &str, value: &Value) -> Box<ValueError> {
    ValueError::new(format!(
        "Invalid type for {expected}: class {}",
        value.java_class()
    ))
}
