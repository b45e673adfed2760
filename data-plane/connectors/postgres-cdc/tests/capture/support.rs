//! A database of its own for each test.

use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::{
    ConfigMap, ConnectorError, ErrorKind, OffsetMap, PluginFactory, Result, SourceConnector, SourceRecord,
};
use towpath_postgres_wire::{Connection, Lsn, Settings};
pub(crate) use towpath_testkit::cdc::{DEADLINE, Task, lines, offset_after, to_json};
use towpath_testkit::cdc::{POLL, assert_folds_to, clean_up};
use towpath_testkit::{Service, Services};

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
/// meanwhile.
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
        clean_up(remove);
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

    /// Creates a role with the database's name that may only replicate, and lets the connector use it.
    pub(crate) async fn use_own_role(&mut self) {
        let (role, password) = (self.name.clone(), self.services.postgres().password);
        self.sql(&format!(
            "CREATE ROLE {role} LOGIN REPLICATION PASSWORD '{password}'"
        ))
        .await;
        self.set(&[("database.user", &role)]);
    }

    /// Connects to the server that the configuration now names.
    pub(crate) async fn reconnect(&mut self) {
        self.connection = connect(&self.config).await;
    }

    pub(crate) fn version(&self) -> u32 {
        self.connection.server_version()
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
        Task::start(connector().new_task(), &self.config, None, offset).await
    }

    /// Returns the task's records up to the changes that have been committed so far.
    pub(crate) async fn catch_up(&mut self, task: &mut Task) -> Vec<SourceRecord> {
        let end: Lsn = self.sql("SELECT pg_current_wal_flush_lsn()").await[0]
            .parse()
            .unwrap();
        task.stream_until(|offset| resume_position(offset) >= end).await
    }

    /// Asserts that the last record of each key gives the rows of `t`, which has the integer columns `id` and `v`.
    pub(crate) async fn assert_folds_to_table(&mut self, records: &[SourceRecord]) {
        let rows = self.sql("SELECT id || '=' || v FROM t ORDER BY id").await;
        assert_folds_to(records, &rows);
    }
}

pub(crate) fn connector() -> Box<dyn SourceConnector> {
    match towpath_postgres_cdc::plugins()[0].factory {
        PluginFactory::Source(new) => new(),
        _ => panic!("the plugin is not a source"),
    }
}

/// The messages of validation's warnings.
pub(crate) async fn warnings(config: &ConfigMap) -> String {
    let mut results = (towpath_postgres_cdc::plugins()[0].config_def)().validate(config);
    let warnings = connector().validate_with_warnings(config, &mut results).await;
    warnings.into_iter().map(|warning| warning.message).collect()
}

/// The SQL that a message advises, with one item for each alternative.
pub(crate) fn printed_sql(message: &str) -> Vec<&str> {
    let code = message.split('`').skip(1).step_by(2);
    code.filter(|code| code.ends_with(';')).collect()
}

/// Asserts that an error causes no automatic restart, and that it or one of its causes has these words.
#[track_caller]
pub(crate) fn assert_permanent(error: &ConnectorError, words: &str) {
    let text = Chain(error).to_string();
    assert!(
        error.kind() == ErrorKind::Config && text.contains(words),
        "{text}"
    );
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
