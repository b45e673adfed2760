//! Tests `offsets.table` with restored targets, recreated topics, dropped tables and the table of earlier releases.

use futures::future::join_all;
use towpath_connect::{ErrorKind, FindingKind, GapScope, Severity, TopicPartitionOffsets};

use crate::databases::{AnyDatabase, Postgres};
use crate::events::{EXACT, SourceTable, rows, servers, start};
use crate::kafka::{KAFKA, Kafka, first_partition};
use crate::sinks::{Sink, UPSERT, name, names};

const OFFSETS: [(&str, &str); 1] = [("offsets.table", "offsets")];
/// The table as earlier releases create it, with a row.
const EARLIER_TABLE: &str = "CREATE TABLE offsets (connector varchar(255) NOT NULL, topic varchar(255) NOT NULL, \
     \"partition\" integer NOT NULL, next_offset bigint NOT NULL, PRIMARY KEY (connector, topic, \"partition\")); \
     INSERT INTO offsets VALUES ('test', 't', 0, 7)";

/// The seeks since the previous call, in the order of their topics.
fn seeks(sink: &Sink) -> Vec<i64> {
    sink.context.take_requests().seek.into_values().collect()
}

#[tokio::test]
async fn restored_target_rewinds_every_partition_even_of_an_idle_sink() {
    let restore = "DELETE FROM t WHERE id > 0; UPDATE offsets SET next_offset = 1 WHERE topic = 't'; \
                   DROP TABLE u; DELETE FROM offsets WHERE topic = 'u'";
    join_all(AnyDatabase::create_all().await.map(|db| async move {
        let kafka = Kafka {
            topics: &["t", "u"],
            ..KAFKA
        };
        let mut sink = kafka.assign(Sink::start(&db.url(), &OFFSETS).await).await;
        let t = sink.rows("t", &names(), &[name(0, "a"), name(1, "b"), name(2, "c")]);
        let u = sink.rows("u", &names(), &[name(3, "d")]);
        sink.put(&[&t[..2], &u].concat()).await;

        db.run(restore).await;
        assert_eq!(
            sink.put_once(&t[2..]).await.unwrap_err().kind(),
            ErrorKind::Retriable
        );
        assert_eq!(seeks(&sink), [1, 3]);
        sink.put(&[&t[1..], &u].concat()).await;

        db.run("DROP TABLE t; DROP TABLE u; DROP TABLE offsets").await;
        let sought = sink
            .idle_until(|sink| Some(seeks(sink)).filter(|seeks| !seeks.is_empty()))
            .await;
        assert_eq!(sought, [0, 3]);
        sink.put(&[t, u].concat()).await;
        let all = db
            .texts("SELECT name FROM t UNION ALL SELECT name FROM u ORDER BY 1")
            .await;
        assert_eq!(all, ["a", "b", "c", "d"]);
        assert_eq!(sink.task.findings(), []);
    }))
    .await;
}

#[tokio::test]
async fn offset_of_an_earlier_release_gets_a_topic_id_and_ends_with_its_topic() {
    for db in AnyDatabase::create_all().await {
        let quote = if matches!(db, AnyDatabase::MariaDb(_)) {
            "`"
        } else {
            "\""
        };
        db.run(&EARLIER_TABLE.replace('"', quote)).await;
        let open = async |topic_id| {
            Kafka { topic_id, ..KAFKA }
                .assign(Sink::start(&db.url(), &OFFSETS).await)
                .await
        };
        assert_eq!(seeks(&open("a1").await), [7]);

        let mut sink = open("b2").await;
        assert_eq!(seeks(&sink), [0]);
        assert_eq!(sink.context.take_recreated()[&first_partition("t")], 7);
        let records = sink.rows("t", &names(), &[name(0, "a")]);
        sink.put_once(&records).await.unwrap();
        assert_eq!(db.texts("SELECT name FROM t").await, ["a"]);
        assert_eq!(seeks(&open("b2").await), [1]);

        // An earlier release stores an offset of a third topic.
        db.run("UPDATE offsets SET next_offset = 5").await;
        assert_eq!(seeks(&open("c3").await), [5]);
    }
}

#[tokio::test]
async fn missing_row_replays_only_an_exact_copy() {
    let db = Postgres::create().await;
    let exact = [&UPSERT[..], &EXACT].concat();
    for (entries, committed, expected) in [
        (&exact[..], Some(9), &[0][..]),
        (&exact, None, &[0]),
        (&OFFSETS, Some(9), &[]),
    ] {
        for _restart in 0..2 {
            let sink = Kafka { committed, ..KAFKA }
                .assign(Sink::start(&db.url(), entries).await)
                .await;
            assert_eq!(seeks(&sink), expected, "{committed:?}");
        }
        db.run("DELETE FROM offsets").await;
    }
}

#[tokio::test]
async fn offsets_table_that_cannot_be_altered_works_and_advises_the_alteration() {
    let db = Postgres::create().await;
    let admin = db.as_user("postgres").await;
    admin
        .run(&format!(
            "{EARLIER_TABLE}; GRANT SELECT, INSERT, UPDATE ON offsets TO app"
        ))
        .await;
    let mut sink = KAFKA.assign(Sink::start(&db.url(), &OFFSETS).await).await;
    sink.next = seeks(&sink)[0];
    let records = sink.rows("t", &names(), &[name(0, "a")]);
    sink.put_once(&records).await.unwrap();
    let finding = sink.task.findings().remove(0);
    assert_eq!(finding.severity, Severity::Notice);

    admin.run(finding.fix.split('`').nth(1).unwrap()).await;
    let sink = KAFKA.assign(Sink::start(&db.url(), &OFFSETS).await).await;
    assert_eq!((seeks(&sink), sink.task.findings()), (vec![8], vec![]));
    assert_eq!(db.text("SELECT topic_id FROM offsets").await.unwrap(), "a1@8");
}

