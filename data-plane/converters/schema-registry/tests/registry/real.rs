//! Tests against a real registry that serves Confluent's API.

use std::sync::Arc;

use towpath_connect::ErrorKind;
use towpath_schema_registry::{Reference, SchemaText};
use towpath_testkit::link::Link;
use towpath_testkit::{Service, Services};

use crate::harness::{kind_and_message, message, reader, record, serde, writer};

const INT: &str = r#""int""#;
const TEXT: &str = r#""string""#;

async fn registry() -> Services {
    Services::require(&[Service::Apicurio, Service::Toxiproxy])
        .await
        .unwrap()
}

/// Returns a random name, because the server may still have subjects from earlier runs.
fn new_name(what: &str) -> String {
    format!("{what}_{:08x}", rand::random::<u32>())
}

#[tokio::test]
async fn registered_schema_is_resolved_by_the_id_in_the_message() {
    let services = registry().await;
    let url = services.schema_registry_url();
    let (topic, schema) = (new_name("orders"), record("Order", &[("a", INT)]));
    let mut ours = serde(url, &[]);
    let known = writer(&mut ours, &topic, &schema).await.unwrap();
    assert_eq!(known.schema, schema);
    assert!(Arc::ptr_eq(
        &known,
        &writer(&mut ours, &topic, &schema).await.unwrap()
    ));
    // The same text at another address has the same id.
    let again = record("Order", &[("a", INT)]);
    assert_eq!(writer(&mut ours, &topic, &again).await.unwrap().id, known.id);

    let mut theirs = serde(url, &[]);
    let payload = reader(&mut theirs, &topic, &[], &message(&ours, &known))
        .await
        .unwrap();
    assert_eq!(&payload.bytes[..], b"payload");
    assert_eq!(payload.schema.schema, schema);
    assert_eq!((payload.schema.id, payload.schema.version), (known.id, Some(1)));
    // Under another subject the schema has no version, but the message is still readable.
    let payload = reader(&mut theirs, &new_name("copy"), &[], &message(&ours, &known))
        .await
        .unwrap();
    assert_eq!((payload.schema.id, payload.schema.version), (known.id, None));
}

