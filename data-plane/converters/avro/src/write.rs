//! Encodes Connect values as Avro directly into the record's buffer, using a plan that is compiled once per schema.

mod compile;
mod matching;

use std::collections::HashMap;
use std::sync::Arc;

use bytestring::ByteString;
use towpath_connect::data::logical;
use towpath_connect::{Decimal, NullDefaults, Schema, SchemaRef, Struct, Value};
use towpath_schema_registry::recursion;

pub(crate) use compile::{Fit, compile};

use crate::anything;
use crate::output;
use crate::value_error::ValueError;

type Written = Result<(), ValueError>;

/// Writes the values of one Connect schema with one Avro schema.
#[derive(Debug)]
pub(crate) struct Writer {
    step: Step,
    /// Whether the message is a top-level `bytes` value without a length prefix.
    bare: bool,
}

/// One step of a write plan. As in Kafka Connect, each step accepts only the value type it is named after.
#[derive(Debug)]
enum Step {
    Anything,
    Int8,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    /// Writes a `Float32` as a `double`.
    Float32Wide,
    /// Writes an integer of any type as a `float` or `double`, provided that the conversion is exact.
    IntegerAsFloat,
    IntegerAsDouble,
    /// The placeholder that ends the expansion of a recursive type. This step rejects every value.
    Placeholder,
    Boolean,
    String,
    Bytes,
    Fixed(usize),
    Enum(Box<Symbols>),
    Decimal(i32),
    FixedDecimal {
        scale: i32,
        size: usize,
    },
    Date,
    Time,
    Timestamp,
    Array(Box<Step>),
    Map(Box<Step>),
    /// A map encoded as an array of entries.
    Entries(Box<(Step, Step)>),
    Record(Box<Record>),
    Choice(Box<Choice>),
    /// A struct that represents a union.
    Union(Box<Union>),
}

#[derive(Debug)]
struct Symbols {
    places: HashMap<ByteString, i64>,
    /// The symbols, formatted for error messages.
    list: String,
}

#[derive(Debug)]
struct Record {
    schema: SchemaRef,
    /// The record's fields, in the order of the Avro schema.
    fields: Vec<Field>,
}

#[derive(Debug)]
enum Field {
    Value {
        index: usize,
        step: Step,
        /// The default that is written in place of null.
        default: Option<Value>,
    },
    /// The encoded default of a field that the struct lacks.
    Constant(Vec<u8>),
}

/// A union for which every non-null value is written as the branch at `index`.
#[derive(Debug)]
struct Choice {
    /// The index of the null branch.
    null: Option<i64>,
    index: i64,
    step: Step,
}

#[derive(Debug)]
struct Union {
    schema: SchemaRef,
    null: Option<i64>,
    /// The branch index and step for each field of the struct.
    members: Vec<(i64, Step)>,
    null_defaults: NullDefaults,
}

impl Writer {
    pub(crate) fn schemaless() -> Self {
        Self {
            step: Step::Anything,
            bare: false,
        }
    }

    /// Appends the value.
    ///
    /// # Errors
    /// Fails if the value does not match the schema.
    pub(crate) fn write(&self, value: &Value, out: &mut Vec<u8>) -> Written {
        match (&self.step, value) {
            (Step::Bytes, Value::Bytes(bytes)) if self.bare => out.extend_from_slice(bytes),
            (Step::Decimal(scale), Value::Decimal(number)) if self.bare => {
                check_scale(number, *scale)?;
                out.extend_from_slice(&number.unscaled_bytes());
            }
            (step, value) => return step.write(value, out),
        }
        Ok(())
    }
}

impl Step {
    /// Like [`Step::write`], but handles the most common values without a recursive call.
    #[inline]
    fn write_field(&self, value: &Value, out: &mut Vec<u8>) -> Written {
        let step = match self {
            Self::Choice(choice) if !value.is_null() => {
                output::long(out, choice.index);
                &choice.step
            }
            step => step,
        };
        match (step, value) {
            (Self::String, Value::String(text)) => output::bytes(out, text.as_bytes()),
            (Self::Int32, Value::Int32(n)) => output::long(out, i64::from(*n)),
            (Self::Int64, Value::Int64(n)) | (Self::Timestamp, Value::Instant(n)) => output::long(out, *n),
            (step, value) => return step.write(value, out),
        }
        Ok(())
    }

