//! Apicurio's ExtJsonConverter, which writes `{"schemaId":ID,"payload":VALUE}` and registers the Connect schema as a
//! `KCONNECT` artifact. Schemas and values have the JSON form of JsonConverter, which converts them.

use std::sync::Arc;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use towpath_connect::config_def::{ConfigValue, Validator};
use towpath_connect::converter::NewDelegate;
use towpath_connect::{
    Blocks, ConfigDef, ConfigMap, ConnectorError, Converter, ConverterRole, Lookup, NullDefaults, Result,
    Schema, SchemaAndValue, SchemaRef, Value,
};
use towpath_connector_kit::key::{DefineAll, int, optional, text};
use towpath_schema_registry::{BySchema, Format, RegistrySerde, SchemaText, SchemaType, unwritable_schema};

use super::format;

const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";
const DECIMAL_FORMAT: &str = "decimal.format";
const CACHE_SIZE: &str = "schemas.cache.size";

pub(crate) fn config_def() -> ConfigDef {
    format::define_json(super::registry_keys()).define_all([
        text(DECIMAL_FORMAT, "BASE64")
            .valid(Validator::OneOfIgnoreCase(&["NUMERIC", "BASE64"]))
            .low()
            .doc("How decimals are written: as BASE64 text of their bytes, or NUMERIC as a JSON number."),
        NullDefaults::replace_key().low(),
        int(CACHE_SIZE, 1000)
            .low()
            .doc("How many schemas are cached in each direction."),
        optional("java.host")
            .valid(Validator::Custom(|key, value| match value {
                ConfigValue::Null => Ok(()),
                _ => Validator::OneOfIgnoreCase(&["none"]).check(key, value),
            }))
            .low()
            .doc("`none` selects the native converter even if Apicurio's jar is installed. Towpath only."),
    ])
}

#[derive(Debug)]
pub(crate) struct ExtJsonConverter {
    registry: RegistrySerde,
    role: ConverterRole,
    json_config: ConfigMap,
    /// `None` until the runtime calls `create_delegates`.
    json: Option<JsonConverters>,
    schema_texts: BySchema<Schema, Arc<SchemaText>>,
    out: Vec<u8>,
    blocks: Blocks,
}

#[derive(Debug)]
struct JsonConverters {
    with_schemas: Box<dyn Converter>,
    without_schemas: Box<dyn Converter>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Message<'a> {
    schema_id: i32,
    #[serde(borrow)]
    payload: &'a RawValue,
}

/// The part of JsonConverter's envelope that is registered.
#[derive(Deserialize)]
struct Envelope<'a> {
    #[serde(borrow)]
    schema: &'a RawValue,
}

impl ExtJsonConverter {
    /// # Errors
    /// `Config` if the configuration is invalid.
    pub(crate) fn new(config: &ConfigMap, role: ConverterRole) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        let apicurio = format::of_json(config)?;
        let format = Format {
            schema_type: SchemaType::Json,
            record_name: |_| None,
            // Accept any registered schema, because a payload is written with the record's own schema, whichever ID it
            // gets.
            can_read: |_, _| Ok(()),
        };
        let translated = super::to_confluent(config, &parsed, Some(apicurio))?;
        let json_keys = [DECIMAL_FORMAT, NullDefaults::REPLACE_KEY, CACHE_SIZE].into_iter();
        Ok(Self {
            registry: RegistrySerde::new(&translated, role, format)?.with_apicurio_api(apicurio),
            role,
            json_config: json_keys
                .filter_map(|key| Some((key, config.get(key)?)))
                .collect(),
            json: None,
            schema_texts: BySchema::new(parsed.count(CACHE_SIZE).max(1)),
            out: Vec::new(),
            blocks: Blocks::default(),
        })
    }
}

impl Converter for ExtJsonConverter {
    fn from_connect(
        &mut self,
        topic: &str,
        schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        let schema = match (schema, value.is_null()) {
            (None, true) => return Ok(None),
            (Some(schema), false) => schema,
            (Some(_), true) => {
                return Err(ConnectorError::data(
                    "ExtJsonConverter cannot write a null that has a schema",
                ));
            }
            (None, false) => {
                let cause = "ExtJsonConverter needs a schema, and the record has none; use JsonConverter";
                return Err(unwritable_schema(topic, ConnectorError::data(cause)));
            }
        };

        let json = self.json.as_mut().ok_or_else(no_delegates)?;
        let text = self
            .schema_texts
            .get(schema, || json.schema_text(schema, value))?;
        let id = self.registry.writer_schema(topic, None, text)?.id.to_string();
        let payload = json.without_schemas.from_connect(topic, Some(schema), value)?;
        let payload = payload.unwrap_or_default();

        let parts: [&[u8]; 5] = [b"{\"schemaId\":", id.as_bytes(), b",\"payload\":", &payload, b"}"];
        self.out.clear();
        for part in parts {
            self.out.extend_from_slice(part);
        }
        Ok(Some(self.blocks.bytes(&mut self.out)))
    }

    fn to_connect(&mut self, topic: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        let Some(bytes) = bytes else {
            return Ok(SchemaAndValue::default());
        };
        // Omit the parser's error, which can quote the record.
        let Ok(message) = serde_json::from_slice::<Message<'_>>(bytes) else {
            return Err(ConnectorError::data(format!(
                "Failed to deserialize data for topic {topic}: the message is not a JSON object with a numeric \
                 `schemaId` and a `payload`; read it with the converter that wrote it"
            )));
        };

        let known = self.registry.apicurio_schema(topic, message.schema_id)?;
        let schema = &*known.schema.text;
        let payload = message.payload.get();
        let envelope = ["{\"schema\":", schema, ",\"payload\":", payload, "}"].concat();
        let json = self.json.as_mut().ok_or_else(no_delegates)?;
        json.with_schemas.to_connect(topic, Some(&envelope.into()))
    }

    fn lookup(&mut self) -> Option<Lookup<'_>> {
        self.registry.lookup()
    }

    fn create_delegates(&mut self, new: NewDelegate<'_>) -> Result<()> {
        let create = |schemas_enable: &str| {
            let mut config = self.json_config.clone();
            config.insert("schemas.enable", schemas_enable);
            new(JSON_CONVERTER, &config, self.role)
        };
        self.json = Some(JsonConverters {
            with_schemas: create("true")?,
            without_schemas: create("false")?,
        });
        Ok(())
    }
}

impl JsonConverters {
    /// Returns the JSON form of `schema`. JsonConverter writes it only together with a value.
    fn schema_text(&mut self, schema: &SchemaRef, value: &Value) -> Result<Arc<SchemaText>> {
        let bytes = self
            .with_schemas
            .from_connect("", Some(schema), value)?
            .unwrap_or_default();
        let envelope: Envelope<'_> = serde_json::from_slice(&bytes)
            .map_err(|cause| ConnectorError::data("cannot write the schema as JSON").with_source(cause))?;
        Ok(Arc::new(SchemaText::new(SchemaType::Json, envelope.schema.get())))
    }
}

#[cold]
fn no_delegates() -> ConnectorError {
    ConnectorError::bug("ExtJsonConverter was used before `create_delegates`")
}
