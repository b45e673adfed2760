//! Tests for round trips and for messages from other serializers.

use bytes::Bytes;
use towpath_connect::data::java_text;
use towpath_connect::error::Chain;
use towpath_connect::{
    Converter, ErrorKind, Map, Result, Schema, SchemaAndValue, SchemaBuilder, SchemaRef, Struct, Type, Value,
};
use towpath_schema_registry::testing::{self, new_topic, read, register, write};
use towpath_schema_registry::{Reference, SchemaText, SchemaType};
use towpath_testkit::{Service, Services};

/// The schemas and payload that Python's `confluent-kafka` 2.16 produces.
const PYTHON_ADDRESS: &str = r#"{"title": "Address", "type": "object", "properties": {"zip": {"type": "string"},
    "city": {"type": ["string", "null"]}}, "required": ["zip"]}"#;
const PYTHON_ORDER: &str = r#"{"title": "Order", "description": "an order", "type": "object", "properties": {
    "id": {"type": "integer"}, "name": {"type": "string"}, "price": {"type": "number"}, "paid": {"type": "boolean"},
    "note": {"oneOf": [{"type": "null"}, {"type": "string"}]}, "lines": {"type": "array", "items": {"type": "object",
    "title": "Line", "properties": {"sku": {"type": "string"}, "amount": {"type": "integer"}}}},
    "status": {"type": "string", "enum": ["new", "sent"]}, "address": {"$ref": "address.json"}},
    "required": ["id", "name"]}"#;
const PYTHON_PAYLOAD: &[u8] = b"{\"id\":5,\"name\":\"Z\xc3\xbcrich \xf0\x9f\x98\x80\",\"price\":1000.0,\"paid\":true,\
    \"note\":null,\"lines\":[{\"sku\":\"a\",\"amount\":2}],\"status\":\"sent\",\"address\":{\"zip\":\"8000\",\"city\":\"X\"}}";

async fn registry() -> Services {
    Services::require(&[Service::Apicurio]).await.unwrap()
}

fn converter(config: &[(&str, &str)]) -> Box<dyn Converter> {
    let class = "io.confluent.connect.json.JsonSchemaConverter";
    testing::converter(&towpath_json_schema::plugins(), class, config).unwrap()
}

fn json(text: &str) -> SchemaText {
    SchemaText::new(SchemaType::Json, text)
}

fn message(id: i32, payload: &[u8]) -> Bytes {
    [&[0], &id.to_be_bytes()[..], payload].concat().into()
}

fn order() -> (SchemaRef, Value) {
    let schema = SchemaBuilder::new_struct()
        .name("shop.Order")
        .field("id", Schema::required(Type::Int32))
        .field("note", Schema::optional(Type::String))
        .build()
        .unwrap();
    let values = vec![Value::Int32(7), Value::Null];
    let value = Struct::of(SchemaRef::clone(&schema), values).unwrap();
    (schema, Value::Struct(value))
}

fn error_text(outcome: Result<impl std::fmt::Debug>) -> String {
    failure(ErrorKind::Data, outcome)
}

fn failure(kind: ErrorKind, outcome: Result<impl std::fmt::Debug>) -> String {
    let error = outcome.unwrap_err();
    assert_eq!(error.kind(), kind, "{error}");
    Chain(&error).to_string()
}

