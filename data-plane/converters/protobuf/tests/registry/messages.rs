//! Tests for round trips and for messages from other serializers.

use towpath_connect::data::java_text;
use towpath_connect::error::Chain;
use towpath_connect::{Converter, ErrorKind, Schema, SchemaBuilder, SchemaRef, Struct, Type, Value};
use towpath_schema_registry::testing::{self, new_topic, read, register, write};
use towpath_schema_registry::{SchemaText, SchemaType};
use towpath_testkit::{Service, Services};

/// The Base64 descriptor that Python's `confluent-kafka` 2.16 registers for this file:
///
/// ```proto
/// syntax = "proto3";
/// package com.acme;
/// import "google/protobuf/timestamp.proto";
/// message Other { int32 x = 1; }
/// message Order {
///   map<string, int32> counts = 1;
///   int64 id = 2;
///   string name = 3;
///   optional double price = 4;
///   repeated Line lines = 5;
///   google.protobuf.Timestamp at = 6;
///   Color color = 7;
///   oneof payment { string card = 8; bool cash = 9; }
///   message Line { string sku = 1; sint32 amount = 2; }
///   enum Color { NONE = 0; RED = 1; }
/// }
/// ```
const PYTHON_SCHEMA: &str = "CgxvcmRlcnMucHJvdG8SCGNvbS5hY21lGh9nb29nbGUvcHJvdG9idWYvdGltZXN0YW1wLnByb3RvIhIKBU90aGVyEgkKAX\
    gYASABKAUi+gIKBU9yZGVyEisKBmNvdW50cxgBIAMoCzIbLmNvbS5hY21lLk9yZGVyLkNvdW50c0VudHJ5EgoKAmlkGAIgASgDEgwKBG5hbWUYAyABKAkS\
    EgoFcHJpY2UYBCABKAFIAYgBARIjCgVsaW5lcxgFIAMoCzIULmNvbS5hY21lLk9yZGVyLkxpbmUSJgoCYXQYBiABKAsyGi5nb29nbGUucHJvdG9idWYuVGlt\
    ZXN0YW1wEiQKBWNvbG9yGAcgASgOMhUuY29tLmFjbWUuT3JkZXIuQ29sb3ISDgoEY2FyZBgIIAEoCUgAEg4KBGNhc2gYCSABKAhIABotCgtDb3VudHNFbnRy\
    eRILCgNrZXkYASABKAkSDQoFdmFsdWUYAiABKAU6AjgBGiMKBExpbmUSCwoDc2t1GAEgASgJEg4KBmFtb3VudBgCIAEoESIaCgVDb2xvchIICgROT05FEAAS\
    BwoDUkVEEAFCCQoHcGF5bWVudEIICgZfcHJpY2ViBnByb3RvMw==";

async fn registry() -> Services {
    Services::require(&[Service::Apicurio]).await.unwrap()
}

fn converter(config: &[(&str, &str)]) -> Box<dyn Converter> {
    let class = "io.confluent.connect.protobuf.ProtobufConverter";
    testing::converter(&towpath_protobuf::plugins(), class, config).unwrap()
}

fn order(more: Option<&str>) -> (SchemaRef, Value) {
    let mut builder = SchemaBuilder::new_struct()
        .name("shop.Order")
        .field("id", Schema::required(Type::Int64));
    let mut values = vec![Value::Int64(7)];
    if let Some(name) = more {
        builder = builder.field(name, Schema::optional(Type::String));
        values.push(Value::from("x"));
    }
    let schema = builder.build().unwrap();
    let value = Struct::of(SchemaRef::clone(&schema), values).unwrap();
    (schema, Value::Struct(value))
}

#[tokio::test]
async fn values_round_trip_across_schema_versions() {
    let services = registry().await;
    let topic = new_topic("orders");
    let config = [("schema.registry.url", services.schema_registry_url())];
    let (mut writer, mut reader) = (converter(&config), converter(&config));
    for (version, more) in [(1, None), (2, Some("note")), (1, None)] {
        let (schema, value) = order(more);
        let bytes = write(&mut *writer, &topic, Some(&schema), &value)
            .await
            .unwrap()
            .unwrap();
        let read = read(&mut *reader, &topic, &bytes).await.unwrap();
        assert_eq!(read.schema.unwrap().version(), Some(version));
        assert_eq!(java_text::to_string(&read.value), java_text::to_string(&value));
    }
}

#[tokio::test]
async fn primitive_value_round_trips() {
    let services = registry().await;
    let topic = new_topic("texts");
    let mut converter = converter(&[("schema.registry.url", services.schema_registry_url())]);
    let text = Schema::required(Type::String);
    let bytes = write(&mut *converter, &topic, Some(&text), &Value::from("x"))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(
        bytes.slice(5..),
        b"\x02\x0e\x0a\x01x"[..],
        "the eighth message of its file"
    );
    let read = read(&mut *converter, &topic, &bytes).await.unwrap();
    assert_eq!(read.value, Value::from("x"));
}

