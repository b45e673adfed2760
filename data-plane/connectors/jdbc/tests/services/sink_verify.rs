//! Tests that the reader for `kcctl verify` expects exactly the rows that the sink writes, and reads them back.

use std::collections::BTreeMap;
use std::sync::Arc;

use towpath_connect::data::logical;
use towpath_connect::error::Chain;
use towpath_connect::verify::{RowKey, TargetChange, TargetReader, TargetRow};
use towpath_connect::{ConfigMap, Result, Schema, SchemaBuilder, SinkRecord, Type, Value};

use crate::databases::{AnyDatabase, MariaDb, Postgres};
use crate::events::{EVOLVE, SourceTable, decimal, semantic, servers, start, structure};
use crate::sinks::{self, AIVEN, CONFLUENT, DEBEZIUM, Sink, UPSERT, connector};

/// The cells of each key that are not null. Decimals have no trailing zeros, because their scale may differ.
type Rows = BTreeMap<RowKey, BTreeMap<Arc<str>, String>>;

async fn open(class: &str, db: &AnyDatabase, entries: &[(&str, &str)]) -> Result<Box<dyn TargetReader>> {
    let mut config = ConfigMap::new();
    config.insert("connection.url", db.url());
    config.insert("table.name.format", "t");
    for (key, value) in entries {
        config.insert(*key, *value);
    }
    Ok(connector(class).target_reader(&config).await?.unwrap())
}

async fn upsert_reader(db: &AnyDatabase) -> Box<dyn TargetReader> {
    open(CONFLUENT, db, &UPSERT).await.unwrap()
}

fn by_key(rows: Vec<TargetRow>) -> Rows {
    let text = |value: Option<Value>| match value {
        Some(Value::Null) => None,
        Some(Value::Decimal(number)) if number.scale() > 0 => {
            let digits = number.to_string();
            Some(digits.trim_end_matches('0').trim_end_matches('.').to_owned())
        }
        Some(Value::Decimal(number)) => Some(number.to_string()),
        other => Some(format!("{other:?}")),
    };
    let mut found = Rows::new();
    for row in rows {
        let cells = row
            .cells
            .into_iter()
            .filter_map(|(name, value)| Some((name, text(value)?)));
        assert!(
            found.insert(row.key, cells.collect()).is_none(),
            "a key is repeated"
        );
    }
    found
}

async fn expected(reader: &mut dyn TargetReader, records: &[SinkRecord]) -> Rows {
    let changes = reader.changes(records).await.unwrap();
    let rows = changes.into_iter().map(|change| match change {
        TargetChange::Write(_, row) => row,
        other => panic!("{other:?}"),
    });
    by_key(rows.collect())
}

async fn scanned(reader: &mut dyn TargetReader) -> Rows {
    let mut rows = Vec::new();
    loop {
        let page = reader.scan("t").await.unwrap();
        if page.is_empty() {
            return by_key(rows);
        }
        rows.extend(page);
    }
}

/// Asserts that the table has exactly the records' rows, and returns them.
async fn assert_equal(reader: &mut dyn TargetReader, records: &[SinkRecord]) -> Rows {
    let rows = expected(reader, records).await;
    assert_eq!(reader.omitted_columns("t"), Vec::new());
    assert_eq!(scanned(reader).await, rows);
    let keys: Vec<RowKey> = rows.keys().cloned().collect();
    assert_eq!(by_key(reader.fetch("t", &keys).await.unwrap()), rows);
    rows
}

