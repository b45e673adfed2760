//! Tests definitions, and which schema changes need a load.

use towpath_copy::messages::{Column, Name};

use super::follower::Follower;
use crate::support::{Database, connect, printed_sql};

fn spelling(column: &Column) -> String {
    let kind = column.r#type.as_ref().unwrap();
    let array = if kind.is_array { "[]" } else { "" };
    format!(
        "{}({}){array}{}",
        kind.name.as_ref().unwrap().name,
        kind.modifiers.join(","),
        kind.extension
    )
}

#[tokio::test]
async fn definition_has_types_and_indexes_and_keeps_them_while_its_table_is_locked() {
    // `f` depends on the search path only after its index is built, because PostgreSQL 17 builds indexes without that path.
    let mut database = Database::create(
        "CREATE EXTENSION citext; CREATE TYPE mood AS ENUM ('a'); CREATE DOMAIN moods AS mood[]; CREATE TYPE span AS RANGE (subtype = float8); \
         CREATE TYPE pair AS (m moods, s span); CREATE TABLE t (a citext UNIQUE, b numeric(9, 2) NOT NULL UNIQUE, c pair[], \
         d varchar(5) COLLATE \"C\", e interval(3), f int PRIMARY KEY DEFERRABLE); ALTER TABLE t REPLICA IDENTITY FULL; \
         CREATE INDEX i ON t (lower(d) text_pattern_ops, b DESC) INCLUDE (e) WITH (fillfactor = 50) WHERE f > 0; \
         CREATE TABLE g (id int PRIMARY KEY, twice int GENERATED ALWAYS AS (id * 2) STORED); \
         CREATE FUNCTION f(int) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT $1::text'; CREATE INDEX ON g (f(id)); \
         CREATE OR REPLACE FUNCTION f(int) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT $1::text::citext::text'; \
         CREATE SCHEMA _towpath_sink; CREATE TABLE _towpath_sink.state (id int)",
    )
    .await;
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;
    assert_eq!(follower.replicas.len(), 2);
    let table = follower.replica("t").table.clone();
    assert_eq!(
        Vec::from_iter(table.columns.iter().map(spelling)),
        [
            "citext()citext",
            "numeric(9,2)",
            "pair()[]",
            "varchar(5)",
            "interval(32767,3)",
            "int4()"
        ]
    );
    assert_eq!(table.columns[3].collation, Some(Name::new("pg_catalog", "C")));
    assert_eq!(
        Vec::from_iter(table.types.iter().map(|one| &one.name.as_ref().unwrap().name)),
        ["mood", "moods", "span", "pair"]
    );
    assert_eq!(table.key, [2]);
    let index = &table.indexes[0];
    assert_eq!(
        [&index.parts[0].expression, &index.predicate, &index.options[0]],
        ["lower((d)::text)", "(f > 0)", "fillfactor=50"]
    );
    assert_eq!(
        index.parts[0].operator_class,
        Some(Name::new("pg_catalog", "text_pattern_ops"))
    );
    assert!(index.parts[1].is_descending && index.parts[1].operator_class.is_none() && index.included == [5]);

    let mut other = connect(&database.config).await;
    other.query("BEGIN; LOCK t").await.unwrap();
    database
        .sql("ALTER TABLE g RENAME id TO n; INSERT INTO g VALUES (1)")
        .await;
    follower.catch_up(&mut database).await;
    assert_eq!(follower.replica("t").table, table);
    let generated = follower.replica("g");
    assert_eq!(generated.table.columns[1].expression, "(n * 2)");
    assert_eq!((generated.lines().concat().as_str(), generated.loads), ("1", 1));
}

