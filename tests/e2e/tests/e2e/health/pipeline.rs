//! A working pipeline of one connector: its configuration, its input, and the records that have arrived.

use std::cell::{OnceCell, RefCell};
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};
use towpath_testkit::topics::Topics;
use towpath_testkit::{Service, Services, process_tag, wait_until};

use super::steps::Step;
use super::systems::System;
use crate::cluster::Cluster;
use crate::file_connectors::append;
use crate::news_database::merge;

pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
/// A part of every password and record, which no verdict may show.
pub(super) const CONFIDENTIAL: &str = "confidential";
/// Above the number of every row.
const FIRST_WARM_UP_NUMBER: usize = 1000;

pub(super) struct Environment {
    pub(super) cluster: Cluster,
    pub(super) topics: Topics,
    /// The external systems.
    pub(super) servers: Services,
}

impl Environment {
    pub(super) async fn start(servers: Services, worker_lines: &str) -> Self {
        let kafka = Services::require(&[Service::Kafka]).await.unwrap();
        // Restores the default, which `Cluster` shortens.
        let lines = format!("offset.flush.interval.ms=60000\n{worker_lines}");
        Self {
            cluster: Cluster::start_with_lines(kafka.kafka_bootstrap(), lines).await,
            topics: kafka.topics(),
            servers,
        }
    }

    /// Moves a record through a connector of each kind. A server's first requests, such as the one that creates
    /// `__consumer_offsets`, can be so slow that a verdict correctly reports them.
    pub(super) async fn warm_up(&self, kinds: &[Kind]) {
        for (number, kind) in (FIRST_WARM_UP_NUMBER..).zip(kinds) {
            let pipeline = Box::pin(Pipeline::numbered(self, number, &kind.defaults())).await;
            pipeline.perform(&[Step::Write, Step::Arrives, Step::Stop]).await;
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    PostgresCdc,
    /// For a row that changes the whole server.
    PostgresCdcOnOwnServer,
    MySqlCdc,
    MariaDbCdc,
    JdbcSource,
    JdbcSink,
    SearchSink,
    HttpSink,
    S3Sink,
    FileSource,
    FileSink,
    Datagen,
    JavaSink,
}

/// A connector, with settings that are added to its minimal configuration.
pub(super) struct SetUp {
    kind: Kind,
    settings: &'static [(&'static str, &'static str)],
}

impl Kind {
    pub(super) const fn with(self, settings: &'static [(&'static str, &'static str)]) -> SetUp {
        SetUp { kind: self, settings }
    }

    pub(super) const fn defaults(self) -> SetUp {
        self.with(&[])
    }

    fn is_sink(self) -> bool {
        use Kind::{FileSink, HttpSink, JavaSink, JdbcSink, S3Sink, SearchSink};
        matches!(
            self,
            JdbcSink | SearchSink | HttpSink | S3Sink | FileSink | JavaSink
        )
    }
}

/// The name of a row's connector, topic, database and user. It hides the row's name, so that a verdict cannot contain
/// an expected text by accident.
pub(super) fn connector_name(row: &str) -> String {
    numbered_name(row_number(row))
}

fn numbered_name(number: usize) -> String {
    format!("h{}_{number}", process_tag())
}

pub(super) fn row_number(row: &str) -> usize {
    let mut names = super::TABLES.iter().flat_map(|table| table.names());
    names.position(|name| name == row).map_or(0, |index| index + 1)
}

pub(super) struct Pipeline<'e> {
    pub(super) environment: &'e Environment,
    pub(super) name: String,
    pub(super) kind: Kind,
    /// The topic that the connector reads or writes.
    pub(super) topic: String,
    pub(super) folder: PathBuf,
    pub(super) system: System,
    /// The JSON of the first verdict that named the fault.
    pub(super) fault_verdict: OnceCell<String>,
    /// The notes of the records that must arrive.
    written: RefCell<Vec<String>>,
}

impl<'e> Pipeline<'e> {
    pub(super) async fn create(environment: &'e Environment, row: &str, set_up: &SetUp) -> Self {
        Box::pin(Self::numbered(environment, row_number(row), set_up)).await
    }

