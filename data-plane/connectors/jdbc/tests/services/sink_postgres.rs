//! The sink on PostgreSQL.

use std::sync::Arc;

use towpath_connect::error::Chain;
use towpath_connect::{ErrorKind, Schema, SchemaBuilder, Struct, Type, Value};

use crate::databases::Postgres;
use crate::sinks::{Sink, everything, name, names};

const UPSERT: [(&str, &str); 2] = [("insert.mode", "upsert"), ("pk.mode", "record_key")];

#[tokio::test]
async fn auto_created_table_stores_every_type() {
    let db = Postgres::create().await;
    let (schema, values) = everything();
    let mut sink = Sink::start(&db.url(), &[]).await;
    let records = sink.rows("all-types", &schema, &[values]);
    sink.put(&records).await;
    assert_eq!(sink.reported(), []);
    let row = db
        .text("SELECT format('%s', t.*) FROM \"all-types\" t")
        .await
        .unwrap();
    assert_eq!(
        row,
        "(1,-8,-16,-9223372036854775808,1.5,-0.1,t,\"it's a \\\\ \"\"🦀\"\"\n\",\"\\\\x0001ff\",-1234567890123456789.05,\
         2024-02-29,23:59:59.123,\"2024-02-29 23:59:58.123\",)"
    );
    let types = db
        .text(
            "SELECT string_agg(format_type(atttypid, atttypmod), ',' ORDER BY attnum) FROM pg_attribute \
             WHERE attrelid = '\"all-types\"'::regclass AND attnum > 0",
        )
        .await
        .unwrap();
    assert_eq!(
        types,
        "integer,smallint,smallint,bigint,real,double precision,boolean,text,bytea,numeric,date,time without time zone,\
         timestamp without time zone,text"
    );
    sink.stop().await;
}

#[tokio::test]
async fn upsert_keeps_the_last_row_per_key_and_preserves_absent_columns() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id INT PRIMARY KEY, name TEXT, other TEXT DEFAULT 'kept')")
        .await;
    let mut sink = Sink::start(&db.url(), &UPSERT).await;
    let records = sink.rows("t", &names(), &[name(2, "a"), name(1, "b"), name(2, "c")]);
    sink.put(&records).await;
    db.run("UPDATE t SET other = 'by hand' WHERE id = 2").await;
    let records = sink.rows("t", &names(), &[name(2, "d")]);
    sink.put(&records).await;
    let rows = "SELECT string_agg(concat_ws(' ', id, name, other), ', ' ORDER BY id) FROM t";
    assert_eq!(db.text(rows).await.unwrap(), "1 b kept, 2 d by hand");
    sink.stop().await;
}

#[tokio::test]
async fn tombstones_delete_rows_in_record_order() {
    let db = Postgres::create().await;
    let mut entries = UPSERT.to_vec();
    entries.push(("delete.enabled", "true"));
    let mut sink = Sink::start(&db.url(), &entries).await;
    let mut records = sink.rows("t", &names(), &[name(1, "a"), name(2, "b"), name(3, "c")]);
    records.extend(sink.tombstones("t", &[1, 2]));
    records.extend(sink.rows("t", &names(), &[name(2, "again")]));
    records.extend(sink.tombstones("t", &[4]));
    sink.put(&records).await;
    let rows = "SELECT string_agg(concat_ws(' ', id, name), ', ' ORDER BY id) FROM t";
    assert_eq!(db.text(rows).await.unwrap(), "2 again, 3 c");
    assert_eq!(sink.reported(), []);
    sink.stop().await;
}

