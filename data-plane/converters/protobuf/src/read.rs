//! Decodes messages into Connect values in a single pass.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use towpath_connect::{Map, SchemaRef, Struct, Type, Value};

use crate::calendar::{self, Date};
use crate::decimal;
use crate::input::Input;
use crate::limits::MAX_VALUES;
use crate::null_marker;
use crate::proto_file::WellKnown;
use crate::scalar::{Scalar, Wire};
use crate::value_error::{Result, ValueError};

/// The plan for reading the fields of one message type.
#[derive(Clone, Debug, Default)]
pub(crate) struct MessageReader {
    /// The readers for the message's fields, sorted by field number.
    pub(crate) fields: Vec<FieldReader>,
    /// The field values of an empty message. During a read, each map is held as a list of alternating keys and values,
    /// so adding an entry needs no lookup.
    pub(crate) initial: Vec<Value>,
    /// The number of values in `initial`, including nested ones.
    pub(crate) weight: usize,
    /// The indexes of the map fields.
    pub(crate) maps: Vec<usize>,
    /// The names and indexes of the required fields.
    pub(crate) required: Vec<(String, usize)>,
}

#[derive(Clone, Debug)]
pub(crate) struct FieldReader {
    pub(crate) name: String,
    pub(crate) number: u32,
    pub(crate) destination: Destination,
    pub(crate) repeated: bool,
    pub(crate) value: ValueReader,
}

/// The destination of a decoded value.
#[derive(Clone, Debug)]
pub(crate) enum Destination {
    Field(usize),
    /// A member of a union struct, in which only one field is set.
    Union {
        field: usize,
        member: usize,
        schema: SchemaRef,
    },
    /// A member of a flattened `oneof`. Only one of the fields in `all` is set.
    Flat {
        field: usize,
        all: Arc<[usize]>,
    },
}

/// The plan for reading one value.
#[derive(Clone, Debug)]
pub(crate) enum ValueReader {
    Scalar(ScalarReader),
    /// A wrapper message around one scalar.
    Wrapper(ScalarReader),
    WellKnown(WellKnown),
    Enum(Arc<EnumReader>),
    Message(SchemaRef, Arc<MessageReader>),
    /// A map entry, whose two values are the key and the value.
    Entry(Arc<MessageReader>),
    /// A recursive message beyond the depth to which its schema was expanded. Holds that depth.
    TooDeep(usize),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ScalarReader {
    pub(crate) scalar: Scalar,
    /// The Connect type. INT8 and INT16 are both `int32` in Protobuf.
    pub(crate) kind: Type,
    /// Whether strings must be valid UTF-8, as in `proto3`.
    pub(crate) strict: bool,
}

#[derive(Debug)]
pub(crate) struct EnumReader {
    pub(crate) name: String,
    /// The enum's numbers and symbols, sorted by number. Of several symbols with one number, only the first is kept.
    pub(crate) symbols: Vec<(i32, ByteString)>,
    /// The default number, used when the field is absent.
    pub(crate) first: i32,
    /// Whether an unknown number is treated as an absent field, as in `proto2`.
    pub(crate) closed: bool,
    pub(crate) as_number: bool,
}

/// The remaining number of values that a record's messages may contain.
#[derive(Debug)]
struct Budget(usize);

pub(crate) fn message(schema: &SchemaRef, reader: &MessageReader, bytes: &Bytes) -> Result<Value> {
    let mut values = reader.initial.clone();
    reader.fill(&mut Input::new(bytes), &mut values, &mut Budget(MAX_VALUES))?;
    structure(schema, values)
}

/// Reads a wrapper message as its scalar value.
pub(crate) fn wrapper(reader: ScalarReader, bytes: &Bytes) -> Result<Value> {
    reader.wrapped(Input::new(bytes))
}

/// Returns the value of a message with no fields set.
pub(crate) fn empty_message(schema: &SchemaRef, reader: &MessageReader) -> Option<Value> {
    message(schema, reader, &Bytes::new()).ok()
}

fn structure(schema: &SchemaRef, values: Vec<Value>) -> Result<Value> {
    let value = Struct::of(SchemaRef::clone(schema), values);
    Ok(Value::Struct(
        value.map_err(|error| ValueError::new(error.to_string()))?,
    ))
}

impl MessageReader {
    fn fill(&self, input: &mut Input<'_>, values: &mut [Value], budget: &mut Budget) -> Result<()> {
        let mut last = 0;
        let mut nulls = Vec::new();
        while !input.is_empty() {
            let (number, wire) = input.key()?;
            match self.position(number, last) {
                Some(index) if self.fields[index].takes(wire) => {
                    let field = &self.fields[index];
                    field
                        .read(input, wire, values, budget)
                        .map_err(|error| error.within(&field.name))?;
                    last = index;
                }
                None if number == null_marker::NUMBER && wire == Wire::Varint => {
                    nulls.push(input.varint32()?);
                }
                _ => input.skip(number, wire)?,
            }
        }

        for number in nulls {
            self.set_null(number, values);
        }
        if let Some((name, _)) = self.required.iter().find(|(_, slot)| values[*slot].is_null()) {
            return Err(ValueError::new("it is missing, but has to be there").within(name));
        }
        for &slot in &self.maps {
            values[slot] = close_map(std::mem::take(&mut values[slot]));
        }
        Ok(())
    }

