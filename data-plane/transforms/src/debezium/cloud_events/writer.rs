//! Serializes a record as a CloudEvent.

use bytes::Bytes;
use towpath_builtins::converters::JsonConverter;
use towpath_connect::data::java_text;
use towpath_connect::{
    Blocks, ConnectorError, Converter, ConverterRole, RawHeader, Result, SchemaRef, Struct, Value,
};

use super::SCHEMA_SUFFIX;
use super::attributes::{Attributes, AvroData, Connector};
use super::avro::{Avro, data_topic};
use super::config::{Origin, SCHEMAS_ENABLE, Settings};
use super::metadata::{Metadata, MetadataReader, has_change_headers};
use super::named_schemas::{NamedSchemas, struct_of};
use crate::debezium::envelope;

const HEARTBEAT: &str = "io.debezium.connector.common.Heartbeat";

#[derive(Clone, Copy, Debug)]
pub(super) struct Record<'a> {
    pub(super) topic: &'a str,
    pub(super) headers: &'a [RawHeader],
    pub(super) schema: Option<&'a SchemaRef>,
    pub(super) value: &'a Value,
}

#[derive(Debug)]
pub(super) struct Writer {
    metadata: MetadataReader,
    attributes: Attributes,
    /// Data schemas with only `before` and `after`.
    row_schemas: NamedSchemas,
    /// Schemas with all fields of their input: other data schemas, and those of Avro events.
    whole_schemas: NamedSchemas,
    attributes_json: JsonConverter,
    data_json: JsonConverter,
    buffer: Vec<u8>,
    blocks: Blocks,
    has_warned: bool,
}

impl Writer {
    pub(super) fn new(settings: &Settings) -> Result<Self> {
        let plain = [(SCHEMAS_ENABLE, "false")].into_iter().collect();
        Ok(Self {
            metadata: MetadataReader::new()?,
            attributes: Attributes::new(),
            row_schemas: NamedSchemas::default(),
            whole_schemas: NamedSchemas::default(),
            attributes_json: JsonConverter::new(&plain, ConverterRole::Value)?,
            data_json: JsonConverter::new(&settings.json, ConverterRole::Value)?,
            buffer: Vec::new(),
            blocks: Blocks::default(),
            has_warned: false,
        })
    }

    pub(super) fn write(
        &mut self,
        settings: &Settings,
        avro: Option<&mut Avro>,
        record: Record<'_>,
    ) -> Result<Option<Bytes>> {
        let Some(change) = self.change(settings, record)? else {
            return Ok(None);
        };

        let topic = record.topic;
        let metadata = self.metadata.read(settings, change, record.headers)?;
        let connector = Connector::from_source(&metadata.source)?;
        let (data_schema, data) = self.data(settings, connector, &metadata, change)?;
        let mut schema = self.attributes.schema(settings, &metadata.source)?;

        let Some(avro) = avro else {
            let values = self.attributes.values(settings, connector, metadata, None)?;
            let attributes = write_json(
                &mut self.attributes_json,
                &schema,
                &struct_value(&schema, values)?,
            )?;
            let data = write_json(&mut self.data_json, &data_schema, &data)?;
            return Ok(Some(self.join(&attributes, &data)));
        };

        let bytes = if settings.is_avro_event {
            schema = self.avro_event_schema(settings, &schema, &metadata.source)?;
            avro.write(&data_topic(topic), &data_schema, &data)?
        } else {
            avro.write(topic, &data_schema, &data)?
        };
        let data = AvroData {
            schema_uri: avro.schema_uri(&bytes)?,
            bytes: Value::Bytes(bytes),
        };

        let values = self
            .attributes
            .values(settings, connector, metadata, Some(data))?;
        let event = struct_value(&schema, values)?;
        if settings.is_avro_event {
            avro.write(topic, &schema, &event).map(Some)
        } else {
            write_json(&mut self.attributes_json, &schema, &event).map(Some)
        }
    }

