//! Tests which tables are published and backfilled if `auto.backfill` is unset.

use serde_json::json;

use crate::ad_hoc_snapshots::with_backfill;
use crate::findings::restart;
use crate::support::{Database, Task, lines};

const LIST: &str = "table.include.list";
const MODE: &str = "publication.autocreate.mode";

/// Creates tables that each have the row `(1, 20)`.
fn tables(names: &[&str]) -> String {
    let create =
        |name| format!("CREATE TABLE {name} (id int PRIMARY KEY, v int); INSERT INTO {name} VALUES (1, 20);");
    names.iter().map(create).collect()
}

async fn start(database: &mut Database, settings: &[(&str, &str)]) -> Task {
    database.set(settings);
    let mut task = database.start(None).await;
    task.until_idle().await;
    task
}

/// Runs each statement in a transaction of its own while the task is down, and starts the next task.
async fn migrate(database: &mut Database, task: Task, statements: &[&str]) -> Task {
    let offset = task.offset.clone();
    task.stop().await;
    for statement in statements {
        database.sql(statement).await;
    }
    database.start(offset).await
}

/// The distinct records until the task is idle, sorted. A table that two checks find can be read twice.
async fn sent(task: &mut Task) -> Vec<String> {
    let mut lines = lines(&task.until_idle().await);
    lines.sort();
    lines.dedup();
    lines
}

