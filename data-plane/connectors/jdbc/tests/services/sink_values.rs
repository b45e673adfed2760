//! Tests that values are stored unchanged across column types, time zones and table changes.

use std::sync::Arc;

use towpath_connect::data::logical;
use towpath_connect::{Map, Schema, SchemaBuilder, SchemaRef, Struct, Type, Value};
use towpath_testkit::Services;

use crate::databases::{AnyDatabase, MariaDb, Postgres, Sqlite, mysql_service};
use crate::sinks::{Sink, UPSERT, name, names};
use crate::timestamp_bounds::zone_of_berlin;

const ROUNDS: (&str, &str) = ("change.events.rounding", "allow");

/// 2024-07-03T09:46:40.123Z.
const INSTANT: i64 = 1_720_000_000_123;
const DAY: i64 = 19_907 * 86_400_000;
const TEN_O_CLOCK: i64 = 36_000_000;

fn built(builder: SchemaBuilder) -> SchemaRef {
    builder.build().unwrap()
}

/// A struct schema with the fields `id` and `v`, where `v` has the given schema.
fn with_value(schema: SchemaRef) -> SchemaRef {
    built(
        SchemaBuilder::new_struct()
            .field("id", Schema::required(Type::Int32))
            .field("v", schema),
    )
}

/// Writes these values to the column `v` of `t`, with ids from 0.
async fn put(url: &str, entries: &[(&str, &str)], schema: SchemaRef, values: &[Value]) {
    let mut sink = Sink::start(url, entries).await;
    let rows: Vec<_> = (0..)
        .zip(values)
        .map(|(id, value)| vec![Value::Int32(id), value.clone()])
        .collect();
    let records = sink.rows("t", &with_value(schema), &rows);
    sink.put_once(&records).await.unwrap();
    assert_eq!(sink.reported(), []);
    sink.stop().await;
}

fn decimal(text: &str) -> Value {
    Value::Decimal(text.parse().unwrap())
}

/// 12.00 as Debezium's `VariableScaleDecimal`.
fn variable_scale() -> (SchemaRef, Value) {
    let schema = SchemaBuilder::new_struct()
        .name("io.debezium.data.VariableScaleDecimal")
        .field("scale", Schema::required(Type::Int32))
        .field("value", Schema::required(Type::Bytes));
    let (schema, parts) = (
        built(schema),
        vec![Value::Int32(2), Value::Bytes(vec![4, 176].into())],
    );
    (
        Arc::clone(&schema),
        Value::Struct(Struct::of(schema, parts).unwrap()),
    )
}

#[tokio::test]
async fn replace_null_with_default_also_applies_inside_json() {
    let note = built(
        SchemaBuilder::new(Type::String)
            .optional()
            .default_value("x".into()),
    );
    let schema = built(SchemaBuilder::new_struct().field("note", note));
    let values = [Value::Struct(
        Struct::of(Arc::clone(&schema), vec![Value::Null]).unwrap(),
    )];
    let db = Postgres::create().await;
    for (setting, expected) in [("true", r#"{"note": "x"}"#), ("false", r#"{"note": null}"#)] {
        db.run("DROP TABLE IF EXISTS t; CREATE TABLE t (id int, v jsonb)")
            .await;
        let entries = [("replace.null.with.default", setting)];
        put(&db.url(), &entries, Arc::clone(&schema), &values).await;
        assert_eq!(db.text("SELECT v::text FROM t").await.unwrap(), expected);
    }
}

#[tokio::test]
async fn null_becomes_its_default_only_in_a_column_that_takes_no_null() {
    let note = built(
        SchemaBuilder::new(Type::String)
            .optional()
            .default_value("x".into()),
    );
    let db = Postgres::create().await;
    for (column, expected) in [("text", "NULL"), ("text NOT NULL", "'x'")] {
        db.run(&format!(
            "DROP TABLE IF EXISTS t; CREATE TABLE t (id int, v {column})"
        ))
        .await;
        put(&db.url(), &[], Arc::clone(&note), &[Value::Null]).await;
        assert_eq!(
            db.text("SELECT quote_nullable(v) FROM t").await.unwrap(),
            expected
        );
    }
}

#[tokio::test]
async fn plain_number_is_neither_rounded_to_an_integer_nor_read_as_a_time() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int, v int); CREATE TABLE shifts (id int, v time)")
        .await;
    let schema = SchemaBuilder::new_struct()
        .field("id", Schema::required(Type::Int32))
        .field("v", Schema::required(Type::Float64));
    let schema = built(schema);
    let rows = [(1, 2.5), (2, 120_000.0)].map(|(id, number)| vec![Value::Int32(id), Value::Float64(number)]);
    let mut sink = Sink::start(&db.url(), &[("auto.create", "false")]).await;

    let records = sink.rows("t", &schema, &rows);
    sink.put(&records).await;
    assert!(matches!(sink.reported()[..], [(0, _)]));
    assert_eq!(db.text("SELECT sum(v)::text FROM t").await.unwrap(), "120000");

    let records = sink.rows("shifts", &schema, &rows[1..]);
    let error = sink.put_once(&records).await.unwrap_err();
    assert_eq!(error.kind(), towpath_connect::ErrorKind::Config);
}