/// Migrations of a table `@`, and whether each needs a load. A write precedes and follows each.
const MIGRATIONS: [(&str, bool); 15] = [
    (
        "ALTER TABLE @ RENAME a TO x; ALTER TABLE @ RENAME b TO a; ALTER TABLE @ RENAME x TO b",
        false,
    ),
    (
        "ALTER TABLE @ ADD x int[] NOT NULL DEFAULT '{1,2}', ADD y text",
        false,
    ),
    ("ALTER TABLE @ DROP a, ADD a int; UPDATE @ SET a = 9", false),
    (
        "ALTER TABLE @ ALTER s TYPE varchar(9); CREATE UNIQUE INDEX ON @ (id, a)",
        false,
    ),
    (
        "ALTER TYPE @_e ADD VALUE 'new'; COMMIT; UPDATE @ SET e = '{new}'",
        false,
    ),
    ("TRUNCATE @", false),
    ("CLUSTER @ USING @_pkey", false),
    ("ALTER TABLE @ REPLICA IDENTITY FULL", false),
    ("ALTER TABLE @ ALTER a TYPE int USING a + 1", true),
    ("ALTER TABLE @ ADD x int DEFAULT 5; CLUSTER @ USING @_pkey", true),
    (
        "ALTER TABLE @ DROP s, ADD s varchar(5); UPDATE @ SET s = 'x' WHERE id = 1",
        true,
    ),
    (
        "ALTER TABLE @ DROP e, ADD x @_e; UPDATE @ SET x = 'old'; ALTER TYPE @_e RENAME VALUE 'old' TO 'new'",
        true,
    ),
    ("ALTER TYPE @_e RENAME VALUE 'old' TO 'new'", true),
    (
        "ALTER TABLE @ DROP CONSTRAINT @_pkey, REPLICA IDENTITY FULL",
        true,
    ),
    (
        "ALTER PUBLICATION dbz_publication DROP TABLE @; DELETE FROM @",
        true,
    ),
];

#[tokio::test]
async fn migration_causes_a_load_only_if_the_stream_cannot_explain_it() {
    const TABLE: &str = "CREATE TYPE @_e AS ENUM ('old'); CREATE TABLE @ (id serial PRIMARY KEY, a int DEFAULT 1, b int DEFAULT 2, \
        e @_e[] DEFAULT '{old}', s varchar(5) DEFAULT 's'); INSERT INTO @ DEFAULT VALUES; INSERT INTO @ DEFAULT VALUES;";
    const WRITE: &str = "INSERT INTO @ DEFAULT VALUES; UPDATE @ SET b = b + 1 WHERE id > 2;";
    let cases = |prefix| {
        MIGRATIONS
            .iter()
            .enumerate()
            .map(move |(index, case)| (format!("{prefix}{index}"), *case))
    };
    let tables: Vec<_> = cases("live")
        .chain(cases("down"))
        .map(|(name, _)| TABLE.replace('@', &name))
        .collect();
    let mut database = Database::create(&tables.concat()).await;
    database.set(&[("table.exclude.list", "public.aside")]);
    let mut follower = Follower::start(&mut database).await;
    follower.assert_equal(&mut database).await;
    for prefix in ["live", "down"] {
        for (name, (sql, _)) in cases(prefix) {
            database
                .sql(&format!("{WRITE} {sql}; {WRITE}").replace('@', &name))
                .await;
        }
        if prefix == "down" {
            follower.restart(&mut database).await;
        }
        follower.assert_equal(&mut database).await;
        for (name, (sql, needs_load)) in cases(prefix) {
            assert_eq!(
                follower.replica(&name).loads,
                1 + u32::from(needs_load),
                "{name}: {sql}"
            );
        }
    }

    let dropped = follower.replica("live0").table.id;
    database.sql("DROP TABLE live0; ALTER TABLE live1 RENAME TO live0; ALTER TABLE live2 RENAME TO aside; CREATE TABLE empty (id int PRIMARY KEY)").await;
    follower.assert_equal(&mut database).await;
    assert_eq!(
        ["live0", "empty"].map(|name| follower.replica(name).loads),
        [1, 1]
    );
    assert_eq!(
        (follower.dropped, follower.replicas.len()),
        (vec![dropped], tables.len() - 1)
    );
}

