//! Tests that no scan keeps the application's DDL waiting, even if its worker is frozen.

use futures::FutureExt;
use tokio::runtime::Builder;
use towpath_connect::ErrorKind;
use towpath_connect::copy::LoadState;
use towpath_copy::verify::{Reader, SourceReader};
use towpath_testkit::cdc::scan_all;

use crate::ad_hoc_snapshots::wait_for;
use crate::ordered::follower::Follower;
use crate::support::{Database, connect, connector};

const ROWS: usize = 1000;
/// The rows exceed the socket buffers, so that their query stays in progress.
const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, v int, filler text DEFAULT repeat('x', 40000)); \
    INSERT INTO t SELECT generate_series(1, 1000), 0";
const LOCK: &str = "SET LOCAL lock_timeout = '25s'; LOCK t";

/// Runs SQL from another thread, and meanwhile blocks the test's runtime with all of the connector's tasks.
fn run_while_frozen(database: &Database, sql: &str) {
    let config = &database.config;
    let run = async {
        let mut connection = connect(config).await;
        connection.query("SET lock_timeout = '25s'").await.unwrap();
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

async fn copy_reader(database: &mut Database) -> Box<dyn SourceReader> {
    database.set(&[("copy.ordered", "true")]);
    let connector = connector();
    let reader = Reader::open(connector.copy(), &database.config).await.unwrap();
    reader.and_then(Reader::into_source).unwrap()
}

async fn with_own_role() -> Database {
    let mut database = Database::create(TABLE).await;
    database
        .sql("GRANT SELECT ON t TO PUBLIC; CREATE PUBLICATION dbz_publication FOR TABLE t")
        .await;
    database.use_own_role().await;
    database
}

#[tokio::test]
async fn frozen_snapshot_yields_and_reads_each_row_once_without_an_error() {
    for ddl in ["ALTER TABLE t ADD w int", "CREATE INDEX CONCURRENTLY ON t (v)"] {
        let mut database = with_own_role().await;
        database.set(&[("max.batch.size", "10")]);
        let mut task = database.start(None).await;
        let mut records = task.take(1).await;
        database.set(&[("database.user", "postgres")]);
        run_while_frozen(&database, ddl);
        records.extend(database.catch_up(&mut task).await);
        assert_eq!(records.len(), ROWS);
        database.assert_folds_to_table(&records).await;
    }
}

#[tokio::test]
async fn snapshot_that_would_repeat_rows_does_not_yield_to_an_index_build() {
    let mut database = Database::create(&format!(
        "{TABLE}; ALTER TABLE t DROP CONSTRAINT t_pkey, REPLICA IDENTITY FULL"
    ))
    .await;
    database.set(&[("max.batch.size", "10")]);
    let mut task = database.start(None).await;
    let first = task.take(1).await;
    let mut connection = connect(&database.config).await;
    connection.query("SET lock_timeout = '3s'").await.unwrap();
    let built = connection.query("CREATE INDEX CONCURRENTLY ON t (v)").await;
    assert_eq!(built.err().unwrap().code(), Some("55P03"));
    assert_eq!(first.len() + database.catch_up(&mut task).await.len(), ROWS);
}

#[tokio::test]
async fn snapshot_releases_the_tables_that_it_has_read() {
    let mut database = Database::create(&format!("CREATE TABLE a AS SELECT 1 id; {TABLE}")).await;
    database.set(&[("snapshot.mode", "initial_only")]);
    let mut task = database.start(None).await;
    task.take(2).await;
    database.sql("BEGIN; LOCK a NOWAIT; COMMIT").await;
}

#[tokio::test]
async fn frozen_load_yields_and_is_repeated() {
    let mut database = Database::create(TABLE).await;
    let mut follower = Follower::start(&mut database).await;
    follower.until(is_loading).await;
    run_while_frozen(&database, LOCK);
    follower.assert_equal(&mut database).await;
}

fn is_loading(follower: &mut Follower) -> bool {
    follower
        .replicas
        .values()
        .any(|replica| replica.load == LoadState::Receiving)
}

#[tokio::test]
async fn load_without_plpgsql_yields_while_its_worker_runs() {
    let mut database = Database::create(&format!("{TABLE}; DROP EXTENSION plpgsql")).await;
    let mut follower = Follower::start(&mut database).await;
    follower.until(is_loading).await;
    database.sql(LOCK).await;
    follower.assert_equal(&mut database).await;
}

#[tokio::test]
async fn snapshot_works_if_its_role_cannot_run_a_guard() {
    for object in ["pg_locks", "FUNCTION pg_terminate_backend"] {
        let mut database = with_own_role().await;
        let sql = format!("REVOKE ALL ON {object} FROM PUBLIC; DELETE FROM t WHERE id > 3");
        database.sql(&sql).await;
        database.set(&[("snapshot.mode", "initial_only")]);
        assert_eq!(database.start(None).await.until_idle().await.len(), 3);
    }
}

#[tokio::test]
async fn frozen_verification_yields_and_can_begin_again() {
    let mut database = Database::create(TABLE).await;
    let mut reader = copy_reader(&mut database).await;
    let tables = reader.tables().await.unwrap();
    reader.begin().await.unwrap();
    reader.open(&tables[0].definition).await.unwrap();
    run_while_frozen(&database, LOCK);
    assert!(reader.is_blocking().await.unwrap());
    reader.end().await.unwrap();

    reader.begin().await.unwrap();
    reader.open(&tables[0].definition).await.unwrap();
    assert!(!reader.is_blocking().await.unwrap());
    reader.close().await;
    let is_alone = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() \
        AND backend_type = 'client backend' HAVING count(*) = 1";
    wait_for(&mut database, is_alone).await;
}

#[tokio::test]
async fn verification_works_without_a_spare_connection() {
    let mut database = with_own_role().await;
    let limit = format!("ALTER ROLE {} CONNECTION LIMIT 1", database.name);
    database.sql(&limit).await;
    let mut reader = copy_reader(&mut database).await;
    let tables = reader.tables().await.unwrap();
    reader.begin().await.unwrap();
    reader.open(&tables[0].definition).await.unwrap();
    assert!(!reader.is_blocking().await.unwrap());
}

#[tokio::test]
async fn server_ends_a_chunk_that_is_not_read() {
    let mut database = Database::create(TABLE).await;
    let mut reader = connector().row_reader(&database.config).await.unwrap().unwrap();
    let mut scan = Box::pin(scan_all(&mut *reader, "public.t"));
    let others = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid() \
        AND backend_type = 'client backend'";
    // Each step lets the scan send one more query, until a result fills the buffers. The server may close the session
    // before the test sees that.
    let or_closed = format!("UNION SELECT 1 WHERE NOT EXISTS ({others})");
    let is_sending = format!("{others} AND wait_event = 'ClientWrite' {or_closed}");
    let is_waiting = format!("{others} AND wait_event_type = 'Client' {or_closed}");
    while database.sql(&is_sending).await.is_empty() {
        assert!((&mut scan).now_or_never().is_none());
        wait_for(&mut database, &is_waiting).await;
    }
    database.sql(LOCK).await;
    assert_eq!(scan.await.len(), ROWS);
}

#[tokio::test]
async fn server_ends_an_abandoned_check_of_the_catalog() {
    let mut database = Database::create("CREATE TABLE t (id int PRIMARY KEY)").await;
    database.set(&[
        ("auto.backfill", "true"),
        ("skipped.operations", "none"),
        ("auto.backfill.interval.ms", "1000"),
    ]);
    let mut task = database.start(None).await;
    database.catch_up(&mut task).await;
    let mut polls = Box::pin(task.until_error());
    let is_checking = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() \
        AND state = 'idle in transaction' AND backend_xmin IS NOT NULL AND backend_type = 'client backend'";
    while database.sql(is_checking).await.is_empty() {
        assert!((&mut polls).now_or_never().is_none());
    }
    run_while_frozen(&database, "CREATE INDEX CONCURRENTLY ON t (id)");
}

#[tokio::test]
async fn change_of_a_replica_identity_does_not_queue_behind_a_long_reader() {
    let mut database = Database::create("CREATE TABLE t (id int PRIMARY KEY)").await;
    database.set(&[("replica.identity.autoset.values", "public.t:FULL")]);
    database.sql("BEGIN; TABLE t").await;
    let error = database.start_without_waiting(None).await.err().unwrap();
    assert_eq!(error.kind(), ErrorKind::Retriable);
    assert!(error.message().contains("55P03"), "{error}");
}
