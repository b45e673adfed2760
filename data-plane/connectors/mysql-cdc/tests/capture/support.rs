//! A database of its own for each test.

mod advice;
mod copies;
mod history;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;

use serde_json::{Value as Json, json};
use towpath_connect::{
    ConfigMap, ErrorKind, Finding, GapScope, OffsetMap, Plugin, PluginFactory, Result, SourceConnector,
    SourceRecord,
};
use towpath_mysql_wire::{Connection, Flavor, Settings};
pub(crate) use towpath_testkit::cdc::{DEADLINE, Task, lines, offset_after, to_json};
use towpath_testkit::cdc::{assert_folds_to, clean_up};
use towpath_testkit::services::Database as Address;
use towpath_testkit::{Service, Services};

pub(crate) use self::advice::advised_setting;
use self::history::History;

pub(crate) const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, v int)";

/// The servers that are installed. MySQL is optional.
pub(crate) async fn flavors() -> Vec<Flavor> {
    let mut flavors = vec![Flavor::MariaDb];
    flavors.extend(has_mysql().await.then_some(Flavor::MySql));
    flavors
}

pub(crate) async fn has_mysql() -> bool {
    let test = "change data capture from MySQL";
    Services::available(test, &[Service::MySql]).await.unwrap()
}

pub(crate) fn service(flavor: Flavor) -> Service {
    match flavor {
        Flavor::MySql => Service::MySql,
        Flavor::MariaDb => Service::MariaDb,
    }
}

/// A captured database. The uncaptured database `@_other` has the table `marks`.
pub(crate) struct Database {
    pub(crate) services: Arc<Services>,
    pub(crate) flavor: Flavor,
    pub(crate) name: String,
    /// The connector's configuration, with the user `cdc`.
    pub(crate) config: ConfigMap,
    pub(crate) history: History,
    /// Stands for the brokers of `history`, to which validation connects.
    _broker: TcpListener,
    connection: Connection,
    /// The settings of the user `root`.
    pub(crate) admin: Settings,
}

/// Drops both databases.
impl Drop for Database {
    fn drop(&mut self) {
        let (name, admin) = (&self.name, &self.admin);
        let remove = async {
            let mut connection = Connection::open(admin).await?;
            // An open transaction must not leave a waiting statement behind, which would block global locks.
            let statements = [
                "SET lock_wait_timeout = 1".to_owned(),
                format!("DROP DATABASE {name}"),
                format!("DROP DATABASE {name}_other"),
            ];
            connection.query_all(&statements).await
        };
        clean_up(remove);
    }
}

impl Database {
    /// Creates the database on the shared server, where the connector takes no lock.
    pub(crate) async fn create(flavor: Flavor, sql: &str) -> Self {
        let services = Services::require(&[service(flavor)]).await.unwrap();
        let mut database = Self::on(Arc::new(services), flavor, sql).await;
        database.set(&[("snapshot.locking.mode", "none")]);
        database
    }

    /// Creates the database on a server of its own, with additional command-line options.
    pub(crate) async fn private(flavor: Flavor, options: &str, sql: &str) -> Self {
        let services = Services::private_mysql(&[service(flavor)], options).await;
        Self::on(Arc::new(services.unwrap()), flavor, sql).await
    }

    pub(crate) async fn on(services: Arc<Services>, flavor: Flavor, sql: &str) -> Self {
        // The output of a failed test then shows which server it failed on.
        println!("testing with {flavor:?}");
        let server = match flavor {
            Flavor::MySql => services.mysql(),
            Flavor::MariaDb => services.mariadb(),
        };
        let name = format!("cdc_{:016x}", rand::random::<u64>());
        let server_id = rand::random_range(1000..u32::MAX / 4).to_string();
        let broker = TcpListener::bind("127.0.0.1:0").unwrap();
        let brokers = broker.local_addr().unwrap().to_string();
        let config = ConfigMap::from_iter([
            ("database.hostname", server.host.as_str()),
            ("database.port", &server.port.to_string()),
            ("database.user", "cdc"),
            ("database.password", &server.password),
            ("database.server.id", &server_id),
            ("database.include.list", &name),
            ("topic.prefix", "db"),
            ("include.schema.changes", "false"),
            // A backfill after DDL would add records at unpredictable places.
            ("auto.backfill", "false"),
            ("schema.history.internal.kafka.bootstrap.servers", &brokers),
            ("schema.history.internal.kafka.topic", "history"),
            (
                "schema.history.internal.store.only.captured.databases.ddl",
                "true",
            ),
        ]);
        let admin = root(&server);
        let mut database = Self {
            connection: Connection::open(&admin).await.unwrap(),
            history: History::default(),
            _broker: broker,
            services,
            flavor,
            name,
            config,
            admin,
        };
        let create = "CREATE DATABASE @; CREATE DATABASE @_other; CREATE TABLE @_other.marks (n int); USE @";
        database.sql(create).await;
        database.sql(sql).await;
        database
    }

