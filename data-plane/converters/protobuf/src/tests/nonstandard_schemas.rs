//! Tests for schemas that Confluent's converter writes, although protoc or Confluent's own readers reject them.

use towpath_connect::Decimal;
use towpath_connect::data::logical;

use super::*;

/// Returns the generated schema text and the value read back with it.
fn round_trip(schema: &SchemaRef, value: &Value) -> (String, String) {
    let settings = Settings::parse(&ConfigMap::new(), ConverterRole::Value).unwrap();
    let written = Written::new(schema, &settings).unwrap();
    let mut out = Vec::new();
    written.write(value, &mut out, &settings).unwrap();
    let hex = hex::encode(out);
    let text = written.text.text.to_string();
    let case = serde_json::json!({"text": text, "message": written.message, "hex": hex});
    (text, java_text::to_string(&read(&Case(case)).unwrap().value))
}

#[test]
fn a_package_may_have_hyphens_and_leading_digits() {
    for package in ["shop-db.public.order-items", "1shop.2024", "2024"] {
        let builder = SchemaBuilder::new_struct().name(format!("{package}.Value"));
        let schema = builder
            .field("package", Schema::required(Type::Int32))
            .build()
            .unwrap();
        let value = Struct::of(SchemaRef::clone(&schema), vec![Value::Int32(7)]).unwrap();
        let (text, read) = round_trip(&schema, &Value::Struct(value));
        assert!(text.contains(&format!("package {package};")), "{text}");
        assert_eq!(read, "Struct{package=7}");
    }
}

#[test]
fn qualified_type_names_resolve_in_hyphenated_packages() {
    let case = serde_json::json!({
        "text": r#"syntax = "proto2"; package shop-db.v1; import "other.proto"; // it's "odd
            message A { optional .shop-db.v1.A.B b = 1; optional 1x-y.C c = 2;
              message B { optional double d = 1 [default = -1.5e-3]; optional string s = 2 [default = "a-b.c"]; } }"#,
        "references": {"other.proto": "syntax = \"proto3\"; package 1x-y; message C { int32 n = 1; }"},
        "options": {"optional.for.proto2": "false"}, "message": "shop-db.v1.A", "hex": "0a0012020807",
    });
    let read = read(&Case(case)).unwrap();
    assert_eq!(
        java_text::to_string(&read.value),
        "Struct{b=Struct{d=-0.0015,s=a-b.c},c=Struct{n=7}}"
    );
}

#[test]
fn two_enums_may_share_a_symbol() {
    let enumeration = |name: &str, symbol: &str| {
        let prefix = "io.confluent.connect.protobuf.Enum";
        let builder = SchemaBuilder::new(Type::String)
            .name(name)
            .parameter(prefix, name);
        let builder = builder.parameter(format!("{prefix}.UNKNOWN"), "0");
        builder
            .parameter(format!("{prefix}.{symbol}"), "1")
            .build()
            .unwrap()
    };
    let builder = SchemaBuilder::new_struct()
        .name("A")
        .field("color", enumeration("Color", "RED"));
    let schema = builder.field("size", enumeration("Size", "BIG")).build().unwrap();
    let value = Struct::of(SchemaRef::clone(&schema), vec!["UNKNOWN".into(), "BIG".into()]).unwrap();
    assert_eq!(
        round_trip(&schema, &Value::Struct(value)).1,
        "Struct{color=UNKNOWN,size=BIG}"
    );
}

#[test]
fn logical_type_is_supported_as_a_top_level_value() {
    let instant = Value::Instant;
    for (builder, value, expected) in [
        (
            logical::timestamp(),
            instant(1_600_000_000_123),
            "Struct{seconds=1600000000,nanos=123000000}",
        ),
        (
            logical::date(),
            instant(86_400_000),
            "Struct{year=1970,month=1,day=2}",
        ),
        (
            logical::time(),
            instant(3_723_000),
            "Struct{hours=1,minutes=2,seconds=3,nanos=0}",
        ),
        (
            logical::decimal(2),
            Value::Decimal(Decimal::new(1234, 2)),
            "Struct{value=[B@2,precision=4,scale=2}",
        ),
    ] {
        assert_eq!(round_trip(&builder.build().unwrap(), &value).1, expected);
    }
}
