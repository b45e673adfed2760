//! Starts the servers, and measures one system on one case.

use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use serde_json::Value;
use tempfile::TempDir;
use towpath_kafka::TopicWatcher;
use towpath_testkit::process::Usage;
use towpath_testkit::{Service, Services, wait_until};

use super::mysql::{self, MySql};
use super::postgres::Postgres;
use super::{Case, Database, Figures, Side, Table, latency};
use crate::java_process::CommandLine;
use crate::rest::Rest;
use crate::systems::Towpath;
use crate::{Outcome, java_plugins};

/// How often the topic's end offset is read.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often a task that makes no progress is checked for failure.
const FAILURE_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A run fails if it makes no progress for this long. PostgreSQL decodes a whole transaction before it sends any of it,
/// and Debezium can take minutes to read the definitions of 10,000 tables.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct Bench {
    /// `None` if MySQL is measured.
    postgres: Option<Postgres>,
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
    pub(super) async fn start(database: Database, with_java: bool) -> Outcome<Self> {
        let (server, plugin) = match database {
            Database::Postgres => (Service::Postgres, "debezium-postgres"),
            Database::Mysql => (Service::MySql, "debezium-mysql"),
        };
        let mut needed = vec![Service::Kafka, server];
        needed.extend(with_java.then_some(Service::Connect));
        let services = Services::private_mysql(&needed, mysql::OPTIONS).await?;

        if with_java {
            let folder = CommandLine::find(services.connect_url())?.plugin_path()?;
            java_plugins::link(&services, plugin, &folder).await?;
            services.restart(Service::Connect).await?;
        }

        let mut kafka = ClientConfig::new();
        kafka.set("bootstrap.servers", services.kafka_bootstrap());
        Ok(Self {
            postgres: match database {
                Database::Postgres => Some(Postgres::connect(services.postgres()).await?),
                Database::Mysql => None,
            },
            admin: kafka.create()?,
            kafka,
            folder: tempfile::tempdir()?,
            runs: 0,
            services,
        })
    }

    /// Does the work that all runs of a case share.
    pub(super) async fn prepare(&mut self, table: Table, empty_tables: u32) -> Outcome<()> {
        match &mut self.postgres {
            Some(postgres) => postgres.prepare(table).await,
            None if empty_tables > 0 => MySql(&self.services).create_tables(empty_tables).await,
            None => Ok(()),
        }
    }

    pub(super) async fn measure(&mut self, case: Case, side: Side, table: Table) -> Outcome<Figures> {
        self.prepare(table, 0).await?;
        self.runs += 1;
        let name = format!("bench_{}", self.runs);

        if let Some(postgres) = &self.postgres {
            if case == Case::Latency {
                postgres.truncate(table).await?;
            }
            if !case.is_snapshot() {
                postgres.create_slot(table, &name).await?;
            }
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

        if let Some(postgres) = &self.postgres {
            wait_until("the slot to be released", STALL_TIMEOUT, || {
                postgres.drop_slot(&run.name)
            })
            .await?;
        }
        Ok(figures)
    }

    async fn server(&self, run: &Run) -> Outcome<Figures> {
        let postgres = self
            .postgres
            .as_ref()
            .ok_or("only PostgreSQL is measured alone")?;
        let began = Instant::now();
        if run.case.is_snapshot() {
            postgres.discard_rows(run.table).await?;
        } else {
            postgres.discard_changes(run.table, &run.name).await?;
        }
        Ok(Figures {
            records_per_s: f64::from(run.table.rows) / began.elapsed().as_secs_f64(),
            ..Figures::default()
        })
    }

    /// Measures a connector from its creation, or its resumption, until its last record is in Kafka.
    async fn connector(&self, run: &Run, rest: &Rest, pid: u32) -> Outcome<Figures> {
        let schema = if self.postgres.is_some() {
            "public"
        } else {
            mysql::DATABASE
        };

        let topic = format!("{}.{schema}.{}", run.name, run.table.name);
        let new_topic = NewTopic::new(&topic, 1, TopicReplication::Fixed(1));
        for result in self
            .admin
            .create_topics([&new_topic], &AdminOptions::new())
            .await?
        {
            result.map_err(|(_, code)| code)?;
        }

        let earlier = match self.postgres {
            Some(_) => 0,
            None => self.fill_mysql(run, rest, &topic).await?,
        };

        let before = Usage::of(pid)?;
        let began = Instant::now();
        if earlier == 0 {
            rest.create(&run.name, &self.config(run)).await?;
        } else {
            rest.set_state(&run.name, "resume").await?;
        }

        let measured = if let (Case::Latency, Some(postgres)) = (run.case, &self.postgres) {
            latency::measure(postgres, run.table, &self.kafka, &topic).await
        } else {
            let count = earlier + u64::from(run.table.rows);
            self.await_records(run, rest, &topic, count).await.and_then(|()| {
                let rows = f64::from(run.table.rows);
                Ok(Figures {
                    records_per_s: rows / began.elapsed().as_secs_f64(),
                    records_per_cpu_s: Some(rows / (Usage::of(pid)?.cpu - before.cpu).as_secs_f64()),
                    seconds: Some(began.elapsed().as_secs_f64()),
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

    /// Writes the run's rows. Unless they are for a snapshot, the connector is created and stopped first, so that they
    /// are its backlog. Returns the number of records that it has already written.
    async fn fill_mysql(&self, run: &Run, rest: &Rest, topic: &str) -> Outcome<u64> {
        let mysql = MySql(&self.services);
        let mut earlier = 0;
        mysql.recreate(run.table.name).await?;

        if !run.case.is_snapshot() {
            rest.create(&run.name, &self.config(run)).await?;
            // The first row may be in the snapshot, so only the second shows that the stream has started.
            for id in [-1, 0] {
                earlier += 1;
                mysql.insert(run.table.name, id).await?;
                self.await_records(run, rest, topic, earlier).await?;
            }
            rest.stop(&run.name, STALL_TIMEOUT).await?;
        }

        mysql.fill(run.table).await?;
        Ok(earlier)
    }

    async fn await_records(&self, run: &Run, rest: &Rest, topic: &str, count: u64) -> Outcome<()> {
        let watcher = TopicWatcher::new(self.services.kafka_bootstrap(), topic);
        let mut records = 0;
        let mut progressed = Instant::now();
        let mut checked = Instant::now();
        while records < count {
            tokio::time::sleep(POLL_INTERVAL).await;
            let end = watcher.end_offset(Duration::from_secs(5)).await.unwrap_or(0);
            if end > records {
                records = end;
                progressed = Instant::now();
                checked = Instant::now();
            } else if checked.elapsed() > FAILURE_CHECK_INTERVAL {
                checked = Instant::now();
                if progressed.elapsed() > STALL_TIMEOUT || rest.failure(&run.name).await.is_some() {
                    return Err(format!("the connector stopped after {records} of {count} records").into());
                }
            }
        }
        Ok(())
    }

    fn config(&self, run: &Run) -> Value {
        let mut config = match &self.postgres {
            Some(postgres) => postgres.config(&run.name, run.table, run.case.is_snapshot()),
            None => MySql(&self.services).config(&run.name, run.table.name),
        };
        config["topic.prefix"] = run.name.as_str().into();
        for role in ["key", "value"] {
            config[format!("{role}.converter")] = "org.apache.kafka.connect.json.JsonConverter".into();
            config[format!("{role}.converter.schemas.enable")] = run.case.has_schemas().to_string().into();
        }
        if run.side == Side::Towpath {
            config["java.host"] = "none".into();
        }
        config
    }
}
