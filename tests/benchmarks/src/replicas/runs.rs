//! Starts the servers, and measures one system on one case.

use std::time::{Duration, Instant};

use rdkafka::TopicPartitionList;
use serde_json::Value;
use tempfile::TempDir;
use towpath_testkit::process::Usage;
use towpath_testkit::{Process, Service, Services, wait_until};

use super::changes::Changes;
use super::{Figures, Load, Shape};
use crate::cdc::postgres::{COLUMNS, Postgres, ROW};
use crate::network::cluster::Cluster;
use crate::network::observer::{self, Observer};
use crate::rest::Rest;
use crate::systems::{System, Towpath};
use crate::{Outcome, java_plugins, quiet};

const BROKERS: i32 = 3;
const BACKLOG_ROWS: u32 = 400_000;
const TRANSACTION_ROWS: usize = 200;
/// The length of each of two bursts: the first load of a new connector, and a later one.
const MEASURED_SECONDS: u32 = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const LIMIT: Duration = Duration::from_secs(180);

pub(super) struct Site {
    java: Option<(Rest, Process)>,
    postgres: Postgres,
    observer: Observer,
    cluster: Cluster,
    /// The topic prefix and the topics of the current shape.
    prefix: String,
    topics: Vec<String>,
    names: u32,
    folder: TempDir,
    _services: Services,
}

/// The CPU time of the worker and of the brokers.
struct Spent {
    at: Instant,
    worker: Duration,
    brokers: Duration,
}

impl Site {
    pub(super) async fn start(with_java: bool) -> Outcome<Self> {
        let folder = tempfile::tempdir()?;
        let services = Services::private(&[Service::Postgres]).await?;
        let cluster = Cluster::start(BROKERS, folder.path()).await?;

        let mut java = None;
        if with_java {
            let plugins = folder.path().join("plugins");
            std::fs::create_dir(&plugins)?;
            java_plugins::link(&services, "debezium-postgres", &plugins).await?;
            let lines = format!("plugin.path={}\noffset.storage.partitions=1\n", plugins.display());
            java = Some(cluster.start_connect(folder.path(), &lines, "-Xmx2g").await?);
        }

        Ok(Self {
            java,
            postgres: Postgres::connect(services.postgres()).await?,
            observer: Observer::new(cluster.direct())?,
            cluster,
            prefix: String::new(),
            topics: Vec::new(),
            names: 0,
            folder,
            _services: services,
        })
    }

    pub(super) async fn prepare(&mut self, shape: Shape) -> Outcome<()> {
        let (tables, partitions) = shape.size();
        self.prefix = format!("shape-{}", self.names);
        self.topics = (0..tables)
            .map(|table| format!("{}.public.t{table}", self.prefix))
            .collect();
        self.observer.create(&self.topics, partitions, BROKERS).await
    }

    pub(super) async fn delete_topics(&self) -> Outcome<()> {
        for topic in &self.topics {
            self.observer.delete(topic).await?;
        }
        Ok(())
    }

    pub(super) async fn measure(&mut self, system: System, shape: Shape, load: Load) -> Outcome<Figures> {
        self.names += 1;
        let name = format!("run_{}", self.names);
        self.reset_tables(&name, shape, load).await?;

        let towpath = match system {
            System::Towpath => Some(Towpath::start(self.cluster.direct(), self.folder.path(), "").await?),
            _ => None,
        };
        let (rest, pid) = match (&towpath, &self.java) {
            (Some(towpath), _) => (&towpath.rest, towpath.worker.id()),
            (None, Some((rest, process))) => (rest, process.id()),
            (None, None) => return Err("the Java runtime was not started".into()),
        };

        let ends = self.observer.ends(&self.topics, shape.size().1)?;
        let config = self.config(&name, system);
        let create = rest.create(&name, &config);
        let figures = match load {
            Load::Backlog => self.backlog(create, pid, shape, &ends).await,
            Load::Busy => self.latency(create, pid, (shape, 1000), &ends).await,
            Load::Quiet => self.latency(create, pid, (shape, 10), &ends).await,
        };
        if let Some(trace) = rest.failure(&name).await {
            return Err(format!("the task has failed: {trace}").into());
        }

        rest.delete(&name).await?;
        wait_until("the slot to be released", LIMIT, || {
            self.postgres.drop_slot(&name)
        })
        .await?;
        if let Some(towpath) = towpath {
            towpath.stop().await?;
        }
        figures
    }