#[tokio::test]
async fn publication_for_all_tables_reloads_a_table_that_was_briefly_unlogged() {
    let mut database = Database::create(
        "CREATE TABLE t (id int PRIMARY KEY); CREATE PUBLICATION dbz_publication FOR ALL TABLES",
    )
    .await;
    let mut follower = Follower::start(&mut database).await;
    for (sql, loads) in [
        ("INSERT INTO t VALUES (1)", 1),
        ("INSERT INTO t VALUES (2)", 1),
        (
            "ALTER TABLE t SET UNLOGGED; INSERT INTO t VALUES (3); ALTER TABLE t SET LOGGED",
            2,
        ),
        (
            "TRUNCATE t; ALTER TABLE t SET UNLOGGED; INSERT INTO t VALUES (4); ALTER TABLE t SET LOGGED",
            3,
        ),
    ] {
        database.sql(sql).await;
        follower.assert_equal(&mut database).await;
        assert_eq!(follower.replica("t").loads, loads, "{sql}");
    }
}

#[tokio::test]
async fn publication_that_briefly_omits_changes_causes_a_load() {
    let mut database = Database::create(
        "CREATE SCHEMA aside; CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3)",
    )
    .await;
    if database.version() < 150_000 {
        return println!("skipped: only PostgreSQL 15 and later can publish a schema");
    }
    database
        .sql("CREATE PUBLICATION dbz_publication FOR TABLES IN SCHEMA public")
        .await;
    let mut follower = Follower::start(&mut database).await;
    follower.assert_equal(&mut database).await;
    for (loads, sql) in (2..).zip([
        "ALTER TABLE t SET SCHEMA aside; DELETE FROM aside.t WHERE id = 1; ALTER TABLE aside.t SET SCHEMA public",
        "ALTER PUBLICATION dbz_publication SET (publish = 'insert'); DELETE FROM t WHERE id = 2; \
         ALTER PUBLICATION dbz_publication SET (publish = 'insert, update, delete, truncate')",
    ]) {
        database.sql(sql).await;
        follower.assert_equal(&mut database).await;
        assert_eq!(follower.replica("t").loads, loads, "{sql}");
    }
}

#[tokio::test]
async fn dropped_partition_is_pruned_unless_its_range_has_rows_again() {
    let part =
        |n: u32| format!("CREATE TABLE t{n} PARTITION OF t FOR VALUES IN ({n}); INSERT INTO t VALUES ({n});");
    let mut database = Database::create(&format!(
        "CREATE TABLE t (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE rest PARTITION OF t DEFAULT; {}{}",
        part(1),
        part(2)
    ))
    .await;
    if database.version() < 130_000 {
        return println!("skipped: PostgreSQL 12 cannot publish a partitioned table");
    }
    database.set(&[("table.include.list", "public.t")]);
    let mut follower = Follower::start(&mut database).await;
    follower.assert_equal(&mut database).await;
    database
        .sql("DROP TABLE t1; CREATE TABLE t3 (LIKE t); ALTER TABLE t ATTACH PARTITION t3 FOR VALUES IN (3)")
        .await;
    follower.catch_up(&mut database).await;
    let replica = follower.replica("t");
    assert_eq!(replica.prunes, ["((id IS NOT NULL) AND (id = 1))"]);
    replica.rows.retain(|row| row[&1].as_deref() != Some("1"));

    for (loads, sql) in (1..).zip([
        &format!("ALTER TABLE t ADD v int DEFAULT 7; {} UPDATE t SET id = 3 WHERE id = 4", part(4)),
        "DROP TABLE t2; INSERT INTO t VALUES (2)",
        &format!("{} DROP TABLE t5", part(5)),
        "CREATE TABLE t6 (LIKE t); INSERT INTO t6 VALUES (6); ALTER TABLE t ATTACH PARTITION t6 FOR VALUES IN (6)",
    ]) {
        database.sql(sql).await;
        follower.assert_equal(&mut database).await;
        assert_eq!((follower.replica("t").loads, follower.replica("t").prunes.len()), (loads, 1), "{sql}");
    }
}

