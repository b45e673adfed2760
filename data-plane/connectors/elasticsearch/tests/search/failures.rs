//! Tests for records that the search engine rejects, and for the offsets that can be committed afterwards.

use serde_json::json;
use towpath_connect::error::Chain;
use towpath_connect::{ErrorKind, SinkRecord, Value};

use crate::harness::{AIVEN, Search, Sink, numbered, object, on_both_engines, place, record};

on_both_engines![
    malformed_document_fails_the_task_without_leaking_its_value,
    malformed_document_is_reported_even_when_it_fails_the_task,
    a_record_that_cannot_be_converted_fails_or_is_dropped,
    schemaless_value_fails_when_schema_ignore_is_false,
    tombstone_fails_the_task_unless_null_values_are_ignored,
    write_blocked_index_fails_the_task,
    full_disk_is_reported_and_writes_are_retried,
    unsent_records_of_a_revoked_partition_are_dropped,
    aiven_version_conflict_fails_the_task_unless_set_to_ignore,
    record_is_written_after_an_external_edit_of_its_document,
    version_conflicts_from_a_recreated_topic_are_reported,
    redelivered_records_are_not_reported_as_version_conflicts,
    topic_with_an_invalid_index_name_is_skipped_only_with_topics_regex,
    synchronous_flush_waits_until_all_records_are_written,
];

/// Builds ten records. The fifth does not match the mapping inferred from the first.
fn one_malformed(topic: &str) -> Vec<SinkRecord> {
    let mut records = numbered(topic, 0..10);
    records[4].record.value = object(&[("n", "tell-nobody".into())]);
    records
}

async fn malformed_document_fails_the_task_without_leaking_its_value(search: Search) {
    let mut sink = Sink::start(&search.config(&[])).await;
    let error = sink.put_fails(&one_malformed(&search.index)).await;
    let text = Chain(&error).to_string();
    assert_eq!(error.kind(), ErrorKind::External);
    // Elasticsearch 9 has another name for the error, and adds its line and column.
    let kinds = ["mapper_parsing_exception: ", "document_parsing_exception: [1:"];
    assert!(kinds.iter().any(|kind| text.contains(kind)), "{text}");
    assert!(
        text.contains("failed to parse field [n] of type [long]"),
        "{text}"
    );
    assert!(text.contains("offset 4"), "{text}");
    assert!(!text.contains("tell-nobody") && !text.contains("k4"), "{text}");
    let committable = sink.commit().await;
    assert!(
        committable.values().all(|next| *next <= 4),
        "nothing beyond the failure: {committable:?}"
    );
}

#[tokio::test]
async fn malformed_document_is_skipped_with_warn_or_ignore() {
    for behavior in ["warn", "IGNORE"] {
        let search = Search::shared("malformed-out").await;
        let mut sink = Sink::start(&search.config(&[("behavior.on.malformed.documents", behavior)])).await;
        let mut records = one_malformed(&search.index);
        // This value is not a JSON object, so sending it would fail the whole bulk.
        records[6].record.value = "plain text".into();
        sink.put(&records).await.unwrap();
        sink.finish().await.unwrap();
        assert_eq!(
            search.ids().await,
            ["k0", "k1", "k2", "k3", "k5", "k7", "k8", "k9"]
        );
        let mut reported = sink.reported();
        reported.sort();
        let [(4, true, refused), (6, true, impossible)] = &reported[..] else {
            panic!("each is reported: {reported:?}")
        };
        assert!(
            refused.contains("failed to parse field [n] of type [long]"),
            "{refused}"
        );
        assert!(impossible.contains("cannot be a document"), "{impossible}");
    }
}

async fn malformed_document_is_reported_even_when_it_fails_the_task(search: Search) {
    let mut sink = Sink::start(&search.config(&[("errors.tolerance", "all")])).await;
    let error = sink.put_fails(&one_malformed(&search.index)).await;
    assert!(error.to_string().contains("offset 4"), "{error}");
    let reported = sink.reported();
    assert!(matches!(&reported[..], [(4, false, _)]), "{reported:?}");
}

