//! Tests the changes that the binlog has wrongly, incompletely or not at all.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::Instant;
use towpath_connect::{OffsetMap, OffsetReader, Result, SourceRecord, SourceTask, SourceTaskContext};
use towpath_mysql_wire::Flavor;
use towpath_testkit::cdc::{DEADLINE, POLL, missing_data};
use towpath_testkit::link::Link;
use towpath_testkit::{Service, Services};

use super::{ROWS, database, problem};
use crate::support::{Database, TABLE, Task, connector, flavors, gaps, lines};

struct Stored(Option<OffsetMap>);

#[async_trait]
impl OffsetReader for Stored {
    async fn offsets(&self, _partitions: &[OffsetMap]) -> Result<Vec<Option<OffsetMap>>> {
        Ok(vec![self.0.clone()])
    }
}

impl Database {
    /// Starts a task whose status can be read.
    async fn start_unwrapped(&mut self, offset: Option<OffsetMap>) -> Box<dyn SourceTask> {
        let context = SourceTaskContext::new("cdc", 0, Arc::new(Stored(offset)));
        let context = context.with_topic_logs(Arc::new(self.history.clone()));
        let mut task = connector(self.flavor).new_task();
        task.start(context, &self.config).await.unwrap();
        task
    }

    async fn run(&mut self, task: &mut Task, sql: &str) -> Vec<SourceRecord> {
        self.sql(sql).await;
        self.settle(task).await
    }
}

#[tokio::test]
async fn logged_rollback_reloads_its_tables() {
    for flavor in flavors().await {
        // A prepared transaction delays the snapshots of all connectors on its server.
        let tables =
            format!("{TABLE}; {ROWS}; CREATE TABLE u LIKE t; CREATE TABLE @_other.log (n int) ENGINE MyISAM");
        let options = match flavor {
            Flavor::MySql => "--gtid-mode=OFF --enforce-gtid-consistency=OFF",
            Flavor::MariaDb => "",
        };
        let mut database = Database::private(flavor, options, &tables).await;
        super::configure(&mut database);
        database.set(&[("max.batch.size", "1")]);
        let mut task = database.start(None).await;
        let mut records = database.settle(&mut task).await;
        let sql = "BEGIN; REPLACE INTO u VALUES (1, 1); UPDATE t SET v = v + 1; SAVEPOINT s; DELETE FROM t WHERE id = 1; \
                   SAVEPOINT r; INSERT INTO @_other.log VALUES (1); ROLLBACK TO S; COMMIT";
        let added = database.run(&mut task, sql).await;
        // MySQL removes these rows from its log.
        let is_logged = flavor == Flavor::MariaDb;
        let truncated = ["t t null", "u t null"].map(|line| lines(&added).contains(&line.to_owned()));
        assert_eq!(truncated, [is_logged, false]);
        records.extend(added);
        database.assert_copied("t", &records, sql).await;
        database.assert_copied("u", &records, sql).await;

        // The second rollback interrupts the reload for the first.
        for is_reported in [false, true].into_iter().filter(|_| is_logged) {
            database.sql(sql).await;
            let start = records.len();
            while !lines(&records[start..]).contains(&"t t null".to_owned()) {
                records.extend(task.take(1).await);
            }
            let report = problem(&task).unwrap_or_default();
            assert_eq!(
                report.contains(".t ") && report.contains("non-transactional"),
                is_reported,
                "{report}"
            );
        }
        records.extend(database.settle(&mut task).await);
        database.assert_copied("t", &records, "after two rollbacks").await;
        assert_eq!(problem(&task), None);

        for (id, end) in [(8, "ROLLBACK"), (9, "COMMIT")] {
            let mut session = database.connect().await;
            for sql in [
                "XA START 'x'",
                &format!("INSERT INTO t VALUES ({id}, 0)"),
                "XA END 'x'",
                "XA PREPARE 'x'",
            ] {
                session.query(sql).await.unwrap();
            }
            records.extend(database.settle(&mut task).await);
            task = database.restart(task, &[]).await;
            session.query(&format!("XA {end} 'x'")).await.unwrap();
            let added = database.settle(&mut task).await;
            assert_eq!(added.is_empty(), end == "COMMIT");
            records.extend(added);
            database.assert_copied("t", &records, end).await;
            assert_eq!(
                task.offset.as_ref().unwrap().get("towpath_prepared_transactions"),
                None
            );
        }
    }
}

