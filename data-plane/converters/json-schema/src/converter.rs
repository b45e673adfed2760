//! JsonSchemaConverter, which serializes values as JSON and stores their schemas in a schema registry.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use jsonschema::Validator;
use towpath_connect::{
    ConfigMap, ConnectorError, ConverterRole, NullDefaults, RawHeader, Result, Schema, SchemaAndValue,
    SchemaRef, Value,
};
use towpath_json::Text;
use towpath_schema_registry::{
    BySchema, Format, KnownSchema, Outgoing, Payload, PayloadConverter, RegistrySerde, SchemaText,
    SchemaType, prefix_data_error, unreadable_schema, unwritable_schema,
};

use crate::compatible::{self, Fit};
use crate::convert_error::ConvertError;
use crate::schema::document::Documents;
use crate::schema::{self, title};
use crate::settings::{self, Settings};
use crate::validate;
use crate::value::indent::indent;
use crate::value::read::read as read_value;
use crate::value::write::{Writer, has_no_text};

/// Converts values to and from JSON with a JSON Schema.
#[derive(Debug)]
pub(crate) struct JsonSchemaConverter {
    settings: Settings,
    registry: RegistrySerde,
    written: BySchema<Schema, Written>,
    /// The schema `{}` that stands in for schemaless values, or `None` unless `Settings::names_schema` is set.
    schemaless: Option<Arc<SchemaText>>,
    read: BySchema<KnownSchema, Reader>,
    /// Validators for the schemas that records are written with.
    validators: BySchema<KnownSchema, Arc<Validator>>,
}

/// A Connect schema converted to JSON Schema.
#[derive(Debug)]
struct Written {
    text: Arc<SchemaText>,
    title: Option<String>,
    /// The cached [`Fit`] of this schema to each registered schema that the configuration selects.
    fits: BySchema<KnownSchema, Fit>,
}

/// The schema that a record is written with.
struct Target {
    known: Arc<KnownSchema>,
    /// The validator for `known`, or `None` if the record needs no validation.
    validator: Option<Arc<Validator>>,
}

impl Written {
    fn new(schema: &Schema, settings: &Settings, registry: &RegistrySerde) -> Result<Self> {
        let mut text = schema::write::write(schema, settings)?;
        if registry.registers_with_apicurio() {
            text = schema::with_recognizable_format(text);
        }

        Ok(Self {
            title: title(&text),
            text: Arc::new(SchemaText::new(SchemaType::Json, text)),
            fits: BySchema::new(settings.schemas_cache_size),
        })
    }

    fn fit(&mut self, schema: &Schema, known: &Arc<KnownSchema>, settings: &Settings) -> Result<Fit> {
        let fit = self
            .fits
            .get(known, || match known.schema.text == self.text.text {
                true => Ok(Fit::Always),
                false => compatible::fit(schema, &documents(known)?, settings),
            });
        fit.map(|fit| *fit)
    }
}

impl JsonSchemaConverter {
    /// Creates a converter.
    ///
    /// # Errors
    /// `Config` if the configuration is invalid.
    pub(crate) fn new(config: &ConfigMap, role: ConverterRole) -> Result<Self> {
        let settings = Settings::new(&settings::config_def().parse(config)?, config);
        let format = Format {
            schema_type: SchemaType::Json,
            record_name: |known| title(&known.schema.text),
            // Accept any schema here, because `Self::target` checks compatibility. It uses the Connect schema, which
            // describes the records more precisely than the derived JSON Schema does.
            can_read: |_, _| Ok(()),
        };
        let anything = || Arc::new(SchemaText::new(SchemaType::Json, "{}"));
        Ok(Self {
            registry: RegistrySerde::new(config, role, format)?,
            written: BySchema::new(settings.schemas_cache_size),
            schemaless: settings.names_schema.then(anything),
            read: BySchema::new(settings.schemas_cache_size),
            validators: BySchema::new(settings.schemas_cache_size),
            settings,
        })
    }

    fn target(&mut self, topic: &str, schema: Option<&SchemaRef>) -> Result<Target> {
        let settings = &self.settings;
        let unwritable = |error| unwritable_schema(topic, error);
        let rejected = |error| not_written(topic, ConvertError::Text(error));
        let is_strict = self.registry.checks_compatibility();

        let (known, fit) = match schema {
            Some(schema) => {
                let written = self
                    .written
                    .get(schema, || Written::new(schema, settings, &self.registry));
                let written = written.map_err(unwritable)?;
                let known = self
                    .registry
                    .writer_schema(topic, written.title.as_deref(), &written.text);
                let known = known.map_err(rejected)?;
                let fit = match is_strict {
                    true => written.fit(schema, &known, settings).map_err(unwritable)?,
                    false => Fit::Always,
                };
                (known, fit)
            }
            None => {
                let text = self.schemaless.as_ref().ok_or_else(no_schema)?;
                let known = self.registry.writer_schema(topic, None, text).map_err(rejected)?;
                (known, if is_strict { Fit::Sometimes } else { Fit::Always })
            }
        };

        let needs_validation = settings.fail_invalid || fit == Fit::Sometimes;
        let make = || validator(&known).map(Arc::new);
        let validator = needs_validation.then(|| self.validators.get(&known, make).cloned());
        Ok(Target {
            validator: validator.transpose().map_err(unwritable)?,
            known,
        })
    }

