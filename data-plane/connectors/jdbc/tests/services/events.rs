//! Builds Debezium's change events for a source table, and runs sinks that apply them to the table `t`.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use towpath_connect::error::Chain;
use towpath_connect::{
    ConnectRecord, ErrorKind, Schema, SchemaBuilder, SchemaRef, SinkRecord, Struct, TimestampType,
    TopicPartition, Type, Value,
};

use crate::databases::{AnyDatabase, MariaDb, Postgres};
use crate::sinks::{CONFLUENT, Sink, UPSERT};

pub(crate) const EVOLVE: (&str, &str) = ("change.events.evolve", "true");
const OFFSETS: (&str, &str) = ("offsets.table", "offsets");
/// The settings of `kcctl replicate`, except for the table name.
pub(crate) const EXACT: [(&str, &str); 6] = [
    EVOLVE,
    ("change.events.single.source", "true"),
    ("change.events.source.types", "true"),
    ("change.events.reload", "true"),
    OFFSETS,
    ("consumer.override.auto.offset.reset", "earliest"),
];

static NEXT_OFFSET: AtomicI64 = AtomicI64::new(0);

/// One version of a source table.
#[derive(Clone)]
pub(crate) struct SourceTable {
    pub(crate) schema: &'static str,
    pub(crate) name: &'static str,
    pub(crate) connector: &'static str,
    pub(crate) topic: &'static str,
    pub(crate) partition: i32,
    /// The number of leading columns that form the key.
    pub(crate) key_length: usize,
    columns: Vec<(&'static str, SchemaRef)>,
}

impl SourceTable {
    /// The table `t`, with the key `id` followed by these columns.
    pub(crate) fn new(columns: impl IntoIterator<Item = (&'static str, SchemaRef)>) -> Self {
        let id = ("id", Schema::required(Type::Int32));
        Self::with_columns(std::iter::once(id).chain(columns))
    }

    /// The table `t`, whose key is the first column.
    pub(crate) fn with_columns(columns: impl IntoIterator<Item = (&'static str, SchemaRef)>) -> Self {
        Self {
            schema: "public",
            name: "t",
            connector: "postgresql",
            topic: "shop.public.t",
            partition: 0,
            key_length: 1,
            columns: columns.into_iter().collect(),
        }
    }

    /// Builds an event for the row with this `id` and these other values.
    pub(crate) fn event(&self, op: &str, id: i32, others: &[Value]) -> SinkRecord {
        self.row_event(op, &[&[Value::Int32(id)], others].concat())
    }

    pub(crate) fn row_event(&self, op: &str, values: &[Value]) -> SinkRecord {
        let (key_schema, key) = structure(
            "Key",
            &self.columns[..self.key_length],
            &values[..self.key_length],
        );
        let mut event = self.envelope(op, Some(values));
        (event.record.key_schema, event.record.key) = (Some(key_schema), key);
        event
    }

    pub(crate) fn truncation(&self) -> SinkRecord {
        self.envelope("t", None)
    }

    fn envelope(&self, op: &str, row: Option<&[Value]>) -> SinkRecord {
        let nulls = vec![Value::Null; self.columns.len()];
        let (row_schema, value) = structure("Value", &self.columns, row.unwrap_or(&nulls));
        let (before, after) = match op {
            "t" => (Value::Null, Value::Null),
            "d" => (value, Value::Null),
            _ => (Value::Null, value),
        };
        let text = Schema::required(Type::String);
        let (source_schema, source) = structure(
            &format!("io.debezium.connector.{}.Source", self.connector),
            &[
                ("schema", Arc::clone(&text)),
                ("table", Arc::clone(&text)),
                ("ts_ms", Schema::required(Type::Int64)),
            ],
            &[self.schema.into(), self.name.into(), Value::Int64(0)],
        );
        let fields = [
            ("before", Arc::clone(&row_schema)),
            ("after", row_schema),
            ("source", source_schema),
            ("op", text),
        ];
        let name = format!("shop.public.{}.Envelope", self.name);
        let (schema, value) = structure(&name, &fields, &[before, after, source, op.into()]);
        let record = ConnectRecord::of_value(self.topic.into(), Some(schema), value);
        let offset = NEXT_OFFSET.fetch_add(1, Ordering::Relaxed);
        SinkRecord::new(record, self.partition, offset, TimestampType::CreateTime)
    }
}

pub(crate) fn structure(name: &str, fields: &[(&str, SchemaRef)], values: &[Value]) -> (SchemaRef, Value) {
    let mut builder = SchemaBuilder::new_struct().name(name.to_owned()).optional();
    for (name, schema) in fields {
        builder = builder.field(*name, Arc::clone(schema));
    }
    let schema = builder.build().unwrap();
    let value = Struct::of(Arc::clone(&schema), values.to_vec()).unwrap();
    (schema, Value::Struct(value))
}

/// Starts a required schema of one of Debezium's types, such as `time.Date`.
pub(crate) fn semantic(kind: Type, name: &str) -> SchemaBuilder {
    SchemaBuilder::new(kind).name(format!("io.debezium.{name}"))
}

/// Builds an optional schema with the type that its column has in the source.
pub(crate) fn typed(schema: SchemaBuilder, declared: &str) -> SchemaRef {
    let schema = schema.parameter("__towpath.source.column.type", declared.to_owned());
    schema.optional().build().unwrap()
}

/// Returns a column's type as the catalog spells it, but without MariaDB's display width of an integer.
pub(crate) async fn column_type(db: &AnyDatabase, table: &str, column: &str) -> String {
    let sql = match db {
        AnyDatabase::Postgres(_) => format!(
            "SELECT format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = '{table}'::regclass \
             AND attname = '{column}'"
        ),
        _ => format!(
            "SELECT regexp_replace(column_type, 'int[(][0-9]+[)]', 'int') FROM information_schema.columns \
             WHERE table_schema = DATABASE() AND table_name = '{table}' AND column_name = '{column}'"
        ),
    };
    db.texts(&sql).await.concat()
}

/// The point (1.5, 2.5) in WGS 84.
pub(crate) fn point() -> (SchemaRef, Value) {
    let wkb = [
        &[1, 1, 0, 0, 0][..],
        &1.5_f64.to_le_bytes(),
        &2.5_f64.to_le_bytes(),
    ]
    .concat();
    let fields = [
        ("x", Type::Float64),
        ("y", Type::Float64),
        ("wkb", Type::Bytes),
        ("srid", Type::Int32),
    ];
    let values = [
        Value::Float64(1.5),
        Value::Float64(2.5),
        Value::Bytes(wkb.into()),
        Value::Int32(4326),
    ];
    let fields = fields.map(|(name, kind)| (name, Schema::required(kind)));
    structure("io.debezium.data.geometry.Point", &fields, &values)
}

pub(crate) fn decimal(text: &str) -> Value {
    Value::Decimal(text.parse().unwrap())
}

pub(crate) async fn servers() -> [AnyDatabase; 2] {
    [
        AnyDatabase::Postgres(Postgres::create().await),
        AnyDatabase::MariaDb(MariaDb::create().await),
    ]
}

/// Starts a sink with the manual's settings for change events. It neither retries nor tolerates errors.
pub(crate) async fn start(db: &AnyDatabase, entries: &[(&str, &str)]) -> Sink {
    let common = [("table.name.format", "t"), ("max.retries", "0")];
    let mut sink = Sink::start_class(
        CONFLUENT,
        &db.url(),
        &[&UPSERT[..], &common, entries].concat(),
        false,
    )
    .await;
    if entries.contains(&OFFSETS) {
        let partition = TopicPartition {
            topic: "shop.public.t".into(),
            partition: 0,
        };
        sink.task.open(&[partition]).await.unwrap();
    }
    sink
}

/// Returns the events with new offsets, as a source sends them again after a crash.
pub(crate) fn replayed(events: &[SinkRecord]) -> Vec<SinkRecord> {
    let repeat = |event: &SinkRecord| {
        let offset = NEXT_OFFSET.fetch_add(1, Ordering::Relaxed);
        SinkRecord::new(
            event.record.clone(),
            event.original_partition(),
            offset,
            TimestampType::CreateTime,
        )
    };
    events.iter().map(repeat).collect()
}

/// Asserts that the records fail the task with an error that contains all of `words`.
pub(crate) async fn assert_fails(sink: &mut Sink, records: &[SinkRecord], words: &[&str]) {
    let error = sink.put_once(records).await.unwrap_err();
    let text = Chain(&error).to_string();
    assert_ne!(error.kind(), ErrorKind::Retriable, "{text}");
    assert!(words.iter().all(|word| text.contains(word)), "{text}");
}

/// Returns the rows of `t` as text, without their nulls.
pub(crate) async fn rows(db: &AnyDatabase, columns: &str) -> Vec<String> {
    db.texts(&format!("SELECT concat_ws(' ', {columns}) FROM t ORDER BY 1"))
        .await
}
