//! Runs the same values through each of the sink's classes, as whole and as flattened change events.

use std::sync::Arc;

use towpath_connect::data::logical;
use towpath_connect::{Map, Schema, SchemaBuilder, SchemaRef, SinkRecord, Type, Value};

use crate::databases::{AnyDatabase, MariaDb, Postgres};
use crate::events::{
    SourceTable, assert_fails, column_type, decimal, point, rows, semantic, servers, structure,
};
use crate::sinks::{AIVEN, CONFLUENT, DEBEZIUM, Sink};

/// A connector class, and whether its records are flattened.
#[derive(Clone, Copy, Debug)]
struct Variant(&'static str, bool);

fn variants() -> impl Iterator<Item = Variant> {
    [CONFLUENT, AIVEN, DEBEZIUM]
        .into_iter()
        .flat_map(|class| [Variant(class, false), Variant(class, true)])
}

impl Variant {
    /// Starts a sink that upserts into the table `t`. It neither retries nor tolerates errors.
    async fn start(self, db: &AnyDatabase, entries: &[(&str, &str)]) -> Sink {
        let common = [
            ("table.name.format", "t"),
            ("insert.mode", "upsert"),
            ("pk.mode", "record_key"),
            ("primary.key.mode", "record_key"),
            ("schema.evolution", "basic"),
            ("max.retries", "0"),
            ("flush.max.retries", "0"),
        ];
        Sink::start_class(self.0, &db.url(), &[&common, entries].concat(), false).await
    }

    /// Builds the update of row 1, whose column `v` has this value.
    fn update(self, schema: &SchemaRef, value: &Value) -> [SinkRecord; 1] {
        let table = SourceTable::new([("v", Arc::clone(schema))]);
        let mut event = table.event("u", 1, std::slice::from_ref(value));
        if self.1 {
            let row = event
                .record
                .value
                .as_struct()
                .unwrap()
                .get("after")
                .unwrap()
                .clone();
            event.record.value_schema = row.as_struct().map(|row| Arc::clone(row.schema()));
            event.record.value = row;
        }
        [event]
    }
}

type Field = (SchemaRef, Value);

fn plain(kind: Type, value: impl Into<Value>) -> Field {
    (Schema::optional(kind), value.into())
}

fn named(kind: Type, name: &str, value: impl Into<Value>) -> Field {
    (semantic(kind, name).build().unwrap(), value.into())
}

fn array((schema, value): Field) -> Field {
    (
        SchemaBuilder::array(schema).build().unwrap(),
        Value::Array(vec![value]),
    )
}

fn bits() -> Field {
    let schema = semantic(Type::Bytes, "data.Bits").parameter("length", "12");
    (schema.build().unwrap(), Value::Bytes(vec![1, 2].into()))
}

fn variable_decimal() -> Field {
    let parts = [
        ("scale", Schema::required(Type::Int32)),
        ("value", Schema::required(Type::Bytes)),
    ];
    let values = [Value::Int32(2), Value::Bytes(vec![4, 176].into())];
    structure("io.debezium.data.VariableScaleDecimal", &parts, &values)
}

fn micro_timestamp() -> Field {
    named(
        Type::Int64,
        "time.MicroTimestamp",
        Value::Int64(1_709_251_198_123_456),
    )
}

fn iso(name: &str, text: &str) -> Field {
    named(Type::String, &format!("time.Iso{name}"), text)
}

async fn create(db: &AnyDatabase, declared: &str) {
    db.run(&format!(
        "DROP TABLE IF EXISTS t; CREATE TABLE t (id int PRIMARY KEY, v {declared})"
    ))
    .await;
}

/// Each case is a column type, a field, an expression that reads the column, and its result.
async fn assert_stored(db: &AnyDatabase, cases: Vec<(&str, Field, &str, &str)>) {
    for variant in variants() {
        let mut sink = variant.start(db, &[]).await;
        for (declared, (schema, value), expression, expected) in &cases {
            create(db, declared).await;
            sink.put(&variant.update(schema, value)).await;
            assert_eq!(rows(db, expression).await, [*expected], "{variant:?}: {declared}");
            sink = variant.start(db, &[]).await;
        }
    }
}

#[tokio::test]
async fn every_class_and_form_stores_the_same_values_in_postgres() {
    let db = AnyDatabase::Postgres(Postgres::create_with_extensions(&["hstore"]).await);
    let text = || Schema::required(Type::String);
    let map = Value::Map(Map::from_entries(vec![("a".into(), "b".into())]));
    let connect_date = (logical::date().build().unwrap(), Value::Instant(86_400_000));
    let zoned = named(Type::String, "time.ZonedTimestamp", "2024-02-29T01:00:00+01:00");
    let micro_time = named(Type::Int64, "time.MicroTime", Value::Int64(123_456));
    let duration = named(Type::Int64, "time.MicroDuration", Value::Int64(1_500_000));

    let cases = vec![
        ("numeric[]", array(variable_decimal()), "v", "{12.00}"),
        (
            "date[]",
            array(named(Type::Int32, "time.Date", Value::Int32(19_782))),
            "v",
            "{2024-02-29}",
        ),
        ("date[]", array(connect_date), "v", "{1970-01-02}"),
        ("time[]", array(micro_time), "v", "{00:00:00.123456}"),
        (
            "timestamp[]",
            array(micro_timestamp()),
            "v[1]",
            "2024-02-29 23:59:58.123456",
        ),
        (
            "timestamptz[]",
            array(zoned),
            "v[1] AT TIME ZONE 'UTC'",
            "2024-02-29 00:00:00",
        ),
        ("interval[]", array(duration), "v", "{00:00:01.5}"),
        ("jsonb", array(variable_decimal()), "v->0->'scale'", "2"),
        ("point", point(), "v", "(1.5,2.5)"),
        ("varbit", bits(), "v", "001000000001"),
        ("bit(12)", bits(), "v", "001000000001"),
        (
            "hstore",
            named(Type::String, "data.Json", r#"{"a":"b"}"#),
            "v",
            r#""a"=>"b""#,
        ),
        (
            "hstore",
            (SchemaBuilder::map(text(), text()).build().unwrap(), map),
            "v",
            r#""a"=>"b""#,
        ),
        ("smallint", plain(Type::Boolean, Value::Boolean(true)), "v", "1"),
        (
            "timestamp",
            iso("Timestamp", "+292278994-08-16T23:00:00Z"),
            "v",
            "infinity",
        ),
        ("date", iso("Date", "2024-02-29Z"), "v", "2024-02-29"),
        ("text", iso("Date", "2024-02-29Z"), "v", "2024-02-29Z"),
    ];
    assert_stored(&db, cases).await;
}

#[tokio::test]
async fn every_class_and_form_stores_the_same_values_in_mysql() {
    let db = AnyDatabase::MariaDb(MariaDb::create().await);
    let cases = vec![
        (
            "DATETIME(6)",
            iso("Timestamp", "2024-02-29T23:59:58.123456Z"),
            "v",
            "2024-02-29 23:59:58.123456",
        ),
        (
            "DATETIME(6)",
            micro_timestamp(),
            "v",
            "2024-02-29 23:59:58.123456",
        ),
        (
            "DATETIME",
            plain(Type::String, "2024-01-02T03:04:05+02:00"),
            "v",
            "2024-01-02 01:04:05",
        ),
        (
            "TIMESTAMP(6) NULL",
            plain(Type::String, "2024-02-29T23:59:58.123456Z"),
            "UNIX_TIMESTAMP(v)",
            "1709251198.123456",
        ),
        ("DATE", iso("Date", "2024-02-29Z"), "v", "2024-02-29"),
        ("TIME(3)", iso("Time", "23:59:58.5Z"), "v", "23:59:58.500"),
        ("BIT(12)", bits(), "v + 0", "513"),
        ("BIGINT", bits(), "v", "513"),
        ("POINT", point(), "hex(right(v, 8))", "0000000000000440"),
    ];
    assert_stored(&db, cases).await;
}

#[tokio::test]
async fn no_class_or_form_lets_postgres_misread_a_value() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    for variant in variants() {
        for (declared, (schema, value), words) in [
            (
                "time[]",
                array(plain(Type::Int64, Value::Int64(123_456))),
                "without a unit",
            ),
            (
                "interval",
                plain(Type::Int32, Value::Int32(1500)),
                "without a unit",
            ),
            (
                "bytea",
                plain(Type::String, "AQI="),
                "`binary.handling.mode=bytes`",
            ),
            ("bit(3)", plain(Type::Int32, Value::Int32(101)), "another type"),
            ("int", plain(Type::String, "007"), "cannot store exactly"),
        ] {
            create(&db, declared).await;
            let mut sink = variant.start(&db, &[]).await;
            assert_fails(&mut sink, &variant.update(&schema, &value), &["\"v\"", words]).await;
        }
    }
}

#[tokio::test]
async fn array_of_a_domain_takes_the_values_of_its_base_type() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    db.run(
        "CREATE DOMAIN positive AS int CHECK (VALUE > 0); CREATE DOMAIN score AS positive; \
         CREATE DOMAIN scores AS score[]; CREATE DOMAIN code AS varchar(3)",
    )
    .await;
    let numbers = |number| array(plain(Type::Int32, Value::Int32(number)));

    let cases = vec![
        ("positive[]", numbers(5), "v", "{5}"),
        ("scores", numbers(5), "v", "{5}"),
    ];
    assert_stored(&db, cases).await;

    let variant = Variant(CONFLUENT, true);
    for (declared, (schema, value)) in [
        ("positive[]", numbers(-5)),
        ("code[]", array(plain(Type::String, "abcd"))),
    ] {
        create(&db, declared).await;
        let mut sink = variant.start(&db, &[]).await;
        assert_fails(&mut sink, &variant.update(&schema, &value), &[]).await;
    }
}