    /// Appends the JSON of a value to `out`.
    fn write_json(
        &self,
        validator: Option<&Validator>,
        schema: Option<&SchemaRef>,
        value: &Value,
        out: &mut Vec<u8>,
    ) -> Result<(), ConvertError> {
        let start = out.len();
        let mut text = Text::from(std::mem::take(out));
        let mut writer = Writer::new(&mut text, &self.settings);
        match schema {
            Some(schema) => writer.root(schema, value)?,
            None => writer.schemaless(value)?,
        }
        *out = text.take();

        if let Some(validator) = validator {
            validate::check(validator, out.get(start..).unwrap_or_default()).map_err(ConvertError::Text)?;
        }
        if self.settings.indent {
            let indented = indent(out.get(start..).unwrap_or_default());
            out.truncate(start);
            out.extend(indented);
        }
        Ok(())
    }
}

impl PayloadConverter for JsonSchemaConverter {
    fn write(&mut self, to: Outgoing<'_>, schema: Option<&SchemaRef>, value: &Value) -> Result<bool> {
        let is_tombstone = match schema {
            Some(schema) => has_no_text(schema, value, &self.settings),
            None => value.is_null(),
        };
        if is_tombstone {
            return Ok(false);
        }
        let Target { known, validator } = self.target(to.topic, schema)?;
        self.registry.begin(&known, None, to.headers, to.bytes);
        self.write_json(validator.as_deref(), schema, value, to.bytes)
            .map_err(|failure| not_written(to.topic, failure))?;
        Ok(true)
    }

    fn read(&mut self, topic: &str, headers: &[RawHeader], bytes: &Bytes) -> Result<SchemaAndValue> {
        let payload = self
            .registry
            .reader_schema(topic, headers, bytes)
            .map_err(|error| prefix_data_error(error, || unreadable(topic)))?;
        let wanted = payload.wanted();
        let reader = self.read.get(wanted, || Reader::new(wanted, &self.settings));
        let reader = reader.map_err(|error| unreadable_schema(topic, &payload, error))?;
        reader.read(&payload.bytes).map_err(|failure| match failure {
            ConvertError::Conversion(error) => error,
            ConvertError::Text(cause) => {
                let attempt = unreadable(topic);
                let id = payload.schema.id;
                ConnectorError::data(format!("{attempt}Error deserializing JSON message for id {id}"))
                    .with_source(cause)
            }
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
/// `Data` if the schemas or the JSON are invalid.
#[doc(hidden)]
pub fn read_payload(payload: &Payload, config: &ConfigMap) -> Result<SchemaAndValue> {
    let settings = Settings::without_registry(config)?;
    let read = Reader::new(payload.wanted(), &settings)?.read(&payload.bytes);
    read.map_err(|(ConvertError::Text(error) | ConvertError::Conversion(error))| error)
}

/// Reads the messages of one registered schema.
#[derive(Debug)]
struct Reader {
    schema: SchemaRef,
    validator: Option<Validator>,
    null_defaults: NullDefaults,
}

impl Reader {
    fn new(known: &KnownSchema, settings: &Settings) -> Result<Self> {
        Ok(Self {
            schema: schema::read::read(&documents(known)?, known.version, settings)?,
            null_defaults: settings.null_defaults,
            validator: settings.fail_invalid.then(|| validator(known)).transpose()?,
        })
    }

    fn read(&self, bytes: &Bytes) -> Result<SchemaAndValue, ConvertError> {
        if let Some(validator) = &self.validator {
            validate::check(validator, bytes).map_err(ConvertError::Text)?;
        }
        let text = ByteString::try_from(bytes.clone())
            .map_err(|_| ConvertError::Text(ConnectorError::data("the message is not valid UTF-8")))?;
        Ok(SchemaAndValue {
            value: read_value(&text, &self.schema, self.null_defaults)?,
            schema: Some(SchemaRef::clone(&self.schema)),
        })
    }
}

/// Parses a registered schema together with the schemas it references.
fn documents(known: &KnownSchema) -> Result<Documents> {
    let references = known
        .referenced
        .iter()
        .map(|(name, schema)| (name.as_str(), schema.text.as_ref()));
    Documents::parse(&known.schema.text, references)
}

fn validator(known: &KnownSchema) -> Result<Validator> {
    validate::validator(documents(known)?)
}

fn no_schema() -> ConnectorError {
    ConnectorError::config(
        "a value without a schema cannot be registered as a JSON Schema: use a converter or transform that adds a \
         schema, or select a registered one with `use.latest.version=true` and `auto.register.schemas=false`",
    )
}

fn not_written(topic: &str, failure: ConvertError) -> ConnectorError {
    match failure {
        ConvertError::Conversion(error) => error,
        ConvertError::Text(error) => prefix_data_error(error, || {
            format!(
                "Converting Kafka Connect data to byte[] failed due to serialization error of topic {topic}: "
            )
        }),
    }
}

fn unreadable(topic: &str) -> String {
    format!("Converting byte[] to Kafka Connect data failed due to serialization error of topic {topic}: ")
}
