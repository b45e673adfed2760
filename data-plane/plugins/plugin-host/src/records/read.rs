//! Decodes source records from a host. Strings and bytes in the records are zero-copy slices of the frame.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use bytestring::ByteString;
use towpath_connect::{
    ConnectRecord, ConnectorError, Decimal, Headers, Map, OffsetMap, OffsetValue, Result, Schema,
    SchemaBuilder, SchemaRef, SourceRecord, Struct, Topic, Type, Value,
};
use towpath_plugin_catalog::stages::mark_held;

use super::{FORGET_SCHEMAS, HAS_HELD_NUMBERS, NO_TIMESTAMP, TYPES, tag};

/// The maximum number of source partitions cached for sharing between records. It is far more than any task uses.
const MAX_PARTITIONS: usize = 1 << 16;
/// The maximum nesting depth of values.
const MAX_DEPTH: usize = 100;
/// The encoded size of a record whose topic is empty and whose other parts are all null.
const MIN_RECORD_BYTES: usize = 32;

/// Reads the frames of one connection, in order.
#[derive(Debug, Default)]
pub(crate) struct SourceRecordReader {
    schemas: Vec<SchemaRef>,
    topic: Option<Topic>,
    /// Source partitions, by their encoded bytes.
    partitions: HashMap<Bytes, Arc<OffsetMap>>,
}

impl SourceRecordReader {
    /// Decodes the records of a frame.
    ///
    /// # Errors
    /// `Bug` when the frame is malformed, `Data` when an offset holds a non-primitive value.
    pub(crate) fn read(&mut self, frame: Bytes) -> Result<Vec<SourceRecord>> {
        let mut input = Input { bytes: frame };
        let flags = input.byte()?;
        if flags & FORGET_SCHEMAS != 0 {
            self.schemas.clear();
        }

        for _ in 0..input.count()? {
            let schema = self.schema_definition(&mut input)?;
            self.schemas.push(schema);
        }

        let count = input.count()?;
        // Check the count before allocating, because a failed allocation would abort the worker.
        if count > input.bytes.len() / MIN_RECORD_BYTES {
            return Err(malformed());
        }

        let mut records = Vec::with_capacity(count);
        for _ in 0..count {
            let mut source = self.record(&mut input)?;
            if flags & HAS_HELD_NUMBERS != 0
                && let number @ 1.. = input.long()?
            {
                mark_held(&mut source.record, number);
            }
            records.push(source);
        }
        Ok(records)
    }

    fn record(&mut self, input: &mut Input) -> Result<SourceRecord> {
        let topic = self.topic(&input.text()?);
        let partition = input.int()?;
        let timestamp = input.long()?;
        let (key_schema, key) = self.with_schema(input)?;
        let (value_schema, value) = self.with_schema(input)?;

        let mut headers = Headers::new();
        for _ in 0..input.count()? {
            let name = input.text()?;
            let (schema, value) = self.with_schema(input)?;
            headers.add(&*name, schema, value);
        }

        let source_partition = self.source_partition(input)?;
        let source_offset = offset(self.value(input, 0)?)?;

        Ok(SourceRecord {
            record: ConnectRecord {
                topic,
                partition: Some(partition).filter(|partition| *partition >= 0),
                key_schema,
                key,
                value_schema,
                value,
                timestamp: Some(timestamp).filter(|timestamp| *timestamp != NO_TIMESTAMP),
                headers,
            },
            source_partition,
            source_offset,
        })
    }

    /// Reuses the previous topic if possible, because consecutive records usually share it.
    fn topic(&mut self, name: &str) -> Topic {
        match &self.topic {
            Some(last) if last.as_ref() == name => Arc::clone(last),
            _ => {
                let topic: Topic = name.into();
                self.topic = Some(Arc::clone(&topic));
                topic
            }
        }
    }

