//! Tests for checking records against a registered schema that differs from their own.

use super::*;
use crate::compatible::{Fit, fit};

/// Compares the schema with records that have an `id`, an optional `note` and a `tags` map.
fn compare(registered: &str) -> Result<Fit, String> {
    let tags = SchemaBuilder::map(Schema::required(Type::String), Schema::required(Type::Int32));
    let own = SchemaBuilder::new_struct()
        .field("id", Schema::required(Type::Int32))
        .field("note", Schema::optional(Type::String))
        .field("tags", tags.build().unwrap());
    let documents = Documents::parse(registered, std::iter::empty()).unwrap();
    fit(&own.build().unwrap(), &documents, &settings(&[])).map_err(|error| error_text(&error))
}

#[test]
fn records_are_not_validated_where_the_schemas_decide() {
    for registered in [
        r#"{"type":"object","required":["id"],"properties":{"id":{"type":"number"},"other":{"type":"string"}}}"#,
        r#"{"properties":{"note":{"type":["string","null"]},"tags":{"type":"object"}}}"#,
        r##"{"properties":{"note":{"oneOf":[{"type":"null"},{"$ref":"#/$defs/text"}]}},"$defs":{"text":{"type":"string"}}}"##,
    ] {
        assert_eq!(compare(registered), Ok(Fit::Always), "{registered}");
    }
}

#[test]
fn records_are_validated_where_their_values_decide() {
    for registered in [
        r#"{"properties":{"note":{"type":"string"}}}"#,
        r#"{"properties":{"note":{"type":["string","null"],"maxLength":3}}}"#,
        r#"{"properties":{"id":{"enum":[1,2]}}}"#,
        r#"{"properties":{"tags":{"required":["a"]}}}"#,
        r##"{"$ref":"#"}"##,
    ] {
        assert_eq!(compare(registered), Ok(Fit::Sometimes), "{registered}");
    }
}

#[test]
fn a_schema_that_no_record_satisfies_is_refused_with_the_member() {
    for (registered, reason) in [
        (r#"{"required":["id","by"]}"#, "it requires the member `by`"),
        (
            r#"{"properties":{"id":{},"tags":{}},"additionalProperties":false}"#,
            "field `note`: it allows no such member",
        ),
        (
            r#"{"properties":{"tags":{"additionalProperties":{"type":"string"}}}}"#,
            r#"field `tags`: it has the type "string""#,
        ),
    ] {
        let error = compare(registered).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}