#[tokio::test]
async fn flattened_placeholder_keeps_a_large_array_and_a_required_text() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int PRIMARY KEY, views int, readers int[], body text NOT NULL)")
        .await;
    db.run("INSERT INTO t VALUES (1, 0, '{7}', 'kept')").await;
    let schema = SchemaBuilder::new_struct()
        .field("id", Schema::required(Type::Int32))
        .field("views", Schema::required(Type::Int32))
        .field(
            "readers",
            built(SchemaBuilder::array(Schema::required(Type::Int32))),
        )
        .field("body", Schema::required(Type::String));
    let placeholder = "__debezium_unavailable_value";
    let readers = Value::Array(
        placeholder
            .bytes()
            .map(|byte| Value::Int32(byte.into()))
            .collect(),
    );
    let mut sink = Sink::start(&db.url(), &crate::sinks::UPSERT).await;

    let row = vec![Value::Int32(1), Value::Int32(1), readers, placeholder.into()];
    let records = sink.rows("t", &built(schema), &[row]);
    sink.put(&records).await;

    assert_eq!(db.text("SELECT t::text FROM t").await.unwrap(), "(1,1,{7},kept)");
}

#[tokio::test]
async fn postgres_columns_get_the_values_that_java_writes() {
    let db = Postgres::create_with_extensions(&["hstore"]).await;
    db.run(&format!(
        "ALTER DATABASE {} SET TimeZone = 'America/New_York'; SET TimeZone = 'UTC'",
        db.name
    ))
    .await;
    let text = || Schema::optional(Type::String);
    let map = Map::from_entries(vec![("a\"".into(), "x\\,=>".into()), ("b".into(), Value::Null)]);
    for (column, zone, (schema, value), expected) in [
        (
            "timestamptz",
            "UTC",
            (built(logical::date()), Value::Instant(DAY)),
            "2024-07-03 00:00:00+00",
        ),
        (
            "timetz",
            "UTC",
            (built(logical::time()), Value::Instant(TEN_O_CLOCK)),
            "10:00:00+00",
        ),
        (
            "timestamptz",
            "Asia/Tokyo",
            (text(), "2024-07-03 10:00".into()),
            "2024-07-03 01:00:00+00",
        ),
        (
            "timestamptz",
            "-03:30",
            (text(), "2024-07-03 10:00".into()),
            "2024-07-03 13:30:00+00",
        ),
        (
            "bigint",
            "UTC",
            (built(logical::decimal(2)), decimal("12.00")),
            "12",
        ),
        ("bigint", "UTC", variable_scale(), "12"),
        (
            "bit(1)",
            "UTC",
            (Schema::required(Type::Boolean), Value::Boolean(true)),
            "1",
        ),
        (
            "hstore",
            "UTC",
            (built(SchemaBuilder::map(text(), text())), Value::Map(map)),
            r#""b"=>NULL, "a\""=>"x\\,=>""#,
        ),
    ] {
        db.run(&format!(
            "DROP TABLE IF EXISTS t; CREATE TABLE t (id int, v {column})"
        ))
        .await;
        put(&db.url(), &[("db.timezone", zone)], schema, &[value]).await;
        assert_eq!(
            db.text("SELECT v::text FROM t").await.unwrap(),
            expected,
            "{column}"
        );
    }
}

