//! Tests that errors affecting every record have the kind `Config`, so that `errors.tolerance` does not skip them.

use std::sync::Arc;

use bytes::Bytes;
use towpath_connect::ErrorKind;
use towpath_schema_registry::testing::{new_topic, register};
use towpath_schema_registry::{SchemaText, SchemaType};
use towpath_testkit::{Service, Services};

use crate::harness::{kind_and_message, reader, record, serde, writer};
use crate::mock;
use crate::mocked::STRATEGY;

const LATEST: (&str, &str) = ("use.latest.version", "true");
const NO_REGISTERING: (&str, &str) = ("auto.register.schemas", "false");

fn message(id: i32) -> Bytes {
    [&[0], &id.to_be_bytes()[..]].concat().into()
}

#[tokio::test]
async fn unresolvable_writer_schema_is_a_config_error() {
    let services = Services::require(&[Service::Apicurio]).await.unwrap();
    let by_record = ("value.subject.name.strategy", "RecordNameStrategy");
    let schema = Arc::new(SchemaText::new(SchemaType::Avro, r#""string""#));
    for config in [
        &[NO_REGISTERING][..],
        &[NO_REGISTERING, LATEST],
        &[NO_REGISTERING, ("use.schema.id", "987654")],
        &[by_record],
    ] {
        let mut serde = serde(services.schema_registry_url(), config);
        let (kind, message) = kind_and_message(writer(&mut serde, &new_topic("missing"), &schema).await);
        assert_eq!(kind, ErrorKind::Config, "{config:?}: {message}");
    }
}

#[tokio::test]
async fn registering_in_a_read_only_registry_is_a_config_error() {
    let mock = mock::start(|_| {
        (
            422,
            r#"{"error_code":42205,"message":"Subject is in read-only mode"}"#,
        )
    });
    let (kind, _) =
        kind_and_message(writer(&mut serde(&mock.url, &[STRATEGY]), "t", &record("A", &[])).await);
    assert_eq!(kind, ErrorKind::Config);
}

#[tokio::test]
async fn wrong_schema_type_is_a_config_error_only_in_the_topics_own_subject() {
    let services = Services::require(&[Service::Apicurio]).await.unwrap();
    let url = services.schema_registry_url();
    let topic = new_topic("json");
    let schema = SchemaText::new(
        SchemaType::Json,
        r#"{"type":"object","properties":{"a":{"type":"string"}}}"#,
    );
    let bytes = message(register(url, &topic, schema).await.unwrap());
    for (topic, expected) in [(topic, ErrorKind::Config), (new_topic("avro"), ErrorKind::Data)] {
        let (kind, message) = kind_and_message(reader(&mut serde(url, &[]), &topic, &[], &bytes).await);
        assert_eq!(kind, expected, "{message}");
        assert!(message.contains("the schema is of type JSON"), "{message}");
    }
}

#[tokio::test]
async fn use_latest_version_fails_a_sink_whose_subject_is_missing() {
    let services = Services::require(&[Service::Apicurio]).await.unwrap();
    let url = services.schema_registry_url();
    let id = register(url, &new_topic("original"), (*record("A", &[])).clone()).await;
    let mut serde = serde(url, &[LATEST]);
    let (kind, _) =
        kind_and_message(reader(&mut serde, &new_topic("copy"), &[], &message(id.unwrap())).await);
    assert_eq!(kind, ErrorKind::Config);
}

#[tokio::test]
async fn read_that_needs_a_migration_rule_is_a_config_error() {
    // Each schema's ID equals its version. Version 2 has a rule for migrating from version 1, and version 3 is the
    // latest.
    let mock = mock::start(|line| {
        let answer = match line.split('?').next().unwrap().rsplit('/').next() {
            Some("1") => r#"{"id":1,"version":1,"subject":"t-value","schema":"\"int\""}"#,
            Some("2") => {
                r#"{"id":2,"version":2,"subject":"t-value","schema":"\"long\"","ruleSet":{"migrationRules":
                    [{"name":"to-cents","mode":"UPGRADE"}]}}"#
            }
            _ => {
                r#"{"id":3,"version":3,"subject":"t-value","schema":"\"double\"","ruleSet":{"migrationRules":
                    [{"name":"back","mode":"DOWNGRADE"},{"name":"off","mode":"UPGRADE","disabled":true}]}}"#
            }
        };
        (200, answer)
    });
    let mut latest = serde(&mock.url, &[STRATEGY, LATEST]);
    let (kind, text) = kind_and_message(reader(&mut latest, "t", &[], &message(1)).await);
    assert_eq!(kind, ErrorKind::Config);
    assert!(text.contains("migration rule \"to-cents\""), "{text}");

    let later = reader(&mut latest, "t", &[], &message(2)).await.unwrap();
    assert_eq!(later.reader.unwrap().id, 3);
    let as_written = reader(&mut serde(&mock.url, &[STRATEGY]), "t", &[], &message(1)).await;
    assert_eq!(as_written.unwrap().schema.id, 1);
}
