//! Tests the events and hidden columns that only MariaDB logs.

use towpath_mysql_wire::Flavor;

use crate::support::{Database, TABLE};

#[tokio::test]
async fn a_two_phase_alter_applies_once_and_only_if_it_commits() {
    let mut database = Database::create(Flavor::MariaDb, TABLE).await;
    let mut task = database.start_streaming().await;
    let sql = "INSERT INTO t VALUES (1, -1)";
    assert_eq!(database.changes(&mut task, sql).await, [r#"t c {"id":1,"v":-1}"#]);
    let mut session = database.connect().await;
    session.query("SET binlog_alter_two_phase = 1").await.unwrap();
    let failed = session.query("ALTER TABLE t MODIFY v int unsigned").await;
    assert_eq!(failed.unwrap_err().code(), Some(1264));
    let swap = "ALTER TABLE t CHANGE id v int, CHANGE v id int, FORCE, ALGORITHM = COPY";
    session.query(swap).await.unwrap();
    let changes = database.changes(&mut task, "INSERT INTO t VALUES (2, -2)").await;
    assert_eq!(changes, [r#"t c {"v":2,"id":-2}"#]);
}

#[tokio::test]
async fn hash_columns_and_sequences_work_with_default_row_metadata() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY, v text, UNIQUE (v)); CREATE SEQUENCE s NOCACHE";
    let mut database = Database::private(Flavor::MariaDb, "--binlog-row-metadata=NO_LOG", sql).await;
    let mut task = database.start_streaming().await;
    let sql = "INSERT INTO t VALUES (NEXTVAL(s), 'a')";
    assert_eq!(
        database.changes(&mut task, sql).await,
        [r#"t c {"id":1,"v":"a"}"#]
    );
    let sql = "CREATE SEQUENCE gone START 5; INSERT INTO t VALUES (NEXTVAL(gone), 'b'); DROP SEQUENCE gone";
    assert_eq!(
        database.changes(&mut task, sql).await,
        [r#"t c {"id":5,"v":"b"}"#]
    );
}

#[tokio::test]
async fn a_table_with_hidden_system_versioning_fails_the_task_with_that_reason() {
    let mut database = Database::create(Flavor::MariaDb, &format!("{TABLE} WITH SYSTEM VERSIONING")).await;
    let offset = database.start_streaming().await.offset;
    database.sql("INSERT INTO t VALUES (1, 0)").await;
    let message = database.failure(offset).await;
    assert!(message.contains("system versioning"), "{message}");
}
