//! EventRouter: implements the outbox pattern. It turns the rows that a service inserts into its outbox table into
//! events, and routes each event to the topic for its type.

mod config;
mod span_context;
mod wrapping;

use std::sync::Arc;

use towpath_builtins::transforms::{RegexRouter, SchemaCache, not_a_struct, require_struct};
use towpath_connect::data::java_text;
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigMap, ConnectRecord, ConnectorError, Field, Headers, Result, SchemaRef, Struct, Topic, Type, Value,
};

use self::config::{OnUpdate, Placement, Settings};
use self::span_context::SpanContext;
use self::wrapping::Wrapping;
use super::envelope::{self, AFTER, DELETE, OPERATION, TIMESTAMP, UPDATE};
use super::json_payload;

pub(super) use self::config::config_def;

#[derive(Debug)]
pub(super) struct EventRouter {
    settings: Settings,
    topics: RegexRouter,
    /// Wraps the payload with additional columns. If `None`, the record value is just the payload.
    wrapping: Option<Wrapping>,
    span_context: Option<SpanContext>,
    /// Deduplicates the schemas inferred from JSON payloads, so that equal schemas share one allocation.
    payload_schemas: SchemaCache<SchemaRef>,
    /// Whether the warning about a non-JSON payload has been logged.
    has_warned: bool,
}

impl EventRouter {
    pub(super) fn new(config: &ConfigMap) -> Result<Self> {
        let settings = Settings::parse(config)?;
        Ok(Self {
            topics: RegexRouter::new(&settings.routing)?,
            wrapping: Wrapping::from_settings(&settings),
            span_context: SpanContext::from_settings(&settings, config),
            settings,
            payload_schemas: SchemaCache::new(),
            has_warned: false,
        })
    }

    fn updated(&self, record: &ConnectRecord) -> Result<()> {
        let topic = &record.topic;
        match self.settings.on_update {
            OnUpdate::Warn => {
                tracing::warn!(%topic, "a row of the outbox table was changed; the event is dropped");
            }
            OnUpdate::Error => {
                tracing::error!(%topic, "a row of the outbox table was changed; the event is dropped");
            }
            OnUpdate::Fail => {
                return Err(ConnectorError::data(format!(
                    "Unexpected update message received {}, fail.",
                    java_text::to_string(&record.key)
                )));
            }
        }
        Ok(())
    }

    /// Returns the payload and its schema. The payload is expanded from JSON if that is enabled and possible.
    fn payload(&mut self, row: &Struct) -> Result<(SchemaRef, Value)> {
        let column = &self.settings.columns.payload;
        let field = row
            .schema()
            .field(column)
            .ok_or_else(|| ConnectorError::data(format!("Unable to find payload field {column} in event")))?;
        let value = row.get_at(field.index);

        if let (true, Value::String(text)) = (self.settings.payload.is_expanded, value) {
            let options = self.settings.payload.inference;
            let document = json_payload::read(text);
            match document.and_then(|json| Ok((json_payload::schema(Some(column), &json, options)?, json))) {
                Ok((schema, json)) => {
                    let schema = self
                        .payload_schemas
                        .get_or_make(&schema, |schema| Ok(Arc::clone(schema)))?;
                    return Ok((Arc::clone(schema), json_payload::value(&json, schema)));
                }
                Err(problem) if !self.has_warned => {
                    self.has_warned = true;
                    tracing::warn!(
                        "cannot expand a JSON payload, so it stays a string: {problem}; this is logged only once"
                    );
                }
                Err(_) => {}
            }
        }

        Ok((Arc::clone(&field.schema), value.clone()))
    }

    /// Returns the event time: the timestamp column if it is set, otherwise the time at which Debezium captured the
    /// change.
    fn timestamp(&self, event: &Struct, row: &Struct) -> Result<Option<i64>> {
        if let Some(column) = &self.settings.columns.timestamp {
            let field = row.schema().field(column).ok_or_else(|| {
                ConnectorError::data(format!("Unable to find timestamp field {column} in event"))
            })?;
            row.get_of_type(column, Type::Int64)?;
            if let Some(time) = row.values()[field.index].as_integer() {
                return Ok(Some(time / units_per_milli(field)?));
            }
        }
        event.get_of_type(TIMESTAMP, Type::Int64)?;
        Ok(event.get_without_default(TIMESTAMP)?.as_integer())
    }

