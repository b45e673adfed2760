//! Tests snapshots on request and signals, and commits that are logged before they are visible.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::{Value as Json, json};
use tokio::time::Instant;
use towpath_connect::{ErrorKind, OffsetMap, SourceRecord};
use towpath_mysql_wire::{Connection, Flavor};

use crate::snapshots::{Writers, count_reads, markers, table};
use crate::support::{DEADLINE, Database, Task, connector, flavors, lines, offset_after, to_json};

const SIGNAL_TABLE: &str =
    "CREATE TABLE IF NOT EXISTS @_other.signals (id varchar(42), type varchar(32), data varchar(2048))";

/// Starts a task that has not read the existing rows.
async fn start(database: &mut Database) -> Task {
    database.sql(SIGNAL_TABLE).await;
    database.set(&[
        ("snapshot.mode", "no_data"),
        ("incremental.snapshot.chunk.size", "4"),
        ("max.batch.size", "3"),
        ("signal.data.collection", "@_other.signals"),
    ]);
    database.start_streaming().await
}

/// Stops the task, and returns its offset with the request that `kcctl backfill` adds.
pub(crate) async fn with_backfill(
    database: &Database,
    task: Task,
    table: &str,
    condition: Option<&str>,
) -> OffsetMap {
    let offset = task.offset.clone().unwrap();
    task.stop().await;
    let data = json!({"tables": [format!("{}.{table}", database.name)], "condition": condition});
    let signals = json!([{"id": "b", "type": "backfill", "data": data}]);
    offset.with("towpath_signals", signals.to_string().as_str())
}

async fn backfill(database: &mut Database, task: Task) -> Task {
    let offset = with_backfill(database, task, "t", None).await;
    database.start(Some(offset)).await
}

async fn signal(database: &mut Database, kind: &str, data: Json) {
    database
        .sql(&format!(
            "INSERT INTO @_other.signals VALUES ('s', '{kind}', '{data}')"
        ))
        .await;
}

/// Polls until no request is left.
async fn await_requests(task: &mut Task) -> Vec<SourceRecord> {
    let (mut records, deadline) = (Vec::new(), Instant::now() + DEADLINE);
    let is_request = |key: &str| key.contains("signals") || key.contains("snapshot");
    while task
        .offset
        .as_ref()
        .unwrap()
        .iter()
        .any(|(key, _)| is_request(key))
    {
        assert!(Instant::now() < deadline, "unfinished: {:?}", task.offset);
        records.extend(task.poll().await.unwrap());
    }
    records
}

/// Returns the records up to the end of all requests that have been made, without those of the signal table.
async fn finish(database: &mut Database, task: &mut Task) -> Vec<SourceRecord> {
    let mut records = database.catch_up(task).await;
    records.extend(await_requests(task).await);
    records.extend(database.catch_up(task).await);
    records.retain(|record| !record.record.topic.ends_with(".signals"));
    records
}

fn ids(records: &[SourceRecord]) -> Vec<i64> {
    let id = |record: &SourceRecord| to_json(&record.record.value)["after"]["id"].as_i64().unwrap();
    records.iter().map(id).collect()
}

#[tokio::test]
async fn backfill_resumes_from_a_native_or_debezium_offset() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, &table(20)).await;
        let task = start(&mut database).await;
        let first = backfill(&mut database, task).await.take(9).await;
        assert_eq!(
            to_json(&first[0].record.value)["source"]["snapshot"],
            "incremental"
        );
        let own = offset_after(&first).unwrap();
        let mut debeziums = json!(own);
        debeziums
            .as_object_mut()
            .unwrap()
            .retain(|key, _| !key.starts_with("towpath_"));
        for offset in [own, serde_json::from_value(debeziums).unwrap()] {
            let mut task = database.start(Some(offset)).await;
            let all = [ids(&first), ids(&finish(&mut database, &mut task).await)].concat();
            assert_eq!(all, Vec::from_iter(1..=20));
        }
    }
}

