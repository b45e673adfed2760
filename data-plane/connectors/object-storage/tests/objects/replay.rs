//! Tests that replaying records creates no duplicates, even with clock-based rotation.

use std::ops::Range;
use std::time::Duration;

use http::Method;
use serde_json::{Value as Json, json};
use towpath_connect::{ErrorKind, SinkRecord};
use towpath_testkit::conformance::SinkRun;
use towpath_testkit::objects::Store;

use crate::harness::{FIRST, SMALL_PARTS, Sink, large_records, record, schemaless};
use crate::relay::{Action, Relay};

/// The period of [`SCHEDULE`].
const PERIOD: Duration = Duration::from_millis(50);
const SCHEDULE: &str = "flush.size=999 rotate.schedule.interval.ms=50 timezone=UTC";
const BY_FIELD: &str = "partitioner.class=FieldPartitioner partition.field.name=to";

/// Builds records spread over three directories. The first record's directory does not sort first.
fn numbered(offsets: Range<i64>) -> Vec<SinkRecord> {
    let numbered = |n| record(&Json::Null, &json!({"n": n, "to": (n + 2) % 3}), n);
    offsets.map(numbered).collect()
}

async fn stored_numbers(sink: &Sink) -> Vec<i64> {
    let objects = sink.directory.read(Some("n")).await.unwrap();
    let rows = objects
        .values()
        .flat_map(|object| object["rows"].as_array().unwrap());
    let mut numbers: Vec<i64> = rows.map(|n| n.as_i64().unwrap()).collect();
    numbers.sort_unstable();
    numbers
}

async fn committed(run: &mut SinkRun) -> Vec<i64> {
    run.commit().await.unwrap().into_values().collect()
}

#[tokio::test]
async fn lost_upload_response_creates_no_duplicate_object() {
    for (store, count, retries) in [
        (Store::S3, 1, 0),
        (Store::S3, 1, 3),
        (Store::S3, 55, 0),
        (Store::Azure, 1, 3),
    ] {
        let keys = format!("{SCHEDULE} {SMALL_PARTS} s3.part.retries={retries}");
        let mut sink = Sink::new(store, &keys).await;
        let relay = Relay::before(&mut sink);
        let mut is_lost = false;
        relay.follow(move |request| {
            let query = request.uri.query().unwrap_or_default();
            let is_last = (request.method == Method::PUT && query.is_empty())
                || (request.method == Method::POST && query.contains("uploadId"));
            if is_last && !std::mem::replace(&mut is_lost, true) {
                Action::LoseAnswer
            } else {
                Action::Forward
            }
        });
        sink.deliver(&large_records(count)).await;
        let expected = json!({format!("{FIRST}.json"): Json::from_iter(0..count)});
        assert_eq!(sink.rows(Some("n")).await, expected);
    }
}

#[tokio::test]
async fn replayed_records_reuse_the_stored_batch_boundaries() {
    let template = "{{topic}}-{{partition}}-{{start_offset}}.json.gz";
    let sinks = [
        Sink::s3(SCHEDULE).await.with(BY_FIELD),
        Sink::new(Store::Azure, SCHEDULE).await.with(BY_FIELD),
        Sink::aiven(template, "format.output.type=jsonl format.output.envelope=false").await,
    ];
    for sink in sinks {
        for offsets in [0..7, 7..8, 8..12] {
            sink.deliver(&numbered(offsets)).await;
        }
        // After an offset reset the records arrive in different batches, and the rotation deadline falls inside a
        // stored batch.
        let mut run = sink.start().await;
        run.put(&numbered(0..4)).await.unwrap();
        tokio::time::sleep(PERIOD).await;
        run.put(&[]).await.unwrap();
        assert_eq!(committed(&mut run).await, [0]);
        run.put(&numbered(4..15)).await.unwrap();
        run.flush().await.unwrap();
        assert_eq!(stored_numbers(&sink).await, Vec::from_iter(0..15));
    }
}

