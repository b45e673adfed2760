//! Tests row conditions.

use towpath_connect::copy::LoadState;
use towpath_copy::cells::{self, Cell};
use towpath_copy::keys::WHERE;
use towpath_copy::messages::{LoadMode, ScanRequest};

use super::follower::Follower;
use crate::support::{Database, connector, warnings};

const TABLES: &str = "CREATE TYPE state AS ENUM ('draft', 'live'); \
    CREATE TABLE t (id int PRIMARY KEY, s state) PARTITION BY LIST (id); CREATE TABLE t1 PARTITION OF t FOR VALUES IN (1); \
    CREATE TABLE t2 (s state, id int NOT NULL); ALTER TABLE t ATTACH PARTITION t2 DEFAULT; \
    CREATE TABLE other (id int PRIMARY KEY); INSERT INTO t VALUES (1, 'live'), (2, 'draft')";

#[tokio::test]
async fn stream_and_loads_select_the_same_rows_of_each_type() {
    let uuid = "'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'";
    // The type, the test, a value that passes it, and one that does not.
    let cases = [
        ("int8", "NOT IN (-1, 18446744073709551615)", "0", "-1"),
        ("int2", "<> 1", "2", "NULL"),
        ("bool", "= false", "false", "true"),
        ("uuid", &format!("= {uuid}"), uuid, "gen_random_uuid()"),
        ("citext", r"= 'é''\;$1'", r"'é''\;$1'", r"'e''\;$1'"),
        ("email", "= 'ann@x'", "'Ann@X'", "'Änn@x'"),
        ("text COLLATE loose", "<> 'draft'", "'live'", "'Dräft'"),
        ("char(9) COLLATE loose", "= 'ab'", "'A-b'", "'abc'"),
        ("label", "IN ('a', 'b')", "'B'", "'c'"),
        (r#"label COLLATE "C""#, "= 'a'", "'a'", "'A'"),
        ("text", "= ''", "''", "' '"),
        ("code", "= 'a'", "'a'", "'A'"),
        ("state", "<> 'draft'", "'live'", "'draft'"),
        ("pair", "IS NULL", "NULL", "'(,)'"),
        ("json", "IS NOT NULL", "'null'", "NULL"),
        ("citext", "<> 'a'", "'a '", "'A'"),
        ("char(3)", "NOT IN ('a', 'b')", "'c'", "NULL"),
        ("int4", "< -1 OR v IS NULL", "NULL", "-1"),
        ("numeric", "> 1.5", "'NaN'", "1.50"),
        ("numeric(5, 2)", "BETWEEN -0.5 AND 1.005", "1", "1.01"),
        ("date", "<= '2026-01-31'", "'3000-01-01 BC'", "'10000-01-01'"),
        (
            "timestamp(0)",
            "< '2026-01-31 00:00:00.4'",
            "'2026-01-31'",
            "'infinity'",
        ),
        (
            "timestamptz",
            ">= '2026-01-31 02:00+02'",
            "'2026-01-31 00:00Z'",
            "'2026-01-30 23:59:59.9Z'",
        ),
    ];
    let mut database = Database::create(
        "CREATE EXTENSION citext; CREATE DOMAIN code AS char(3); CREATE TYPE state AS ENUM ('draft', 'live'); \
         CREATE TYPE pair AS (a int, b int); CREATE DOMAIN email AS citext; \
         CREATE COLLATION loose (provider = icu, locale = 'und-u-ka-shifted-ks-level1', deterministic = false); \
         CREATE DOMAIN label AS text COLLATE loose",
    )
    .await;
    let mut rules = String::new();
    let mut changes = String::new();
    for (n, (kind, test, yes, no)) in cases.iter().enumerate() {
        let (key, identity) = [("PRIMARY KEY", "DEFAULT"), ("", "FULL"), ("PRIMARY KEY", "FULL")][n % 3];
        let sql = format!(
            "CREATE TABLE t{n} (v {kind}, id int {key}); ALTER TABLE t{n} REPLICA IDENTITY {identity}; \
             INSERT INTO t{n} VALUES ({yes}, 1), ({no}, 2), ({yes}, 3), ({no}, 4), ({yes}, 5)"
        );
        database.sql(&sql).await;
        rules += &format!("t{n}: v {test};");
        changes += &format!(
            "UPDATE t{n} SET v = {no}, id = 8 WHERE id = 1; UPDATE t{n} SET v = {yes}, id = 1 WHERE id = 2; \
             DELETE FROM t{n} WHERE id IN (3, 4); INSERT INTO t{n} VALUES ({yes}, 6), ({no}, 7); UPDATE t{n} SET id = id + 10;"
        );
    }
    database.set(&[(WHERE, &rules), ("column.exclude.list", r".*\.v")]);
    let mut follower = Follower::start(&mut database).await;
    for (sql, expected) in [("SELECT 1", ["1", "3", "5"]), (&changes, ["11", "15", "16"])] {
        database.sql(sql).await;
        follower.catch_up(&mut database).await;
        for (n, case) in cases.iter().enumerate() {
            let replica = follower.replica(&format!("t{n}"));
            assert_eq!(replica.lines(), expected, "{case:?}");
            assert_eq!(replica.loads, 1);
        }
    }
}

#[tokio::test]
async fn row_enters_with_its_unchanged_values_and_scans_skip_excluded_rows() {
    let mut database = Database::create(
        "CREATE TABLE t (id int PRIMARY KEY, s text, body text); \
         ALTER TABLE t REPLICA IDENTITY FULL, ALTER body SET STORAGE EXTERNAL; \
         INSERT INTO t SELECT n, 'draft', repeat('x', 9000) FROM generate_series(1, 3) n",
    )
    .await;
    database.set(&[
        (WHERE, "t: body IS NOT NULL AND s = 'live'"),
        ("column.mask.with.1.chars", "public.t.s"),
    ]);
    let mut follower = Follower::start(&mut database).await;
    follower.mode = Some(LoadMode::Scans);
    follower.catch_up(&mut database).await;
    database.sql("UPDATE t SET s = 'live' WHERE id = 2").await;
    follower.catch_up(&mut database).await;
    let expected = [format!("2 * {}", "x".repeat(9000))];
    let replica = follower.replica("t");
    assert_eq!(replica.lines(), expected);
    assert_eq!(replica.loads, 1);

    replica.rows.clear();
    replica.load = LoadState::Wanted;
    replica.request = Some(ScanRequest {
        keys: [b"1", b"2", b"3"]
            .map(|key| cells::encode([Cell::Value(key)]))
            .to_vec(),
        ..ScanRequest::default()
    });
    follower.catch_up(&mut database).await;
    assert_eq!(follower.replica("t").lines(), expected);
}

/// `TOWPATH_POSTGRES_VERSION=15.5` selects a server that omits the default.
#[tokio::test]
async fn row_that_predates_its_tested_column_leaves_the_copy_or_the_table_is_parked() {
    let mut database = Database::create(
        "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3); \
         ALTER TABLE t REPLICA IDENTITY FULL, ADD s text DEFAULT 'live'",
    )
    .await;
    database.set(&[(WHERE, "t: s = 'live'")]);
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;
    database
        .sql("UPDATE t SET s = 'draft' WHERE id = 1; DELETE FROM t WHERE id = 2")
        .await;
    follower.catch_up(&mut database).await;
    let replica = follower.replica("t");
    if matches!(database.version(), 150_000..150_006 | 160_000..160_002) {
        assert!(replica.table.withheld.as_ref().unwrap().fix.contains("15.6"));
    } else {
        assert_eq!(replica.lines(), ["3 live"]);
    }
}

#[tokio::test]
async fn condition_takes_new_partitions_and_reloads_only_its_table() {
    let mut database = Database::create(TABLES).await;
    database.set(&[(WHERE, "t: s <> 'draft'")]);
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;
    for sql in [
        "ALTER TABLE t1 REPLICA IDENTITY FULL; CREATE TABLE t4 PARTITION OF t FOR VALUES IN (4)",
        "INSERT INTO t VALUES (4, 'draft'); UPDATE t SET s = 'live' WHERE id = 4",
        "UPDATE t SET s = 'live' WHERE id = 1; DELETE FROM t WHERE id = 4",
    ] {
        database.sql(sql).await;
        follower.catch_up(&mut database).await;
    }
    database.sql("ALTER TYPE state ADD VALUE 'new'").await;
    database.sql("UPDATE t SET id = 3, s = 'new' WHERE id = 1").await;
    follower.catch_up(&mut database).await;
    for (rules, rows, loads) in [
        ("public.t: s NOT IN ('draft')", "3 new", 1),
        ("t: s = 'draft'", "2 draft", 2),
        ("", "2 draft,3 new", 3),
    ] {
        database.set(&[(WHERE, rules)]);
        follower.restart(&mut database).await;
        follower.catch_up(&mut database).await;
        assert_eq!(follower.replica("t").lines().join(","), rows);
        assert_eq!(follower.replica("t").table.condition == 0, rules.is_empty());
        assert_eq!(
            ["t", "other"].map(|name| follower.replica(name).loads),
            [loads, 1]
        );
    }
}

#[tokio::test]
async fn migration_that_escapes_the_condition_parks_the_table() {
    for (sql, parked) in [
        ("ALTER TABLE t RENAME TO u", "u"),
        ("ALTER TABLE t RENAME s TO status", "t"),
        ("ALTER TABLE t ALTER s TYPE int USING 1", "t"),
        ("ALTER TYPE state RENAME VALUE 'draft' TO 'hidden'", "t"),
        ("ALTER TABLE t DETACH PARTITION t2", "t2"),
    ] {
        let mut database = Database::create(TABLES).await;
        database.set(&[(WHERE, "t: s <> 'draft'"), ("column.exclude.list", r".*\.s.*")]);
        let mut follower = Follower::start(&mut database).await;
        follower.catch_up(&mut database).await;
        database
            .sql(&format!("UPDATE t2 SET id = 3; {sql}; UPDATE t2 SET id = 4"))
            .await;
        follower.catch_up(&mut database).await;
        follower.restart(&mut database).await;
        follower.catch_up(&mut database).await;
        let replica = follower.replica(parked);
        assert!(
            replica
                .table
                .withheld
                .as_ref()
                .expect(sql)
                .reason
                .contains("row condition")
        );
        assert!(replica.lines().iter().all(|line| line == "1"), "{sql}");
    }
}

#[tokio::test]
async fn filtered_table_takes_a_virtual_column_once_its_identity_is_the_default() {
    let mut database =
        Database::create("CREATE TABLE t (id int PRIMARY KEY); ALTER TABLE t REPLICA IDENTITY FULL").await;
    if database.version() < 180_000 {
        return;
    }
    database.set(&[(WHERE, "t: id < 3")]);
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;
    let found = warnings(&database.config).await;
    assert!(
        found.contains("a virtual column is added to public.t;")
            && found.contains("`REPLICA IDENTITY DEFAULT`"),
        "{found}"
    );

    database.sql("ALTER TABLE t REPLICA IDENTITY DEFAULT").await;
    assert!(!warnings(&database.config).await.contains("virtual column"));
    database
        .sql("ALTER TABLE t ADD v int GENERATED ALWAYS AS (id) VIRTUAL")
        .await;
    database
        .sql("INSERT INTO t VALUES (1), (2), (3); DELETE FROM t WHERE id = 1; UPDATE t SET id = id - 3")
        .await;
    follower.catch_up(&mut database).await;
    assert_eq!(follower.replica("t").lines(), ["-1", "0"]);
}

#[tokio::test]
async fn row_without_its_old_version_enters_with_its_large_values() {
    let large = |letter: &str| letter.repeat(9000);
    let mut database = Database::create(
        "CREATE EXTENSION citext; CREATE TABLE t (id citext PRIMARY KEY, s text, a text, b text); \
         ALTER TABLE t ALTER s SET STORAGE EXTERNAL, ALTER a SET STORAGE EXTERNAL, ALTER b SET STORAGE EXTERNAL; \
         INSERT INTO t SELECT n, 'draft', repeat('a', 9000), repeat('b', 9000) FROM generate_series(1, 4) n",
    )
    .await;
    database.set(&[(WHERE, &format!("t: s IN ('live', '{}')", large("s")))]);
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;

    // Each step runs while the source is stopped, so the table is ahead of all but the last change.
    let steps: [(&[&str], &[&str]); 5] = [
        (&["UPDATE t SET s = 'live' WHERE id = '1'"], &["1 l a b"]),
        (
            &[
                "UPDATE t SET s = 'live' WHERE id IN ('2', '3')",
                r"UPDATE t SET id = 'X''\' WHERE id = '2'",
                "UPDATE t SET s = 'draft', a = 'secret' WHERE id IN ('1', '3')",
            ],
            &["X l a b"],
        ),
        (
            &[
                "UPDATE t SET s = repeat('s', 9000) WHERE id = '4'",
                "UPDATE t SET s = repeat('z', 9000) WHERE id = '3'",
                "UPDATE t SET b = repeat('c', 9000) WHERE id IN ('3', '4')",
            ],
            &["4 s a c", "X l a b"],
        ),
        (&["DELETE FROM t WHERE id <> '4'"], &["4 s a c"]),
        (
            &[
                "UPDATE t SET id = '5'",
                "ALTER TABLE t RENAME a TO x; ALTER TABLE t RENAME b TO a; ALTER TABLE t RENAME x TO b",
            ],
            &["5 s a c"],
        ),
    ];
    for (statements, expected) in steps {
        follower.kill();
        for sql in statements {
            database.sql(sql).await;
        }
        follower.restart(&mut database).await;
        follower.catch_up(&mut database).await;

        let replica = follower.replica("t");
        let lines = replica.lines();
        let initials =
            |line: &String| Vec::from_iter(line.split(' ').map(|value| value.get(..1).unwrap())).join(" ");
        assert_eq!(Vec::from_iter(lines.iter().map(initials)), expected);
        assert!(lines.iter().all(|line| line.contains(&large("a"))));
        assert_eq!(replica.loads, 1, "{statements:?}");
    }
}

#[tokio::test]
async fn row_that_cannot_be_read_as_of_its_transaction_defers_the_commit() {
    let mut database = Database::create(
        "CREATE TABLE t (id int PRIMARY KEY, s text, body text); ALTER TABLE t ALTER body SET STORAGE EXTERNAL; \
         CREATE TABLE expected (initial text PRIMARY KEY); CREATE TABLE filler (id int PRIMARY KEY, v text); \
         INSERT INTO t VALUES (1, 'draft', repeat('a', 9000))",
    )
    .await;
    database.set(&[(WHERE, "t: s = 'live'")]);
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;
    follower.states = Some(Vec::new());

    // The filler exceeds a record, so the source would send a commit between the two changes of the row.
    let publish = "UPDATE t SET s = 'live'; INSERT INTO expected SELECT left(body, 1) FROM t";
    let fill = "INSERT INTO filler VALUES (1, repeat('x', 3000000)); DELETE FROM filler";
    for later in [
        "UPDATE t SET s = 'draft'; DELETE FROM expected",
        "UPDATE t SET body = repeat('b', 9000); UPDATE expected SET initial = 'b'",
    ] {
        follower.kill();
        for sql in [publish, fill, later] {
            database.sql(sql).await;
        }
        follower.restart(&mut database).await;
        follower.catch_up(&mut database).await;
    }

    let replica = follower.replica("t");
    assert_eq!(replica.lines(), [format!("1 live {}", "b".repeat(9000))]);
    assert_eq!(replica.loads, 1);
    for state in follower.states.unwrap() {
        let initials = state[0]
            .iter()
            .map(|line| line.strip_prefix("1 live ").unwrap().get(..1).unwrap());
        assert_eq!(Vec::from_iter(initials), state[1]);
    }
}

#[tokio::test]
async fn validation_finds_a_condition_that_matches_no_row() {
    let mut database = Database::create(
        "CREATE EXTENSION citext; CREATE TABLE t (id int PRIMARY KEY, c citext, v text); \
         INSERT INTO t VALUES (1, 'live', 'live'), (2, 'Live', 'Live')",
    )
    .await;
    for (condition, expected) in [
        ("c = 'LIVE'", None),
        ("c <> 'LIVE'", Some("no row of table \"public.t\" matches")),
        ("v = 'live'", None),
        ("v = 'published'", Some("no row of table \"public.t\" matches")),
    ] {
        database.set(&[("copy.ordered", "true"), (WHERE, &format!("t: {condition}"))]);
        let found = warnings(&database.config).await;
        assert_eq!(
            found.contains("row condition"),
            expected.is_some(),
            "{condition}: {found}"
        );
        assert!(
            found.contains(expected.unwrap_or_default()),
            "{condition}: {found}"
        );
    }
}

#[tokio::test]
async fn validation_rejects_a_condition_that_would_not_apply() {
    let mut database = Database::create(TABLES).await;
    for (is_ordered, expected) in [
        ("false", "needs `copy.ordered=true`"),
        ("true", "not among the copied"),
    ] {
        database.set(&[(WHERE, "t1: id = 1"), ("copy.ordered", is_ordered)]);
        let mut results = (towpath_postgres_cdc::plugins()[0].config_def)().validate(&database.config);
        connector()
            .validate_with_warnings(&database.config, &mut results)
            .await;
        let result = results.iter().find(|result| result.name == WHERE).unwrap();
        assert!(result.errors.concat().contains(expected), "{result:?}");
    }
}
