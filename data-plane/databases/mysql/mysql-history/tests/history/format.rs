//! Tests what is stored and published for a statement.

use serde_json::{Value as Json, json};
use towpath_connect::Value;
use towpath_connector_kit::ConnectorClass;
use towpath_mysql_ddl::Session;
use towpath_mysql_history::Schemas;
use towpath_mysql_wire::Flavor;

use crate::support::{Class, History, ONLY_TABLES, apply, at, offset, record, snapshot_start};

async fn started(settings: &[(&str, &str)]) -> (History, Schemas) {
    let history = History::new(Flavor::MySql, settings);
    history.write(&[snapshot_start(at(4))]);
    let schemas = history.recover(&at(4)).await.unwrap();
    (history, schemas)
}

fn last_record(history: &History) -> Json {
    serde_json::from_str(history.lines().last().unwrap()).unwrap()
}

#[tokio::test]
async fn history_record_matches_debezium_and_restores_the_table_without_ddl() {
    const SQL: &str = "CREATE TABLE `t\"1` (id INT PRIMARY KEY, e ENUM('a','b') DEFAULT 'a')";
    let (history, mut schemas) = started(&[]).await;
    apply(
        &mut schemas,
        SQL,
        &json!({"file": "log.000001", "pos": 50, "gtids": "", "towpath_step": 1}),
    )
    .await;
    let mut stored = last_record(&history);
    assert!(stored["ts_ms"].take().is_i64());
    let expected = json!({
        "source": {"server": "db"}, "position": at(50), "ts_ms": null, "databaseName": "shop", "ddl": SQL,
        "tableChanges": [{"type": "CREATE", "id": r#""shop"."t""1""#, "table": {
            "defaultCharsetName": "latin1", "comment": null, "primaryKeyColumnNames": ["id"], "columns": [
                {"name": "id", "jdbcType": 4, "typeName": "INT", "typeExpression": "INT", "charsetName": null,
                 "position": 1, "optional": false, "autoIncremented": false, "generated": false, "comment": null,
                 "hasDefaultValue": false, "enumValues": []},
                {"name": "e", "jdbcType": 1, "typeName": "ENUM", "typeExpression": "ENUM", "charsetName": "latin1",
                 "length": 1, "position": 2, "optional": true, "autoIncremented": false, "generated": false,
                 "comment": null, "hasDefaultValue": true, "defaultValueExpression": "a", "enumValues": ["'a'", "'b'"]},
            ], "attributes": []}}],
    });
    assert_eq!(stored.to_string(), expected.to_string());

    stored["ddl"] = "CREATE TABLE other (a INT)".into();
    history.write(&[snapshot_start(at(4)), stored]);
    let recovered = history.recover(&at(60)).await.unwrap();
    assert_eq!(history.summary(&recovered), "t\"1(id,e)");
    assert_eq!(
        recovered.get(&history.id("t\"1")),
        schemas.get(&history.id("t\"1"))
    );
}

#[tokio::test]
async fn captured_tables_are_recovered_correctly_after_each_ddl_statement() {
    for settings in [&[][..], &[ONLY_TABLES]] {
        let (history, mut schemas) = started(settings).await;
        let steps = [
            ("CREATE TABLE a (x INT)", "a(x)"),
            ("ALTER TABLE a RENAME TO b", "b(x)"),
            ("ALTER TABLE b FROBNICATE", "b?"),
            ("RENAME TABLE b TO c", "c?"),
            ("CREATE TABLE _new (y INT NOT NULL)", "c?"),
            ("RENAME TABLE c TO _old, _new TO c", "c(y)"),
            ("CREATE UNIQUE INDEX i ON c (y)", "c(y)"),
            ("RENAME TABLE c TO _gone", ""),
            ("CREATE TABLE d (z INT)", "d(z)"),
            ("DROP DATABASE shop", ""),
        ];
        for ((sql, expected), step) in steps.into_iter().zip(1..) {
            assert!(
                apply(&mut schemas, sql, &at(step * 100)).await.has_changed_tables,
                "{sql}"
            );
            let recovered = history.recover(&at(step * 100 + 1)).await.unwrap();
            let summary = history.summary(&recovered);
            let captured: Vec<_> = summary
                .split(' ')
                .filter(|table| !table.starts_with('_'))
                .collect();
            assert_eq!(captured.join(" "), expected, "{sql} with {settings:?}");
            assert_eq!(
                recovered.get(&history.id("c")),
                schemas.get(&history.id("c")),
                "{sql}"
            );
        }
    }
}