#[tokio::test]
async fn backfill_uses_the_streaming_schema_after_concurrent_ddl() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, &table(20)).await;
        let task = start(&mut database).await;
        let mut task = backfill(&mut database, task).await;
        let mut records = task.take(5).await;
        // The server shows this column as `tinyint(1)`.
        database.sql("ALTER TABLE t ADD flag BOOLEAN NOT NULL DEFAULT TRUE FIRST; UPDATE t SET v = 1 WHERE id IN (1, 19)").await;
        records.extend(finish(&mut database, &mut task).await);
        assert_eq!(count_reads(&records), 20);
        assert_eq!(
            to_json(&records.last().unwrap().record.value)["after"]["flag"],
            true
        );
        database.assert_folds_to_table(&records).await;
    }
}

#[tokio::test]
async fn snapshot_signal_supports_a_filter_and_a_non_unique_surrogate_key() {
    for flavor in flavors().await {
        let create = format!(
            "{}; UPDATE t SET v = (20 - id) DIV 6; CREATE TABLE keyless (id int)",
            table(20)
        );
        let mut database = Database::create(flavor, &create).await;
        let mut task = start(&mut database).await;
        let unreadable = json!({"data-collections": ["@.keyless", "@.missing"]});
        signal(&mut database, "execute-snapshot", unreadable).await;
        let conditions = json!([{"data-collection": "@.t", "filter": "id > 1 OR id < 0 -- odd"}]);
        let data =
            json!({"data-collections": ["@.t"], "surrogate-key": "v", "additional-conditions": conditions});
        signal(&mut database, "execute-snapshot", data).await;
        let mut found = ids(&finish(&mut database, &mut task).await);
        assert_eq!(found.last(), Some(&2));
        found.sort_unstable();
        assert_eq!(found, Vec::from_iter(2..=20));
    }
}

#[tokio::test]
async fn a_signal_file_starts_a_snapshot_and_a_signal_stops_it() {
    let mut database = Database::create(Flavor::MariaDb, &table(100)).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    database.set(&[
        ("signal.enabled.channels", "source,file"),
        ("signal.file", file.path().to_str().unwrap()),
        ("signal.poll.interval.ms", "10"),
    ]);
    let mut task = start(&mut database).await;
    let data = json!({"data-collections": [format!("{}.t", database.name)]});
    std::fs::write(
        &file,
        json!({"id": "f", "type": "execute-snapshot", "data": data}).to_string(),
    )
    .unwrap();
    assert_eq!(ids(&task.take(3).await), [1, 2, 3]);
    signal(&mut database, "stop-snapshot", json!({})).await;
    assert!(finish(&mut database, &mut task).await.len() < 20);
}

#[tokio::test]
async fn a_backfill_sorts_keys_that_differ_only_after_a_long_prefix() {
    for flavor in flavors().await {
        // The order of the keys is the reverse of the order in which the rows are stored.
        let create = format!(
            "{}; ALTER TABLE t ADD name varchar(2000); UPDATE t SET name = CONCAT(REPEAT('x', 1500), 99 - id)",
            table(10)
        );
        let mut database = Database::create(flavor, &create).await;
        let mut task = start(&mut database).await;
        signal(
            &mut database,
            "execute-snapshot",
            json!({"data-collections": ["@.t"], "surrogate-key": "name"}),
        )
        .await;
        assert_eq!(
            ids(&finish(&mut database, &mut task).await),
            Vec::from_iter((1..=10).rev())
        );
    }
}

