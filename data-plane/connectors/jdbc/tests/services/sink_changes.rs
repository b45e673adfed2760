//! Tests that writing a batch has the same result as applying its records one by one.

use std::sync::Arc;

use towpath_connect::{Schema, SchemaBuilder, Struct, Type, Value};

use crate::databases::{MariaDb, Postgres};
use crate::sinks::{Sink, UPSERT, name, names};

const POSTGRES_ROWS: &str = "SELECT string_agg(t::text, '' ORDER BY id) FROM t";
const MARIADB_ROWS: &str = "SELECT GROUP_CONCAT(id, ' ', name ORDER BY id) FROM t";

/// Puts these rows and then tombstones for these ids into `t`, as one batch. Returns how many were refused.
async fn put(mut sink: Sink, rows: &[(i32, &str)], deleted: &[i32]) -> usize {
    let rows: Vec<_> = rows.iter().map(|(id, text)| name(*id, text)).collect();
    let mut records = sink.rows("t", &names(), &rows);
    records.extend(sink.tombstones("t", deleted));
    sink.put(&records).await;
    sink.reported().len()
}

#[tokio::test]
async fn update_mode_keeps_the_last_value_of_a_key() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int PRIMARY KEY, name text); INSERT INTO t VALUES (1), (2)")
        .await;
    let sink = Sink::start(&db.url(), &[("insert.mode", "update"), ("pk.mode", "record_key")]).await;
    put(sink, &[(1, "a"), (2, "x"), (1, "b"), (1, "c")], &[]).await;
    assert_eq!(db.text(POSTGRES_ROWS).await.unwrap(), "(1,c)(2,x)");
}

#[tokio::test]
async fn delete_does_not_cascade_to_rows_reparented_earlier_in_the_batch() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int PRIMARY KEY, name int REFERENCES t ON DELETE CASCADE)")
        .await;
    db.run("INSERT INTO t VALUES (1, 1), (2, 1), (3, 2)").await;
    put(Sink::start(&db.url(), &UPSERT).await, &[(2, "2")], &[1]).await;
    assert_eq!(db.text(POSTGRES_ROWS).await.unwrap(), "(2,2)(3,2)");
}

#[tokio::test]
async fn delete_matches_its_row_regardless_of_key_field_order() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int, part int, name text, PRIMARY KEY (id, part))")
        .await;
    let mut sink = Sink::start(&db.url(), &UPSERT).await;
    let mut records = sink.rows("t", &names(), &[name(1, "deleted"), name(4, "kept")]);
    records.extend(sink.tombstones("t", &[1, 3]));
    let keys = [
        [("id", 1), ("part", 2)],
        [("id", 4), ("part", 3)],
        [("part", 2), ("id", 1)],
        [("part", 4), ("id", 3)],
    ];
    for (record, fields) in records.iter_mut().zip(keys) {
        let schema = SchemaBuilder::new_struct()
            .field(fields[0].0, Schema::required(Type::Int32))
            .field(fields[1].0, Schema::required(Type::Int32))
            .build()
            .unwrap();
        let values = fields.map(|(_, value)| Value::Int32(value)).to_vec();
        record.record.key = Value::Struct(Struct::of(Arc::clone(&schema), values).unwrap());
        record.record.key_schema = Some(schema);
    }
    sink.put(&records).await;
    assert_eq!(db.text(POSTGRES_ROWS).await.unwrap(), "(4,3,kept)");
}

#[tokio::test]
async fn a_key_that_is_too_large_for_its_column_deletes_nothing() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id smallint PRIMARY KEY, name text)")
        .await;
    let sink = Sink::start(&db.url(), &UPSERT).await;
    assert_eq!(put(sink, &[(1, "a"), (2, "b")], &[70_000, 2]).await, 0);
    assert_eq!(db.text(POSTGRES_ROWS).await.unwrap(), "(1,a)");
}

