//! Tests for choosing among union branches of the same JSON type.

use super::read_text;

/// Reads a value as `anyOf` these branches, and returns the index of the chosen branch with the value.
fn chosen(branches: &[&str], value: &str) -> String {
    let schema = format!(r#"{{"anyOf":[{}]}}"#, branches.join(","));
    let read = read_text(&schema, value).unwrap();
    let member = read.strip_prefix("Struct{io.confluent.connect.json.OneOf.field.");
    member.and_then(|text| text.strip_suffix('}')).unwrap().to_owned()
}

#[test]
fn array_selects_the_union_branch_by_element_type() {
    let branches = [
        r#"{"type":"array","items":{"type":"string"}}"#,
        r#"{"type":"array","items":{"type":"integer"}}"#,
        r#"{"type":"array","items":{"type":"number"}}"#,
        r#"{"type":"array","items":{"properties":{"a":{"type":"integer"}}}}"#,
        r#"{"type":"array","items":{"properties":{"b":{"type":"integer"}}}}"#,
    ];
    for (value, expected) in [
        ("[]", "0=[]"),
        (r#"["x"]"#, "0=[x]"),
        ("[1]", "1=[1]"),
        ("[1, 1.5]", "2=[1.0, 1.5]"),
        (r#"[{"b":1}]"#, "4=[Struct{b=1}]"),
    ] {
        assert_eq!(chosen(&branches, value), expected);
    }
}

#[test]
fn union_branches_with_the_same_properties_are_selected_by_type() {
    let branches = [
        r#"{"properties":{"x":{"type":"integer"}}}"#,
        r#"{"properties":{"x":{"type":"string"}}}"#,
        r#"{"properties":{"x":{"type":"string"},"y":{"type":"string"}}}"#,
    ];
    assert_eq!(chosen(&branches, r#"{"x":1}"#), "0=Struct{x=1}");
    assert_eq!(chosen(&branches, r#"{"x":"a"}"#), "1=Struct{x=a}");
    assert_eq!(chosen(&branches, r#"{"x":1,"y":"b"}"#), "2=Struct{x=1,y=b}");
}
