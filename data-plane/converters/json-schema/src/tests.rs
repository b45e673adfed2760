//! Tests that compare with the output of Confluent's converter, and round-trip property tests.

mod compatible;
mod golden;
mod invalid_input;
mod recursive;
mod round_trip;
mod unions;

use bytestring::ByteString;
use towpath_builtins::converters::JsonConverter;
use towpath_connect::data::{java_text, logical};
use towpath_connect::error::Chain;
use towpath_connect::{
    ConfigMap, Converter, ConverterRole, Decimal, Schema, SchemaAndValue, SchemaBuilder, SchemaRef, Type,
    Value,
};
use towpath_json::Text;

use crate::convert_error::ConvertError;
use crate::schema::document::Documents;
use crate::settings::Settings;
use crate::value::write::Writer;

fn settings(config: &[(&str, &str)]) -> Settings {
    Settings::without_registry(&config.iter().copied().collect()).unwrap()
}

/// Parses a value and its schema from JsonConverter's envelope format.
fn from_envelope(text: &str) -> SchemaAndValue {
    let text = text.to_owned().into();
    envelopes().to_connect("t", Some(&text)).unwrap()
}

fn envelopes() -> JsonConverter {
    let config: ConfigMap = [("replace.null.with.default", "false")].into_iter().collect();
    JsonConverter::new(&config, ConverterRole::Value).unwrap()
}

fn written(schema: &SchemaRef, value: &Value, settings: &Settings) -> String {
    let mut out = Text::default();
    Writer::new(&mut out, settings).root(schema, value).unwrap();
    String::from_utf8(out.take()).unwrap()
}

fn read_schema(text: &str, settings: &Settings) -> Result<SchemaRef, String> {
    let documents = Documents::parse(text, std::iter::empty()).map_err(|error| error_text(&error))?;
    crate::schema::read::read(&documents, None, settings).map_err(|error| error_text(&error))
}

fn read_value(text: &str, schema: &SchemaRef) -> Result<Value, String> {
    let read = crate::value::read::read(
        &ByteString::from(text),
        schema,
        towpath_connect::NullDefaults::All,
    );
    read.map_err(|(ConvertError::Text(error) | ConvertError::Conversion(error))| error_text(&error))
}

fn error_text(error: &towpath_connect::ConnectorError) -> String {
    Chain(error).to_string()
}

/// Reads a value with the default settings and formats it as a string.
fn read_text(schema: &str, value: &str) -> Result<String, String> {
    let schema = read_schema(schema, &settings(&[]))?;
    read_value(value, &schema).map(|value| java_text::to_string(&value))
}

