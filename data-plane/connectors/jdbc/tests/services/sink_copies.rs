//! Tests the names, reloads and validation of exact copies.

use towpath_connect::data::logical;
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, Schema, SchemaBuilder, Type, Value};

use crate::databases::{AnyDatabase, MariaDb, Postgres};
use crate::events::{
    EXACT, SourceTable, assert_fails, column_type, decimal, replayed, rows, semantic, servers, start, typed,
};
use crate::sinks::{CONFLUENT, Sink, UPSERT, connector, name, names, plugin};
use crate::warnings::logged_by;

const UNCHANGED: &str = "__debezium_unavailable_value";

async fn start_with_format(db: &AnyDatabase, format: &str) -> Sink {
    start(db, &[&EXACT[..], &[("table.name.format", format)]].concat()).await
}

fn table(schema: &'static str, name: &'static str) -> SourceTable {
    let mut table = SourceTable::new([]);
    (table.schema, table.name) = (schema, name);
    table
}

#[tokio::test]
async fn source_names_are_kept_exactly_even_in_a_shared_topic_and_schema() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let (one, other) = (
        table("Ünï.x", "A \"${source.db}\"`.b"),
        table("public", "A \"${source.db}\"`.b"),
    );
    let mut sink = start_with_format(&db, "${source.schema}.${source.table}").await;
    let mut events = vec![
        one.truncation(),
        one.event("c", 1, &[]),
        other.event("c", 2, &[]),
        one.event("c", 3, &[]),
    ];
    events.extend([
        other.truncation(),
        other.event("c", 4, &[]),
        one.event("d", 3, &[]),
    ]);
    events.extend(sink.tombstones(one.topic, &[1]));
    sink.put(&events).await;
    for (schema, expected) in [("\"Ünï.x\"", "1"), ("public", "4")] {
        let sql = format!("SELECT id::text FROM {schema}.\"A \"\"${{source.db}}\"\"`.b\"");
        assert_eq!(db.texts(&sql).await, [expected]);
    }

    let db = AnyDatabase::MariaDb(MariaDb::create().await);
    start_with_format(&db, "${source.table}")
        .await
        .put(&[one.event("c", 1, &[])])
        .await;
    assert_eq!(
        db.texts("SELECT concat(id) FROM `A \"${source.db}\"``.b`").await,
        ["1"]
    );
}

#[tokio::test]
async fn names_that_would_collide_or_are_unknown_fail_the_task() {
    let long: &str = "x".repeat(65).leak();
    let int = || typed(SchemaBuilder::new(Type::Int32), "bigint");
    for db in servers().await {
        let merged = [
            table("a", "t").event("c", 1, &[]),
            table("b", "t").event("c", 1, &[]),
        ];
        let column = [SourceTable::new([(long, int())]).event("c", 1, &[Value::Null])];
        let mut sink = start_with_format(&db, "${source.table}").await;
        let plain = sink.rows("plain", &names(), &[name(1, "a")]);
        assert_fails(&mut sink, &plain, &["has no `source`"]).await;
        assert_fails(
            &mut sink,
            &[table("a", long).event("c", 1, &[])],
            &[long, "longer than"],
        )
        .await;
        if matches!(db, AnyDatabase::MariaDb(_)) {
            assert_fails(&mut sink, &column, &["column", long, "longer than", "offset"]).await;
        }
        let mut sink = start_with_format(&db, "${source.table}").await;
        assert_fails(&mut sink, &merged, &["table \"t\"", "several source tables"]).await;
        let mut sink = start_with_format(&db, "${source.db}").await;
        assert_fails(&mut sink, &merged, &["no value for `${source.db}`"]).await;

        let mut sink = start(&db, &EXACT).await;
        sink.put(&[SourceTable::new([("a", int())]).event("c", 1, &[Value::Int32(1)])])
            .await;
        let both = [SourceTable::new([("a", int()), ("A", int())]).event("u", 1, &[2, 3].map(Value::Int32))];
        if matches!(db, AnyDatabase::Postgres(_)) {
            sink.put(&both).await;
            assert_eq!(rows(&db, "a, \"A\"").await, ["2 3"]);
        } else {
            assert_fails(&mut sink, &both, &["\"a\" and \"A\"", "only in case"]).await;
        }
    }
}

