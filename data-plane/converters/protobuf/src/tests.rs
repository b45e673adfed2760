//! Tests that compare with the recorded output of Confluent's Java converter.

mod nonstandard_schemas;
mod null_lists;
mod property;
mod registered_schemas;

use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value as Json;
use towpath_builtins::converters::JsonConverter;
use towpath_connect::data::java_text;
use towpath_connect::{
    ConfigMap, Converter, ConverterRole, Schema, SchemaAndValue, SchemaBuilder, SchemaRef, Struct, Type,
    Value,
};
use towpath_schema_registry::{KnownSchema, Payload, SchemaText, SchemaType};

use crate::converter::read_payload;
use crate::files::Files;
use crate::settings::Settings;
use crate::written::Written;

/// The defaults that the cases were recorded with, and in which Towpath differs.
const CONFLUENT_DEFAULTS: [(&str, &str); 2] = [
    ("ignore.default.for.nullables", "false"),
    ("optional.for.nullables", "false"),
];

/// One test case, from a line of a `testdata` file.
struct Case(Json);

impl Case {
    fn all(lines: &str) -> impl Iterator<Item = Self> {
        lines
            .lines()
            .map(|line| Self(serde_json::from_str(line).expect("JSON")))
    }

    fn text(&self, member: &str) -> &str {
        self.0[member].as_str().unwrap_or_default()
    }

    fn config(&self) -> ConfigMap {
        let options = self.0["options"].as_object().into_iter().flatten();
        let options = options.map(|(key, value)| (key.as_str(), value.as_str().expect("text")));
        CONFLUENT_DEFAULTS.into_iter().chain(options).collect()
    }

    /// Parses the schema and value stored under `member` in JsonConverter's envelope format.
    fn connect(&self, member: &str) -> SchemaAndValue {
        let mut config = ConfigMap::new();
        config.insert("replace.null.with.default", "false");
        let mut json = JsonConverter::new(&config, ConverterRole::Value).expect("a converter");
        let text = Bytes::from(self.0[member].to_string());
        json.to_connect("topic", Some(&text)).expect("an envelope")
    }

    fn bytes(&self) -> Bytes {
        hex::decode(self.text("hex")).expect("hexadecimal digits").into()
    }

    /// Returns the case's schema as a registry would.
    fn registered(&self) -> KnownSchema {
        let text = |text: &str| Arc::new(SchemaText::new(SchemaType::Protobuf, text));
        let references = self.0["references"].as_object().into_iter().flatten();
        KnownSchema {
            id: 1,
            guid: None,
            schema: text(self.text("text")),
            referenced: references
                .map(|(name, file)| (name.clone(), text(file.as_str().expect("text"))))
                .collect(),
            version: self.0["version"]
                .as_i64()
                .and_then(|version| version.try_into().ok()),
        }
    }
}

fn write(case: &Case) -> Result<(Written, Vec<u8>), String> {
    let settings = Settings::parse(&case.config(), ConverterRole::Value).expect("settings");
    let SchemaAndValue { schema, value } = case.connect("write");
    let written = Written::new(&schema.expect("a schema"), &settings).map_err(|error| error.to_string())?;
    let mut out = Vec::new();
    written
        .write(&value, &mut out, &settings)
        .map_err(|error| error.into_error(&written.message).to_string())?;
    Ok((written, out))
}

fn read(case: &Case) -> Result<SchemaAndValue, String> {
    let schema = Arc::new(case.registered());
    let files = Files::from_known(&schema).map_err(|error| error.to_string())?;
    let payload = Payload {
        message_indexes: files.path_of(case.text("message")).expect("a message"),
        schema,
        reader: None,
        bytes: case.bytes(),
    };
    read_payload(&payload, &case.config()).map_err(|error| error.to_string())
}

#[test]
fn schemas_and_bytes_are_those_of_the_java_converter() {
    for case in Case::all(include_str!("../testdata/written.jsonl")) {
        let name = case.text("name");
        let (written, bytes) = write(&case).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(&*written.text.text, case.text("text"), "{name}");
        assert_eq!(written.message, case.text("message"), "{name}");
        assert_eq!(Bytes::from(bytes), case.bytes(), "{name}");
    }
}

#[test]
fn messages_are_read_as_the_java_converter_reads_them() {
    for case in Case::all(include_str!("../testdata/read.jsonl")) {
        let name = case.text("name");
        let read = read(&case).unwrap_or_else(|error| panic!("{name}: {error}"));
        let expected = case.connect("read");
        assert_eq!(read.value, expected.value, "{name}");
        assert_eq!(read.schema, expected.schema, "{name}");
    }
}

#[test]
fn input_rejected_by_the_java_converter_is_also_rejected() {
    for case in Case::all(include_str!("../testdata/refused.jsonl")) {
        let name = case.text("name");
        let error = if case.0["write"].is_object() {
            write(&case).err()
        } else {
            read(&case).err()
        };
        let error = error.unwrap_or_else(|| panic!("{name} is not refused"));
        assert_eq!(error, case.text("error"), "{name}");
    }
}

/// Regression test: the file used to be parsed again for every import.
#[test]
fn file_imported_under_many_names_is_parsed_once() {
    let imports: String = (0..20_000)
        .map(|n| format!("import \"google/type/{n}\";"))
        .collect();
    let text = format!("syntax = \"proto3\"; {imports} message A {{ google.type.Date a = 1; }}");
    // 2021-01-01.
    let case = serde_json::json!({"text": text, "message": "A", "hex": "0a0708e50f10011801"});
    let read = read(&Case(case)).unwrap();
    let date = read.value.as_struct().unwrap().get("a").unwrap();
    assert_eq!(*date, towpath_connect::Value::Instant(1_609_459_200_000));
}

