//! Tests the type mapping for PostgreSQL.

use bytes::Bytes;
use towpath_connect::error::Chain;
use towpath_connect::{Decimal, Type, Value};

use crate::databases::Postgres;
use crate::pipeline::{Pipeline, config, field, shape, value};

const DAY: i64 = 86_400_000;

fn decimal(text: &str) -> Value {
    Value::Decimal(text.parse().unwrap())
}

fn bytes(bytes: &'static [u8]) -> Value {
    Value::Bytes(Bytes::from_static(bytes))
}

/// A column's SQL type, a SQL literal, and the expected schema and value.
type Typed = (&'static str, &'static str, &'static str, Value);

fn numbers() -> Vec<Typed> {
    vec![
        ("BOOLEAN", "true", "BOOLEAN?", Value::Boolean(true)),
        ("BIT(1)", "B'1'", "BOOLEAN?", Value::Boolean(true)),
        ("BIT(3)", "B'101'", "INT8?", Value::Int8(5)),
        (
            "BIT(10)",
            "B'1010000001'",
            "BYTES?",
            bytes(&[0b1010_0000, 0b0100_0000]),
        ),
        ("SMALLINT", "-32768", "INT16?", Value::Int16(-32_768)),
        ("INT", "-2147483648", "INT32?", Value::Int32(i32::MIN)),
        ("BIGINT", "9223372036854775807", "INT64?", Value::Int64(i64::MAX)),
        ("OID", "4294967295", "INT64?", Value::Int64(4_294_967_295)),
        ("REAL", "1.5", "FLOAT32?", Value::Float32(1.5)),
        ("DOUBLE PRECISION", "-0.1", "FLOAT64?", Value::Float64(-0.1)),
        ("MONEY", "'$1,234.56'", "FLOAT64?", Value::Float64(1234.56)),
        ("NUMERIC(10,2)", "19.9", "BYTES:Decimal?", decimal("19.90")),
        (
            "NUMERIC(30,5)",
            "-12345678901234567890.00001",
            "BYTES:Decimal?",
            decimal("-12345678901234567890.00001"),
        ),
    ]
}

fn texts_and_times() -> Vec<Typed> {
    let uuid = "123e4567-e89b-12d3-a456-426655440000";
    let timestamp = Value::Instant(1_709_251_198_123);
    vec![
        ("CHAR(5)", "'ab'", "STRING?", Value::from("ab   ")),
        (
            "VARCHAR(20)",
            "'it''s \"🚀\"'",
            "STRING?",
            Value::from("it's \"🚀\""),
        ),
        ("TEXT", "'Grüße'", "STRING?", Value::from("Grüße")),
        ("NAME", "'n'", "STRING?", Value::from("n")),
        ("\"char\"", "'c'", "STRING?", Value::from("c")),
        ("mood", "'happy'", "STRING?", Value::from("happy")),
        ("positive", "7", "INT32?", Value::Int32(7)),
        ("JSON", "'{\"k\": [1]}'", "STRING?", Value::from("{\"k\": [1]}")),
        ("JSONB", "'{\"k\":[1]}'", "STRING?", Value::from("{\"k\": [1]}")),
        (
            "UUID",
            "'123e4567-e89b-12d3-a456-426655440000'",
            "STRING?",
            Value::from(uuid),
        ),
        ("XML", "'<a>1</a>'", "STRING?", Value::from("<a>1</a>")),
        ("BYTEA", "'\\x00ff'", "BYTES?", bytes(&[0, 255])),
        (
            "DATE",
            "'2024-02-29'",
            "INT32:Date?",
            Value::Instant(19_782 * DAY),
        ),
        (
            "DATE",
            "'0001-01-01'",
            "INT32:Date?",
            Value::Instant(-719_164 * DAY),
        ),
        (
            "TIME",
            "'23:59:58.123456'",
            "INT32:Time?",
            Value::Instant(DAY - 1877),
        ),
        (
            "TIMETZ",
            "'10:00:00+02'",
            "INT32:Time?",
            Value::Instant(8 * 3_600_000),
        ),
        (
            "TIMESTAMP",
            "'2024-02-29 23:59:58.123456'",
            "INT64:Timestamp?",
            timestamp.clone(),
        ),
        (
            "TIMESTAMPTZ",
            "'2024-03-01 01:59:58.123456+02'",
            "INT64:Timestamp?",
            timestamp,
        ),
        (
            "TIMESTAMP",
            "'infinity'",
            "INT64:Timestamp?",
            Value::Instant(9_223_372_036_825_200_000),
        ),
        ("INT NOT NULL", "7", "INT32", Value::Int32(7)),
    ]
}

#[tokio::test]
async fn column_types_map_to_the_expected_schemas_and_values() {
    let db = Postgres::create_with_extensions(&["citext", "hstore"]).await;
    db.run(
        "CREATE TYPE mood AS ENUM ('sad', 'happy'); CREATE DOMAIN positive AS INT CHECK (VALUE > 0); \
         CREATE DOMAIN small AS SMALLINT; CREATE DOMAIN small_positive AS small CHECK (VALUE > 0); \
         CREATE TYPE pair AS (a INT, b TEXT)",
    )
    .await;
    let types = [numbers(), texts_and_times(), arrays(), as_text()].concat();
    let columns: Vec<String> = types
        .iter()
        .enumerate()
        .map(|(n, t)| format!("c{n} {}", t.0))
        .collect();
    let literals: Vec<&str> = types.iter().map(|t| t.1).collect();
    let nulls: Vec<&str> = types
        .iter()
        .map(|t| if t.2.ends_with('?') { "NULL" } else { t.1 })
        .collect();
    db.run(&format!("CREATE TABLE t ({})", columns.join(", "))).await;
    db.run(&format!("INSERT INTO t VALUES ({})", literals.join(", ")))
        .await;
    db.run(&format!("INSERT INTO t VALUES ({})", nulls.join(", ")))
        .await;
    let query = [("query", "SELECT * FROM t"), ("topic.prefix", "q")];
    for config in [config(&db.url(), &[]), config(&db.url(), &query)] {
        let mut pipeline = Pipeline::start(&config).await;
        let records = pipeline.take(2).await;
        for (index, (declaration, _, expected_shape, expected)) in types.iter().enumerate() {
            let name = format!("c{index}");
            assert_eq!(&shape(&records[0], &name), expected_shape, "{declaration}");
            assert_eq!(field(&records[0], &name), expected, "{declaration}");
            if expected_shape.ends_with('?') {
                assert_eq!(field(&records[1], &name), &Value::Null, "{declaration}");
            }
        }
        value(&records[0]).validate().unwrap();
        pipeline.stop().await;
    }
}

/// A pooler may run each transaction on a different connection, where earlier prepared statements do not exist.
#[tokio::test]
async fn prepared_statements_do_not_outlive_their_transaction() {
    let db = Postgres::create().await;
    db.run("CREATE VIEW prepared AS SELECT count(*) AS number FROM pg_prepared_statements")
        .await;
    let table = [("table.types", "VIEW")];
    let query = [
        ("query", "SELECT number FROM prepared WHERE number >= 0"),
        ("topic.prefix", "q"),
    ];
    for config in [config(&db.url(), &table), config(&db.url(), &query)] {
        let mut pipeline = Pipeline::start(&config).await;
        for record in pipeline.take_at_least(3).await {
            assert_eq!(field(&record, "number"), &Value::Int64(0));
        }
        pipeline.stop().await;
    }
}

fn list(values: impl IntoIterator<Item = Value>) -> Value {
    Value::Array(values.into_iter().collect())
}

fn arrays() -> Vec<Typed> {
    let texts = |texts: &[&str]| list(texts.iter().map(|&text| Value::from(text)));
    let ints = |ints: &[i32]| list(ints.iter().map(|&int| Value::Int32(int)));
    vec![
        (
            "INT[]",
            "'{1,NULL,3}'",
            "ARRAY?",
            list([Value::Int32(1), Value::Null, Value::Int32(3)]),
        ),
        (
            "INT[][]",
            "'{{1,2},{3,4}}'",
            "ARRAY?",
            list([ints(&[1, 2]), ints(&[3, 4])]),
        ),
        // PostgreSQL does not enforce the declared number of dimensions.
        (
            "INT[]",
            "'{{1,2},{3,4}}'",
            "ARRAY?",
            list([ints(&[1, 2]), ints(&[3, 4])]),
        ),
        ("TEXT[]", "'{}'", "ARRAY?", texts(&[])),
        ("VARCHAR(5)[]", "'{x,\"a,b\"}'", "ARRAY?", texts(&["x", "a,b"])),
        ("NUMERIC(5,2)[]", "'{1.5}'", "ARRAY?", list([decimal("1.50")])),
        ("MONEY[]", "'{1.5}'", "ARRAY?", list([Value::Float64(1.5)])),
        (
            "TIMESTAMPTZ[]",
            "'{1970-01-01 00:00:01+00}'",
            "ARRAY?",
            list([Value::Instant(1000)]),
        ),
        ("mood[]", "'{sad,happy}'", "ARRAY?", texts(&["sad", "happy"])),
        ("CITEXT[]", "'{A,b}'", "ARRAY?", texts(&["A", "b"])),
        ("INET[]", "'{10.0.0.1}'", "ARRAY?", texts(&["10.0.0.1"])),
    ]
}

fn as_text() -> Vec<Typed> {
    let same = [
        ("CITEXT", "a@Example.org"),
        ("HSTORE", "\"k\"=>\"v\""),
        ("INET", "10.0.0.1"),
        ("INET", "10.0.0.1/8"),
        ("CIDR", "10.0.0.0/8"),
        ("MACADDR", "08:00:2b:01:02:03"),
        ("INTERVAL", "1 day 02:03:04"),
        ("INT4RANGE", "[1,5)"),
        ("INT4MULTIRANGE", "{[1,5)}"),
        ("POINT", "(1,2)"),
        ("VARBIT(5)", "101"),
        ("TSVECTOR", "'fat' 'rat'"),
        ("pair", "(1,x)"),
        ("small_positive", "7"),
    ];
    let typed = |(declaration, text): (&'static str, &'static str)| {
        let literal = format!("'{}'", text.replace('\'', "''")).leak();
        let literal: &'static str = literal;
        match declaration {
            "small_positive" => (declaration, literal, "INT16?", Value::Int16(7)),
            _ => (declaration, literal, "STRING?", Value::from(text)),
        }
    };
    same.into_iter().map(typed).collect()
}

#[tokio::test]
async fn numeric_columns_follow_numeric_mapping() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (tiny NUMERIC(2), whole NUMERIC(9), price NUMERIC(10,2), any_size NUMERIC)")
        .await;
    db.run("INSERT INTO t VALUES (7, 123456789, 19.90, 1.5)").await;
    let any = |text: &str| {
        let exact: Decimal = text.parse().unwrap();
        let power = num_bigint::BigInt::from(10).pow(u32::try_from(127 - exact.scale()).unwrap());
        Value::Decimal(Decimal::new(exact.unscaled() * power, 127))
    };
    let exact = [decimal("7"), decimal("123456789"), decimal("19.90"), any("1.5")];
    let [tiny, whole, price] = [Value::Int8(7), Value::Int32(123_456_789), Value::Float64(19.9)];
    let precision_only = [tiny.clone(), whole.clone(), decimal("19.90"), any("1.5")];
    let best_fit = [tiny.clone(), whole.clone(), price.clone(), any("1.5")];
    let eager = [tiny, whole, price, Value::Float64(1.5)];
    for (mapping, expected) in [
        ("none", exact),
        ("precision_only", precision_only),
        ("best_fit", best_fit),
        ("best_fit_eager_double", eager),
    ] {
        let mut pipeline = Pipeline::start(&config(&db.url(), &[("numeric.mapping", mapping)])).await;
        let records = pipeline.take(1).await;
        let names = ["tiny", "whole", "price", "any_size"];
        assert_eq!(
            names.map(|name| field(&records[0], name).clone()),
            expected,
            "{mapping}"
        );
        pipeline.stop().await;
    }
}