#[tokio::test]
async fn backfill_reads_a_key_that_starts_with_an_enum() {
    for flavor in flavors().await {
        // The labels are not in alphabetical order, and the number 0 gives the invalid value.
        let create = format!(
            "{}; SET sql_mode = ''; ALTER TABLE t ADD e enum('z', '1', 'a') NOT NULL; UPDATE t SET e = (id - 1) DIV 6; \
             ALTER TABLE t DROP PRIMARY KEY, ADD PRIMARY KEY (e, id); UPDATE t SET id = id + 100 WHERE id < 13",
            table(24)
        );
        let mut database = Database::create(flavor, &create).await;
        let task = start(&mut database).await;
        let mut task = backfill(&mut database, task).await;
        let records = finish(&mut database, &mut task).await;
        assert_eq!(ids(&records), Vec::from_iter((101..=112).chain(13..=24)));
        database.assert_folds_to_table(&records).await;
    }
}

#[tokio::test]
async fn backfill_splits_a_chunk_of_large_rows_without_losing_any() {
    let create = format!(
        "{}; ALTER TABLE t ADD large longblob; UPDATE t SET large = REPEAT('x', 9e6) WHERE id < 4",
        table(5)
    );
    let mut database = Database::create(Flavor::MariaDb, &create).await;
    let task = start(&mut database).await;
    let mut task = backfill(&mut database, task).await;
    let records = finish(&mut database, &mut task).await;
    let keys: Vec<_> = records
        .iter()
        .map(|record| to_json(&record.record.key)["id"].clone())
        .collect();
    assert_eq!(keys, [1, 2, 3, 4, 5]);
}

#[tokio::test]
async fn backfill_reports_a_no_pad_key_whose_ranges_would_miss_rows() {
    // The first chunk ends between `d` and a tab, and `d`, which the index orders differently than a comparison.
    let create = "CREATE TABLE t (k char(4) COLLATE utf8mb4_nopad_bin PRIMARY KEY); \
                  INSERT INTO t VALUES ('a'), ('b'), ('c'), ('d'), ('e')";
    let mut database = Database::create(Flavor::MariaDb, create).await;
    let task = start(&mut database).await;
    let mut task = backfill(&mut database, task).await;
    assert_eq!(await_requests(&mut task).await.len(), 5);

    database.sql("INSERT INTO t VALUES (CONCAT('d', CHAR(9)))").await;
    finish(&mut database, &mut task).await;
    let mut task = backfill(&mut database, task).await;
    assert_eq!(await_requests(&mut task).await.len(), 0);
    let findings = format!("{:?}", task.findings());
    assert!(findings.contains(".t failed"), "{findings}");

    database
        .sql("ALTER TABLE t MODIFY k varchar(4) COLLATE utf8mb4_nopad_bin")
        .await;
    finish(&mut database, &mut task).await;
    let mut task = backfill(&mut database, task).await;
    assert_eq!(await_requests(&mut task).await.len(), 6);
}

#[tokio::test]
async fn alter_offsets_rejects_a_backfill_that_cannot_run() {
    for flavor in flavors().await {
        let mut database =
            Database::create(flavor, &format!("{}; CREATE TABLE keyless (id int)", table(1))).await;
        for (table, condition, expected) in [
            ("t", Some("v = 0"), "accepted"),
            ("t", Some("w = 0"), "Unknown column"),
            ("keyless", None, "has no key"),
            ("missing", None, "`database.table`"),
        ] {
            let task = start(&mut database).await;
            let offset = with_backfill(&database, task, table, condition).await;
            let offsets = [(Some(OffsetMap::new().with("server", "db")), Some(offset))];
            let outcome = connector(flavor).alter_offsets(&database.config, &offsets).await;
            assert!(
                outcome
                    .as_ref()
                    .err()
                    .is_none_or(|error| error.kind() == towpath_connect::ErrorKind::Config),
                "{outcome:?}"
            );
            let message = outcome.map_or_else(|error| error.to_string(), |_| "accepted".to_owned());
            assert!(message.contains(expected), "{message}");
        }
    }
}

