//! Tests restored offsets, and that an offset is not used on a server whose log has other changes at its position.

use std::path::{Path, PathBuf};

use tokio::time::Instant;
use towpath_connect::{ErrorKind, OffsetMap};
use towpath_testkit::{Service, Services};

use crate::support::{DEADLINE, Database, assert_permanent, resume_position, warnings};

const TABLE: &str = "CREATE TABLE t (id serial PRIMARY KEY, v int)";

async fn insert(database: &mut Database, count: u32) {
    database
        .sql(&format!("INSERT INTO t (v) SELECT generate_series(1, {count})"))
        .await;
}

/// Runs a task until it has caught up, and returns its offset.
async fn capture(database: &mut Database, stored: Option<OffsetMap>) -> OffsetMap {
    let mut task = database.start(stored).await;
    database.catch_up(&mut task).await;
    let offset = task.offset.clone().unwrap();
    task.stop().await;
    offset
}

async fn start_server(database: &mut Database) {
    database.services.start(Service::Postgres).await.unwrap();
    database.reconnect().await;
}

/// Copies the data directory with its slot, captures 1,000 more rows, and puts the copy in place. Returns the stopped
/// server, its data directory and the last offset.
async fn restored() -> (Database, PathBuf, OffsetMap) {
    let mut database = Database::on(Services::private(&[Service::Postgres]).await.unwrap(), TABLE).await;
    let first = capture(&mut database, None).await;
    let data = PathBuf::from(database.sql("SHOW data_directory").await.remove(0));
    let backup = data.with_extension("backup");
    database.services.stop(Service::Postgres).await.unwrap();
    copy(&data, &backup);
    start_server(&mut database).await;
    insert(&mut database, 1000).await;
    let offset = capture(&mut database, Some(first)).await;
    database.services.stop(Service::Postgres).await.unwrap();
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(backup, &data).unwrap();
    (database, data, offset)
}

/// Keeps the owner, which the server checks.
fn copy(from: &Path, to: &Path) {
    let status = std::process::Command::new("cp")
        .arg("-a")
        .args([from, to])
        .status();
    assert!(status.unwrap().success());
}

async fn write_past(database: &mut Database, offset: &OffsetMap) {
    insert(database, 3000).await;
    let is_past = format!(
        "SELECT pg_current_wal_flush_lsn() > '{}'",
        resume_position(offset)
    );
    assert_eq!(database.sql(&is_past).await, ["t"]);
}

#[tokio::test]
async fn restored_server_fails_the_task_even_after_its_log_has_passed_the_offset() {
    let (mut database, _, offset) = restored().await;
    start_server(&mut database).await;
    let mut task = database.start(Some(offset.clone())).await;
    let (records, error) = task.until_error().await;
    assert!(records.is_empty());
    assert_permanent(&error, "log ended at");
    let with_gap = task.offset.clone();
    task.stop().await;

    // A task that connects only now finds the gap by the server's last checkpoint.
    write_past(&mut database, &offset).await;
    let (records, error) = database.start(Some(offset)).await.until_error().await;
    assert!(records.is_empty());
    assert_permanent(&error, "the server restarted");

    // After the next checkpoint, only the stored offset knows.
    database.sql("CHECKPOINT").await;
    let error = database.try_start(with_gap.clone()).await.unwrap_err();
    assert_permanent(&error, "log ended at");

    database.set(&[("snapshot.mode", "when_needed")]);
    let mut task = database.start(with_gap).await;
    let mut records = task.take(1).await;
    records.extend(database.catch_up(&mut task).await);
    database.assert_folds_to_table(&records).await;
    assert_eq!(task.offset.as_ref().unwrap().get("towpath_gap"), None);
    task.stop().await;
}

#[tokio::test]
async fn server_promoted_before_the_offset_fails_the_task() {
    let (mut database, data, offset) = restored().await;
    std::fs::write(data.join("standby.signal"), "").unwrap();
    start_server(&mut database).await;
    let error = database.try_start(Some(offset.clone())).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Retriable, "{error}");
    database.sql("SELECT pg_promote()").await;
    write_past(&mut database, &offset).await;
    let error = database.try_start(Some(offset)).await.unwrap_err();
    assert!(
        error.message().contains("left the offset's timeline 1"),
        "{error}"
    );
}