#[tokio::test]
async fn column_names_that_postgres_would_cut_off_are_shortened_and_stay_apart() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let columns = ["一", "二"].map(|last| {
        let name: &str = ("十".repeat(21) + last).leak();
        (name, typed(SchemaBuilder::new(Type::Int32), "int"))
    });
    let mut source = SourceTable::with_columns(columns);
    source.connector = "mysql";
    let event = |op, id, value| source.event(op, id, &[Value::Int32(value)]);
    start(&db, &EXACT)
        .await
        .put(&[event("c", 1, 5), event("c", 2, 6)])
        .await;
    start(&db, &EXACT)
        .await
        .put(&[event("u", 1, 7), event("d", 2, 6)])
        .await;
    let start = "十".repeat(15);
    let names = format!("{start}_92a1a6b16251a046, {start}_9299ceb1624a1290");
    assert_eq!(rows(&db, &names).await, ["1 7"]);
}

#[tokio::test]
async fn column_name_that_postgres_has_cut_off_fails_the_task_with_the_rename() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let long: &str = "x".repeat(64).leak();
    db.run(&format!(
        "CREATE TABLE t (id int PRIMARY KEY, {long} int); INSERT INTO t VALUES (1, 5)"
    ))
    .await;
    let mut source = SourceTable::new([(long, typed(SchemaBuilder::new(Type::Int32), "int"))]);
    source.connector = "mysql";
    let events = [source.event("c", 2, &[Value::Int32(6)])];
    let error = start(&db, &EXACT).await.put_once(&events).await.unwrap_err();
    let message = Chain(&error).to_string();
    db.run(message.split('`').nth(1).expect(&message)).await;
    start(&db, &EXACT).await.put(&events).await;
    assert_eq!(rows(&db, "t").await, ["(1,5)", "(2,6)"]);
}

#[tokio::test]
async fn key_column_that_becomes_text_in_a_replay_gets_room() {
    for (path, followed) in [("text", "varchar(640)"), ("varchar(600)", "varchar(600)")] {
        let db = AnyDatabase::MariaDb(MariaDb::create().await);
        let source = |day| {
            let text = |declared| typed(SchemaBuilder::new(Type::String), declared);
            let mut source =
                SourceTable::with_columns([("d", day), ("site", text("varchar(10)")), ("path", text(path))]);
            (source.connector, source.key_length) = ("mysql", 3);
            source
        };
        let old = source(typed(semantic(Type::Int32, "time.Date"), "date"));
        let new = source(typed(SchemaBuilder::new(Type::Int32), "int"));
        let row = |day| [Value::Int32(day), "a".into(), "/".into()];
        start(&db, &EXACT).await.put(&[new.row_event("r", &row(7))]).await;
        let events = [old.row_event("c", &row(1)), new.row_event("r", &row(7))];
        for _replay in 0..2 {
            start(&db, &EXACT).await.put(&replayed(&events)).await;
            assert_eq!(rows(&db, "d, site, path").await, ["1970-01-02 a /", "7 a /"]);
            assert_eq!(column_type(&db, "t", "path").await, followed);
        }
    }
}

#[tokio::test]
async fn key_column_is_not_shortened_while_the_key_fits() {
    let db = AnyDatabase::MariaDb(MariaDb::create().await);
    db.run("CREATE TABLE t (a int, b varbinary(1000), PRIMARY KEY (a, b))")
        .await;
    let mut source = SourceTable::with_columns([
        ("a", typed(SchemaBuilder::new(Type::Int64), "bigint")),
        ("b", typed(SchemaBuilder::new(Type::Bytes), "varbinary(1000)")),
    ]);
    (source.connector, source.key_length) = ("mysql", 2);
    let row = [Value::Int64(5_000_000_000), Value::Bytes(vec![1; 1000].into())];
    start(&db, &EXACT).await.put(&[source.row_event("c", &row)]).await;
    assert_eq!(rows(&db, "a, length(b)").await, ["5000000000 1000"]);
}

