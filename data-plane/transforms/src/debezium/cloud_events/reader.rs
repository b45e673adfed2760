//! Deserializes a CloudEvent for a sink. A JSON event becomes a map without a schema, and an Avro event a struct. In both,
//! `data` holds the decoded data.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use towpath_builtins::converters::JsonConverter;
use towpath_connect::{
    ConfigMap, ConnectorError, Converter, ConverterRole, Map, Result, Schema, SchemaAndValue, SchemaBuilder,
    SchemaRef, Struct, Value,
};
use towpath_json::{Cursor, Kind, ReadError, schemaless};

use super::avro::{Avro, data_topic};
use super::config::{SCHEMA_CONTENT, Settings};
use super::named_schemas::MAX_SCHEMAS;
use super::{DATA, SCHEMA_SUFFIX};

const REQUIRED: [&str; 4] = ["id", "source", "specversion", "type"];
const NOT_JSON: &str = "the message is not a JSON object; check `serializer.type`";
const INCOMPLETE: &str = "the message lacks one of the attributes `id`, `source`, `specversion` and `type`";

#[derive(Debug)]
pub(super) struct Reader {
    /// Parses the `data` member of a JSON event: to its value, or to bytes if it is Avro in Base64.
    data_json: JsonConverter,
    /// The advice for a `data` member that cannot be parsed.
    data_error: &'static str,
    /// The schemas of decoded Avro events, keyed by the addresses of the written event's schema and the data's schema.
    /// Each value holds the written schema, then the decoded one. It keeps both input schemas alive, so their addresses
    /// are not reused.
    schemas: HashMap<[usize; 2], (SchemaRef, SchemaRef)>,
}

impl Reader {
    pub(super) fn new(settings: &Settings) -> Result<Self> {
        let base64: ConfigMap = [(SCHEMA_CONTENT, r#"{"type":"bytes"}"#)].into_iter().collect();
        let (config, data_error) = match (&settings.avro, settings.has_json_schemas) {
            (Some(_), _) => (&base64, "`data` is not Base64; check `data.serializer.type`"),
            (None, true) => (
                &settings.json,
                "`data` does not have a valid `schema` and `payload`; for plain JSON, set `json.schemas.enable=false`",
            ),
            (None, false) => (&settings.json, "`data` is not valid JSON"),
        };
        Ok(Self {
            data_json: JsonConverter::new(config, ConverterRole::Value)?,
            data_error,
            schemas: HashMap::new(),
        })
    }

    pub(super) fn read_json(
        &mut self,
        avro: Option<&mut Avro>,
        topic: &str,
        bytes: &Bytes,
    ) -> Result<SchemaAndValue> {
        let text = ByteString::try_from(bytes.clone()).map_err(|_| unreadable(NOT_JSON))?;
        let (mut event, data) = split(&text).map_err(|error| match error {
            ReadError::Data(error) => error,
            ReadError::Syntax(cause) => unreadable(NOT_JSON).with_source(cause),
        })?;
        if REQUIRED.iter().any(|name| event.get(name).is_none()) {
            return Err(unreadable(INCOMPLETE));
        }

        if let Some(data) = data {
            let read = self
                .data_json
                .to_connect(topic, Some(&bytes.slice_ref(data.as_bytes())));
            let read = read.map_err(|cause| unreadable(self.data_error).with_source(cause))?;
            let value = match (avro, read.value) {
                (Some(avro), Value::Bytes(data)) => avro.read(topic, &data)?.value,
                (_, value) => value,
            };
            event.insert(DATA.into(), value);
        }

        Ok(SchemaAndValue {
            schema: None,
            value: Value::Map(event),
        })
    }

    pub(super) fn read_avro(
        &mut self,
        settings: &Settings,
        avro: &mut Avro,
        topic: &str,
        bytes: &Bytes,
    ) -> Result<SchemaAndValue> {
        let Value::Struct(event) = avro.read(topic, bytes)?.value else {
            return Err(unreadable("the message is not an Avro record"));
        };
        let written = Arc::clone(event.schema());
        check_schema(settings, &written)?;

        let mut values = event.into_values();
        let slot = written.field(DATA).map(|field| &mut values[field.index]);
        let Some(slot) = slot else {
            return Err(unreadable("the message has no `data`"));
        };
        let Value::Bytes(data) = &*slot else {
            return Err(unreadable("`data` does not hold bytes"));
        };

        let data = avro.read(&data_topic(topic), data)?;
        let data_schema = data.schema.ok_or_else(|| unreadable("`data` has no schema"))?;
        *slot = data.value;

        let schema = self.decoded_schema(&written, &data_schema)?;
        Ok(SchemaAndValue {
            value: Value::Struct(Struct::of(Arc::clone(&schema), values)?),
            schema: Some(schema),
        })
    }

    fn decoded_schema(&mut self, written: &SchemaRef, data: &SchemaRef) -> Result<SchemaRef> {
        let key = [written, data].map(|schema| Arc::as_ptr(schema).addr());
        if let Some((_, decoded)) = self.schemas.get(&key) {
            return Ok(Arc::clone(decoded));
        }
        let decoded = with_data_schema(written, data)?;
        if self.schemas.len() >= MAX_SCHEMAS {
            self.schemas.clear();
        }
        self.schemas
            .insert(key, (Arc::clone(written), Arc::clone(&decoded)));
        Ok(decoded)
    }
}

/// Parses an event's attributes. Also returns the unparsed text of the event's data, unless the data is absent or null.
fn split(text: &ByteString) -> Result<(Map, Option<&str>), ReadError> {
    let mut cursor = Cursor::new(text);
    if cursor.kind()? != Kind::Object {
        return Err(unreadable(NOT_JSON).into());
    }

    let mut attributes = Vec::new();
    let mut data = None;
    cursor.object::<ReadError>(|cursor, name| {
        if name == DATA && cursor.kind()? != Kind::Null {
            let start = cursor.position();
            cursor.skip()?;
            data = Some(cursor.since(start));
        } else {
            attributes.push((name.as_ref().into(), schemaless::read(cursor)?));
        }
        Ok(())
    })?;
    Ok((Map::from_entries(attributes), data))
}

fn check_schema(settings: &Settings, schema: &Schema) -> Result<()> {
    let name = schema.name().unwrap_or_default();
    let is_expected = match &settings.schema_name {
        Some(expected) => name == expected || name == settings.adjustment.adjust(expected),
        None => name.ends_with(SCHEMA_SUFFIX),
    };
    if !is_expected {
        return Err(unreadable(&format!(
            "its schema is named \"{name}\"; if that is a CloudEvent, set `schema.cloudevents.name` to this name"
        )));
    }
    if REQUIRED.iter().any(|name| schema.field(name).is_none()) {
        return Err(unreadable(INCOMPLETE));
    }
    Ok(())
}

fn with_data_schema(event: &Schema, data: &SchemaRef) -> Result<SchemaRef> {
    let mut builder = SchemaBuilder::copy_basics(event, SchemaBuilder::new_struct());
    for field in event.fields() {
        let schema = if &*field.name == DATA { data } else { &field.schema };
        builder = builder.field(Arc::clone(&field.name), Arc::clone(schema));
    }
    builder.build()
}

#[cold]
fn unreadable(problem: &str) -> ConnectorError {
    ConnectorError::data(format!("cannot read a CloudEvent: {problem}"))
}
