//! Decodes Avro into Connect values in a single pass, using a plan that is compiled once per schema.

mod compile;
mod skip;

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use towpath_connect::data::logical;
use towpath_connect::{Map, SchemaRef, Struct, Value};
use towpath_connector_kit::slots::{fill, nulls};

pub(crate) use compile::{can_read, compile};

use crate::anything::{self, blocks};
use crate::input::Input;
use crate::settings::Settings;
use crate::value_error::ValueError;
use skip::Skip;

type Read<T> = Result<T, ValueError>;

/// Reads values written with one writer schema.
#[derive(Debug)]
pub(crate) struct Reader {
    /// The Connect schema of the decoded values, or `None` if they are schemaless.
    pub(crate) schema: Option<SchemaRef>,
    step: Step,
    /// Whether the message is a top-level `bytes` value without a length prefix.
    bare: bool,
    refuses_trailing_data: bool,
}

/// One step of a read plan: how to decode a value and which Connect value it becomes.
#[derive(Debug)]
enum Step {
    Anything,
    Null,
    Boolean,
    Int8,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    /// Promotes an `int` or `long` to a `float` or `double`.
    WholeAsFloat32,
    WholeAsFloat64,
    Float32AsFloat64,
    /// Reads a `string` or `bytes` value as a string. `Bytes` also accepts both types.
    String,
    Bytes,
    Fixed(usize),
    /// Symbols by the writer's index. `None` marks a symbol that the reader schema lacks.
    Enum(Arc<[Option<ByteString>]>),
    /// A decimal stored as a `fixed` of `size` bytes, or as length-prefixed bytes if `size` is `None`.
    Decimal {
        scale: i32,
        size: Option<usize>,
    },
    Date,
    Time,
    Timestamp,
    Array(Box<Elements>),
    Map(Box<Elements>),
    /// A map encoded as an array of entries.
    Entries(Box<(Step, Step)>),
    Record(Box<Record>),
    /// One step per union branch, by branch index.
    Union(Box<[Step]>),
    /// Reads a union branch into its field of the struct that represents the union.
    Member(Box<Member>),
    /// A writer type that the reader schema cannot read. The step fails only if a value actually has that type.
    Impossible(Arc<str>),
}

#[derive(Debug)]
struct Elements {
    step: Step,
    /// The minimum encoded size of an element, in bytes.
    min_bytes: usize,
}

#[derive(Debug)]
struct Record {
    schema: SchemaRef,
    parts: Vec<Part>,
    /// Whether the fields are read in struct order, with none skipped or defaulted.
    in_order: bool,
    /// Default values for fields that the writer schema lacks.
    defaults: Vec<(usize, Value)>,
    /// The number of values in one struct, including defaults. It is passed to `Input::charge_values`.
    weight: usize,
}

#[derive(Debug)]
enum Part {
    Field {
        index: usize,
        step: Step,
    },
    /// A field that the reader schema lacks.
    Skip(Skip),
}

#[derive(Debug)]
struct Member {
    schema: SchemaRef,
    index: usize,
    step: Step,
}

impl Reader {
    /// Decodes a whole message. By default, trailing bytes are ignored, as in Kafka Connect.
    ///
    /// # Errors
    /// Fails if the bytes do not match the schema.
    pub(crate) fn read(&self, bytes: &Bytes) -> Read<Value> {
        self.read_from(bytes, 0)
    }

    /// Like [`Reader::read`], for a payload that begins at offset `start`.
    pub(crate) fn read_from(&self, bytes: &Bytes, start: usize) -> Read<Value> {
        match &self.step {
            step if !self.bare => {
                let mut input = Input::new(bytes, start);
                let value = step.read(&mut input);
                if self.refuses_trailing_data && value.is_ok() && input.left() > 0 {
                    return Err(ValueError::encoding(format!(
                        "{} bytes follow the value, and `avro.fail.on.trailing.data` is true",
                        input.left()
                    )));
                }
                value
            }
            Step::Bytes => Ok(Value::Bytes(bytes.slice(start..))),
            Step::Decimal { scale, .. } => decimal(&bytes[start..], *scale),
            _ => Err(ValueError::encoding(
                "a top-level bytes value can only be read as bytes",
            )),
        }
    }
}

impl Step {
    /// Like [`Step::read`], but stores the value in `slot`, which must be null. This is faster for the most common types.
    #[inline]
    fn read_into(&self, input: &mut Input<'_>, slot: &mut Value) -> Read<()> {
        let step = match self {
            Self::Union(types) => branch(types, input)?,
            step => step,
        };
        match step {
            Self::Null => {}
            Self::String => fill(slot, Value::String(input.text()?)),
            Self::Int32 => fill(slot, Value::Int32(input.int()?)),
            Self::Int64 => fill(slot, Value::Int64(input.long()?)),
            Self::Float64 => fill(slot, Value::Float64(input.double()?)),
            Self::Boolean => fill(slot, Value::Boolean(input.boolean()?)),
            Self::Timestamp => fill(slot, Value::Instant(input.long()?)),
            other => fill(slot, other.read(input)?),
        }
        Ok(())
    }