async fn a_record_that_cannot_be_converted_fails_or_is_dropped(search: Search) {
    let topic = &search.index;
    let mut records = numbered(topic, 0..3);
    records[1].record.key = Value::Float64(1.5);
    let mut sink = Sink::start(&search.config(&[])).await;
    let error = sink.put(&records).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Data);
    assert!(
        Chain(&error)
            .to_string()
            .contains("the record's key is a FLOAT64")
    );
    let mut sink = Sink::start(&search.config(&[("drop.invalid.message", "true")])).await;
    sink.put(&records).await.unwrap();
    sink.finish().await.unwrap();
    assert_eq!(search.ids().await, ["k0", "k2"]);
}

async fn schemaless_value_fails_when_schema_ignore_is_false(search: Search) {
    let mut sink = Sink::start(&search.config(&[("schema.ignore", "false")])).await;
    let error = sink.put(&numbered(&search.index, 0..3)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config);
    let text = Chain(&error).to_string();
    assert!(text.contains("set `schema.ignore` to `true`"), "{text}");
}

async fn tombstone_fails_the_task_unless_null_values_are_ignored(search: Search) {
    let topic = &search.index;
    let tombstone = [record(topic, 0, "k".into(), Value::Null)];
    let error = Sink::start(&search.config(&[]))
        .await
        .put(&tombstone)
        .await
        .unwrap_err();
    assert!(
        Chain(&error).to_string().contains("`behavior.on.null.values`"),
        "{error}"
    );
    let mut sink = Sink::start(&search.config(&[("behavior.on.null.values", "IGNORE")])).await;
    sink.put(&tombstone).await.unwrap();
    sink.finish().await.unwrap();
    assert_eq!(search.count().await, 0);
}

async fn write_blocked_index_fails_the_task(search: Search) {
    let settings = json!({ "settings": { "index.blocks.write": true } });
    search
        .request("PUT", &format!("/{}", search.index), Some(settings))
        .await;
    let mut sink = Sink::start(&search.config(&[("behavior.on.malformed.documents", "ignore")])).await;
    let error = sink.put_fails(&numbered(&search.index, 0..3)).await;
    let text = Chain(&error).to_string();
    assert!(text.contains("index write (api)"), "the reason is told: {text}");
}

async fn full_disk_is_reported_and_writes_are_retried(search: Search) {
    let topic = &search.index;
    search.request("PUT", &format!("/{topic}"), None).await;
    search.block(true).await;
    let keys = [
        ("max.retries", "0"),
        ("retry.backoff.ms", "10"),
        ("max.buffered.bytes", "1000"),
    ];
    let mut sink = Sink::start(&search.config(&keys)).await;
    sink.put(&numbered(topic, 0..100)).await.unwrap();
    let told = sink.waits_for().await;
    assert!(
        told.contains("disk usage exceeded flood-stage watermark"),
        "{told}"
    );
    let error = sink.task.put(&numbered(topic, 100..101)).await.unwrap_err();
    let text = Chain(&error).to_string();
    assert_eq!(error.kind(), ErrorKind::Retriable);
    assert!(
        text.contains("`max.buffered.bytes` is 1000") && text.contains("disk usage"),
        "{text}"
    );
    let committable = sink.commit().await;
    assert_eq!(
        committable.values().copied().collect::<Vec<_>>(),
        [0],
        "nothing is written yet"
    );
    search.block(false).await;
    sink.finish().await.unwrap();
    assert_eq!(search.count().await, 100);
}