    /// Opens another session as `root`, in the database.
    pub(crate) async fn connect(&self) -> Connection {
        let mut connection = Connection::open(&self.admin).await.unwrap();
        connection.query(&format!("USE {}", self.name)).await.unwrap();
        connection
    }

    pub(crate) async fn reconnect(&mut self) {
        self.connection = self.connect().await;
    }

    /// Directs the test's statements and later tasks to another server that has the database.
    pub(crate) async fn move_to(&mut self, server: &Address) {
        self.admin = root(server);
        self.config.insert("database.port", server.port.to_string());
        self.reconnect().await;
    }

    /// Sets keys of the configuration. `@` in a value stands for the database's name.
    pub(crate) fn set(&mut self, entries: &[(&str, &str)]) {
        for (key, value) in entries {
            self.config.insert(*key, value.replace('@', &self.name));
        }
    }

    /// Runs statements that are separated by `; `, and returns the first column of the last one's rows. `@` stands for
    /// the database's name, except in `@@` and `'@'`.
    pub(crate) async fn sql(&mut self, sql: &str) -> Vec<String> {
        let keep_quoted = |part: &str| {
            let parts: Vec<_> = part
                .split("'@'")
                .map(|part| part.replace('@', &self.name))
                .collect();
            parts.join("'@'")
        };
        let sql = sql.split("@@").map(keep_quoted).collect::<Vec<_>>().join("@@");
        let mut rows = Vec::new();
        for statement in sql.split("; ").filter(|statement| !statement.is_empty()) {
            let result = self.connection.query(statement).await;
            rows = result.unwrap_or_else(|error| panic!("{statement}: {error}"));
        }
        rows.iter()
            .map(|row| row.text(0).unwrap_or_default().to_owned())
            .collect()
    }

    /// The file and position of the end of the binary log.
    pub(crate) async fn log_end(&mut self) -> (String, u64) {
        let end = self.connection.log_position().await.unwrap().unwrap();
        (end.file, end.position)
    }

    /// Whether the server has logged an event of this type after a position.
    pub(crate) async fn has_event(&mut self, file: &str, position: u64, kind: &str) -> bool {
        let sql = format!("SHOW BINLOG EVENTS IN '{file}' FROM {position}");
        let events = self.connection.query(&sql).await.unwrap();
        events.iter().any(|event| event.text(2) == Some(kind))
    }

    pub(crate) async fn start(&mut self, offset: Option<OffsetMap>) -> Task {
        self.try_start(offset).await.unwrap()
    }

    pub(crate) async fn try_start(&mut self, offset: Option<OffsetMap>) -> Result<Task> {
        Task::start(
            connector(self.flavor).new_task(),
            &self.config,
            Some(Arc::new(self.history.clone())),
            offset,
        )
        .await
    }

    /// Starts a task without an offset, and discards its records until it streams.
    pub(crate) async fn start_streaming(&mut self) -> Task {
        let mut task = self.start(None).await;
        self.catch_up(&mut task).await;
        task
    }

    /// Stops the task, changes the configuration, and starts another task at its offset.
    pub(crate) async fn restart(&mut self, task: Task, entries: &[(&str, &str)]) -> Task {
        let offset = task.offset.clone();
        task.stop().await;
        self.set(entries);
        self.start(offset).await
    }