#[tokio::test]
async fn string_fields_are_cast_to_postgres_specific_column_types() {
    let db = Postgres::create().await;
    db.run(
        "CREATE TYPE mood AS ENUM ('sad', 'happy'); CREATE DOMAIN short AS VARCHAR(3); CREATE TABLE t \
         (id INT PRIMARY KEY, a JSONB, b UUID, c INET, d TIMESTAMPTZ, e mood, f short, g INT[], h INTERVAL)",
    )
    .await;
    let values = [
        ("a", r#"{"x": 1}"#),
        ("b", "9b2e4f0e-7c5a-4f8c-9a53-0c8b6b1f7a11"),
        ("c", "10.0.0.1"),
        ("d", "2024-02-29T12:00:00+01:00"),
        ("e", "happy"),
        ("f", "abc"),
        ("g", "{1,2}"),
        ("h", "3 days"),
    ];
    let mut schema = SchemaBuilder::new_struct().field("id", Schema::required(Type::Int32));
    let mut row = vec![Value::Int32(1)];
    for (column, value) in values {
        schema = schema.field(column, Schema::optional(Type::String));
        row.push(Value::from(value));
    }
    let schema = schema.build().unwrap();
    let mut sink = Sink::start(&db.url(), &UPSERT).await;
    let mut long = row.clone();
    long[0] = Value::Int32(2);
    long[6] = Value::from("abcd");
    let records = sink.rows("t", &schema, &[row, long]);
    sink.put(&records).await;
    let found = db
        .text("SELECT concat_ws('|', id, a->'x', b, c, d AT TIME ZONE 'UTC', e, f, g, h) FROM t")
        .await;
    let expected =
        "1|1|9b2e4f0e-7c5a-4f8c-9a53-0c8b6b1f7a11|10.0.0.1|2024-02-29 11:00:00|happy|abc|{1,2}|3 days";
    assert_eq!(found.unwrap(), expected);
    let reported = sink.reported();
    assert!(
        reported.len() == 1 && reported[0].0 == 1 && reported[0].1.contains("longer than its column allows"),
        "nothing is cut short: {reported:?}"
    );
    sink.stop().await;
}

#[tokio::test]
async fn bad_records_are_skipped_and_reported_without_their_values() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id INT PRIMARY KEY, name TEXT NOT NULL CHECK (name <> 'secret'))")
        .await;
    let mut sink = Sink::start(&db.url(), &UPSERT).await;
    let mut rows: Vec<_> = (0..500).map(|id| name(id, "fine")).collect();
    rows[77][1] = Value::Null;
    rows[400][1] = Value::from("secret");
    let records = sink.rows("t", &names(), &rows);
    sink.put(&records).await;
    assert_eq!(db.text("SELECT count(*)::text FROM t").await.unwrap(), "498");
    let reported = sink.reported();
    assert_eq!(
        reported.iter().map(|(offset, _)| *offset).collect::<Vec<_>>(),
        [77, 400]
    );
    for (part, (_, text)) in ["column \"name\": must not be null", "check \"t_name_check\""]
        .iter()
        .zip(&reported)
    {
        assert!(
            text.contains(part) && text.contains("table \"t\"") && !text.contains("secret"),
            "{text}"
        );
    }
    sink.stop().await;
}

#[tokio::test]
async fn untolerated_bad_record_fails_the_task_and_rolls_back_the_batch() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id INT, name TEXT NOT NULL)").await;
    let mut sink = Sink::start_class(crate::sinks::CONFLUENT, &db.url(), &[], false).await;
    let mut rows = vec![name(1, "a"), name(2, "b")];
    rows[1][1] = Value::Null;
    let records = sink.rows("t", &names(), &rows);
    let error = sink.put_once(&records).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Data);
    assert_eq!(db.text("SELECT count(*)::text FROM t").await.unwrap(), "0");
    sink.stop().await;
}

#[tokio::test]
async fn auto_evolve_adds_optional_fields_and_rejects_required_ones() {
    let db = Postgres::create().await;
    let mut sink = Sink::start(&db.url(), &[UPSERT[0], UPSERT[1], ("max.retries", "0")]).await;
    let mut records = sink.rows("t", &names(), &[name(1, "a")]);
    let wider = SchemaBuilder::new_struct()
        .field("id", Schema::required(Type::Int32))
        .field("name", Schema::optional(Type::String))
        .field("size", Schema::optional(Type::Int64))
        .build()
        .unwrap();
    records.extend(sink.rows(
        "t",
        &wider,
        &[vec![Value::Int32(2), Value::from("b"), Value::Int64(7)]],
    ));
    let required = SchemaBuilder::new_struct()
        .field("id", Schema::required(Type::Int32))
        .field("must", Schema::required(Type::Int64))
        .build()
        .unwrap();
    sink.put(&records).await;
    let rows = "SELECT string_agg(concat_ws(' ', id, name, size), ', ' ORDER BY id) FROM t";
    assert_eq!(db.text(rows).await.unwrap(), "1 a, 2 b 7");
    let records = sink.rows("t", &required, &[vec![Value::Int32(3), Value::Int64(7)]]);
    let error = sink.put_once(&records).await.unwrap_err();
    let text = Chain(&error).to_string();
    assert_eq!(error.kind(), ErrorKind::Config);
    assert!(
        text.contains("\"must\"") && text.contains("neither optional"),
        "{text}"
    );
    sink.stop().await;
}

