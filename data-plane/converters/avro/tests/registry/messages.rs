//! Tests for round trips, messages from other serializers, and registered schemas that differ from the record's.

use bytes::Bytes;
use towpath_connect::data::logical;
use towpath_connect::error::Chain;
use towpath_connect::{Converter, Decimal, ErrorKind, Schema, SchemaBuilder, SchemaRef, Struct, Type, Value};
use towpath_schema_registry::testing::{self, new_topic, read, register, write};
use towpath_schema_registry::{SchemaText, SchemaType, ScratchRegistry};
use towpath_testkit::{Service, Services};

const CONFLUENT: &str = "io.confluent.connect.avro.AvroConverter";
const APICURIO: &str = "io.apicurio.registry.utils.converter.AvroConverter";

async fn registry() -> Services {
    Services::require(&[Service::Apicurio]).await.unwrap()
}

fn converter(class: &str, config: &[(&str, &str)]) -> Box<dyn Converter> {
    testing::converter(&towpath_avro::plugins(), class, config).unwrap()
}

fn order(more: Option<&str>) -> (SchemaRef, Value) {
    let mut builder = SchemaBuilder::new_struct()
        .name("shop.Order")
        .field("id", Schema::required(Type::Int64))
        .field("price", logical::decimal(2).build().unwrap());
    let mut values = vec![Value::Int64(7), Value::Decimal(Decimal::new(1234, 2))];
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
    let (mut writer, mut reader) = (converter(CONFLUENT, &config), converter(CONFLUENT, &config));
    for (version, more) in [(1, None), (2, Some("note")), (1, None)] {
        let (schema, value) = order(more);
        let bytes = write(&mut *writer, &topic, Some(&schema), &value)
            .await
            .unwrap()
            .unwrap();
        let read = read(&mut *reader, &topic, &bytes).await.unwrap();
        let versioned = SchemaBuilder::like(&schema).version(version).build().unwrap();
        assert_eq!(read.schema, Some(versioned));
        let Value::Struct(read) = read.value else { panic!() };
        assert_eq!(read.values(), value.as_struct().unwrap().values());
    }
}

#[tokio::test]
async fn messages_of_the_python_serializer_are_read() {
    let services = registry().await;
    let url = services.schema_registry_url();
    let topic = new_topic("python");
    let schema = r#"{"type":"record","name":"Order","namespace":"shop","fields":[{"name":"id","type":"long"},
        {"name":"customer","type":["null","string"],"default":null},
        {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":10,"scale":2}},
        {"name":"state","type":{"type":"enum","name":"State","symbols":["NEW","PAID"]}},
        {"name":"hash","type":{"type":"fixed","name":"Hash","size":3}},
        {"name":"tags","type":{"type":"array","items":"string"}},
        {"name":"any","type":["null","string","int"]}]}"#;
    let mut message = vec![0];
    message.extend(
        register(url, &topic, SchemaText::new(SchemaType::Avro, schema))
            .await
            .unwrap()
            .to_be_bytes(),
    );
    message
        .extend(b"\x82\x80\x80\x80\x80\x80\x80\x20\x02\x06Ana\x04\xfb\x2e\x02abc\x04\x02a\x02b\x00\x04\x54");

    let mut converter = converter(CONFLUENT, &[("schema.registry.url", url)]);
    let read = read(&mut *converter, &topic, &message.into()).await.unwrap();

    let text = towpath_connect::data::java_text::to_string(&read.value);
    assert_eq!(
        text,
        "Struct{id=9007199254740993,customer=Ana,price=-12.34,state=PAID,hash=[B@3,tags=[a, b],any=Struct{int=42}}"
    );
}