#[tokio::test]
async fn masks_apply_to_loads_changes_and_fills_and_a_masked_key_makes_the_table_keyless() {
    let mut database = Database::create(
        "CREATE TABLE t (id int PRIMARY KEY, secret text UNIQUE, b bytea, n int); INSERT INTO t VALUES (1, 'x', 'abc', 123); \
         CREATE TABLE g (id int PRIMARY KEY, secret text, derived text GENERATED ALWAYS AS (secret || 'x') STORED); INSERT INTO g VALUES (1)",
    )
    .await;
    database.set(&[
        ("column.exclude.list", ".*secret"),
        ("column.mask.with.2.chars", "public.t.id"),
        ("column.mask.hash.v2.MD5.with.salt.s", "public.g.id"),
        ("column.truncate.to.1.chars", ".*"),
    ]);
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;
    let key = follower.replica("t").table.withheld.clone().unwrap();
    database.sql(printed_sql(&key.fix)[0]).await;
    follower.catch_up(&mut database).await;

    database.sql("INSERT INTO t VALUES (2, 'y', 'bcd'); ALTER TABLE t ADD s text DEFAULT 'long'; UPDATE t SET n = 45 WHERE id = 2; UPDATE g SET id = 2").await;
    follower.catch_up(&mut database).await;
    let replica = follower.replica("t");
    assert_eq!(replica.lines(), [r"** \x61 123 l", r"** \x62 45 l"]);
    assert_eq!(
        (
            replica.loads,
            replica.table.key.len(),
            replica.table.indexes.len()
        ),
        (1, 0, 1)
    );
    assert_eq!(
        follower.replica("g").lines(),
        database.sql("SELECT md5('s2')").await
    );
}

#[tokio::test]
async fn new_foreign_key_is_sent_without_a_reload() {
    let mut database = Database::create(
        "CREATE TABLE p (id int PRIMARY KEY, n int, UNIQUE (id, n)); \
         CREATE TABLE t (id int PRIMARY KEY, p int, FOREIGN KEY (id, p) REFERENCES p (id, n))",
    )
    .await;
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;
    database
        .sql("ALTER TABLE t ADD FOREIGN KEY (p) REFERENCES p")
        .await;
    follower.catch_up(&mut database).await;
    let expected = [&[(1, "id"), (2, "n")][..], &[(2, "id")]].map(|pairs| {
        let pairs = pairs.iter().map(|(id, name)| (*id, (*name).to_owned()));
        towpath_copy::messages::ForeignKey::new(Some(Name::new("public", "p")), pairs.collect())
    });
    assert_eq!(follower.replica("t").table.foreign_keys, expected);
    assert_eq!(follower.replica("t").loads, 1);
}

#[tokio::test]
async fn rename_or_detach_does_not_reveal_a_hidden_column() {
    let mut database = Database::create(
        "CREATE TABLE t (id int PRIMARY KEY, secret text); CREATE TABLE p (LIKE t INCLUDING ALL) PARTITION BY LIST (id); \
         CREATE TABLE part PARTITION OF p FOR VALUES IN (1); INSERT INTO t VALUES (1, 'x'); INSERT INTO p TABLE t",
    )
    .await;
    if database.version() < 130_000 {
        return println!("skipped: PostgreSQL 12 cannot publish a partitioned table");
    }
    let mut rule = "public.[tp].secret".to_owned();
    database.set(&[("column.mask.with.1.chars", &rule)]);
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;
    database
        .sql(
            "ALTER TABLE t RENAME secret TO old; UPDATE t SET old = 'y'; ALTER TABLE p DETACH PARTITION part",
        )
        .await;
    follower.catch_up(&mut database).await;
    follower.restart(&mut database).await;
    follower.catch_up(&mut database).await;
    assert_eq!(
        ["t", "part"].map(|name| follower.replica(name).lines().concat()),
        ["1 *", ""]
    );

    for name in ["t", "part"] {
        let problem = follower.replica(name).table.withheld.clone().unwrap();
        rule = format!("{rule},{}", problem.fix.split('`').nth(1).unwrap());
    }
    database.set(&[("column.mask.with.1.chars", &rule)]);
    follower.restart(&mut database).await;
    follower.catch_up(&mut database).await;
    assert_eq!(
        ["t", "part"].map(|name| follower.replica(name).lines().concat()),
        ["1 *", "1 *"]
    );
    assert!(follower.replicas.values().all(|one| one.table.withheld.is_none()));
}