#[tokio::test]
async fn hex_text_is_stored_as_bytes() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let hex = || plain(Type::String, r"\x6869");
    let cases = vec![
        ("bytea", hex(), "encode(v, 'escape')", "hi"),
        ("bytea[]", array(hex()), "encode(v[1], 'escape')", "hi"),
    ];
    assert_stored(&db, cases).await;
}

#[tokio::test]
async fn string_with_an_offset_is_converted_to_the_configured_zone() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let zoned = || plain(Type::String, "2024-01-02T03:04:05+02:00");
    let cases = vec![
        ("timestamp", zoned(), "v", "2024-01-02 01:04:05"),
        ("timestamp(3)[]", array(zoned()), "v[1]", "2024-01-02 01:04:05"),
    ];
    assert_stored(&db, cases).await;

    create(&db, "timestamp").await;
    let variant = Variant(CONFLUENT, true);
    let mut sink = variant.start(&db, &[("db.timezone", "Europe/Berlin")]).await;
    // The second time does not exist in Berlin, so any conversion would change it.
    for ((schema, value), expected) in [
        (zoned(), "2024-01-02 02:04:05"),
        (plain(Type::String, "2024-03-31T02:30:00"), "2024-03-31 02:30:00"),
    ] {
        sink.put(&variant.update(&schema, &value)).await;
        assert_eq!(rows(&db, "v").await, [expected]);
    }
}

