//! InsertField: adds fields that hold the topic, partition, offset or timestamp of the record, or a fixed text.

use std::sync::Arc;

use bytestring::ByteString;
use towpath_connect::data::logical;
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigDef, ConfigMap, ConnectRecord, ConnectorError, NullDefaults, Result, Schema, SchemaBuilder,
    SchemaRef, Topic, Type, Value,
};
use towpath_connector_kit::key::{DefineAll, optional};
use towpath_connector_kit::slots::fill;

use super::schema_cache::SchemaCache;
use super::side::{Side, require_map, require_struct};

const TOPIC: &str = "topic.field";
const PARTITION: &str = "partition.field";
const OFFSET: &str = "offset.field";
const TIMESTAMP: &str = "timestamp.field";
const STATIC: &str = "static.field";
const STATIC_VALUE: &str = "static.value";
const PURPOSE: &str = "field insertion";

#[derive(Debug)]
pub(super) struct InsertField {
    side: Side,
    insertions: Vec<Insertion>,
    null_defaults: NullDefaults,
    schemas: SchemaCache<SchemaRef>,
    /// The previous record's topic and its text, which is reused while the topic stays the same.
    last_topic: Option<(Topic, ByteString)>,
}

#[derive(Debug)]
struct Insertion {
    /// The field name, as a string value.
    name: Value,
    optional: bool,
    content: Content,
}

#[derive(Debug)]
enum Content {
    Topic,
    Partition,
    Offset,
    Timestamp,
    Static(ByteString),
}

pub(super) fn config_def() -> ConfigDef {
    let field = |key, what| {
        optional(key).doc(format!(
            "The name of a new field for {what}. Append `!` to make the field required, or `?` to make it optional \
             (the default)."
        ))
    };
    ConfigDef::new().define_all([
        field(TOPIC, "the topic"),
        field(PARTITION, "the partition"),
        field(OFFSET, "the offset, which only records of sink connectors have"),
        field(TIMESTAMP, "the timestamp of the record"),
        field(STATIC, "the text in `static.value`"),
        optional(STATIC_VALUE).doc("The text for the field that `static.field` names."),
        NullDefaults::replace_key(),
    ])
}

impl InsertField {
    pub(super) fn new(side: Side, config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;

        let mut contents = vec![
            (TOPIC, Content::Topic),
            (PARTITION, Content::Partition),
            (OFFSET, Content::Offset),
            (TIMESTAMP, Content::Timestamp),
        ];
        if let Some(field) = parsed.optional_string(STATIC) {
            let text = parsed.optional_string(STATIC_VALUE).ok_or_else(|| {
                ConnectorError::config(format!(
                    "Invalid value null for configuration {STATIC_VALUE}: No value specified for static field: {field}"
                ))
            })?;
            contents.push((STATIC, Content::Static(text.into())));
        }

        let insertions: Vec<Insertion> = contents
            .into_iter()
            .filter_map(|(key, content)| Some(Insertion::new(parsed.optional_string(key)?, content)))
            .collect();
        if insertions.is_empty() {
            return Err(ConnectorError::config("No field insertion configured"));
        }

        Ok(Self {
            side,
            insertions,
            null_defaults: NullDefaults::from_replace_key(&parsed),
            schemas: SchemaCache::new(),
            last_topic: None,
        })
    }

    fn with_schema(
        &mut self,
        schema: &SchemaRef,
        value: Value,
        record: &mut ConnectRecord,
        origin: RecordOrigin,
    ) -> Result<()> {
        let mut values = require_struct(value, PURPOSE)?.into_values();
        let insertions = &self.insertions;
        let after = self
            .schemas
            .get_or_make(schema, |schema| extended(schema, insertions))?;
        super::resolve_nulls(schema.fields(), &mut values, self.null_defaults)?;
        let kept = values.len();
        values.reserve_exact(insertions.len());
        values.resize_with(kept + insertions.len(), Value::default);
        for (insertion, slot) in insertions.iter().zip(&mut values[kept..]) {
            insertion
                .content
                .store(slot, record, origin, &mut self.last_topic)?;
        }
        self.side.put_struct(record, after, values)
    }