#[tokio::test]
async fn store_only_captured_settings_filter_the_published_ddl() {
    let only_databases = (
        "schema.history.internal.store.only.captured.databases.ddl",
        "true",
    );
    for (settings, expected) in [
        (&[][..], "shop:t shop:_u other:v shop: other:"),
        (&[only_databases], "shop:t shop:_u shop:"),
        (&[ONLY_TABLES], "shop:t"),
    ] {
        let (history, mut schemas) = started(settings).await;
        let mut published = Vec::new();
        for sql in [
            "CREATE TABLE t (a INT)",
            "CREATE TABLE _u (a INT)",
            "CREATE TABLE other.v (a INT)",
            "CREATE INDEX i ON t (a)",
            "DROP DATABASE other",
            "GRANT ALL ON *.* TO a",
        ] {
            for change in apply(&mut schemas, sql, &at(100)).await.changes {
                let table = change.tables.first().map_or("", |id| &id.name);
                published.push(format!("{}:{table}", change.database));
            }
        }
        assert_eq!(published.join(" "), expected);
        let applied = apply(&mut schemas, "TRUNCATE TABLE t", &at(200)).await;
        assert_eq!(
            (applied.truncated, applied.changes.len()),
            (vec![history.id("t")], 0)
        );
        assert_eq!(history.lines().len(), 1 + published.len());
    }
}

#[tokio::test]
async fn an_event_has_debeziums_topic_and_schemas() {
    let (_history, mut schemas) = started(&[]).await;
    let change = &apply(&mut schemas, "CREATE TABLE t (a INT)", &at(100))
        .await
        .changes[0];
    let event = schemas.record(change, Value::Null).unwrap().unwrap();
    assert_eq!((&*event.topic, event.partition), ("db", Some(0)));
    assert_eq!(
        event.key_schema.unwrap().name(),
        Some("io.debezium.connector.mysql.SchemaChangeKey")
    );
    let Value::Struct(value) = event.value else {
        panic!("not a struct")
    };
    assert_eq!(
        value.values()[2..5],
        ["shop".into(), Value::Null, "CREATE TABLE t (a INT)".into()]
    );
    let (_history, silent) = started(&[("include.schema.changes", "false")]).await;
    assert!(silent.record(change, Value::Null).unwrap().is_none());
}

#[tokio::test]
async fn database_charset_inherited_from_the_session_survives_recovery() {
    let (history, mut schemas) = started(&[]).await;
    let session = Session {
        server_charset: Some("koi8r"),
        ..Session::default()
    };
    schemas
        .apply("CREATE DATABASE shop", session, None, &offset(&at(50)))
        .await
        .unwrap();
    let mut schemas = history.recover(&at(60)).await.unwrap();
    apply(&mut schemas, "CREATE TABLE t (a TEXT)", &at(100)).await;
    assert_eq!(
        last_record(&history)["tableChanges"][0]["table"]["defaultCharsetName"],
        "koi8r"
    );
}

#[test]
fn unsupported_history_store_gives_a_blocking_warning() {
    let config = [(
        "schema.history.internal",
        "io.debezium.storage.redis.history.RedisSchemaHistory",
    )];
    let warnings = Class.keys().warnings(&config.into_iter().collect());
    assert!(warnings.len() == 1 && warnings[0].is_blocking, "{warnings:?}");
}

#[tokio::test]
async fn unique_index_becomes_the_primary_key_only_for_captured_tables() {
    let history = History::new(Flavor::MariaDb, &[]);
    let mut schemas = history.open().await;
    for (name, key) in [("t", &["id"][..]), ("_uncaptured", &[])] {
        apply(
            &mut schemas,
            &format!("CREATE TABLE {name} (id int NOT NULL)"),
            &at(4),
        )
        .await;
        apply(
            &mut schemas,
            &format!("CREATE UNIQUE INDEX u ON {name} (id)"),
            &at(5),
        )
        .await;
        let Some(towpath_mysql_ddl::Known::Table(table)) = schemas.get(&history.id(name)) else {
            panic!("{name} is unknown");
        };
        assert_eq!(table.primary_key, key);
    }
}