    /// Applies a null marker. Elements take precedence, because a program may have added some and kept the marker.
    fn set_null(&self, number: u32, values: &mut [Value]) {
        let field = self.position(number, 0).map(|index| &self.fields[index]);
        if let Some(slot) = field.and_then(FieldReader::list_slot)
            && matches!(&values[slot], Value::Array(elements) if elements.is_empty())
        {
            values[slot] = Value::Null;
        }
    }

    /// Returns the index of the field with this number. `last`, the previous field's index, is a search hint, because
    /// fields usually arrive in order or repeat the previous field.
    fn position(&self, number: u32, last: usize) -> Option<usize> {
        let is_at = |index: &usize| {
            self.fields
                .get(*index)
                .is_some_and(|field| field.number == number)
        };
        [last + 1, last].into_iter().find(is_at).or_else(|| {
            self.fields
                .binary_search_by_key(&number, |field| field.number)
                .ok()
        })
    }

    /// Unpacks a decoded message so that another occurrence of the same field can be merged into it.
    fn reopen(&self, message: Struct) -> Vec<Value> {
        let mut values = message.into_values();
        for &slot in &self.maps {
            if let Value::Map(map) = std::mem::take(&mut values[slot]) {
                let parts = map.into_iter().flat_map(|(key, value)| [key, value]);
                values[slot] = Value::Array(parts.collect());
            }
        }
        for slot in self.fields.iter().filter_map(FieldReader::list_slot) {
            if values[slot].is_null() {
                values[slot] = Value::Array(Vec::new());
            }
        }
        values
    }
}

fn close_map(parts: Value) -> Value {
    let Value::Array(parts) = parts else {
        return parts;
    };
    let mut entries = Vec::with_capacity(parts.len() / 2);
    let mut parts = parts.into_iter();
    while let (Some(key), Some(value)) = (parts.next(), parts.next()) {
        entries.push((key, value));
    }
    Value::Map(Map::from_entries(entries))
}

impl FieldReader {
    /// The index of a repeated field's value.
    fn list_slot(&self) -> Option<usize> {
        match self.destination {
            Destination::Field(slot) if self.repeated => Some(slot),
            _ => None,
        }
    }

    fn takes(&self, wire: Wire) -> bool {
        let expected = self.value.wire();
        wire == expected || (self.repeated && wire == Wire::Length)
    }

    fn read(
        &self,
        input: &mut Input<'_>,
        wire: Wire,
        values: &mut [Value],
        budget: &mut Budget,
    ) -> Result<()> {
        match &self.destination {
            Destination::Field(field) => {
                self.put(input, wire, &mut values[*field], budget)?;
            }
            Destination::Flat { field, all } => {
                if self.put(input, wire, &mut values[*field], budget)? {
                    for other in all.iter().filter(|other| *other != field) {
                        values[*other] = Value::Null;
                    }
                }
            }
            Destination::Union {
                field,
                member,
                schema,
            } => {
                let old = std::mem::take(&mut values[*field]);
                let was_set = !old.is_null();
                let mut members = match old {
                    Value::Struct(union) => union.into_values(),
                    _ => vec![Value::Null; schema.fields().len()],
                };

                let is_set = self.put(input, wire, &mut members[*member], budget)?;
                if is_set {
                    let others = members.iter_mut().enumerate();
                    others
                        .filter(|(index, _)| index != member)
                        .for_each(|(_, other)| *other = Value::Null);
                }
                if is_set || was_set {
                    values[*field] = structure(schema, members)?;
                }
            }
        }
        Ok(())
    }