    fn schemaless(&mut self, value: Value, record: &ConnectRecord, origin: RecordOrigin) -> Result<Value> {
        let mut map = require_map(value, PURPOSE)?;
        for insertion in &self.insertions {
            let mut content = Value::Null;
            insertion
                .content
                .store(&mut content, record, origin, &mut self.last_topic)?;
            let content = match content {
                Value::Null => continue,
                Value::Instant(millis) => Value::Int64(millis),
                content => content,
            };
            map.insert(insertion.name.clone(), content);
        }
        Ok(Value::Map(map))
    }
}

impl Transform for InsertField {
    fn apply(&mut self, mut record: ConnectRecord, origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        let is_kept = self.apply_in_place(&mut record, origin)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_in_place(&mut self, record: &mut ConnectRecord, origin: RecordOrigin) -> Result<bool> {
        if self.side.is_null(record) {
            return Ok(true);
        }
        let (schema, value) = self.side.take(record);
        match schema {
            None => {
                let value = self.schemaless(value, record, origin)?;
                self.side.put(record, None, value);
            }
            Some(schema) => self.with_schema(&schema, value, record, origin)?,
        }
        Ok(true)
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

impl Insertion {
    /// Parses a field setting: `name` or `name?` for an optional field, `name!` for a required one.
    fn new(field: &str, content: Content) -> Self {
        let (name, optional) = match field.strip_suffix('!') {
            Some(name) => (name, false),
            None => (field.strip_suffix('?').unwrap_or(field), true),
        };
        Self {
            name: name.into(),
            optional,
            content,
        }
    }

    fn schema(&self) -> Result<SchemaRef> {
        let builder = match self.content {
            Content::Topic | Content::Static(_) => SchemaBuilder::new(Type::String),
            Content::Partition => SchemaBuilder::new(Type::Int32),
            Content::Offset => SchemaBuilder::new(Type::Int64),
            Content::Timestamp => logical::timestamp(),
        };
        builder.with_optional(self.optional).build()
    }
}

impl Content {
    /// Stores the value to insert in `slot`, which stays null if the record has no partition or timestamp.
    #[inline(always)]
    fn store(
        &self,
        slot: &mut Value,
        record: &ConnectRecord,
        origin: RecordOrigin,
        last_topic: &mut Option<(Topic, ByteString)>,
    ) -> Result<()> {
        match self {
            Self::Topic => fill(slot, Value::String(topic(&record.topic, last_topic).clone())),
            Self::Partition => fill(slot, record.partition.map_or(Value::Null, Value::Int32)),
            Self::Offset => match origin {
                RecordOrigin::Sink { offset } => fill(slot, Value::Int64(offset)),
                RecordOrigin::Source => {
                    return Err(ConnectorError::data(format!(
                        "Only SinkRecord supported for [{PURPOSE}], found: org.apache.kafka.connect.source.SourceRecord"
                    )));
                }
            },
            Self::Timestamp => {
                if let Some(millis) = record.timestamp {
                    fill(slot, Value::Instant(millis));
                }
            }
            Self::Static(text) => fill(slot, Value::String(text.clone())),
        }
        Ok(())
    }
}

fn topic<'a>(topic: &Topic, last: &'a mut Option<(Topic, ByteString)>) -> &'a ByteString {
    if last.as_ref().is_some_and(|(known, _)| !Arc::ptr_eq(known, topic)) {
        *last = None;
    }
    &last
        .get_or_insert_with(|| (Arc::clone(topic), ByteString::from(&**topic)))
        .1
}

fn extended(schema: &Schema, insertions: &[Insertion]) -> Result<SchemaRef> {
    let mut builder = SchemaBuilder::copy_basics(schema, SchemaBuilder::new_struct());
    for field in schema.fields() {
        builder = builder.field(Arc::clone(&field.name), SchemaRef::clone(&field.schema));
    }
    for insertion in insertions {
        let name = insertion.name.as_str().unwrap_or_default();
        builder = builder.field(name, insertion.schema()?);
    }
    builder.build()
}
