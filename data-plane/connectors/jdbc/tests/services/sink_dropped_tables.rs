//! Tests that an exact copy still notices a dropped table after an upgrade, an offset reset or the table's return.

use towpath_connect::{ConfigMap, Finding};

use crate::databases::Postgres;
use crate::events::{EXACT, SourceTable};
use crate::kafka::{KAFKA, Kafka, first_partition};
use crate::sinks::{CONFLUENT, Sink, UPSERT, connector};

const TOPIC: &str = "shop.public.t";

async fn open(db: &Postgres) -> Sink {
    let entries = [&UPSERT[..], &EXACT, &[("table.name.format", "t")]].concat();
    Kafka {
        topics: &[TOPIC],
        ..KAFKA
    }
    .assign(Sink::start(&db.url(), &entries).await)
    .await
}

async fn insert(sink: &mut Sink, id: i32) {
    sink.put(&[SourceTable::new([]).event("c", id, &[])]).await;
}

/// The findings after an assignment and one idle call, as in a short run.
async fn check(sink: &mut Sink) -> Vec<Finding> {
    sink.task.open(&[first_partition(TOPIC)]).await.unwrap();
    sink.put(&[]).await;
    sink.task.findings()
}

#[tokio::test]
async fn table_is_watched_after_an_offset_reset_and_each_drop_is_another_gap() {
    let db = Postgres::create().await;
    let (mut sink, url) = (open(&db).await, db.url());
    insert(&mut sink, 1).await;
    let entries = [
        &UPSERT[..],
        &EXACT,
        &[("name", "test"), ("connection.url", url.as_str())],
    ]
    .concat();
    let config: ConfigMap = entries.into_iter().collect();
    connector(CONFLUENT)
        .alter_offsets(&config, &[(first_partition(TOPIC), None)])
        .await
        .unwrap();
    assert_eq!(check(&mut sink).await, []);

    db.run("ALTER TABLE t RENAME TO away").await;
    let first = check(&mut sink).await;
    db.run("ALTER TABLE away RENAME TO t").await;
    assert_eq!(check(&mut sink).await, first);
    db.run("DROP TABLE t").await;
    assert_ne!(check(&mut sink).await[0].gaps, first[0].gaps);
}

#[tokio::test]
async fn table_that_only_an_earlier_release_wrote_is_a_gap_if_an_event_recreates_it() {
    let db = Postgres::create().await;
    insert(&mut open(&db).await, 1).await;
    for (damage, gaps) in [("", 0), ("DROP TABLE t", 1)] {
        db.run(&format!(
            "UPDATE offsets SET topic_id = NULL, target_tables = NULL; {damage}"
        ))
        .await;
        let mut sink = open(&db).await;
        assert_eq!(check(&mut sink).await, []);
        insert(&mut sink, 2).await;
        assert_eq!(sink.task.findings().len(), gaps);
    }
}
