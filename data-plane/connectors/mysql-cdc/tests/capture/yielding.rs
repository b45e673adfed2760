//! Tests that no scan keeps the application's DDL waiting, even if its task is not polled or its worker is frozen.

use std::time::Duration;

use tokio::runtime::Builder;
use towpath_connect::ErrorKind;
use towpath_connect::copy::LoadState;
use towpath_copy::verify::Reader;
use towpath_mysql_wire::{Connection, Flavor};
use towpath_testkit::wait_until;

use crate::ad_hoc_snapshots::with_backfill;
use crate::ordered::follower::Follower;
use crate::snapshots::{count_reads, table};
use crate::support::{DEADLINE, Database, connector, flavors};

const LIMIT_WAIT: &str = "SET lock_wait_timeout = 60";
/// Makes a thousand rows exceed the socket buffers, so that their query stays in progress.
const WIDEN: &str = "ALTER TABLE t ADD wide varchar(16000) AS (REPEAT('x', 16000)) VIRTUAL";

fn alter_while_frozen(database: &Database) {
    run_while_frozen(
        database,
        &format!("ALTER TABLE {}.t COMMENT 'altered'", database.name),
    );
}

/// Runs a statement from another thread, and meanwhile blocks the test's runtime with all of the connector's tasks.
fn run_while_frozen(database: &Database, sql: &str) {
    let admin = &database.admin;
    let run = async {
        let mut connection = Connection::open(admin).await.unwrap();
        // This expires before the server would end a scan that blocks nobody.
        connection.query("SET lock_wait_timeout = 13").await.unwrap();
        connection.query(sql).await.unwrap();
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap()
                .block_on(run);
        });
    });
}

#[tokio::test]
async fn paused_snapshot_yields_to_ddl_and_resumes_at_its_key() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, &table(100)).await;
        database.set(&[("max.batch.size", "10")]);
        let mut task = database.start(None).await;
        let mut records = task.take(10).await;
        database
            .sql(&format!("{LIMIT_WAIT}; ALTER TABLE t ADD w int"))
            .await;
        let error = task.poll().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Retriable);
        assert!(error.message().contains("gave way"), "{error}");
        records.extend(database.catch_up(&mut task).await);
        assert_eq!(count_reads(&records), 100);
        database.assert_folds_to_table(&records).await;
    }
}

#[tokio::test]
async fn paused_snapshot_that_blocks_nobody_survives_a_brief_freeze_and_stays_guarded() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, &table(100)).await;
        database.set(&[("max.batch.size", "10")]);
        let mut task = database.start(None).await;
        let mut records = task.take(10).await;
        run_while_frozen(&database, "DO SLEEP(4)");
        // Outlasts the statements that the freeze has triggered.
        tokio::time::sleep(Duration::from_secs(13)).await;
        records.extend(task.poll().await.unwrap());
        alter_while_frozen(&database);
        records.extend(task.take(100 - records.len()).await);
        database.assert_folds_to_table(&records).await;
    }
}

#[tokio::test]
async fn server_ends_the_parallel_snapshot_of_a_frozen_worker() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, &format!("{}; ANALYZE TABLE t", table(3000))).await;
        database.set(&[("max.batch.size", "100"), ("snapshot.max.threads", "3")]);
        let mut task = database.start(None).await;
        let mut records = task.take(300).await;
        alter_while_frozen(&database);
        records.extend(task.take(3000 - records.len()).await);
        database.assert_folds_to_table(&records).await;
    }
}

#[tokio::test]
async fn server_ends_the_load_of_a_frozen_worker() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, &format!("{}; {WIDEN}", table(1000))).await;
        let mut follower = Follower::start(&mut database).await;
        follower
            .until(|follower| {
                follower
                    .replicas
                    .values()
                    .any(|one| one.load == LoadState::Receiving)
            })
            .await;
        alter_while_frozen(&database);
        follower.assert_equal(&mut database).await;
    }
}

#[tokio::test]
async fn server_ends_the_backfill_chunk_of_a_frozen_worker() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, &table(3)).await;
        let task = database.start_streaming().await;
        // The condition holds the chunk's transaction open until the task is no longer polled.
        let condition = format!("GET_LOCK(CONCAT('{}', id), 100)", database.name);
        database.sql("DO GET_LOCK('@3', 0)").await;
        let offset = with_backfill(&database, task, "t", Some(&condition)).await;
        let mut task = database.start(Some(offset)).await;
        let mut reading = Box::pin(task.take(3));
        let is_waiting = || async {
            let sessions = database
                .connect()
                .await
                .query("SHOW FULL PROCESSLIST")
                .await
                .unwrap();
            let mut waiting = sessions
                .iter()
                .filter(|session| session.text(6) == Some("User lock"));
            waiting.any(|session| session.text(7).is_some_and(|sql| sql.contains(&database.name)))
        };
        tokio::select! {
            _ = &mut reading => panic!("the chunk did not wait"),
            outcome = wait_until("the chunk's query", DEADLINE, is_waiting) => outcome.unwrap(),
        }
        database.sql("DO RELEASE_LOCK('@3')").await;
        alter_while_frozen(&database);
        database.assert_folds_to_table(&reading.await).await;
    }
}

#[tokio::test]
async fn verification_yields_to_ddl_on_each_table_that_it_still_locks() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, &format!("{}; CREATE TABLE u LIKE t", table(3))).await;
        database.set(&[("copy.ordered", "true")]);
        let connector = connector(flavor);
        let reader = Reader::open(connector.copy(), &database.config).await.unwrap();
        let mut reader = reader.and_then(Reader::into_source).unwrap();
        let tables = reader.tables().await.unwrap();
        reader.begin().await.unwrap();
        for table in &tables {
            reader.open(&table.definition).await.unwrap();
        }
        for (table, is_locked) in tables.iter().zip([flavor == Flavor::MariaDb, true]) {
            let name = &table.definition.name.as_ref().unwrap().name;
            database.sql(&format!("{LIMIT_WAIT}; DROP TABLE {name}")).await;
            assert_eq!(reader.is_blocking().await.unwrap(), is_locked);
        }
        reader.close().await;
    }
}

#[tokio::test]
async fn verification_works_without_spare_connections() {
    let mut database = Database::private(Flavor::MariaDb, "", &table(3)).await;
    database.sql("ALTER USER cdc WITH MAX_USER_CONNECTIONS 2").await;
    database.set(&[("copy.ordered", "true")]);
    let connector = connector(database.flavor);
    let reader = Reader::open(connector.copy(), &database.config).await.unwrap();
    let mut reader = reader.and_then(Reader::into_source).unwrap();
    let tables = reader.tables().await.unwrap();
    reader.begin().await.unwrap();
    reader.open(&tables[0].definition).await.unwrap();
    assert!(!reader.is_blocking().await.unwrap());
    reader.close().await;
}
