//! Tests for recursive schemas.

use super::read_text;

#[test]
fn recursive_tree_is_deserialized() {
    let schema = r##"{"$ref":"#/definitions/node","definitions":{"node":{"properties":{"n":{"type":"integer"},
        "children":{"type":"array","items":{"$ref":"#/definitions/node"}}}}}}"##;
    assert_eq!(read_text(schema, r#"{"n":1}"#).unwrap(), "Struct{n=1}");
    assert_eq!(
        read_text(schema, r#"{"n":1,"children":[{"n":2,"children":[]}]}"#).unwrap(),
        "Struct{n=1,children=[Struct{n=2,children=[]}]}"
    );
}

#[test]
fn value_deeper_than_the_recursion_limit_is_rejected() {
    let nested = |depth| format!("{}null{}", r#"{"next":"#.repeat(depth), "}".repeat(depth));
    for next in [
        r##"{"$ref":"#"}"##,
        r##"{"oneOf":[{"type":"null"},{"properties":{"leaf":{"type":"integer"}}},{"$ref":"#"}]}"##,
    ] {
        let schema = format!(r#"{{"properties":{{"next":{next}}}}}"#);
        assert!(read_text(&schema, &nested(9)).is_ok(), "{next}");
        let error = read_text(&schema, &nested(10)).unwrap_err();
        assert!(
            error.contains("nested deeper than its recursive schema"),
            "{error}"
        );
    }
}

#[test]
fn schema_with_many_self_references_is_readable() {
    let properties: Vec<_> = (0..12).map(|n| format!(r##""f{n}":{{"$ref":"#"}}"##)).collect();
    let schema = format!(r#"{{"properties":{{{}}}}}"#, properties.join(","));
    assert_eq!(read_text(&schema, r#"{"f3":{}}"#).unwrap(), "Struct{f3=Struct{}}");
}