#[tokio::test]
async fn delete_accepts_a_larger_key_after_its_column_is_widened() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id smallint PRIMARY KEY, name text)")
        .await;
    let mut sink = Sink::start(&db.url(), &UPSERT).await;
    let mut records = sink.rows("t", &names(), &[name(1, "a")]);
    records.extend(sink.tombstones("t", &[2]));
    sink.put(&records).await;
    db.run("ALTER TABLE t ALTER id TYPE int; INSERT INTO t VALUES (70000)")
        .await;
    assert_eq!(put(sink, &[], &[70_000]).await, 0);
    assert_eq!(db.text(POSTGRES_ROWS).await.unwrap(), "(1,a)");
}

#[tokio::test]
async fn keys_differing_by_a_trailing_space_are_stored_as_separate_rows() {
    let db = MariaDb::create().await;
    let schema = SchemaBuilder::new_struct()
        .field("name", Schema::required(Type::String))
        .build()
        .unwrap();
    let keys = [("insert.mode", "upsert"), ("pk.mode", "record_value")];
    let mut sink = Sink::start(&db.url(), &keys).await;
    let records = sink.rows("t", &schema, &[vec!["a".into()], vec!["a ".into()]]);
    sink.put(&records).await;
    let names = "SELECT GROUP_CONCAT('[', name, ']' ORDER BY name) FROM t";
    assert_eq!(db.text(names).await.unwrap(), "[a],[a ]");
}

#[tokio::test]
async fn a_column_that_debezium_marks_as_unchanged_keeps_its_value() {
    let db = Postgres::create().await;
    let rows = [(1, "long"), (1, "__debezium_unavailable_value"), (2, "b")];
    put(Sink::start(&db.url(), &UPSERT).await, &rows, &[]).await;
    assert_eq!(db.text(POSTGRES_ROWS).await.unwrap(), "(1,long)(2,b)");
}

#[tokio::test]
async fn generated_column_is_not_written() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int PRIMARY KEY, name int GENERATED ALWAYS AS (id * 2) STORED)")
        .await;
    put(Sink::start(&db.url(), &UPSERT).await, &[(4, "0")], &[]).await;
    assert_eq!(db.text(POSTGRES_ROWS).await.unwrap(), "(4,8)");
}

#[tokio::test]
async fn offset_is_stored_even_if_the_offsets_table_has_no_row_for_it() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE o (connector text, topic text, partition int, next_offset bigint)")
        .await;
    put(
        Sink::start(&db.url(), &[("offsets.table", "o")]).await,
        &[(1, "a"), (2, "b")],
        &[],
    )
    .await;
    assert_eq!(db.text("SELECT next_offset::text FROM o").await.unwrap(), "2");
}

#[tokio::test]
async fn debezium_events_apply_truncates_nulls_and_infinite_timestamps() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int PRIMARY KEY, name text, at timestamptz); INSERT INTO t VALUES (9)")
        .await;
    db.run("CREATE TABLE child (parent int REFERENCES t)").await;
    let text = || SchemaBuilder::new(Type::String).optional();
    let row = SchemaBuilder::new_struct()
        .optional()
        .field("name", text().default_value(Value::from("new")).build().unwrap())
        .field(
            "at",
            text().name("io.debezium.time.ZonedTimestamp").build().unwrap(),
        )
        .build()
        .unwrap();
    let event = SchemaBuilder::new_struct()
        .name("t.Envelope")
        .field("op", Schema::required(Type::String))
        .field("after", Arc::clone(&row))
        .build()
        .unwrap();
    let after = Value::Struct(Struct::of(row, vec![Value::Null, "infinity".into()]).unwrap());
    let entries = [&UPSERT[..], &[("change.events.single.source", "true")]].concat();
    let mut sink = Sink::start(&db.url(), &entries).await;
    let mut records = sink.rows(
        "t",
        &event,
        &[vec!["t".into(), Value::Null], vec!["c".into(), after]],
    );
    (records[0].record.key_schema, records[0].record.key) = (None, Value::Null);
    sink.put(&records).await;
    assert_eq!(db.text(POSTGRES_ROWS).await.unwrap(), "(0,,infinity)");
}

