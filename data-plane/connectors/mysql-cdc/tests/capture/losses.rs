//! Tests the known losses after rollbacks, and after writes that are logged as statements.

use towpath_mysql_wire::Flavor;

use crate::ordered::follower::Follower;
use crate::support::{Database, TABLE, flavors, gaps};

/// Captures `t` and `u`, with the default of `auto.backfill`. A trigger on the excluded table `inbox` writes to `t`.
async fn database(flavor: Flavor) -> Database {
    let sql = format!(
        "{TABLE}; CREATE TABLE u LIKE t; CREATE TABLE inbox LIKE t; \
         CREATE TRIGGER forward AFTER INSERT ON inbox FOR EACH ROW INSERT INTO t VALUES (NEW.id, NEW.v)"
    );
    let mut database = Database::create(flavor, &sql).await;
    database.config.remove("auto.backfill");
    database.set(&[("table.exclude.list", "@.inbox")]);
    database
}

fn as_statement(sql: &str) -> String {
    format!("SET binlog_format = STATEMENT; {sql}; SET binlog_format = ROW")
}

fn prepare(table: &str) -> String {
    format!("XA START '@x'; INSERT INTO {table} VALUES (1, 0); XA END '@x'; XA PREPARE '@x'")
}

#[tokio::test]
async fn xa_rollback_is_a_known_loss_of_its_tables_across_restarts() {
    for flavor in flavors().await {
        let mut database = database(flavor).await;
        let mut task = database.start_streaming().await;
        let mut session = database.connect().await;
        database.sql(&format!("{}; XA COMMIT '@x'", prepare("u"))).await;
        for statement in prepare("t").replace('@', &database.name).split("; ") {
            session.query(statement).await.unwrap();
        }
        database.catch_up(&mut task).await;
        assert_eq!(gaps(&task.findings(), "rollback").len(), 0);

        let mut task = database.restart(task, &[]).await;
        session
            .query(&format!("XA ROLLBACK '{}x'", database.name))
            .await
            .unwrap();
        database.catch_up(&mut task).await;
        let reported = gaps(&task.findings(), "rollback");
        assert!(reported.keys().eq(["t"]), "{reported:?}");

        let mut task = database.restart(task, &[]).await;
        assert_eq!(gaps(&task.findings(), "rollback"), reported);

        database.changes(&mut task, "DROP TABLE t").await;
        assert_eq!(gaps(&task.findings(), "rollback").len(), 0);
    }
}

#[tokio::test]
async fn statement_is_a_known_loss_of_the_tables_in_its_database() {
    for flavor in flavors().await {
        let mut database = database(flavor).await;
        database
            .sql("CREATE TABLE cache (id int) ENGINE = MEMORY; INSERT INTO cache VALUES (1)")
            .await;
        database.set(&[("table.exclude.list", "@.inbox,@.cache")]);
        let mut task = database.start_streaming().await;

        let harmless = as_statement("INSERT INTO @_other.marks VALUES (1); DELETE FROM cache");
        database.changes(&mut task, &harmless).await;
        assert_eq!(gaps(&task.findings(), "statement").len(), 0);

        let missed = as_statement("INSERT INTO inbox VALUES (1, 0)");
        assert_eq!(database.changes(&mut task, &missed).await, [""; 0]);
        assert!(gaps(&task.findings(), "statement").keys().eq(["t", "u"]));
    }
}

#[tokio::test]
async fn ordered_copy_reports_a_statement_on_an_excluded_table_until_a_resync() {
    let mut database = database(Flavor::MariaDb).await;
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;

    database
        .sql(&as_statement("INSERT INTO inbox VALUES (1, 0)"))
        .await;
    follower.catch_up(&mut database).await;
    follower.restart(&mut database).await;
    follower.catch_up(&mut database).await;
    let finding = follower.finding("through triggers").unwrap();
    assert!(
        finding.message.contains(&format!("{}.t", database.name)),
        "{finding:?}"
    );

    follower.resync(&mut database, &[]).await;
    follower.assert_equal(&mut database).await;
    assert_eq!(follower.finding("through triggers"), None);
}