#[tokio::test]
async fn values_round_trip_with_their_schema_version() {
    let services = registry().await;
    let topic = new_topic("orders");
    let config = [("schema.registry.url", services.schema_registry_url())];
    let (mut writer, mut reader) = (converter(&config), converter(&config));
    let (schema, value) = order();
    let bytes = write(&mut *writer, &topic, Some(&schema), &value)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(bytes.slice(5..), br#"{"id":7,"note":null}"#[..]);
    let read = read(&mut *reader, &topic, &bytes).await.unwrap();
    assert_eq!(read.schema.unwrap().version(), Some(1));
    assert_eq!(java_text::to_string(&read.value), "Struct{id=7}");

    let null = write(&mut *writer, &topic, None, &Value::Null).await.unwrap();
    assert_eq!(null, None, "a tombstone stays one");
    assert_eq!(
        reader.to_connect(&topic, None).unwrap(),
        SchemaAndValue::default()
    );
}

#[tokio::test]
async fn apicurio_accepts_an_optional_struct_and_a_primitive() {
    let services = registry().await;
    let config = [
        ("schema.registry.url", services.schema_registry_url()),
        ("json.fail.invalid.schema", "true"),
    ];
    let optional = SchemaBuilder::like(&order().0).optional().build().unwrap();
    let row = Struct::of(SchemaRef::clone(&optional), vec![Value::Int32(7), Value::Null]).unwrap();

    for (schema, value, text) in [
        (optional, Value::Struct(row), "Struct{id=7}"),
        (Schema::required(Type::Int32), Value::Int32(7), "7"),
        (Schema::required(Type::String), Value::from("seven"), "seven"),
    ] {
        let topic = new_topic("roots");
        let written = write(&mut *converter(&config), &topic, Some(&schema), &value).await;
        let bytes = written.unwrap().unwrap();

        let found = read(&mut *converter(&config), &topic, &bytes).await.unwrap();
        assert_eq!(java_text::to_string(&found.value), text);
        assert_eq!(found.schema.unwrap().kind(), schema.kind());
    }
}

#[tokio::test]
async fn messages_of_the_python_serializer_are_read() {
    let services = registry().await;
    let url = services.schema_registry_url();
    let (topic, address) = (new_topic("python"), new_topic("address"));
    register(url, &address, json(PYTHON_ADDRESS)).await.unwrap();
    let mut schema = json(PYTHON_ORDER);
    schema.references.push(Reference {
        name: "address.json".to_owned(),
        subject: format!("{address}-value"),
        version: 1,
    });
    let id = register(url, &topic, schema).await.unwrap();
    let config = [("schema.registry.url", url), ("json.fail.invalid.schema", "true")];
    let mut converter = converter(&config);
    let found = read(&mut *converter, &topic, &message(id, PYTHON_PAYLOAD))
        .await
        .unwrap();
    assert_eq!(
        java_text::to_string(&found.value),
        "Struct{id=5,name=Zürich 😀,price=1000.0,paid=true,lines=[Struct{sku=a,amount=2}],status=sent,\
         address=Struct{zip=8000,city=X}}"
    );
    assert_eq!(found.schema.unwrap().name(), Some("Order"));

    let wrong = message(id, br#"{"id":5,"name":"a","address":{"city":"secret"}}"#);
    let error = error_text(read(&mut *converter, &topic, &wrong).await);
    assert!(
        error.contains("`/address` does not fit") && !error.contains("secret"),
        "{error}"
    );
}

#[tokio::test]
async fn schemaless_value_requires_a_registered_schema() {
    let services = registry().await;
    let url = services.schema_registry_url();
    let topic = new_topic("schemaless");
    let value = Value::Map(Map::from_entries(vec![("id".into(), Value::Int64(5))]));
    let error = failure(
        ErrorKind::Config,
        write(
            &mut *converter(&[("schema.registry.url", url)]),
            &topic,
            None,
            &value,
        )
        .await,
    );
    assert!(error.starts_with("a value without a schema"), "{error}");

    let id = register(
        url,
        &topic,
        json(r#"{"type":"object","properties":{"id":{"type":"integer"}}}"#),
    )
    .await
    .unwrap();
    let mut converter = converter(&[
        ("schema.registry.url", url),
        ("auto.register.schemas", "false"),
        ("use.latest.version", "true"),
        ("json.fail.invalid.schema", "true"),
        ("json.indent.output", "true"),
    ]);
    let bytes = write(&mut *converter, &topic, None, &value)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(bytes, message(id, b"{\n  \"id\" : 5\n}"));
    let wrong = Value::Map(Map::from_entries(vec![("id".into(), "x".into())]));
    let error = error_text(write(&mut *converter, &topic, None, &wrong).await);
    assert!(error.contains("`/id` does not fit the JSON Schema"), "{error}");
}

#[tokio::test]
async fn use_latest_version_rejects_an_incompatible_schema() {
    let services = registry().await;
    let url = services.schema_registry_url();
    let topic = new_topic("latest");
    let latest = r#"{"type":"object","title":"shop.Order","properties":{"id":{"type":"string"}}}"#;
    register(url, &topic, json(latest)).await.unwrap();
    let mut converter = converter(&[
        ("schema.registry.url", url),
        ("auto.register.schemas", "false"),
        ("use.latest.version", "true"),
    ]);
    let (schema, value) = order();
    let error = failure(
        ErrorKind::Config,
        write(&mut *converter, &topic, Some(&schema), &value).await,
    );
    assert!(
        error.ends_with(r#"field `id`: it has the type "string" where the records have "integer""#),
        "{error}"
    );
}

#[tokio::test]
async fn invalid_payload_fails_with_kafka_connect_error_messages() {
    let services = registry().await;
    let url = services.schema_registry_url();
    let topic = new_topic("broken");
    let schema = r#"{"type":"object","properties":{"a":{"type":"object","properties":{"b":{"type":"integer"}},"required":["b"]}}}"#;
    let id = register(url, &topic, json(schema)).await.unwrap();
    let mut converter = converter(&[("schema.registry.url", url)]);
    let error = error_text(read(&mut *converter, "t", &message(id, b"{\"a\":")).await);
    assert_eq!(
        error,
        format!(
            "Converting byte[] to Kafka Connect data failed due to serialization error of topic t: Error \
             deserializing JSON message for id {id}: invalid JSON at byte 5: a value is missing"
        )
    );
    let error = error_text(read(&mut *converter, "t", &message(id, br#"{"a":{"b":null}}"#)).await);
    assert_eq!(
        error,
        "Invalid null value for required INT64 field: at field `a.b`"
    );
    let error = error_text(read(&mut *converter, "t", &Bytes::from_static(b"{}")).await);
    assert!(error.contains("Unknown magic byte!"), "{error}");
}

#[tokio::test]
async fn strict_mode_rejects_only_records_that_violate_the_latest_schema() {
    let services = registry().await;
    let url = services.schema_registry_url();
    let topic = new_topic("strict");
    let latest =
        r#"{"type":"object","properties":{"id":{"type":"integer"},"note":{"type":"string","maxLength":3}}}"#;
    register(url, &topic, json(latest)).await.unwrap();
    let config = [
        ("schema.registry.url", url),
        ("auto.register.schemas", "false"),
        ("use.latest.version", "true"),
        ("latest.compatibility.strict", "false"),
    ];
    let (mut strict, mut lenient) = (converter(&config[..3]), converter(&config));
    let (schema, _) = order();
    let with_note =
        |note| Value::Struct(Struct::of(SchemaRef::clone(&schema), vec![Value::Int32(7), note]).unwrap());
    write(&mut *strict, &topic, Some(&schema), &with_note("abc".into()))
        .await
        .unwrap();
    for value in [Value::Null, "abcd".into()].map(with_note) {
        let error = error_text(write(&mut *strict, &topic, Some(&schema), &value).await);
        assert!(error.contains("`/note` does not fit"), "{error}");
        write(&mut *lenient, &topic, Some(&schema), &value).await.unwrap();
    }
}
