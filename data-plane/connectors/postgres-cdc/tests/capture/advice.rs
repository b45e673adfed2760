//! Applies the SQL that validation prints. Afterwards nothing is left to report, the application can still read, write
//! and migrate its tables, and the records match them.

use towpath_connect::ConfigMap;

use crate::support::{Database, connector, printed_sql};

const MODE: &str = "publication.autocreate.mode";
const KEYED: &str = "CREATE TABLE t (id int PRIMARY KEY, v int)";
const KEYLESS: &str = "CREATE TABLE t (id int NOT NULL, v int)";
const PARTITIONED: &str =
    "CREATE TABLE t (id int NOT NULL, v int) PARTITION BY LIST (id); CREATE TABLE p PARTITION OF t DEFAULT";
const INHERITED: &str = "CREATE TABLE t (id int PRIMARY KEY, v int); CREATE TABLE child () INHERITS (t)";
const EMPTY: &str = "CREATE PUBLICATION dbz_publication";
const PUBLISHED: &str = "CREATE PUBLICATION dbz_publication FOR TABLE t";

struct Case {
    /// A part of the finding.
    words: &'static str,
    /// The index of the finding's statement.
    alternative: usize,
    /// The application runs these two. `@` is the connector's role and the database.
    table: &'static str,
    setup: &'static str,
    mode: &'static str,
}

const fn case(words: &'static str, table: &'static str, setup: &'static str, mode: &'static str) -> Case {
    Case {
        words,
        alternative: 0,
        table,
        setup,
        mode,
    }
}

const CASES: &[Case] = &[
    case("only their owner", KEYED, "", "filtered"),
    Case {
        alternative: 1,
        ..case("only their owner", PARTITIONED, "", "filtered")
    },
    case("only their owner", KEYED, EMPTY, "filtered"),
    Case {
        alternative: 1,
        ..case("only their owner", KEYLESS, EMPTY, "filtered")
    },
    case(
        "only their owner",
        KEYED,
        "RESET ROLE; ALTER ROLE @ NOINHERIT",
        "filtered",
    ),
    case(
        "only their owner",
        KEYED,
        "RESET ROLE; GRANT @ TO @_app",
        "filtered",
    ),
    case("only a superuser", KEYLESS, "", "all_tables"),
    case("does not exist", INHERITED, "", "disabled"),
    case("the publication lacks", KEYLESS, EMPTY, "disabled"),
    case(
        "omits UPDATE",
        KEYLESS,
        "CREATE PUBLICATION dbz_publication FOR TABLE t WITH (publish = 'insert')",
        "disabled",
    ),
    case(
        "unlogged",
        KEYLESS,
        "ALTER TABLE t SET UNLOGGED; RESET ROLE; CREATE PUBLICATION dbz_publication FOR ALL TABLES",
        "disabled",
    ),
    case("no primary key", KEYLESS, PUBLISHED, "disabled"),
    case(
        "deferrable",
        "CREATE TABLE t (id int PRIMARY KEY DEFERRABLE, v int)",
        PUBLISHED,
        "disabled",
    ),
    case(
        "lacks a column of the record key",
        "CREATE TABLE t (id int, v int, k serial PRIMARY KEY)",
        PUBLISHED,
        "disabled",
    ),
    case(
        "no placeholder",
        "CREATE TABLE t (id int PRIMARY KEY, v int, large float8[])",
        PUBLISHED,
        "disabled",
    ),
    case(
        "may not replicate",
        KEYED,
        "RESET ROLE; GRANT @_app TO @; ALTER ROLE @ NOREPLICATION",
        "filtered",
    ),
    case(
        "may not create",
        KEYED,
        "RESET ROLE; GRANT @_app TO @; REVOKE CREATE ON DATABASE @ FROM @, @_app",
        "filtered",
    ),
    case(
        "cannot read",
        KEYED,
        "REVOKE SELECT ON t FROM @; CREATE PUBLICATION dbz_publication FOR TABLE t",
        "disabled",
    ),
    case(
        "cannot use the schemas",
        KEYED,
        "REVOKE USAGE ON SCHEMA public FROM @; CREATE PUBLICATION dbz_publication FOR TABLE t",
        "disabled",
    ),
    case(
        "can hide rows",
        KEYED,
        "ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE PUBLICATION dbz_publication FOR TABLE t",
        "disabled",
    ),
];

/// Validation's errors and warnings that have SQL.
async fn advice(config: &ConfigMap) -> Vec<String> {
    let mut results = (towpath_postgres_cdc::plugins()[0].config_def)().validate(config);
    let warnings = connector().validate_with_warnings(config, &mut results).await;
    let warnings = warnings.into_iter().map(|warning| warning.message);
    let errors = results.into_iter().flat_map(|result| result.errors);
    errors
        .chain(warnings.filter(|message| !printed_sql(message).is_empty()))
        .collect()
}

#[tokio::test]
async fn printed_sql_clears_its_finding_and_keeps_the_application_working() {
    let mut database = Database::create("DROP SCHEMA public").await;
    database.set(&[
        ("table.include.list", "public.t"),
        ("message.key.columns", "public.t:id"),
        ("publish.via.partition.root", "true"),
        ("event.converting.failure.handling.mode", "warn"),
    ]);
    let name = database.name.clone();
    for Case {
        words,
        alternative,
        table,
        setup,
        mode,
    } in CASES
    {
        println!("{words}: {table}; {setup}");
        database.use_own_role().await;
        database.set(&[(MODE, mode)]);
        let setup = format!(
            "CREATE ROLE @_app; GRANT CREATE ON DATABASE @ TO @, @_app; SET ROLE @_app; CREATE SCHEMA public; {table}; \
             INSERT INTO t VALUES (1, 0), (2, 0), (3, 0); GRANT USAGE ON SCHEMA public TO @; GRANT SELECT ON t TO @; \
             {setup}; RESET ROLE"
        );
        database.sql(&setup.replace('@', &name)).await;

        let found = advice(&database.config).await;
        let finding = found.iter().find(|finding| finding.contains(words));
        let sql = printed_sql(finding.unwrap_or_else(|| panic!("{found:?}")))[*alternative];
        database.sql(sql).await;
        assert_eq!(advice(&database.config).await, [""; 0], "after {sql}");

        let mut task = database.start(None).await;
        let mut records = database.catch_up(&mut task).await;
        let application = format!(
            "SET ROLE {name}_app; SELECT FROM t; INSERT INTO t VALUES (4, 0); UPDATE t SET v = 1 WHERE id = 1; \
             DELETE FROM t WHERE id = 2; RESET ROLE"
        );
        database.sql(&application).await;
        database
            .sql(&format!(
                "SET ROLE {name}_app; ALTER TABLE t ADD note int; RESET ROLE"
            ))
            .await;
        records.extend(database.catch_up(&mut task).await);
        database.assert_folds_to_table(&records).await;

        task.stop().await;
        database.drop_slot().await;
        let cleanup = "DROP PUBLICATION dbz_publication; DROP OWNED BY @, @_app CASCADE; DROP ROLE @, @_app";
        database.sql(&cleanup.replace('@', &name)).await;
    }
}