#[tokio::test]
async fn decimal_key_matches_an_integer_column_without_rounding() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (v bigint PRIMARY KEY, id int); INSERT INTO t VALUES (12), (14)")
        .await;
    let entries = [
        ("insert.mode", "update"),
        ("pk.mode", "record_value"),
        ("pk.fields", "v"),
        ROUNDS,
    ];
    put(
        &db.url(),
        &entries,
        built(logical::decimal(2)),
        &[decimal("12.00"), decimal("13.50")],
    )
    .await;
    assert_eq!(
        db.text("SELECT string_agg(t::text, '' ORDER BY v) FROM t")
            .await
            .unwrap(),
        "(12,0)(14,)"
    );
}

#[tokio::test]
async fn a_column_whose_type_changes_is_written_as_its_new_type() {
    let db = Postgres::create().await;
    for (before, after, text) in [
        ("date", "timestamp", "2024-07-03 09:46:40"),
        ("real", "numeric", "1234567890.12"),
    ] {
        db.run(&format!(
            "DROP TABLE IF EXISTS t; CREATE TABLE t (id int, name {before})"
        ))
        .await;
        let mut sink = Sink::start(&db.url(), &[]).await;
        let records = sink.rows("t", &names(), &[name(1, text), name(2, text)]);
        sink.put(&records[..1]).await;
        db.run(&format!("ALTER TABLE t ALTER name TYPE {after}")).await;
        sink.put_once(&records[1..]).await.unwrap();
        assert_eq!(
            db.text("SELECT string_agg(name::text, ',') FROM t WHERE id = 2")
                .await
                .unwrap(),
            text
        );
    }
}

#[tokio::test]
async fn auto_create_uses_the_first_schema_in_the_search_path() {
    let db = Postgres::create().await;
    db.run("CREATE SCHEMA tenant; CREATE TABLE public.t (id int, v text)")
        .await;
    let url = db.url_with("&currentSchema=tenant,public");
    put(
        &url,
        &[("auto.create", "false")],
        Schema::required(Type::String),
        &["shared".into()],
    )
    .await;
    put(&url, &[], Schema::required(Type::String), &["own".into()]).await;
    let values = "SELECT (SELECT v FROM public.t) || ' ' || (SELECT v FROM tenant.t)";
    assert_eq!(db.text(values).await.unwrap(), "shared own");
}

#[tokio::test]
async fn mariadb_columns_get_the_values_that_java_writes() {
    let db = MariaDb::create().await;
    let float = |number| (Schema::required(Type::Float64), Value::Float64(number));
    for (column, (schema, value), expected) in [
        ("INT", float(2.5), "3"),
        ("VARCHAR(30)", float(100.0), "100.0"),
        ("VARCHAR(30)", variable_scale(), "12.00"),
    ] {
        db.run(&format!(
            "DROP TABLE IF EXISTS t; CREATE TABLE t (id INT, v {column})"
        ))
        .await;
        put(&db.url(), &[ROUNDS], schema, &[value]).await;
        assert_eq!(
            db.text("SELECT CONCAT(v) FROM t").await.unwrap(),
            expected,
            "{column}"
        );
    }
}

#[tokio::test]
async fn timestamp_column_keeps_its_instant_in_the_repeated_dst_hour() {
    let services = Services::private(&[mysql_service()]).await.unwrap();
    services
        .tool(mysql_service(), &["mysql", "-e", &zone_of_berlin()])
        .await
        .unwrap();
    let db = MariaDb::create_on(&services).await;
    db.run("CREATE TABLE t (id INT, v TIMESTAMP NULL, written DATETIME DEFAULT NOW())")
        .await;
    // Summer time ends at 2024-10-27T01:00Z.
    let seconds = [-1800, 1800, -90_000].map(|distance: i64| 1_729_990_800 + distance);
    let instants = seconds.map(|seconds| Value::Instant(seconds * 1000));
    let url = db.url_with("&sessionVariables=timestamp=1720000000");
    put(&url, &[], built(logical::timestamp()), &instants).await;
    let stored = db
        .text("SELECT GROUP_CONCAT(UNIX_TIMESTAMP(v) ORDER BY id) FROM t")
        .await;
    assert_eq!(
        stored.unwrap(),
        seconds.map(|seconds| seconds.to_string()).join(",")
    );
    let written = db.text("SELECT GROUP_CONCAT(DISTINCT written) FROM t").await;
    assert_eq!(
        written.unwrap(),
        "2024-07-03 11:46:40",
        "defaults keep the server's zone"
    );

    db.run("DELETE FROM t").await;
    let url = db.url_with("&preserveInstants=false");
    put(&url, &[], built(logical::timestamp()), &[Value::Instant(INSTANT)]).await;
    assert_eq!(
        db.text("SELECT CONCAT(v) FROM t").await.unwrap(),
        "2024-07-03 09:46:40"
    );
}