#[tokio::test]
async fn hidden_data_under_another_name_is_withheld_until_a_rule_hides_or_allows_it() {
    for (sql, parked) in [
        ("ALTER TABLE t RENAME secret TO code", "t"),
        (
            "CREATE TABLE u (LIKE t INCLUDING ALL); INSERT INTO u TABLE t; DROP TABLE t",
            "u",
        ),
        (
            "DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY, code text); INSERT INTO t VALUES (1, 'x')",
            "t",
        ),
        ("ALTER TABLE tokens RENAME TO u", "u"),
        (
            "CREATE TABLE tokens_old (LIKE tokens INCLUDING ALL); INSERT INTO tokens_old TABLE tokens",
            "tokens_old",
        ),
        (
            "CREATE TABLE u AS TABLE tokens; ALTER TABLE u ADD PRIMARY KEY (id)",
            "u",
        ),
    ] {
        let mut database = Database::create(
            "CREATE TABLE t (id int PRIMARY KEY, secret text); CREATE TABLE tokens (id int PRIMARY KEY, token text); \
             INSERT INTO t VALUES (1, 'x'); INSERT INTO tokens TABLE t",
        )
        .await;
        database.set(&[
            ("column.exclude.list", "public.t.secret"),
            ("table.exclude.list", "public.tokens"),
        ]);
        let mut follower = Follower::start(&mut database).await;
        follower.catch_up(&mut database).await;
        follower.restart(&mut database).await;
        follower.kill();

        database.sql(sql).await;
        database.set(&[("column.exclude.list", "public.other.secret")]);
        follower.restart(&mut database).await;
        follower.catch_up(&mut database).await;
        let problem = follower.replica(parked).table.withheld.clone().expect(sql);
        assert!(!follower.replica(parked).lines().concat().contains('x'), "{sql}");

        database.set(&[("column.mask.none", problem.fix.split('`').nth(1).unwrap())]);
        follower.restart(&mut database).await;
        follower.catch_up(&mut database).await;
        assert_eq!(follower.replica(parked).lines(), ["1 x"], "{sql}");
    }
}

#[tokio::test]
async fn data_that_is_renamed_and_moved_unseen_is_withheld_but_an_unrelated_table_is_not() {
    const COLUMN: (&str, &str) = ("column.exclude.list", "public.t.secret");
    const MOVE: &str = "CREATE TABLE u (LIKE v INCLUDING ALL); INSERT INTO u TABLE v";
    for (rule, before, after) in [
        (COLUMN, "RENAME secret TO code", "DROP TABLE v"),
        (COLUMN, "RENAME secret TO code", "ALTER TABLE v DROP code"),
        (
            COLUMN,
            "RENAME secret TO code; ALTER TABLE v RENAME state TO kind",
            "DROP TABLE v",
        ),
        (
            ("copy.where", "t: state = 1"),
            "RENAME state TO kind",
            "DROP TABLE v",
        ),
        (
            ("table.exclude.list", "public.t"),
            "ADD extra int",
            "DROP TABLE v",
        ),
    ] {
        let mut database = Database::create(
            "CREATE TABLE t (id int PRIMARY KEY, state int, secret text); INSERT INTO t VALUES (1, 0, 'x'); \
             CREATE TABLE other (id int PRIMARY KEY)",
        )
        .await;
        database.set(&[rule]);
        let mut follower = Follower::start(&mut database).await;
        follower.catch_up(&mut database).await;
        follower.kill();

        let sql = format!("ALTER TABLE t RENAME TO v; ALTER TABLE v {before}; {MOVE}; {after}");
        database.sql(&sql).await;
        database
            .sql("CREATE TABLE jobs (id int PRIMARY KEY, name text, runs int); INSERT INTO jobs VALUES (1, 'a', 2)")
            .await;
        for _ in 0..2 {
            follower.restart(&mut database).await;
            follower.catch_up(&mut database).await;
            assert!(follower.replica("u").table.withheld.is_some(), "{sql}");
            assert_eq!(follower.replica("u").lines(), [""; 0], "{sql}");
            assert_eq!(follower.replica("jobs").lines(), ["1 a 2"], "{sql}");
        }
    }
}