#[tokio::test]
async fn long_key_column_gets_the_length_that_the_short_ones_leave() {
    let db = AnyDatabase::MariaDb(MariaDb::create().await);
    let event = |declared, site: &str, path: &str| {
        let text = |declared| typed(SchemaBuilder::new(Type::String), declared);
        let mut source =
            SourceTable::with_columns([("site", text(declared)), ("path", text("varchar(1000)"))]);
        (source.connector, source.key_length) = ("mysql", 2);
        source.row_event("c", &[site.into(), path.into()])
    };
    let events = [
        event("varchar(10)", "a", &"x".repeat(600)),
        event("varchar(100)", &"b".repeat(100), "/"),
    ];
    for _replay in 0..2 {
        start(&db, &EXACT).await.put(&replayed(&events)).await;
        assert_eq!(rows(&db, "length(site), length(path)").await, ["1 600", "100 1"]);
        assert_eq!(column_type(&db, "t", "path").await, "varchar(668)");
    }
}

#[tokio::test]
async fn reload_follows_a_new_key_and_the_replay_of_the_old_one() {
    let text = || typed(SchemaBuilder::new(Type::String), "text");
    let old = SourceTable::new([("name", text())]);
    let mut new = SourceTable::new([("tenant", text()), ("name", text())]);
    new.key_length = 2;
    let row = |op, tenant: &str| new.event(op, 1, &[tenant.into(), "new".into()]);
    let events = [
        old.event("c", 1, &["old".into()]),
        old.event("d", 2, &[Value::Null]),
        new.truncation(),
        row("r", "a"),
        row("r", "A"),
        row("r", "b"),
    ];
    for db in servers().await {
        // In the last replay, the sink restarts after each event.
        for size in [events.len(), events.len(), 1] {
            for part in replayed(&events).chunks(size) {
                start(&db, &EXACT).await.put(part).await;
            }
            let mut found = rows(&db, "id, tenant, name").await;
            found.sort();
            assert_eq!(found, ["1 A new", "1 a new", "1 b new"]);
        }
        let mut unordered = start(&db, &[EXACT[0], EXACT[3], ("tasks.max", "2")]).await;
        assert_fails(&mut unordered, &events, &["key change", "other tasks"]).await;
        let mut without_offsets = start(&db, &EXACT[..4]).await;
        assert_fails(&mut without_offsets, &events, &["table \"t\"", "empty the table"]).await;
        assert_eq!(rows(&db, "id").await.len(), 3);
    }
}

#[tokio::test]
async fn task_that_lost_its_partition_does_not_alter_the_table() {
    let text = || typed(SchemaBuilder::new(Type::String), "text");
    let old = SourceTable::new([]);
    let new = SourceTable::with_columns([("code", text())]);
    for db in servers().await {
        let mut stale = start(&db, &EXACT).await;
        stale.put(&[old.event("c", 1, &[])]).await;
        let events = [
            old.event("c", 2, &[]),
            new.truncation(),
            new.row_event("r", &["a".into()]),
        ];
        start(&db, &EXACT).await.put(&events).await;
        stale
            .put(&[&events[..], &[new.row_event("c", &["b".into()])]].concat())
            .await;
        assert_eq!(rows(&db, "code").await, ["a", "b"]);
    }
}

#[tokio::test]
async fn existing_table_with_another_key_keeps_its_rows() {
    let int = || typed(SchemaBuilder::new(Type::Int32), "integer");
    let event = |key| [SourceTable::with_columns([(key, int())]).event("c", 2, &[])];
    for db in servers().await {
        db.run("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, NULL)")
            .await;
        let mut sink = start(&db, &EXACT).await;
        assert_fails(&mut sink, &event("v"), &["table \"t\"", "empty the table"]).await;
        if matches!(db, AnyDatabase::Postgres(_)) {
            assert_fails(&mut sink, &event("ID"), &["table \"t\"", "\"id\"", "exact names"]).await;
        }
        assert_eq!(rows(&db, "id").await, ["1"]);
    }
}

