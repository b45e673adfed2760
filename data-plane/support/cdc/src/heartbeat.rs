//! The records of the heartbeat topic.

use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::{ConnectRecord, Result, Schema, SchemaBuilder, SchemaRef, Struct, Topic, Type, Value};

use crate::CommonSettings;

#[derive(Debug)]
pub struct Heartbeats {
    topic: Topic,
    key: Struct,
    value_schema: SchemaRef,
    interval: Duration,
    due_at: Instant,
}

impl Heartbeats {
    /// Returns `None` unless `heartbeat.interval.ms` is set.
    ///
    /// # Errors
    /// If a schema cannot be built.
    pub fn new(settings: &CommonSettings) -> Result<Option<Self>> {
        let naming = &settings.naming;
        let interval = settings.heartbeat_interval;
        if interval.is_zero() {
            return Ok(None);
        }

        let schema = |name, field, kind| {
            let name = naming
                .schemas
                .adjust(&format!("io.debezium.connector.common.{name}"));
            SchemaBuilder::new_struct()
                .name(name)
                .version(1)
                .field(field, Schema::required(kind))
                .build()
        };

        Ok(Some(Self {
            topic: naming.heartbeat_topic.clone(),
            key: Struct::of(
                schema("ServerNameKey", "serverName", Type::String)?,
                vec![naming.prefix.as_str().into()],
            )?,
            value_schema: schema("Heartbeat", "ts_ms", Type::Int64)?,
            interval,
            due_at: Instant::now() + interval,
        }))
    }

    pub fn due_at(&self) -> Instant {
        self.due_at
    }

    /// Returns a heartbeat, and schedules the next one.
    ///
    /// # Errors
    /// `Bug` if the value does not fit its schema.
    pub fn beat(&mut self) -> Result<ConnectRecord> {
        self.due_at = Instant::now() + self.interval;
        let value = Struct::of(
            self.value_schema.clone(),
            vec![Value::Int64(towpath_clock::now_ms())],
        )?;
        Ok(ConnectRecord {
            partition: Some(0),
            key_schema: Some(self.key.schema().clone()),
            key: Value::Struct(self.key.clone()),
            ..ConnectRecord::of_value(
                self.topic.clone(),
                Some(self.value_schema.clone()),
                Value::Struct(value),
            )
        })
    }
}