    fn source_partition(&mut self, input: &mut Input) -> Result<Option<Arc<OffsetMap>>> {
        let before = input.bytes.clone();
        let value = self.value(input, 0)?;
        let bytes = before.slice(..before.len() - input.bytes.len());
        if let Some(known) = self.partitions.get(&bytes) {
            return Ok(Some(Arc::clone(known)));
        }
        let Some(partition) = offset(value)?.map(Arc::new) else {
            return Ok(None);
        };
        if self.partitions.len() < MAX_PARTITIONS {
            // Copy the key, so that the cache does not keep the whole frame alive.
            self.partitions
                .insert(Bytes::copy_from_slice(&bytes), Arc::clone(&partition));
        }
        Ok(Some(partition))
    }

    fn with_schema(&self, input: &mut Input) -> Result<(Option<SchemaRef>, Value)> {
        let schema = self.schema(input)?;
        Ok((schema, self.value(input, 0)?))
    }

    /// Reads a schema number and returns that schema. 0 means no schema.
    fn schema(&self, input: &mut Input) -> Result<Option<SchemaRef>> {
        let Some(index) = input.count()?.checked_sub(1) else {
            return Ok(None);
        };
        let known = self.schemas.get(index).ok_or_else(malformed)?;
        Ok(Some(Arc::clone(known)))
    }

    fn inner_schema(&self, input: &mut Input) -> Result<SchemaRef> {
        self.schema(input)?.ok_or_else(malformed)
    }

    fn schema_definition(&self, input: &mut Input) -> Result<SchemaRef> {
        let kind = *TYPES.get(usize::from(input.byte()?)).ok_or_else(malformed)?;
        let is_optional = input.byte()? != 0;
        let name = input.optional_text()?;
        let doc = input.optional_text()?;
        let has_version = input.byte()? != 0;
        let version = input.int()?;

        let mut parameters = Vec::new();
        for _ in 0..input.count()? {
            parameters.push((input.text()?, input.text()?));
        }
        let default = self.value(input, 0)?;
        let inner = input.count()?;

        let is_plain = name.is_none() && doc.is_none() && !has_version && parameters.is_empty();
        if kind.is_primitive() && is_plain && default.is_null() {
            // Use the shared instances of plain primitive schemas, which can be compared by pointer.
            return Ok(if is_optional {
                Schema::optional(kind)
            } else {
                Schema::required(kind)
            });
        }

        let mut builder = match kind {
            Type::Array => SchemaBuilder::untyped(kind, None, self.schema(input)?),
            Type::Map => SchemaBuilder::untyped(kind, self.schema(input)?, self.schema(input)?),
            _ => SchemaBuilder::new(kind),
        };
        if kind == Type::Struct {
            for _ in 0..inner {
                let schema = self.inner_schema(input)?;
                builder = builder.field(&*input.text()?, schema);
            }
        }

        if let Some(name) = name {
            builder = builder.name(&*name);
        }
        if let Some(doc) = doc {
            builder = builder.doc(&*doc);
        }
        if has_version {
            builder = builder.version(version);
        }
        for (key, value) in parameters {
            builder = builder.parameter(&*key, &*value);
        }
        if !default.is_null() {
            builder = builder.default_value(default);
        }
        builder.with_optional(is_optional).build()
    }

