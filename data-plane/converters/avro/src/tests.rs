//! Tests of the mapping without a registry: against what the Java converter does, and with random values.

mod golden;
mod names;
mod random;
mod refused;

use std::sync::Arc;

use bytes::Bytes;
use towpath_connect::{ConfigMap, ConnectorError, Result, SchemaAndValue, SchemaRef, Value};

use crate::fault::Fault;
use crate::from_connect;
use crate::read;
use crate::schema::{self, AvroSchema};
use crate::settings::{self, Dialect, Settings};
use crate::write::{self, Fit, Writer};

/// `key=value,…`
fn settings(text: &str) -> Settings {
    let config: ConfigMap = text
        .split(',')
        .filter_map(|entry| entry.split_once('='))
        .collect();
    let def = settings::define(towpath_connect::ConfigDef::new());
    Settings::new(&def.parse(&config).unwrap(), Dialect::Confluent)
}

fn avro(text: &str) -> Arc<AvroSchema> {
    Arc::new(schema::parse(text, std::iter::empty()).unwrap())
}

/// The bytes of a value by the schema that is made of its own.
fn written(schema: Option<&SchemaRef>, value: &Value, settings: &Settings) -> Result<Bytes> {
    let writer = match schema {
        Some(schema) => {
            let avro = from_connect::avro_schema(schema, settings)?;
            write::compile(schema, &avro, Fit::Own, settings)?
        }
        None => Writer::schemaless(),
    };
    let mut out = Vec::new();
    writer.write(value, &mut out).map_err(Fault::into_error)?;
    Ok(out.into())
}

/// The value of bytes that were written with `schema`, which has version 1.
fn read_by(schema: &Arc<AvroSchema>, bytes: &Bytes, settings: &Settings) -> Result<SchemaAndValue> {
    let reader = read::compile(schema, schema, Some(1), settings)?;
    Ok(SchemaAndValue {
        value: reader.read(bytes).map_err(Fault::into_error)?,
        schema: reader.schema,
    })
}

fn message(error: &ConnectorError) -> String {
    towpath_connect::error::Chain(error).to_string()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(text: &str) -> Bytes {
    let digits: Vec<char> = text.chars().collect();
    let byte = |pair: &[char]| u8::from_str_radix(&String::from_iter(pair), 16).unwrap();
    digits.chunks(2).map(byte).collect()
}

#[test]
fn the_short_name_is_confluents() {
    let plugins = towpath_connect::PluginSet::new(crate::plugins());
    for name in ["AvroConverter", "Avro"] {
        let plugin = plugins
            .find(towpath_connect::PluginKind::Converter, name)
            .unwrap();
        assert_eq!(plugin.class, "io.confluent.connect.avro.AvroConverter");
    }
}