#[tokio::test]
async fn number_never_selects_a_mysql_label_by_its_position() {
    let db = AnyDatabase::MariaDb(MariaDb::create().await);
    for variant in variants() {
        for (declared, (schema, value)) in [
            ("ENUM('0','1')", plain(Type::Int32, Value::Int32(1))),
            ("SET('0','1')", plain(Type::Boolean, Value::Boolean(true))),
            ("ENUM('low','high')", plain(Type::String, "2")),
            ("SET('a','b')", plain(Type::String, "3")),
        ] {
            create(&db, declared).await;
            let mut sink = variant.start(&db, &[]).await;
            assert_fails(
                &mut sink,
                &variant.update(&schema, &value),
                &["\"v\"", "position"],
            )
            .await;
        }
    }
    assert_stored(&db, vec![("ENUM('0','1')", plain(Type::String, "1"), "v", "1")]).await;
}

#[tokio::test]
async fn delete_with_a_numeric_key_matches_a_mysql_label_by_its_text() {
    let db = AnyDatabase::MariaDb(MariaDb::create().await);
    db.run("CREATE TABLE t (id ENUM('0','1') PRIMARY KEY, v int); INSERT INTO t VALUES ('0', 0), ('1', 1)")
        .await;
    let variant = Variant(CONFLUENT, true);
    let [mut tombstone] = variant.update(&Schema::optional(Type::Int32), &Value::Null);
    tombstone.record.value = Value::Null;
    tombstone.record.value_schema = None;

    let mut sink = variant.start(&db, &[("delete.enabled", "true")]).await;
    sink.put(&[tombstone]).await;

    assert_eq!(rows(&db, "v").await, ["0"]);
}

