//! DecodeLogicalDecodingMessageContent: turns a PostgreSQL logical decoding message with JSON content into an insert
//! event, which EventRouter can route.

use std::sync::Arc;

use towpath_builtins::transforms::{SchemaCache, not_a_struct, require_struct};
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigDef, ConfigMap, ConnectRecord, ConnectorError, Result, Schema, SchemaBuilder, SchemaRef, Struct,
    Value,
};
use towpath_connector_kit::key::flag;

use super::envelope::{AFTER, OPERATION, SUFFIX};
use super::json_payload;

const INCLUDE_NULLS: &str = "fields.null.include";
const MESSAGE_SCHEMA: &str = "io.debezium.connector.postgresql.MessageValue";
const MESSAGE: &str = "message";
const PURPOSE: &str = "Decoding a logical decoding message";

#[derive(Debug)]
pub(super) struct DecodeMessageContent {
    options: json_payload::Options,
    /// The message schema that `envelopes` was built for.
    message_schema: Option<SchemaRef>,
    /// The envelope schema for each schema of the content.
    envelopes: SchemaCache<SchemaRef>,
}

pub(super) fn config_def() -> ConfigDef {
    ConfigDef::new()
        .define(
            flag(INCLUDE_NULLS, false)
                .doc("Whether a null in the message's JSON becomes a field of the type bytes."),
        )
        .define(json_payload::optional_elements_key())
}

impl DecodeMessageContent {
    pub(super) fn new(config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        Ok(Self {
            options: json_payload::Options {
                keeps_nulls: parsed.boolean(INCLUDE_NULLS),
                keeps_empty_arrays: false,
                has_optional_elements: parsed.boolean(json_payload::OPTIONAL_ELEMENTS),
            },
            message_schema: None,
            envelopes: SchemaCache::new(),
        })
    }

    fn decode(&mut self, event: Struct) -> Result<Struct> {
        let message = event.get(MESSAGE)?;
        let message = message
            .as_struct()
            .ok_or_else(|| not_a_struct(message, PURPOSE))?;
        let Value::Bytes(content) = message.get("content")? else {
            return Err(ConnectorError::data(
                "the content of a logical decoding message is not binary; set `binary.handling.mode=bytes`",
            ));
        };

        let undecodable = |problem: String| {
            ConnectorError::data(format!(
                "cannot decode the content of a logical decoding message: {problem}; skip such messages with \
                 `message.prefix.exclude.list`"
            ))
        };
        let json = json_payload::read(&String::from_utf8_lossy(content)).map_err(undecodable)?;
        let row = json_payload::schema(None, &json, self.options).map_err(undecodable)?;

        let old = Arc::clone(event.schema());
        if !Schema::same_option(self.message_schema.as_ref(), Some(&old)) {
            self.message_schema = Some(Arc::clone(&old));
            self.envelopes = SchemaCache::new();
        }
        let schema = self
            .envelopes
            .get_or_make(&row, |row| envelope_schema(&old, row))?;

        let kept = old.fields().iter().zip(event.into_values());
        let kept = kept.filter(|(field, _)| &*field.name != MESSAGE);
        let mut values: Vec<Value> = kept
            .map(|(field, value)| {
                if &*field.name == OPERATION {
                    "c".into()
                } else {
                    value
                }
            })
            .collect();
        // Use the cached row schema, which the converter recognizes by its address.
        let row = schema.field(AFTER).map_or(&row, |field| &field.schema);
        values.push(json_payload::value(&json, row));
        Struct::of(Arc::clone(schema), values)
    }
}

fn envelope_schema(message: &Schema, row: &SchemaRef) -> Result<SchemaRef> {
    let mut builder = SchemaBuilder::new_struct().name(format!("{MESSAGE_SCHEMA}{SUFFIX}"));
    for field in message.fields().iter().filter(|field| &*field.name != MESSAGE) {
        builder = builder.field(Arc::clone(&field.name), Arc::clone(&field.schema));
    }
    builder.field(AFTER, Arc::clone(row)).build()
}

impl Transform for DecodeMessageContent {
    fn apply(&mut self, mut record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        if record.value_schema.as_ref().and_then(|schema| schema.name()) != Some(MESSAGE_SCHEMA) {
            return Ok(Some(record));
        }
        let event = self.decode(require_struct(std::mem::take(&mut record.value), PURPOSE)?)?;
        record.key_schema = None;
        record.key = Value::Null;
        record.value_schema = Some(Arc::clone(event.schema()));
        record.value = Value::Struct(event);
        Ok(Some(record))
    }
}
