//! Which object a record goes to: partitioners and rotation.

use serde_json::json;
use towpath_connect::{SinkRecord, TimestampType, Value};

use crate::harness::{STORES, Sink, schemaless};

#[tokio::test]
async fn field_partitioner_escapes_slashes_and_reports_invalid_fields() {
    let values = json!([
        {"n": 0, "to": {"city": "/../é% ?#"}}, {"n": 1, "to": null}, {"n": 2}, {"n": 3, "to": {"city": "x".repeat(300)}},
        null, {"n": 5, "to": {"city": null}},
    ]);
    let keys = "flush.size=3 partitioner.class=FieldPartitioner partition.field.name=to.city errors.tolerance=all \
                errors.log.enable=true behavior.on.null.values=ignore";
    for store in STORES {
        let sink = Sink::new(store, keys).await;
        assert_eq!(sink.deliver(&schemaless(&values)).await, [2, 3, 4]);
        let expected = json!({
            "t/to.city=%2F..%2Fé%25 ?#/t+0+0000000000.json": [0],
            "t/to.city=null/t+0+0000000001.json": [1, 5],
        });
        assert_eq!(sink.rows(Some("n")).await, expected);
    }
}

#[tokio::test]
async fn record_time_drives_local_time_partitioning_and_rotation() {
    let keys = "flush.size=9 partitioner.class=TimeBasedPartitioner partition.duration.ms=21600000 timezone=Asia/Kolkata \
                path.format='day'=YYYY-MM-dd/HH/ timestamp.extractor=RecordField rotate.interval.ms=3600000";
    let values = json!([
        {"n": 0, "timestamp": "2024-12-31T17:00:00Z"}, {"n": 1, "timestamp": "2024-12-31T18:59:59.9+01"},
        {"n": 2, "timestamp": "2024-12-31T18:00"}, {"n": 3, "timestamp": 1_735_669_800_000_i64},
        {"n": 4, "timestamp": "2025-01-02"},
    ]);
    let sink = Sink::s3(keys).await;
    let mut run = sink.start().await;
    run.put(&schemaless(&values)).await.unwrap();
    // Each call uploads at least one object.
    for _ in 0..3 {
        run.put(&[]).await.unwrap();
    }
    let expected = json!({
        "t/day=2024-12-31/18/t+0+0000000000.json": [0, 1],
        "t/day=2024-12-31/18/t+0+0000000002.json": [2],
        "t/day=2025-01-01/00/t+0+0000000003.json": [3],
    });
    assert_eq!(sink.rows(Some("n")).await, expected);
    assert_eq!(Vec::from_iter(run.commit().await.unwrap().into_values()), [4]);
}

#[tokio::test]
async fn zombie_task_scheduled_rotation_does_not_overwrite_an_object() {
    let records = schemaless(&json!([0, 1, 2]));
    for store in [STORES[0], STORES[2]] {
        let sink = Sink::new(
            store,
            "flush.size=9 rotate.schedule.interval.ms=50 timezone=+02:00",
        )
        .await;
        let mut stale = sink.start().await;
        stale.put(&records[..2]).await.unwrap();
        sink.deliver(&records).await;
        stale.flush().await.unwrap();
        let expected = json!({"t/partition=0/t+0+0000000000.json": [0, 1, 2], "t/partition=0/t+0+0000000000_1.json": [0, 1]});
        assert_eq!(sink.rows(None).await, expected);
    }
}

#[tokio::test]
async fn topics_that_a_transform_merges_do_not_overwrite_each_other() {
    let records = ["a", "b"].map(|topic| {
        let mut record = schemaless(&json!([topic])).remove(0).record;
        record.topic = topic.into();
        let mut record = SinkRecord::new(record, 0, 0, TimestampType::CreateTime);
        record.record.topic = "all".into();
        record
    });
    let sink = Sink::s3("flush.size=9 rotate.size.bytes=3").await;
    sink.deliver(&records).await;
    let expected =
        json!({"all/partition=0/a+0+0000000000.json": ["a"], "all/partition=0/b+0+0000000000.json": ["b"]});
    assert_eq!(sink.rows(None).await, expected);
}

#[tokio::test]
async fn aiven_prefix_supports_deprecated_keys_and_its_own_time_zone() {
    let mut sink = Sink::aiven("unused", "timestamp.timezone=UTC+9 timestamp.source=EVENT").await;
    sink.config.remove("aws.s3.bucket.name");
    let prefix = format!(
        "{}/{{{{timestamp:unit=HH}}}}/{{{{utc_date}}}}/",
        sink.directory.name
    );
    let sink = sink.with(&format!(
        "aws_s3_bucket=private aws_s3_prefix={prefix} output_compression=none"
    ));
    let mut records = schemaless(&json!(["a"]));
    records[0].record.timestamp = Some(2 * 3_600_000);
    sink.deliver(&records).await;

    let objects = sink.directory.read(None).await.unwrap();
    let parts: Vec<&str> = objects.keys().flat_map(|name| name.split('/')).collect();
    let ["11", today, "t-0-00000000000000000000"] = parts[..] else {
        panic!("{parts:?}");
    };
    assert!(today.parse::<chrono::NaiveDate>().unwrap() > "2024-01-01".parse().unwrap());
}

#[tokio::test]
async fn tombstone_does_not_trigger_time_partition_rotation() {
    let keys = "flush.size=4 partitioner.class=TimeBasedPartitioner partition.duration.ms=3600000 path.format=HH \
                timezone=UTC timestamp.extractor=Record rotate.interval.ms=86400000 behavior.on.null.values=write \
                store.kafka.keys=true keys.format.class=JsonFormat";
    let mut records = schemaless(&json!([0, null, 2, 3, null, 5, null]));
    for ((record, hour), key) in records.iter_mut().zip([1, 1, 2, 1, 1, 1, 1]).zip(0..) {
        record.record.timestamp = Some(hour * 3_600_000);
        record.record.key = Value::Int32(key);
    }
    let sink = Sink::s3(keys).await;
    sink.deliver(&records).await;
    let expected = json!({
        "t/01/t+0+0000000000.json": [0], "t/01/t+0+0000000000.keys.json": [0],
        "t/tombstone/t+0+0000000001.keys.json": [1],
        "t/02/t+0+0000000002.json": [2], "t/02/t+0+0000000002.keys.json": [2],
        "t/01/t+0+0000000003.json": [3, 5], "t/01/t+0+0000000003.keys.json": [3, 5],
        "t/tombstone/t+0+0000000004.keys.json": [4, 6],
    });
    assert_eq!(sink.rows(None).await, expected);
}