#[tokio::test]
async fn blocked_partition_does_not_delay_commits_of_other_partitions() {
    let blocked = Search::shared("prefix-blocked").await;
    let free = Search::at(&blocked.url, "prefix-free");
    blocked.request("PUT", &format!("/{}", blocked.index), None).await;
    blocked.block(true).await;
    let mut sink = Sink::start(&blocked.config(&[("max.retries", "1000"), ("retry.backoff.ms", "50")])).await;
    let (stuck, fine) = (numbered(&blocked.index, 0..10), numbered(&free.index, 0..10));
    sink.put(&stuck).await.unwrap();
    sink.put(&fine).await.unwrap();
    sink.commits(&place(&fine[0]), 10).await;
    assert_eq!(sink.commit().await[&place(&stuck[0])], 0);
    blocked.block(false).await;
    sink.finish().await.unwrap();
}

async fn unsent_records_of_a_revoked_partition_are_dropped(search: Search) {
    let topic = &search.index;
    search.request("PUT", &format!("/{topic}"), None).await;
    search.block(true).await;
    let mut sink = Sink::start(&search.config(&[("max.retries", "1000"), ("retry.backoff.ms", "10")])).await;
    let records = numbered(topic, 0..5);
    sink.put(&records).await.unwrap();
    sink.task.close(&[place(&records[0])]).await;
    sink.delivered.clear();
    search.block(false).await;
    let other = Search::at(&search.url, "closed-other");
    sink.put(&numbered(&other.index, 0..5)).await.unwrap();
    sink.finish().await.unwrap();
    assert_eq!(search.count().await, 0, "another task writes these");
}

async fn aiven_version_conflict_fails_the_task_unless_set_to_ignore(search: Search) {
    let topic = &search.index;
    let version = |offset| record(topic, offset, "k".into(), object(&[("at", Value::Int64(offset))]));
    let mut sink = Sink::of_class(AIVEN, &search.config(&[])).await;
    sink.put(&[version(9)]).await.unwrap();
    sink.finish().await.unwrap();
    sink.put(&[version(9)]).await.unwrap();
    sink.finish()
        .await
        .expect("the very record, once more, is no conflict");
    let error = sink.put_fails(&[version(5)]).await;
    let text = Chain(&error).to_string();
    assert!(
        text.contains("version 9 of the document exists")
            && text.contains("`behavior.on.version.conflict`")
            && text.contains("first read it, set `index.write.method` to `upsert`"),
        "{text}"
    );
    let mut sink = Sink::of_class(
        AIVEN,
        &search.config(&[("behavior.on.version.conflict", "ignore")]),
    )
    .await;
    sink.put(&[version(5)]).await.unwrap();
    sink.finish().await.unwrap();
    assert_eq!(search.document("k").await, json!({ "at": 9 }));
}

async fn record_is_written_after_an_external_edit_of_its_document(search: Search) {
    let topic = &search.index;
    let version = |offset| record(topic, offset, "k".into(), object(&[("at", Value::Int64(offset))]));
    let mut sink = Sink::start(&search.config(&WARNS)).await;
    sink.put(&[version(0)]).await.unwrap();
    sink.finish().await.unwrap();
    // Each manual edit increments the document's version, here to the next record's offset.
    let deleted = search.request("DELETE", &format!("/{topic}/_doc/k"), None).await;
    assert_eq!(deleted["_version"], json!(1), "{deleted}");
    sink.put(&[version(1)]).await.unwrap();
    sink.finish().await.unwrap();
    assert_eq!(search.document("k").await, json!({ "at": 1 }));
    let change = json!({ "doc": { "by": "hand" } });
    let changed = search
        .request("POST", &format!("/{topic}/_update/k"), Some(change))
        .await;
    assert_eq!(changed["_version"], json!(2), "{changed}");
    sink.put(&[record(topic, 2, "k".into(), Value::Null)])
        .await
        .unwrap();
    sink.finish().await.unwrap();
    assert_eq!(search.document("k").await, json!(null));
    assert_eq!(sink.reported(), []);
    sink.put(&[version(1)]).await.unwrap();
    sink.finish().await.unwrap();
    assert_eq!(
        search.document("k").await,
        json!(null),
        "an older record brings nothing back"
    );
}