    fn read(&self, input: &mut Input<'_>) -> Read<Value> {
        Ok(match self {
            Self::String => Value::String(input.text()?),
            Self::Int32 => Value::Int32(input.int()?),
            Self::Int64 => Value::Int64(input.long()?),
            Self::Union(types) => return branch(types, input)?.read(input),
            Self::Null => Value::Null,
            Self::Record(record) => return record.read(input),
            Self::Float64 => Value::Float64(input.double()?),
            Self::Float32 => Value::Float32(input.float()?),
            Self::Boolean => Value::Boolean(input.boolean()?),
            Self::Bytes => Value::Bytes(input.bytes()?),
            Self::Timestamp => Value::Instant(input.long()?),
            Self::Date => Value::Instant(logical::days_to_date(input.int()?)),
            Self::Time => Value::Instant(logical::millis_to_time(input.int()?)?),
            Self::Decimal { scale, size } => return decimal(input.borrowed(*size)?, *scale),
            Self::Array(elements) => Value::Array(blocks(input, elements.min_bytes, |input| {
                elements.step.read(input)
            })?),
            Self::Map(elements) => {
                Value::Map(Map::from_entries(blocks(input, elements.min_bytes, |input| {
                    let key = Value::String(input.text()?);
                    Ok((key, elements.step.read(input)?))
                })?))
            }
            Self::Entries(entry) => Value::Map(Map::from_entries(blocks(input, 0, |input| {
                let key = entry.0.read(input)?;
                Ok((key, entry.1.read(input)?))
            })?)),
            Self::Member(member) => return member.read(input),
            rare => return rare.read_rare(input),
        })
    }

    fn read_rare(&self, input: &mut Input<'_>) -> Read<Value> {
        Ok(match self {
            Self::Anything => return anything::read(input),
            // Out-of-range values are truncated to their low bits, as in Kafka Connect.
            Self::Int8 => Value::Int8(input.int()?.to_le_bytes()[0].cast_signed()),
            Self::Int16 => {
                let [low, high, ..] = input.int()?.to_le_bytes();
                Value::Int16(i16::from_le_bytes([low, high]))
            }
            Self::Fixed(size) => Value::Bytes(input.fixed(*size)?),
            Self::Enum(symbols) => {
                let place = input.int()?;
                let symbol = usize::try_from(place).ok().and_then(|place| symbols.get(place));
                match symbol {
                    Some(Some(symbol)) => Value::String(symbol.clone()),
                    Some(None) => {
                        return Err(ValueError::encoding(
                            "No match for an enum symbol in the reader's schema",
                        ));
                    }
                    None => {
                        return Err(ValueError::encoding(format!(
                            "symbol index {place} is out of range for an enum of {} symbols",
                            symbols.len()
                        )));
                    }
                }
            }
            #[expect(clippy::cast_precision_loss, reason = "Avro's rules for schemas that differ")]
            Self::WholeAsFloat32 => Value::Float32(input.long()? as f32),
            #[expect(clippy::cast_precision_loss, reason = "Avro's rules for schemas that differ")]
            Self::WholeAsFloat64 => Value::Float64(input.long()? as f64),
            Self::Float32AsFloat64 => Value::Float64(f64::from(input.float()?)),
            Self::Impossible(reason) => return Err(ValueError::encoding(reason.as_ref())),
            common => return common.read(input),
        })
    }
}

/// Reads a union's branch index and returns the step for that branch.
#[inline]
fn branch<'a>(types: &'a [Step], input: &mut Input<'_>) -> Read<&'a Step> {
    let place = input.long()?;
    let step = usize::try_from(place).ok().and_then(|place| types.get(place));
    step.ok_or_else(|| {
        ValueError::encoding(format!(
            "branch index {place} is out of range for a union of {} types",
            types.len()
        ))
    })
}

fn decimal(bytes: &[u8], scale: i32) -> Read<Value> {
    if bytes.is_empty() {
        return Err(ValueError::conversion(
            "a decimal has no bytes: Zero length BigInteger",
        ));
    }
    Ok(Value::Decimal(logical::decimal_from_bytes(bytes, scale)?))
}

impl Record {
    fn read(&self, input: &mut Input<'_>) -> Read<Value> {
        input.charge_values(self.weight)?;
        let values = if self.in_order {
            let mut values = nulls(self.parts.len());
            for (part, slot) in self.parts.iter().zip(&mut values) {
                if let Part::Field { index, step } = part {
                    step.read_into(input, slot)
                        .map_err(|error| self.within(error, *index))?;
                }
            }
            values
        } else {
            self.rearranged(input)?
        };
        Ok(Value::Struct(Struct::of(SchemaRef::clone(&self.schema), values)?))
    }

    fn rearranged(&self, input: &mut Input<'_>) -> Read<Vec<Value>> {
        let mut values = vec![Value::Null; self.schema.fields().len()];
        for (index, default) in &self.defaults {
            values[*index] = default.clone();
        }
        for part in &self.parts {
            match part {
                Part::Field { index, step } => {
                    values[*index] = step.read(input).map_err(|error| self.within(error, *index))?;
                }
                Part::Skip(skip) => skip.skip(input)?,
            }
        }
        Ok(values)
    }

    #[cold]
    fn within(&self, error: ValueError, index: usize) -> ValueError {
        error.within(&self.schema.fields()[index].name)
    }
}

impl Member {
    fn read(&self, input: &mut Input<'_>) -> Read<Value> {
        input.charge_values(self.schema.fields().len())?;
        let mut values = vec![Value::Null; self.schema.fields().len()];
        values[self.index] = self
            .step
            .read(input)
            .map_err(|error| error.within(&self.schema.fields()[self.index].name))?;
        Ok(Value::Struct(Struct::of(SchemaRef::clone(&self.schema), values)?))
    }
}

fn schemaless(settings: &Settings) -> Reader {
    Reader {
        schema: None,
        step: Step::Anything,
        bare: false,
        refuses_trailing_data: settings.refuses_trailing_data,
    }
}
