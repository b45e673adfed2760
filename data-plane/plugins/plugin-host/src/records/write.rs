//! Encodes sink records for a host.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use towpath_connect::{ConnectRecord, Schema, SchemaRef, SinkRecord, TimestampType, Type, Value};
use towpath_plugin_catalog::stages::held_number;

use super::{FORGET_SCHEMAS, HAS_HELD_NUMBERS, NO_TIMESTAMP, TYPES, tag};

/// The schema cache is reset above this size, because some converters create a new schema for every record.
const MAX_SCHEMAS: usize = 4096;

/// Writes the frames of one connection, in order.
#[derive(Debug, Default)]
pub(crate) struct SinkRecordWriter {
    schemas: Schemas,
    records: BytesMut,
    has_held_numbers: bool,
}

#[derive(Debug, Default)]
struct Schemas {
    /// Schema numbers, by the address of the shared schema.
    numbers: HashMap<usize, u32>,
    /// Keeps the schemas alive, so that their addresses are not reused.
    known: Vec<SchemaRef>,
    /// The new schema definitions for the current frame.
    new: BytesMut,
    new_count: u32,
}

impl SinkRecordWriter {
    /// Creates a writer for a connection whose records may be placeholders for records that the JVM holds.
    pub(crate) fn with_held_numbers() -> Self {
        Self {
            has_held_numbers: true,
            ..Self::default()
        }
    }

    pub(crate) fn write<'r>(
        &mut self,
        batch: impl ExactSizeIterator<Item = &'r SinkRecord>,
        target: &mut BytesMut,
    ) {
        let count = batch.len();

        let forgets = self.schemas.known.len() > MAX_SCHEMAS;
        if forgets {
            self.schemas = Schemas::default();
        }
        self.schemas.new.clear();
        self.schemas.new_count = 0;
        self.records.clear();

        for record in batch {
            let held = held_number(&record.record);
            if held.is_some() {
                // The JVM already has the contents, so send an empty record.
                let topic = Arc::clone(&record.record.topic);
                self.record(record, &ConnectRecord::of_value(topic, None, Value::Null));
            } else {
                self.record(record, &record.record);
            }
            if self.has_held_numbers {
                self.records.put_i64(held.unwrap_or(0));
            }
        }

        let flag = |is_set, flag| if is_set { flag } else { 0 };
        target.put_u8(flag(forgets, FORGET_SCHEMAS) | flag(self.has_held_numbers, HAS_HELD_NUMBERS));
        target.put_u32(self.schemas.new_count);
        target.extend_from_slice(&self.schemas.new);
        put_count(target, count);
        target.extend_from_slice(&self.records);
    }

    fn record(&mut self, sink: &SinkRecord, record: &ConnectRecord) {
        let schemas = &mut self.schemas;
        let out = &mut self.records;
        put_bytes(out, record.topic.as_bytes());
        out.put_i32(record.partition.unwrap_or_else(|| sink.original_partition()));
        out.put_i64(record.timestamp.unwrap_or(NO_TIMESTAMP));

        let mut put = |out: &mut BytesMut, schema: Option<&SchemaRef>, value: &Value| {
            out.put_u32(schema.map_or(0, |schema| schemas.number(schema)));
            schemas.value(out, value);
        };
        put(out, record.key_schema.as_ref(), &record.key);
        put(out, record.value_schema.as_ref(), &record.value);
        put_count(out, record.headers.iter().len());
        for header in record.headers.iter() {
            put_bytes(out, header.key.as_bytes());
            put(out, header.schema.as_ref(), &header.value);
        }

        put_bytes(out, sink.original_topic().as_bytes());
        out.put_i32(sink.original_partition());
        out.put_i64(sink.original_offset());
        out.put_u8(match sink.timestamp_type() {
            TimestampType::NoTimestampType => 0,
            TimestampType::CreateTime => 1,
            TimestampType::LogAppendTime => 2,
        });
    }
}

impl Schemas {
    /// Returns the schema's number, starting at 1, and defines the schema if it is new.
    fn number(&mut self, schema: &SchemaRef) -> u32 {
        let address = Arc::as_ptr(schema).addr();
        if let Some(known) = self.numbers.get(&address) {
            return *known;
        }
        self.define(schema);
        self.new_count += 1;
        self.known.push(Arc::clone(schema));
        let number = u32::try_from(self.known.len()).unwrap_or(u32::MAX);
        self.numbers.insert(address, number);
        number
    }