    /// Reads a value and stores it in `target`, or appends it there. Returns `false` if the value counts as absent.
    fn put(
        &self,
        input: &mut Input<'_>,
        wire: Wire,
        target: &mut Value,
        budget: &mut Budget,
    ) -> Result<bool> {
        let Value::Array(list) = target else {
            let value = self.value.read(input, std::mem::take(target), budget)?;
            let is_set = value.is_some();
            *target = value.unwrap_or_default();
            return Ok(is_set);
        };

        if let ValueReader::Entry(entry) = &self.value {
            budget.spend(entry.weight)?;
            let mut parts = entry.initial.clone();
            entry.fill(&mut input.part()?, &mut parts, budget)?;
            list.extend(parts);
        } else if wire == self.value.wire() {
            list.extend(self.value.read(input, Value::Null, budget)?);
        } else {
            let mut packed = input.part()?;
            while !packed.is_empty() {
                list.extend(self.value.read(&mut packed, Value::Null, budget)?);
            }
        }
        Ok(true)
    }
}

impl ValueReader {
    fn wire(&self) -> Wire {
        match self {
            Self::Scalar(reader) => reader.scalar.wire(),
            Self::Enum(_) => Wire::Varint,
            Self::Wrapper(_) | Self::WellKnown(_) | Self::Message(..) | Self::Entry(_) | Self::TooDeep(_) => {
                Wire::Length
            }
        }
    }

