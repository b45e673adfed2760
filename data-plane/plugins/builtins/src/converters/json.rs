//! JsonConverter serializes values as JSON, with or without a schema envelope.

mod buffers;
mod directed;
mod envelope;
mod layout;
mod names;
mod prefixes;
mod schema_cache;
mod schema_reader;
mod schema_text;
mod settings;

pub(super) use settings::config_def;

use bytes::Bytes;
use bytestring::ByteString;
use towpath_connect::{
    Blocks, ConfigMap, ConnectorError, Converter, ConverterRole, Result, SchemaAndValue, SchemaRef, Value,
};
use towpath_json::Text;

use buffers::{Buffers, LEAST_START_BYTES};
use envelope::Reader;
use schema_text::SchemaTexts;
use settings::Settings;

/// The hint for the most common converter mix-up: reading Schema Registry messages as JSON.
const SCHEMA_REGISTRY_HINT: &str = "the message begins with a zero byte, which indicates the Schema Registry wire \
    format; read it with the converter that wrote it, such as io.confluent.connect.avro.AvroConverter";

/// Converts values to and from JSON.
#[derive(Debug)]
pub struct JsonConverter {
    settings: Settings,
    text: Text,
    blocks: Blocks,
    buffers: Buffers,
    schema_texts: SchemaTexts,
    reader: Reader,
}

impl JsonConverter {
    /// Creates a converter from its configuration.
    ///
    /// # Errors
    /// `Config` if the configuration is invalid, or `Data` if `schema.content` is not a valid schema.
    pub fn new(config: &ConfigMap, role: ConverterRole) -> Result<Self> {
        let settings = Settings::parse(config, role)?;
        Ok(Self {
            reader: Reader::new(&settings)?,
            text: Text::default(),
            blocks: Blocks::default(),
            buffers: Buffers::default(),
            schema_texts: SchemaTexts::new(settings.active_schemas),
            settings,
        })
    }

    fn write_envelope(&mut self, schema: &SchemaRef, value: &Value) -> Result<Bytes> {
        let start = self.schema_texts.start(schema, &self.settings)?;
        let finish = |text: &mut Text| {
            self.settings.format.write(text, Some(schema), value)?;
            text.push(b"}");
            Ok(())
        };
        if start.len() >= LEAST_START_BYTES {
            return self.buffers.write(start, finish);
        }
        self.text.push(start);
        finish(&mut self.text)?;
        Ok(self.blocks.bytes(self.text.as_mut()))
    }

    fn write_schemaless(&mut self, value: &Value) -> Result<()> {
        if self.settings.schemas_enable {
            self.text.push(b"{\"schema\":null,\"payload\":");
            self.settings.format.write(&mut self.text, None, value)?;
            self.text.push(b"}");
            return Ok(());
        }
        self.settings.format.write(&mut self.text, None, value)
    }
}

impl Converter for JsonConverter {
    fn from_connect(
        &mut self,
        _topic: &str,
        schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        if schema.is_none() && value.is_null() {
            return Ok(None);
        }
        self.text.clear();
        match schema {
            Some(schema) if self.settings.schemas_enable => {
                return self.write_envelope(schema, value).map(Some);
            }
            Some(schema) => self.settings.format.write(&mut self.text, Some(schema), value)?,
            None => self.write_schemaless(value)?,
        }
        Ok(Some(self.blocks.bytes(self.text.as_mut())))
    }

    fn to_connect(&mut self, topic: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        match bytes {
            None => Ok(SchemaAndValue::default()),
            Some(bytes) => match self.reader.read_with_cached_prefix(topic, bytes) {
                Some(read) => Ok(read),
                None => self.reader.read(&readable(bytes)?),
            },
        }
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

/// Returns the longest valid UTF-8 prefix of `bytes`. If the JSON value ends within the prefix, the rest is ignored.
/// Otherwise the parser reports truncated input.
fn readable(bytes: &Bytes) -> Result<ByteString> {
    if bytes.first() == Some(&0) {
        return Err(ConnectorError::data(envelope::INVALID_JSON)
            .with_source(ConnectorError::data(SCHEMA_REGISTRY_HINT)));
    }
    if let Ok(text) = ByteString::try_from(bytes.clone()) {
        return Ok(text);
    }
    let valid = bytes.utf8_chunks().next().map_or(0, |chunk| chunk.valid().len());
    let text = ByteString::try_from(bytes.slice(..valid)).unwrap_or_default();
    if text.trim().is_empty() {
        // Report the invalid UTF-8 here, because the parser would read a blank prefix as null.
        return Err(ConnectorError::data(envelope::INVALID_JSON)
            .with_source(ConnectorError::data("the message is not valid UTF-8")));
    }
    Ok(text)
}

#[cfg(test)]
mod tests;