    /// Empties the tables, creates the run's publication and slot, and then writes the backlog if there is one.
    async fn reset_tables(&self, slot: &str, shape: Shape, load: Load) -> Outcome<()> {
        let (tables, _) = shape.size();
        let reset = (0..tables)
            .map(|table| format!("CREATE TABLE IF NOT EXISTS t{table} ({COLUMNS}); TRUNCATE t{table}"));
        let reset: Vec<_> = reset.collect();
        self.postgres.execute(&reset.join(";")).await?;

        let names = (0..tables)
            .map(|table| format!("t{table}"))
            .collect::<Vec<_>>()
            .join(",");
        self.postgres
            .execute(&format!("CREATE PUBLICATION {slot} FOR TABLE {names}"))
            .await?;
        let create = format!("SELECT pg_create_logical_replication_slot('{slot}', 'pgoutput')");
        self.postgres.execute(&create).await?;
        if load != Load::Backlog {
            return Ok(());
        }

        let rows = TRANSACTION_ROWS / tables;
        let inserts = (0..tables).map(|table| {
            format!("INSERT INTO t{table} SELECT {ROW} FROM generate_series(low, low + {rows} - 1) id")
        });
        let inserts = inserts.collect::<Vec<_>>().join(";");
        let fill = format!(
            "DO $$ BEGIN FOR low IN 1..{BACKLOG_ROWS} BY {TRANSACTION_ROWS} LOOP {inserts}; COMMIT; END LOOP; END $$"
        );
        self.postgres.execute(&fill).await?;
        // Vacuum now, because autovacuum would otherwise start during the run.
        self.postgres.execute("VACUUM ANALYZE").await
    }

    /// Measures from the first record to the last, which leaves out the start of the connector.
    async fn backlog(
        &self,
        create: impl Future<Output = Outcome<()>>,
        pid: u32,
        shape: Shape,
        ends: &TopicPartitionList,
    ) -> Outcome<Figures> {
        let requests = self.cluster.requests("Produce")?;
        let earlier = observer::sum(ends)?;
        quiet::wait().await?;
        create.await?;

        let began = Instant::now();
        let mut first = None;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let records = observer::sum(&self.observer.ends(&self.topics, shape.size().1)?)? - earlier;
            if records > 0 && first.is_none() {
                first = Some((self.spent(pid)?, u32::try_from(records)?));
            }
            if let Some((before, skipped)) = first.as_ref().filter(|_| records >= BACKLOG_ROWS as usize) {
                return self.figures(before, pid, BACKLOG_ROWS - skipped, requests);
            }
            if began.elapsed() > LIMIT {
                return Err(format!("only {records} of {BACKLOG_ROWS} records arrived").into());
            }
        }
    }

    async fn latency(
        &self,
        create: impl Future<Output = Outcome<()>>,
        pid: u32,
        (shape, per_second): (Shape, u32),
        ends: &TopicPartitionList,
    ) -> Outcome<Figures> {
        let mut changes = Changes::new(&self.postgres, shape.size().0, &self.observer.config, ends)?;
        let pace = Duration::from_secs(1) / per_second;
        create.await?;

        // One change to each table shows that the connector streams.
        changes
            .measure(u32::try_from(shape.size().0)?, Duration::ZERO)
            .await?;
        quiet::wait().await?;
        let first = changes.measure(per_second * MEASURED_SECONDS, pace).await?;

        let requests = self.cluster.requests("Produce")?;
        quiet::wait().await?;
        let before = self.spent(pid)?;
        let count = per_second * MEASURED_SECONDS;
        let latencies = changes.measure(count, pace).await?;

        let p99 = |sorted: &[f64]| sorted[(sorted.len() - 1) * 99 / 100];
        Ok(Figures {
            median_ms: Some(latencies[latencies.len() / 2]),
            p99_ms: Some(p99(&latencies)),
            first_p99_ms: Some(p99(&first)),
            ..self.figures(&before, pid, count, requests)?
        })
    }

    fn spent(&self, pid: u32) -> Outcome<Spent> {
        Ok(Spent {
            at: Instant::now(),
            worker: Usage::of(pid)?.cpu,
            brokers: self.cluster.cpu()?,
        })
    }

    fn figures(&self, before: &Spent, pid: u32, records: u32, requests_before: f64) -> Outcome<Figures> {
        let after = self.spent(pid)?;
        Ok(Figures {
            records_per_s: f64::from(records) / (after.at - before.at).as_secs_f64(),
            worker_cpu_s: after.worker.saturating_sub(before.worker).as_secs_f64(),
            broker_cpu_s: after.brokers.saturating_sub(before.brokers).as_secs_f64(),
            produce_requests: self.cluster.requests("Produce")? - requests_before,
            ..Figures::default()
        })
    }

    fn config(&self, slot: &str, system: System) -> Value {
        let mut config = self.postgres.streaming_config(slot, slot);
        config["topic.prefix"] = self.prefix.as_str().into();
        for role in ["key", "value"] {
            config[format!("{role}.converter")] = "org.apache.kafka.connect.json.JsonConverter".into();
            config[format!("{role}.converter.schemas.enable")] = "false".into();
        }
        if system == System::Towpath {
            config["java.host"] = "none".into();
        }
        config
    }
}