/// Applies deletes, and reports version conflicts instead of failing.
const WARNS: [(&str, &str); 2] = [
    ("behavior.on.null.values", "delete"),
    ("behavior.on.version.conflict", "warn"),
];

async fn version_conflicts_from_a_recreated_topic_are_reported(search: Search) {
    let topic = &search.index;
    let of =
        |offset, key: &str, text: &str| record(topic, offset, key.into(), object(&[("is", text.into())]));
    let mut sink = Sink::start(&search.config(&[("behavior.on.null.values", "delete")])).await;
    sink.put(&[
        of(0, "a", "old"),
        of(7, "b", "old"),
        of(8, "c", "old"),
        of(9, "d", "old"),
    ])
    .await
    .unwrap();
    sink.finish().await.unwrap();
    // Simulate a recreated topic: the name is the same, but offsets restart at 0.
    let mut sink = Sink::start(&search.config(&WARNS)).await;
    let deletion = record(topic, 2, "c".into(), Value::Null);
    sink.put(&[of(0, "a", "new"), of(1, "b", "new"), deletion, of(10, "d", "new")])
        .await
        .unwrap();
    sink.finish().await.unwrap();
    let mut reported = sink.reported();
    reported.sort();
    let dropped: Vec<i64> = reported.iter().map(|(offset, ..)| *offset).collect();
    assert_eq!(dropped, [1, 2], "{reported:?}");
    assert!(
        reported
            .iter()
            .all(|(_, _, error)| error.contains("an earlier topic of this name")),
        "{reported:?}"
    );
    for written in ["a", "d"] {
        assert_eq!(search.document(written).await, json!({ "is": "new" }));
    }
}

async fn redelivered_records_are_not_reported_as_version_conflicts(search: Search) {
    let topic = &search.index;
    let update = |n: i64| {
        record(
            topic,
            n,
            Value::string(format!("k{}", n % 40)),
            object(&[("n", Value::Int64(n))]),
        )
    };
    let updates: Vec<SinkRecord> = (0..400).map(update).collect();
    for _ in 0..2 {
        let mut sink = Sink::of_class(AIVEN, &search.config(&[("batch.size", "10")])).await;
        for batch in updates.chunks(30) {
            sink.put(batch).await.unwrap();
        }
        sink.finish().await.unwrap();
        assert_eq!(sink.reported(), []);
    }
    assert_eq!(search.document("k7").await, json!({ "n": 367 }));
}

async fn topic_with_an_invalid_index_name_is_skipped_only_with_topics_regex(search: Search) {
    let records = [numbered("__x", 0..2), numbered(&search.index, 0..2)].concat();
    let mut sink = Sink::start(&search.config(&[])).await;
    let error = sink.put(&records).await.unwrap_err();
    let text = Chain(&error).to_string();
    assert!(
        text.contains("must not start with '_'") && text.contains("`topic.index.map`"),
        "{text}"
    );
    let mut config = search.config(&[("topics.regex", ".*")]);
    config.remove("topics");
    let mut sink = Sink::start(&config).await;
    sink.put(&records).await.unwrap();
    sink.finish().await.unwrap();
    assert_eq!(search.ids().await, ["k0", "k1"]);
    let reported = sink.reported();
    assert!(
        reported.len() == 2 && reported.iter().all(|(_, left_out, _)| *left_out),
        "{reported:?}"
    );
}

async fn synchronous_flush_waits_until_all_records_are_written(search: Search) {
    let config = search.config(&[("flush.synchronously", "true"), ("linger.ms", "60000")]);
    let mut sink = Sink::start(&config).await;
    sink.put(&numbered(&search.index, 0..100)).await.unwrap();
    assert_eq!(sink.commit().await, sink.delivered);
    assert_eq!(search.count().await, 100);
}