#[tokio::test]
async fn cascaded_change_is_reported_until_its_action_is_replaced() {
    let tables = "CREATE TABLE p (id int PRIMARY KEY, v int); INSERT INTO p VALUES (1, 1), (2, 2); \
        CREATE TABLE c (id int PRIMARY KEY, p int); INSERT INTO c VALUES (1, 1), (2, 2); \
        CREATE TABLE g (id int PRIMARY KEY, c int, CONSTRAINT gk FOREIGN KEY (c) REFERENCES c (id) \
        ON DELETE SET NULL ON UPDATE CASCADE); INSERT INTO g VALUES (1, 1), (2, 2)";
    let add = "ALTER TABLE c ADD CONSTRAINT ck FOREIGN KEY (p) REFERENCES p (id) ON UPDATE CASCADE ON DELETE CASCADE";
    for flavor in flavors().await {
        let mut database = database(flavor, tables).await;
        let native = "SHOW VARIABLES WHERE variable_name = 'innodb_native_foreign_keys' AND value = 'OFF'";
        let is_unlogged = database.sql(native).await.is_empty();
        database.set(&[("table.exclude.list", "@.p")]);
        let mut task = database.start(None).await;
        let mut records = database.settle(&mut task).await;
        // The tables with a gap, and those whose gap would reopen after a verification.
        for (sql, stale, reopened) in [
            (&*format!("{add}; UPDATE p SET v = 0"), "", ""),
            ("UPDATE p SET id = 3 WHERE id = 2", "c", "c"),
            ("DELETE FROM p WHERE id = 1", "cg", "cg"),
            ("UPDATE p SET v = 1", "cg", ""),
            ("UPDATE p SET id = 4", "cg", "c"),
            ("ALTER TABLE c DROP FOREIGN KEY ck", "g", ""),
            ("ALTER TABLE g DROP FOREIGN KEY gk", "", ""),
        ] {
            let before = gaps(&task.findings(), "cascade");
            records.extend(database.run(&mut task, sql).await);
            task = database.restart(task, &[]).await;
            let after = gaps(&task.findings(), "cascade");
            let changed = after.keys().filter(|name| before.get(*name) != after.get(*name));
            let found = [
                String::from_iter(after.keys().cloned()),
                changed.cloned().collect(),
            ];
            assert_eq!(
                found,
                if is_unlogged { [stale, reopened] } else { ["", ""] },
                "{sql}"
            );
        }
        assert_eq!(task.missing_data(), None);

        // The key exists only while the task lags.
        let sql = format!("{add}; DELETE FROM p; ALTER TABLE c DROP FOREIGN KEY ck");
        for sql in ["", &sql] {
            records.extend(database.run(&mut task, sql).await);
            database.assert_copied("c", &records, sql).await;
            database.assert_copied("g", &records, sql).await;
        }
    }
}

#[tokio::test]
async fn table_check_that_keeps_failing_is_reported_until_it_succeeds() {
    let mut database = database(Flavor::MariaDb, TABLE).await;
    let grants =
        "CREATE USER @ IDENTIFIED BY 'p'; GRANT REPLICATION SLAVE, REPLICATION CLIENT, SELECT ON *.* TO @";
    database.sql(grants).await;
    database.set(&[
        ("database.user", "@"),
        ("database.password", "p"),
        ("auto.backfill.interval.ms", "50"),
    ]);
    let first = database.start_streaming().await;
    let offset = first.offset.clone();
    first.stop().await;
    let mut task = database.start_unwrapped(offset).await;
    for (limit, is_reported) in [(-1, true), (0, false)] {
        database
            .sql(&format!("ALTER USER @ WITH MAX_USER_CONNECTIONS {limit}"))
            .await;
        let deadline = Instant::now() + DEADLINE;
        while missing_data(&task.findings()).is_some_and(|text| text.contains("max_user_connections"))
            != is_reported
        {
            assert!(Instant::now() < deadline, "{:?}", task.findings());
            task.poll(POLL).await.unwrap();
        }
    }
    assert_eq!(missing_data(&task.findings()), None);
    task.stop().await;
    database.sql("DROP USER @").await;
}

