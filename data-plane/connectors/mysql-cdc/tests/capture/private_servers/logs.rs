//! Tests binlogs that lack changes, or whose positions and events are unusual.

use std::sync::Arc;

use tokio::time::Instant;
use towpath_connect::{OffsetMap, OffsetValue};
use towpath_mysql_wire::Flavor;
use towpath_testkit::cdc::missing_data;
use towpath_testkit::{Services, wait_until};

use crate::restarts::{AWKWARD_CHANGES, restart_everywhere};
use crate::support::{DEADLINE, Database, TABLE, advised_setting, gaps, lines, resume_position, to_json};

async fn create(services: &Arc<Services>, flavor: Flavor) -> Database {
    Database::on(Arc::clone(services), flavor, TABLE).await
}

/// The offset that Debezium stores for a server without GTIDs.
fn without_gtids(offset: &OffsetMap) -> OffsetMap {
    let (file, position) = resume_position(offset);
    OffsetMap::new()
        .with("file", file.as_str())
        .with("pos", position.cast_signed())
}

pub(super) async fn a_purged_position_fails_the_task_unless_it_may_snapshot_again(
    services: &Arc<Services>,
    flavor: Flavor,
) {
    let mut database = create(services, flavor).await;
    let offset = database.start_streaming().await.offset.unwrap();
    database
        .sql("INSERT INTO t VALUES (1, 0); FLUSH BINARY LOGS")
        .await;
    let (file, deadline) = (database.log_end().await.0, Instant::now() + DEADLINE);
    // The server keeps a file while a reader or its own recovery still needs it.
    let purge = format!(
        "INSERT INTO @_other.marks VALUES (0); PURGE BINARY LOGS TO '{file}'; DO SLEEP(0.05); SHOW BINARY LOGS"
    );
    while database.sql(&purge).await.len() > 1 {
        assert!(Instant::now() < deadline, "the log was not purged");
    }
    for offset in [without_gtids(&offset), offset] {
        database.set(&[("snapshot.mode", "initial")]);
        let message = database.failure(Some(offset.clone())).await;
        assert!(message.contains("misses the deletes"), "{message}");
        database.set(&[advised_setting(&message)]);
        let mut task = database.start(Some(offset)).await;
        assert_eq!(
            lines(&database.catch_up(&mut task).await),
            [r#"t r {"id":1,"v":0}"#]
        );
        assert_eq!(gaps(&task.findings(), "lost-changes").len(), 1);
    }
}

pub(super) async fn transactions_of_a_dump_are_reported_while_streaming(services: &Arc<Services>) {
    const GTIDS: &str = "11111111-2222-3333-4444-555555555555:1-50";
    let mut database = create(services, Flavor::MySql).await;
    crate::auto_backfill::configure(&mut database);
    database.sql("INSERT INTO t VALUES (1, 1)").await;
    let mut task = database.start(None).await;
    let mut records = database.settle(&mut task).await;
    database
        .sql(&format!(
            "SET GLOBAL gtid_purged = '+{GTIDS}'; {}",
            crate::restores::restore("t")
        ))
        .await;
    task.until_findings(|found| missing_data(found).is_some_and(|text| text.contains(GTIDS)))
        .await;
    let (report, offset) = (task.missing_data().unwrap(), task.offset.clone());
    task.stop().await;
    let error = database.failure(offset.clone()).await;
    assert!(error.contains("removes deleted rows"), "{error}");
    assert_eq!(advised_setting(&error), advised_setting(&report));

    database.set(&[advised_setting(&report)]);
    let mut task = database.start(offset).await;
    records.extend(database.settle(&mut task).await);
    database.assert_copied("t", &records, "after the advice").await;
    assert_eq!(task.missing_data(), None);
    task.stop().await;
}

pub(super) async fn an_offset_beyond_4_gib_is_not_truncated(services: &Arc<Services>, flavor: Flavor) {
    let mut database = create(services, flavor).await;
    let offset = without_gtids(&database.start_streaming().await.offset.unwrap());
    // The protocol has 32 bits for a position, and those of this one name an event.
    let beyond = OffsetValue::Long(offset.get_long("pos").unwrap() + (1 << 32));
    let offset = offset.with("pos", beyond);
    for sql in [
        "INSERT INTO t VALUES (1, 0)",
        "FLUSH BINARY LOGS; INSERT INTO t VALUES (2, 0)",
    ] {
        database.sql(sql).await;
        let message = database.failure(Some(offset.clone())).await;
        assert!(
            message.contains(&resume_position(&offset).1.to_string()),
            "{message}"
        );
    }
}

/// A file grows beyond `max_binlog_size` only through one large transaction.
pub(super) async fn a_task_resumes_beyond_4_gib(services: &Arc<Services>, flavor: Flavor) {
    let mut database = create(services, flavor).await;
    database.set(&[("max.batch.size", "1")]);
    let offset = without_gtids(&database.start_streaming().await.offset.unwrap());
    // Each update logs the unchanged value twice.
    let updates = "UPDATE @_other.large SET n = n + 1; ".repeat(270);
    let sql = format!(
        "CREATE TABLE @_other.large SELECT 0 AS n, CAST(REPEAT('x', 8000000) AS BINARY) AS b; \
         BEGIN; {updates}INSERT INTO t VALUES (1, 0), (2, 0); COMMIT; INSERT INTO t VALUES (3, 0)"
    );
    database.sql(&sql).await;
    let mut task = database.start(Some(offset)).await;
    let all = task.take(3).await;
    let source = to_json(&all[0].record.value)["source"].clone();
    assert!(source["pos"].as_u64() > Some(1 << 32), "{source}");
    task.stop().await;
    let mut task = database.start(all[0].source_offset.clone()).await;
    assert_eq!(lines(&task.take(2).await), lines(&all[1..]));
}

pub(super) async fn the_lag_counts_every_file_after_the_offset(services: &Arc<Services>, flavor: Flavor) {
    let mut database = create(services, flavor).await;
    database.sql("CREATE TABLE @_other.large (b longblob)").await;
    let offset = database.start_streaming().await.offset;
    let insert = "INSERT INTO @_other.large VALUES (REPEAT('x', 100000))";
    for (sql, least) in [
        (insert.to_owned(), 100_000),
        (format!("FLUSH BINARY LOGS; {insert}"), 200_000),
    ] {
        database.sql(&sql).await;
        let task = database.start(offset.clone()).await;
        let measured = || async { task.metrics().progress().lag_bytes };
        let lag = wait_until("the lag", DEADLINE, measured).await.unwrap();
        assert!((least..least + 5000).contains(&lag), "{lag}");
    }
}

pub(super) async fn an_incident_fails_the_task(services: &Arc<Services>, flavor: Flavor) {
    let mut database = create(services, flavor).await;
    database.sql("CREATE TABLE plain (b blob) ENGINE = MyISAM").await;
    let offset = database.start_streaming().await.offset;
    // The server cannot log this row, and cannot roll it back either.
    database
        .sql("SET GLOBAL binlog_stmt_cache_size = 4096, GLOBAL max_binlog_stmt_cache_size = 4096")
        .await;
    let mut session = database.connect().await;
    let unlogged = session
        .query("INSERT INTO plain VALUES (REPEAT('x', 20000)), (REPEAT('x', 20000))")
        .await;
    assert!(unlogged.is_err());
    database
        .sql("SET GLOBAL max_binlog_stmt_cache_size = DEFAULT; INSERT INTO t VALUES (1, 0)")
        .await;
    let message = database.failure(offset.clone()).await;
    assert!(message.contains("changes are missing"), "{message}");
    // A new snapshot leaves the incident behind.
    database.start_streaming().await.stop().await;
    database.set(&[("event.processing.failure.handling.mode", "warn")]);
    let mut task = database.start(offset).await;
    assert_eq!(
        lines(&database.catch_up(&mut task).await),
        [r#"t c {"id":1,"v":0}"#]
    );
}

/// Inserts a row for each setting of the next GTID, and restarts the task after each.
async fn assert_resumes_among(database: &mut Database, settings: &[String], reset: &str) {
    let inserts = (1..)
        .zip(settings)
        .map(|(id, setting)| format!("SET {setting}; INSERT INTO t VALUES ({id}, 0); "));
    let sql = format!("{}SET {reset}", inserts.collect::<String>());
    assert_eq!(restart_everywhere(database, &sql).await.len(), settings.len());
}

pub(super) async fn gaps_and_new_sources_in_the_gtid_set_skip_nothing(services: &Arc<Services>) {
    let mut database = create(services, Flavor::MySql).await;
    let gtids = [
        ("a", "5"),
        ("a", "9"),
        ("b", "3"),
        ("a", "7"),
        ("a", "1"),
        ("b", "tag:2"),
        ("b", "1"),
    ];
    let settings = gtids.map(|(digit, rest)| {
        format!(
            "gtid_next = '{}-0000-0000-0000-000000000000:{rest}'",
            digit.repeat(8)
        )
    });
    assert_resumes_among(&mut database, &settings, "gtid_next = AUTOMATIC").await;
}

pub(super) async fn a_new_gtid_domain_skips_nothing(services: &Arc<Services>) {
    let mut database = create(services, Flavor::MariaDb).await;
    let settings = [
        "gtid_domain_id = 7",
        "gtid_seq_no = 100",
        "server_id = 9",
        "gtid_domain_id = 0",
        "gtid_domain_id = 7",
    ];
    assert_resumes_among(
        &mut database,
        &settings.map(str::to_owned),
        "gtid_domain_id = 0, server_id = 1",
    )
    .await;
}

pub(super) async fn compressed_events_are_read(services: &Arc<Services>) {
    let mut database = create(services, Flavor::MariaDb).await;
    // The server compresses only rows of at least 10 bytes.
    database.sql("ALTER TABLE t MODIFY v bigint").await;
    let (file, position) = database.log_end().await;
    let sql = format!(
        "SET GLOBAL log_bin_compress = ON, GLOBAL log_bin_compress_min_len = 10; {AWKWARD_CHANGES}; \
         ALTER TABLE t ADD w int DEFAULT 5; DELETE FROM t WHERE id = 1; INSERT INTO t (id) VALUES (5); \
         SET GLOBAL log_bin_compress = OFF"
    );
    let all = restart_everywhere(&mut database, &sql).await;
    assert_eq!(all[14..], [r#"t c {"id":5,"v":null,"w":5}"#]);
    for kind in ["Query", "Write_rows", "Update_rows", "Delete_rows"] {
        let version = if kind == "Query" { "" } else { "_v1" };
        let kind = format!("{kind}_compressed{version}");
        assert!(database.has_event(&file, position, &kind).await, "{kind}");
    }
}

/// A replica with its own writes logs such GTIDs when its primary's next transaction arrives.
pub(super) async fn sequence_numbers_that_go_back_skip_nothing(services: &Arc<Services>) {
    let mut database = create(services, Flavor::MariaDb).await;
    let mut task = database.start_streaming().await;
    let local = "SET GLOBAL gtid_strict_mode = OFF; SET gtid_domain_id = 8, server_id = 2, gtid_seq_no = 500; \
                 ALTER TABLE t CHANGE v w int; INSERT INTO t VALUES (1, 0)";
    database.changes(&mut task, local).await;
    let before = task.offset.clone();
    task.stop().await;
    let replicated = "SET server_id = 1, gtid_seq_no = 100; INSERT INTO t VALUES (2, 0); \
                      SET gtid_seq_no = 101; ALTER TABLE t CHANGE w x int; \
                      SET gtid_seq_no = 102; INSERT INTO t VALUES (3, 0); SET server_id = 2";
    database.sql(replicated).await;
    let expected = [r#"t c {"id":2,"w":0}"#, r#"t c {"id":3,"x":0}"#];
    // The second time, the history has a later statement with a lower number.
    for _ in 0..2 {
        let mut task = database.start(before.clone()).await;
        assert_eq!(lines(&database.catch_up(&mut task).await), expected);
        task.stop().await;
    }
    // Now the history gets a statement whose number is higher than that of the later offset.
    let mut task = database.start(before).await;
    let sql = "ALTER TABLE t CHANGE x y int; SET server_id = 1, gtid_seq_no = 103; DELETE FROM t; SET gtid_seq_no = 104";
    database.changes(&mut task, sql).await;
    let mut task = database.restart(task, &[]).await;
    let changes = database
        .changes(&mut task, "SET server_id = 2; INSERT INTO t VALUES (4, 0)")
        .await;
    assert_eq!(changes, [r#"t c {"id":4,"y":0}"#]);
    database.sql("SET gtid_domain_id = 0, server_id = 1").await;
}