#[tokio::test]
async fn sqlite_time_storage_format_follows_date_class() {
    const YEAR_1: i64 = -62_135_769_600_000;
    for (query, schema, millis, expected) in [
        ("", logical::time(), TEN_O_CLOCK, "36000000"),
        ("", logical::date(), YEAR_1, "-62135769600000"),
        (
            "?date_class=TEXT",
            logical::timestamp(),
            INSTANT,
            "2024-07-03 18:46:40.123",
        ),
        (
            "?date_class=text",
            logical::date(),
            DAY,
            "2024-07-03 00:00:00.000",
        ),
        ("?date_class=REAL", logical::date(), DAY, "2460494.5"),
    ] {
        let db = Sqlite::create();
        let entries = [("db.timezone", "Asia/Tokyo")];
        put(
            &(db.url() + query),
            &entries,
            built(schema),
            &[Value::Instant(millis)],
        )
        .await;
        assert_eq!(
            AnyDatabase::Sqlite(db).texts("SELECT concat(v) FROM t").await,
            [expected]
        );
    }
}

#[tokio::test]
async fn existing_rows_get_the_default_of_a_new_column() {
    let array = SchemaBuilder::array(Schema::required(Type::Int32));
    let numbers = Value::Array(vec![Value::Int32(1), Value::Int32(5)]);
    let fields = [
        (
            SchemaBuilder::new(Type::Bytes),
            Value::Bytes(vec![b'a', b'\''].into()),
        ),
        (SchemaBuilder::new(Type::String), "C:\\it's".into()),
        (array, numbers),
    ];
    let fields = fields.map(|(schema, value)| (built(schema.default_value(value.clone())), value));
    for db in AnyDatabase::create_all().await {
        for (schema, value) in &fields {
            db.run("DROP TABLE IF EXISTS t; CREATE TABLE t (id INT); INSERT INTO t VALUES (7)")
                .await;
            put(&db.url(), &[], Arc::clone(schema), std::slice::from_ref(value)).await;
            let counts = db
                .texts("SELECT concat_ws(' ', count(v), count(DISTINCT v)) FROM t")
                .await;
            assert_eq!(counts, ["2 1"], "{value:?} on {}", db.url());
        }
    }
}

#[tokio::test]
async fn upsert_with_a_null_key_follows_database_semantics() {
    let entries = [
        ("insert.mode", "upsert"),
        ("pk.mode", "record_value"),
        ("pk.fields", "v"),
    ];
    for (db, column, expected) in [
        (
            AnyDatabase::MariaDb(MariaDb::create().await),
            "AUTO_INCREMENT PRIMARY KEY",
            &["0 1", "1 2"][..],
        ),
        (
            AnyDatabase::Postgres(Postgres::create().await),
            "UNIQUE",
            &["0", "1"],
        ),
        (
            AnyDatabase::Postgres(Postgres::create().await),
            "UNIQUE NULLS NOT DISTINCT",
            &["1"],
        ),
    ] {
        db.run(&format!("CREATE TABLE t (id INT, v INT {column})")).await;
        put(
            &db.url(),
            &entries,
            Schema::optional(Type::Int32),
            &[Value::Null, Value::Null],
        )
        .await;
        assert_eq!(
            db.texts("SELECT concat_ws(' ', id, v) FROM t ORDER BY id").await,
            expected,
            "{column}"
        );
    }
}