#[tokio::test]
async fn a_blocking_snapshot_leaves_no_gap_when_it_fails_or_is_killed() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, &table(20)).await;
        let mut task = start(&mut database).await;
        let conditions = json!([{"data-collection": "@.t", "filter": "SELECT nothing FROM @.t"}]);
        let data =
            json!({"data-collections": ["@.t"], "type": "blocking", "additional-conditions": conditions});
        signal(&mut database, "execute-snapshot", data).await;
        let mut records = task.take(1).await;
        database.sql("INSERT INTO t VALUES (21, 0)").await;
        records.extend(await_requests(&mut task).await);
        let snapshot = task.metrics().mbeans().remove(1).attributes;
        for (name, value) in [
            ("SnapshotAborted", 1.0),
            ("SnapshotCompleted", 0.0),
            ("SnapshotRunning", 0.0),
        ] {
            assert!(snapshot.contains(&(name, None, value)), "{snapshot:?}");
        }
        drop(task);
        let mut task = database.start(offset_after(&records)).await;
        records.extend(finish(&mut database, &mut task).await);
        assert_eq!(lines(&records[1..]), [r#"t c {"id":21,"v":0}"#]);

        signal(
            &mut database,
            "execute-snapshot",
            json!({"data-collections": ["@.t"], "type": "blocking"}),
        )
        .await;
        let mut records = task.take(8).await.split_off(1);
        drop(task);
        database
            .sql("UPDATE t SET v = 1 WHERE id IN (1, 20); DELETE FROM t WHERE id = 2")
            .await;
        let mut task = database.start(offset_after(&records)).await;
        records.extend(finish(&mut database, &mut task).await);
        assert_eq!(count_reads(&records), 21);
        database.assert_folds_to_table(&records).await;
    }
}

#[tokio::test]
async fn blocking_snapshot_emits_ddl_first_and_ignores_select_overrides() {
    let mut database = Database::create(Flavor::MariaDb, &table(2)).await;
    let statement_key = format!("snapshot.select.statement.overrides.{}.t", database.name);
    database.set(&[
        ("include.schema.changes", "true"),
        ("snapshot.select.statement.overrides", "@.t"),
        (&statement_key, "SELECT * FROM @.t WHERE id = 1"),
    ]);
    let mut task = start(&mut database).await;
    signal(
        &mut database,
        "execute-snapshot",
        json!({"data-collections": ["@.t"], "type": "blocking"}),
    )
    .await;
    let records = finish(&mut database, &mut task).await;
    assert_eq!(
        markers(&records),
        ["DROP true", "CREATE true", "t first", "t last"]
    );
}