    async fn numbered(environment: &'e Environment, number: usize, set_up: &SetUp) -> Self {
        let (name, kind) = (numbered_name(number), set_up.kind);
        let topic = match kind {
            Kind::PostgresCdc | Kind::PostgresCdcOnOwnServer => format!("{name}.public.orders"),
            Kind::MySqlCdc | Kind::MariaDbCdc => format!("{name}.{name}.orders"),
            _ => format!("{name}-orders"),
        };
        let pipeline = Self {
            environment,
            kind,
            topic,
            folder: environment.cluster.file(&name),
            system: Box::pin(System::start(&environment.servers, kind, &name)).await,
            fault_verdict: OnceCell::new(),
            written: RefCell::default(),
            name,
        };
        std::fs::create_dir_all(pipeline.folder.join("data")).unwrap();
        append(&pipeline.file(), "");
        environment
            .topics
            .create(&pipeline.topic, 1, "delete")
            .await
            .unwrap();
        let mut config = pipeline.config(number);
        for (key, value) in set_up.settings {
            config[*key] = json!(pipeline.expand(value));
        }
        environment.cluster.rest.create(&pipeline.name, config).await;
        pipeline
    }

    /// Replaces the placeholders that rows may use.
    pub(super) fn expand(&self, text: &str) -> String {
        text.replace("{name}", &self.name)
            .replace("{topic}", &self.topic)
            .replace("{folder}", self.folder.to_str().unwrap())
            .replace("{address}", &self.system.address())
    }

    fn file(&self) -> PathBuf {
        self.folder.join("data/orders.txt")
    }

    fn config(&self, number: usize) -> Value {
        let (name, topic, address) = (&self.name, &self.topic, self.system.address());
        let (host, port) = address.split_once(':').unwrap_or_default();
        let cdc = |class: &str, mut config: Value| {
            let login = json!({
                "connector.class": format!("io.debezium.connector.{class}"), "topic.prefix": name,
                "database.hostname": host, "database.port": port, "database.user": name,
                "database.password": CONFIDENTIAL,
            });
            merge(&mut config, login);
            config
        };
        let postgres = json!({
            "database.dbname": name, "slot.name": name, "publication.name": name, "table.include.list": "public.orders",
        });
        let binlog = json!({
            "database.server.id": (5400 + number).to_string(), "table.include.list": format!("{name}.orders"),
            "schema.history.internal.kafka.bootstrap.servers": self.environment.cluster.kafka,
            "schema.history.internal.kafka.topic": format!("{name}-history"),
        });
        let url = format!("jdbc:postgresql://{address}/{name}");
        let mut config = match self.kind {
            Kind::PostgresCdc | Kind::PostgresCdcOnOwnServer => cdc("postgresql.PostgresConnector", postgres),
            Kind::MySqlCdc => cdc("mysql.MySqlConnector", binlog),
            Kind::MariaDbCdc => cdc("mariadb.MariaDbConnector", binlog),
            Kind::JdbcSource => json!({
                "connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector", "connection.url": url,
                "connection.user": name, "connection.password": CONFIDENTIAL, "table.include.list": "orders",
                "mode": "incrementing", "incrementing.column.name": "id", "topic.prefix": format!("{name}-"),
            }),
            Kind::JdbcSink => json!({
                "connector.class": "io.confluent.connect.jdbc.JdbcSinkConnector", "connection.url": url,
                "connection.user": name, "connection.password": CONFIDENTIAL, "table.name.format": "orders",
                "insert.mode": "upsert", "pk.mode": "record_value", "pk.fields": "id",
            }),
            Kind::SearchSink => json!({
                "connector.class": "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector",
                "connection.url": format!("http://{address}"),
            }),
            Kind::HttpSink => json!({
                "connector.class": "io.confluent.connect.http.HttpSinkConnector",
                "http.api.url": format!("http://{address}/orders"), "request.body.format": "json",
            }),
            Kind::S3Sink => self.system.store_config(),
            Kind::FileSource => {
                json!({ "connector.class": "FileStreamSource", "file": self.file(), "topic": topic })
            }
            Kind::FileSink => json!({ "connector.class": "FileStreamSink", "file": self.file() }),
            Kind::Datagen => {
                json!({ "connector.class": "Datagen", "kafka.topic": topic, "quickstart": "orders" })
            }
            Kind::JavaSink => json!({ "connector.class": "towpath.tests.ProbeSink", "folder": self.folder }),
        };
        if self.kind.is_sink() {
            config["topics"] = json!(topic);
            config["key.converter"] = json!("org.apache.kafka.connect.storage.StringConverter");
        }
        config
    }