#[tokio::test]
async fn table_check_that_outlasts_its_interval_does_not_precede_every_batch() {
    let proxy = Services::require(&[Service::Toxiproxy]).await.unwrap();
    let mut database = database(Flavor::MariaDb, TABLE).await;
    let server = format!("127.0.0.1:{}", database.config.get("database.port").unwrap());
    let link = Link::to(&server, &proxy).await.unwrap();
    let grants =
        "CREATE USER @ IDENTIFIED BY 'p'; GRANT REPLICATION SLAVE, REPLICATION CLIENT, SELECT ON *.* TO @";
    database.sql(grants).await;
    database.set(&[
        ("database.port", link.address.rsplit(':').next().unwrap()),
        ("database.user", "@"),
        ("database.password", "p"),
        ("auto.backfill.interval.ms", "10"),
        ("max.batch.size", "1"),
    ]);
    let mut task = database.start_streaming().await;
    link.delay(Duration::from_millis(40)).await.unwrap();
    // Each check opens a connection, so a check before each of the 60 batches would exhaust this quota.
    let sql = "ALTER USER @ WITH MAX_CONNECTIONS_PER_HOUR 30; INSERT INTO t SELECT seq, 0 FROM seq_1_to_60";
    database.sql(sql).await;
    task.take(60).await;
    database.restart(task, &[]).await.stop().await;
    database.sql("DROP USER @").await;
}

#[tokio::test]
async fn omitted_value_of_a_row_with_a_new_key_is_backfilled() {
    for flavor in flavors().await {
        let table = "CREATE TABLE t (id int PRIMARY KEY, body text); INSERT INTO t VALUES (1, 'a')";
        let mut database = database(flavor, table).await;
        let mut task = database.start(None).await;
        let mut records = database.settle(&mut task).await;
        let sql = "SET binlog_row_image = NOBLOB; UPDATE t SET id = 2";
        records.extend(database.run(&mut task, sql).await);
        database.assert_copied("t", &records, sql).await;
    }
}

#[tokio::test]
async fn inconvertible_value_withholds_only_its_table() {
    let tables =
        format!("{TABLE}; CREATE TABLE u LIKE t; INSERT INTO u VALUES (1, 1), (2, 2); SET sql_mode = ''");
    for sql in [
        "ALTER TABLE u ADD d varchar(9) CHARACTER SET utf8mb4 DEFAULT X'EDA080'",
        "ALTER TABLE u ADD d varchar(9) CHARACTER SET utf8mb4; UPDATE u SET d = X'EDA080'",
    ] {
        let mut database = database(Flavor::MariaDb, &tables).await;
        database.set(&[
            ("lossy.type.handling.mode", "string"),
            ("event.converting.failure.handling.mode", "fail"),
            ("auto.backfill.interval.ms", "100"),
        ]);
        let mut task = database.start(None).await;
        let mut records = database.settle(&mut task).await;
        records.extend(database.run(&mut task, sql).await);
        records.extend(database.run(&mut task, ROWS).await);
        database.assert_copied("t", &records, sql).await;
        let report = problem(&task).unwrap();
        assert!(report.contains(".u.d ") && report.contains("UTF-8"), "{report}");

        // A restarted task retries at once, and has only the offset to go by.
        task = database.restart(task, &[]).await;
        assert_eq!(lines(&database.settle(&mut task).await), [""; 0]);
        assert!(problem(&task).unwrap().contains(".u.d "));

        let repair = "UPDATE u SET d = '', v = 0; ALTER TABLE u DROP d";
        records.extend(database.run(&mut task, repair).await);
        task.commit(&task.offset.clone().unwrap()).await;
        records.extend(task.take(1).await);
        records.extend(database.settle(&mut task).await);
        database.assert_copied("u", &records, sql).await;
        assert_eq!(problem(&task), None);
    }
}

#[tokio::test]
async fn table_whose_rows_do_not_fit_its_definition_is_withheld_and_reloaded() {
    for flavor in flavors().await {
        let mut database = database(flavor, &format!("{TABLE}; {ROWS}")).await;
        let mut task = database.start(None).await;
        let mut records = database.settle(&mut task).await;
        let sql = "SET sql_log_bin = 0; ALTER TABLE t ADD c int DEFAULT 5; SET sql_log_bin = 1; DELETE FROM t WHERE id = 1";
        records.extend(database.run(&mut task, sql).await);
        database.assert_copied("t", &records, sql).await;
        if flavor == Flavor::MariaDb {
            let sql = "ALTER TABLE t ADD SYSTEM VERSIONING; DELETE FROM t WHERE id = 2";
            records.extend(database.run(&mut task, sql).await);
            database.run_advised_sql(&problem(&task).unwrap()).await;
            records.extend(database.run(&mut task, "INSERT INTO t VALUES (9, 9, 9)").await);
            database.assert_copied("t", &records, sql).await;
        }
        assert_eq!(problem(&task), None);
    }
}
