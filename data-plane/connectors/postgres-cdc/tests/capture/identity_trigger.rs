//! Tests the event trigger that keeps a replica identity, and the warnings about migrations.

use crate::ordered::follower::Follower;
use crate::support::{Database, connect, connector, warnings};

const KEY: &str = "publication.identity.trigger";
const KEYED: &str = "CREATE TABLE t (id int PRIMARY KEY, n int)";
const PARTITIONED: &str = "CREATE TABLE t (id int, n int) PARTITION BY LIST (id)";
const INDEXED: &str = "CREATE TABLE t (id int NOT NULL, n int); CREATE UNIQUE INDEX i ON t (id); \
    ALTER TABLE t REPLICA IDENTITY USING INDEX i";
const IDENTITIES: &str = "SELECT relreplident FROM pg_class WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace \
    ORDER BY relname";

/// The first major version, a table, its migration, and the [`IDENTITIES`] afterwards.
const MIGRATIONS: &[(u32, &str, &str, &str)] = &[
    (
        13,
        KEYED,
        "ALTER TABLE t ADD x int; CREATE TABLE p (id int)",
        "dd",
    ),
    (13, KEYED, "ALTER TABLE t DROP id", "f"),
    (13, KEYED, "ALTER TABLE t REPLICA IDENTITY NOTHING", "d"),
    (
        13,
        KEYED,
        "ALTER TABLE t DROP CONSTRAINT t_pkey; UPDATE t SET n = id; ALTER TABLE t ADD PRIMARY KEY (n)",
        "f",
    ),
    (
        13,
        KEYED,
        "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (id) DEFERRABLE",
        "f",
    ),
    (13, INDEXED, "DROP INDEX i", "f"),
    (
        13,
        "CREATE SCHEMA s; CREATE DOMAIN s.d AS int; CREATE TABLE t (id s.d PRIMARY KEY, n int)",
        "DROP SCHEMA s CASCADE",
        "f",
    ),
    (
        13,
        r#"CREATE COLLATION c FROM "C"; CREATE TABLE t (id text COLLATE c PRIMARY KEY, n int)"#,
        "DROP COLLATION c CASCADE",
        "f",
    ),
    (13, PARTITIONED, "CREATE TABLE p PARTITION OF t DEFAULT", "f"),
    (
        13,
        PARTITIONED,
        "CREATE TABLE p (LIKE t) PARTITION BY LIST (n); CREATE TABLE q PARTITION OF p DEFAULT; COMMIT; \
         ALTER TABLE t ATTACH PARTITION p DEFAULT",
        "f",
    ),
    (
        13,
        PARTITIONED,
        "ALTER TABLE t ADD PRIMARY KEY (id); CREATE TABLE p PARTITION OF t DEFAULT; COMMIT; ALTER TABLE t DROP CONSTRAINT t_pkey",
        "f",
    ),
    (
        15,
        KEYED,
        "CREATE PUBLICATION other FOR TABLE t (n); ALTER TABLE t DROP CONSTRAINT t_pkey; ALTER TABLE t ADD PRIMARY KEY (n)",
        "d",
    ),
    (
        18,
        KEYED,
        "ALTER TABLE t REPLICA IDENTITY FULL; ALTER TABLE t ADD g int GENERATED ALWAYS AS (n) STORED",
        "d",
    ),
];

/// The script that validation offers. Empty if the trigger is installed.
async fn script(database: &Database) -> String {
    let mut config = database.config.clone();
    config.insert(KEY, "true");
    let mut results = (towpath_postgres_cdc::plugins()[0].config_def)().validate(&config);
    let connector = connector();
    connector.validate(&config, &mut results).await;
    let mut values = connector.recommended_values();
    values.retain(|(key, _)| key == KEY);
    assert_eq!(
        results
            .iter()
            .any(|result| result.name == KEY && !result.errors.is_empty()),
        !values.is_empty()
    );
    values.into_iter().flat_map(|(_, values)| values).collect()
}

/// Returns `None` if the server is too old for the trigger.
async fn protected(sql: &str, publication: &str) -> Option<Database> {
    let mut database = Database::create(sql).await;
    if database.version() < 130_000 {
        println!("skipped: the trigger needs PostgreSQL 13");
        return None;
    }
    database.set(&[("publication.name", publication)]);
    let sql = script(&database).await;
    connect(&database.config).await.query(&sql).await.unwrap();
    assert_eq!(script(&database).await, "");
    Some(database)
}

