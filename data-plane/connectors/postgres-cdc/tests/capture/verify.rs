//! Tests the row reader of `kcctl verify`, and the task's repairs.

use towpath_connect::Value;
use towpath_connect::verify::{Repair, RowReader};
use towpath_testkit::cdc::{assert_reads_as_snapshot, scan_all};

use crate::ad_hoc_snapshots::{HELD, wait_for, with_missing_standby};
use crate::support::{Database, connect, connector, lines, to_json};

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, v int NOT NULL)";

pub(crate) async fn reader(database: &Database) -> Box<dyn RowReader> {
    connector().row_reader(&database.config).await.unwrap().unwrap()
}

fn repair(table: &str, ids: impl IntoIterator<Item = u32>, deletes: bool) -> Repair {
    Repair {
        table: table.to_owned(),
        keys: ids.into_iter().map(|id| vec![id.to_string()]).collect(),
        deletes,
    }
}

#[tokio::test]
async fn reader_returns_the_rows_of_the_snapshot_and_finds_them_by_their_record_keys() {
    let mut database = Database::create(
        r"CREATE TABLE t (a text, b bytea, c timestamp, d numeric(12, 9), e date, f uuid, g timestamptz, secret text,
              PRIMARY KEY (a, b, c, d, e, f, g));
          INSERT INTO t SELECT a, '\x00ff27', '1969-12-31 23:59:59.000001', -0.000000012, '2024-02-29', md5(a)::uuid,
              '2024-01-01 10:00:00.5+02', 'x' FROM unnest(ARRAY['', 'it''s \']) a",
    )
    .await;
    database.set(&[("column.mask.with.3.chars", "public.t.secret")]);
    let mut task = database.start(None).await;
    let snapshot = database.catch_up(&mut task).await;
    assert_eq!(snapshot.len(), 2);
    assert_reads_as_snapshot(&mut *reader(&database).await, "public.t", &snapshot).await;
    task.stop().await;
}

#[tokio::test]
async fn scan_returns_each_row_once_and_fails_after_ddl() {
    let mut database = Database::create(&format!(
        "{TABLE}; INSERT INTO t SELECT generate_series(1, 9000), 0"
    ))
    .await;
    let mut reader = reader(&database).await;
    let keys = scan_all(&mut *reader, "public.t")
        .await
        .into_iter()
        .map(|row| row.key);
    assert!(keys.eq((1..=9000).map(|id| vec![id.to_string()])));
    assert!(
        reader
            .deletion("public.t", &[Value::from("x")])
            .await
            .unwrap()
            .is_none()
    );
    database.sql("ALTER TABLE t ADD w int").await;
    let error = reader.fetch("public.t", &[]).await.unwrap_err();
    assert!(error.message().contains("was altered"), "{error}");
}

#[tokio::test]
async fn reader_refuses_tables_that_it_cannot_compare() {
    let mut database = Database::create(&format!(
        "{TABLE}; CREATE TABLE keyless (id int); CREATE TABLE nullable (id int UNIQUE); \
         CREATE TABLE root (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE part PARTITION OF root DEFAULT; \
         CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child () INHERITS (parent)"
    ))
    .await;
    database.set(&[("message.key.columns", "public.t:v")]);
    let mut reader = reader(&database).await;
    for (table, words) in [
        ("t", "no index makes its key (v) unique"),
        ("keyless", "has no key"),
        ("nullable", "`id` allows null"),
        ("root", "names of its partitions"),
        ("parent", "inheriting tables"),
    ] {
        let error = reader.open(&format!("public.{table}")).await.unwrap_err();
        assert!(error.message().contains(words), "{error}");
    }
}

#[tokio::test]
async fn reader_compares_a_table_whose_partitions_are_sent_under_its_name() {
    let mut database = Database::create(
        "CREATE TABLE root (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE part PARTITION OF root DEFAULT; \
         INSERT INTO root VALUES (1), (2)",
    )
    .await;
    database.set(&[("table.include.list", "public.root")]);
    let mut task = database.start(None).await;
    let snapshot = database.catch_up(&mut task).await;
    assert_eq!(snapshot.len(), 2);
    assert_reads_as_snapshot(&mut *reader(&database).await, "public.root", &snapshot).await;
    task.stop().await;
}

#[tokio::test]
async fn examples_show_that_changes_lack_a_generated_column() {
    let database =
        Database::create("CREATE TABLE t (g int GENERATED ALWAYS AS (id) STORED, id int PRIMARY KEY)").await;
    let described = reader(&database).await.open("public.t").await.unwrap();
    let rows = described
        .writes
        .iter()
        .map(|event| to_json(&event.value)["after"].to_string());
    assert_eq!(
        Vec::from_iter(rows),
        [r#"{"g":0,"id":0}"#, r#"{"id":0}"#, r#"{"id":0}"#]
    );
}

#[tokio::test]
async fn position_follows_an_asynchronous_commit_and_is_reached_despite_an_open_transaction() {
    let mut database = Database::create(TABLE).await;
    let mut task = database.start(None).await;
    let mut reader = reader(&database).await;
    task.pass_position(&mut *reader).await;
    database
        .sql("SET synchronous_commit = off; INSERT INTO t VALUES (1, 0)")
        .await;
    let mut open = connect(&database.config).await;
    open.query("BEGIN; INSERT INTO t SELECT generate_series(2, 500), 0")
        .await
        .unwrap();
    reader.await_visibility().await.unwrap();
    assert_eq!(
        lines(&task.pass_position(&mut *reader).await),
        [r#"t c {"id":1,"v":0}"#]
    );
    task.stop().await;
}

#[tokio::test]
async fn repair_follows_earlier_changes_and_deletes_only_on_request() {
    let mut database = Database::create(&format!("{TABLE}; INSERT INTO t VALUES (1, 0), (2, 0)")).await;
    database.set(&[("max.batch.size", "2")]);
    let mut task = database.start(None).await;
    database.catch_up(&mut task).await;
    database.sql("UPDATE t SET v = 5 WHERE id = 1").await;
    assert!(task.repair(repair("public.t", 0..100_001, false)).is_err());
    task.repair(repair("public.gone", [1], true)).unwrap();
    task.repair(repair("public.t", [1, 8], false)).unwrap();
    task.repair(repair("public.t", [2, 9], true)).unwrap();
    let expected = [
        r#"t u {"id":1,"v":5}"#,
        r#"t r {"id":1,"v":5}"#,
        r#"t d {"id":9}"#,
        r#"t tombstone {"id":9}"#,
        r#"t r {"id":2,"v":0}"#,
    ];
    assert_eq!(lines(&task.take(5).await), expected);
    task.stop().await;
}

#[tokio::test]
async fn reader_doubts_the_tables_of_commits_that_may_wait_for_a_standby() {
    let (mut database, mut held) = with_missing_standby().await;
    let setup = "CREATE TABLE held (id int PRIMARY KEY); CREATE TABLE open (LIKE held INCLUDING ALL); \
                 CREATE TABLE idle (LIKE held INCLUDING ALL); CREATE ROLE checker LOGIN REPLICATION PASSWORD 'p'; \
                 GRANT SELECT ON ALL TABLES IN SCHEMA public TO checker";
    database.sql(setup).await;
    let mut open = connect(&database.config).await;
    open.query("BEGIN; INSERT INTO open VALUES (1)").await.unwrap();
    held.start_query("INSERT INTO held VALUES (1)").await.unwrap();
    wait_for(&mut database, &format!("SELECT 1 {HELD}")).await;
    database.set(&[("database.user", "checker"), ("database.password", "p")]);
    let tables = ["public.held", "public.open", "public.idle"];
    for expected in [[1, 1, 0], [1, 0, 0]] {
        let mut reader = reader(&database).await;
        for table in tables {
            reader.open(table).await.unwrap();
        }
        reader.await_visibility().await.unwrap();
        assert_eq!(tables.map(|table| reader.doubts(table).len()), expected);
        for doubt in reader.doubts("public.open") {
            database.sql(doubt.reason.split('`').nth(1).unwrap()).await;
        }
    }
}

#[tokio::test]
async fn example_row_of_an_empty_table_has_values_that_its_types_accept() {
    let types =
        "timetz inet cidr macaddr macaddr8 point line lseg box path polygon circle pg_lsn float8[] tsrange";
    let columns = types
        .split(' ')
        .enumerate()
        .map(|(index, name)| format!("c{index} {name} NOT NULL"));
    let columns = Vec::from_iter(columns).join(", ");
    let mut database = Database::create(&format!("CREATE TABLE t (id int PRIMARY KEY, {columns})")).await;
    database.set(&[("lossy.type.handling.mode", "string")]);
    let table = reader(&database).await.open("public.t").await.unwrap();
    let row = to_json(&table.writes[0].value)["after"].take();
    let insert = format!("INSERT INTO t SELECT * FROM json_populate_record(NULL::t, '{row}') RETURNING 1");
    assert_eq!(database.sql(&insert).await, ["1"]);
}