    fn write(&self, value: &Value, out: &mut Vec<u8>) -> Written {
        match (self, value) {
            (Self::Anything, value) => return anything::write(value, out),
            (Self::Choice(choice), value) => return choice.write(value, out),
            (Self::Union(union), value) => return union.write(value, out),
            (_, Value::Null) => return Err(null()),
            (Self::String, Value::String(text)) => output::bytes(out, text.as_bytes()),
            (Self::Int8, Value::Int8(n)) => output::long(out, i64::from(*n)),
            (Self::Int16, Value::Int16(n)) => output::long(out, i64::from(*n)),
            (Self::Int32, Value::Int32(n)) => output::long(out, i64::from(*n)),
            (Self::Int64, Value::Int64(n)) => output::long(out, *n),
            (Self::Float32, Value::Float32(n)) => out.extend_from_slice(&n.to_le_bytes()),
            (Self::Float64, Value::Float64(n)) => out.extend_from_slice(&n.to_le_bytes()),
            (Self::Float32Wide, Value::Float32(n)) => out.extend_from_slice(&f64::from(*n).to_le_bytes()),
            (Self::Boolean, Value::Boolean(b)) => out.push(u8::from(*b)),
            (Self::Bytes, Value::Bytes(bytes)) => output::bytes(out, bytes),
            (Self::Record(record), Value::Struct(inner)) => return record.write(inner, out),
            (Self::Array(step), Value::Array(elements)) => {
                return output::block(out, elements.iter(), |out, element| step.write(element, out));
            }
            (Self::Map(step), Value::Map(map)) => {
                return output::block(out, map.iter(), |out, (key, value)| {
                    let Value::String(key) = key else {
                        return Err(Self::String.refuse(key));
                    };
                    output::bytes(out, key.as_bytes());
                    step.write(value, out)
                });
            }
            (Self::Entries(entry), Value::Map(map)) => {
                return output::block(out, map.iter(), |out, (key, value)| {
                    entry.0.write(key, out)?;
                    entry.1.write(value, out)
                });
            }
            (step, value) => return step.write_rare(value, out),
        }
        Ok(())
    }

    /// Writes logical types and Avro-only types.
    fn write_rare(&self, value: &Value, out: &mut Vec<u8>) -> Written {
        match (self, value) {
            (Self::Timestamp, Value::Instant(millis)) => output::long(out, *millis),
            (Self::Date, Value::Instant(millis)) => {
                output::long(out, i64::from(logical::date_to_days(*millis)?));
            }
            (Self::Time, Value::Instant(millis)) => {
                output::long(out, i64::from(logical::time_to_millis(*millis)?));
            }
            (Self::Decimal(scale), Value::Decimal(number)) => {
                check_scale(number, *scale)?;
                output::bytes(out, &number.unscaled_bytes());
            }
            (Self::FixedDecimal { scale, size }, Value::Decimal(number)) => {
                check_scale(number, *scale)?;
                fixed_decimal(number, *size, out)?;
            }
            (Self::IntegerAsFloat | Self::IntegerAsDouble, value)
                if let Some(number) = value.as_integer() =>
            {
                return self.write_promoted(number, out);
            }
            (Self::Placeholder, _) => return Err(ValueError::conversion(recursion::TOO_DEEP)),
            (Self::Fixed(size), Value::Bytes(bytes)) if bytes.len() == *size => out.extend_from_slice(bytes),
            (Self::Fixed(size), Value::Bytes(bytes)) => {
                return Err(ValueError::encoding(format!(
                    "{} bytes do not match a fixed type of size {size}",
                    bytes.len()
                )));
            }
            (Self::Enum(symbols), Value::String(text)) => match symbols.places.get(text) {
                Some(place) => output::long(out, *place),
                None => {
                    return Err(ValueError::encoding(format!(
                        "enum value '{text}' is not in the enum symbol set: {}",
                        symbols.list
                    )));
                }
            },
            (step, value) => return Err(step.refuse(value)),
        }
        Ok(())
    }

