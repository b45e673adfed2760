//! Runs a sink task as the runtime would, and builds test records.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::data::logical;
use towpath_connect::error::Chain;
use towpath_connect::{
    ConfigMap, ConnectRecord, ErrorKind, Plugin, PluginFactory, Result, Schema, SchemaBuilder, SchemaRef,
    SinkConnector, SinkRecord, SinkTask, SinkTaskContext, Struct, TimestampType, Topic, Type, Value,
};

use crate::pipeline::DEADLINE;

pub(crate) const CONFLUENT: &str = "io.confluent.connect.jdbc.JdbcSinkConnector";
pub(crate) const AIVEN: &str = "io.aiven.connect.jdbc.JdbcSinkConnector";
pub(crate) const DEBEZIUM: &str = "io.debezium.connector.jdbc.JdbcSinkConnector";

pub(crate) const UPSERT: [(&str, &str); 3] = [
    ("insert.mode", "upsert"),
    ("pk.mode", "record_key"),
    ("delete.enabled", "true"),
];

pub(crate) fn plugin(class: &str) -> Plugin {
    let plugins = towpath_jdbc::plugins();
    plugins.into_iter().find(|plugin| plugin.class == class).unwrap()
}

pub(crate) fn connector(class: &str) -> Box<dyn SinkConnector> {
    match plugin(class).factory {
        PluginFactory::Sink(new) => new(),
        other => panic!("{class} is no sink: {other:?}"),
    }
}

pub(crate) struct Sink {
    pub(crate) task: Box<dyn SinkTask>,
    pub(crate) context: SinkTaskContext,
    /// The next offset of the records that [`Sink::rows`] makes.
    pub(crate) next: i64,
}

impl Sink {
    /// Starts a task that tolerates bad records.
    pub(crate) async fn start(url: &str, entries: &[(&str, &str)]) -> Self {
        Self::start_class(CONFLUENT, url, entries, true).await
    }

    pub(crate) async fn start_class(
        class: &str,
        url: &str,
        entries: &[(&str, &str)],
        tolerates: bool,
    ) -> Self {
        let mut config: ConfigMap = [
            ("connection.url", url),
            ("auto.create", "true"),
            ("auto.evolve", "true"),
        ]
        .into_iter()
        .collect();
        for (key, value) in entries {
            config.insert(*key, *value);
        }
        let context = SinkTaskContext::new("test", 0)
            .tolerating_errors(tolerates)
            .keeping_reports(tolerates);
        let mut task = connector(class).new_task();
        task.start(context.clone(), &config).await.unwrap();
        Self {
            task,
            context,
            next: 0,
        }
    }

    /// Retries `put` until it succeeds.
    pub(crate) async fn put(&mut self, records: &[SinkRecord]) {
        let end = Instant::now() + DEADLINE;
        while let Err(error) = self.task.put(records).await {
            let text = Chain(&error).to_string();
            assert!(
                error.kind() == ErrorKind::Retriable && Instant::now() < end,
                "{text}"
            );
        }
    }

    /// Calls `put` without records, as the runtime does when idle, until `look` finds something.
    pub(crate) async fn idle_until<T>(&mut self, look: impl Fn(&Self) -> Option<T>) -> T {
        let (end, mut polls) = (
            Instant::now() + DEADLINE,
            tokio::time::interval(Duration::from_millis(100)),
        );
        loop {
            polls.tick().await;
            self.put(&[]).await;
            if let Some(found) = look(self) {
                return found;
            }
            assert!(Instant::now() < end, "findings: {:?}", self.task.findings());
        }
    }

    pub(crate) async fn put_once(&mut self, records: &[SinkRecord]) -> Result<()> {
        self.task.put(records).await
    }

    /// Returns the offset and error of each record reported since the previous call.
    pub(crate) fn reported(&self) -> Vec<(i64, String)> {
        let reported = self.context.take_outgoing().reported;
        let place = |record: towpath_connect::report::ReportedRecord| {
            (record.record.place().offset, Chain(&record.error).to_string())
        };
        reported.into_iter().map(place).collect()
    }

