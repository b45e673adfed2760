//! Parked tables and their advice, stale tasks, and restored or unavailable targets.

use tokio::process::Command;
use towpath_copy::sink::{Target, TargetError};
use towpath_postgres_target::PostgresTarget;
use towpath_testkit::Services;

use super::*;

#[tokio::test]
async fn validation_advice_prepares_the_target_for_an_ordinary_role() {
    let db = Postgres::create().await;
    let admin = db.as_user("postgres").await;
    admin
        .run(&format!("CREATE ROLE {} LOGIN PASSWORD 'secret'", db.name))
        .await;
    db.run("CREATE TABLE t AS SELECT 1 AS id; CREATE SCHEMA closed")
        .await;
    let mut config = config(&db.as_user(&db.name).await, "sink");
    config.insert("copy.check.tables", r#"[["public", "t"]]"#);
    config.insert("copy.check.extensions", "citext");
    let messages = validate(&config).await;
    assert_eq!(messages.len(), 3, "{messages:?}");
    for message in &messages {
        db.run(advice(message)).await;
    }
    assert_eq!(validate(&config).await, [""; 0]);
    config.insert("copy.check.collation", "tr_TR.UTF-8");
    assert!(validate(&config).await.concat().contains("can sort differently"));

    let table = keyed(1, "t", &["id extensions.citext!"]);
    let later = Table {
        name: Some(Name::new("closed", "u")),
        ..keyless(2, "u", &["path extensions.ltree"])
    };
    let mut stream = Stream::start(&config, &[&table, &later]).await;
    stream.load(&table, &["a"]).await;
    db.run(advice(&stream.parked(&later).await.fix)).await;
    stream.stage(&later, &["a.b"]).await;
    db.run(advice(&stream.parked(&later).await.fix)).await;
    stream.live(&later).await;
    db.run("UPDATE t_old SET id = 2").await;
    assert_eq!(
        query(&admin, "SELECT * FROM t, t_old, closed.u").await,
        "(a,2,a.b)"
    );
}

#[tokio::test]
async fn validation_names_missing_collations_and_extensions_once() {
    let db = Postgres::create().await;
    let mut config = config(&db, "sink");
    config.insert("copy.check.extensions", "citext");
    let wanted = r#"{"extensions": ["citext", "pg_trgm"], "collations": ["pg_catalog.C", "public.a\u0024"]}"#;
    config.insert("copy.check.dependencies", wanted);
    let messages = validate(&config).await;
    assert_eq!(messages.len(), 3, "{messages:?}");
    for message in &messages {
        if message.contains("collation \"public.a$\"") {
            db.run("CREATE COLLATION a$ (locale = 'C')").await;
        } else {
            db.run(advice(message)).await;
        }
    }
    assert_eq!(validate(&config).await, [""; 0]);

    config.insert("copy.check.dependencies", "pg_trgm");
    let messages = validate(&config).await;
    assert!(
        messages.concat().contains("must be a JSON object"),
        "{messages:?}"
    );
}

#[tokio::test]
async fn parked_tables_name_their_cause_and_resume_after_the_advice() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (7)")
        .await;
    let mut table = keyed(1, "t", &["id int4!", "a varchar(9)"]);

    let mut stream = Stream::start(&config(&db, "sink"), &[&table]).await;

    stream.stage(&table, &["1|a"]).await;
    db.run(advice(&stream.parked(&table).await.fix)).await;
    stream.live(&table).await;
    stream.idle().await;
    db.run(advice(&stream.task.findings()[0].fix)).await;
    stream.idle().await;
    assert_eq!(stream.task.findings(), []);
    assert_eq!(query(&db, "SELECT * FROM t, t_old").await, "(1,a,7)");

    db.run("CREATE VIEW \"A view\" AS TABLE t; CREATE MATERIALIZED VIEW nested AS TABLE \"A view\"; CREATE VIEW ids AS SELECT id FROM t").await;
    table.columns[1] = column(2, "a varchar(20)");
    stream.define(&[&table], &[]).commit().await;
    stream.stage(&table, &["2|b"]).await;
    let report = stream.parked(&table).await;
    assert!(report.reason.contains("A view"), "{report:?}");
    db.run(advice(&report.fix)).await;
    stream.live(&table).await;
    assert_eq!(query(&db, "TABLE ids").await, "(2)");

    let reader = db.as_user("app").await;
    reader.run("SET application_name = analyst; BEGIN; TABLE t").await;
    table.columns.push(column(3, "b int4"));
    stream.define(&[&table], &[]).commit().await;
    let report = stream.parked(&table).await;
    assert!(report.reason.contains("analyst"), "{report:?}");
    db.run(advice(&report.fix)).await;
    // `pg_terminate_backend` returns before the session has released its locks.
    db.run("BEGIN; LOCK t; COMMIT").await;
    stream.live(&table).await;

    db.run("ALTER TABLE t ADD CONSTRAINT short CHECK (length(a) < 3)")
        .await;
    stream.change(&table, &["~2|secret|3"]).commit().await;
    let report = stream.parked(&table).await;
    assert!(
        report.fix.contains("\"short\"") && !report.reason.contains("secret"),
        "{report:?}"
    );
    db.run("ALTER TABLE t DROP CONSTRAINT short").await;
    stream.live(&table).await;
    assert_eq!(query(&db, "TABLE t").await, "(2,secret,3)");

    db.run("CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM FROM t_old; RETURN NULL; END'; \
         CREATE TRIGGER note AFTER UPDATE ON t EXECUTE FUNCTION note()").await;
    stream.change(&table, &["~2|c|3"]).commit().await;
    assert!(stream.parked(&table).await.fix.contains("SET search_path"));
    db.run("ALTER FUNCTION note SET search_path = public").await;
    stream.live(&table).await;

    db.run(
        "CREATE OR REPLACE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS \
         'BEGIN RAISE configuration_limit_exceeded; END'",
    )
    .await;
    stream.change(&table, &["~2|d|3"]).commit().await;
    assert!(stream.parked(&table).await.fix.contains("temp_file_limit"));
    db.run("DROP TRIGGER note ON t").await;
    stream.live(&table).await;

    db.as_user("postgres")
        .await
        .run("CREATE PUBLICATION onward FOR ALL TABLES")
        .await;
    db.run("ALTER TABLE t REPLICA IDENTITY NOTHING").await;
    stream.change(&table, &["~2|e|3"]).commit().await;
    assert!(stream.parked(&table).await.fix.contains("publications"));
}