    /// Copies additional columns into headers, and returns the partition if a column specifies one.
    fn place_columns(&self, row: &Struct, headers: &mut Headers) -> Result<Option<i32>> {
        let mut partition = None;
        for field in &self.settings.additional_fields {
            if self.settings.ignores_missing && row.schema().field(&field.column).is_none() {
                continue;
            }
            match field.placement {
                Placement::Envelope => {}
                Placement::Header => add_header(headers, &field.new_name, row, &field.column)?,
                Placement::Partition => {
                    row.get_of_type(&field.column, Type::Int32)?;
                    if let Value::Int32(number) = row.get_without_default(&field.column)? {
                        partition = Some(*number);
                    }
                }
            }
        }
        Ok(partition)
    }

    /// Builds the output record for a row that was inserted into the outbox table.
    fn route(&mut self, event: &Struct, mut record: ConnectRecord) -> Result<ConnectRecord> {
        let after = event.get(AFTER)?;
        let row = after
            .as_struct()
            .ok_or_else(|| not_a_struct(after, "Read Outbox Event"))?;
        let (schema, payload) = self.payload(row)?;
        if let Some(span_context) = &mut self.span_context {
            span_context.propagate(row, &mut record.headers);
        }

        let columns = &self.settings.columns;
        let topic = envelope::text(row, &columns.route)?.ok_or_else(|| {
            ConnectorError::data(format!(
                "the column `{}` of the outbox table is null, so the event has no topic",
                columns.route
            ))
        })?;

        record.timestamp = self.timestamp(event, row)?;
        add_header(&mut record.headers, "id", row, &columns.id)?;
        record.partition = self.place_columns(row, &mut record.headers)?;
        record.key = row.get(&columns.key)?.clone();
        record.key_schema = row
            .schema()
            .field(&columns.key)
            .map(|field| Arc::clone(&field.schema));
        record.topic = Topic::from(topic);

        let is_empty = payload.is_null() || payload.as_str().is_some_and(|text| text.trim().is_empty());
        (record.value_schema, record.value) = if is_empty && self.settings.payload.makes_tombstones {
            (None, Value::Null)
        } else if let Some(wrapping) = &mut self.wrapping {
            let value = wrapping.wrap(&schema, payload, row, topic)?;
            (Some(Arc::clone(value.schema())), Value::Struct(value))
        } else {
            (Some(schema), payload)
        };

        Ok(record)
    }
}

impl Transform for EventRouter {
    fn apply(&mut self, mut record: ConnectRecord, origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        if record.value.is_null() {
            return Ok(None);
        }
        if !envelope::is_change_event(&record) {
            return Ok(Some(record));
        }
        let event = require_struct(std::mem::take(&mut record.value), "Detect Debezium Operation")?;
        match envelope::text(&event, OPERATION)? {
            Some(DELETE) => Ok(None),
            Some(UPDATE) => self.updated(&record).map(|()| None),
            _ => {
                let routed = self.route(&event, record)?;
                self.topics.apply(routed, origin)
            }
        }
    }
}

fn add_header(headers: &mut Headers, name: &str, row: &Struct, column: &str) -> Result<()> {
    let value = row.get(column)?.clone();
    let schema = row.schema().field(column).map(|field| Arc::clone(&field.schema));
    headers.add(name, schema, value);
    Ok(())
}

/// Returns the number of time units per millisecond for the field's logical type.
fn units_per_milli(field: &Field) -> Result<i64> {
    match field.schema.name() {
        Some("io.debezium.time.Timestamp") => Ok(1),
        Some("io.debezium.time.MicroTimestamp") => Ok(1_000),
        Some("io.debezium.time.NanoTimestamp") => Ok(1_000_000),
        Some(name) => Err(ConnectorError::data(format!(
            "Unsupported field type {name} for event timestamp"
        ))),
        None => Err(ConnectorError::data(format!(
            "Unsupported field type {} (without logical schema name) for event timestamp",
            field.schema.kind()
        ))),
    }
}

#[cfg(test)]
mod tests;