#[tokio::test]
async fn passwords_are_neither_published_nor_stored() {
    let custom_filter = ("internal.schema.history.internal.ddl.filter", "nothing");
    for settings in [&[][..], &[("debezium.version", "3.2")], &[custom_filter]] {
        let (history, mut schemas) = started(settings).await;
        for sql in [
            "SET PASSWORD FOR 'u'@'%'='*secret'",
            "/*M!100005 ALTER USER u IDENTIFIED BY 'secret' */",
            "/* app */ -- b\n create or replace user u identified by 'secret'",
            "SET STATEMENT max_statement_time=1 FOR /*!50700 GRANT ALL ON *.* TO u IDENTIFIED BY 'secret' */",
            "CREATE SERVER s FOREIGN DATA WRAPPER mysql OPTIONS (PASSWORD 'secret')",
        ] {
            let changes = apply(&mut schemas, sql, &at(100)).await.changes;
            assert_eq!((changes.len(), history.lines().len()), (0, 1), "{sql}");
        }
        let table = apply(&mut schemas, "CREATE TABLE user (password TEXT)", &at(200)).await;
        assert_eq!(table.changes.len(), 1);
    }
}

#[tokio::test]
async fn unique_indexes_are_recovered_from_a_history_that_does_not_list_them() {
    let (history, mut schemas) = started(&[]).await;
    let create = "CREATE TABLE t (a INT NOT NULL, b INT NOT NULL, UNIQUE KEY u (a))";
    apply(&mut schemas, create, &at(100)).await;
    apply(&mut schemas, "ALTER TABLE t ADD UNIQUE v (a, b)", &at(200)).await;
    let lines = history.lines();
    history.write(&Vec::from_iter(
        lines.iter().map(|line| line.replace("towpathUnique", "ignored")),
    ));
    let mut schemas = history.recover(&at(250)).await.unwrap();
    apply(&mut schemas, "ALTER TABLE t DROP INDEX u", &at(300)).await;
    let table = &last_record(&history)["tableChanges"][0]["table"];
    assert_eq!(table["primaryKeyColumnNames"], json!(["a", "b"]));
}

#[tokio::test]
async fn row_id_visibility_is_recovered_from_a_history_that_does_not_mark_it() {
    let visible = "CREATE TABLE t (my_row_id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY)";
    let generated = "CREATE TABLE t (my_row_id bigint unsigned NOT NULL AUTO_INCREMENT /*!80023 INVISIBLE */, \
                     v int, PRIMARY KEY (my_row_id))";
    let show = "ALTER TABLE t ALTER my_row_id SET VISIBLE";
    let (rename, copy) = ("RENAME TABLE t TO _u", "CREATE TABLE t LIKE _u");
    for settings in [&[][..], &[("debezium.version", "3.2")]] {
        for (statements, expected) in [
            (&[visible][..], "t(x,my_row_id)"),
            (&[visible, rename, copy], "t(x,my_row_id)"),
            (&[generated, show], "t(x,my_row_id,v)"),
            (&[generated, rename, copy], "t(my_row_id,x,v)"),
        ] {
            let (history, mut schemas) = started(settings).await;
            for (sql, step) in statements.iter().zip(1..) {
                apply(&mut schemas, sql, &at(step * 100)).await;
            }
            let lines = history.lines();
            history.write(&Vec::from_iter(
                lines.iter().map(|line| line.replace("towpathVisible", "ignored")),
            ));
            let mut schemas = history.recover(&at(500)).await.unwrap();
            apply(
                &mut schemas,
                "ALTER TABLE t ADD x BIGINT UNSIGNED FIRST",
                &at(600),
            )
            .await;
            let summary = history.summary(&schemas);
            assert!(
                summary.ends_with(expected),
                "{statements:?} with {settings:?}: {summary}"
            );
        }
    }
}

#[tokio::test]
async fn dropped_unique_index_stays_the_key_only_in_an_older_history() {
    const DROP: &str = "DROP INDEX u ON t";
    for (is_older, key) in [(true, &["a"][..]), (false, &[])] {
        let (history, mut schemas) = started(&[]).await;
        apply(
            &mut schemas,
            "CREATE TABLE t (a INT NOT NULL, UNIQUE u (a))",
            &at(100),
        )
        .await;
        if is_older {
            let mut lines = history.lines();
            let mut dropped = record(&at(200), DROP);
            dropped["tableChanges"] = json!([]);
            lines.push(dropped.to_string());
            history.write(&Vec::from_iter(
                lines.iter().map(|line| line.replace("towpathUnique", "ignored")),
            ));
        } else {
            apply(&mut schemas, DROP, &at(200)).await;
        }
        let mut schemas = history.recover(&at(250)).await.unwrap();
        apply(&mut schemas, "ALTER TABLE t ADD b INT", &at(300)).await;
        let table = &last_record(&history)["tableChanges"][0]["table"];
        assert_eq!(table["primaryKeyColumnNames"], json!(key));
    }
}