#[tokio::test]
async fn writes_work_in_the_transaction_of_an_unprivileged_migration() {
    const PUBLICATION: &str = r"it's\$function$";
    let Some(mut database) = protected("GRANT ALL ON SCHEMA public TO app", PUBLICATION).await else {
        return;
    };
    let role = format!("GRANT CREATE ON DATABASE {} TO app; SET ROLE app", database.name);
    database.sql(&role).await;
    let version = database.version() / 10_000;
    for (_, table, migration, expected) in MIGRATIONS.iter().filter(|case| case.0 <= version) {
        database
            .sql(&format!(
                "{table}; CREATE PUBLICATION \"{PUBLICATION}\" FOR TABLE t"
            ))
            .await;
        let identities = database
            .sql(&format!("{migration}; DELETE FROM t; {IDENTITIES}"))
            .await;
        assert_eq!(identities.concat(), *expected, "{migration}");
        database
            .sql(&format!(
                "DROP TABLE IF EXISTS t, p; DROP PUBLICATION \"{PUBLICATION}\""
            ))
            .await;
    }

    // Without its publication, the trigger changes nothing.
    let sql =
        format!("{KEYED}; CREATE PUBLICATION unrelated FOR TABLE t; ALTER TABLE t DROP id; {IDENTITIES}");
    assert_eq!(database.sql(&sql).await, ["d"]);
}

#[tokio::test]
async fn trigger_takes_no_stronger_lock_and_fails_no_ddl() {
    let tables = "CREATE TABLE t (id int); ALTER TABLE t OWNER TO app; CREATE PUBLICATION p FOR ALL TABLES";
    let Some(mut database) = protected(tables, "p").await else {
        return;
    };
    for (sql, expected) in [
        ("ALTER TABLE t ALTER id SET STATISTICS 5", "d"),
        (
            "REVOKE SELECT ON pg_locks FROM PUBLIC; SET LOCAL ROLE app; ALTER TABLE t ADD a int",
            "d",
        ),
        ("ALTER TABLE t ADD b int", "f"),
    ] {
        assert_eq!(
            database.sql(&format!("{sql}; {IDENTITIES}")).await,
            [expected],
            "{sql}"
        );
    }
}

#[tokio::test]
async fn new_partitions_reload_nothing() {
    let tables = format!(
        "{PARTITIONED}; CREATE TABLE t1 PARTITION OF t FOR VALUES IN (1); ALTER TABLE t1 REPLICA IDENTITY FULL"
    );
    let Some(mut database) = protected(&tables, "p").await else {
        return;
    };
    let mut follower = Follower::start(&mut database).await;
    follower.assert_equal(&mut database).await;
    for sql in [
        "CREATE TABLE t2 PARTITION OF t FOR VALUES IN (2); INSERT INTO t VALUES (1, 1), (2, 2); UPDATE t SET n = 3",
        "CREATE TABLE t3 (LIKE t, PRIMARY KEY (n)); ALTER TABLE t ATTACH PARTITION t3 FOR VALUES IN (3)",
        "INSERT INTO t VALUES (3, 3); UPDATE t SET n = 4",
    ] {
        database.sql(sql).await;
        follower.assert_equal(&mut database).await;
        assert_eq!(follower.replica("t").loads, 1, "{sql}");
    }
}

#[tokio::test]
async fn checks_name_the_tables_that_the_trigger_does_not_protect() {
    let tables = format!(
        "{INDEXED}; CREATE TABLE events (id int) PARTITION BY LIST (id); \
         CREATE TABLE g (id int PRIMARY KEY, n int GENERATED ALWAYS AS (id) STORED)"
    );
    let Some(mut database) = protected(&tables, "p").await else {
        return;
    };
    database.set(&[("copy.ordered", "true")]);
    assert!(!warnings(&database.config).await.contains("public.g"));
    if database.version() >= 180_000 {
        database
            .sql("ALTER TABLE g ADD v int GENERATED ALWAYS AS (id) VIRTUAL")
            .await;
    }
    let partition = "primary key is added to public.events;";
    let found = warnings(&database.config).await;
    assert!(
        found.contains("identity index of public.t ") && !found.contains(partition),
        "{found}"
    );
    for words in [
        "virtual column is added to public.events, public.t;",
        "primary key of public.g ",
    ] {
        assert_eq!(found.contains(words), database.version() >= 180_000, "{found}");
    }

    // An owner's script succeeds without installing the trigger.
    database.set(&[("publication.name", "other")]);
    let sql = script(&database).await;
    database.sql(&format!("SET ROLE app; {sql}")).await;
    assert!(warnings(&database.config).await.contains(partition));
}
