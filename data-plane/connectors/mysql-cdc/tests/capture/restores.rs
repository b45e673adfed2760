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
    for (writer, version, truncates, is_reported) in [
        (own, "2", "false", false),
        (other, "1", "false", true),
        (other, "2", "true", false),
        (unnamed, "2", "false", true),
        (unnamed, "1", "false", false),
    ] {
        database.history.delete();
        database.set(&[("behavior.version", version), ("auto.backfill", truncates)]);
        let first = database.start_streaming().await;
        database.history.replace(own, writer);
        let with_offset = database.restart(first, &[]).await;
        assert_eq!(with_offset.missing_data(), None);
        with_offset.stop().await;
        let task = database.start_streaming().await;
        assert_eq!(
            gaps(&task.findings(), "handover").len(),
            usize::from(is_reported),
            "{writer} {version}"
        );
        task.stop().await;
    }
}
