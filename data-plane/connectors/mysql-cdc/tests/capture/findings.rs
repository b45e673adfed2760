//! Tests the findings of a running task: each appears with its cause, and clears after its fix.

use towpath_connect::{Finding, FindingKind, Severity};
use towpath_mysql_wire::Flavor;
use towpath_testkit::cdc::has_finding;

use crate::ad_hoc_snapshots::with_backfill;
use crate::support::{Database, TABLE, flavors, gaps, lines};

const LIST: &str = "table.include.list";

#[tokio::test]
async fn missing_table_is_reported_until_it_is_created() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, TABLE).await;
        database.set(&[(LIST, "@.t,@.keyless")]);
        let mut task = database.start_streaming().await;
        let found = task.findings();
        assert!(
            has_finding(&found, FindingKind::MissingInput, Severity::Degraded, ".keyless"),
            "{found:?}"
        );

        database.sql("CREATE TABLE keyless (n int)").await;
        let is_notice =
            |found: &[Finding]| has_finding(found, FindingKind::Setting, Severity::Notice, "no primary key");
        task.until_findings(is_notice).await;
        assert_eq!(task.missing_data(), None);
        task.stop().await;
    }
}

#[tokio::test]
async fn corrected_filter_repeats_the_empty_snapshot_and_an_added_table_needs_a_backfill() {
    for flavor in flavors().await {
        let tables = "CREATE TABLE u LIKE t; CREATE TABLE vacant LIKE t; INSERT INTO t VALUES (1, 1); INSERT INTO u VALUES (2, 2)";
        let mut database = Database::create(flavor, &format!("{TABLE}; {tables}")).await;
        database.set(&[(LIST, "t")]);
        let task = database.start_streaming().await;
        let found = task.findings();
        assert!(
            has_finding(
                &found,
                FindingKind::MissingInput,
                Severity::Failing,
                "`database.table`"
            ),
            "{found:?}"
        );

        let mut task = database.restart(task, &[(LIST, "@.t")]).await;
        assert_eq!(lines(&task.until_idle().await), [r#"t r {"id":1,"v":1}"#]);
        assert_eq!(task.missing_data(), None);

        let table = format!("{}.u", database.name);
        for _ in 0..2 {
            task = database.restart(task, &[(LIST, "@.t,@.u,@.vacant")]).await;
            task.until_idle().await;
            let (found, command) = (task.findings(), format!("`kcctl backfill cdc {table}`"));
            assert!(
                has_finding(&found, FindingKind::NeedsBackfill, Severity::Degraded, &command),
                "{found:?}"
            );
        }
        let offset = with_backfill(&database, task, "u", None).await;
        let mut task = database.start(Some(offset)).await;
        assert_eq!(lines(&task.until_idle().await), [r#"u r {"id":2,"v":2}"#]);
        let task = database.restart(task, &[]).await;
        assert_eq!(task.missing_data(), None);
        task.stop().await;
    }
}

#[tokio::test]
async fn table_that_was_hidden_from_the_snapshot_needs_a_backfill_after_a_restart_unless_it_is_new() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, &format!("{TABLE}; INSERT INTO t VALUES (1, 1)")).await;
        let user = "CREATE USER @ IDENTIFIED BY 'p'; GRANT REPLICATION SLAVE, REPLICATION CLIENT, RELOAD ON *.* TO @";
        database.sql(user).await;
        database.set(&[
            (LIST, "@.(t|later)"),
            ("database.user", "@"),
            ("database.password", "p"),
        ]);
        let task = database.start_streaming().await;
        let found = task.findings();
        assert!(
            has_finding(
                &found,
                FindingKind::MissingInput,
                Severity::Failing,
                "`kcctl backfill`"
            ),
            "{found:?}"
        );

        let offset = task.offset.clone();
        task.stop().await;
        let changes = "CREATE TABLE later (id int PRIMARY KEY); INSERT INTO later VALUES (1); \
            GRANT SELECT ON later TO @; GRANT SELECT ON t TO @";
        database.sql(changes).await;
        let mut task = database.start(offset).await;
        assert_eq!(task.missing_data(), None);
        assert_eq!(lines(&task.until_idle().await), [r#"later c {"id":1}"#]);
        let (found, command) = (
            task.findings(),
            format!("`kcctl backfill cdc {}.t`", database.name),
        );
        assert!(
            has_finding(&found, FindingKind::NeedsBackfill, Severity::Degraded, &command),
            "{found:?}"
        );
        task.stop().await;
    }
}

#[tokio::test]
async fn table_that_a_grant_reveals_to_a_running_task_needs_a_backfill_unless_it_is_new_or_dropped() {
    for flavor in flavors().await {
        let tables = "INSERT INTO t VALUES (1, 1); CREATE TABLE written (id int PRIMARY KEY); \
            INSERT INTO written VALUES (1); CREATE TABLE vacant (id int PRIMARY KEY)";
        let mut database = Database::create(flavor, &format!("{TABLE}; {tables}")).await;
        let user = "CREATE USER @ IDENTIFIED BY 'p'; GRANT REPLICATION SLAVE, REPLICATION CLIENT, RELOAD ON *.* TO @";
        database.sql(user).await;
        database.set(&[
            (LIST, "@.(t|written|vacant|later)"),
            ("database.user", "@"),
            ("database.password", "p"),
        ]);
        let mut task = database.start_streaming().await;

        let changes = "CREATE TABLE later (id int PRIMARY KEY); INSERT INTO later VALUES (1); \
            GRANT SELECT ON later TO @; GRANT SELECT ON vacant TO @; GRANT SELECT ON written TO @; \
            GRANT SELECT ON t TO @; INSERT INTO written VALUES (2)";
        database.sql(changes).await;
        let command = format!("`kcctl backfill cdc {0}.t {0}.written`", database.name);
        task.until_findings(|found| {
            has_finding(found, FindingKind::NeedsBackfill, Severity::Degraded, &command)
        })
        .await;

        database.sql("DROP TABLE written").await;
        let command = format!("`kcctl backfill cdc {}.t`", database.name);
        task.until_findings(|found| {
            has_finding(found, FindingKind::NeedsBackfill, Severity::Degraded, &command)
        })
        .await;
        task.stream_until(|offset| {
            !format!("{:?}", offset.get("towpath_unread_tables")).contains(".written")
        })
        .await;
        database
            .sql("CREATE TABLE written (id int PRIMARY KEY); INSERT INTO written VALUES (3)")
            .await;
        database.catch_up(&mut task).await;
        let task = database.restart(task, &[]).await;
        let found = task.findings();
        assert!(
            has_finding(&found, FindingKind::NeedsBackfill, Severity::Degraded, &command),
            "{found:?}"
        );
        task.stop().await;
    }
}

#[tokio::test]
async fn table_that_is_granted_during_a_stop_needs_a_backfill_but_a_swapped_helper_table_does_not() {
    let sql = format!(
        "{TABLE}; CREATE TABLE u LIKE t; INSERT INTO u VALUES (1, 1); CREATE USER @ IDENTIFIED BY 'secret'; \
         GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO @; GRANT SELECT ON t TO @"
    );
    let mut database = Database::create(Flavor::MariaDb, &sql).await;
    database.set(&[("database.user", "@")]);
    let task = database.start_streaming().await;
    let offset = task.offset.clone();
    task.stop().await;
    database
        .sql("CREATE TABLE _t_gho LIKE t; INSERT INTO _t_gho VALUES (1, 1); GRANT SELECT ON @.* TO @")
        .await;
    let mut task = database.start(offset).await;
    // The pause lets the first check list the helper table, and the stream reads nothing before the swap.
    database
        .sql("DO SLEEP(0.5); RENAME TABLE t TO _t_del, _t_gho TO t")
        .await;
    database.settle(&mut task).await;
    assert!(
        gaps(&task.findings(), "unread").keys().eq(["u"]),
        "{:?}",
        task.findings()
    );
    task.stop().await;
    database.sql("DROP USER @").await;
}

#[tokio::test]
async fn background_check_that_cannot_connect_is_reported_until_it_can() {
    let sql = format!(
        "{TABLE}; CREATE USER @ IDENTIFIED BY 'secret'; GRANT REPLICATION SLAVE, REPLICATION CLIENT, SELECT ON *.* TO @"
    );
    let mut database = Database::create(Flavor::MariaDb, &sql).await;
    database.set(&[("database.user", "@")]);
    let mut task = database.start_streaming().await;
    task.until_idle().await;
    for (limit, is_reported) in [(-1, true), (0, false)] {
        database
            .sql(&format!("ALTER USER @ WITH MAX_USER_CONNECTIONS {limit}"))
            .await;
        task.until_findings(|found| {
            has_finding(
                found,
                FindingKind::CheckFailed,
                Severity::Degraded,
                "max_user_connections",
            ) == is_reported
        })
        .await;
    }
    task.stop().await;
    database.sql("DROP USER @").await;
}

#[tokio::test]
async fn added_swapped_and_rewritten_tables_are_backfilled_by_default_unless_rows_are_excluded() {
    let create = |name: &str, id: u32| {
        format!(
            "CREATE TABLE {name} (id int PRIMARY KEY, v varchar(5)); INSERT INTO {name} VALUES ({id}, 'a')"
        )
    };
    let tables = [
        ("t", 1),
        ("_t_gho", 1),
        ("shadow", 2),
        ("added", 3),
        ("private", 4),
    ];
    let tables = tables.map(|(name, id)| create(name, id)).join("; ");
    for flavor in flavors().await {
        let mut database = Database::create(flavor, &tables).await;
        database.config.remove("auto.backfill");
        database.set(&[
            (LIST, "@.t,@.private"),
            ("snapshot.include.collection.list", "@.t,@.added"),
        ]);
        let task = database.start_streaming().await;

        let mut task = database.restart(task, &[(LIST, "@.t,@.private,@.added")]).await;
        assert_eq!(lines(&task.until_idle().await), [r#"added r {"id":3,"v":"a"}"#]);
        assert_eq!(task.missing_data(), None);

        let mut is_replaced = false;
        for (migration, expected) in [
            ("ALTER TABLE t MODIFY v varchar(500)", &[][..]),
            ("RENAME TABLE t TO _t_del, _t_gho TO t", &[]),
            (
                "RENAME TABLE t TO t_old, shadow TO t",
                &[r#"t r {"id":2,"v":"a"}"#],
            ),
            ("ALTER TABLE private CHANGE v w varchar(5)", &[]),
        ] {
            database.sql(migration).await;
            let mut records = database.catch_up(&mut task).await;
            records.extend(task.until_idle().await);
            assert_eq!(lines(&records), expected, "{migration}");

            is_replaced |= migration.contains("shadow");
            let keeps_old_rows = task.findings().iter().any(|finding| finding.is_for_mirrors);
            assert_eq!(keeps_old_rows, is_replaced, "{migration}");
        }
        let command = format!("`kcctl backfill cdc {}.private`", database.name);
        assert!(
            task.missing_data().unwrap().contains(&command),
            "{:?}",
            task.findings()
        );
        task.stop().await;
    }
}

#[tokio::test]
async fn dropped_partition_and_table_that_is_renamed_into_a_wildcard_are_reported_by_default() {
    let tables = "CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id) \
                  (PARTITION low VALUES LESS THAN (5), PARTITION high VALUES LESS THAN MAXVALUE); \
                  INSERT INTO t VALUES (1), (7); CREATE TABLE private (id int PRIMARY KEY); INSERT INTO private VALUES (1)";
    for flavor in flavors().await {
        let mut database = Database::create(flavor, tables).await;
        database.config.remove("auto.backfill");
        database.set(&[(LIST, "@.t.*")]);
        let mut task = database.start_streaming().await;

        database
            .sql("ALTER TABLE t DROP PARTITION low; RENAME TABLE private TO tokens")
            .await;
        let mut records = database.catch_up(&mut task).await;
        records.extend(task.until_idle().await);

        assert_eq!(lines(&records), [""; 0]);
        let found = task
            .until_findings(|found| !gaps(found, "unread").is_empty())
            .await;
        assert!(gaps(&found, "stale-rows").keys().eq(["t"]), "{found:?}");
        assert!(gaps(&found, "unread").keys().eq(["tokens"]), "{found:?}");
        task.stop().await;
    }
}