/// Writes one row to `t` whose `name` field has the given Debezium type.
async fn put_typed(url: &str, kind: Type, type_name: &'static str, value: Value) {
    let schema = SchemaBuilder::new_struct()
        .field("id", Schema::required(Type::Int32))
        .field("name", SchemaBuilder::new(kind).name(type_name).build().unwrap())
        .build()
        .unwrap();
    let mut sink = Sink::start(url, &UPSERT).await;
    let records = sink.rows("t", &schema, &[vec![Value::Int32(1), value]]);
    sink.put(&records).await;
}

#[tokio::test]
async fn micro_duration_is_written_exactly_to_an_interval_column() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int PRIMARY KEY, name interval)").await;
    let micros = Value::Int64(-90_000_500_000);
    put_typed(&db.url(), Type::Int64, "io.debezium.time.MicroDuration", micros).await;
    assert_eq!(db.text(POSTGRES_ROWS).await.unwrap(), "(1,-25:00:00.5)");
}

#[tokio::test]
async fn bits_value_keeps_its_byte_order_in_a_mariadb_bit_column() {
    let db = MariaDb::create().await;
    db.run("CREATE TABLE t (id INT PRIMARY KEY, name BIT(16))").await;
    let one = Value::Bytes(vec![1, 0].into());
    put_typed(&db.url(), Type::Bytes, "io.debezium.data.Bits", one).await;
    assert_eq!(db.text("SELECT BIN(name) FROM t").await.unwrap(), "1");
}

#[tokio::test]
async fn bits_value_is_padded_to_the_length_of_a_postgres_bit_column() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int PRIMARY KEY, name bit(12))").await;
    let bits = Value::Bytes(vec![3, 2].into());
    put_typed(&db.url(), Type::Bytes, "io.debezium.data.Bits", bits).await;
    assert_eq!(db.text(POSTGRES_ROWS).await.unwrap(), "(1,001000000011)");
}

#[tokio::test]
async fn a_zoned_timestamp_may_have_a_year_of_five_digits() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int PRIMARY KEY, name timestamptz)")
        .await;
    let at = Value::from("+12024-07-01T08:00:00.000000Z");
    put_typed(&db.url(), Type::String, "io.debezium.time.ZonedTimestamp", at).await;
    let found = db.text("SELECT (name AT TIME ZONE 'UTC')::text FROM t").await;
    assert_eq!(found.unwrap(), "12024-07-01 08:00:00");
}

#[tokio::test]
async fn array_of_json_strings_is_written_to_a_jsonb_array_column() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int PRIMARY KEY, name jsonb[])").await;
    let texts = SchemaBuilder::array(Schema::required(Type::String));
    let schema = SchemaBuilder::new_struct()
        .field("id", Schema::required(Type::Int32))
        .field("name", texts.build().unwrap())
        .build()
        .unwrap();
    let mut sink = Sink::start(&db.url(), &UPSERT).await;
    let row = vec![Value::Int32(1), Value::Array(vec![r#"{"a": 7}"#.into()])];
    let records = sink.rows("t", &schema, &[row]);
    sink.put(&records).await;
    assert_eq!(db.text("SELECT name[1]->>'a' FROM t").await.unwrap(), "7");
}

#[tokio::test]
async fn a_unique_value_can_move_from_one_row_to_another() {
    let db = MariaDb::create().await;
    db.run("CREATE TABLE t (id INT PRIMARY KEY, name CHAR(1) UNIQUE); INSERT INTO t VALUES (2, 'b')")
        .await;
    put(Sink::start(&db.url(), &UPSERT).await, &[(2, "c"), (1, "b")], &[]).await;
    assert_eq!(db.text(MARIADB_ROWS).await.unwrap(), "1 b,2 c");
}

#[tokio::test]
async fn non_strict_sql_mode_neither_truncates_nor_coerces_strings() {
    let db = MariaDb::create().await;
    db.run("CREATE TABLE t (id CHAR(3) PRIMARY KEY, name CHAR(1)); INSERT INTO t VALUES ('7', 'a'), ('007', 'b')").await;
    let url = db.url() + "&sessionVariables=sql_mode=''";
    assert_eq!(
        put(Sink::start(&url, &UPSERT).await, &[(1, "long")], &[7]).await,
        1
    );
    assert_eq!(db.text(MARIADB_ROWS).await.unwrap(), "007 b");
}
