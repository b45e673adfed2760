//! The Avro converter to which CloudEventsConverter delegates, and its settings.

use bytes::Bytes;
use towpath_connect::converter::NewDelegate;
use towpath_connect::{
    ConfigMap, ConnectorError, Converter, ConverterRole, Lookup, Result, SchemaAndValue, SchemaRef, Value,
};

pub(super) const PREFIX: &str = "avro.";
/// Each registry URL key and the Avro converter that it selects, in order of precedence.
const CONVERTERS: [(&str, &str); 2] = [
    (
        "apicurio.registry.url",
        "io.apicurio.registry.utils.converter.AvroConverter",
    ),
    ("schema.registry.url", "io.confluent.connect.avro.AvroConverter"),
];

#[derive(Debug)]
pub(super) struct AvroSettings {
    class: &'static str,
    config: ConfigMap,
    registry_urls: String,
}

impl AvroSettings {
    pub(super) fn from_config(config: &ConfigMap) -> Result<Self, String> {
        let mut config = config.with_prefix(PREFIX);
        // Remove `plugin.version`, because it could select a Java class that the checks of a tenant's plugins would not
        // see.
        config.remove("plugin.version");
        // Make Apicurio's converter put the schema ID in the payload, as it does under Debezium, which gives the Avro
        // converter no headers.
        config.insert("apicurio.registry.headers.enabled", "false");
        let selected = CONVERTERS.iter().find_map(|(key, class)| {
            let urls = config.get(key).filter(|urls| !urls.trim().is_empty())?;
            Some((*class, without_credentials(urls.trim_end_matches(','))))
        });
        let (class, registry_urls) = selected.ok_or(
            "Avro needs a schema registry; set `avro.schema.registry.url` or `avro.apicurio.registry.url`",
        )?;
        Ok(Self {
            class,
            config,
            registry_urls,
        })
    }
}

/// Removes `user:password@` from each URL of a list, because the list is written into every event.
fn without_credentials(urls: &str) -> String {
    let cleaned = urls.split(',').map(|url| {
        let Some((scheme, rest)) = url.split_once("://") else {
            return url.to_owned();
        };
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
        format!("{scheme}://{host}{path}")
    });
    cleaned.collect::<Vec<_>>().join(",")
}

/// The delegate Avro converter. Its errors keep their kind, so the runtime waits for an unavailable registry as usual.
#[derive(Debug)]
pub(super) struct Avro {
    converter: Box<dyn Converter>,
    registry_urls: String,
}

impl Avro {
    pub(super) fn new(settings: &AvroSettings, new: NewDelegate<'_>) -> Result<Self> {
        let class = settings.class;
        let converter = new(class, &settings.config, ConverterRole::Value).map_err(|cause| {
            ConnectorError::config(format!(
                "cannot create {class} for Avro data; it needs valid `{PREFIX}` keys, and a worker that was built \
                 with the `avro` feature"
            ))
            .with_source(cause)
        })?;
        Ok(Self {
            converter,
            registry_urls: settings.registry_urls.clone(),
        })
    }

    pub(super) fn write(&mut self, topic: &str, schema: &SchemaRef, value: &Value) -> Result<Bytes> {
        let mut headers = Vec::new();
        let converter = &mut self.converter;
        let bytes = converter.from_connect_with_headers(topic, &mut headers, Some(schema), value)?;
        if !headers.is_empty() {
            return Err(ConnectorError::config(
                "Avro in a CloudEvent needs its schema ID in the payload, but the `avro.` keys put it in a header; \
                 remove `avro.value.schema.id.serializer`",
            ));
        }
        bytes.ok_or_else(|| ConnectorError::bug("the Avro converter wrote a struct as null"))
    }

    pub(super) fn read(&mut self, topic: &str, bytes: &Bytes) -> Result<SchemaAndValue> {
        self.converter.to_connect(topic, Some(bytes))
    }

    /// Returns the `dataschema` attribute for serialized data, which begins with a zero byte and the schema ID.
    pub(super) fn schema_uri(&self, data: &[u8]) -> Result<String> {
        let id = data.get(1..).and_then(<[u8]>::first_chunk);
        let id = id.ok_or_else(|| ConnectorError::bug("the Avro converter wrote no schema ID"))?;
        let id = i32::from_be_bytes(*id);
        Ok(format!("{}/schemas/ids/{id}", self.registry_urls))
    }

    pub(super) fn lookup(&mut self) -> Option<Lookup<'_>> {
        self.converter.lookup()
    }
}

/// Returns the topic whose subject holds the data's schema if the event is Avro too.
pub(super) fn data_topic(topic: &str) -> String {
    format!("{topic}-data")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registry_credentials_stay_out_of_events() {
        let urls = "https://app:p@ss@a:8081/apis/@v7, http://b,http://key:secret@c";
        let config = ConfigMap::from_iter([("avro.schema.registry.url", urls)]);
        let settings = AvroSettings::from_config(&config).unwrap();
        assert_eq!(
            settings.registry_urls,
            "https://a:8081/apis/@v7, http://b,http://c"
        );
        assert_eq!(settings.config.get("schema.registry.url"), Some(urls));
    }
}