#[tokio::test]
async fn existing_mysql_key_gets_the_source_type_and_a_binary_collation() {
    let db = AnyDatabase::MariaDb(MariaDb::create().await);
    db.run(
        "CREATE TABLE t (code varchar(10), at datetime(6), PRIMARY KEY (code, at)); \
         INSERT INTO t VALUES ('a', '2024-01-01')",
    )
    .await;
    let mut source = SourceTable::with_columns([
        ("code", typed(SchemaBuilder::new(Type::String), "varchar(10)")),
        (
            "at",
            typed(semantic(Type::String, "time.ZonedTimestamp"), "timestamp"),
        ),
    ]);
    (source.connector, source.key_length) = ("mysql", 2);
    let event = source.row_event("c", &["A".into(), "2024-01-01T00:00:00Z".into()]);
    start(&db, &EXACT).await.put(&[event]).await;
    assert_eq!(
        rows(&db, "hex(code), unix_timestamp(at)").await,
        ["41 1704067200", "61 1704067200"]
    );
}

#[tokio::test]
async fn key_that_mysql_cannot_store_becomes_text_only_in_an_empty_table() {
    let db = AnyDatabase::MariaDb(MariaDb::create().await);
    let source = SourceTable::with_columns([("id", typed(SchemaBuilder::new(Type::String), "numeric"))]);
    let event = |op, id: &str| source.row_event(op, &[id.into()]);
    let mut sink = start(&db, &EXACT).await;
    sink.put(&[event("c", "5")]).await;
    let words = ["key column \"id\"", "table \"t\"", "empty the table"];
    assert_fails(&mut sink, &[event("c", "NaN")], &words).await;
    db.run("DELETE FROM t").await;
    let events = [event("c", "NaN"), event("r", "5"), event("u", "5")];
    start(&db, &EXACT).await.put(&events).await;
    assert_eq!(rows(&db, "id").await, ["5", "NaN"]);
}

#[tokio::test]
async fn rejected_table_definition_names_the_table_and_the_fix() {
    let [postgres, mysql] = servers().await;
    let event = |name| {
        let source = SourceTable::new([(name, typed(SchemaBuilder::new(Type::Int32), "integer"))]);
        [source.event("c", 1, &[Value::Null])]
    };
    for (db, name) in [(postgres, "xmin"), (mysql, "padded ")] {
        let mut sink = start(&db, &EXACT).await;
        let words = ["table \"t\"", name, "rename or exclude"];
        assert_fails(&mut sink, &event(name), &words).await;
        sink.put(&event("v")).await;
        assert_fails(&mut sink, &event(name), &words).await;
    }
}

#[tokio::test]
async fn reload_follows_a_new_type_of_the_same_key() {
    let uuid = "00000000-0000-0000-0000-000000000007";
    let old = SourceTable::with_columns([("id", typed(SchemaBuilder::new(Type::Int32), "integer"))]);
    let new = SourceTable::with_columns([("id", typed(semantic(Type::String, "data.Uuid"), "uuid"))]);
    let events = [
        old.event("c", 1, &[]),
        new.truncation(),
        new.row_event("r", &[uuid.into()]),
    ];
    for (db, expected) in servers()
        .await
        .into_iter()
        .zip([["uuid", "uuid"], ["char(36)", "varchar(760)"]])
    {
        // In the replay, the key has to hold the old integers too.
        for expected in expected {
            start(&db, &EXACT).await.put(&replayed(&events)).await;
            assert_eq!(rows(&db, "id").await, [uuid]);
            assert_eq!(column_type(&db, "t", "id").await, expected);
        }
    }
}

#[tokio::test]
async fn reload_leaves_no_stale_row_when_a_wide_key_becomes_text() {
    let versions = [
        (logical::decimal(2), "numeric(20,2)", decimal("5.00")),
        (SchemaBuilder::new(Type::Int64), "bigint", Value::Int64(5)),
        (SchemaBuilder::new(Type::String), "text", "5".into()),
    ];
    let [wide, narrow, text] = versions.map(|(schema, declared, id)| {
        SourceTable::with_columns([("id", typed(schema, declared))]).row_event("r", &[id])
    });
    // Only the first change alters the key's text in the source.
    let events = [wide, SourceTable::new([]).truncation(), narrow, text];
    for db in servers().await {
        start(&db, &EXACT).await.put(&replayed(&events)).await;
        assert_eq!(rows(&db, "id").await, ["5"]);
    }
}