#[tokio::test]
async fn array_has_the_dimensions_of_its_value_and_never_becomes_null() {
    let db = Postgres::create().await;
    db.run(
        "CREATE TABLE t (id int PRIMARY KEY, v numeric(2)[]); \
         INSERT INTO t VALUES (1, '{1}'), (2, '{{2}}'), (3, '{3}')",
    )
    .await;
    let entries = [("mode", "incrementing"), ("incrementing.column.name", "id")];
    let list = |value| Value::Array(vec![value]);

    let mut pipeline = Pipeline::start(&config(&db.url(), &entries)).await;
    let records = pipeline.take(3).await;
    let values: Vec<_> = records.iter().map(|record| field(record, "v").clone()).collect();
    assert_eq!(
        values,
        [list(decimal("1")), list(list(decimal("2"))), list(decimal("3"))]
    );
    let is_nested = |record| {
        let schema = &value(record).schema().field("v").unwrap().schema;
        schema.value_schema().unwrap().kind() == Type::Array
    };
    assert_eq!(
        records.iter().map(is_nested).collect::<Vec<_>>(),
        [false, true, false]
    );

    db.run("INSERT INTO t VALUES (4, '{NaN}')").await;
    let error = Chain(&pipeline.failure().await).to_string();
    assert!(error.contains("column \"v\" of the row with \"id\" 4"), "{error}");
    pipeline.stop().await;

    let query = [("query", "SELECT id, v::text FROM t")];
    let mut pipeline = Pipeline::start(&config(&db.url(), &[&entries[..], &query].concat())).await;
    assert_eq!(field(&pipeline.take(4).await[3], "v"), &Value::from("{NaN}"));
    pipeline.stop().await;
}

#[tokio::test]
async fn end_of_day_fails_the_task_instead_of_becoming_midnight() {
    let db = Postgres::create().await;
    for (declared, literal) in [("time", "24:00"), ("timetz", "24:00+00"), ("time[]", "{24:00}")] {
        db.run(&format!(
            "DROP TABLE IF EXISTS t; CREATE TABLE t (closes {declared}); INSERT INTO t VALUES ('{literal}')"
        ))
        .await;

        let mut pipeline = Pipeline::start(&config(&db.url(), &[])).await;
        let error = Chain(&pipeline.failure().await).to_string();
        assert!(error.contains("column \"closes\""), "{error}");
        assert!(error.contains("outside the range of a day"), "{error}");
        pipeline.stop().await;
    }
}
