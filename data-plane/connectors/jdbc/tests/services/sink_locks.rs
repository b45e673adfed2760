//! Tests the sink with tables that other sessions have locked.

use futures::future::join_all;
use towpath_connect::{SchemaBuilder, SinkRecord, TopicPartitionOffsets, Type};

use crate::databases::AnyDatabase;
use crate::events::{EXACT, SourceTable, rows, servers, start, typed};
use crate::kafka::first_partition;

fn table(columns: &[(&'static str, &str)]) -> SourceTable {
    let column =
        |(name, declared): &(&'static str, &str)| (*name, typed(SchemaBuilder::new(Type::String), declared));
    SourceTable::new(columns.iter().map(column))
}

/// Applies `change` while another session has run `statement` in an open transaction.
async fn assert_parked(db: AnyDatabase, statement: &str, change: fn() -> SinkRecord, expected: &[&str]) {
    let source = table(&[("v", "character varying(2)")]);
    let mut other = SourceTable::new([]);
    (other.name, other.topic) = ("u", "shop.public.u");
    let mut sink = start(
        &db,
        &[&EXACT[..], &[("table.name.format", "${source.table}")]].concat(),
    )
    .await;
    sink.put(&[source.event("c", 1, &["a".into()])]).await;
    let transaction = db.begin(statement).await;

    let events = [other.event("c", 1, &[]), change(), other.event("c", 2, &[])];
    sink.put_once(&events).await.unwrap();
    assert_eq!(db.texts("SELECT concat(id) FROM u ORDER BY id").await, ["1", "2"]);
    assert_eq!(rows(&db, "id, v").await, ["1 a"]);
    let (partition, held) = (first_partition(source.topic), events[1].original_offset());
    assert_eq!(
        sink.context.take_requests().pause,
        std::slice::from_ref(&partition)
    );
    let delivered = TopicPartitionOffsets::from([(partition.clone(), held + 1)]);
    assert_eq!(sink.task.pre_commit(&delivered).await.unwrap()[&partition], held);
    let finding = sink.idle_until(|sink| sink.task.findings().pop()).await;
    assert!(finding.message.starts_with("table \"t\" is locked"), "{finding}");

    drop(transaction);
    assert_eq!(
        sink.idle_until(|sink| sink.context.take_requests().resume.pop())
            .await,
        partition
    );
    assert_eq!(rows(&db, "id, v").await, expected);
    assert_eq!(sink.task.pre_commit(&delivered).await.unwrap(), delivered);
    assert_eq!(sink.task.findings(), []);
}

#[tokio::test]
async fn locked_table_waits_while_its_readers_and_other_tables_continue() {
    let longer: fn() -> SinkRecord =
        || table(&[("v", "character varying(9)")]).event("u", 1, &["long".into()]);
    let added =
        || table(&[("v", "character varying(2)"), ("w", "text")]).event("u", 1, &["b".into(), "c".into()]);
    let mut cases = Vec::new();
    for (statement, change, expected) in [
        ("SELECT * FROM t", longer, &["1 long"][..]),
        ("SELECT * FROM t", added, &["1 b"]),
        ("SELECT * FROM t FOR UPDATE", || table(&[]).truncation(), &[]),
    ] {
        for db in servers().await {
            cases.push(Box::pin(assert_parked(db, statement, change, expected)));
        }
    }
    join_all(cases).await;
}