#[tokio::test]
async fn reload_follows_the_replay_of_a_text_key_that_became_a_decimal() {
    let old = SourceTable::with_columns([("id", typed(SchemaBuilder::new(Type::String), "text"))]);
    let new = SourceTable::with_columns([("id", typed(logical::decimal(2), "numeric(5,2)"))]);
    let events = [
        old.row_event("c", &["x".into()]),
        new.truncation(),
        new.row_event("r", &[decimal("5.00")]),
    ];
    for db in servers().await {
        for _replay in 0..2 {
            for part in replayed(&events).chunks(1) {
                start(&db, &EXACT).await.put(part).await;
            }
            assert_eq!(rows(&db, "id").await, ["5.00"]);
        }
    }
}

#[tokio::test]
async fn reload_adds_columns_without_inventing_values() {
    let state = SchemaBuilder::new(Type::String).default_value("new".into());
    let source = SourceTable::new([
        ("state", state.build().unwrap()),
        ("must", Schema::required(Type::Int32)),
    ]);
    for db in servers().await {
        let events = [
            SourceTable::new([]).event("r", 1, &[]),
            source.event("c", 2, &["paid".into(), Value::Int32(5)]),
        ];
        start(&db, &EXACT).await.put(&events).await;
        assert_eq!(rows(&db, "id, state, must").await, ["1", "2 paid 5"]);
    }
}

#[tokio::test]
async fn unchanged_value_of_a_row_that_the_backfill_brings_later_is_not_lost() {
    for is_optional in [false, true] {
        let body = SchemaBuilder::new(Type::String)
            .with_optional(is_optional)
            .build()
            .unwrap();
        let source = SourceTable::new([
            ("views", typed(SchemaBuilder::new(Type::Int32), "integer")),
            ("body", body),
        ]);
        let event = |op, views, body: &str| source.event(op, 1, &[Value::Int32(views), body.into()]);
        for db in servers().await {
            let events = [
                event("u", 1, UNCHANGED),
                event("r", 1, "long"),
                event("u", 2, UNCHANGED),
            ];
            start(&db, &EXACT).await.put(&events).await;
            assert_eq!(rows(&db, "id, views, body").await, ["1 2 long"]);
        }
    }
}

#[tokio::test]
async fn source_types_setting_without_effect_is_logged_once() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let mut sink = start_with_format(&db, "${source.table}").await;
    let events = ["a", "b"].map(|name| table("public", name).event("c", 1, &[]));
    let warnings = logged_by(sink.put(&events)).await;
    assert_messages(&warnings, &[["has no effect", "lossy.type.handling.mode"]]);
}

/// Returns the errors and the warnings for a copy into the tables with these names.
pub(crate) async fn validate(url: &str, topics: &str) -> (Vec<String>, Vec<String>) {
    let entries = [
        ("connection.url", url),
        ("topics", topics),
        ("auto.create", "true"),
    ];
    let config: ConfigMap = [&entries[..], &UPSERT, &EXACT].concat().into_iter().collect();
    let mut results = (plugin(CONFLUENT).config_def)().validate(&config);
    let connector = connector(CONFLUENT);
    let warnings = connector.validate_with_warnings(&config, &mut results).await;
    (
        results.into_iter().flat_map(|result| result.errors).collect(),
        warnings
            .into_iter()
            .map(|warning| format!("{}: {}", warning.key, warning.message))
            .collect(),
    )
}

fn assert_messages(found: &[String], expected: &[[&str; 2]]) {
    let matches = found
        .iter()
        .zip(expected)
        .all(|(message, words)| words.iter().all(|word| message.contains(word)));
    assert!(matches && found.len() == expected.len(), "{found:#?}");
}