#[tokio::test]
async fn tables_that_are_rebuilt_under_their_names_are_not_withheld() {
    const TABLES: &str = "CREATE TABLE users (id int PRIMARY KEY, email text); CREATE TABLE tags (id int PRIMARY KEY, name text); \
        CREATE TABLE tags_audit (LIKE tags); CREATE TABLE posts (id int PRIMARY KEY, state int)";
    let mut database = Database::create(TABLES).await;
    database.set(&[
        ("column.exclude.list", "public.users.email"),
        ("table.exclude.list", "public.tags_audit"),
        ("copy.where", "posts: state = 1"),
    ]);
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;
    follower.kill();

    database
        .sql(&format!("DROP TABLE users, tags, tags_audit, posts; {TABLES}"))
        .await;
    follower.restart(&mut database).await;
    follower.assert_equal(&mut database).await;
}

const LOGINS: &str = "CREATE TABLE logins (id int PRIMARY KEY, ip text) PARTITION BY LIST (id); \
    CREATE TABLE first PARTITION OF logins FOR VALUES IN (1); INSERT INTO logins VALUES (1, 'x'); \
    CREATE TABLE other (id int PRIMARY KEY, ip text)";

#[tokio::test]
async fn partitions_of_an_excluded_table_stay_hidden_even_if_they_are_detached() {
    let mut database = Database::create(LOGINS).await;
    database.set(&[("table.exclude.list", "public.logins")]);
    let mut follower = Follower::start(&mut database).await;
    database
        .sql("CREATE TABLE second PARTITION OF logins DEFAULT; INSERT INTO logins VALUES (2, 'x')")
        .await;
    follower.assert_equal(&mut database).await;
    assert_eq!(follower.replicas.len(), 1);
    follower.kill();

    database.sql("ALTER TABLE logins DETACH PARTITION first").await;
    follower.restart(&mut database).await;
    follower.catch_up(&mut database).await;
    assert!(follower.replica("first").table.withheld.is_some());
    assert_eq!(follower.replica("first").lines(), [""; 0]);

    if database.version() >= 130_000 {
        database.set(&[("table.exclude.list", "public.none")]);
        follower.restart(&mut database).await;
        follower.catch_up(&mut database).await;
        assert_eq!(follower.replica("logins").lines(), ["2 x"]);
        assert!(follower.replica("first").table.withheld.is_some());
    }
}

#[tokio::test]
async fn rule_for_only_a_partition_withholds_its_table() {
    for rule in [
        ("table.exclude.list", "public.first"),
        ("column.exclude.list", "public.first.ip"),
        ("column.mask.with.1.chars", "public.first.ip"),
    ] {
        let mut database = Database::create(LOGINS).await;
        if database.version() < 130_000 {
            return println!("skipped: PostgreSQL 12 cannot publish a partitioned table");
        }
        database.set(&[rule]);
        let mut follower = Follower::start(&mut database).await;
        follower.catch_up(&mut database).await;
        let problem = follower.replica("logins").table.withheld.clone().expect(rule.0);
        assert!(problem.reason.contains("`public.first"), "{problem:?}");

        database.sql("ALTER TABLE first RENAME TO renamed").await;
        follower.catch_up(&mut database).await;
        assert_eq!(follower.replica("logins").lines(), [""; 0], "{rule:?}");

        database.set(&[("column.mask.none", "public.logins.*")]);
        follower.restart(&mut database).await;
        follower.assert_equal(&mut database).await;
    }
}