    /// Adds `count` records to the input. They must arrive eventually.
    pub(super) async fn write(&self, count: usize, padding: usize) {
        let first = self.written.borrow().len() + 1;
        let note = |id| (id, format!("{CONFIDENTIAL}-{id}-{}", "x".repeat(padding)));
        let records = Vec::from_iter((first..first + count).map(note));
        self.write_records(&records).await;
        // Last, because a repeated write can be cancelled.
        let notes = records.into_iter().map(|(_, note)| note);
        self.written.borrow_mut().extend(notes);
    }

    /// Adds records, given as their IDs and notes, to the input.
    pub(super) async fn write_records(&self, records: &[(usize, String)]) {
        match self.kind {
            Kind::Datagen => {}
            Kind::FileSource => {
                for (_, note) in records {
                    append(&self.file(), &format!("{note}\n"));
                }
            }
            kind if kind.is_sink() => {
                let fields =
                    json!([{ "field": "id", "type": "int32" }, { "field": "note", "type": "string" }]);
                let message = |(id, note): &(usize, String)| {
                    let value = json!({
                        "schema": { "type": "struct", "fields": fields }, "payload": { "id": id, "note": note },
                    });
                    (id.to_string(), Some(value.to_string()))
                };
                let messages = Vec::from_iter(records.iter().map(message));
                self.environment
                    .topics
                    .write(&self.topic, &messages)
                    .await
                    .unwrap();
            }
            _ => {
                for (id, note) in records {
                    let insert = format!("INSERT INTO orders (id, note) VALUES ({id}, '{note}')");
                    self.system.sql(&insert).await;
                }
            }
        }
    }

    pub(super) async fn produce(&self, key: usize, value: String) {
        let records = [(key.to_string(), Some(value))];
        self.environment
            .topics
            .write(&self.topic, &records)
            .await
            .unwrap();
    }

    /// Everything that the connector has delivered, as text.
    async fn output(&self) -> String {
        let read = |file: PathBuf| std::fs::read_to_string(file).unwrap_or_default();
        match self.kind {
            Kind::FileSink => read(self.file()),
            Kind::JavaSink => read(self.folder.join("events")),
            kind if kind.is_sink() => self.system.contents(&self.topic).await,
            _ => self
                .environment
                .topics
                .values(&self.topic)
                .await
                .unwrap()
                .concat(),
        }
    }

    pub(super) async fn missing_records(&self) -> Vec<String> {
        let output = self.output().await;
        let mut missing = self.written.borrow().clone();
        missing.retain(|note| !output.contains(note));
        missing
    }

    /// Waits until all written records have arrived, or until Datagen has generated another one.
    pub(super) async fn wait_for_records(&self) {
        let generated = async || self.environment.topics.end_offset(&self.topic).await.unwrap();
        let arrived = if self.kind == Kind::Datagen {
            let before = generated().await;
            wait_until("a generated record", TIMEOUT, || async {
                generated().await > before
            })
            .await
        } else {
            let nothing_is_missing = || async {
                let missing = self.missing_records().await;
                missing
                    .first()
                    .map_or(Ok(()), |note| Err(format!("{note:.20} is missing")))
            };
            wait_until("the records", TIMEOUT, nothing_is_missing).await
        };
        arrived.unwrap_or_else(|error| panic!("{error}"));
    }
}
