//! Compares schemas, bytes and values with the output of the Java converter.

use bytes::Bytes;
use towpath_builtins::converters::JsonConverter;
use towpath_connect::{ConfigMap, Converter, ConverterRole, Result, SchemaAndValue};

use super::{avro, from_hex, message, read_by, written};
use crate::anything;
use crate::from_connect;
use crate::schema::{self, Json};

fn json() -> JsonConverter {
    let config = ConfigMap::from_iter([("replace.null.with.default", "true")]);
    JsonConverter::new(&config, ConverterRole::Value).unwrap()
}

/// Parses a case's settings, with Confluent's default for nulls.
fn settings(config: &str) -> crate::settings::Settings {
    super::settings(&format!("ignore.default.for.nullables=false,{config}"))
}

fn from_json(text: &str) -> SchemaAndValue {
    json()
        .to_connect("t", Some(&Bytes::copy_from_slice(text.as_bytes())))
        .unwrap()
}

fn to_json(read: &SchemaAndValue) -> Json {
    let bytes = json()
        .from_connect("t", read.schema.as_ref(), &read.value)
        .unwrap();
    serde_json::from_slice(&bytes.unwrap()).unwrap()
}

/// Splits a TSV table into the columns of each test case.
fn cases(table: &str) -> impl Iterator<Item = Vec<&str>> {
    let rows = table.lines().filter(|line| !line.starts_with('#'));
    rows.map(|line| line.split('\t').collect())
}

/// Compares the result of reading `bytes` with Java's result, which may be an error.
fn compare_read(case: &str, schema: &str, bytes: &str, config: &str, wanted: &str) -> Option<String> {
    let found = read_by(&avro(schema), &from_hex(bytes), &settings(config));
    compare(
        case,
        found.map(|found| to_json(&found).to_string()),
        wanted,
        |found, wanted| found.parse::<Json>().unwrap() == wanted.parse::<Json>().unwrap(),
    )
}

fn compare(
    case: &str,
    found: Result<String>,
    wanted: &str,
    same: impl Fn(&str, &str) -> bool,
) -> Option<String> {
    let (found, is_same) = match (found, wanted.strip_prefix('!')) {
        (Ok(found), None) => {
            let is_same = same(&found, wanted);
            (found, is_same)
        }
        (Err(error), Some(wanted)) => (message(&error), message(&error).contains(wanted)),
        (Ok(found), Some(_)) => (found, false),
        (Err(error), None) => (message(&error), false),
    };
    (!is_same).then(|| format!("{case}\n  found  {found}\n  wanted {wanted}"))
}

#[test]
fn schemas_and_bytes_are_those_of_the_java_converter() {
    let mut differences = Vec::new();
    for case in cases(include_str!("../../testdata/write.tsv")) {
        let [name, config, value, rest @ ..] = case.as_slice() else {
            panic!("{case:?}");
        };
        let settings = settings(config);
        let SchemaAndValue { schema, value } = from_json(value);

        let text = match &schema {
            Some(schema) => from_connect::avro_schema(schema, &settings).map(|avro| schema::to_text(&avro)),
            None => Ok(anything::TEXT.to_owned()),
        };
        differences.extend(compare(name, text, rest[0], |found, wanted| found == wanted));

        // The converter handles nulls itself and writes no bytes for them.
        let Some(bytes) = rest.get(1).filter(|bytes| **bytes != "null") else {
            continue;
        };
        let found = written(schema.as_ref(), &value, &settings).map(hex::encode);
        differences.extend(compare(name, found, bytes, |found, wanted| found == wanted));
        if let Some(wanted) = rest.get(2) {
            differences.extend(compare_read(name, rest[0], bytes, config, wanted));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn values_are_read_as_the_java_converter_reads_them() {
    let mut differences = Vec::new();
    for case in cases(include_str!("../../testdata/read.tsv")) {
        let [name, config, schema, _, bytes, wanted] = case.as_slice() else {
            panic!("{case:?}");
        };
        differences.extend(compare_read(name, schema, bytes, config, wanted));
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
