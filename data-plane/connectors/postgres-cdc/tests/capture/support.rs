//! A database of its own for each test, and a driver for tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Value as Json, json};
use tokio::time::Instant;
use towpath_connect::metrics::SourceMetrics;
use towpath_connect::{
    ConfigMap, ConnectorError, ErrorKind, OffsetMap, OffsetReader, PluginFactory, Result, SourceConnector,
    SourceRecord, SourceTask, SourceTaskContext, Value,
};
use towpath_postgres_wire::{Connection, Lsn, Settings};
use towpath_testkit::{Service, Services};

pub(crate) const DEADLINE: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(20);

pub(crate) struct Database {
    pub(crate) services: Services,
    /// The name of the database and of its slot.
    pub(crate) name: String,
    pub(crate) config: ConfigMap,
    connection: Connection,
    /// The configuration for the `postgres` database on the original server.
    admin: ConfigMap,
}

/// Drops the database's slots. `DROP DATABASE` would wait for other tests' sessions, and block the creation of slots
/// meanwhile. Errors are ignored, because some tests stop their server.
impl Drop for Database {
    fn drop(&mut self) {
        let (name, settings) = (&self.name, Settings::from_config(&self.admin).unwrap());
        let remove = async {
            let mut connection = Connection::open(&settings).await?;
            let terminate =
                format!("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{name}'");
            // The server refuses to drop a slot that is active.
            while !connection.query(&terminate).await?.is_empty() {
                tokio::time::sleep(POLL).await;
            }
            let slots = format!("FROM pg_replication_slots WHERE database = '{name}'");
            connection
                .query(&format!("SELECT pg_drop_replication_slot(slot_name) {slots}"))
                .await
        };
        // The test's own runtime cannot be blocked on.
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build()
                    .unwrap();
                drop(runtime.block_on(async { tokio::time::timeout(Duration::from_secs(10), remove).await }));
            });
        });
    }
}

impl Database {
    pub(crate) async fn create(sql: &str) -> Self {
        Self::on(Services::require(&[Service::Postgres]).await.unwrap(), sql).await
    }

    pub(crate) async fn on(services: Services, sql: &str) -> Self {
        let server = services.postgres();
        Self::at(services, server, sql).await
    }

    pub(crate) async fn at(
        services: Services,
        server: towpath_testkit::services::Database,
        sql: &str,
    ) -> Self {
        let name = format!("cdc_{:016x}", rand::random::<u64>());
        let port = server.port.to_string();
        let mut config = ConfigMap::from_iter([
            ("database.hostname", server.host.as_str()),
            ("database.port", &port),
            ("database.user", "postgres"),
            ("database.password", &server.password),
            ("database.dbname", "postgres"),
            ("topic.prefix", "db"),
            ("slot.name", &name),
        ]);
        connect(&config)
            .await
            .query(&format!("CREATE DATABASE {name}"))
            .await
            .unwrap();
        let admin = config.clone();
        config.insert("database.dbname", &name);
        let connection = connect(&config).await;
        let mut database = Self {
            services,
            name,
            config,
            connection,
            admin,
        };
        database.sql(sql).await;
        database
    }

    /// Connects to the server that the configuration now names.
    pub(crate) async fn reconnect(&mut self) {
        self.connection = connect(&self.config).await;
    }

    pub(crate) fn set(&mut self, entries: &[(&str, &str)]) {
        for (key, value) in entries {
            self.config.insert(*key, *value);
        }
    }

    /// Runs statements as one transaction, and returns the first column of the rows.
    pub(crate) async fn sql(&mut self, sql: &str) -> Vec<String> {
        let rows = self.connection.query(sql).await.unwrap();
        rows.iter()
            .map(|row| row.text(0).unwrap_or_default().to_owned())
            .collect()
    }

    /// A column of the slot's row in `pg_replication_slots`.
    pub(crate) async fn slot(&mut self, column: &str) -> String {
        let sql = format!(
            "SELECT {column} FROM pg_replication_slots WHERE slot_name = '{}'",
            self.name
        );
        self.sql(&sql).await.pop().unwrap_or_default()
    }

