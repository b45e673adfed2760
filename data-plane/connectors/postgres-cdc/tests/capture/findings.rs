//! Tests the findings of a running task: each appears with its cause, and clears after its fix.

use serde_json::json;
use tokio::time::{Instant, sleep};
use towpath_connect::{Finding, FindingKind, OffsetMap, Severity};
use towpath_testkit::cdc::{DEADLINE, POLL, has_finding};

use crate::ad_hoc_snapshots::{finish, with_backfill};
use crate::support::{Database, Task, lines, printed_sql};

const TABLES: &str = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1); \
    CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (2); CREATE TABLE empty (id int PRIMARY KEY)";
const LIST: &str = "table.include.list";
const NO_AUTO_BACKFILL: (&str, &str) = ("auto.backfill", "false");

pub(crate) async fn restart(database: &mut Database, task: Task, entries: &[(&str, &str)]) -> Task {
    let offset = task.offset.clone();
    task.stop().await;
    database.set(entries);
    database.start(offset).await
}

#[tokio::test]
async fn missing_table_is_reported_until_it_is_created_and_is_then_no_backfill() {
    let mut database =
        Database::create("CREATE TABLE signals (id text PRIMARY KEY, type text, data text)").await;
    database.set(&[
        (LIST, "public.t,public.later_.*"),
        ("signal.data.collection", "public.signals"),
    ]);
    let mut task = database.start(None).await;
    let found = task.findings();
    assert!(
        has_finding(
            &found,
            FindingKind::MissingInput,
            Severity::Failing,
            "`schema.table`"
        ),
        "{found:?}"
    );
    assert_eq!(found[0].key.as_deref(), Some(LIST));

    task.until_idle().await;
    database
        .sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
        .await;
    let is_notice =
        |found: &[Finding]| has_finding(found, FindingKind::MissingInput, Severity::Notice, "later_");
    task.until_findings(is_notice).await;
    assert_eq!(task.missing_data(), None);

    // The stream has delivered the table's rows, so another filter needs neither a snapshot nor a backfill.
    database.catch_up(&mut task).await;
    let mut task = restart(&mut database, task, &[(LIST, "public.t")]).await;
    assert_eq!(lines(&task.until_idle().await), [""; 0]);
    assert_eq!(task.missing_data(), None);
    task.stop().await;
}