    /// Builds records with an `{id}` struct key and values of this schema.
    pub(crate) fn rows(&mut self, topic: &str, schema: &SchemaRef, rows: &[Vec<Value>]) -> Vec<SinkRecord> {
        let topic: Topic = topic.into();
        let records = rows.iter().map(|values| {
            let value = Value::Struct(Struct::of(Arc::clone(schema), values.clone()).unwrap());
            let record = record(&topic, &values[0], Some(Arc::clone(schema)), value);
            self.next += 1;
            SinkRecord::new(record, 0, self.next - 1, TimestampType::CreateTime)
        });
        records.collect()
    }

    pub(crate) fn tombstones(&mut self, topic: &str, ids: &[i32]) -> Vec<SinkRecord> {
        let topic: Topic = topic.into();
        let records = ids.iter().map(|id| {
            self.next += 1;
            let record = record(&topic, &Value::Int32(*id), None, Value::Null);
            SinkRecord::new(record, 0, self.next - 1, TimestampType::CreateTime)
        });
        records.collect()
    }

    pub(crate) async fn stop(mut self) {
        self.task.stop().await;
    }
}

/// Builds the key struct `{id}`.
pub(crate) fn key(id: i32) -> Struct {
    let keys = SchemaBuilder::new_struct()
        .field("id", Schema::required(Type::Int32))
        .build()
        .unwrap();
    Struct::of(keys, vec![Value::Int32(id)]).unwrap()
}

fn record(topic: &Topic, id: &Value, schema: Option<SchemaRef>, value: Value) -> ConnectRecord {
    let mut record = ConnectRecord::of_value(Arc::clone(topic), schema, value);
    let id = id.as_integer().unwrap_or_default();
    let key = key(i32::try_from(id).unwrap());
    record.key_schema = Some(Arc::clone(key.schema()));
    record.key = Value::Struct(key);
    record
}

/// A schema with a required `id` and an optional `name`.
pub(crate) fn names() -> SchemaRef {
    SchemaBuilder::new_struct()
        .field("id", Schema::required(Type::Int32))
        .field("name", Schema::optional(Type::String))
        .build()
        .unwrap()
}

pub(crate) fn name(id: i32, name: &str) -> Vec<Value> {
    vec![Value::Int32(id), Value::from(name)]
}

/// A schema and values with one field of each type that `auto.create` supports.
pub(crate) fn everything() -> (SchemaRef, Vec<Value>) {
    let fields = [
        ("id", Schema::required(Type::Int32), Value::Int32(1)),
        ("i8", Schema::optional(Type::Int8), Value::Int8(-8)),
        ("i16", Schema::optional(Type::Int16), Value::Int16(-16)),
        ("i64", Schema::optional(Type::Int64), Value::Int64(i64::MIN)),
        ("f32", Schema::optional(Type::Float32), Value::Float32(1.5)),
        ("f64", Schema::optional(Type::Float64), Value::Float64(-0.1)),
        ("yes", Schema::optional(Type::Boolean), Value::Boolean(true)),
        (
            "text",
            Schema::optional(Type::String),
            Value::from("it's a \\ \"🦀\"\n"),
        ),
        (
            "bytes",
            Schema::optional(Type::Bytes),
            Value::Bytes(vec![0, 1, 0xff].into()),
        ),
        (
            "price",
            logical::decimal(2).optional().build().unwrap(),
            Value::Decimal("-1234567890123456789.05".parse().unwrap()),
        ),
        (
            "day",
            logical::date().optional().build().unwrap(),
            Value::Instant(19_782 * 86_400_000),
        ),
        (
            "clock",
            logical::time().optional().build().unwrap(),
            Value::Instant(86_399_123),
        ),
        (
            "at",
            logical::timestamp().optional().build().unwrap(),
            Value::Instant(1_709_251_198_123),
        ),
        ("gone", Schema::optional(Type::String), Value::Null),
    ];
    let mut builder = SchemaBuilder::new_struct();
    let mut values = Vec::new();
    for (name, schema, value) in fields {
        builder = builder.field(name, schema);
        values.push(value);
    }
    (builder.build().unwrap(), values)
}
