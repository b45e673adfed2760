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
fn fully_compatible_schema_skips_per_record_validation() {
    for registered in [
        r#"{"type":"object","required":["id"],"properties":{"id":{"type":"number"},"other":{"type":"string"}}}"#,
        r#"{"properties":{"note":{"type":["string","null"]},"tags":{"type":"object"}}}"#,
        r##"{"properties":{"note":{"oneOf":[{"type":"null"},{"$ref":"#/$defs/text"}]}},"$defs":{"text":{"type":"string"}}}"##,
    ] {
        assert_eq!(compare(registered), Ok(Fit::Always), "{registered}");
    }
}

#[test]
fn schema_with_value_constraints_needs_per_record_validation() {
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
fn incompatible_schema_is_rejected_and_the_error_names_the_property() {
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