#[tokio::test]
async fn messages_of_the_python_serializer_are_read() {
    let services = registry().await;
    let url = services.schema_registry_url();
    let topic = new_topic("python");
    let id = register(url, &topic, SchemaText::new(SchemaType::Protobuf, PYTHON_SCHEMA))
        .await
        .unwrap();
    let mut converter = converter(&[("schema.registry.url", url)]);
    for (message, text) in [
        (
            &b"\x02\x02\x0a\x05\x0a\x01a\x10\x03\x10\x05\x1a\x05h\xc3\xa9\xc3\xa9\x21\0\0\0\0\0\0\0\0\x2a\x05\x0a\x01s\x10\x07\
               \x32\x0b\x08\x80\xa0\xf8\xfa\x05\x10\xc0\xa9\xd3\x3a\x38\x01\x42\x01x"[..],
            "Struct{payment_0=Struct{card=x},counts={a=3},id=5,name=héé,price=0.0,lines=[Struct{sku=s,amount=-4}],\
             at=Sun Sep 13 12:26:40 UTC 2020,color=RED}",
        ),
        (b"\x04\x02\x02\x0a\x01s\x10\x07", "Struct{sku=s,amount=-4}"),
        (b"\0\x08\x07", "Struct{x=7}"),
    ] {
        let message = [&[0], &id.to_be_bytes()[..], message].concat();
        let read = read(&mut *converter, &topic, &message.into()).await.unwrap();
        assert_eq!(java_text::to_string(&read.value), text);
    }
}

#[tokio::test]
async fn use_latest_version_selects_the_matching_message_type() {
    let services = registry().await;
    let url = services.schema_registry_url();
    let topic = new_topic("latest");
    let latest =
        "syntax = \"proto3\"; package shop; message Head { int32 a = 1; } message Order { int64 id = 1; }";
    register(url, &topic, SchemaText::new(SchemaType::Protobuf, latest))
        .await
        .unwrap();
    let config = [
        ("schema.registry.url", url),
        ("auto.register.schemas", "false"),
        ("use.latest.version", "true"),
    ];
    let (schema, value) = order(None);
    let bytes = write(&mut *converter(&config), &topic, Some(&schema), &value)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(bytes.slice(5..), b"\x02\x02\x08\x07"[..]);

    let (schema, value) = order(Some("note"));
    let lossy = "syntax = \"proto3\"; package shop; message Order { string id = 1; }";
    let topic = new_topic("lossy");
    register(url, &topic, SchemaText::new(SchemaType::Protobuf, lossy))
        .await
        .unwrap();
    let error = write(&mut *converter(&config), &topic, Some(&schema), &value)
        .await
        .unwrap_err();
    assert!(
        Chain(&error)
            .to_string()
            .contains("shop.Order.id has another type"),
        "{}",
        Chain(&error)
    );
}

#[tokio::test]
async fn truncated_message_fails_with_the_kafka_connect_error_message() {
    let services = registry().await;
    let url = services.schema_registry_url();
    let topic = new_topic("broken");
    let id = register(
        url,
        &topic,
        SchemaText::new(
            SchemaType::Protobuf,
            "syntax = \"proto3\"; message A { B b = 1; message B { string text = 1; } }",
        ),
    )
    .await
    .unwrap();
    let message = [&[0], &id.to_be_bytes()[..], b"\0\x0a\x03\x0a\x09x"].concat();
    let mut converter = converter(&[("schema.registry.url", url)]);
    let error = read(&mut *converter, "t", &message.into()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Data);
    let text = format!(
        "Failed to deserialize data for topic t to Protobuf: Error deserializing Protobuf message for id {id}: field \
         \"b.text\" of message A: the bytes end in the middle of a value; the message was cut off or is no Protobuf of \
         this schema"
    );
    assert_eq!(Chain(&error).to_string(), text);
}

#[tokio::test]
async fn top_level_timestamp_is_read_back_as_a_struct() {
    let services = registry().await;
    let topic = new_topic("timestamps");
    let mut converter = converter(&[("schema.registry.url", services.schema_registry_url())]);
    let schema = towpath_connect::data::logical::timestamp().build().unwrap();
    let bytes = write(&mut *converter, &topic, Some(&schema), &Value::Instant(5000)).await;
    let read = read(&mut *converter, &topic, &bytes.unwrap().unwrap())
        .await
        .unwrap();
    assert_eq!(java_text::to_string(&read.value), "Struct{seconds=5,nanos=0}");
}

#[tokio::test]
async fn unusable_schema_is_a_config_error_and_bad_index_is_a_data_error() {
    let services = registry().await;
    let topic = new_topic("kinds");
    let mut converter = converter(&[("schema.registry.url", services.schema_registry_url())]);
    let (schema, value) = order(Some("a-b"));
    for schema in [Some(&schema), None] {
        let error = write(&mut *converter, &topic, schema, &value).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config);
    }
    let (schema, value) = order(None);
    let bytes = write(&mut *converter, &topic, Some(&schema), &value)
        .await
        .unwrap()
        .unwrap();
    let wrong = [&bytes[..5], b"\x02\x12"].concat();
    let error = read(&mut *converter, &topic, &wrong.into()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Data);
}