#[tokio::test]
async fn debezium_envelopes_are_applied_without_an_unwrap_transform() {
    let db = Postgres::create().await;
    let time = SchemaBuilder::new(Type::Int64)
        .name("io.debezium.time.MicroTimestamp")
        .optional()
        .build()
        .unwrap();
    let row = SchemaBuilder::new_struct()
        .name("shop.orders.Value")
        .optional()
        .field("id", Schema::required(Type::Int32))
        .field("at", time)
        .build()
        .unwrap();
    let event = SchemaBuilder::new_struct()
        .name("shop.orders.Envelope")
        .field("before", Arc::clone(&row))
        .field("after", Arc::clone(&row))
        .field("op", Schema::required(Type::String))
        .build()
        .unwrap();
    let at = |id, micros| {
        Value::Struct(Struct::of(Arc::clone(&row), vec![Value::Int32(id), Value::Int64(micros)]).unwrap())
    };
    let mut entries = UPSERT.to_vec();
    entries.extend([("delete.enabled", "true"), ("table.name.format", "orders")]);
    let mut sink = Sink::start(&db.url(), &entries).await;
    let events = [
        (1, Value::Null, at(1, 1_000_001), "c"),
        (2, Value::Null, at(2, 5), "r"),
        (2, at(2, 5), at(2, 6), "u"),
        (1, at(1, 1), Value::Null, "d"),
    ];
    let rows: Vec<Vec<Value>> = events
        .iter()
        .map(|(_, before, after, op)| vec![before.clone(), after.clone(), Value::from(*op)])
        .collect();
    let mut records = sink.rows("shop.public.orders", &event, &rows);
    for (record, (id, ..)) in records.iter_mut().zip(&events) {
        let key = crate::sinks::key(*id);
        (record.record.key_schema, record.record.key) = (Some(Arc::clone(key.schema())), Value::Struct(key));
    }
    sink.put(&records).await;
    assert_eq!(sink.reported(), []);
    let rows = "SELECT string_agg(concat_ws(' ', id, at), ', ' ORDER BY id) FROM orders";
    assert_eq!(db.text(rows).await.unwrap(), "2 1970-01-01 00:00:00.000006");
    sink.stop().await;
}

#[tokio::test]
async fn rejected_rows_do_not_fill_the_lock_table() {
    let db = Postgres::create().await;
    db.run(
        "CREATE TABLE t (id int CHECK (id >= 50), name text, locks bigint); \
         CREATE FUNCTION count_locks() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN \
         NEW.locks := count(*) FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'transactionid'; \
         RETURN NEW; END$$; \
         CREATE TRIGGER locks BEFORE INSERT ON t FOR EACH ROW WHEN (NEW.id = 51) EXECUTE FUNCTION count_locks()",
    )
    .await;
    let mut sink = Sink::start(&db.url(), &[]).await;
    let rows: Vec<_> = (0..52).map(|id| name(id, "x")).collect();
    let records = sink.rows("t", &names(), &rows);
    sink.put_once(&records).await.unwrap();
    assert_eq!(sink.reported().len(), 50);
    // One lock for the transaction, and at most one for the current savepoint.
    let locks = db.text("SELECT locks::text FROM t WHERE id = 51").await.unwrap();
    assert!(locks.parse::<u32>().unwrap() <= 2, "{locks} locks");
    sink.stop().await;
}