#[tokio::test]
async fn widened_field_is_rejected_until_the_sink_may_widen_its_column() {
    for db in servers().await {
        for variant in variants() {
            for (old, new, expected) in [
                (plain(Type::Int32, Value::Int32(1)), 2.6, "2.6"),
                (
                    plain(Type::Float32, Value::Float32(1.0)),
                    1_234_567.891,
                    "1234567.891",
                ),
            ] {
                db.run("DROP TABLE IF EXISTS t").await;
                let widened = variant.update(&Schema::optional(Type::Float64), &Value::Float64(new));

                let mut sink = variant.start(&db, &[]).await;
                sink.put(&variant.update(&old.0, &old.1)).await;
                assert_fails(&mut sink, &widened, &["\"v\"", "`change.events.evolve`"]).await;

                let mut sink = variant.start(&db, &[("change.events.evolve", "true")]).await;
                sink.put(&widened).await;
                assert_eq!(rows(&db, "v").await, [expected], "{variant:?}");
            }
        }
    }
}

#[tokio::test]
async fn evolving_sink_keeps_the_column_that_suits_a_flattened_logical_type() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let price = (logical::decimal(2).build().unwrap(), decimal("1.50"));
    for variant in variants() {
        for (declared, (schema, value)) in [
            (
                "uuid",
                named(Type::String, "data.Uuid", "00000000-0000-0000-0000-000000000007"),
            ),
            ("timestamp without time zone", micro_timestamp()),
            ("numeric(5,2)", price.clone()),
        ] {
            create(&db, declared).await;
            let mut sink = variant.start(&db, &[("change.events.evolve", "true")]).await;
            sink.put(&variant.update(&schema, &value)).await;
            assert_eq!(column_type(&db, "t", "v").await, declared, "{variant:?}");
        }
    }
}

#[tokio::test]
async fn custom_placeholder_keeps_the_stored_value_in_every_class_and_form() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let dates = SchemaBuilder::array(semantic(Type::Int32, "time.Date").build().unwrap());
    let dates = (
        dates.build().unwrap(),
        Value::Array([97, 98, 99].map(Value::Int32).to_vec()),
    );
    for variant in variants() {
        for (declared, stored, (schema, value)) in [
            ("jsonb", "[1]", named(Type::String, "data.Json", "abc")),
            ("date[]", "{2024-02-29}", dates.clone()),
            (
                "timestamptz[]",
                "{infinity}",
                array(named(Type::String, "time.ZonedTimestamp", "abc")),
            ),
        ] {
            create(&db, declared).await;
            db.run(&format!("INSERT INTO t VALUES (1, '{stored}')")).await;
            let mut sink = variant
                .start(&db, &[("unavailable.value.placeholder", "abc")])
                .await;
            sink.put(&variant.update(&schema, &value)).await;
            assert_eq!(rows(&db, "v").await, [stored], "{variant:?}");
        }
    }
}

#[tokio::test]
async fn microseconds_without_a_logical_type_are_a_timestamp_once_they_are_listed() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    create(&db, "timestamptz").await;
    let variant = Variant(CONFLUENT, true);
    let records = variant.update(&Schema::optional(Type::Int64), &micro_timestamp().1);

    assert_fails(
        &mut variant.start(&db, &[]).await,
        &records,
        &["`timestamp.fields.list`"],
    )
    .await;
    variant
        .start(&db, &[("timestamp.fields.list", "v")])
        .await
        .put(&records)
        .await;

    assert_eq!(
        rows(&db, "v AT TIME ZONE 'UTC'").await,
        ["2024-02-29 23:59:58.123456"]
    );
}
