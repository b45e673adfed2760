//! Debezium's notifications about the progress of snapshots.

use towpath_connect::{
    ConnectRecord, Map, Result, Schema, SchemaBuilder, SchemaRef, Struct, Topic, Type, Value,
};
use towpath_connector_kit::{SettingError, Values};

use crate::signals::channels;
use crate::{Batch, CommonSettings};

const RESOLVED: &str = "DATA_COLLECTIONS_RESOLVED";

#[derive(Clone, Debug)]
pub(crate) struct NotificationSettings {
    topic: Option<Topic>,
    logs: bool,
}

impl NotificationSettings {
    pub(crate) fn read<F>(values: &Values<'_, F>) -> Result<Self, SettingError> {
        const TOPIC: &str = "notification.sink.topic.name";
        let [sink, logs] = channels(
            values,
            "notification.enabled.channels",
            ["sink", "log"],
            "`sink` and `log`",
        )?;
        let topic = values.optional(TOPIC).filter(|_| sink);
        if sink && topic.is_none() {
            return Err(SettingError::new(
                TOPIC,
                "must be set, because `notification.enabled.channels` has `sink`",
            ));
        }
        Ok(Self {
            topic: topic.map(|name| name.to_owned().into()),
            logs,
        })
    }
}

/// How far an initial or blocking snapshot has read a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scan {
    Waiting,
    Started,
    /// The table has been read. Holds the number of rows.
    Completed(u64),
}

#[derive(Debug)]
pub struct Notifier {
    settings: NotificationSettings,
    connector_name: String,
    /// Whether the imitated release has the type `DATA_COLLECTIONS_RESOLVED`.
    reports_resolved: bool,
    key_schema: SchemaRef,
    value_schema: SchemaRef,
    /// The key and the value's fields of each record that has not been added to a batch.
    unsent: Vec<(Value, Vec<Value>)>,
    /// What has been reported about each table of the running snapshot.
    scans: Vec<Scan>,
}

impl Notifier {
    /// # Errors
    /// If a schema cannot be built.
    pub fn new(settings: &CommonSettings) -> Result<Self> {
        let text = || Schema::required(Type::String);
        let named = |name| {
            let schema = SchemaBuilder::new_struct().name(format!("io.debezium.connector.common.{name}"));
            schema.version(1).field("id", text())
        };

        Ok(Self {
            settings: settings.notifications.clone(),
            connector_name: settings.naming.prefix.clone(),
            reports_resolved: settings.modes.release.is_at_least(3, 7),
            key_schema: named("NotificationKey").build()?,
            value_schema: named("Notification")
                .field("type", text())
                .field("aggregate_type", text())
                .field(
                    "additional_data",
                    SchemaBuilder::map(text(), text()).optional().build()?,
                )
                .field("timestamp", Schema::required(Type::Int64))
                .build()?,
            unsent: Vec::new(),
            scans: Vec::new(),
        })
    }

    pub fn is_enabled(&self) -> bool {
        self.settings.logs || self.settings.topic.is_some()
    }

    /// Reports that an initial or blocking snapshot has `STARTED`, or is `COMPLETED`, `ABORTED` or `SKIPPED`.
    pub fn snapshot(&mut self, kind: &str) {
        self.scans.clear();
        self.send(None, "Initial Snapshot", kind, &[]);
    }

    /// Reports the tables of the initial or blocking snapshot whose state has changed since the last call.
    pub fn tables(&mut self, tables: &[(&str, Scan)]) {
        let names = || tables.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(",");
        if self.reports_resolved && self.scans.is_empty() && !tables.is_empty() {
            self.send(
                None,
                "Initial Snapshot",
                RESOLVED,
                &[("data_collections", &names())],
            );
        }

        self.scans.resize(tables.len(), Scan::Waiting);
        for (index, &(name, scan)) in tables.iter().enumerate() {
            let reported = std::mem::replace(&mut self.scans[index], scan);
            if reported == Scan::Waiting && scan > reported {
                let data = [
                    ("current_collection_in_progress", name),
                    ("data_collections", &names()),
                ];
                self.send(None, "Initial Snapshot", "IN_PROGRESS", &data);
            }
            if let Scan::Completed(rows) = scan
                && scan > reported
            {
                let data = [
                    ("scanned_collection", name),
                    ("data_collections", &names()),
                    ("total_rows_scanned", &rows.to_string()),
                    ("status", "SUCCEEDED"),
                ];
                self.send(None, "Initial Snapshot", "TABLE_SCAN_COMPLETED", &data);
            }
        }
    }

    /// Reports on the incremental snapshot that the signal `id` requested.
    pub fn incremental(&mut self, id: Option<&str>, kind: &str, data: &[(&str, &str)]) {
        self.send(id, "Incremental Snapshot", kind, data);
        if self.reports_resolved && kind == "STARTED" {
            self.send(id, "Incremental Snapshot", RESOLVED, data);
        }
    }

    fn send(&mut self, id: Option<&str>, aggregate: &str, kind: &str, data: &[(&str, &str)]) {
        if !self.is_enabled() {
            return;
        }
        let id = id.map_or_else(|| uuid::Uuid::new_v4().to_string(), str::to_owned);
        let mut data = data.to_vec();
        data.push(("connector_name", &self.connector_name));
        if self.settings.logs {
            tracing::info!(id, aggregate_type = aggregate, r#type = kind, additional_data = ?data, "notification");
        }
        if self.settings.topic.is_some() {
            let entries = data.into_iter().map(|(name, value)| (name.into(), value.into()));
            let id = Value::string(id);
            let now = Value::Int64(towpath_clock::now_ms());
            let data = Value::Map(Map::of_distinct(entries.collect()));
            self.unsent
                .push((id.clone(), vec![id, kind.into(), aggregate.into(), data, now]));
        }
    }

    /// Adds the records of the notifications since the last call.
    ///
    /// # Errors
    /// `Bug` if a value does not fit its schema.
    pub fn flush(&mut self, batch: &mut Batch) -> Result<()> {
        let Some(topic) = &self.settings.topic else {
            return Ok(());
        };
        for (id, fields) in self.unsent.drain(..) {
            let value = Value::Struct(Struct::of(self.value_schema.clone(), fields)?);
            batch.push(ConnectRecord {
                key_schema: Some(self.key_schema.clone()),
                key: Value::Struct(Struct::of(self.key_schema.clone(), vec![id])?),
                ..ConnectRecord::of_value(topic.clone(), Some(self.value_schema.clone()), value)
            });
        }
        Ok(())
    }
}