    /// Writes a schema definition. Nested schemas are defined first, so that there are no forward references.
    fn define(&mut self, schema: &Schema) {
        let fields: Vec<u32> = schema
            .fields()
            .iter()
            .map(|field| self.number(&field.schema))
            .collect();
        let parts = match schema.kind() {
            Type::Map => vec![schema.key_schema(), schema.value_schema()],
            Type::Array => vec![schema.value_schema()],
            _ => Vec::new(),
        };
        let mut number = |part: Option<&SchemaRef>| part.map_or(0, |part| self.number(part));
        let inner: Vec<u32> = parts.into_iter().map(&mut number).collect();
        let mut default = BytesMut::new();
        self.value(&mut default, schema.default_value().unwrap_or(&Value::Null));

        let out = &mut self.new;
        let kind = TYPES.iter().position(|kind| *kind == schema.kind());
        out.put_u8(kind.and_then(|kind| u8::try_from(kind).ok()).unwrap_or_default());
        out.put_u8(u8::from(schema.is_optional()));
        for text in [schema.name(), schema.doc()] {
            out.put_u8(u8::from(text.is_some()));
            text.into_iter().for_each(|text| put_bytes(out, text.as_bytes()));
        }
        out.put_u8(u8::from(schema.version().is_some()));
        out.put_i32(schema.version().unwrap_or_default());
        put_count(out, schema.parameters().len());
        for (key, value) in schema.parameters() {
            put_bytes(out, key.as_bytes());
            put_bytes(out, value.as_bytes());
        }
        out.extend_from_slice(&default);
        put_count(out, fields.len() + inner.len());
        inner.into_iter().for_each(|number| out.put_u32(number));
        if schema.kind() == Type::Struct {
            for (number, field) in fields.into_iter().zip(schema.fields()) {
                out.put_u32(number);
                put_bytes(out, field.name.as_bytes());
            }
        }
    }

    fn value(&mut self, out: &mut BytesMut, value: &Value) {
        match value {
            Value::Null => out.put_u8(tag::NULL),
            Value::Int8(number) => {
                out.put_u8(tag::INT8);
                out.put_i8(*number);
            }
            Value::Int16(number) => {
                out.put_u8(tag::INT16);
                out.put_i16(*number);
            }
            Value::Int32(number) => {
                out.put_u8(tag::INT32);
                out.put_i32(*number);
            }
            Value::Int64(number) => {
                out.put_u8(tag::INT64);
                out.put_i64(*number);
            }
            Value::Float32(number) => {
                out.put_u8(tag::FLOAT32);
                out.put_f32(*number);
            }
            Value::Float64(number) => {
                out.put_u8(tag::FLOAT64);
                out.put_f64(*number);
            }
            Value::Boolean(flag) => out.put_u8(if *flag { tag::TRUE } else { tag::FALSE }),
            Value::String(text) => {
                out.put_u8(tag::STRING);
                put_bytes(out, text.as_bytes());
            }
            Value::Bytes(bytes) => {
                out.put_u8(tag::BYTES);
                put_bytes(out, bytes);
            }
            Value::Decimal(number) => {
                out.put_u8(tag::DECIMAL);
                out.put_i32(number.scale());
                put_bytes(out, &number.unscaled_bytes());
            }
            Value::Instant(millis) => {
                out.put_u8(tag::INSTANT);
                out.put_i64(*millis);
            }
            Value::Array(_) | Value::Map(_) | Value::Struct(_) => self.values(out, value),
        }
    }

    /// Writes an array, map or struct.
    fn values(&mut self, out: &mut BytesMut, value: &Value) {
        match value {
            Value::Array(elements) => {
                out.put_u8(tag::ARRAY);
                put_count(out, elements.len());
                elements.iter().for_each(|element| self.value(out, element));
            }
            Value::Map(map) => {
                out.put_u8(tag::MAP);
                put_count(out, map.len());
                for (key, value) in map.iter() {
                    self.value(out, key);
                    self.value(out, value);
                }
            }
            Value::Struct(inner) => {
                out.put_u8(tag::STRUCT);
                out.put_u32(self.number(inner.schema()));
                inner.values().iter().for_each(|value| self.value(out, value));
            }
            primitive => self.value(out, primitive),
        }
    }
}

fn put_count(out: &mut BytesMut, count: usize) {
    // A count always fits, because the frame size limit is below `u32::MAX`.
    out.put_u32(u32::try_from(count).unwrap_or(u32::MAX));
}

fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.extend_from_slice(bytes);
}