#[tokio::test]
async fn use_latest_version_writes_with_the_latest_registered_schema() {
    let services = registry().await;
    let url = services.schema_registry_url();
    let topic = new_topic("latest");
    let latest = r#"{"type":"record","name":"Order","namespace":"shop","fields":[
        {"name":"source","type":"string","default":"shop"},{"name":"id","type":"long"},
        {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":64,"scale":2}}]}"#;
    register(url, &topic, SchemaText::new(SchemaType::Avro, latest))
        .await
        .unwrap();
    let config = [
        ("schema.registry.url", url),
        ("auto.register.schemas", "false"),
        ("use.latest.version", "true"),
    ];
    let mut converter = converter(CONFLUENT, &config);
    let (schema, value) = order(None);
    let bytes = write(&mut *converter, &topic, Some(&schema), &value)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(bytes.slice(5..), b"\x08shop\x0e\x04\x04\xd2"[..]);
}

#[tokio::test]
async fn apicurio_and_confluent_converters_write_identical_messages() {
    let services = registry().await;
    let url = services.schema_registry_url();
    let own = url.replace("/apis/ccompat/v7", "/apis/registry/v3");
    let topic = new_topic("apicurio");
    let mut theirs = converter(
        APICURIO,
        &[
            ("apicurio.registry.url", own.as_str()),
            ("apicurio.registry.auto-register", "true"),
        ],
    );
    let mut ours = converter(CONFLUENT, &[("schema.registry.url", url)]);
    let (schema, value) = order(None);
    let bytes = write(&mut *theirs, &topic, Some(&schema), &value)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(
        write(&mut *ours, &topic, Some(&schema), &value)
            .await
            .unwrap()
            .unwrap(),
        bytes
    );
}

#[tokio::test]
async fn apicurio_find_latest_does_not_affect_deserialization() {
    let services = registry().await;
    let url = services.schema_registry_url();
    let topic = new_topic("find-latest");
    let mut ours = converter(CONFLUENT, &[("schema.registry.url", url)]);
    let (schema, value) = order(Some("note"));
    let bytes = write(&mut *ours, &topic, Some(&schema), &value)
        .await
        .unwrap()
        .unwrap();
    let (schema, shorter) = order(None);
    write(&mut *ours, &topic, Some(&schema), &shorter)
        .await
        .unwrap()
        .unwrap();

    let config = [
        ("apicurio.registry.url", url),
        ("apicurio.registry.find-latest", "true"),
    ];
    let read = read(&mut *converter(APICURIO, &config), &topic, &bytes)
        .await
        .unwrap();
    let read = read.value.as_struct().unwrap().get("note").cloned();
    assert_eq!(read.unwrap(), Value::from("x"));
}

#[tokio::test]
async fn plain_text_unknown_id_and_truncation_give_distinct_data_errors() {
    let services = registry().await;
    let url = services.schema_registry_url();
    let id = register(
        url,
        &new_topic("text"),
        SchemaText::new(SchemaType::Avro, "\"string\""),
    )
    .await;
    let framed = |id: i32| [&[0], &id.to_be_bytes()[..], b"\x20a"].concat();
    let mut converter = converter(CONFLUENT, &[("schema.registry.url", url), ("max.retries", "0")]);
    for (bytes, reason, detail) in [
        (b"{\"a\":1}".to_vec(), "Unknown magic byte!", "JSON or other text"),
        (
            framed(987_654),
            "Error retrieving Avro value schema for id 987654",
            "error code: 404",
        ),
        (
            framed(id.unwrap()),
            "Error deserializing Avro message for id",
            "ends too early",
        ),
    ] {
        let error = read(&mut *converter, "t", &Bytes::from(bytes)).await.unwrap_err();
        let (message, chain) = (error.message(), Chain(&error).to_string());
        assert_eq!(error.kind(), ErrorKind::Data, "{chain}");
        assert!(
            message.starts_with("Failed to deserialize data for topic t to Avro: "),
            "{chain}"
        );
        assert!(message.contains(reason) && chain.contains(detail), "{chain}");
    }
}

#[tokio::test]
async fn schema_that_rejects_every_record_is_a_config_error() {
    let services = registry().await;
    let url = services.schema_registry_url();
    let mut converter = converter(CONFLUENT, &[("schema.registry.url", url)]);
    let (schema, value) = order(Some("a-b"));
    let error = write(&mut *converter, "t", Some(&schema), &value)
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config);
    assert!(Chain(&error).to_string().contains("scrub.invalid.names"));

    let topic = new_topic("null-field");
    let text = r#"{"type":"record","name":"R","fields":[{"name":"nothing","type":"null"}]}"#;
    let id = register(url, &topic, SchemaText::new(SchemaType::Avro, text))
        .await
        .unwrap();
    let bytes = Bytes::from([&[0], &id.to_be_bytes()[..]].concat());
    for (topic, kind) in [(topic, ErrorKind::Config), (new_topic("stray"), ErrorKind::Data)] {
        assert_eq!(
            read(&mut *converter, &topic, &bytes).await.unwrap_err().kind(),
            kind
        );
    }
}

#[tokio::test]
async fn scratch_registry_registers_nothing_but_reads_the_latest_version() {
    let services = registry().await;
    let (topic, scratch) = (new_topic("scratch"), ScratchRegistry::default());
    let url = ("schema.registry.url", services.schema_registry_url());
    let (schema, value) = order(None);
    let mut real = converter(CONFLUENT, &[url]);
    let registered = write(&mut *real, &topic, Some(&schema), &value).await.unwrap();

    let (newer, newer_value) = order(Some("note"));
    let mut writer = scratch.attach(|| converter(CONFLUENT, &[url]));
    let bytes = write(&mut *writer, &topic, Some(&newer), &newer_value).await;
    let bytes = bytes.unwrap().unwrap();

    let latest = [
        url,
        ("auto.register.schemas", "false"),
        ("use.latest.version", "true"),
    ];
    let mut with_latest = scratch.attach(|| converter(CONFLUENT, &latest));
    let read = read(&mut *with_latest, &topic, &bytes).await.unwrap().value;
    assert_eq!(
        read.as_struct().unwrap().values(),
        value.as_struct().unwrap().values()
    );
    let written = write(&mut *with_latest, &topic, Some(&schema), &value).await;
    assert_eq!(written.unwrap(), registered);
}
