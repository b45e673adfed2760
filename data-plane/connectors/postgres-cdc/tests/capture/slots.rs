//! Tests when the slot advances, and what happens if it is lost.

use tokio::time::Instant;
use towpath_connect::{ErrorKind, OffsetMap};
use towpath_postgres_wire::Lsn;

use crate::findings::restart;
use crate::support::{
    DEADLINE, Database, Task, connect, connector, lines, offset_after, printed_sql, resume_position,
};

const TABLES: &str = "CREATE TABLE t (id int PRIMARY KEY, v int); CREATE TABLE other (id int PRIMARY KEY)";

#[tokio::test]
async fn the_slot_advances_only_to_stored_offsets() {
    let mut database = Database::create(TABLES).await;
    database.set(&[("status.update.interval.ms", "1")]);
    let mut task = database.start(None).await;
    for id in 1..=3 {
        database.sql(&format!("INSERT INTO t VALUES ({id}, 0)")).await;
    }
    let records = database.catch_up(&mut task).await;
    let stored = offset_after(&records[..2]).unwrap();
    task.commit(&stored).await;
    task.stop().await;
    assert_eq!(database.slot("active").await, "f");
    assert_eq!(database.confirmed().await, resume_position(&stored));
    let mut task = database.start(Some(stored)).await;
    assert_eq!(lines(&database.catch_up(&mut task).await), lines(&records[2..]));
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn slot_advances_past_uncaptured_writes_without_heartbeats() {
    let mut database = Database::create(TABLES).await;
    database.set(&[
        ("table.include.list", "public.t"),
        ("publication.autocreate.mode", "filtered"),
    ]);
    let mut task = database.start(None).await;
    database
        .sql("INSERT INTO other SELECT generate_series(1, 1000)")
        .await;
    let written: Lsn = database.sql("SELECT pg_current_wal_flush_lsn()").await[0]
        .parse()
        .unwrap();
    assert!(database.catch_up(&mut task).await.is_empty());
    let offset = task.offset.clone().unwrap();
    task.commit(&offset).await;
    let deadline = Instant::now() + DEADLINE;
    // An idle position is confirmed one byte early.
    while database.confirmed().await < Lsn(written.0 - 1) {
        assert!(Instant::now() < deadline, "the slot did not advance");
        task.poll().await.unwrap();
    }
    // Debezium refuses an offset that is behind `restart_lsn`, which can advance up to the confirmed position.
    let confirmed = database.confirmed().await.0.cast_signed();
    assert!(confirmed <= offset.get_long("lsn_proc").unwrap());
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn a_lost_or_recreated_slot_fails_the_task_unless_a_new_snapshot_is_allowed() {
    let mut database = Database::create(TABLES).await;
    let mut task = database.start(None).await;
    database.catch_up(&mut task).await;
    let offset = task.offset.clone();
    task.stop().await;
    database.drop_slot().await;
    database.sql("INSERT INTO t VALUES (1, 0)").await;
    let error = database.try_start(offset.clone()).await.err().unwrap();
    assert!(
        error.kind() == ErrorKind::External && error.message().contains("does not exist"),
        "{error}"
    );
    assert_eq!(database.slot("slot_name").await, "");
    database
        .sql(&format!(
            "SELECT pg_create_logical_replication_slot('{}', 'pgoutput')",
            database.name
        ))
        .await;
    let error = database.try_start(offset.clone()).await.err().unwrap();
    assert!(
        error.kind() == ErrorKind::External && error.message().contains("recreated"),
        "{error}"
    );
    database.set(&[("snapshot.mode", "when_needed")]);
    let mut task = database.start(offset).await;
    assert_eq!(
        lines(&database.catch_up(&mut task).await),
        [r#"t r {"id":1,"v":0}"#]
    );
    assert!(
        task.missing_data()
            .unwrap()
            .contains("copies keep the rows that were deleted")
    );
    task.stop().await;

    assert!(!error.message().contains("snapshot.truncate"), "{error}");
    database.set(&[("snapshot.truncate", "true"), ("skipped.operations", "none")]);
    let mut task = database.start(None).await;
    assert_eq!(
        lines(&database.catch_up(&mut task).await),
        ["other t null", "t t null", r#"t r {"id":1,"v":0}"#]
    );
    assert_eq!(task.missing_data(), None);
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn task_start_applies_publication_filters_and_replica_identities() {
    let mut database = Database::create(TABLES).await;
    database.set(&[
        ("publication.autocreate.mode", "filtered"),
        ("replica.identity.autoset.values", "public.oth.*:FULL"),
        ("slot.drop.on.stop", "true"),
    ]);
    for table in ["t", "other"] {
        database.set(&[("table.include.list", &format!("public.{table}"))]);
        database.start(None).await.stop().await;
        assert_eq!(
            database.sql("SELECT tablename FROM pg_publication_tables").await,
            [table]
        );
        assert_eq!(database.slot("slot_name").await, "");
    }
    let identities = "SELECT relreplident FROM pg_class WHERE relname IN ('other', 't') ORDER BY relname";
    assert_eq!(database.sql(identities).await, ["f", "d"]);
}

#[tokio::test]
async fn slot_older_than_its_publication_fails_the_task_with_a_hint() {
    let mut database = Database::create(TABLES).await;
    let create = format!(
        "SELECT pg_create_logical_replication_slot('{}', 'pgoutput')",
        database.name
    );
    database.sql(&create).await;
    database.sql("INSERT INTO t VALUES (1, 0)").await;
    let confirmed = database.confirmed().await;
    // A restart of the failed task must not get past the check.
    for _ in 0..2 {
        let error = database.try_start(None).await.err().unwrap();
        assert!(error.message().contains("set another `slot.name`"), "{error}");
    }
    assert_eq!(database.confirmed().await, confirmed);
    let error = database.try_start(None).await.unwrap_err();
    database.sql(printed_sql(error.message())[0]).await;
    let mut task = database.start(None).await;
    database.sql("INSERT INTO t VALUES (2, 0)").await;
    assert_eq!(
        lines(&database.catch_up(&mut task).await),
        [r#"t r {"id":1,"v":0}"#, r#"t c {"id":2,"v":0}"#]
    );
    let offset = task.offset.clone();
    task.stop().await;
    // PostgreSQL 18 skips a missing publication with a warning.
    if database
        .sql("SELECT current_setting('server_version_num')::int < 180000")
        .await
        == ["t"]
    {
        database.sql("INSERT INTO t VALUES (3, 0)").await;
        database.set(&[("publication.name", "renamed")]);
        let (_, error) = database.start(offset).await.until_error().await;
        assert!(error.message().contains("`publication.name`"), "{error}");
    }
    database.drop_slot().await;
}

#[tokio::test]
async fn continuous_heartbeats_do_not_starve_the_change_stream() {
    let mut database = Database::create(TABLES).await;
    database.set(&[
        ("heartbeat.interval.ms", "1"),
        ("heartbeat.action.query", "SELECT pg_sleep(0.01)"),
    ]);
    let mut task = database.start(None).await;
    task.take(3).await;
    database.sql("INSERT INTO t VALUES (1, 0)").await;
    let records = database.catch_up(&mut task).await;
    assert!(lines(&records).contains(&r#"t c {"id":1,"v":0}"#.to_owned()));
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn table_that_is_dropped_while_the_publication_is_created_gives_a_retriable_error() {
    let mut database = Database::create(TABLES).await;
    database.set(&[("publication.autocreate.mode", "filtered")]);
    let config = database.config.clone();
    let mut migration = connect(&config).await;
    migration.query("BEGIN; LOCK other IN SHARE MODE").await.unwrap();
    let drop_table = async {
        let is_waiting =
            "SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation'";
        let deadline = Instant::now() + DEADLINE;
        while database.sql(is_waiting).await.is_empty() {
            assert!(Instant::now() < deadline, "the task did not publish the table");
            tokio::time::sleep(towpath_testkit::cdc::POLL).await;
        }
        migration.query("DROP TABLE other; COMMIT").await.unwrap();
    };
    let (started, ()) = tokio::join!(
        Task::start(connector().new_task(), &config, None, None),
        drop_table
    );
    assert_eq!(started.unwrap_err().kind(), ErrorKind::Retriable);
    database.start(None).await.stop().await;
}

#[tokio::test]
async fn start_without_an_offset_reports_missed_deletes_unless_the_slot_is_intact() {
    let mut database = Database::create(&format!("{TABLES}; INSERT INTO t VALUES (1, 0), (2, 0)")).await;
    let mut task = database.start(None).await;
    let earlier = database.catch_up(&mut task).await;
    let reset = serde_json::json!(task.offset).to_string();
    task.stop().await;
    database.sql("DELETE FROM t WHERE id = 1").await;
    for (previous, drops_slot, words) in [
        (&*reset, false, None),
        ("{}", false, None),
        (&*reset, true, Some("offsets were reset")),
        // The slot exists again, as after a crash before the first commit.
        (&*reset, false, Some("offsets were reset")),
        ("{}", true, Some("an earlier connector")),
    ] {
        if drops_slot {
            database.drop_slot().await;
        }
        database.set(&[("towpath.previous.position", previous)]);
        let mut task = database.start(None).await;
        let records = database.catch_up(&mut task).await;
        if let Some(words) = words {
            assert!(task.missing_data().unwrap().contains(words));
            assert_eq!(lines(&records), [r#"t r {"id":2,"v":0}"#]);
        } else {
            assert_eq!(task.missing_data(), None);
            database
                .assert_folds_to_table(&[earlier.clone(), records].concat())
                .await;
        }
        task.stop().await;
    }
}

#[tokio::test]
async fn slot_that_another_client_has_advanced_is_a_known_loss_once() {
    let mut database = Database::create(TABLES).await;
    let mut task = database.start(None).await;
    // An open transaction makes the slot retain the offset's part of the log, so that no start fails.
    let mut writer = connect(&database.config).await;
    writer.query("BEGIN; INSERT INTO other VALUES (1)").await.unwrap();
    database.sql("INSERT INTO t VALUES (1, 0)").await;
    database.catch_up(&mut task).await;
    let own = task.offset.clone().unwrap();
    task.commit(&own).await;
    task.stop().await;

    let task = database.start(Some(own.clone())).await;
    assert_eq!(task.missing_data(), None, "an ordinary restart");
    task.stop().await;

    database.sql("INSERT INTO t VALUES (2, 0)").await;
    database.wait_for_release().await;
    database
        .slot("pg_replication_slot_advance(slot_name, pg_current_wal_flush_lsn())")
        .await;
    writer.query("ROLLBACK").await.unwrap();

    let mut task = database.start(Some(own.clone())).await;
    let loss = task.missing_data().unwrap();
    assert!(loss.contains("was ahead of the stored offset"), "{loss}");
    task.poll().await.unwrap();
    let mut task = restart(&mut database, task, &[]).await;
    assert_eq!(task.missing_data(), None, "the cluster remembers the loss");
    database.sql("INSERT INTO t VALUES (3, 0)").await;
    assert_eq!(
        lines(&database.catch_up(&mut task).await),
        [r#"t c {"id":3,"v":0}"#]
    );
    task.stop().await;

    let fields = own.iter().filter(|(key, _)| !key.starts_with("towpath_"));
    let debezium = fields.fold(OffsetMap::new(), |offset, (key, value)| {
        offset.with(key, value.clone())
    });
    let task = database.start(Some(debezium)).await;
    assert_eq!(task.missing_data(), None, "Debezium's driver advances the slot");
    task.stop().await;

    database.set(&[("offset.mismatch.strategy", "no_validation")]);
    let task = database.start(Some(own)).await;
    assert_eq!(task.missing_data(), None);
    task.stop().await;
}