#[tokio::test]
async fn change_events_are_inserted_as_rows_if_not_unwrapped() {
    let row = built(
        SchemaBuilder::new_struct()
            .optional()
            .field("id", Schema::required(Type::Int32)),
    );
    let event = SchemaBuilder::new_struct()
        .name("t.Envelope")
        .field("op", Schema::required(Type::String))
        .field("after", row);
    let event = built(event);
    for entry in [("fields.whitelist", "op"), ("change.events.unwrap", "false")] {
        let db = AnyDatabase::Sqlite(Sqlite::create());
        let mut sink = Sink::start(&db.url(), &[entry]).await;
        let records = sink.rows(
            "t",
            &event,
            &[vec!["d".into(), Value::Null], vec!["t".into(), Value::Null]],
        );
        sink.put_once(&records).await.unwrap();
        assert_eq!(db.texts("SELECT op FROM t").await, ["d", "t"], "{entry:?}");
    }
}

#[tokio::test]
async fn upserts_are_not_merged_if_the_table_keeps_history() {
    let postgres = async || AnyDatabase::Postgres(Postgres::create().await);
    let mariadb = async || AnyDatabase::MariaDb(MariaDb::create_on_mariadb().await);
    for (db, mode, setup, query) in [
        (
            mariadb().await,
            "upsert",
            "CREATE TABLE t (id INT PRIMARY KEY, name TEXT) WITH SYSTEM VERSIONING",
            "SELECT name FROM t FOR SYSTEM_TIME ALL ORDER BY row_start",
        ),
        (
            postgres().await,
            "update",
            "CREATE TABLE t (id int PRIMARY KEY, name text); INSERT INTO t VALUES (1); CREATE TABLE h (n serial, name text); \
             CREATE RULE r AS ON UPDATE TO t DO ALSO INSERT INTO h (name) VALUES (new.name)",
            "SELECT name FROM h ORDER BY n",
        ),
        (
            postgres().await,
            "upsert",
            "CREATE TABLE t (id int PRIMARY KEY, name text) PARTITION BY LIST (id); CREATE TABLE p PARTITION OF t DEFAULT; \
             CREATE TABLE h (n serial, name text); CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS \
             $$BEGIN INSERT INTO h (name) VALUES (new.name); RETURN NULL; END$$; \
             CREATE TRIGGER f AFTER INSERT OR UPDATE ON p FOR EACH ROW EXECUTE FUNCTION f()",
            "SELECT name FROM h ORDER BY n",
        ),
    ] {
        db.run(setup).await;
        let entries = [
            ("insert.mode", mode),
            UPSERT[1],
            ("table.types", "TABLE,PARTITIONED TABLE"),
        ];
        let mut sink = Sink::start(&db.url(), &entries).await;
        let records = sink.rows(
            "t",
            &names(),
            &[name(1, "new"), name(1, "paid"), name(1, "shipped")],
        );
        sink.put_once(&records).await.unwrap();
        assert_eq!(db.texts(query).await, ["new", "paid", "shipped"], "{setup}");
    }
}

#[tokio::test]
async fn plain_postgres_table_is_written_with_one_statement_per_batch() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int PRIMARY KEY, name text, at timestamptz DEFAULT now())")
        .await;
    let mut sink = Sink::start(&db.url(), &UPSERT).await;
    let records = sink.rows(
        "t",
        &names(),
        &[name(1, "a"), name(2, "b"), name(1, "c"), name(3, "d")],
    );
    sink.put_once(&records).await.unwrap();
    // `cmin` numbers the statements of a transaction.
    assert_eq!(
        db.text("SELECT string_agg(DISTINCT cmin::text, ',') FROM t")
            .await
            .unwrap(),
        "0"
    );
}

#[tokio::test]
async fn upserts_are_not_merged_for_a_table_in_a_postgres_publication() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int PRIMARY KEY, name text); CREATE PUBLICATION p FOR TABLE t")
        .await;
    let mut sink = Sink::start(&db.url(), &UPSERT).await;
    let records = sink.rows("t", &names(), &[name(1, "a"), name(1, "b"), name(1, "c")]);
    sink.put_once(&records).await.unwrap();
    // `ctid` counts row versions here, because each version takes the next slot on its page.
    assert_eq!(
        db.text("SELECT ctid::text || name FROM t").await.unwrap(),
        "(0,3)c"
    );
}