#[tokio::test]
async fn server_crash_is_not_taken_for_a_restore() {
    let mut database = Database::on(Services::private(&[Service::Postgres]).await.unwrap(), TABLE).await;
    let mut task = database.start(None).await;
    insert(&mut database, 100).await;
    let mut records = database.catch_up(&mut task).await;
    let offset = task.offset.clone();
    database.services.kill(Service::Postgres).await.unwrap();
    drop(task);
    start_server(&mut database).await;
    insert(&mut database, 100).await;
    let mut task = database.start(offset).await;
    records.extend(database.catch_up(&mut task).await);
    assert_eq!(records.len(), 200);
    database.assert_folds_to_table(&records).await;
    let offset = task.offset.clone();
    task.stop().await;
    invalidated_slot_is_replaced_as_advised(database, offset).await;
}

async fn invalidated_slot_is_replaced_as_advised(mut database: Database, offset: Option<OffsetMap>) {
    database.sql("ALTER SYSTEM SET max_slot_wal_keep_size = 0").await;
    database.sql("SELECT pg_reload_conf()").await;
    let deadline = Instant::now() + DEADLINE;
    while database.slot("wal_status").await != "lost" {
        assert!(Instant::now() < deadline, "the slot was not invalidated");
        insert(&mut database, 1).await;
        database.sql("SELECT pg_switch_wal()").await;
        database.sql("CHECKPOINT").await;
    }
    let advice = warnings(&database.config).await;
    database.set(&[advice.split('`').find_map(|code| code.split_once('=')).unwrap()]);
    let mut task = database.start(offset).await;
    let records = database.catch_up(&mut task).await;
    database.assert_folds_to_table(&records).await;
    task.stop().await;
    assert_eq!(warnings(&database.config).await, "");
}

#[tokio::test]
async fn offset_of_another_server_fails_the_task_unless_the_slot_is_ahead_and_trusted() {
    let mut database = Database::create(TABLE).await;
    let own = capture(&mut database, None).await;
    let foreign = own.clone().with("towpath_system_id", "1");
    database.set(&[("offset.mismatch.strategy", "trust_slot")]);
    let error = database.try_start(Some(foreign.clone())).await.unwrap_err();
    assert!(error.message().contains("system identifier"), "{error}");

    insert(&mut database, 1).await;
    database
        .slot("pg_replication_slot_advance(slot_name, pg_current_wal_flush_lsn())")
        .await;
    insert(&mut database, 1).await;
    let adopted = capture(&mut database, Some(foreign)).await;
    assert_eq!(adopted.get("towpath_system_id"), own.get("towpath_system_id"));
}

#[tokio::test]
async fn offset_from_a_backup_fails_the_task_with_the_setting_that_resumes_it() {
    let mut database = Database::on(Services::private(&[Service::Postgres]).await.unwrap(), TABLE).await;
    database.set(&[("status.update.interval.ms", "1")]);
    let mut task = database.start(None).await;
    let mut records = database.catch_up(&mut task).await;
    let backup = task.offset.clone().unwrap();

    // The old cluster continues until the slot no longer has the log at the backup's offset.
    let is_released = format!("restart_lsn > '{}'", resume_position(&backup));
    let deadline = Instant::now() + DEADLINE;
    while database.slot(&is_released).await == "f" {
        assert!(Instant::now() < deadline, "the slot did not release the log");
        insert(&mut database, 5).await;
        database.sql("CHECKPOINT").await;
        records.extend(database.catch_up(&mut task).await);
        task.commit(&task.offset.clone().unwrap()).await;
    }
    task.stop().await;
    insert(&mut database, 5).await;
    database.sql("DELETE FROM t WHERE id = 1").await;

    let error = database.try_start(Some(backup.clone())).await.unwrap_err();
    let setting = "`offset.mismatch.strategy=trust_slot`";
    assert!(error.message().contains(setting), "{error}");
    let foreign = backup.clone().with("towpath_system_id", "1");
    let error = database.try_start(Some(foreign)).await.unwrap_err();
    assert!(!error.message().contains(setting), "{error}");

    database.set(&[("offset.mismatch.strategy", "trust_slot")]);
    let mut task = database.start(Some(backup)).await;
    records.extend(database.catch_up(&mut task).await);
    let offset = task.offset.clone();
    task.stop().await;

    database.set(&[("offset.mismatch.strategy", "trust_offset")]);
    insert(&mut database, 5).await;
    let mut task = database.start(offset).await;
    records.extend(database.catch_up(&mut task).await);
    database.assert_folds_to_table(&records).await;
    task.stop().await;
}