#[tokio::test]
async fn schema_references_are_resolved_transitively_deepest_first() {
    let services = registry().await;
    let mut serde = serde(
        services.schema_registry_url(),
        &[(
            "value.subject.name.strategy",
            "io.confluent.kafka.serializers.subject.TopicNameStrategy",
        )],
    );
    let topic = new_name("refers");
    let mut references = Vec::new();
    let mut last = None;
    for (name, field) in [("Inner", INT), ("Middle", r#""Inner""#), ("Outer", r#""Middle""#)] {
        let schema = Arc::new(SchemaText {
            references: references.clone(),
            ..(*record(name, &[("a", field)])).clone()
        });
        let topic = format!("{topic}_{name}");
        let known = writer(&mut serde, &topic, &schema).await.unwrap();
        references = vec![Reference {
            name: name.to_owned(),
            subject: format!("{topic}-value"),
            version: 1,
        }];
        last = Some((topic, known));
    }
    let (topic, known) = last.unwrap();
    let mut reading = serde_of(services.schema_registry_url());
    let bytes = message(&serde, &known);
    let payload = reader(&mut reading, &topic, &[], &bytes).await.unwrap();
    let names: Vec<&str> = payload
        .schema
        .referenced
        .iter()
        .map(|(name, _)| name.as_str())
        .collect();
    assert_eq!(names, ["Inner", "Middle"]);
    assert_eq!(payload.schema.referenced, known.referenced);
}

fn serde_of(url: &str) -> towpath_schema_registry::RegistrySerde {
    serde(url, &[])
}

#[tokio::test]
async fn incompatible_schema_error_names_the_subject_and_affects_no_other_schema() {
    let services = registry().await;
    let mut serde = serde_of(services.schema_registry_url());
    let (topic, other) = (new_name("changes"), new_name("other"));
    let first = record("Order", &[("a", INT)]);
    writer(&mut serde, &topic, &first).await.unwrap();

    let changed = record("Order", &[("a", TEXT)]);
    for (topic, schema) in [(&topic, &changed), (&other, &first)] {
        let (kind, _) = kind_and_message(serde.writer_schema(topic, None, schema));
        assert_eq!(kind, ErrorKind::Retriable);
    }
    serde.lookup().unwrap().await.unwrap();
    let (kind, message) = kind_and_message(serde.writer_schema(&topic, None, &changed));
    assert_eq!(kind, ErrorKind::Config);
    let begin = format!("Error registering Avro schema under subject \"{topic}-value\": ");
    assert!(
        message.starts_with(&begin) && message.ends_with("error code: 409"),
        "{message}"
    );
    serde.writer_schema(&other, None, &first).unwrap();
    serde.writer_schema(&topic, None, &first).unwrap();

    // Follow the advice, and restart.
    let (url, level) = (services.schema_registry_url(), message.split('`').nth(1).unwrap());
    let request = towpath_testkit::http::client().put(format!("{url}/config/{topic}-value"));
    let request = request
        .header("content-type", "application/json")
        .body(serde_json::json!({"compatibility": level}).to_string());
    request.send().await.unwrap().error_for_status().unwrap();
    writer(&mut serde_of(url), &topic, &changed).await.unwrap();
}

#[tokio::test]
async fn use_latest_version_writes_with_the_latest_schema_if_compatible() {
    let services = registry().await;
    let url = services.schema_registry_url();
    let topic = new_name("latest");
    let short = record("Order", &[("a", INT)]);
    let long = Arc::new(SchemaText::new(
        short.schema_type,
        short
            .text
            .replace("]}", r#",{"name":"b","type":"int","default":0}]}"#),
    ));
    let mut first = serde_of(url);
    let old = writer(&mut first, &topic, &short).await.unwrap();
    let new = writer(&mut first, &topic, &long).await.unwrap();

    let off = ("auto.register.schemas", "false");
    let latest = ("use.latest.version", "true");
    let mut strict = serde(url, &[off, latest]);
    let (kind, message) = kind_and_message(writer(&mut strict, &topic, &short).await);
    assert_eq!(kind, ErrorKind::Config);
    assert!(
        message.contains("latest.compatibility.strict=false") && message.ends_with("it has a field more"),
        "{message}"
    );
    let mut lenient = serde(url, &[off, latest, ("latest.compatibility.strict", "false")]);
    let known = writer(&mut lenient, &topic, &short).await.unwrap();
    assert_eq!((known.id, &known.schema), (new.id, &long));
    // A message written with the old schema is read as the latest one.
    let bytes = self::message(&first, &old);
    let payload = reader(&mut lenient, &topic, &[], &bytes).await.unwrap();
    assert_eq!(payload.schema.id, old.id);
    assert_eq!(payload.reader.unwrap().id, new.id);

    let mut unknown = serde(url, &[off]);
    let never = record("Never", &[]);
    let (kind, message) = kind_and_message(writer(&mut unknown, &topic, &never).await);
    assert_eq!(kind, ErrorKind::Config);
    assert!(message.ends_with("error code: 40403"), "{message}");
}

#[tokio::test]
async fn registry_outage_is_retriable_and_cached_schemas_still_work() {
    let services = registry().await;
    let url = services.schema_registry_url();
    let (server, path) = url
        .strip_prefix("http://")
        .and_then(|url| url.split_once('/'))
        .unwrap();
    let link = Link::to(server, &services).await.unwrap();
    let mut serde = serde_of(&format!("http://{}/{path}", link.address));
    let topic = new_name("cut");
    let (before, during) = (record("Before", &[]), record("During", &[]));
    writer(&mut serde, &topic, &before).await.unwrap();

    link.cut().await.unwrap();
    serde.writer_schema(&topic, None, &before).unwrap();
    let other = new_name("cut");
    let (kind, message) = kind_and_message(writer(&mut serde, &other, &during).await);
    assert_eq!(kind, ErrorKind::Retriable);
    assert!(message.contains(&link.address), "{message}");

    link.restore().await.unwrap();
    writer(&mut serde, &other, &during).await.unwrap();
}