#[test]
fn only_a_missing_property_gets_its_default() {
    let schema = r#"{"properties":{"credit":{"oneOf":[{"type":"null"},{"type":"integer","default":500}]}}}"#;
    let schema = read_schema(schema, &settings(&[])).unwrap();
    let credit = |text: &str| {
        let read = crate::value::read::read(&text.into(), &schema, towpath_connect::NullDefaults::Required);
        read.ok().unwrap().as_struct().unwrap().values()[0].clone()
    };

    assert_eq!(credit(r#"{"credit":null}"#), Value::Null);
    assert_eq!(credit("{}"), Value::Int64(500));
}

#[test]
fn missing_non_required_property_is_read_as_null() {
    let schema = r#"{"properties":{"id":{"type":"integer"},"by":{"type":"string"}},"required":["id"]}"#;
    let schema = read_schema(schema, &settings(&[])).unwrap();
    let value = read_value(r#"{"id":1}"#, &schema).unwrap();
    // Serializing validates the value, as transforms and sinks do.
    let text = envelopes()
        .from_connect("t", Some(&schema), &value)
        .unwrap()
        .unwrap();
    assert!(text.ends_with(br#""payload":{"id":1,"by":null}}"#), "{text:?}");
    assert!(read_value(r#"{"id":null}"#, &schema).is_err());
}

#[test]
fn numeric_enum_value_is_preserved() {
    let schema = read_schema(r#"{"properties":{"e":{"enum":[1,2]}}}"#, &settings(&[])).unwrap();
    let value = read_value(r#"{"e": 2 }"#, &schema).unwrap();
    assert_eq!(java_text::to_string(&value), "Struct{e=2}");
}

#[test]
fn integers_in_float_notation_and_non_finite_strings_are_accepted() {
    let integers = r#"{"type":"array","items":{"type":"integer"}}"#;
    assert_eq!(read_text(integers, "[2.0, 1e3]").unwrap(), "[2, 1000]");
    let numbers = r#"{"type":"array","items":{"type":"number"}}"#;
    assert_eq!(
        read_text(numbers, r#"["NaN","-Infinity"]"#).unwrap(),
        "[NaN, -Infinity]"
    );
}

#[test]
fn an_object_with_only_additional_properties_keeps_its_members() {
    let read = |values: &str| {
        let schema =
            format!(r#"{{"properties":{{"tags":{{"type":"object","additionalProperties":{values}}}}}}}"#);
        read_text(&schema, r#"{"tags":{"a":"x"}}"#).unwrap()
    };
    assert_eq!(read(r#"{"type":"string"}"#), "Struct{tags={a=x}}");
    assert_eq!(read(r#"{"not":{"type":"null"}}"#), "Struct{tags=Struct{}}");
}

#[test]
fn converter_generated_schema_honors_use_optional_for_nonrequired() {
    let schema = r#"{"properties":{"id":{"type":"integer","connect.index":0}}}"#;
    let is_optional = |config| {
        read_schema(schema, &settings(config)).unwrap().fields()[0]
            .schema
            .is_optional()
    };
    assert!(!is_optional(&[]));
    assert!(is_optional(&[("use.optional.for.nonrequired", "true")]));
}

#[test]
fn numeric_decimal_default_keeps_its_scale_without_trailing_zeros() {
    let settings = settings(&[("decimal.format", "NUMERIC")]);
    for (unscaled, expected) in [(0, "0"), (150, "1.5"), (10_000, "100")] {
        let default = Value::Decimal(Decimal::new(unscaled, 2));
        let schema = logical::decimal(2).default_value(default).build().unwrap();
        let text = crate::schema::write::write(&schema, &settings).unwrap();
        assert!(text.contains(&format!(r#""default":{expected},"#)), "{text}");
        let read = read_schema(&text, &settings).unwrap();
        let Some(Value::Decimal(read)) = read.default_value() else {
            panic!("{text}")
        };
        assert_eq!((read.unscaled(), read.scale()), (&unscaled.into(), 2));
    }
}

#[test]
fn map_default_entry_is_serialized_with_value_before_key() {
    let default = Value::Map([(Value::Int32(1), Value::Int32(2))].into_iter().collect());
    let builder = SchemaBuilder::map(Schema::required(Type::Int32), Schema::required(Type::Int32));
    let text = crate::schema::write::write(&builder.default_value(default).build().unwrap(), &settings(&[]))
        .unwrap();
    assert!(text.contains(r#""default":[{"value":2,"key":1}]"#), "{text}");
}

#[test]
fn all_confluent_converter_config_keys_are_recognized() {
    let keys = "object.additional.properties use.optional.for.nonrequired ignore.modern.dialects decimal.format
        flatten.singleton.unions preserve.additional.properties json.fail.unknown.properties json.fail.invalid.schema
        json.validate.before.domain.rules json.write.dates.iso8601 json.schema.spec.version json.schema.scan.packages
        json.envelope.detection json.oneof.for.nullables json.default.property.inclusion json.indent.output
        json.key.type json.value.type type.property json.type.allowed.packages";
    for keys in [keys, towpath_schema_registry::testing::CONFLUENT_KEYS] {
        towpath_testkit::conformance::original_keys(&crate::plugins()[0], keys).unwrap();
    }
}