    pub(crate) async fn confirmed(&mut self) -> Lsn {
        self.slot("confirmed_flush_lsn").await.parse().unwrap()
    }

    /// Waits until the server has noticed that the slot's reader is gone.
    pub(crate) async fn wait_for_release(&mut self) {
        let deadline = Instant::now() + DEADLINE;
        while self.slot("active").await == "t" {
            assert!(Instant::now() < deadline, "the slot is still in use");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    pub(crate) async fn drop_slot(&mut self) {
        self.wait_for_release().await;
        self.slot("pg_drop_replication_slot(slot_name)").await;
    }

    pub(crate) async fn start(&mut self, offset: Option<OffsetMap>) -> Task {
        self.try_start(offset).await.unwrap()
    }

    pub(crate) async fn try_start(&mut self, offset: Option<OffsetMap>) -> Result<Task> {
        self.wait_for_release().await;
        let task = self.start_without_waiting(offset).await?;
        // An open transaction of another test can delay the creation of the slot beyond the start.
        let deadline = Instant::now() + DEADLINE;
        while self.slot("confirmed_flush_lsn IS NULL").await == "t" {
            assert!(Instant::now() < deadline, "the slot was not created");
            tokio::time::sleep(POLL).await;
        }
        Ok(task)
    }

    pub(crate) async fn start_without_waiting(&mut self, offset: Option<OffsetMap>) -> Result<Task> {
        let mut task = connector().new_task();
        // Stored offsets are JSON.
        let stored = offset
            .as_ref()
            .map(|offset| serde_json::from_value(json!(offset)).unwrap());
        task.start(
            SourceTaskContext::new("cdc", 0, Arc::new(Stored(stored))),
            &self.config,
        )
        .await?;
        Ok(Task { task, offset })
    }

    /// Returns the task's records up to the changes that have been committed so far.
    pub(crate) async fn catch_up(&mut self, task: &mut Task) -> Vec<SourceRecord> {
        let end: Lsn = self.sql("SELECT pg_current_wal_flush_lsn()").await[0]
            .parse()
            .unwrap();
        let (mut records, deadline) = (Vec::new(), Instant::now() + DEADLINE);
        let is_done = |offset: &OffsetMap| offset.get("snapshot").is_none() && resume_position(offset) >= end;
        while !task.offset.as_ref().is_some_and(is_done) {
            assert!(
                Instant::now() < deadline,
                "the task is at {:?}, not at {end}",
                task.offset
            );
            records.extend(task.poll().await.unwrap());
        }
        records
    }

    /// Asserts that the last record of each key gives the rows of `t`, which has the integer columns `id` and `v`.
    pub(crate) async fn assert_folds_to_table(&mut self, records: &[SourceRecord]) {
        let mut folded = BTreeMap::new();
        for record in records {
            let id = to_json(&record.record.key)["id"].as_i64().unwrap();
            match &to_json(&record.record.value)["after"]["v"] {
                Json::Null => folded.remove(&id),
                value => folded.insert(id, format!("{id}={value}")),
            };
        }
        let rows = self.sql("SELECT id || '=' || v FROM t ORDER BY id").await;
        assert!(
            folded.values().eq(&rows),
            "{} folded rows differ from the table's {}",
            folded.len(),
            rows.len()
        );
    }
}

pub(crate) fn connector() -> Box<dyn SourceConnector> {
    match towpath_postgres_cdc::plugins()[0].factory {
        PluginFactory::Source(new) => new(),
        _ => panic!("the plugin is not a source"),
    }
}

pub(crate) async fn connect(config: &ConfigMap) -> Connection {
    Connection::open(&Settings::from_config(config).unwrap())
        .await
        .unwrap()
}

pub(crate) fn resume_position(offset: &OffsetMap) -> Lsn {
    Lsn(offset
        .get_long("lsn_commit")
        .or(offset.get_long("lsn"))
        .unwrap()
        .cast_unsigned())
}

struct Stored(Option<OffsetMap>);

#[async_trait]
impl OffsetReader for Stored {
    async fn offsets(&self, _partitions: &[OffsetMap]) -> Result<Vec<Option<OffsetMap>>> {
        Ok(vec![self.0.clone()])
    }
}

/// A running task. Dropping it is like killing its worker.
pub(crate) struct Task {
    task: Box<dyn SourceTask>,
    /// The offset after everything that has been polled.
    pub(crate) offset: Option<OffsetMap>,
}

impl Task {
    pub(crate) async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let records = self.task.poll(POLL).await?;
        if let Some((_, offset)) = self.task.take_offset() {
            self.offset = Some(offset);
        }
        Ok(records)
    }

    /// Polls until at least `count` records have arrived. Like the runtime, it polls again after a retriable error.
    pub(crate) async fn take(&mut self, count: usize) -> Vec<SourceRecord> {
        let (mut records, deadline) = (Vec::new(), Instant::now() + DEADLINE);
        while records.len() < count {
            assert!(
                Instant::now() < deadline,
                "only {} of {count} records arrived",
                records.len()
            );
            match self.poll().await {
                Ok(polled) => records.extend(polled),
                Err(error) if error.kind() == ErrorKind::Retriable => tokio::time::sleep(POLL).await,
                Err(error) => panic!("{error:?}"),
            }
        }
        records
    }

    /// Polls until an error occurs, and returns the records before it too.
    pub(crate) async fn until_error(&mut self) -> (Vec<SourceRecord>, ConnectorError) {
        let (mut records, deadline) = (Vec::new(), Instant::now() + DEADLINE);
        loop {
            assert!(Instant::now() < deadline, "no error occurred");
            match self.poll().await {
                Ok(polled) => records.extend(polled),
                Err(error) => return (records, error),
            }
        }
    }

    pub(crate) fn metrics(&self) -> Arc<dyn SourceMetrics> {
        self.task.metrics().unwrap()
    }

    /// Tells the task that an offset is durably stored.
    pub(crate) async fn commit(&mut self, offset: &OffsetMap) {
        let partition = Arc::new(OffsetMap::new().with("server", "db"));
        self.task.commit(&[(partition, offset.clone())]).await.unwrap();
    }

    pub(crate) async fn stop(mut self) {
        self.task.stop().await;
    }
}

/// The offset that the runtime would store if exactly these records were acknowledged.
pub(crate) fn offset_after(records: &[SourceRecord]) -> Option<OffsetMap> {
    records
        .iter()
        .rev()
        .find_map(|record| record.source_offset.clone())
}

pub(crate) fn to_json(value: &Value) -> Json {
    match value {
        Value::Null => Json::Null,
        Value::Boolean(flag) => json!(flag),
        Value::String(text) => json!(&**text),
        Value::Bytes(bytes) => json!(String::from_utf8_lossy(bytes)),
        Value::Array(elements) => elements.iter().map(to_json).collect(),
        Value::Struct(fields) => {
            let names = fields
                .schema()
                .fields()
                .iter()
                .map(|field| field.name.to_string());
            names.zip(fields.values().iter().map(to_json)).collect()
        }
        other => other
            .as_integer()
            .map_or_else(|| json!(format!("{other:?}")), Json::from),
    }
}

/// One line for each record: the last part of its topic, its operation or status, and its row or else its key.
pub(crate) fn lines(records: &[SourceRecord]) -> Vec<String> {
    let line = |SourceRecord { record, .. }: &SourceRecord| {
        let (topic, value) = (record.topic.rsplit('.').next().unwrap(), to_json(&record.value));
        if let Some(status) = value["status"].as_str() {
            return format!("{status} {}", value["event_count"]);
        }
        let content = [&value["after"], &value["message"]]
            .into_iter()
            .find(|content| !content.is_null());
        let content = content.cloned().unwrap_or_else(|| to_json(&record.key));
        format!(
            "{topic} {} {content}",
            value["op"].as_str().unwrap_or("tombstone")
        )
    };
    records.iter().map(line).collect()
}
