//! Tests for the Avro mapping that need no registry: comparisons with the Java converter, and property tests.

mod golden;
mod limits_and_edge_cases;
mod names;
mod random;
mod recursive;
mod registered_schemas;

use std::sync::Arc;

use bytes::Bytes;
use towpath_connect::{ConfigMap, ConnectorError, Result, SchemaAndValue, SchemaRef, Value};

use crate::from_connect;
use crate::read;
use crate::schema::{self, AvroSchema};
use crate::settings::{self, Dialect, Settings};
use crate::value_error::ValueError;
use crate::write::{self, Fit, Writer};

/// Parses settings from `key=value,…`.
fn settings(text: &str) -> Settings {
    let config: ConfigMap = text
        .split(',')
        .filter_map(|entry| entry.split_once('='))
        .collect();
    let def = settings::define_serde(settings::define(towpath_connect::ConfigDef::new()));
    Settings::new(&def.parse(&config).unwrap(), Dialect::Confluent)
}

fn avro(text: &str) -> Arc<AvroSchema> {
    Arc::new(schema::parse(text, std::iter::empty()).unwrap())
}

/// Serializes a value with the Avro schema derived from its Connect schema.
fn written(schema: Option<&SchemaRef>, value: &Value, settings: &Settings) -> Result<Bytes> {
    let writer = match schema {
        Some(schema) => {
            let avro = from_connect::avro_schema(schema, settings)?;
            write::compile(schema, &avro, Fit::Own, settings)?
        }
        None => Writer::schemaless(),
    };
    let mut out = Vec::new();
    writer.write(value, &mut out).map_err(ValueError::into_error)?;
    Ok(out.into())
}

/// Deserializes bytes written with `schema`, as registry version 1.
fn read_by(schema: &Arc<AvroSchema>, bytes: &Bytes, settings: &Settings) -> Result<SchemaAndValue> {
    let reader = read::compile(schema, schema, Some(1), settings)?;
    Ok(SchemaAndValue {
        value: reader.read(bytes).map_err(ValueError::into_error)?,
        schema: reader.schema,
    })
}

fn message(error: &ConnectorError) -> String {
    towpath_connect::error::Chain(error).to_string()
}

fn from_hex(text: &str) -> Bytes {
    hex::decode(text).unwrap().into()
}

#[test]
fn avro_alias_resolves_to_the_confluent_converter() {
    let plugins = towpath_connect::PluginSet::new(crate::plugins());
    for name in ["AvroConverter", "Avro"] {
        let plugin = plugins
            .find(towpath_connect::PluginKind::Converter, name)
            .unwrap();
        assert_eq!(plugin.class, "io.confluent.connect.avro.AvroConverter");
    }
}

#[test]
fn all_confluent_converter_config_keys_are_recognized() {
    let keys = "enhanced.avro.schema.support scrub.invalid.names connect.meta.data allow.optional.map.keys
        flatten.singleton.unions discard.type.doc.default avro.reflection.allow.null avro.use.logical.type.converters
        avro.remove.java.properties specific.avro.reader specific.avro.key.type specific.avro.value.type
        avro.fail.on.trailing.data";
    for keys in [keys, towpath_schema_registry::testing::CONFLUENT_KEYS] {
        towpath_testkit::conformance::original_keys(&crate::plugins()[0], keys).unwrap();
    }
}

#[test]
fn trailing_bytes_are_rejected_only_with_fail_on_trailing_data() {
    let read = |config| read_by(&avro("\"int\""), &from_hex("0e00"), &settings(config));
    assert_eq!(read("").unwrap().value, Value::Int32(7));
    let error = read("avro.fail.on.trailing.data=true").unwrap_err();
    assert!(error.message().starts_with("1 bytes follow the value"), "{error}");
}

#[test]
fn union_value_keeps_its_branch_in_a_round_trip() {
    let settings = settings("enhanced.avro.schema.support=true");
    let union = avro(
        r#"["string","bytes",{"type":"enum","name":"a.E","symbols":["A","B"]},{"type":"fixed","name":"a.F","size":1}]"#,
    );
    for bytes in ["000242", "020207", "0402", "0607"] {
        let read = read_by(&union, &from_hex(bytes), &settings).unwrap();
        let again = written(read.schema.as_ref(), &read.value, &settings).unwrap();
        assert_eq!(hex::encode(&again), bytes);
    }
}

#[test]
fn nan_default_is_kept_as_the_avro_field_default() {
    let builder = towpath_connect::SchemaBuilder::new(towpath_connect::Type::Float64);
    let ratio = builder.default_value(Value::Float64(f64::NAN)).build().unwrap();
    let avro = from_connect::avro_schema(
        &limits_and_edge_cases::record("R", &[("ratio", ratio)]),
        &settings(""),
    )
    .unwrap();
    let text = schema::to_text(&avro);
    assert!(text.contains(r#"},"default":"NaN"}"#), "{text}");
}

#[test]
fn fixed_decimals_of_different_sizes_and_scales_round_trip() {
    let schema = avro(
        r#"{"type":"record","name":"R","fields":[
        {"name":"a","type":{"type":"fixed","name":"A","size":1,"logicalType":"decimal","precision":2,"scale":1}},
        {"name":"b","type":{"type":"fixed","name":"B","size":2,"logicalType":"decimal","precision":4,"scale":2}}]}"#,
    );
    let read = read_by(&schema, &from_hex("0704d2"), &settings("")).unwrap();
    let again = written(read.schema.as_ref(), &read.value, &settings("")).unwrap();
    assert_eq!(hex::encode(&again), "070404d2");
}