#[test]
fn a_recursive_message_keeps_its_fields_at_the_limit_and_can_be_written_again() {
    let text = r#"syntax = "proto3"; message Node { Node next = 1; repeated Node children = 2; }"#;
    let hex = "0a001200";
    let found = read(&Case(
        serde_json::json!({"text": text, "message": "Node", "hex": hex}),
    ))
    .unwrap();
    let schema = found.schema.unwrap();

    // Parquet refuses a struct without fields, and Avro refuses different structs with one name.
    let mut deepest = &schema;
    while deepest.kind() == Type::Struct {
        assert_eq!(deepest.fields().len(), 2);
        deepest = &deepest.fields()[0].schema;
    }
    assert!(towpath_schema_registry::recursion::is_placeholder(deepest));

    let settings = Settings::parse(&ConfigMap::new(), ConverterRole::Value).unwrap();
    let written = Written::new(&schema, &settings).unwrap();
    let mut out = Vec::new();
    written.write(&found.value, &mut out, &settings).unwrap();
    assert!(out.ends_with(b"\x0a\x00\x12\x00"), "{out:?}");
}

#[test]
fn recursive_messages_are_read_up_to_the_recursion_limit() {
    let text = r#"syntax = "proto3"; import "google/protobuf/struct.proto"; message A { google.protobuf.Struct a = 1; }"#;
    // Encodes `{"k": 1.5}` nested inside `depth` levels of `{"k": …}`.
    let nested = |depth: usize| {
        let mut value = b"\x11\0\0\0\0\0\0\xf8\x3f".to_vec();
        let within = |key: &[u8], value: &[u8]| [key, &[u8::try_from(value.len()).unwrap()], value].concat();
        for level in 0..=depth {
            let fields = within(b"\x0a", &[&b"\x0a\x01k"[..], &within(b"\x12", &value)].concat());
            value = within(if level == depth { b"\x0a" } else { b"\x2a" }, &fields);
        }
        Bytes::from(value)
    };

    let json = |depth: usize, message: Bytes| {
        let hex = hex::encode(message);
        let case = serde_json::json!({"text": text, "message": "A", "hex": hex});
        read(&Case(case)).map(|read| (depth, java_text::to_string(&read.value)))
    };

    let (_, text) = json(1, nested(1)).unwrap();
    assert_eq!(
        text,
        "Struct{a=Struct{fields={k=Struct{kind_0=Struct{struct_value=Struct{fields={k=Struct{kind_0=Struct{number_value=1.5}}}}}}}}}"
    );
    assert!(json(6, nested(6)).is_ok());

    let error = json(9, nested(9)).unwrap_err();
    assert!(
        error.ends_with(
            "the message is nested in itself more than 8 times, which exceeds the recursion limit of its Connect schema"
        ),
        "{error}"
    );
}

#[test]
fn values_are_written_with_the_registered_field_numbers() {
    let settings = Settings::parse(&ConfigMap::new(), ConverterRole::Value).unwrap();
    let text = || Schema::required(Type::String);
    let inner = SchemaBuilder::new_struct()
        .name("In")
        .field("x", text())
        .field("y", text());
    let inner = inner.build().unwrap();
    let schema = SchemaBuilder::new_struct()
        .name("A")
        .field("a", text())
        .field("b", text())
        .field("in", SchemaRef::clone(&inner));
    let schema = schema.build().unwrap();
    let within = Struct::of(inner, vec!["x".into(), "y".into()]).unwrap();
    let values = vec!["a".into(), "b".into(), Value::Struct(within)];
    let value = Value::Struct(Struct::of(SchemaRef::clone(&schema), values).unwrap());

    let write = |fields: &str| {
        let file = format!(
            "syntax = \"proto3\"; message A {{ {fields} }} message In {{ string y = 1; string x = 2; }}"
        );
        let case = Case(serde_json::json!({ "text": file }));
        let mut written = Written::new(&schema, &settings).unwrap();
        written
            .path_in(&Arc::new(case.registered()))
            .map_err(|error| error.to_string())?;
        let mut out = Vec::new();
        written.write(&value, &mut out, &settings).unwrap();
        Ok::<_, String>(out)
    };
    assert_eq!(
        write("string b = 1; string more = 2; string a = 3; In in = 4;").unwrap(),
        b"\x0a\x01b\x1a\x01a\x22\x06\x0a\x01y\x12\x01x"
    );
    let error = write("string a = 2; In in = 3;").unwrap_err();
    assert!(error.contains("has no field \"b\""), "{error}");
}

#[test]
fn all_confluent_converter_config_keys_are_recognized() {
    let keys = "enhanced.protobuf.schema.support scrub.invalid.names int.for.enums optional.for.nullables
        optional.for.proto2 wrapper.for.nullables wrapper.for.raw.primitives generate.struct.for.nulls
        generate.index.for.unions flatten.unions reference.lookup.only skip.known.types reference.subject.name.strategy
        specific.protobuf.key.type specific.protobuf.value.type derive.type";
    for keys in [keys, towpath_schema_registry::testing::CONFLUENT_KEYS] {
        towpath_testkit::conformance::original_keys(&crate::plugins()[0], keys).unwrap();
    }
}