#[tokio::test]
async fn rejected_changes_name_their_row() {
    let db = Postgres::create().await;
    let tables = [1, 2].map(|id| keyed(id, &format!("t{id}"), &["id int4!", "a varchar(3)"]));
    let mut stream = Stream::start(&config(&db, "sink"), &tables.each_ref()).await;
    for table in &tables {
        stream.load(table, &["1|a", "2|a"]).await;
    }
    for (table, change, id) in [(&tables[0], "~2|secret", 2), (&tables[1], "+4|secret", 4)] {
        stream
            .change(table, &["~1|b", "+3|b", change, "+5|b"])
            .commit()
            .await;
        let reason = stream.parked(table).await.reason;
        assert!(
            reason.contains(&format!("the row with id = \"{id}\"")),
            "{reason}"
        );
        assert!(!reason.contains("secret"), "{reason}");
    }
    assert_eq!(query(&db, "TABLE t1 UNION TABLE t2").await, "(1,a) (2,a)");
}

#[tokio::test]
async fn tables_of_others_are_neither_replaced_nor_dropped() {
    let db = Postgres::create().await;
    let table = keyless(1, "t", &["id int4"]);
    let reserved = Table {
        name: Some(Name::new("_towpath_sink", "tables")),
        ..keyless(2, "", &[])
    };
    let mut stream = Stream::start(&config(&db, "sink"), &[&table, &reserved]).await;
    assert!(stream.parked(&reserved).await.reason.contains("reserved schema"));
    stream.load(&table, &[]).await;
    db.run("DROP TABLE t; CREATE TABLE t AS SELECT 7 AS id").await;
    stream.define(&[], &[1, 2]).commit().await;
    assert_eq!(query(&db, "TABLE t").await, "(7)");
}