    /// Returns the record's value if it is a change, or `None` if the record is written with a null value.
    fn change<'a>(&mut self, settings: &Settings, record: Record<'a>) -> Result<Option<&'a Struct>> {
        if let Some(message) = &settings.write_error {
            return Err(ConnectorError::config(message));
        }

        let name = record.schema.and_then(|schema| schema.name()).unwrap_or_default();
        let uses_headers = settings.origins.change == Origin::Header;
        let is_change = if uses_headers {
            has_change_headers(record.headers)
        } else {
            name.ends_with(envelope::SUFFIX)
        };
        if record.value.is_null() || (!is_change && name == HEARTBEAT) {
            return Ok(None);
        }
        if let Some(change) = record.value.as_struct().filter(|_| is_change) {
            return Ok(Some(change));
        }

        if towpath_connector_kit::change_events::is_bookkeeping(name) {
            if !std::mem::replace(&mut self.has_warned, true) {
                tracing::warn!(
                    topic = record.topic,
                    "CloudEventsConverter writes schema changes, transaction records and notifications with a null value"
                );
            }
            return Ok(None);
        }

        // Reject a record that is not a change. Debezium writes null instead, which loses the record and turns it into
        // a tombstone.
        let problem = match (uses_headers, is_change) {
            (_, true) => "the value is not a struct; for an outbox, set `table.expand.json.payload=true`",
            (true, false) => "the record has no `source` or no `op` header; add them with HeaderFrom",
            (false, false) => {
                "the value is not a change event with a schema; filter such records out, or set \
                 `metadata.source=header` if a transform unwraps the events"
            }
        };
        let topic = record.topic;
        Err(ConnectorError::data(format!(
            "cannot write a CloudEvent to topic \"{topic}\": {problem}"
        )))
    }

    /// Returns the event's data and its schema.
    fn data(
        &mut self,
        settings: &Settings,
        connector: &Connector,
        metadata: &Metadata<'_>,
        change: &Struct,
    ) -> Result<(SchemaRef, Value)> {
        let name = metadata.data_name.as_ref().and_then(Value::as_str);
        let input = change.schema();
        let name = name.unwrap_or(connector.data_name);
        let is_envelope = settings.origins.change == Origin::Value;
        let (schema, values) = if let Some(fields) = connector.data_fields.filter(|_| is_envelope) {
            let values = fields
                .iter()
                .map(|field| change.get_without_default(field).cloned());
            let values = values.collect::<Result<_>>()?;
            let derive = || struct_of(name, fields.iter().filter_map(|field| input.field(field)));
            (self.row_schemas.get(input, name, derive)?, values)
        } else {
            let derive = || struct_of(name, input.fields());
            (
                self.whole_schemas.get(input, name, derive)?,
                change.values().to_vec(),
            )
        };

        let data = struct_value(&schema, values)?;
        Ok((schema, data))
    }

    fn avro_event_schema(
        &mut self,
        settings: &Settings,
        attributes: &SchemaRef,
        source: &Struct,
    ) -> Result<SchemaRef> {
        let name = match &settings.schema_name {
            Some(name) => name.clone(),
            None => {
                let server = java_text::to_string(source.get("name")?);
                let database = java_text::to_string(source.get("db")?);
                format!("{server}.{database}.{SCHEMA_SUFFIX}")
            }
        };
        let derive = || struct_of(&settings.adjustment.adjust(&name), attributes.fields());
        self.whole_schemas.get(attributes, &name, derive)
    }

    /// Adds `data` as the last member of the JSON object `attributes`.
    fn join(&mut self, attributes: &[u8], data: &[u8]) -> Bytes {
        let open = attributes.strip_suffix(b"}").unwrap_or(attributes);
        self.buffer.clear();
        for part in [open, b",\"data\":", data, b"}"] {
            self.buffer.extend_from_slice(part);
        }
        self.blocks.bytes(&mut self.buffer)
    }
}

fn struct_value(schema: &SchemaRef, values: Vec<Value>) -> Result<Value> {
    Struct::of(SchemaRef::clone(schema), values).map(Value::Struct)
}

fn write_json(json: &mut JsonConverter, schema: &SchemaRef, value: &Value) -> Result<Bytes> {
    let bytes = json.from_connect("", Some(schema), value)?;
    bytes.ok_or_else(|| ConnectorError::bug("JsonConverter wrote a struct as null"))
}