#[tokio::test]
async fn snapshot_of_no_table_is_repeated_after_the_filter_is_corrected() {
    let mut database = Database::create(TABLES).await;
    database.set(&[(LIST, "t")]);
    let mut task = database.start(None).await;
    task.until_idle().await;
    let mut task = restart(&mut database, task, &[]).await;
    task.until_idle().await;
    let mut task = restart(&mut database, task, &[(LIST, "public.t")]).await;
    assert_eq!(lines(&task.until_idle().await), [r#"t r {"id":1}"#]);
    assert_eq!(task.missing_data(), None);
    task.stop().await;
}

#[tokio::test]
async fn added_table_with_rows_is_reported_across_restarts_until_it_is_backfilled() {
    let mut database = Database::create(TABLES).await;
    database.set(&[(LIST, "public.t"), NO_AUTO_BACKFILL]);
    let mut task = database.start(None).await;
    task.until_idle().await;
    let before = task.offset.clone().unwrap();
    for _ in 0..2 {
        task = restart(&mut database, task, &[(LIST, "public.(t|u|empty)")]).await;
        task.until_idle().await;
        let (found, command) = (task.findings(), "`kcctl backfill cdc public.u`");
        assert!(
            has_finding(&found, FindingKind::NeedsBackfill, Severity::Degraded, command),
            "{found:?}"
        );
        assert!(task.missing_data().unwrap().contains("`message.key.columns`"));
    }
    let offset = with_backfill(task, json!({"tables": ["public.u"]})).await;
    let mut task = database.start(Some(offset)).await;
    assert_eq!(
        lines(&finish(&mut database, &mut task).await),
        [r#"u r {"id":2}"#]
    );
    let task = restart(&mut database, task, &[]).await;
    assert_eq!(task.missing_data(), None);
    task.stop().await;

    // Neither an offset of Debezium nor a connector that wants no existing rows gives a finding.
    let fields = before.iter().filter(|(key, _)| !key.starts_with("towpath_"));
    let debezium = fields.fold(OffsetMap::new(), |offset, (key, value)| {
        offset.with(key, value.clone())
    });
    for (offset, mode) in [(debezium, "initial"), (before, "no_data")] {
        database.set(&[("snapshot.mode", mode)]);
        let task = database.start(Some(offset)).await;
        assert_eq!(task.missing_data(), None, "{mode}");
        task.stop().await;
    }
}

#[tokio::test]
async fn unpublished_table_and_lossy_setting_are_reported_and_the_missed_rows_need_a_backfill() {
    let mut database = Database::create(&format!("{TABLES}; CREATE TABLE keyless (n int)")).await;
    let publication =
        "CREATE PUBLICATION dbz_publication FOR TABLE t, u, empty, keyless WITH (publish = 'insert, update')";
    database.sql(publication).await;
    database.set(&[
        (LIST, "public.t,public.u,public.keyless,public.empty"),
        NO_AUTO_BACKFILL,
    ]);
    let mut task = database.start(None).await;
    assert_eq!(task.missing_data(), None);

    database
        .sql("ALTER PUBLICATION dbz_publication DROP TABLE u, empty")
        .await;
    let is_reported = |found: &[Finding]| {
        has_finding(
            found,
            FindingKind::IncompleteCopy,
            Severity::Degraded,
            "ADD TABLE public.empty, public.u;",
        ) && has_finding(found, FindingKind::Setting, Severity::Degraded, "omits DELETE")
            && has_finding(found, FindingKind::Setting, Severity::Notice, "public.keyless")
    };
    task.until_findings(is_reported).await;

    let fix = "ALTER PUBLICATION dbz_publication ADD TABLE u; \
               ALTER PUBLICATION dbz_publication SET (publish = 'insert, update, delete')";
    database.sql(fix).await;
    // The rows of `empty` follow its publication, so the stream has them.
    database
        .sql("ALTER PUBLICATION dbz_publication ADD TABLE empty")
        .await;
    database.sql("INSERT INTO empty VALUES (1)").await;
    let needs_only_backfill = |found: &[Finding]| {
        let problems = found.iter().filter(|finding| finding.severity > Severity::Notice);
        let command = "`kcctl backfill cdc public.u`";
        problems.count() == 1 && has_finding(found, FindingKind::NeedsBackfill, Severity::Degraded, command)
    };
    task.until_findings(needs_only_backfill).await;
    task.stop().await;
}

#[tokio::test]
async fn detached_partition_empty_unreadable_table_and_dropped_table_need_no_backfill() {
    let others = "CREATE TABLE p (id int PRIMARY KEY) PARTITION BY LIST (id); \
        CREATE TABLE p_2 PARTITION OF p FOR VALUES IN (2); INSERT INTO p VALUES (2); \
        CREATE TABLE p_1 PARTITION OF p FOR VALUES IN (1); INSERT INTO p VALUES (1); CREATE TABLE keyless (n int)";
    let mut database = Database::create(&format!("{TABLES}; {others}")).await;
    let (role, password) = (database.name.clone(), database.services.postgres().password);
    let setup = format!(
        "CREATE ROLE {role} LOGIN REPLICATION PASSWORD '{password}'; GRANT SELECT ON ALL TABLES IN SCHEMA public TO {role}; \
         CREATE PUBLICATION dbz_publication FOR TABLE t, u, empty, keyless, p, p_1"
    );
    database.sql(&setup).await;
    database.set(&[
        ("database.user", &role),
        ("publication.autocreate.mode", "disabled"),
    ]);
    let mut task = database.start(None).await;
    task.until_idle().await;
    // The tables are checked before the settings, so the changes below follow the first check.
    task.until_findings(|found| has_finding(found, FindingKind::Setting, Severity::Notice, "public.keyless"))
        .await;

    let changes = "CREATE TABLE denied (id int PRIMARY KEY); INSERT INTO denied VALUES (1); \
        CREATE TABLE denied_empty (id int PRIMARY KEY); ALTER TABLE p DETACH PARTITION p_1; \
        ALTER PUBLICATION dbz_publication ADD TABLE denied, denied_empty, p_2";
    database.sql(changes).await;
    let needs_backfill = |found: &[Finding]| {
        let command = "`kcctl backfill cdc public.denied`";
        has_finding(found, FindingKind::NeedsBackfill, Severity::Degraded, command)
    };
    task.until_findings(needs_backfill).await;

    database.sql("DROP TABLE denied").await;
    task.until_findings(|found| !needs_backfill(found)).await;
    let recreate = "CREATE TABLE denied (id int PRIMARY KEY); GRANT SELECT ON denied TO PUBLIC; \
        ALTER PUBLICATION dbz_publication ADD TABLE denied";
    database.sql(recreate).await;
    database.sql("INSERT INTO denied VALUES (2)").await;
    database.catch_up(&mut task).await;
    let task = restart(&mut database, task, &[]).await;
    assert_eq!(task.missing_data(), None);
    task.stop().await;
}

#[tokio::test]
async fn deliberate_selection_of_tables_is_at_most_a_notice() {
    let others = "CREATE UNLOGGED TABLE scratch (id int PRIMARY KEY); \
        CREATE TABLE p (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE old PARTITION OF p DEFAULT; \
        CREATE PUBLICATION dbz_publication FOR TABLE t";
    let by_schema = [
        ("schema.include.list", "public"),
        ("table.exclude.list", "public.old"),
    ];
    for filters in [&by_schema[..], &[(LIST, r"public\.(t|u|scratch)")]] {
        let mut database = Database::create(&format!("{TABLES}; {others}")).await;
        database.set(filters);
        let mut task = database.start(None).await;
        let has_settings =
            |found: &[Finding]| found.iter().any(|finding| finding.kind == FindingKind::Setting);
        let found = task.until_findings(has_settings).await;
        assert!(
            has_finding(&found, FindingKind::IncompleteCopy, Severity::Notice, "public.u"),
            "{found:?}"
        );
        for finding in found {
            assert!(
                finding.severity == Severity::Notice && !finding.to_string().contains("public.old"),
                "{finding}"
            );
        }
        task.stop().await;
    }
}

#[tokio::test]
async fn connector_for_logical_messages_needs_no_table() {
    for entry in [
        ("table.exclude.list", ".*"),
        ("message.prefix.include.list", "outbox"),
    ] {
        let mut database = Database::create("SELECT 1").await;
        database.set(&[entry]);
        let task = database.start(None).await;
        assert_eq!(task.missing_data(), None, "{entry:?}");
        task.stop().await;
    }
}

#[tokio::test]
async fn table_with_rows_that_a_restart_publishes_needs_a_backfill() {
    let parent = "CREATE TABLE t_parent (id int PRIMARY KEY) PARTITION BY LIST (id)";
    let mut database = Database::create(&format!("{TABLES}; {parent}")).await;
    database.set(&[
        (LIST, "public.t.*"),
        ("publication.autocreate.mode", "filtered"),
        NO_AUTO_BACKFILL,
    ]);
    let mut task = database.start(None).await;
    task.until_idle().await;
    let added = "CREATE TABLE t_2 (id int PRIMARY KEY); INSERT INTO t_2 VALUES (1); \
        CREATE TABLE t_empty (id int PRIMARY KEY); \
        CREATE TABLE t_part PARTITION OF t_parent DEFAULT; INSERT INTO t_part VALUES (1)";
    database.sql(added).await;
    for _ in 0..2 {
        task = restart(&mut database, task, &[]).await;
        database.catch_up(&mut task).await;
        let (found, command) = (task.findings(), "`kcctl backfill cdc public.t_2`");
        assert!(
            has_finding(&found, FindingKind::NeedsBackfill, Severity::Degraded, command),
            "{found:?}"
        );
    }
    task.stop().await;
}

#[tokio::test]
async fn retained_wal_above_the_threshold_is_reported_only_while_the_task_does_not_read() {
    let mut database = Database::create(TABLES).await;
    database.set(&[("slot.retention.warning.bytes", "1")]);
    let mut task = database.start(None).await;
    task.until_idle().await;
    database.sql("INSERT INTO t VALUES (3)").await;
    let is_reported = |found: &[Finding]| {
        has_finding(
            found,
            FindingKind::RetainedLog,
            Severity::Degraded,
            &database.name,
        )
    };
    let deadline = Instant::now() + DEADLINE;
    while !is_reported(&task.findings()) {
        assert!(Instant::now() < deadline, "the slot was not reported");
        sleep(POLL).await;
    }
    // The slot retains as much as before, as it does between two offset commits.
    task.poll().await.unwrap();
    assert!(!is_reported(&task.findings()), "{:?}", task.findings());
    task.stop().await;
}

#[tokio::test]
async fn table_that_is_republished_during_a_stop_is_reported_until_all_rows_are_backfilled() {
    let setup = "ALTER TABLE u ADD v int; CREATE PUBLICATION dbz_publication FOR TABLE t, u, empty";
    let mut database = Database::create(&format!("{TABLES}; {setup}")).await;
    database.set(&[NO_AUTO_BACKFILL]);
    let mut task = database.start(None).await;
    task.stream_until(|offset| offset.get("towpath_known_tables").is_some())
        .await;
    let offset = task.offset.clone();
    task.stop().await;
    database
        .sql("ALTER PUBLICATION dbz_publication DROP TABLE t")
        .await;
    database.sql("INSERT INTO t VALUES (2)").await;
    // A new column list replaces the entry of `u` without a gap.
    if database.version() >= 150_000 {
        database
            .sql("ALTER PUBLICATION dbz_publication SET TABLE u (id, v), empty")
            .await;
    }
    let found = crate::support::warnings(&database.config).await;
    database.sql(printed_sql(&found)[0]).await;

    let command = "`kcctl backfill cdc public.t`";
    let mut task = database.start(offset).await;
    task.until_idle().await;
    assert!(
        task.missing_data().unwrap().contains(command),
        "{:?}",
        task.findings()
    );

    // Neither another setting nor a partial backfill repairs the gap.
    database.set(&[("snapshot.mode", "no_data")]);
    let offset = with_backfill(task, json!({"tables": ["public.t"], "condition": "id = 1"})).await;
    let mut task = database.start(Some(offset)).await;
    task.until_idle().await;
    assert!(task.missing_data().unwrap().contains(command));

    let offset = with_backfill(task, json!({"tables": ["public.t"]})).await;
    let mut task = database.start(Some(offset)).await;
    assert_eq!(
        lines(&task.until_idle().await),
        [r#"t r {"id":1}"#, r#"t r {"id":2}"#]
    );
    assert_eq!(task.missing_data(), None);
    task.stop().await;
}

#[tokio::test]
async fn background_check_without_a_connection_is_degraded_until_it_gets_one() {
    let setup = "GRANT SELECT ON t, u, empty TO PUBLIC; CREATE PUBLICATION dbz_publication FOR ALL TABLES";
    let mut database = Database::create(&format!("{TABLES}; {setup}")).await;
    database.use_own_role().await;
    let mut task = database.start(None).await;
    task.until_idle().await;
    let role = database.name.clone();
    database
        .sql(&format!("ALTER ROLE {role} CONNECTION LIMIT 1"))
        .await;
    let disconnect = format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{role}' AND query LIKE '/* slot%'"
    );
    let is_reported = |found: &[Finding]| {
        has_finding(
            found,
            FindingKind::CheckFailed,
            Severity::Degraded,
            "too many connections",
        )
    };
    let deadline = Instant::now() + DEADLINE;
    while database.sql(&disconnect).await.is_empty() && !is_reported(&task.findings()) {
        assert!(Instant::now() < deadline, "the checks have no connection");
        task.poll().await.unwrap();
    }
    task.until_findings(is_reported).await;
    database
        .sql(&format!("ALTER ROLE {role} CONNECTION LIMIT -1"))
        .await;
    task.until_findings(<[Finding]>::is_empty).await;
    task.stop().await;
}