    /// Asserts that the records after the statements are the rows of `t`, each with a key of its own or with none.
    pub(crate) async fn assert_inserts(&mut self, task: &mut Task, sql: &str) {
        self.sql(sql).await;
        let records = self.catch_up(task).await;
        let mut copy = BTreeMap::new();
        for (number, SourceRecord { record, .. }) in records.iter().enumerate() {
            let key = to_json(&record.key);
            let key = if key.is_null() { json!(number) } else { key };
            copy.insert(key.to_string(), to_json(&record.value)["after"].clone());
        }
        let columns = self.sql("SHOW COLUMNS FROM t").await;
        let text = |row: &Json, name: &String| {
            row[name]
                .as_str()
                .map_or_else(|| row[name].to_string(), str::to_owned)
        };
        let line = |row: &Json| Vec::from_iter(columns.iter().map(|name| text(row, name))).join("|");
        let mut copied: Vec<_> = copy.values().map(line).collect();
        let cells = Vec::from_iter(
            columns
                .iter()
                .map(|name| format!("ifnull(CONVERT({name} USING utf8mb4), 'null')")),
        );
        let mut rows = self
            .sql(&format!("SELECT concat_ws('|', {}) FROM t", cells.join(", ")))
            .await;
        copied.sort();
        rows.sort();
        assert!(!rows.is_empty());
        assert_eq!(copied, rows, "{sql}");
    }

    /// Returns the message of the error that fails a task, when it starts or later. No record may precede it.
    pub(crate) async fn failure(&mut self, offset: Option<OffsetMap>) -> String {
        let error = match self.try_start(offset).await {
            Ok(mut task) => {
                let (records, error) = task.until_error().await;
                assert_eq!(lines(&records), [""; 0], "{error}");
                error
            }
            Err(error) => error,
        };
        assert_ne!(error.kind(), ErrorKind::Retriable, "{error}");
        with_causes(&error)
    }

    /// Returns the task's records up to the changes that have been committed so far.
    pub(crate) async fn catch_up(&mut self, task: &mut Task) -> Vec<SourceRecord> {
        let end = self.log_end().await;
        // The log may end with events that belong to no transaction, and so move no offset.
        self.sql("INSERT INTO @_other.marks VALUES (0)").await;
        task.stream_until(|offset| resume_position(offset) >= end).await
    }

    /// Runs statements, and returns the [`lines`] of the records that follow.
    pub(crate) async fn changes(&mut self, task: &mut Task, sql: &str) -> Vec<String> {
        self.sql(sql).await;
        lines(&self.catch_up(task).await)
    }

    /// Asserts that the last record of each key gives the rows of `t`, which has the integer columns `id` and `v`.
    pub(crate) async fn assert_folds_to_table(&mut self, records: &[SourceRecord]) {
        let rows = self.sql("SELECT concat(id, '=', v) FROM t ORDER BY id").await;
        assert_folds_to(records, &rows);
    }
}

pub(crate) fn root(server: &Address) -> Settings {
    let config = ConfigMap::from_iter([
        ("database.hostname", server.host.as_str()),
        ("database.port", &server.port.to_string()),
        ("database.user", "root"),
    ]);
    Settings::from_config(&config).unwrap()
}

pub(crate) fn plugin(flavor: Flavor) -> Plugin {
    let name = match flavor {
        Flavor::MySql => ".MySqlConnector",
        Flavor::MariaDb => ".MariaDbConnector",
    };
    let mut plugins = towpath_mysql_cdc::plugins().into_iter();
    plugins.find(|plugin| plugin.class.ends_with(name)).unwrap()
}

pub(crate) fn connector(flavor: Flavor) -> Box<dyn SourceConnector> {
    match plugin(flavor).factory {
        PluginFactory::Source(new) => new(),
        _ => panic!("the plugin is not a source"),
    }
}

/// The messages of an error and its sources.
pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    let messages = std::iter::successors(Some(error), |error| error.source()).map(ToString::to_string);
    messages.collect::<Vec<_>>().join(": ")
}

/// The occurrence of each gap with this cause, by the table's own name. A gap of the connector has an empty name.
pub(crate) fn gaps(findings: &[Finding], cause: &str) -> BTreeMap<String, String> {
    let lists = findings
        .iter()
        .filter_map(|finding| finding.gaps.clone())
        .filter(|gaps| gaps.cause == cause);
    lists
        .flat_map(|gaps| gaps.items)
        .map(|gap| match gap.scope {
            GapScope::Table(name) => (name.split_once('.').unwrap().1.to_owned(), gap.occurrence),
            _ => (String::new(), gap.occurrence),
        })
        .collect()
}

pub(crate) fn resume_position(offset: &OffsetMap) -> (String, u64) {
    let offset = json!(offset);
    (
        offset["file"].as_str().unwrap().to_owned(),
        offset["pos"].as_u64().unwrap(),
    )
}
