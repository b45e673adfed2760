//! AvroConverter, which serializes values as Avro and stores their schemas in a schema registry.

use std::sync::Arc;

use bytes::Bytes;
use towpath_connect::{
    ConfigDef, ConfigMap, ConnectorError, ConverterRole, RawHeader, Result, Schema, SchemaAndValue,
    SchemaRef, Value,
};
use towpath_schema_registry::{
    ApicurioFormat, BySchema, Format, KnownSchema, Outgoing, Payload, PayloadConverter, RegistrySerde,
    SchemaText, SchemaType, prefix_data_error, unreadable_schema, unwritable_schema,
};

use crate::read::{self, Reader};
use crate::schema;
use crate::settings::{self, Dialect, Settings};
use crate::value_error::{ValueError, ValueErrorKind};
use crate::written::Written;

/// The maximum number of reader schemas cached per writer schema. Each topic can have a different one.
const MAX_READER_SCHEMAS: usize = 1000;

pub(crate) fn config_def() -> ConfigDef {
    settings::define_serde(settings::define(towpath_schema_registry::config_keys(
        ConfigDef::new(),
    )))
}

/// Converts values to and from Avro.
#[derive(Debug)]
pub(crate) struct AvroConverter {
    settings: Settings,
    registry: RegistrySerde,
    written: BySchema<Schema, Written>,
    schemaless: Written,
    /// The compiled readers, by writer schema and then by reader schema.
    readers: BySchema<KnownSchema, BySchema<KnownSchema, Reader>>,
}

impl AvroConverter {
    /// Creates a converter from a configuration that uses Confluent's keys.
    ///
    /// # Errors
    /// `Config` if the configuration is invalid.
    pub(crate) fn new(config: &ConfigMap, role: ConverterRole, dialect: Dialect) -> Result<Self> {
        let settings = Settings::new(&config_def().parse(config)?, dialect);
        let format = Format {
            schema_type: SchemaType::Avro,
            record_name,
            can_read,
        };
        let registry = RegistrySerde::new(config, role, format)?;
        Ok(Self {
            registry: match dialect {
                Dialect::Confluent => registry,
                // Apicurio's `find-latest` applies only to writing.
                Dialect::Apicurio | Dialect::Apicurio2 => registry.reading_as_written(),
            },
            written: BySchema::new(settings.cache_size),
            schemaless: Written::schemaless(),
            readers: BySchema::new(settings.cache_size),
            settings,
        })
    }

    /// See [`RegistrySerde::with_apicurio_api`].
    pub(crate) fn with_apicurio_api(mut self, format: ApicurioFormat) -> Self {
        self.registry = self.registry.with_apicurio_api(format);
        self
    }
}

impl PayloadConverter for AvroConverter {
    fn write(&mut self, to: Outgoing<'_>, schema: Option<&SchemaRef>, value: &Value) -> Result<bool> {
        if value.is_null() {
            return match schema {
                Some(schema) if !schema.is_optional() => {
                    Err(ConnectorError::data("Found null value for non-optional schema"))
                }
                _ => Ok(false),
            };
        }

        let failed = || format!("Failed to serialize Avro data from topic {}:", to.topic);
        let unwritable = |error| unwritable_schema(to.topic, error);
        let written = match schema {
            Some(schema) => self
                .written
                .get(schema, || Written::new(schema, &self.settings))
                .map_err(unwritable)?,
            None => &mut self.schemaless,
        };

        let known = self
            .registry
            .writer_schema(to.topic, written.record_name.as_deref(), &written.text)
            .map_err(|error| prefix_data_error(error, failed))?;
        let writer = written.writer(&known, &self.settings).map_err(unwritable)?;

        self.registry.begin(&known, None, to.headers, to.bytes);
        writer
            .write(value, to.bytes)
            .map_err(|error| match error.kind() {
                ValueErrorKind::Conversion => error.into_error(),
                ValueErrorKind::Encoding => {
                    ConnectorError::data(format!("{} Error serializing Avro message", failed()))
                        .with_source(error.into_error())
                }
            })?;
        Ok(true)
    }

    fn read(&mut self, topic: &str, headers: &[RawHeader], bytes: &Bytes) -> Result<SchemaAndValue> {
        let failed = || format!("Failed to deserialize data for topic {topic} to Avro:");
        let resolved = self
            .registry
            .resolve(topic, headers, bytes)
            .map_err(|error| prefix_data_error(error, failed))?;
        let compile = || compile_reader(resolved.schema, resolved.wanted(), &self.settings);
        let reader = self
            .readers
            .get(resolved.schema, || Ok(BySchema::new(MAX_READER_SCHEMAS)))?
            .get(resolved.wanted(), compile);
        let reader = match reader {
            Ok(reader) => reader,
            Err(error) => return Err(unreadable_schema(topic, &resolved.into_payload(bytes), error)),
        };
        let value = reader
            .read_from(bytes, resolved.start)
            .map_err(|error| unreadable(error, resolved.schema, failed))?;
        Ok(SchemaAndValue {
            schema: reader.schema.clone(),
            value,
        })
    }

    fn registry(&mut self) -> &mut RegistrySerde {
        &mut self.registry
    }
}

/// Deserializes a message whose schemas are already resolved, for tests without a registry. `config` holds the schema
/// mapping keys.
///
/// # Errors
/// `Data` if the schemas or the bytes are invalid.
#[doc(hidden)]
pub fn read_payload(payload: &Payload, config: &ConfigMap) -> Result<SchemaAndValue> {
    let keys = settings::define(ConfigDef::new()).parse(config)?;
    let settings = Settings::new(&keys, Dialect::Confluent);
    let reader = compile_reader(&payload.schema, payload.wanted(), &settings)?;
    Ok(SchemaAndValue {
        value: reader.read(&payload.bytes).map_err(ValueError::into_error)?,
        schema: reader.schema.clone(),
    })
}

#[cold]
fn unreadable(error: ValueError, written: &KnownSchema, attempt: impl Fn() -> String) -> ConnectorError {
    match error.kind() {
        ValueErrorKind::Conversion => error.into_error(),
        ValueErrorKind::Encoding => {
            let message = format!(
                "{} Error deserializing Avro message for id {}",
                attempt(),
                written.id
            );
            ConnectorError::data(message).with_source(error.into_error())
        }
    }
}

/// Returns the record name, for subject name strategies that use it.
fn record_name(known: &KnownSchema) -> Option<String> {
    schema::from_known(known).ok()?.record_name().map(str::to_owned)
}

fn can_read(reader: &KnownSchema, writer: &SchemaText) -> std::result::Result<(), String> {
    let schemas = || {
        let writer = schema::parse(&writer.text, std::iter::empty())?;
        read::can_read(&Arc::new(schema::from_known(reader)?), &Arc::new(writer))
    };
    schemas().map_err(|error| towpath_connect::error::Chain(&error).to_string())
}

fn compile_reader(
    written: &Arc<KnownSchema>,
    wanted: &Arc<KnownSchema>,
    settings: &Settings,
) -> Result<Reader> {
    let writer = Arc::new(schema::from_known(written)?);
    let reader = match Arc::ptr_eq(written, wanted) {
        true => Arc::clone(&writer),
        false => Arc::new(schema::from_known(wanted)?),
    };
    read::compile(&writer, &reader, wanted.version, settings)
}