#[tokio::test]
async fn inheriting_table_is_withheld_until_a_rule_covers_it() {
    for (key, rule, extended, expected) in [
        (
            "column.mask.with.1.chars",
            "public.users.email",
            "public.*.email",
            &["1 * 2 3"][..],
        ),
        (
            "copy.where",
            "users: id = 0",
            "users: id = 0; admins: id = 0; owners: id = 0",
            &[],
        ),
        ("table.exclude.list", "public.users", "public.none", &[]),
    ] {
        let mut database = Database::create(
            "CREATE TABLE users (id int PRIMARY KEY, email text); \
             CREATE TABLE admins (a int, b int, PRIMARY KEY (id)) INHERITS (users); INSERT INTO admins VALUES (1, 'x', 2, 3)",
        )
        .await;
        database.set(&[(key, rule)]);
        let mut follower = Follower::start(&mut database).await;
        follower.catch_up(&mut database).await;
        database
            .sql("CREATE TABLE owners (PRIMARY KEY (id)) INHERITS (admins); INSERT INTO owners TABLE admins")
            .await;
        follower.catch_up(&mut database).await;
        for name in ["admins", "owners"] {
            assert!(follower.replica(name).table.withheld.is_some(), "{key}");
            assert_eq!(follower.replica(name).lines(), [""; 0], "{key}");
        }

        // Removing the parent's exclusion does not cover its children, and neither does a child's earlier rule.
        let is_covered = key != "table.exclude.list";
        for (rule, is_covered) in [(extended, is_covered), (rule, false)] {
            database.set(&[(key, rule)]);
            follower.restart(&mut database).await;
            follower.catch_up(&mut database).await;
            for name in ["admins", "owners"] {
                assert_eq!(
                    follower.replica(name).table.withheld.is_none(),
                    is_covered,
                    "{rule}"
                );
                assert_eq!(follower.replica(name).lines(), expected, "{rule}");
            }
        }
    }
}

#[tokio::test]
async fn replacements_partitions_and_unrelated_tables_are_not_withheld() {
    let mut database = Database::create(
        "CREATE TABLE users (id int PRIMARY KEY, name text, at int); CREATE TABLE brands (id int PRIMARY KEY, name text); \
         CREATE TABLE products (id int PRIMARY KEY, name text, price int, at int); \
         CREATE TABLE keys (id int PRIMARY KEY, at int, secret text); CREATE TABLE keys2 (id int PRIMARY KEY)",
    )
    .await;
    database.set(&[
        ("column.exclude.list", "public.users.name"),
        ("table.exclude.list", "public.keys"),
    ]);
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;

    for sql in [
        "CREATE TABLE keysbak (LIKE keys INCLUDING ALL); DROP TABLE brands, keys2",
        "CREATE TABLE brands (id int PRIMARY KEY, name text); CREATE TABLE keys2 (id int PRIMARY KEY); \
         CREATE TABLE p2 (LIKE products INCLUDING ALL); CREATE TABLE likes (id int PRIMARY KEY, post int, at int); \
         CREATE TABLE saved (LIKE keys INCLUDING ALL); CREATE TABLE names (LIKE brands INCLUDING ALL)",
    ] {
        database.sql(sql).await;
        follower.catch_up(&mut database).await;
    }
    let withheld = follower
        .replicas
        .values()
        .filter(|one| one.table.withheld.is_some());
    let mut names = Vec::from_iter(withheld.map(|one| one.table.name.clone().unwrap().name));
    names.sort();
    assert_eq!(names, ["keysbak", "names", "saved"]);
}

#[tokio::test]
async fn rename_does_not_reveal_a_truncated_column() {
    let mut database =
        Database::create("CREATE TABLE t (id int PRIMARY KEY, zip text); INSERT INTO t VALUES (1, '12345')")
            .await;
    database.set(&[("column.truncate.to.3.chars", "public.t.zip")]);
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;

    database.sql("ALTER TABLE t RENAME zip TO postcode").await;
    follower.catch_up(&mut database).await;
    follower.restart(&mut database).await;
    follower.catch_up(&mut database).await;

    let replica = follower.replica("t");
    assert_eq!(replica.lines(), ["1 123"]);
    let problem = replica.table.withheld.as_ref().unwrap();
    assert!(problem.fix.contains("`public.t.postcode`"), "{problem:?}");
}

#[tokio::test]
async fn table_that_becomes_a_partition_loses_its_own_copy() {
    let mut database = Database::create(
        "CREATE TABLE t (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE p (id int PRIMARY KEY); INSERT INTO p VALUES (1), (2)",
    )
    .await;
    if database.version() < 130_000 {
        return println!("skipped: PostgreSQL 12 cannot publish a partitioned table");
    }
    let mut follower = Follower::start(&mut database).await;
    follower.assert_equal(&mut database).await;
    let id = follower.replica("p").table.id;
    database
        .sql("ALTER TABLE t ATTACH PARTITION p DEFAULT; DELETE FROM p WHERE id = 1")
        .await;
    follower.assert_equal(&mut database).await;
    assert_eq!(follower.dropped, [id]);
}