#[tokio::test]
async fn the_stream_continues_while_a_backfills_table_is_locked() {
    let create = format!("{}; CREATE TABLE other (id int PRIMARY KEY)", table(6));
    let mut database = Database::create(Flavor::MariaDb, &create).await;
    let task = start(&mut database).await;
    let mut locker = database.connect().await;
    locker.query("LOCK TABLES t WRITE").await.unwrap();
    let mut task = backfill(&mut database, task).await;
    let changes = database.changes(&mut task, "INSERT INTO other VALUES (1)").await;
    assert_eq!(changes, [r#"other c {"id":1}"#]);
    assert!(task.poll().await.unwrap().is_empty());
    locker.close().await;
    assert_eq!(ids(&finish(&mut database, &mut task).await), [1, 2, 3, 4, 5, 6]);
}

#[tokio::test]
async fn skipped_rows_are_counted_in_every_kind_of_snapshot() {
    // Kafka Connect's `Time` ends at 24:00.
    let table = "CREATE TABLE t (id int PRIMARY KEY, v time NOT NULL); \
                 INSERT INTO t VALUES (1, '01:00'), (2, '25:00'), (3, '01:00'), (4, '25:00')";
    for flavor in flavors().await {
        let mut database = Database::create(flavor, &format!("{table}; {SIGNAL_TABLE}")).await;
        database.set(&[
            ("time.precision.mode", "connect"),
            ("event.processing.failure.handling.mode", "skip"),
            ("signal.data.collection", "@_other.signals"),
            ("incremental.snapshot.chunk.size", "3"),
        ]);
        let mut task = database.start(None).await;
        for (kind, total) in [("initial", 2.0), ("incremental", 4.0), ("blocking", 6.0)] {
            if kind != "initial" {
                let data = json!({"data-collections": ["@.t"], "type": kind});
                signal(&mut database, "execute-snapshot", data).await;
            }
            assert_eq!(ids(&finish(&mut database, &mut task).await), [1, 3], "{kind}");
            let snapshot = task.metrics().mbeans().remove(1).attributes;
            let expected = ("NumberOfErroneousEvents", None, total);
            assert!(snapshot.contains(&expected), "{kind}: {snapshot:?}");
        }
    }
}

/// Commits an update that is logged, and that stays invisible while the server waits for a semi-synchronous replica.
async fn hold_commit(database: &mut Database, task: &mut Task) -> (Connection, Vec<SourceRecord>) {
    set_semi_sync(database, "ON").await;
    let before = database.sql("SELECT v FROM t WHERE id = 3").await;
    let mut writer = database.connect().await;
    writer
        .start_query("UPDATE t SET v = v + 1 WHERE id = 3")
        .await
        .unwrap();
    let streamed = task.take(1).await;
    assert_eq!(database.sql("SELECT v FROM t WHERE id = 3").await, before);
    (writer, streamed)
}

async fn set_semi_sync(database: &mut Database, value: &str) {
    let role = if database.flavor == Flavor::MySql {
        "source"
    } else {
        "master"
    };
    let sql = format!(
        "SET GLOBAL rpl_semi_sync_{role}_timeout = 600000; SET GLOBAL rpl_semi_sync_{role}_enabled = {value}"
    );
    database.sql(&sql).await;
}

async fn assert_held_commit_wins(database: &mut Database) {
    let mut task = start(database).await;
    let (_writer, mut records) = hold_commit(database, &mut task).await;
    let mut task = backfill(database, task).await;
    for _ in 0..10 {
        records.extend(task.poll().await.unwrap());
    }
    set_semi_sync(database, "OFF").await;
    records.extend(finish(database, &mut task).await);
    database.assert_folds_to_table(&records).await;

    // An initial snapshot without a lock does not start before the commit is visible.
    let (_writer, _) = hold_commit(database, &mut task).await;
    task.stop().await;
    database.set(&[("snapshot.mode", "initial"), ("snapshot.lock.timeout.ms", "100")]);
    let started = database.try_start(None).await;
    set_semi_sync(database, "OFF").await;
    let error = started.err().unwrap();
    assert_eq!(error.kind(), ErrorKind::Retriable, "{error}");
    assert!(error.message().contains("semi-synchronous"), "{error}");
    database.set(&[("snapshot.lock.timeout.ms", "10000")]);
}

/// Prepares an XA transaction that changes a row, and returns its session.
async fn prepare_xa(database: &Database) -> Connection {
    let mut writer = database.connect().await;
    for sql in [
        "XA START 'x'",
        "UPDATE t SET v = v + 1 WHERE id = 3",
        "XA END 'x'",
        "XA PREPARE 'x'",
    ] {
        writer.query(sql).await.unwrap();
    }
    writer
}

async fn assert_prepared_transaction_wins(database: &mut Database) {
    let mut task = start(database).await;
    let mut writer = prepare_xa(database).await;
    let mut records = task.take(1).await;
    let mut task = backfill(database, task).await;
    for _ in 0..10 {
        records.extend(task.poll().await.unwrap());
    }
    writer.query("XA COMMIT 'x'").await.unwrap();
    records.extend(finish(database, &mut task).await);
    database.assert_folds_to_table(&records).await;

    // The stream starts after the transaction's rows, so the initial snapshot has to contain them.
    database.set(&[("snapshot.mode", "initial"), ("snapshot.locking.mode", "minimal")]);
    let mut writer = prepare_xa(database).await;
    let commit = async {
        let listings = async |writer: &mut Connection| {
            let rows = writer
                .query("SHOW GLOBAL STATUS LIKE 'Com_xa_recover'")
                .await
                .unwrap();
            rows[0].text(1).unwrap().parse::<u64>().unwrap()
        };
        let (before, deadline) = (listings(&mut writer).await, Instant::now() + DEADLINE);
        while listings(&mut writer).await < before + 3 {
            assert!(Instant::now() < deadline, "the snapshot did not wait");
        }
        writer.query("XA COMMIT 'x'").await.unwrap();
    };
    let (mut task, ()) = tokio::join!(database.start(None), commit);
    let records = database.catch_up(&mut task).await;
    database.assert_folds_to_table(&records).await;
    database.set(&[("snapshot.locking.mode", "none")]);
}

/// Copies MySQL's plugin, because the server may run as a user that cannot read its installation.
async fn semi_sync_options(folder: &Path) -> String {
    const PLUGIN: &str = "semisync_source.so";
    let installed = Database::create(Flavor::MySql, "")
        .await
        .sql("SELECT @@plugin_dir")
        .await;
    std::fs::copy(Path::new(&installed[0]).join(PLUGIN), folder.join(PLUGIN)).unwrap();
    std::fs::set_permissions(folder, PermissionsExt::from_mode(0o755)).unwrap();
    format!(
        "--plugin-dir={} --plugin-load-add={PLUGIN} --sync-binlog=1 --binlog-group-commit-sync-delay=10000",
        folder.display()
    )
}

/// Writes throughout a backfill, with so slow commits that one is always in progress.
async fn assert_backfill_keeps_up(database: &mut Database) {
    let task = start(database).await;
    database
        .sql("SET GLOBAL log_output = 'TABLE', GLOBAL general_log = ON")
        .await;
    let writers = Writers::start(database, 4, 20).await;
    let mut task = backfill(database, task).await;
    let mut records = await_requests(&mut task).await;
    writers.stop().await;
    // MariaDB answers this function by scanning its binlog.
    let scans = "SET GLOBAL general_log = OFF; SELECT count(*) FROM mysql.general_log WHERE argument LIKE '%BINLOG_GTID_POS(%'";
    assert_eq!(database.sql(scans).await, ["0"]);
    records.extend(finish(database, &mut task).await);
    database.assert_folds_to_table(&records).await;
}

#[tokio::test]
async fn logged_but_not_yet_visible_commit_supersedes_the_snapshot_row() {
    for flavor in flavors().await {
        let plugins = tempfile::tempdir().unwrap();
        let options = match flavor {
            Flavor::MySql => semi_sync_options(plugins.path()).await,
            Flavor::MariaDb => "--rpl-semi-sync-master-wait-point=AFTER_SYNC".to_owned(),
        };
        let mut database = Database::private(flavor, &options, &table(20)).await;
        database.set(&[("snapshot.locking.mode", "none")]);
        assert_held_commit_wins(&mut database).await;
        if flavor == Flavor::MySql {
            database.sql("GRANT XA_RECOVER_ADMIN ON *.* TO 'cdc'@'%'").await;
        }
        assert_prepared_transaction_wins(&mut database).await;
        assert_backfill_keeps_up(&mut database).await;
        if flavor == Flavor::MySql {
            for mode in ["ON_PERMISSIVE", "OFF_PERMISSIVE", "OFF"] {
                database.sql(&format!("SET GLOBAL gtid_mode = {mode}")).await;
            }
            database.sql("REPLACE INTO t VALUES (3, 0)").await;
            database.history.delete();
            assert_held_commit_wins(&mut database).await;
            assert_backfill_keeps_up(&mut database).await;
        }
    }
}