#[tokio::test]
async fn doubled_or_vanished_state_holds_the_task_and_its_successor_reloads_the_tables() {
    let db = Postgres::create().await;
    let (mut config, table) = (config(&db, "sink"), keyless(1, "t", &["id int4"]));
    let mut stream = Stream::start(&config, &[&table]).await;
    stream.load(&table, &["1"]).await;
    db.run(
        "CREATE VIEW v AS TABLE t; INSERT INTO t TABLE t; INSERT INTO _towpath_sink.stream DEFAULT VALUES",
    )
    .await;
    skip_time().await;
    stream.task.put(&[]).await.unwrap_err();
    for fix in ["drop the schema", "restart the copy"] {
        let error = Chain(&stream.task.put(&[]).await.unwrap_err()).to_string();
        assert!(error.contains(fix), "{error}");
        db.run("DROP SCHEMA IF EXISTS _towpath_sink CASCADE").await;
    }
    stream.successor(&config).await.follow(&table).await;
    assert_eq!(query(&db, "TABLE v").await, "(1)");
    config.insert("copy.check.tables", r#"[["public", "t"]]"#);
    assert!(validate(&config).await.concat().contains("already exists"));
}

#[tokio::test]
async fn stale_tasks_neither_block_their_successor_nor_repeat_changes() {
    let db = Postgres::create().await;
    let (config, table) = (config(&db, "sink"), keyless(1, "t", &["id int4"]));
    let mut frozen = Stream::start(&config, &[&table]).await;
    frozen.load(&table, &[]).await;
    frozen.change(&table, &["+1"]).send().await;
    let mut second = frozen.successor(&config).await;
    second.commit().await;
    let mut third = second.successor(&config).await;
    third.change(&table, &["+2"]).commit().await;
    second.change(&table, &["+2"]).commit().await;
    assert_eq!(query(&db, "TABLE t").await, "(1) (2)");

    // After a reset, another stream reloads the same table.
    connector(CONFLUENT).alter_offsets(&config, &[]).await.unwrap();
    Stream::start(&config, &[&table]).await.load(&table, &["3"]).await;
    assert_eq!(query(&db, "TABLE t").await, "(3)");
}

#[tokio::test]
async fn restored_dump_continues_without_a_load_once_it_is_writable() {
    let db = Postgres::create().await;
    let mut table = keyed(1, "t", &["id int4!", "m public.mood"]);
    table.types = vec![enumeration(1, "mood", &[(1, "a")])];
    let mut stream = Stream::start(&config(&db, "sink"), &[&table]).await;
    stream.load(&table, &["1|a"]).await;
    let url = db.url().replace("jdbc:", "");
    let arguments = ["--clean", "--inserts", "--no-comments", &url];
    let pg_dump = Services::postgres_client("pg_dump").await.unwrap();
    let output = Command::new(pg_dump).args(arguments).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    let dump = String::from_utf8(output.stdout).unwrap();
    let dump = Vec::from_iter(dump.lines().filter(|line| !line.starts_with('\\'))).join("\n");
    table.types = vec![enumeration(1, "mood", &[(1, "b")])];
    stream
        .define(&[&table], &[])
        .change(&table, &["+2|b"])
        .follow(&table)
        .await;

    db.as_user("app").await.run(&dump).await;
    db.run(&format!(
        "ALTER DATABASE {} SET default_transaction_read_only = on",
        db.name
    ))
    .await;
    db.run("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'towpath'").await;
    skip_time().await;
    assert_eq!(
        stream.task.put(&[]).await.unwrap_err().kind(),
        ErrorKind::Retriable
    );
    let error = stream.task.put(&[]).await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::Retriable && error.message().contains("read-only"),
        "{error}"
    );
    db.run(&format!("ALTER DATABASE {} RESET ALL", db.name)).await;
    stream.change(&table, &["+3|b"]).commit().await;
    stream.idle().await;
    stream.live(&table).await;
    assert_eq!(query(&db, "TABLE t").await, "(1,b) (2,b) (3,b)");
}

#[tokio::test]
async fn successor_names_a_connection_limit_and_the_frozen_session_of_another_role() {
    let db = Postgres::create().await;
    let admin = db.as_user("postgres").await;
    let (config, table) = (config(&db, "sink"), keyless(1, "t", &["id int4"]));
    let mut frozen = Stream::start(&config_at(&db.url(), "sink"), &[&table]).await;
    frozen.task.stop().await;
    let mut frozen = frozen.successor(&self::config(&admin, "sink")).await;
    frozen.load(&table, &[]).await;
    frozen.change(&table, &["+1"]).send().await;
    let mut successor = PostgresTarget::from_config("sink", &config).unwrap();
    let mut error = async || match successor.open().await {
        Err(TargetError::Target(error)) if error.kind() == ErrorKind::Retriable => Chain(&error).to_string(),
        other => panic!("{other:?}"),
    };

    let limit = format!("ALTER DATABASE {} CONNECTION LIMIT", db.name);
    admin.run(&format!("{limit} 0")).await;
    let message = error().await;
    assert!(message.contains("has reached a connection limit"), "{message}");
    admin.run(&format!("{limit} -1")).await;

    admin.run(advice(&error().await)).await;
    successor.open().await.unwrap();
}