#[tokio::test]
async fn index_that_partitions_share_is_copied_and_outlasts_them() {
    // The partitions' columns have other numbers than the table's.
    let part = |n: u32| {
        format!(
            "CREATE TABLE t{n} (v int, month int, id int PRIMARY KEY); ALTER TABLE t{n} REPLICA IDENTITY FULL; \
             ALTER TABLE t ATTACH PARTITION t{n} FOR VALUES IN ({n});"
        )
    };
    let mut database = Database::create(&format!(
        "CREATE TABLE t (id int NOT NULL, month int, v int) PARTITION BY LIST (month); {} CREATE INDEX ON t1 (v)",
        [1, 2, 3].map(part).concat()
    ))
    .await;
    if database.version() < 130_000 {
        return println!("skipped: PostgreSQL 12 cannot publish a partitioned table");
    }
    let mut follower = Follower::start(&mut database).await;
    follower.assert_equal(&mut database).await;
    let table = follower.replica("t").table.clone();
    assert_eq!(
        Vec::from_iter(table.indexes.iter().map(|index| index.parts[0].column)),
        [1]
    );
    assert!(table.key.is_empty() && !table.indexes[0].is_unique);

    database
        .sql(&format!(
            "DROP TABLE t1; {} ALTER TABLE t4 DROP CONSTRAINT t4_pkey",
            part(4)
        ))
        .await;
    follower.assert_equal(&mut database).await;
    assert_eq!(follower.replica("t").table.indexes, table.indexes);
}

#[tokio::test]
async fn keyless_table_with_a_stored_generated_column_stays_writable_and_is_copied_without_its_values() {
    const WRITES: &str = "INSERT INTO t (n) VALUES (0); DELETE FROM t WHERE n = 0; UPDATE t SET n = n + 1";
    for has_publication in [false, true] {
        let mut database = Database::create(
            "CREATE TABLE t (twice int GENERATED ALWAYS AS (n * 2) STORED, n int); \
             ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t (n) VALUES (1)",
        )
        .await;
        let is_strict = connect(&database.config).await.server_version() >= 180_000;
        if has_publication {
            database.sql("CREATE PUBLICATION dbz_publication").await;
        }
        let mut follower = Follower::start(&mut database).await;
        follower.catch_up(&mut database).await;
        let problem = follower.replica("t").table.withheld.clone();
        assert_eq!(problem.is_some(), has_publication && is_strict);
        if let Some(problem) = problem {
            database.sql(problem.fix.rsplit('`').nth(1).unwrap()).await;
            follower
                .until(|all| all.replica("t").table.withheld.is_none())
                .await;
            follower.catch_up(&mut database).await;
        }
        database.sql(WRITES).await;
        follower.catch_up(&mut database).await;
        let replica = follower.replica("t");
        assert_eq!(replica.table.columns[0].expression, "(n * 2)");
        assert_eq!(replica.lines(), ["2"]);
        assert_eq!(replica.loads, 1);

        // The key of `u` is not streamed, so the table needs `FULL`.
        database
            .sql("CREATE TABLE u (n int, id int GENERATED ALWAYS AS (n) STORED PRIMARY KEY)")
            .await;
        follower.catch_up(&mut database).await;
        let problem = follower.replica("u").table.withheld.clone().unwrap();
        assert!(problem.fix.contains("u REPLICA IDENTITY FULL;"), "{problem:?}");
        if !is_strict {
            continue;
        }
        database
            .sql("ALTER TABLE u ADD v int GENERATED ALWAYS AS (n) VIRTUAL")
            .await;
        follower.catch_up(&mut database).await;
        let problem = follower.replica("u").table.withheld.clone().unwrap();
        assert!(!problem.fix.contains("ALTER"), "{problem:?}");

        // Generated columns that the user has published are plain ones.
        database
            .sql("COMMENT ON PUBLICATION dbz_publication IS NULL")
            .await;
        follower.restart(&mut database).await;
        follower.catch_up(&mut database).await;
        database.sql(WRITES).await;
        follower.catch_up(&mut database).await;
        assert_eq!(follower.replica("t").lines(), ["6 3"]);
    }
}
