//! The test harness. It acts as a converter and runs pending registry lookups as the runtime does.

use std::sync::Arc;

use bytes::Bytes;
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ConverterRole, ErrorKind, RawHeader, Result};
use towpath_schema_registry::{Format, KnownSchema, Payload, RegistrySerde, SchemaText, SchemaType};

/// Extracts an Avro record's name from the first `"name"` in its schema.
fn record_name(schema: &KnownSchema) -> Option<String> {
    let (_, rest) = schema.schema.text.split_once("\"name\":\"")?;
    Some(rest.split('"').next()?.to_owned())
}

/// A fake compatibility check that rejects a reader schema longer than the writer schema.
fn can_read(reader: &KnownSchema, writer: &SchemaText) -> std::result::Result<(), String> {
    if reader.schema.text.len() > writer.text.len() {
        return Err("it has a field more".to_owned());
    }
    Ok(())
}

pub(crate) fn serde(url: &str, more: &[(&str, &str)]) -> RegistrySerde {
    let format = Format {
        schema_type: SchemaType::Avro,
        record_name,
        can_read,
    };
    let mut config: ConfigMap = [("schema.registry.url", url), ("max.retries", "0")]
        .into_iter()
        .collect();
    for &(key, value) in more {
        config.insert(key, value);
    }
    RegistrySerde::new(&config, ConverterRole::Value, format).unwrap()
}

/// Resolves the schema to write with, running lookups until it is known.
pub(crate) async fn writer(
    serde: &mut RegistrySerde,
    topic: &str,
    schema: &Arc<SchemaText>,
) -> Result<Arc<KnownSchema>> {
    loop {
        match serde.writer_schema(topic, None, schema) {
            Err(error) if error.kind() == ErrorKind::Retriable => {
                serde.lookup().expect("what is lacking can be asked").await?;
            }
            outcome => return outcome,
        }
    }
}

/// Resolves a message's schema, running lookups until it is known.
pub(crate) async fn reader(
    serde: &mut RegistrySerde,
    topic: &str,
    headers: &[RawHeader],
    bytes: &Bytes,
) -> Result<Payload> {
    loop {
        match serde.reader_schema(topic, headers, bytes) {
            Err(error) if error.kind() == ErrorKind::Retriable => {
                serde.lookup().expect("what is lacking can be asked").await?;
            }
            outcome => return outcome,
        }
    }
}

/// Builds a message as a converter would write it.
pub(crate) fn message(serde: &RegistrySerde, known: &KnownSchema) -> Bytes {
    let mut out = Vec::new();
    serde.begin(known, None, &mut Vec::new(), &mut out);
    out.extend(b"payload");
    out.into()
}

/// Builds an Avro record schema with these fields.
pub(crate) fn record(name: &str, fields: &[(&str, &str)]) -> Arc<SchemaText> {
    let field = |(name, kind): &(&str, &str)| format!(r#"{{"name":"{name}","type":{kind}}}"#);
    let fields: Vec<String> = fields.iter().map(field).collect();
    let text = format!(
        r#"{{"type":"record","name":"{name}","fields":[{}]}}"#,
        fields.join(",")
    );
    Arc::new(SchemaText::new(SchemaType::Avro, text))
}

pub(crate) fn kind_and_message<T: std::fmt::Debug>(outcome: Result<T>) -> (ErrorKind, String) {
    let error = outcome.unwrap_err();
    (error.kind(), Chain(&error).to_string())
}
