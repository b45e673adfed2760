//! Tests the gaps that the binlog does not show: unlogged restores, and a connector that replaces another.

use towpath_mysql_wire::Flavor;

use crate::support::{Database, TABLE, flavors, gaps};

/// Creation times have whole seconds.
const NEXT_SECOND: &str = "DO SLEEP(1.05)";

/// What a default mysqldump of a server with GTIDs does to a table.
pub(crate) fn restore(table: &str) -> String {
    format!(
        "SET sql_log_bin = 0; DROP TABLE IF EXISTS {table}; CREATE TABLE {table} (id int PRIMARY KEY, v int); \
         INSERT INTO {table} VALUES (7, 7); SET sql_log_bin = 1"
    )
}

async fn restore_among_logged_statements(flavor: Flavor) {
    let others = ["u", "a", "i", "o", "r", "m"].map(|name| format!("CREATE TABLE {name} LIKE t"));
    let mut database = Database::create(
        flavor,
        &format!("{TABLE}; {}; ALTER TABLE m ENGINE MyISAM", others.join("; ")),
    )
    .await;
    let logged = "ALTER TABLE a FORCE; CREATE INDEX x ON i (v); DROP INDEX x ON i; OPTIMIZE TABLE a, o; TRUNCATE m; \
                  CREATE TABLE _gho LIKE r; RENAME TABLE r TO _del, _gho TO r; DROP TABLE _del";
    let mut task = database.start_streaming().await;
    database
        .sql(&format!("{NEXT_SECOND}; {logged}; {}", restore("t")))
        .await;
    let found = task
        .until_findings(|found| !gaps(found, "unlogged-change").is_empty())
        .await;
    let first = gaps(&found, "unlogged-change");
    assert!(first.keys().eq(["t"]), "{found:?}");

    let offset = task.offset.clone();
    task.stop().await;
    database
        .sql(&format!("{NEXT_SECOND}; {logged}; {}", restore("u")))
        .await;
    let mut task = database.start(offset).await;
    assert_eq!(gaps(&task.findings(), "unlogged-change"), first);
    task.until_idle().await;
    let second = gaps(&task.findings(), "unlogged-change");
    assert!(
        second.keys().eq(["t", "u"]) && second["t"] == first["t"],
        "{second:?}"
    );
    task.stop().await;
}

#[tokio::test]
async fn unlogged_restore_is_a_gap_while_streaming_and_across_a_stop_but_logged_ddl_is_not() {
    futures::future::join_all(flavors().await.into_iter().map(restore_among_logged_statements)).await;
}

#[tokio::test]
async fn replacement_without_the_offset_reports_the_missed_deletes_unless_it_truncates() {
    let (own, other) = (r#""towpathConnector":"cdc""#, r#""towpathConnector":"old""#);
    let unnamed = r#""towpathConnector":null"#;
    let mut database = Database::create(Flavor::MariaDb, TABLE).await;
    database.set(&[("skipped.operations", "none")]);
    for (writer, truncates, is_reported) in [
        (own, "false", false),
        (other, "false", true),
        (other, "true", false),
        (unnamed, "false", true),
    ] {
        database.history.delete();
        database.set(&[("auto.backfill", truncates)]);
        let first = database.start_streaming().await;
        database.history.replace(own, writer);
        let with_offset = database.restart(first, &[]).await;
        assert_eq!(with_offset.missing_data(), None);
        with_offset.stop().await;
        let task = database.start_streaming().await;
        assert_eq!(
            gaps(&task.findings(), "handover").len(),
            usize::from(is_reported),
            "{writer}"
        );
        task.stop().await;
    }
}

#[tokio::test]
async fn start_after_a_reset_or_with_a_new_history_reports_the_missed_deletes() {
    let mut database = Database::create(Flavor::MariaDb, TABLE).await;
    for (previous, skipped, words) in [
        ("{}", "t", Some("an earlier connector")),
        (r#"{"pos":4}"#, "t", Some("offsets were reset")),
        ("{}", "d", None),
    ] {
        database.history.delete();
        database.set(&[
            ("towpath.previous.position", previous),
            ("skipped.operations", skipped),
        ]);
        let task = database.start_streaming().await;
        let report = task.missing_data();
        assert_eq!(report.is_some(), words.is_some(), "{report:?}");
        assert!(report.unwrap_or_default().contains(words.unwrap_or_default()));
        let task = database.restart(task, &[]).await;
        assert_eq!(task.missing_data(), None);
        task.stop().await;
    }
}

#[tokio::test]
async fn file_position_from_another_server_is_a_gap() {
    let mut database = Database::create(Flavor::MariaDb, TABLE).await;
    // This class uses no GTIDs on MariaDB.
    database.flavor = Flavor::MySql;
    let own = database.start_streaming().await.offset.unwrap();
    let foreign = own.clone().with("towpath_creation_times", "[99,0,[]]");
    for (offset, count) in [(own, 0), (foreign, 1)] {
        let task = database.start(Some(offset)).await;
        assert_eq!(gaps(&task.findings(), "lost-changes").len(), count);
        task.stop().await;
    }
}

#[tokio::test]
async fn restore_with_other_columns_or_labels_replaces_the_definition() {
    let tables = "CREATE TABLE t (v int, id int PRIMARY KEY); CREATE TABLE e (v enum('a', 'b', 'c'))";
    let mut database = Database::create(Flavor::MariaDb, tables).await;
    let offset = database.start_streaming().await.offset;
    let labels = "SET sql_log_bin = 0; DROP TABLE e; CREATE TABLE e (v enum('a', 'c'))";
    database
        .sql(&format!("{NEXT_SECOND}; {labels}; {}", restore("t")))
        .await;
    let mut task = database.start(offset).await;
    task.until_idle().await;
    for id in [1, 2] {
        let sql = format!("INSERT INTO t VALUES ({id}, 9); INSERT INTO e VALUES ('c')");
        let expected = [
            format!(r#"t c {{"id":{id},"v":9}}"#),
            r#"e c {"v":"c"}"#.to_owned(),
        ];
        assert_eq!(database.changes(&mut task, &sql).await, expected);
        task = database.restart(task, &[]).await;
    }
    task.stop().await;
}
