//! Starts the servers, and measures one system on one case.

use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use serde_json::{Value, json};
use tempfile::TempDir;
use towpath_kafka::TopicWatcher;
use towpath_testkit::process::Usage;
use towpath_testkit::{Service, Services, wait_until};

use super::database::{DATABASE, Database, Table};
use super::{Case, Figures, Side, latency};
use crate::java_process::CommandLine;
use crate::rest::Rest;
use crate::systems::Towpath;
use crate::{Outcome, java_plugins};

/// How often the topic's end offset is read.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often a task that makes no progress is checked for failure.
const FAILURE_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A run fails if it makes no progress for this long. The server decodes a whole transaction before it sends any of it.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Bench {
    pub(super) database: Database,
    kafka: ClientConfig,
    admin: AdminClient<DefaultClientContext>,
    folder: TempDir,
    runs: u32,
    services: Services,
}

/// One run. `name` is that of its connector, its slot and its topic prefix.
struct Run {
    case: Case,
    side: Side,
    table: Table,
    name: String,
}

impl Bench {
    pub(super) async fn start(with_java: bool) -> Outcome<Self> {
        let mut needed = vec![Service::Kafka, Service::Postgres];
        needed.extend(with_java.then_some(Service::Connect));
        let services = Services::private(&needed).await?;
        if with_java {
            java_plugins::install(&services, &CommandLine::find(services.connect_url())?).await?;
            services.restart(Service::Connect).await?;
        }
        let mut kafka = ClientConfig::new();
        kafka.set("bootstrap.servers", services.kafka_bootstrap());
        Ok(Self {
            database: Database::connect(services.postgres()).await?,
            admin: kafka.create()?,
            kafka,
            folder: tempfile::tempdir()?,
            runs: 0,
            services,
        })
    }

    pub(super) async fn measure(&mut self, case: Case, side: Side, table: Table) -> Outcome<Figures> {
        self.database.prepare(table).await?;
        self.runs += 1;
        let name = format!("bench_{}", self.runs);
        if case == Case::Latency {
            self.database.truncate(table).await?;
        }
        if !case.is_snapshot() {
            self.database.create_slot(table, &name).await?;
        }
        let run = Run {
            case,
            side,
            table,
            name,
        };
        let figures = match side {
            Side::Server => self.server(&run).await?,
            Side::KafkaConnect => {
                let url = self.services.connect_url();
                self.connector(&run, &Rest::new(url.to_owned()), CommandLine::find(url)?.pid)
                    .await?
            }
            Side::Towpath => {
                let towpath = Towpath::start(self.services.kafka_bootstrap(), self.folder.path(), "").await?;
                let figures = self.connector(&run, &towpath.rest, towpath.worker.id()).await?;
                towpath.stop().await?;
                figures
            }
        };
        wait_until("the slot to be released", STALL_TIMEOUT, || {
            self.database.drop_slot(&run.name)
        })
        .await?;
        Ok(figures)
    }

    async fn server(&self, run: &Run) -> Outcome<Figures> {
        let began = Instant::now();
        if run.case.is_snapshot() {
            self.database.discard_rows(run.table).await?;
        } else {
            self.database.discard_changes(run.table, &run.name).await?;
        }
        Ok(Figures {
            records_per_s: f64::from(run.table.rows) / began.elapsed().as_secs_f64(),
            ..Figures::default()
        })
    }

    /// Measures a connector from its creation until its last record is in Kafka.
    async fn connector(&self, run: &Run, rest: &Rest, pid: u32) -> Outcome<Figures> {
        let topic = format!("{}.public.{}", run.name, run.table.name);
        let new_topic = NewTopic::new(&topic, 1, TopicReplication::Fixed(1));
        for result in self
            .admin
            .create_topics([&new_topic], &AdminOptions::new())
            .await?
        {
            result.map_err(|(_, code)| code)?;
        }
        let (before, began) = (Usage::of(pid)?, Instant::now());
        rest.create(&run.name, &self.config(run)).await?;
        let measured = if run.case == Case::Latency {
            latency::measure(&self.database, run.table, &self.kafka, &topic).await
        } else {
            self.await_records(run, rest, &topic).await.and_then(|()| {
                let rows = f64::from(run.table.rows);
                Ok(Figures {
                    records_per_s: rows / began.elapsed().as_secs_f64(),
                    records_per_cpu_s: Some(rows / (Usage::of(pid)?.cpu - before.cpu).as_secs_f64()),
                    ..Figures::default()
                })
            })
        };
        if let Some(trace) = rest.failure(&run.name).await {
            return Err(format!("the task has failed: {trace}").into());
        }
        let peak_kb = u32::try_from(Usage::of(pid)?.peak_resident_bytes / 1000)?;
        rest.delete(&run.name).await?;
        self.admin.delete_topics(&[&topic], &AdminOptions::new()).await?;
        Ok(Figures {
            peak_rss_mb: Some(f64::from(peak_kb) / 1000.0),
            ..measured?
        })
    }

    async fn await_records(&self, run: &Run, rest: &Rest, topic: &str) -> Outcome<()> {
        let watcher = TopicWatcher::new(self.services.kafka_bootstrap(), topic);
        let (mut records, mut progressed, mut checked) = (0, Instant::now(), Instant::now());
        while records < u64::from(run.table.rows) {
            tokio::time::sleep(POLL_INTERVAL).await;
            let end = watcher.end_offset(Duration::from_secs(5)).await.unwrap_or(0);
            if end > records {
                (records, progressed, checked) = (end, Instant::now(), Instant::now());
            } else if checked.elapsed() > FAILURE_CHECK_INTERVAL {
                checked = Instant::now();
                if progressed.elapsed() > STALL_TIMEOUT || rest.failure(&run.name).await.is_some() {
                    return Err(format!(
                        "the connector stopped after {records} of {} records",
                        run.table.rows
                    )
                    .into());
                }
            }
        }
        Ok(())
    }

    fn config(&self, run: &Run) -> Value {
        let server = &self.database.server;
        let (converter, has_schemas) = (
            "org.apache.kafka.connect.json.JsonConverter",
            run.case.has_schemas().to_string(),
        );
        let mut config = json!({
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "database.hostname": server.host, "database.port": server.port.to_string(),
            "database.user": server.user, "database.password": server.password, "database.dbname": DATABASE,
            "plugin.name": "pgoutput", "slot.name": run.name, "topic.prefix": run.name,
            "table.include.list": format!("public.{}", run.table.name),
            "publication.name": run.table.name, "publication.autocreate.mode": "disabled",
            "snapshot.mode": if run.case.is_snapshot() { "initial" } else { "no_data" },
            "key.converter": converter, "key.converter.schemas.enable": has_schemas,
            "value.converter": converter, "value.converter.schemas.enable": has_schemas,
        });
        if run.side == Side::Towpath {
            config["java.host"] = "none".into();
        }
        config
    }
}