    #[expect(
        clippy::cast_precision_loss,
        reason = "a number that would be rounded is refused first"
    )]
    fn write_promoted(&self, number: i64, out: &mut Vec<u8>) -> Written {
        let is_float = matches!(self, Self::IntegerAsFloat);
        let digits = if is_float {
            f32::MANTISSA_DIGITS
        } else {
            f64::MANTISSA_DIGITS
        };
        let magnitude = number.unsigned_abs();
        if magnitude.leading_zeros() + magnitude.trailing_zeros() + digits < u64::BITS {
            return Err(ValueError::encoding(
                "the integer has more digits than the floating-point type of the registered schema can hold",
            ));
        }
        match is_float {
            true => out.extend_from_slice(&(number as f32).to_le_bytes()),
            false => out.extend_from_slice(&(number as f64).to_le_bytes()),
        }
        Ok(())
    }

    /// Builds the error for a value of the wrong type.
    #[cold]
    fn refuse(&self, value: &Value) -> ValueError {
        let class = value.java_class();
        let (logical, wanted) = match self {
            Self::Decimal(_) | Self::FixedDecimal { .. } => ("Decimal", "BigDecimal"),
            Self::Date => ("Date", "Date"),
            Self::Time => ("Time", "Date"),
            Self::Timestamp => ("Timestamp", "Date"),
            _ => {
                return ValueError::conversion(format!(
                    "Invalid type for {}: class {class}",
                    self.type_name()
                ));
            }
        };
        ValueError::conversion(format!(
            "Invalid type for {logical}, expected {wanted} but was class {class}"
        ))
    }

    /// Returns the Connect type that this step accepts.
    fn type_name(&self) -> &'static str {
        match self {
            Self::Int8 => "INT8",
            Self::Int16 => "INT16",
            Self::Int32 | Self::Date | Self::Time => "INT32",
            Self::Int64 | Self::Timestamp | Self::IntegerAsFloat | Self::IntegerAsDouble => "INT64",
            Self::Float32 | Self::Float32Wide => "FLOAT32",
            Self::Float64 => "FLOAT64",
            Self::Boolean => "BOOLEAN",
            Self::String | Self::Enum(_) | Self::Placeholder => "STRING",
            Self::Bytes | Self::Fixed(_) | Self::Decimal(_) | Self::FixedDecimal { .. } => "BYTES",
            Self::Array(_) => "ARRAY",
            Self::Map(_) | Self::Entries(_) => "MAP",
            Self::Record(_) | Self::Union(_) => "STRUCT",
            Self::Choice(choice) => choice.step.type_name(),
            Self::Anything => "null",
        }
    }
}

impl Record {
    fn write(&self, value: &Struct, out: &mut Vec<u8>) -> Written {
        check_struct(&self.schema, value)?;
        let values = value.values();
        for field in &self.fields {
            match field {
                Field::Value { index, step, default } => {
                    let value = match (&values[*index], default) {
                        (Value::Null, Some(default)) => default,
                        (value, _) => value,
                    };
                    step.write_field(value, out)
                        .map_err(|error| error.within(&self.schema.fields()[*index].name))?;
                }
                Field::Constant(bytes) => out.extend_from_slice(bytes),
            }
        }
        Ok(())
    }
}

impl Choice {
    #[inline]
    fn write(&self, value: &Value, out: &mut Vec<u8>) -> Written {
        if !value.is_null() {
            output::long(out, self.index);
            return self.step.write(value, out);
        }
        output::long(out, self.null.ok_or_else(null)?);
        Ok(())
    }
}

impl Union {
    /// Writes the first non-null field as the union's value.
    fn write(&self, value: &Value, out: &mut Vec<u8>) -> Written {
        let Value::Struct(inner) = value else {
            if value.is_null() {
                output::long(out, self.null.ok_or_else(null)?);
                return Ok(());
            }
            return Err(ValueError::conversion(format!(
                "Invalid type for STRUCT: class {}",
                value.java_class()
            )));
        };

        check_struct(&self.schema, inner)?;
        for (index, (place, step)) in self.members.iter().enumerate() {
            let value = self.null_defaults.field(inner, index);
            if !value.is_null() {
                output::long(out, *place);
                return step
                    .write(value, out)
                    .map_err(|error| error.within(&self.schema.fields()[index].name));
            }
        }

        output::long(out, self.null.ok_or_else(null)?);
        Ok(())
    }
}

#[inline]
fn check_struct(schema: &SchemaRef, value: &Struct) -> Written {
    if Arc::ptr_eq(schema, value.schema()) || Schema::same(schema, value.schema()) {
        return Ok(());
    }
    Err(ValueError::conversion("Mismatching struct schema"))
}

fn check_scale(number: &Decimal, scale: i32) -> Written {
    if number.scale() == scale {
        return Ok(());
    }
    Err(ValueError::conversion(format!(
        "Decimal value has mismatching scale for given Decimal schema. Schema has scale {scale}, value has scale {}.",
        number.scale()
    )))
}

/// Writes a decimal, sign-extended to `size` bytes.
fn fixed_decimal(number: &Decimal, size: usize, out: &mut Vec<u8>) -> Written {
    let bytes = number.unscaled_bytes();
    let Some(missing) = size.checked_sub(bytes.len()) else {
        return Err(ValueError::conversion(format!(
            "Unscaled value byte array length {} is greater than fixed size {size}",
            bytes.len()
        )));
    };
    let negative = bytes.first().is_some_and(|&first| first >= 0x80);
    out.extend(std::iter::repeat_n(if negative { 0xff } else { 0 }, missing));
    out.extend_from_slice(&bytes);
    Ok(())
}

#[cold]
fn null() -> ValueError {
    ValueError::conversion("Found null value for non-optional schema")
}