#[tokio::test]
async fn restarts_complete_a_partly_stored_batch() {
    let mut sink = Sink::s3(SCHEDULE).await.with(BY_FIELD);
    let relay = Relay::before(&mut sink);
    relay.follow(
        |request| match request.uri.path().replace("%3D", "=").contains("to=1") {
            true => Action::Refuse(403, "AccessDenied"),
            false => Action::Forward,
        },
    );
    for end in [6, 9] {
        let mut run = sink.start().await;
        run.put(&numbered(0..end)).await.unwrap();
        run.flush().await.unwrap_err();
    }
    assert_eq!(stored_numbers(&sink).await, [0, 1, 3, 4]);
    relay.follow(|_| Action::Forward);
    sink.deliver(&numbered(0..12)).await;
    assert_eq!(stored_numbers(&sink).await, Vec::from_iter(0..12));
}

#[tokio::test]
async fn final_commit_completes_the_batch_in_progress() {
    let mut sink = Sink::s3(SCHEDULE).await.with(BY_FIELD).with("flush.size=3");
    let relay = Relay::before(&mut sink);
    relay.follow(|_| Action::Delay(Duration::from_millis(600)));
    let mut run = sink.start().await;
    run.put(&numbered(0..6)).await.unwrap();
    assert_eq!(committed(&mut run).await, [3]);
    assert_eq!(stored_numbers(&sink).await, [0, 1, 2]);
}

#[tokio::test]
async fn put_is_retriable_while_existing_objects_cannot_be_checked() {
    let mut sink = Sink::s3(SCHEDULE).await.with("s3.part.retries=0");
    let relay = Relay::before(&mut sink);
    sink.deliver(&numbered(0..3)).await;
    relay.follow(|_| Action::Refuse(503, "SlowDown"));
    let mut run = sink.start().await;
    run.put(&numbered(0..5)).await.unwrap();
    let error = run.task.put(&numbered(5..7)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Retriable);
    assert_eq!(committed(&mut run).await, [0]);
    relay.follow(|_| Action::Forward);
    run.put(&numbered(5..7)).await.unwrap();
    run.flush().await.unwrap();
    assert_eq!(stored_numbers(&sink).await, Vec::from_iter(0..7));
}

#[tokio::test]
async fn different_records_at_reused_offsets_are_stored_once_with_a_suffix() {
    let sink = Sink::s3(SCHEDULE).await;
    for rows in [
        json!([0, 1]),
        json!([0, 2]),
        json!([3]),
        json!([3]),
        json!([0, 2]),
    ] {
        sink.deliver(&schemaless(&rows)).await;
    }
    let expected = json!({
        format!("{FIRST}.json"): [0, 1], format!("{FIRST}_1.json"): [0, 2], format!("{FIRST}_2.json"): [3],
    });
    assert_eq!(sink.rows(None).await, expected);
}

#[tokio::test]
async fn replayed_batch_stops_waiting_for_missing_records_after_a_timeout() {
    let sink = Sink::s3(SCHEDULE).await;
    sink.deliver(&numbered(0..3)).await;
    let mut run = sink.start().await;
    run.put(&numbered(0..2)).await.unwrap();
    skip_time(Duration::from_secs(60)).await;
    run.flush().await.unwrap();
    assert_eq!(
        sink.rows(Some("n")).await[format!("{FIRST}_1.json")],
        json!([0, 1])
    );
}

#[tokio::test]
async fn sink_with_write_only_access_does_not_overwrite_objects() {
    let mut sink = Sink::s3(SCHEDULE).await;
    let relay = Relay::before(&mut sink);
    relay.follow(|request| match request.method {
        Method::HEAD => Action::Refuse(403, "AccessDenied"),
        _ => Action::Forward,
    });
    sink.deliver(&schemaless(&json!([0]))).await;
    sink.deliver(&schemaless(&json!([1]))).await;
    let expected = json!({format!("{FIRST}.json"): [0], format!("{FIRST}_1.json"): [1]});
    assert_eq!(sink.rows(None).await, expected);
}

/// The stamp format must stay stable across versions. The checksums are zlib's CRC-32 of the length-prefixed rows.
#[tokio::test]
async fn object_metadata_stamp_format_is_stable() {
    let mut sink = Sink::s3(SCHEDULE).await;
    let relay = Relay::before(&mut sink);
    sink.deliver(&schemaless(&json!([7, 42]))).await;
    let upload = relay.take_requests().pop().unwrap();
    assert_eq!(
        upload.headers["x-amz-meta-towpath"],
        "v1:1:1:2:11:43ff7ba2:f9f8f68c"
    );
}

/// Advances the task's timers. No request may be in flight.
async fn skip_time(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}
