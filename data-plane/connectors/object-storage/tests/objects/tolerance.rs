//! Tests that `errors.tolerance=all` skips a bad record, but not a configuration error that affects every record.

use serde_json::json;
use towpath_testkit::conformance;

use crate::harness::{STORES, Sink, records, schemaless};

const BY_TIME: &str = "partitioner.class=DailyPartitioner timezone=UTC timestamp.extractor=RecordField";

#[tokio::test]
async fn format_partitioner_and_bucket_misconfiguration_is_never_tolerated() {
    let maps = schemaless(&json!([{"n": 0}, {"n": 1}]));
    let schema = |name| json!({"type": "struct", "fields": [{"field": name, "type": "double"}]});
    let structs = records(&schema("n"), &json!([{"n": 0.5}]));
    let bad_name = records(&schema("n n"), &json!([{"n n": 0.5}]));
    let texts = records(&json!({"type": "string"}), &json!(["{\"timestamp\": 1}"]));
    for (keys, records) in [
        ("format.class=ParquetFormat", &maps),
        ("format.class=ByteArrayFormat", &maps),
        ("format.class=AvroFormat", &bad_name),
        (BY_TIME, &structs),
        (BY_TIME, &texts),
        (
            "partitioner.class=FieldPartitioner partition.field.name=n",
            &structs,
        ),
        ("behavior.on.null.values=fail", &schemaless(&json!([null]))),
        ("s3.bucket.name=missing", &maps),
        ("aws.secret.access.key=wrong", &maps),
    ] {
        let sink = Sink::s3(keys).await;
        // Check that the sink starts, because the conformance suite would also accept a failure to start.
        sink.start().await;
        conformance::broken_pipeline(&sink.plugin(), &sink.config, records)
            .await
            .expect(keys);
    }
    let aiven = Sink::aiven(
        "{{topic}}-{{partition}}-{{start_offset}}",
        "format.output.type=csv",
    )
    .await;
    conformance::broken_pipeline(&aiven.plugin(), &aiven.config, &maps)
        .await
        .unwrap();
}

#[tokio::test]
async fn key_format_misconfiguration_is_never_tolerated() {
    let mut records = schemaless(&json!([0]));
    records[0].record.key = "k".into();
    let sink = Sink::s3("store.kafka.keys=true keys.format.class=ParquetFormat").await;
    conformance::broken_pipeline(&sink.plugin(), &sink.config, &records)
        .await
        .unwrap();
}

#[tokio::test]
async fn unparsable_timestamp_is_a_bad_record() {
    let records = schemaless(&json!([{"timestamp": 1}, {"timestamp": "soon"}, {"timestamp": 2}]));
    for store in STORES {
        let sink = Sink::new(store, BY_TIME).await;
        conformance::bad_record(&sink.plugin(), &sink.config, &records, 1)
            .await
            .unwrap();
    }
}