    /// Reads the next value, merging it with the field's current value `old`. Returns `None` for an unknown enum number
    /// that counts as absent.
    fn read(&self, input: &mut Input<'_>, old: Value, budget: &mut Budget) -> Result<Option<Value>> {
        Ok(Some(match self {
            Self::Scalar(reader) => reader.read(input)?,
            Self::Wrapper(reader) => reader.wrapped(input.part()?)?,
            // If the field occurs twice, the later value wins, because instants cannot be merged. Real producers write
            // the field only once.
            Self::WellKnown(known) => read_known(*known, input.part()?)?,
            Self::Enum(symbols) => match symbols.value(input.varint32()?.cast_signed()) {
                Some(value) => value,
                // If the field occurs several times, the last known number wins.
                None if old.is_null() => return Ok(None),
                None => old,
            },
            Self::Message(schema, reader) => {
                let mut values = match old {
                    Value::Struct(old) => reader.reopen(old),
                    _ => {
                        budget.spend(reader.weight)?;
                        reader.initial.clone()
                    }
                };
                reader.fill(&mut input.part()?, &mut values, budget)?;
                structure(schema, values)?
            }
            Self::Entry(_) => return Err(ValueError::new("found a map entry outside a map")),
            Self::TooDeep(times) => {
                return Err(ValueError::new(format!(
                    "the message is nested in itself more than {times} times, which exceeds the recursion limit of its Connect schema"
                )));
            }
        }))
    }
}

impl Budget {
    fn spend(&mut self, values: usize) -> Result<()> {
        self.0 = self.0.checked_sub(values).ok_or_else(|| {
            ValueError::new(format!(
                "the messages within the record have more than {MAX_VALUES} fields together"
            ))
        })?;
        Ok(())
    }
}

impl EnumReader {
    pub(crate) fn value(&self, number: i32) -> Option<Value> {
        let known = self.symbols.binary_search_by_key(&number, |(number, _)| *number);
        match known {
            Err(_) if self.closed => None,
            _ if self.as_number => Some(Value::Int32(number)),
            Ok(index) => Some(Value::String(self.symbols[index].1.clone())),
            // Generate a name for an unknown number, as Protobuf's Java library does. A newer schema may define that
            // number.
            Err(_) => Some(Value::string(format!(
                "UNKNOWN_ENUM_VALUE_{}_{number}",
                self.name
            ))),
        }
    }
}

impl ScalarReader {
    fn read(self, input: &mut Input<'_>) -> Result<Value> {
        Ok(match self.scalar {
            Scalar::Int32 => self.small(input.varint32()?.cast_signed()),
            Scalar::Sint32 => {
                let number = input.varint32()?;
                self.small((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
            }
            Scalar::Sfixed32 => self.small(i32::from_le_bytes(input.fixed()?)),
            Scalar::Uint32 => Value::Int64(i64::from(input.varint32()?)),
            Scalar::Fixed32 => Value::Int64(i64::from(u32::from_le_bytes(input.fixed()?))),
            Scalar::Int64 | Scalar::Uint64 => Value::Int64(input.varint()?.cast_signed()),
            Scalar::Sint64 => {
                let number = input.varint()?;
                Value::Int64((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
            }
            Scalar::Fixed64 | Scalar::Sfixed64 => Value::Int64(i64::from_le_bytes(input.fixed()?)),
            Scalar::Float => Value::Float32(f32::from_le_bytes(input.fixed()?)),
            Scalar::Double => Value::Float64(f64::from_le_bytes(input.fixed()?)),
            Scalar::Bool => Value::Boolean(input.varint()? != 0),
            Scalar::String => Value::String(input.text(self.strict)?),
            Scalar::Bytes => Value::Bytes(input.bytes()?),
        })
    }

    /// Narrows a number to the schema's type. As in Java, the high bits are truncated.
    fn small(self, number: i32) -> Value {
        let [a, b, ..] = number.to_le_bytes();
        match self.kind {
            Type::Int8 => Value::Int8(i8::from_le_bytes([a])),
            Type::Int16 => Value::Int16(i16::from_le_bytes([a, b])),
            _ => Value::Int32(number),
        }
    }

    fn wrapped(self, mut input: Input<'_>) -> Result<Value> {
        let mut value = self.zero();
        while !input.is_empty() {
            match input.key()? {
                (1, wire) if wire == self.scalar.wire() => value = self.read(&mut input)?,
                (number, wire) => input.skip(number, wire)?,
            }
        }
        Ok(value)
    }

    /// Returns the default for an absent value.
    pub(crate) fn zero(self) -> Value {
        match self.kind {
            Type::Int64 => Value::Int64(0),
            Type::Float32 => Value::Float32(0.0),
            Type::Float64 => Value::Float64(0.0),
            Type::Boolean => Value::Boolean(false),
            Type::String => Value::String(ByteString::new()),
            Type::Bytes => Value::Bytes(Bytes::new()),
            _ => self.small(0),
        }
    }
}

/// Reads a well-known message as an instant or a decimal.
fn read_known(known: WellKnown, mut input: Input<'_>) -> Result<Value> {
    let mut numbers = [0_u64; 4];
    let mut bytes = Bytes::new();
    while !input.is_empty() {
        let (number, wire) = input.key()?;
        let target = usize::try_from(number - 1)
            .ok()
            .and_then(|index| numbers.get_mut(index));
        match (target, wire) {
            (Some(target), Wire::Varint) => *target = input.varint()?,
            (Some(_), Wire::Length) if known == WellKnown::Decimal && number == 1 => bytes = input.bytes()?,
            _ => input.skip(number, wire)?,
        }
    }

    let small = numbers.map(|number| {
        let [a, b, c, d, ..] = number.to_le_bytes();
        i64::from(i32::from_le_bytes([a, b, c, d]))
    });
    Ok(match known {
        WellKnown::Decimal => {
            let scale = i32::try_from(small[2]).unwrap_or_default();
            Value::Decimal(decimal::from_parts(&bytes, small[1], scale)?)
        }
        WellKnown::Date => {
            let [year, month, day, _] = small;
            Value::Instant(calendar::instant_of_date(Date { year, month, day })?)
        }
        WellKnown::TimeOfDay => Value::Instant(calendar::instant_of_time(small)?),
        WellKnown::Timestamp => Value::Instant(calendar::instant_of_timestamp(
            numbers[0].cast_signed(),
            small[1],
        )?),
    })
}