#[tokio::test]
async fn table_is_read_again_only_after_a_column_was_rewritten_or_renamed() {
    let setup = "ALTER TABLE kept ADD s varchar(5), ADD n numeric(5, 2), ADD secret int, ADD old int; \
        CREATE TABLE p (id int PRIMARY KEY, v int) PARTITION BY HASH (id); \
        CREATE TABLE part PARTITION OF p FOR VALUES WITH (MODULUS 1, REMAINDER 0); INSERT INTO p VALUES (1, 20)";
    let mut database = Database::create(&(tables(&["t", "u", "kept"]) + setup)).await;
    let settings = [
        (LIST, "public.(t|u|kept|p|fresh)"),
        ("column.exclude.list", "public.kept.secret"),
        ("auto.backfill.interval.ms", "100"),
    ];
    let task = start(&mut database, &settings).await;

    let statements = [
        "ALTER TABLE kept ALTER s TYPE varchar(50), ALTER n TYPE numeric(9, 2), ALTER v SET NOT NULL, DROP old, ADD w int",
        "ALTER TABLE kept ALTER s TYPE text; ALTER TABLE kept RENAME secret TO code",
        "VACUUM FULL kept",
        "ALTER TABLE t ALTER v TYPE int USING v * 100; ALTER TABLE p ALTER v TYPE int USING v + 1",
        "ALTER TABLE u RENAME v TO w",
        &tables(&["fresh"]),
        &format!("CREATE ROLE {0}; ALTER TABLE fresh OWNER TO {0}", database.name),
    ];
    let mut task = migrate(&mut database, task, &statements).await;
    let expected = [
        r#"fresh c {"id":1,"v":20}"#,
        r#"p r {"id":1,"v":21}"#,
        r#"t r {"id":1,"v":2000}"#,
        r#"u r {"id":1,"w":20}"#,
    ];
    assert_eq!(sent(&mut task).await, expected);
    assert_eq!(task.missing_data(), None);

    database.sql("ALTER TABLE u RENAME w TO x").await;
    assert_eq!(lines(&task.take(1).await), [r#"u r {"id":1,"x":20}"#]);
    task.stop().await;
}

#[tokio::test]
async fn table_is_read_again_after_an_enum_label_was_renamed_but_not_after_one_was_added() {
    let setup = "CREATE TYPE state AS ENUM ('open'); CREATE TYPE size AS ENUM ('large'); \
        CREATE TABLE t (id int PRIMARY KEY, v state); INSERT INTO t VALUES (1, 'open'); \
        CREATE TABLE kept (id int PRIMARY KEY, v size, w size[]); INSERT INTO kept VALUES (1, 'large', '{large}')";
    let mut database = Database::create(setup).await;
    let mut task = start(&mut database, &[("auto.backfill.interval.ms", "100")]).await;

    database
        .sql("ALTER TYPE size ADD VALUE 'small' BEFORE 'large'")
        .await;
    database
        .sql("ALTER TYPE state RENAME VALUE 'open' TO 'pending'")
        .await;

    assert_eq!(lines(&task.take(1).await), [r#"t r {"id":1,"v":"pending"}"#]);
    assert!(sent(&mut task).await.iter().all(|line| line.starts_with("t ")));
    task.stop().await;
}

#[tokio::test]
async fn table_that_loses_its_key_is_unpublished_so_that_its_updates_work() {
    let mut database = Database::create(&tables(&["t", "u"])).await;
    let settings = [(MODE, "filtered"), ("auto.backfill.interval.ms", "100")];
    let mut task = start(&mut database, &settings).await;

    database.sql("ALTER TABLE t DROP CONSTRAINT t_pkey").await;
    task.until_findings(|found| found.iter().any(|finding| finding.is_for_mirrors))
        .await;
    database
        .sql("UPDATE t SET v = 21; ALTER TABLE t ADD PRIMARY KEY (id)")
        .await;

    assert_eq!(lines(&task.take(1).await), [r#"t r {"id":1,"v":21}"#]);
    task.stop().await;
}

#[tokio::test]
async fn restart_publishes_a_table_without_a_key_only_if_the_filters_name_it() {
    let mut database = Database::create(&tables(&["t"])).await;
    let task = start(
        &mut database,
        &[(LIST, "public.t.*,public.log"), (MODE, "filtered")],
    )
    .await;

    let create = "CREATE TABLE tmp (v int); INSERT INTO tmp VALUES (1); CREATE TABLE log (v int)";
    let mut task = migrate(&mut database, task, &[create]).await;
    database
        .sql("UPDATE tmp SET v = 2; INSERT INTO log VALUES (3)")
        .await;

    assert!(lines(&database.catch_up(&mut task).await).contains(&r#"log c {"v":3}"#.to_owned()));
    task.until_findings(|found| {
        found
            .iter()
            .any(|finding| finding.message.contains("lacks public.tmp"))
    })
    .await;
    task.stop().await;
}

#[tokio::test]
async fn new_partitioned_table_is_backfilled_under_the_names_that_its_changes_have() {
    let mut database = Database::create(&tables(&["t"])).await;
    let mut task = start(
        &mut database,
        &[(MODE, "filtered"), ("auto.backfill.interval.ms", "100")],
    )
    .await;

    let create = "CREATE TABLE p (id int PRIMARY KEY) PARTITION BY HASH (id); \
        CREATE TABLE part PARTITION OF p FOR VALUES WITH (MODULUS 1, REMAINDER 0); INSERT INTO p VALUES (1)";
    database.sql(create).await;

    assert_eq!(lines(&task.take(1).await), [r#"part r {"id":1}"#]);
    assert!(sent(&mut task).await.iter().all(|line| line.starts_with("part ")));
    task.stop().await;
}

#[tokio::test]
async fn rewritten_table_with_excluded_rows_is_a_known_loss_until_it_is_backfilled_as_advised() {
    let overrides = "snapshot.select.statement.overrides";
    let statement = format!("{overrides}.public.t");
    for settings in [
        &[
            (overrides, "public.t"),
            (&statement, "SELECT * FROM t WHERE id > 1"),
        ][..],
        &[("snapshot.include.collection.list", "public.u")],
        &[("snapshot.mode", "no_data")],
    ] {
        let mut database = Database::create(&tables(&["t", "u"])).await;
        let mut task = start(&mut database, settings).await;

        for statement in ["ALTER TABLE t ALTER v TYPE int USING v * 100", "SELECT 1"] {
            task = migrate(&mut database, task, &[statement]).await;
            assert_eq!(sent(&mut task).await, [""; 0], "{settings:?}");
            let loss = task.missing_data().unwrap();
            assert!(
                loss.contains("`kcctl backfill cdc public.t`") && loss.contains("--where"),
                "{loss}"
            );
        }

        let offset = with_backfill(task, json!({"tables": ["public.t"]})).await;
        let mut task = database.start(Some(offset)).await;
        assert_eq!(sent(&mut task).await, [r#"t r {"id":1,"v":2000}"#]);
        assert_eq!(task.missing_data(), None);
        task.stop().await;
    }
}

#[tokio::test]
async fn table_that_is_added_to_the_filters_is_backfilled_or_else_reported() {
    for mode in ["all_tables", "filtered"] {
        let keyless = "CREATE TABLE keyless (n int); INSERT INTO keyless VALUES (1)";
        let mut database = Database::create(&(tables(&["t", "u"]) + keyless)).await;
        let task = start(&mut database, &[(LIST, "public.t"), (MODE, mode)]).await;

        let mut task = restart(&mut database, task, &[(LIST, "public.(t|u|keyless)")]).await;
        assert_eq!(sent(&mut task).await, [r#"u r {"id":1,"v":20}"#], "{mode}");
        let loss = task.missing_data().unwrap();
        assert!(loss.contains("`kcctl backfill cdc public.keyless`"), "{loss}");

        let mut task = restart(&mut database, task, &[]).await;
        assert_eq!(sent(&mut task).await, [""; 0], "{mode}");
        task.stop().await;
    }
}

#[tokio::test]
async fn running_task_publishes_and_backfills_a_table_that_is_swapped_in() {
    for mode in ["all_tables", "filtered"] {
        let mut database = Database::create(&tables(&["t", "shadow"])).await;
        database.sql("UPDATE shadow SET v = 21").await;
        let settings = [
            (LIST, "public.t.*"),
            (MODE, mode),
            ("auto.backfill.interval.ms", "100"),
        ];
        let mut task = start(&mut database, &settings).await;

        database
            .sql("ALTER TABLE t RENAME TO t_old; ALTER TABLE shadow RENAME TO t")
            .await;
        assert_eq!(lines(&task.take(1).await), [r#"t r {"id":1,"v":21}"#], "{mode}");
        database.sql("INSERT INTO t VALUES (2, 22)").await;
        let later = lines(&database.catch_up(&mut task).await);
        assert!(
            later.contains(&r#"t c {"id":2,"v":22}"#.to_owned()),
            "{mode}: {later:?}"
        );
        assert!(
            later.iter().all(|line| line.starts_with("t ")),
            "{mode}: {later:?}"
        );

        // Only the old table's rows remain a loss, and only for the sinks that apply deletes.
        let is_backfilled = |found: &[towpath_connect::Finding]| {
            let losses = Vec::from_iter(found.iter().filter(|finding| finding.means_missing_data()));
            matches!(losses[..], [loss] if loss.is_for_mirrors && loss.message.ends_with(": public.t"))
        };
        task.until_findings(is_backfilled).await;
        task.stop().await;
    }
}

#[tokio::test]
async fn excluded_table_that_is_renamed_into_the_filters_is_reported_but_not_read() {
    for mode in ["all_tables", "filtered"] {
        let mut database = Database::create(&tables(&["t", "tokens"])).await;
        let task = start(
            &mut database,
            &[("table.exclude.list", "public.tokens"), (MODE, mode)],
        )
        .await;

        let mut task = migrate(&mut database, task, &["ALTER TABLE tokens RENAME TO tokens_old"]).await;
        assert_eq!(sent(&mut task).await, [""; 0], "{mode}");
        let loss = task.missing_data().unwrap();
        assert!(loss.contains("`kcctl backfill cdc public.tokens_old`"), "{loss}");
        task.stop().await;
    }
}

#[tokio::test]
async fn table_that_the_user_publishes_is_backfilled_unless_its_column_list_omits_a_column() {
    let mut database =
        Database::create(&(tables(&["t"]) + "CREATE PUBLICATION dbz_publication FOR TABLE t")).await;
    let mut task = start(&mut database, &[]).await;
    task.stream_until(|offset| offset.get("towpath_known_tables").is_some())
        .await;
    let has_lists = database.version() >= 150_000;
    let added = if has_lists { "u, partial (id)" } else { "u" };

    let publish = format!("ALTER PUBLICATION dbz_publication ADD TABLE {added}");
    let mut task = migrate(
        &mut database,
        task,
        &[&tables(&["u", "partial", "private"]), &publish],
    )
    .await;

    assert_eq!(sent(&mut task).await, [r#"u r {"id":1,"v":20}"#]);
    let loss = task.missing_data().unwrap_or_default();
    assert_eq!(
        loss.contains("`kcctl backfill cdc public.partial`"),
        has_lists,
        "{loss}"
    );
    task.stop().await;
}

#[tokio::test]
async fn partition_that_takes_its_rows_away_is_reported_and_an_attached_one_is_backfilled() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY, v int) PARTITION BY LIST (id); \
               CREATE TABLE one PARTITION OF t FOR VALUES IN (1); CREATE TABLE two PARTITION OF t FOR VALUES IN (2); \
               INSERT INTO t VALUES (1, 20); CREATE TABLE three (LIKE t INCLUDING ALL); INSERT INTO three VALUES (3, 20)";
    let backfill = [r#"t r {"id":1,"v":20}"#, r#"t r {"id":3,"v":20}"#];
    for (is_via_root, migration, is_stale, expected) in [
        (false, "DROP TABLE one", true, &[][..]),
        (false, "ALTER TABLE t DETACH PARTITION one", true, &[]),
        (true, "TRUNCATE one", true, &[]),
        (true, "VACUUM FULL one", false, &[]),
        (
            false,
            "CREATE TABLE four (LIKE three INCLUDING ALL); ALTER TABLE t ATTACH PARTITION four FOR VALUES IN (4)",
            false,
            &[],
        ),
        (
            false,
            "CREATE TABLE four PARTITION OF t FOR VALUES IN (4)",
            false,
            &[],
        ),
        (
            false,
            "ALTER TABLE t ATTACH PARTITION three FOR VALUES IN (3)",
            false,
            &backfill,
        ),
    ] {
        let mut database = Database::create(sql).await;
        let settings = [(LIST, "public.t"), ("publish.via.partition.root", "true")];
        let task = start(&mut database, &settings[..=usize::from(is_via_root)]).await;

        let mut task = migrate(&mut database, task, &[migration]).await;
        assert_eq!(sent(&mut task).await, expected, "{migration}");
        let found = task.findings();
        let is_for_mirrors = found.iter().any(|finding| finding.is_for_mirrors);
        assert_eq!(is_for_mirrors, is_stale, "{migration}: {found:?}");
        task.stop().await;
    }
}