/// Applies the fixes for the tables of the next test. `unchecked` is the URL with the advised parameter.
async fn follow_validation_advice(db: &AnyDatabase, unchecked: &str) {
    assert_eq!(
        validate(unchecked, "parent,child").await,
        (Vec::new(), Vec::new())
    );
    let source = SourceTable::new(["v", "twice"].map(|name| (name, Schema::optional(Type::Int32))));
    let events = [1, 2].map(|id| source.event("c", id, &[Value::Int32(7), Value::Int32(9)]));
    let entries = [("connection.url", unchecked), ("table.name.format", "child")];
    start(db, &entries).await.put(&events).await;
    assert_eq!(
        db.texts("SELECT concat(id) FROM child ORDER BY 1").await,
        ["1", "2"]
    );

    db.run(match db {
        AnyDatabase::Postgres(_) => "ALTER TABLE child DROP CONSTRAINT link; \
            ALTER TABLE used ALTER twice DROP EXPRESSION, DROP CONSTRAINT extra, DISABLE TRIGGER audit",
        _ => "ALTER TABLE child DROP FOREIGN KEY link; ALTER TABLE used MODIFY twice int, DROP INDEX extra; DROP TRIGGER audit",
    })
    .await;
    db.run("CREATE INDEX extra ON used (v); DELETE FROM used").await;
    assert_eq!(validate(&db.url(), "parent,used").await, (Vec::new(), Vec::new()));
    start(db, &[("table.name.format", "used")])
        .await
        .put(&events)
        .await;
    db.run("INSERT INTO used VALUES (3, 7, 9)").await;
    assert_eq!(db.texts("SELECT concat(v, twice) FROM used").await, ["79"; 3]);
}

#[tokio::test]
async fn validation_reports_what_keeps_existing_tables_from_being_exact_copies() {
    for db in servers().await {
        db.run(
            "CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE clean (id int PRIMARY KEY); \
             CREATE TABLE child (id int PRIMARY KEY, CONSTRAINT link FOREIGN KEY (id) REFERENCES parent (id)); \
             CREATE TABLE used (id int PRIMARY KEY, v int, twice int GENERATED ALWAYS AS (id * 2) STORED, \
             CONSTRAINT extra UNIQUE (v)); INSERT INTO used (id, v) VALUES (1, 1)",
        )
        .await;
        let (trigger, fix, unchecked) = match &db {
            AnyDatabase::Postgres(postgres) => {
                let fix = "options=-c%20session_replication_role=replica";
                let url = postgres
                    .url_with(&format!("&{fix}"))
                    .replace("user=app", "user=postgres");
                ("EXECUTE FUNCTION suppress_redundant_updates_trigger()", fix, url)
            }
            _ => {
                let fix = "sessionVariables=foreign_key_checks=0";
                ("SET NEW.v = 1", fix, format!("{}&{fix}", db.url()))
            }
        };
        db.run(&format!(
            "CREATE TRIGGER audit BEFORE UPDATE ON used FOR EACH ROW {trigger}"
        ))
        .await;
        let (errors, warnings) = validate(&db.url(), "parent, child, clean, used, absent").await;
        assert_messages(&errors, &[["\"parent\"", fix], ["\"child\"", "\"link\""]]);
        assert_messages(
            &warnings,
            &[
                [
                    "change.events.reload: table \"used\"",
                    "has rows, which a reload or truncation deletes",
                ],
                ["topics: table \"used\"", "generated columns \"twice\""],
                ["topics: table \"used\"", "\"extra\""],
                ["topics: table \"used\"", "\"audit\""],
            ],
        );
        follow_validation_advice(&db, &unchecked).await;

        let reader = match &db {
            AnyDatabase::Postgres(db) => {
                let mut server = db.server.clone();
                server.user = "postgres".to_owned();
                let sql = format!(
                    "CREATE ROLE {} LOGIN PASSWORD 'secret'; REVOKE CREATE ON SCHEMA public FROM PUBLIC",
                    db.name
                );
                Postgres::open_on(server, &db.name).await.run(&sql).await;
                &db.name
            }
            _ => "cdc",
        };
        let (errors, _) = validate(
            &db.url().replace("user=app", &format!("user={reader}")),
            "clean,absent",
        )
        .await;
        assert_messages(
            &errors,
            &[
                ["\"clean\"", "INSERT"],
                ["\"absent\"", "CREATE"],
                ["\"offsets\"", "GRANT"],
            ],
        );
    }
}