/// Writes each value to a column of its type, and asserts that the reader expects what the database has stored.
/// Returns the types that it reports as rounding.
async fn assert_conversions<'a>(db: &AnyDatabase, cases: Vec<(&'a str, Value)>) -> Vec<&'a str> {
    let types: Vec<&str> = cases.iter().map(|(declared, _)| *declared).collect();
    let names: Vec<String> = (0..cases.len()).map(|index| format!("c{index}")).collect();
    let mut columns = vec!["id int PRIMARY KEY".to_owned()];
    let (mut fields, mut values) = (vec![("id", Schema::required(Type::Int32))], vec![Value::Int32(1)]);
    for (name, (declared, value)) in names.iter().zip(cases) {
        let schema = match &value {
            Value::Decimal(number) => logical::decimal(number.scale()),
            Value::Instant(_) => logical::timestamp(),
            Value::Array(_) => SchemaBuilder::array(Schema::required(Type::Float32)),
            other => SchemaBuilder::new(other.natural_type().unwrap()),
        };
        columns.push(format!("{name} {declared}"));
        fields.push((name.as_str(), schema.build().unwrap()));
        values.push(value);
    }
    db.run(&format!("CREATE TABLE t ({})", columns.join(", "))).await;
    let zone = ("db.timezone", "Europe/Berlin");
    let mut sink = start(db, &[zone]).await;
    let records = sink.rows("t", &structure("Plain", &fields, &values).0, &[values]);
    sink.put(&records).await;
    let mut reader = open(CONFLUENT, db, &[&UPSERT[..], &[zone]].concat())
        .await
        .unwrap();
    assert_equal(reader.as_mut(), &records).await;
    let rounded = BTreeMap::from_iter(reader.rounded_columns("t"));
    names
        .iter()
        .zip(types)
        .filter_map(|(name, declared)| rounded.contains_key(name).then_some(declared))
        .collect()
}

#[tokio::test]
async fn target_reader_expects_what_each_class_writes_and_notices_damage() {
    let debezium = [
        ("insert.mode", "upsert"),
        ("primary.key.mode", "record_key"),
        ("schema.evolution", "basic"),
    ];
    let (schema, values) = sinks::everything();
    for db in AnyDatabase::create_all().await {
        for (class, entries) in [(CONFLUENT, UPSERT), (AIVEN, UPSERT), (DEBEZIUM, debezium)] {
            if class == DEBEZIUM && matches!(db, AnyDatabase::Sqlite(_)) {
                continue;
            }
            let mut sink = Sink::start_class(class, &db.url(), &entries, false).await;
            let records = sink.rows("t", &schema, std::slice::from_ref(&values));
            sink.put(&records).await;
            sink.stop().await;
            let mut reader = open(class, &db, &entries).await.unwrap();
            let rows = assert_equal(reader.as_mut(), &records).await;

            db.run("UPDATE t SET f32 = 1.5000001").await;
            let damaged = reader.fetch("t", &[vec!["1".to_owned()]]).await.unwrap();
            assert_eq!(damaged.len(), 1);
            assert_ne!(by_key(damaged), rows, "{class}");
            reader.close().await;
            db.run("DROP TABLE t").await;
        }
    }
}

#[tokio::test]
async fn target_reader_repeats_the_conversions_of_postgres() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    db.run("CREATE TYPE mood AS ENUM ('ok')").await;
    let cases = vec![
        ("numeric(6,2)", decimal("-1.005")),
        ("numeric(7,2)", decimal("1.500")),
        ("numeric(5,1)", Value::Float64(1.25)),
        ("numeric", "NaN".into()),
        ("int", decimal("2.0")),
        ("real", Value::Float64(0.1)),
        ("float8", Value::Float32(0.1)),
        ("real[]", Value::Array(vec![Value::Float32(1.000_000_1)])),
        ("char(5)", "ab".into()),
        ("varchar(3)", "ab    ".into()),
        ("bit(1)", Value::Boolean(true)),
        ("timestamp(0)", Value::Instant(1500)),
        ("timestamptz(0)", Value::Instant(1_709_251_198_500)),
        ("timestamptz", "2024-02-29 12:00".into()),
        ("jsonb", r#"{"bb":1e2,"a":"\u00e9"}"#.into()),
        ("uuid", "A0EEBC999C0B4EF8BB6D6BB9BD380A11".into()),
        ("interval", "90 minutes".into()),
        ("inet", "::0001".into()),
        ("int4range", "[1,2]".into()),
        ("money", decimal("1.5")),
        ("mood", "ok".into()),
    ];
    assert_eq!(
        assert_conversions(&db, cases).await,
        ["numeric(6,2)", "numeric(5,1)", "timestamp(0)", "timestamptz(0)"]
    );
}