#[tokio::test]
async fn dropped_table_is_a_gap_after_a_restart_with_or_without_a_later_event() {
    join_all(servers().await.map(|db| async move {
        let source = SourceTable::new([]);
        start(&db, &EXACT).await.put(&[source.event("c", 1, &[])]).await;
        db.run("DROP TABLE t").await;
        let finding = start(&db, &EXACT)
            .await
            .idle_until(|sink| sink.task.findings().pop())
            .await;
        assert_eq!(finding.kind, FindingKind::NeedsBackfill);
        assert!(
            finding.message.starts_with("table \"t\" was dropped"),
            "{finding}"
        );
        assert_eq!(
            finding.gaps.as_ref().unwrap().items[0].scope,
            GapScope::Topic(source.topic.to_owned())
        );

        // The rows of a repair recreate the table. The gap keeps its occurrence, so it stays cleared afterwards.
        let mut sink = start(&db, &EXACT).await;
        sink.put(&[source.event("r", 1, &[])]).await;
        assert_eq!(sink.task.findings(), [finding]);
        assert_eq!(rows(&db, "id").await, ["1"]);
    }))
    .await;
}

#[tokio::test]
async fn idle_sink_reports_a_target_that_it_cannot_check() {
    let db = Postgres::create().await;
    let mut sink = KAFKA.assign(Sink::start(&db.url(), &OFFSETS).await).await;
    db.run("REVOKE SELECT ON offsets FROM app").await;
    let finding = sink.idle_until(|sink| sink.task.findings().pop()).await;
    assert_eq!(
        (finding.kind, finding.severity),
        (FindingKind::Unavailable, Severity::Degraded)
    );
    db.run("GRANT SELECT ON offsets TO app").await;
    sink.idle_until(|sink| sink.task.findings().is_empty().then_some(()))
        .await;
}

async fn open(db: &Postgres, topic_id: &'static str, committed: Option<i64>) -> Sink {
    Kafka {
        topic_id,
        committed,
        ..KAFKA
    }
    .assign(Sink::start(&db.url(), &OFFSETS).await)
    .await
}

#[tokio::test]
async fn backup_from_before_the_first_record_replays_the_partition() {
    let db = Postgres::create().await;
    open(&db, "a1", None).await.stop().await;
    assert_eq!(seeks(&open(&db, "a1", Some(9)).await), [0]);
}

#[tokio::test]
async fn mirrored_topic_continues_if_the_group_agrees_or_the_topic_id_is_cleared() {
    let db = Postgres::create().await;
    db.run(EARLIER_TABLE).await;
    open(&db, "a1", Some(7)).await.stop().await;
    assert_eq!(seeks(&open(&db, "b2", Some(9)).await), [0]);

    let mut sink = open(&db, "b2", Some(7)).await;
    assert_eq!(seeks(&sink), [7]);
    assert!(sink.context.take_recreated().is_empty());
    sink.next = 7;
    let records = sink.rows("t", &names(), &[name(0, "a")]);
    sink.put_once(&records).await.unwrap();

    db.run("UPDATE offsets SET topic_id = NULL").await;
    assert_eq!(seeks(&open(&db, "c3", None).await), [8]);
}

#[tokio::test]
async fn stored_offset_applies_in_another_cluster_and_is_reported_unless_the_group_agrees() {
    let db = Postgres::create().await;
    db.run(EARLIER_TABLE).await;
    open(&db, "a1/east", Some(7)).await.stop().await;
    for (committed, findings) in [(None, 1), (Some(3), 1), (Some(8), 0)] {
        let sink = open(&db, "b2/west", committed).await;
        assert_eq!(
            (seeks(&sink), sink.task.findings().len()),
            (vec![7], findings),
            "{committed:?}"
        );
    }
    assert_eq!(
        seeks(&open(&db, "c3/west", None).await),
        [0],
        "recreated in the new cluster"
    );

    let mut sink = open(&db, "d4/north", None).await;
    sink.next = 7;
    let records = sink.rows("t", &names(), &[name(0, "a")]);
    sink.put_once(&records).await.unwrap();
    assert_eq!(
        db.text("SELECT topic_id FROM offsets").await.unwrap(),
        "d4/north@8"
    );
}

#[tokio::test]
async fn stored_offset_passes_filtered_records_unless_the_target_was_restored() {
    let db = Postgres::create().await;
    db.run(EARLIER_TABLE).await;
    let at = |offset| TopicPartitionOffsets::from([(first_partition("t"), offset)]);
    let stored = async || db.text("SELECT next_offset::text FROM offsets").await.unwrap();
    let mut sink = open(&db, "a1", Some(7)).await;
    sink.task.pre_commit(&at(9)).await.unwrap();
    assert_eq!(stored().await, "7", "dead letters may still be in flight");
    let advanced = async {
        let mut polls = tokio::time::interval(std::time::Duration::from_millis(100));
        while stored().await != "9" {
            polls.tick().await;
            sink.put(&[]).await;
        }
    };
    tokio::time::timeout(crate::pipeline::DEADLINE, advanced)
        .await
        .unwrap();

    for (delivered, committed, is_restored, expected) in
        [(12, 9, false, "9"), (12, 12, false, "12"), (15, 15, true, "3")]
    {
        let mut sink = open(&db, "a1", Some(committed)).await;
        if is_restored {
            db.run("UPDATE offsets SET next_offset = 3").await;
        }
        sink.task.pre_commit(&at(delivered)).await.unwrap();
        sink.task.close(&[first_partition("t")]).await;
        assert_eq!(stored().await, expected);
    }
}
