//! Tests the updates that omit an unchanged large value, and whose rows the target lacks.

use towpath_connect::{ErrorKind, GapState, Schema, SinkRecord, TopicPartition, Type, Value};

use crate::databases::{AnyDatabase, Postgres};
use crate::events::{SourceTable, rows, servers, start};
use crate::sinks::Sink;

const UNCHANGED: &str = "__debezium_unavailable_value";

pub(crate) const MISSING: (&str, GapState) = ("missing-rows", GapState::Detected);
const REPAIRED: (&str, GapState) = ("missing-rows", GapState::Repaired);
const UNTRACKED: (&str, GapState) = ("untracked-missing-rows", GapState::Detected);

/// Returns the cause and the state of each loss that the task reports.
pub(crate) fn gaps(sink: &Sink) -> Vec<(&'static str, GapState)> {
    let findings = sink.task.findings().into_iter();
    let gaps = findings.filter_map(|finding| finding.gaps);
    gaps.map(|gaps| (gaps.cause, gaps.state)).collect()
}

fn source() -> SourceTable {
    SourceTable::new([
        ("views", Schema::required(Type::Int32)),
        ("body", Schema::optional(Type::String)),
    ])
}

fn event(op: &str, id: i32, body: &str) -> SinkRecord {
    source().event(op, id, &[Value::Int32(0), body.into()])
}

fn update(id: i32) -> SinkRecord {
    source().event("u", id, &[Value::Int32(1), UNCHANGED.into()])
}

/// Passes the partition's note to another task, as the runtime does in a rebalance.
fn hand_over(from: &Sink, to: &Sink) {
    let partition = TopicPartition {
        topic: source().topic.into(),
        partition: 0,
    };
    to.context
        .restore_target_note(&partition, from.context.target_note(&partition));
}

#[tokio::test]
async fn replayed_update_of_a_deleted_row_is_a_loss_until_the_delete_is_replayed() {
    let mut events = vec![update(0)];
    events.extend((1..=1500).map(|id| event("c", id, "short")));
    events.push(event("d", 0, ""));

    for db in AnyDatabase::create_all().await {
        let mut killed = start(&db, &[]).await;
        killed.put(&[event("c", 0, "long")]).await;
        killed.put(&events).await;

        let mut sink = start(&db, &[]).await;
        for batch in events.chunks(500) {
            sink.put(batch).await;
            assert_eq!(gaps(&sink), [if batch.len() == 500 { MISSING } else { REPAIRED }]);
        }
        assert_eq!(rows(&db, "id").await.len(), 1500);
    }
}

#[tokio::test]
async fn updates_during_a_backfill_are_a_loss_until_every_row_has_arrived() {
    for db in AnyDatabase::create_all().await {
        let mut sink = start(&db, &[]).await;
        sink.put(&[update(1), event("r", 1, "a"), update(1)]).await;
        assert_eq!(gaps(&sink), []);

        sink.put(&[update(2), update(3), update(2)]).await;
        sink.put(&[event("r", 2, "b")]).await;
        assert_eq!(gaps(&sink), [MISSING]);

        sink.put(&[event("r", 3, "c")]).await;
        assert_eq!(gaps(&sink), [REPAIRED]);
        assert_eq!(rows(&db, "id, views, body").await, ["1 1 a", "2 0 b", "3 0 c"]);
    }
}

#[tokio::test]
async fn row_that_never_arrives_stays_a_loss_after_a_restart() {
    for db in servers().await {
        let mut first = start(&db, &[]).await;
        first
            .put(&[event("d", 7654, ""), update(7654), event("c", 1, "a")])
            .await;
        assert_eq!(gaps(&first), [MISSING]);
        let text = first.task.findings()[0].to_string();
        assert!(
            text.contains("table \"t\"") && text.contains("backfill") && !text.contains("7654"),
            "{text}"
        );

        let mut second = start(&db, &[]).await;
        hand_over(&first, &second);
        second.put(&[update(2)]).await;
        second.put(&[event("r", 2, "b")]).await;
        assert_eq!(gaps(&second), [UNTRACKED, REPAIRED]);
        assert_eq!(rows(&db, "id, body").await, ["1 a", "2 b"]);
    }
}

#[tokio::test]
async fn returning_partition_does_not_clear_the_loss_of_another_task() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let mut first = start(&db, &[]).await;
    first.put(&[update(1)]).await;

    let mut second = start(&db, &[]).await;
    hand_over(&first, &second);
    second.put(&[update(2)]).await;

    hand_over(&second, &first);
    first.put(&[event("r", 1, "a")]).await;
    assert_eq!(gaps(&first), []);
}

#[tokio::test]
async fn keys_beyond_the_memory_limit_stay_a_loss() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let text = || Schema::required(Type::String);
    let source = SourceTable::with_columns([("id", text()), ("body", text())]);
    let events = |op| {
        ["a", "b"].map(|id| source.row_event(op, &[Value::string(id.repeat(9 << 20)), UNCHANGED.into()]))
    };

    let mut sink = start(&db, &[]).await;
    sink.put(&events("u")).await;
    sink.put(&events("d")).await;
    assert_eq!(gaps(&sink), [UNTRACKED, REPAIRED]);
}

#[tokio::test]
async fn loss_is_reported_before_the_offsets_table_passes_its_update() {
    for db in servers().await {
        let mut sink = start(&db, &[("offsets.table", "offsets")]).await;
        let events = [event("c", 1, "a"), update(2)];

        let error = sink.put_once(&events).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Retriable);
        assert_eq!(gaps(&sink), [MISSING]);
        assert!(rows(&db, "id").await.is_empty());

        sink.put_once(&events).await.unwrap();
        assert_eq!(rows(&db, "id").await, ["1"]);
    }
}