#[tokio::test]
async fn target_reader_repeats_the_conversions_of_mysql() {
    let cases = vec![
        ("decimal(6,2)", decimal("-1.005")),
        ("bigint unsigned", decimal("18446744073709551615")),
        ("tinyint(1)", Value::Boolean(true)),
        ("bit(10)", Value::Int32(513)),
        ("year", Value::Int32(24)),
        ("float", Value::Float32(1.000_000_1)),
        ("float(7,2)", Value::Float64(19.987)),
        ("double", Value::Float32(0.1)),
        ("char(5)", "ab ".into()),
        ("binary(4)", Value::Bytes(vec![1, 0xff].into())),
        ("enum('b','a')", "A".into()),
        ("set('b','a')", "a,b,a".into()),
        ("datetime", Value::Instant(1_709_247_599_500)),
        ("timestamp(3) NULL", Value::Instant(1_709_251_198_500)),
        ("time(1)", "-838:00:00.25".into()),
        ("json", r#"{"bb":1e2,"a":"é"}"#.into()),
    ];
    let rounding = assert_conversions(&AnyDatabase::MariaDb(MariaDb::create().await), cases).await;
    assert_eq!(rounding, ["decimal(6,2)", "float(7,2)", "datetime", "time(1)"]);
}

#[tokio::test]
async fn target_reader_pages_by_a_composite_key_and_returns_keys_as_stored() {
    let mut source = SourceTable::new([("name", Schema::required(Type::String))]);
    source.key_length = 2;
    let names = ["a", "B'\\", "c?:d"];
    let events = (0..300).flat_map(|id| names.map(|name| source.event("c", id, &[name.into()])));
    let events: Vec<SinkRecord> = events.collect();
    for db in AnyDatabase::create_all().await {
        db.run("CREATE TABLE t (id int, name varchar(9), PRIMARY KEY (name, id))")
            .await;
        start(&db, &[]).await.put(&events).await;
        let mut reader = upsert_reader(&db).await;
        assert_eq!(assert_equal(reader.as_mut(), &events).await.len(), 900);
        if matches!(db, AnyDatabase::MariaDb(_)) {
            let found = reader
                .fetch("t", &[vec!["7".to_owned(), "A".to_owned()]])
                .await
                .unwrap();
            assert_eq!(found[0].key, ["7", "a"]);
        }
    }
}

#[tokio::test]
async fn target_reader_maps_change_events_without_creating_or_altering_anything() {
    let old = SourceTable::new([("doc", semantic(Type::String, "data.Json").build().unwrap())]);
    let new = SourceTable::new([("added", Schema::required(Type::Int32))]);
    let event = |op, doc: &str| old.event(op, 1, &[doc.into()]);
    for db in servers().await {
        let creates = [&UPSERT[..], &[("auto.create", "true"), ("auto.evolve", "true")]].concat();
        let mut reader = open(CONFLUENT, &db, &creates).await.unwrap();
        assert_eq!(expected(reader.as_mut(), &[event("r", "1")]).await.len(), 1);
        assert!(scanned(reader.as_mut()).await.is_empty());

        db.run("CREATE TABLE t (id int PRIMARY KEY, doc text, own int DEFAULT 7)")
            .await;
        start(&db, &[]).await.put(&[event("c", r#"{"b":1,"a":2}"#)]).await;
        let mut reader = open(CONFLUENT, &db, &creates).await.unwrap();
        let records = [
            event("d", "1"),
            event("u", "__debezium_unavailable_value"),
            new.event("c", 2, &[Value::Int32(5)]),
            old.truncation(),
        ];
        let changes = reader.changes(&records).await.unwrap();
        let [
            TargetChange::Delete(_, key),
            TargetChange::Write(_, updated),
            TargetChange::Write(_, added),
            TargetChange::Truncate(_),
        ] = &changes[..]
        else {
            panic!("{changes:?}");
        };
        assert_eq!(*key, ["1"]);
        assert_eq!((&*updated.cells[1].0, &updated.cells[1].1), ("doc", &None));
        assert_eq!(&*added.cells[1].0, "added");
        assert_equal(reader.as_mut(), &[event("r", r#"{"a": 2, "b": 1}"#)]).await;

        db.run("ALTER TABLE t ADD added int").await;
        let error = reader.fetch("t", &[]).await.unwrap_err();
        assert!(Chain(&error).to_string().contains("altered"), "{error:?}");
    }
}

#[tokio::test]
async fn target_reader_ignores_trailing_zeros_in_the_text_of_a_timestamp() {
    let zoned = semantic(Type::String, "time.ZonedTimestamp").build().unwrap();
    let fields = [("id", Schema::required(Type::Int32)), ("at", zoned)];
    let row = |seconds: &str| {
        vec![
            Value::Int32(1),
            Value::string(format!("2026-01-10T10:00:{seconds}Z")),
        ]
    };
    let (schema, _) = structure("Value", &fields, &row("10"));
    for db in AnyDatabase::create_all().await {
        db.run("CREATE TABLE t (id int PRIMARY KEY, at text)").await;
        let mut sink = start(&db, &[]).await;
        let records = sink.rows("t", &schema, &["10.050", "10.05", "10.5"].map(row));
        sink.put(&records[..1]).await;
        let mut reader = upsert_reader(&db).await;
        let stored = assert_equal(reader.as_mut(), &records[1..2]).await;
        assert_eq!(expected(reader.as_mut(), &records[..1]).await, stored);
        assert_ne!(expected(reader.as_mut(), &records[2..]).await, stored);
    }
}

#[tokio::test]
async fn target_reader_normalizes_untyped_json_except_in_keys_and_for_exact_sources() {
    let mut source = SourceTable::new(["name", "doc"].map(|name| (name, Schema::required(Type::String))));
    source.key_length = 2;
    let event = |doc: &str| source.event("c", 1, &["[1, 2]".into(), doc.into()]);
    for db in AnyDatabase::create_all().await {
        db.run("CREATE TABLE t (id int, name varchar(9), doc text, PRIMARY KEY (id, name))")
            .await;
        start(&db, &[]).await.put(&[event(r#"{"a b":  1}"#)]).await;
        let mut reader = upsert_reader(&db).await;
        let stored = assert_equal(reader.as_mut(), &[event(r#"{"a b": 1}"#)]).await;
        assert_eq!(*stored.keys().next().unwrap(), ["1", "[1, 2]"]);
        assert_ne!(expected(reader.as_mut(), &[event(r#"{"ab": 1}"#)]).await, stored);

        let mut exact = upsert_reader(&db).await;
        exact.compare_text_exactly();
        let stored = assert_equal(exact.as_mut(), &[event(r#"{"a b":  1}"#)]).await;
        assert_ne!(expected(exact.as_mut(), &[event(r#"{"a b": 1}"#)]).await, stored);
    }
}

#[tokio::test]
async fn target_reader_rejects_only_the_record_whose_value_cannot_be_cast() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    db.run("CREATE TABLE t (id int PRIMARY KEY, address inet)").await;
    let source = SourceTable::new([("address", Schema::required(Type::String))]);
    let events =
        [(1, "::1"), (2, "secret"), (3, "::3")].map(|(id, text)| source.event("c", id, &[text.into()]));
    let changes = upsert_reader(&db).await.changes(&events).await.unwrap();
    let [
        TargetChange::Write(..),
        TargetChange::Reject(reason),
        TargetChange::Write(..),
    ] = &changes[..]
    else {
        panic!("{changes:?}");
    };
    assert!(
        reason.contains("\"address\"") && !reason.contains("secret"),
        "{reason}"
    );
}

#[tokio::test]
async fn target_reader_refuses_a_copy_whose_rows_have_no_unique_key() {
    let events = [SourceTable::new([]).event("c", 1, &[])];
    for db in AnyDatabase::create_all().await {
        for (mode, key_mode, key) in [
            ("insert", "record_key", "insert.mode"),
            ("upsert", "kafka", "pk.mode"),
        ] {
            let opened = open(CONFLUENT, &db, &[("insert.mode", mode), ("pk.mode", key_mode)]).await;
            let error = opened.map(drop).unwrap_err();
            assert!(error.message().contains(key), "{error:?}");
        }

        db.run("CREATE TABLE t (id int)").await;
        let error = upsert_reader(&db).await.changes(&events).await.unwrap_err();
        assert!(Chain(&error).to_string().contains("unique index"), "{error:?}");

        db.run("CREATE UNIQUE INDEX by_id ON t (id)").await;
        db.run("INSERT INTO t VALUES (NULL)").await;
        let mut reader = upsert_reader(&db).await;
        reader.changes(&events).await.unwrap();
        let error = reader.scan("t").await.unwrap_err();
        assert!(Chain(&error).to_string().contains("is null"), "{error:?}");
    }
}

#[tokio::test]
async fn target_reader_reports_a_rounded_change_event_until_the_advised_setting_accepts_it() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    db.run("CREATE TABLE t (id int PRIMARY KEY, price numeric(6,2))")
        .await;
    let events = [
        SourceTable::new([("price", logical::decimal(3).build().unwrap())]).event(
            "c",
            1,
            &[decimal("1.005")],
        ),
    ];
    start(&db, &[]).await.put(&events).await;
    let mut reader = upsert_reader(&db).await;
    assert_equal(reader.as_mut(), &events).await;
    let (column, fix) = reader.rounded_columns("t").remove(0);
    assert_eq!(column, "price");

    let advised = fix.split('`').nth(1).unwrap().split_once('=').unwrap();
    let mut reader = open(CONFLUENT, &db, &[&UPSERT[..], &[advised]].concat())
        .await
        .unwrap();
    assert_equal(reader.as_mut(), &events).await;
    assert_eq!(reader.rounded_columns("t"), []);
}

#[tokio::test]
async fn target_reader_compares_an_outdated_table_only_while_it_is_empty() {
    let renamed = SourceTable::with_columns([("code", Schema::required(Type::Int32))]).event("r", 1, &[]);
    let retyped = SourceTable::new([("v", Schema::optional(Type::String))]).event("r", 1, &["x".into()]);
    for db in servers().await {
        db.run("CREATE TABLE t (id int PRIMARY KEY, v int)").await;
        for event in [&renamed, &retyped].map(std::slice::from_ref) {
            let entries = [&UPSERT[..], &[EVOLVE]].concat();
            let mut reader = open(CONFLUENT, &db, &entries).await.unwrap();
            assert_eq!(expected(&mut *reader, event).await.len(), 1);
            assert_eq!(scanned(&mut *reader).await, Rows::new());

            db.run("INSERT INTO t VALUES (1, 1)").await;
            assert!(reader.fetch("t", &[]).await.is_err());
            let changes = open(CONFLUENT, &db, &entries).await.unwrap().changes(event).await;
            assert!(
                matches!(changes.as_deref(), Err(_) | Ok([TargetChange::Reject(_)])),
                "{changes:?}"
            );
            db.run("DELETE FROM t").await;
        }
    }
}

#[tokio::test]
async fn destination_is_the_same_at_another_address_but_not_in_another_database() {
    let probe = (sinks::plugin(CONFLUENT).config_def)().claim_probe().unwrap();
    let identify = async |url: &str| {
        probe([("connection.url", url)].into_iter().collect())
            .await
            .remove(0)
    };
    for (db, other) in servers().await.into_iter().zip(servers().await) {
        let alias = db
            .url()
            .replace("127.0.0.1", "localhost")
            .replace("jdbc:mysql:", "jdbc:mariadb:");
        let own = identify(&db.url()).await;
        assert_eq!(identify(&alias).await, own);
        assert_ne!(identify(&other.url()).await, own);
    }
}
