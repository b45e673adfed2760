//! Tests without a database. Expected values follow Debezium's documented behavior, or the manual where it differs.

mod columns;
mod envelopes;
mod naming;
mod parsers;
mod requests;
mod settings;
mod signal_topic;
mod snapshots;

use std::mem;
use std::sync::Arc;

use serde_json::Value as Json;
use towpath_connect::metrics::SourceMetrics;
use towpath_connect::{ConfigDef, ConfigMap, OffsetMap, Schema, SourceRecord, Type, Value};
use towpath_connector_kit::{ConnectorClass, SettingError, Values};

use crate::{
    Batch, Change, Column, CommonSettings, CommonState, Layout, Marker, Row, SourceBlock, Table, TableId,
};

#[derive(Clone, Copy)]
struct Class;

impl ConnectorClass for Class {
    fn keys(self) -> ConfigDef {
        crate::keys::define(ConfigDef::new(), crate::keys::Defaults::POSTGRES)
            // Each connector defines these itself.
            .read_as_null(|key| {
                matches!(
                    key,
                    "database.query.timeout.ms"
                        | "database.include.list"
                        | "database.exclude.list"
                        | "schema.include.list"
                        | "schema.exclude.list"
                )
            })
    }
}

/// Parses `key=value` entries that are separated by spaces.
fn config(entries: &str) -> ConfigMap {
    let mut config = ConfigMap::from_iter([("topic.prefix", "db")]);
    for entry in entries.split_whitespace() {
        let (key, value) = entry.split_once('=').unwrap();
        config.insert(key, value);
    }
    config
}

fn try_settings(entries: &str) -> Result<CommonSettings, SettingError> {
    CommonSettings::read(&Values::parse(Class, &config(entries)).unwrap(), "schema")
}

pub(crate) fn settings(entries: &str) -> CommonSettings {
    try_settings(entries).unwrap()
}

/// The warnings of a configuration, each as `warning KEY`, or as `error KEY` if it rejects a new connector.
fn warnings(entries: &str) -> Vec<String> {
    let warnings = Class.keys().warnings(&config(entries)).into_iter();
    warnings
        .map(|warning| {
            format!(
                "{} {}",
                if warning.is_blocking { "error" } else { "warning" },
                warning.key
            )
        })
        .collect()
}

fn id(name: &str) -> TableId {
    let (namespace, name) = name.split_once('.').unwrap();
    TableId {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    }
}

fn offset(json: &Json) -> OffsetMap {
    serde_json::from_str(&json.to_string()).unwrap()
}

/// `s.t (id int4 PRIMARY KEY, v varchar(40))`.
fn table() -> Table {
    let column = |name: &str, type_name: &str, schema, length| Column {
        name: name.to_owned(),
        schema: Some(schema),
        type_name: type_name.to_owned(),
        length: Some(length),
        scale: None,
        comment: None,
        is_character: type_name == "varchar",
    };
    Table {
        id: id("s.t"),
        columns: vec![
            column("id", "int4", Schema::required(Type::Int32), 10),
            column("v", "varchar", Schema::optional(Type::String), 40),
        ],
        key: vec![0],
    }
}

fn batch(size: usize) -> Batch {
    Batch::new(Arc::default(), size)
}

/// The capture of one table.
struct Fixture {
    state: CommonState,
    layout: Layout,
    source: SourceBlock,
    batch: Batch,
}

impl Fixture {
    fn new(entries: &str) -> Self {
        Self::with_table(entries, &table())
    }

    fn with_table(entries: &str, table: &Table) -> Self {
        let settings = settings(entries);
        let source = SourceBlock::new(&settings, "postgresql", &[]).unwrap();
        Self {
            state: CommonState::new(&settings, &source, "postgres").unwrap(),
            layout: Layout::new(table, &settings, source.schema()).unwrap(),
            source,
            batch: batch(100),
        }
    }

    fn row(&self, id: i32, v: impl Into<Value>) -> Row {
        self.layout.row(vec![Value::Int32(id), v.into()]).unwrap()
    }

    /// An update of the row `(1, 'a')`.
    fn update(&self, id: i32, v: &str) -> Change {
        Change::Update {
            before: Some(self.row(1, "a")),
            after: self.row(id, v),
        }
    }

    fn emit(&mut self, change: Change) -> Vec<SourceRecord> {
        let values = self
            .source
            .begin("shop".into(), 1_234_567, Marker::Streamed, Value::Null);
        let source = self.source.finish(values).unwrap();
        let emitter = &mut self.state.emitter;
        emitter
            .emit(&self.layout, change, source, &mut self.batch)
            .unwrap();
        self.take()
    }

    /// The records since the last call, including notifications.
    fn take(&mut self) -> Vec<SourceRecord> {
        self.state.end_read(Ok(()), false, 0, &mut self.batch).unwrap();
        mem::replace(&mut self.batch, batch(100)).into_records()
    }

    fn metric(&self, context: &str, name: &str) -> f64 {
        let mut mbeans = self.state.metrics.mbeans();
        mbeans.retain(|mbean| mbean.properties["context"] == context);
        let found = mbeans[0].attributes.iter().find(|(other, ..)| *other == name);
        found.unwrap().2
    }
}
