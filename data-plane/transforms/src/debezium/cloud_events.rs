//! CloudEventsConverter writes change events as CloudEvents in the structured content mode, and reads them back. JSON
//! is handled by JsonConverter. Avro is handled by Apicurio's or Confluent's converter, depending on which registry URL
//! is configured.

mod attributes;
mod avro;
mod config;
mod metadata;
mod named_schemas;
mod reader;
mod writer;

use bytes::Bytes;
use towpath_connect::converter::NewDelegate;
use towpath_connect::{
    ConfigMap, Converter, Lookup, Plugin, PluginFactory, RawHeader, Result, SchemaAndValue, SchemaRef, Value,
};

use avro::Avro;
use config::Settings;
use reader::Reader;
use writer::Writer;

/// The attribute that holds the event's payload.
const DATA: &str = "data";
/// The end of the default name of an event's schema.
const SCHEMA_SUFFIX: &str = "CloudEvents.Envelope";

pub(super) fn plugin() -> Plugin {
    Plugin {
        class: "io.debezium.converters.CloudEventsConverter",
        aliases: &[],
        version: env!("CARGO_PKG_VERSION"),
        config_def: config::config_def,
        factory: PluginFactory::Converter(|config, _| Ok(Box::new(CloudEventsConverter::new(config)?))),
    }
}

#[derive(Debug)]
struct CloudEventsConverter {
    settings: Settings,
    writer: Writer,
    reader: Reader,
    /// `None` if both the event and its data are JSON.
    avro: Option<Avro>,
}

impl CloudEventsConverter {
    fn new(config: &ConfigMap) -> Result<Self> {
        let settings = Settings::parse(config)?;
        Ok(Self {
            writer: Writer::new(&settings)?,
            reader: Reader::new(&settings)?,
            avro: None,
            settings,
        })
    }
}

impl Converter for CloudEventsConverter {
    fn from_connect(
        &mut self,
        topic: &str,
        schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        self.from_connect_with_headers(topic, &mut Vec::new(), schema, value)
    }

    fn from_connect_with_headers(
        &mut self,
        topic: &str,
        headers: &mut Vec<RawHeader>,
        schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        let record = writer::Record {
            topic,
            headers,
            schema,
            value,
        };
        self.writer.write(&self.settings, self.avro.as_mut(), record)
    }

    fn to_connect(&mut self, topic: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        match (bytes, self.avro.as_mut()) {
            (None, _) => Ok(SchemaAndValue::default()),
            (Some(bytes), Some(avro)) if self.settings.is_avro_event => {
                self.reader.read_avro(&self.settings, avro, topic, bytes)
            }
            (Some(bytes), avro) => self.reader.read_json(avro, topic, bytes),
        }
    }

    fn lookup(&mut self) -> Option<Lookup<'_>> {
        self.avro.as_mut()?.lookup()
    }

    fn create_delegates(&mut self, new: NewDelegate<'_>) -> Result<()> {
        let avro = self.settings.avro.as_ref();
        self.avro = avro.map(|settings| Avro::new(settings, new)).transpose()?;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
