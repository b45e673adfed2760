//! Tests for schemas and values that cannot be converted, and for their error messages.

use super::*;

fn refusal(schema: &str) -> String {
    read_schema(schema, &settings(&[])).unwrap_err()
}

#[test]
fn unconvertible_schema_error_names_the_cause_and_field() {
    for (schema, message) in [
        (
            "{\"type\":",
            "the JSON Schema is not valid JSON: EOF while parsing a value at line 1 column 8",
        ),
        ("5", "a JSON Schema must be an object or a boolean"),
        (
            r#"{"properties":{"a":{"properties":{"b":{"type":"array"}}}}}"#,
            "Array schema did not specify the items type: at field `a.b`",
        ),
        (
            r##"{"$ref":"#"}"##,
            "the JSON Schema is only a reference to itself",
        ),
        (
            r#"{"properties":{"a":{"$ref":"other.json"}}}"#,
            "the JSON Schema refers to \"other.json\", which is neither in it nor among its references in the \
             registry: register that schema and name it as a reference, since nothing is fetched from elsewhere: at \
             field `a`",
        ),
        (
            r#"{"properties":{"a":{"type":"text"}}}"#,
            "the type \"text\" does not exist in JSON Schema: at field `a`",
        ),
    ] {
        assert_eq!(refusal(schema), message);
    }
}

#[test]
fn exponentially_expanding_schema_is_rejected() {
    let definition = |n: usize| {
        let next = format!(r##"{{"$ref":"#/definitions/d{}"}}"##, n + 1);
        format!(r#""d{n}":{{"properties":{{"a":{next},"b":{next}}}}}"#)
    };
    let definitions: Vec<String> = (0..60).map(definition).collect();
    let schema = format!(
        r##"{{"properties":{{"a":{{"$ref":"#/definitions/d0"}}}},"definitions":{{{},"d60":{{"type":"string"}}}}}}"##,
        definitions.join(",")
    );
    assert!(refusal(&schema).starts_with("the JSON Schema is too big"));
}

#[test]
fn schema_beyond_the_nesting_limit_is_rejected_on_write() {
    let deep = (0..150).fold(Schema::required(Type::Int8), |inner, _| {
        SchemaBuilder::array(inner).build().unwrap()
    });
    let error = crate::schema::write::write(&deep, &settings(&[])).unwrap_err();
    assert!(
        error.message().contains("nested deeper than 100 levels"),
        "{error}"
    );
}

#[test]
fn invalid_value_error_names_the_field_path() {
    let inner = r#"{"properties":{"n":{"type":"integer","connect.type":"int8"},"b":{"type":"string","connect.type":"bytes"}}}"#;
    let schema = format!(r#"{{"properties":{{"list":{{"type":"array","items":{inner}}}}}}}"#);
    let schema = read_schema(&schema, &settings(&[])).unwrap();
    for (value, message) in [
        (
            r#"{"list":[{"n":1},{"n":300}]}"#,
            "the number 300 is out of range for INT8; use a wider type or a string in its schema: at field `list.n`",
        ),
        (
            r#"{"list":[{"b":5}]}"#,
            "Invalid bytes field: it is a JSON NUMBER, not Base64 text: at field `list.b`",
        ),
        (
            r#"{"list":[5]}"#,
            "Structs should be encoded as JSON objects, but found NUMBER: at field `list`",
        ),
        (r#"{"list":"#, "invalid JSON at byte 8: a value is missing"),
    ] {
        assert_eq!(read_value(value, &schema).unwrap_err(), message);
    }
}

#[test]
fn small_payload_that_expands_to_too_many_values_is_rejected() {
    let properties: Vec<String> = (0..3000)
        .map(|n| format!(r#""f{n}":{{"type":"integer"}}"#))
        .collect();
    let schema = format!(
        r#"{{"type":"array","items":{{"type":"object","properties":{{{}}}}}}}"#,
        properties.join(",")
    );
    let schema = read_schema(&schema, &settings(&[])).unwrap();
    let error = read_value(&format!("[{}]", vec!["{}"; 1500].join(",")), &schema).unwrap_err();
    assert!(
        error.ends_with("too many fields of structs have no value in the text"),
        "{error}"
    );
}

#[test]
fn value_of_the_wrong_json_type_is_rejected_not_coerced() {
    for (kind, value, found) in [
        (
            r#""integer""#,
            r#""12""#,
            "a JSON STRING where its schema has INT64",
        ),
        (
            r#""integer""#,
            "1.5",
            "a number with a fraction where its schema has INT64",
        ),
        (
            r#""number""#,
            "true",
            "a JSON BOOLEAN where its schema has FLOAT64",
        ),
        (r#""boolean""#, "1", "a JSON NUMBER where its schema has BOOLEAN"),
        (
            r#""string""#,
            r#"{"a":1}"#,
            "a JSON OBJECT where its schema has STRING",
        ),
        (
            r#""array","items":{}"#,
            "5",
            "a JSON NUMBER where its schema has ARRAY",
        ),
    ] {
        let schema = format!(r#"{{"properties":{{"v":{{"type":{kind}}}}}}}"#);
        let schema = read_schema(&schema, &settings(&[])).unwrap();
        let error = read_value(&format!(r#"{{"v":{value}}}"#), &schema).unwrap_err();
        assert_eq!(error, format!("the message has {found}: at field `v`"));
    }
}
