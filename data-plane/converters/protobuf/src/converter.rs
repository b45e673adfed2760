//! ProtobufConverter, which serializes values as Protobuf and stores their schemas in a schema registry.

use bytes::Bytes;
use towpath_connect::{
    ConfigMap, ConnectorError, ConverterRole, RawHeader, Result, Schema, SchemaAndValue, SchemaRef, Value,
};
use towpath_schema_registry::{
    BySchema, Format, KnownSchema, Outgoing, Payload, PayloadConverter, RegistrySerde, SchemaType,
    prefix_data_error, unreadable_schema, unwritable_schema,
};

use crate::compatible::can_read;
use crate::files::Files;
use crate::readers::{PlanError, Readers};
use crate::settings::Settings;
use crate::written::Written;

#[derive(Debug)]
pub(crate) struct ProtobufConverter {
    settings: Settings,
    registry: RegistrySerde,
    written: BySchema<Schema, Written>,
    readers: Readers,
}

impl ProtobufConverter {
    /// Creates a converter.
    ///
    /// # Errors
    /// `Config` if the configuration is invalid.
    pub(crate) fn new(config: &ConfigMap, role: ConverterRole) -> Result<Self> {
        let settings = Settings::parse(config, role)?;
        let format = Format {
            schema_type: SchemaType::Protobuf,
            record_name,
            can_read,
        };
        Ok(Self {
            registry: RegistrySerde::new(config, role, format)?,
            written: BySchema::new(settings.cache_size),
            readers: Readers::new(settings.cache_size),
            settings,
        })
    }
}

impl PayloadConverter for ProtobufConverter {
    fn write(&mut self, to: Outgoing<'_>, schema: Option<&SchemaRef>, value: &Value) -> Result<bool> {
        let Some(schema) = schema else {
            if value.is_null() {
                return Ok(false);
            }
            return Err(ConnectorError::config(
                "a value without a schema cannot be written as Protobuf: use a source or converter that gives schemas, \
                 or JsonConverter",
            ));
        };

        let unwritable = |error| unwritable_schema(to.topic, error);
        let written = self.written.get(schema, || Written::new(schema, &self.settings));
        let written = written.map_err(unwritable)?;
        if value.is_null() {
            return Ok(false);
        }

        let known = self
            .registry
            .writer_schema(to.topic, Some(&written.message), &written.text)
            .map_err(|error| {
                prefix_data_error(error, || {
                    format!("Failed to serialize Protobuf data from topic {}:", to.topic)
                })
            })?;
        let path = written.path_in(&known).map_err(unwritable)?;

        self.registry.begin(&known, Some(path), to.headers, to.bytes);
        written
            .write(value, to.bytes, &self.settings)
            .map_err(|error| error.into_error(&written.message))?;
        Ok(true)
    }

    fn read(&mut self, topic: &str, headers: &[RawHeader], bytes: &Bytes) -> Result<SchemaAndValue> {
        let failed = || format!("Failed to deserialize data for topic {topic} to Protobuf:");
        let payload = self
            .registry
            .reader_schema(topic, headers, bytes)
            .map_err(|error| prefix_data_error(error, failed))?;

        let unreadable = |error: ConnectorError| {
            let id = payload.schema.id;
            ConnectorError::data(format!(
                "{} Error deserializing Protobuf message for id {id}",
                failed()
            ))
            .with_source(error)
        };
        let plan = self
            .readers
            .get(&payload, &self.settings)
            .map_err(|error| match error {
                PlanError::Indexes(error) => unreadable(error),
                PlanError::Schema(error) => unreadable_schema(topic, &payload, error),
            })?;

        let value = plan
            .read(&payload.bytes)
            .map_err(|error| unreadable(error.into_error(&plan.name)))?;
        Ok(SchemaAndValue {
            schema: Some(SchemaRef::clone(&plan.schema)),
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
    payload_reader(config)?(payload)
}

/// Like [`read_payload`], but returns a function that caches schemas across messages.
///
/// # Errors
/// `Config` if the configuration is invalid.
#[doc(hidden)]
pub fn payload_reader(config: &ConfigMap) -> Result<impl FnMut(&Payload) -> Result<SchemaAndValue> + use<>> {
    let settings = Settings::parse(config, ConverterRole::Value)?;
    let mut readers = Readers::new(settings.cache_size);
    Ok(move |payload: &Payload| {
        let plan = readers.get(payload, &settings).map_err(PlanError::into_cause)?;
        Ok(SchemaAndValue {
            value: plan
                .read(&payload.bytes)
                .map_err(|error| error.into_error(&plan.name))?,
            schema: Some(SchemaRef::clone(&plan.schema)),
        })
    })
}

/// Returns the first message's name, for subject name strategies that use it.
fn record_name(known: &KnownSchema) -> Option<String> {
    Files::from_known(known).ok()?.message_at(&[0])
}
