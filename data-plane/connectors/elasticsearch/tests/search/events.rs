//! Tests for `change.events.unwrap`, on Elasticsearch and OpenSearch, and the change events that they write.

mod documents;
mod indexes;
mod interruptions;
mod truncations;
mod verification;

use serde_json::{Value as Json, json};
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, Schema, SchemaBuilder, SchemaRef, SinkRecord, Struct, Type, Value};

use crate::harness::{Search, Sink, record};

const RELOAD: (&str, &str) = ("change.events.reload", "true");
const SINGLE_SOURCE: (&str, &str) = ("change.events.single.source", "true");
const UNCHANGED: &str = "__debezium_unavailable_value";

/// One version of a source table. Its first columns are the key.
#[derive(Clone)]
struct Table {
    topic: String,
    prefix: &'static str,
    name: String,
    key: SchemaRef,
    row: SchemaRef,
    envelope: SchemaRef,
}

impl Table {
    /// A table with the name of the test's topic and index.
    fn new(search: &Search, key_columns: usize, columns: &[(&str, SchemaRef)]) -> Self {
        let structure = |columns: &[(&str, SchemaRef)]| {
            let add = |builder: SchemaBuilder, (name, schema): &(&str, SchemaRef)| {
                builder.field(*name, schema.clone())
            };
            columns.iter().fold(SchemaBuilder::new_struct().optional(), add)
        };
        let row = structure(columns).build().unwrap();
        let source = structure(&["name", "db", "table", "snapshot"].map(|name| (name, text())));
        let envelope = structure(&[
            ("before", row.clone()),
            ("after", row.clone()),
            ("source", source.build().unwrap()),
            ("op", text()),
        ]);
        Self {
            topic: search.index.clone(),
            prefix: "prod",
            name: search.index.clone(),
            key: structure(&columns[..key_columns]).build().unwrap(),
            row,
            envelope: envelope.name("shop.Envelope").build().unwrap(),
        }
    }

    /// A table with the key `id` and one more column, `v`.
    fn with_value(search: &Search, value: SchemaRef) -> Self {
        Self::new(search, 1, &[("id", integer()), ("v", value)])
    }

    /// `op` is Debezium's code. `r` is a row of an initial snapshot.
    fn event(&self, op: &str, values: &[Value]) -> SinkRecord {
        let structure = |schema: &SchemaRef| match values.get(..schema.fields().len()) {
            Some(values) => Value::Struct(Struct::of(schema.clone(), values.to_vec()).unwrap()),
            None => Value::Null,
        };
        let snapshot = if op == "r" { "true" } else { "false" };
        let source = vec![
            self.prefix.into(),
            "shop".into(),
            self.name.as_str().into(),
            snapshot.into(),
        ];
        let source = Struct::of(self.envelope.field("source").unwrap().schema.clone(), source).unwrap();
        let mut fields = vec![Value::Null, Value::Null, Value::Struct(source), op.into()];
        fields[usize::from(op != "d")] = structure(&self.row);
        let value = Value::Struct(Struct::of(self.envelope.clone(), fields).unwrap());
        let mut event = record(&self.topic, 0, structure(&self.key), value);
        event.record.key_schema = (op != "t").then(|| self.key.clone());
        event.record.value_schema = Some(self.envelope.clone());
        event
    }

    fn write(&self, id: i32, value: Value) -> SinkRecord {
        self.event("u", &[Value::Int32(id), value])
    }

    fn delete(&self, id: i32) -> SinkRecord {
        self.event("d", &[Value::Int32(id), Value::Null])
    }

    fn tombstone(&self, id: i32) -> SinkRecord {
        let mut tombstone = self.delete(id);
        (tombstone.record.value, tombstone.record.value_schema) = (Value::Null, None);
        tombstone
    }

    fn truncation(&self) -> SinkRecord {
        self.event("t", &[])
    }
}

fn integer() -> SchemaRef {
    Schema::optional(Type::Int32)
}

fn text() -> SchemaRef {
    Schema::optional(Type::String)
}

/// A logical type such as `time.Date`.
fn debezium(kind: Type, name: &str) -> SchemaRef {
    let builder = SchemaBuilder::new(kind).name(format!("io.debezium.{name}"));
    builder.optional().build().unwrap()
}

fn decimal(scale: i32) -> SchemaRef {
    let builder = towpath_connect::data::logical::decimal(scale);
    builder.optional().build().unwrap()
}

fn number(text: &str) -> Value {
    Value::Decimal(text.parse().unwrap())
}

/// Numbers the events in one partition.
fn log(partition: i32, events: impl IntoIterator<Item = SinkRecord>) -> Vec<SinkRecord> {
    let place = |(offset, event): (i64, SinkRecord)| {
        let timestamp_type = event.timestamp_type();
        SinkRecord::new(event.record, partition, offset, timestamp_type)
    };
    (0..).zip(events).map(place).collect()
}

fn config(search: &Search, more: &[(&str, &str)]) -> ConfigMap {
    let keys = [("schema.ignore", "false"), ("change.events.unwrap", "true")];
    search.config(&[&keys, more].concat())
}

/// Applies the events in a new task, as after a restart.
async fn apply(search: &Search, more: &[(&str, &str)], events: &[SinkRecord]) {
    let mut sink = Sink::start(&config(search, more)).await;
    sink.put(events).await.unwrap();
    sink.finish().await.unwrap();
    assert_eq!(sink.reported(), []);
}

/// Has the connector `search` copy one row of the table `shop.INDEX`.
pub(crate) async fn copy_row(search: &Search, id: i32) {
    apply(
        search,
        &[RELOAD],
        &[Table::with_value(search, text()).write(id, Value::Null)],
    )
    .await;
}

/// Builds an update that sets the column `at` of row 1.
pub(crate) fn update(search: &Search, at: i32) -> SinkRecord {
    Table::new(search, 1, &[("id", integer()), ("at", integer())]).write(1, Value::Int32(at))
}

/// Applies the events in a new task, and checks the parts of the error that fails it.
async fn assert_fails(search: &Search, more: &[(&str, &str)], events: &[SinkRecord], parts: &[&str]) {
    let mut sink = Sink::start(&config(search, more)).await;
    let error = Chain(&sink.put_fails(events).await).to_string();
    assert!(parts.iter().all(|part| error.contains(part)), "{error}");
}

/// All documents, as an object of their IDs.
async fn documents(search: &Search) -> Json {
    let hits = search.hits(json!({ "match_all": {} })).await.into_iter();
    Json::Object(hits.collect())
}

/// The sorted IDs of the documents that match.
async fn matches(search: &Search, query: Json) -> Vec<String> {
    search.hits(query).await.into_iter().map(|(id, _)| id).collect()
}

async fn definition(search: &Search) -> Json {
    search.get(&format!("/{}", search.index)).await[&search.index].clone()
}

async fn create_index(search: &Search, definition: Json) {
    let answer = search
        .request("PUT", &format!("/{}", search.index), Some(definition))
        .await;
    assert_eq!(answer["acknowledged"], true, "{answer}");
}