    fn value(&self, input: &mut Input, depth: usize) -> Result<Value> {
        if depth > MAX_DEPTH {
            return Err(ConnectorError::data(format!(
                "a record has more than {MAX_DEPTH} levels of nested values"
            )));
        }
        Ok(match input.byte()? {
            tag::NULL => Value::Null,
            tag::INT8 => Value::Int8(input.byte()?.cast_signed()),
            tag::INT16 => Value::Int16(input.short()?),
            tag::INT32 => Value::Int32(input.int()?),
            tag::INT64 => Value::Int64(input.long()?),
            tag::FLOAT32 => Value::Float32(f32::from_bits(input.int()?.cast_unsigned())),
            tag::FLOAT64 => Value::Float64(f64::from_bits(input.long()?.cast_unsigned())),
            tag::FALSE => Value::Boolean(false),
            tag::TRUE => Value::Boolean(true),
            tag::STRING => Value::String(input.text()?),
            tag::BYTES => Value::Bytes(input.slice()?),
            tag::ARRAY => {
                let elements = (0..input.count()?).map(|_| self.value(input, depth + 1));
                Value::Array(elements.collect::<Result<_>>()?)
            }
            tag::MAP => {
                let entries = (0..input.count()?)
                    .map(|_| Ok((self.value(input, depth + 1)?, self.value(input, depth + 1)?)));
                Value::Map(Map::from_entries(entries.collect::<Result<_>>()?))
            }
            tag::STRUCT => {
                let schema = self.inner_schema(input)?;
                let mut values = Vec::with_capacity(schema.fields().len());
                for _ in schema.fields() {
                    values.push(self.value(input, depth + 1)?);
                }
                Value::Struct(Struct::of(schema, values)?)
            }
            tag::DECIMAL => {
                let scale = input.int()?;
                Value::Decimal(Decimal::from_bytes(&input.slice()?, scale))
            }
            tag::INSTANT => Value::Instant(input.long()?),
            _ => return Err(malformed()),
        })
    }
}

/// Converts a value to a source partition or source offset.
fn offset(value: Value) -> Result<Option<OffsetMap>> {
    let entries = match value {
        Value::Null => return Ok(None),
        Value::Map(entries) => entries,
        _ => return Err(malformed()),
    };

    let mut offset = OffsetMap::new();
    for (key, value) in entries {
        let Value::String(key) = key else {
            return Err(ConnectorError::data(
                "Offsets may only use String keys; another one was found in a source partition or source offset",
            ));
        };
        let value = match value {
            Value::Null => OffsetValue::Null,
            Value::Boolean(flag) => OffsetValue::Boolean(flag),
            Value::Float32(number) => OffsetValue::Double(f64::from(number)),
            Value::Float64(number) => OffsetValue::Double(number),
            Value::String(text) => OffsetValue::String((&*text).into()),
            other => OffsetValue::Long(other.as_integer().ok_or_else(|| {
                ConnectorError::data(format!(
                    "Offsets may only contain primitive types as values, but field {key} contains {}",
                    other.java_class()
                ))
            })?),
        };

        offset.insert(&*key, value);
    }
    Ok(Some(offset))
}

fn malformed() -> ConnectorError {
    ConnectorError::bug("the process that runs the plugin has sent records that are malformed")
}

/// Reads from the front of a frame.
struct Input {
    bytes: Bytes,
}

macro_rules! numbers {
    ($($name:ident: $type:ty = $read:ident;)*) => {
        $(fn $name(&mut self) -> Result<$type> {
            self.bytes.$read().map_err(|_| malformed())
        })*
    };
}

impl Input {
    numbers! {
        byte: u8 = try_get_u8;
        short: i16 = try_get_i16;
        int: i32 = try_get_i32;
        long: i64 = try_get_i64;
    }

    /// Reads a count or length, which must not be negative.
    fn count(&mut self) -> Result<usize> {
        let count = usize::try_from(self.int()?).map_err(|_| malformed())?;
        Ok(count)
    }

    fn slice(&mut self) -> Result<Bytes> {
        let length = self.count()?;
        if length > self.bytes.len() {
            return Err(malformed());
        }
        Ok(self.bytes.split_to(length))
    }

    fn text(&mut self) -> Result<ByteString> {
        ByteString::try_from(self.slice()?).map_err(|_| malformed())
    }

    fn optional_text(&mut self) -> Result<Option<ByteString>> {
        if self.byte()? == 0 {
            Ok(None)
        } else {
            self.text().map(Some)
        }
    }
}
