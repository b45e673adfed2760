//! Creates, stops, resumes and removes one system's copy.

use std::time::Duration;

use serde_json::json;
use tokio::process::Command;

use super::cases::{Setup, System};
use super::link::Link;
use super::runs::Bench;
use super::server::{Server, Session};
use super::workload::Workload;
use crate::Outcome;
use crate::case::merge;
use crate::cdc::postgres::DATABASE;
use crate::copy::cases::Source;
use crate::copy::progress::Runtime;
use crate::systems::{self, LocalServer, Towpath, binary};
use crate::{cdc, jdbc_sink};

/// Restores the default flush interval.
pub(super) const WORKER_LINES: &str = "offset.flush.interval.ms=60000\n";
const FAILURE_CHECK_INTERVAL: Duration = Duration::from_secs(3);
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum length of a printed status, because a status can list thousands of tables.
const STATUS_CHARACTERS: usize = 1500;

pub(super) struct Pipeline<'p> {
    pub(super) bench: &'p Bench<'p>,
    pub(super) workload: &'p Workload,
    pub(super) system: System,
    pub(super) name: String,
    /// This session and `target` are direct, even if the measured system's connections are delayed.
    pub(super) source: Session,
    pub(super) target: Session,
    source_link: Link,
    /// The database's own replication runs in the target, so it does not use this link.
    target_link: Link,
    towpath: Option<Towpath>,
    local: Option<LocalServer>,
}

impl<'p> Pipeline<'p> {
    /// Does everything that precedes the measured command.
    pub(super) async fn prepare(
        bench: &'p Bench<'p>,
        workload: &'p Workload,
        Setup {
            system,
            round_trip_ms,
        }: Setup,
    ) -> Outcome<Self> {
        let engine = workload.engine;
        let brokers = bench.brokers;
        let name = format!("copy_{:08x}", rand::random::<u32>());
        let (source, ()) = tokio::try_join!(
            workload.open_source(bench.source, system),
            bench.target.clear(engine)
        )?;
        let target = bench.target.connect(engine).await?;

        let round_trip = Duration::from_millis(round_trip_ms.into());
        let link = |server: &Server| Link::open(server.address(engine).parse()?, round_trip);

        let mut towpath = None;
        let mut local = None;
        if matches!(system, System::Ordered | System::Local | System::Default) {
            let logs = bench.args.logs.as_deref().unwrap_or(brokers.folder.path());
            let folder = logs.join(format!("{}-{}", cdc::name(&workload.case), cdc::name(&system)));
            std::fs::create_dir_all(&folder)?;
            let lines = bench.args.worker_config.join("\n");
            if system == System::Local {
                local = Some(LocalServer::start(&folder, &lines).await?);
            } else {
                let lines = format!("{WORKER_LINES}{lines}\n");
                towpath = Some(Towpath::start(brokers.cluster.direct(), &folder, &lines).await?);
            }
        } else if let Session::Postgres(postgres) = &target {
            workload.create_tables(bench.target, postgres).await?;
            source
                .execute(&format!("CREATE PUBLICATION {name} FOR ALL TABLES"))
                .await?;
        }

        Ok(Self {
            bench,
            workload,
            system,
            name,
            source,
            target,
            source_link: link(bench.source)?,
            target_link: link(bench.target)?,
            towpath,
            local,
        })
    }

    /// Returns the running Towpath or Kafka Connect, or `None` for the database's own replication.
    pub(super) fn runtime(&self) -> Option<Runtime<'_>> {
        if let Some(towpath) = &self.towpath {
            return Some(Runtime {
                rest: &towpath.rest,
                pids: vec![towpath.worker.id(), towpath.control_plane.id()],
            });
        }
        if let Some(server) = &self.local {
            return Some(Runtime {
                rest: &server.rest,
                pids: vec![server.process.id()],
            });
        }
        let (rest, process) = self
            .bench
            .brokers
            .connect
            .as_ref()
            .filter(|_| self.system == System::Debezium)?;
        Some(Runtime {
            rest,
            pids: vec![process.id()],
        })
    }

    fn connectors(&self) -> [String; 2] {
        ["source", "sink"].map(|end| format!("{}-{end}", self.name))
    }

    pub(super) async fn create(&self) -> Outcome<()> {
        let name = &self.name;
        let engine = self.workload.engine;
        let from = self
            .bench
            .source
            .url_at(engine, &self.source_link.address.to_string());
        let to = self
            .bench
            .target
            .url_at(engine, &self.target_link.address.to_string());
        match (self.runtime(), engine) {
            (Some(runtime), _) if self.system == System::Debezium => self.create_debezium(&runtime).await,
            (Some(runtime), _) => {
                let mut command = Command::new(binary("kcctl")?);
                command.args(["--cluster", &runtime.rest.base, "replicate", name]);
                command.args(["--from", &from, "--to", &to]);
                command.args((self.system == System::Default).then_some("--topic-per-table"));
                run_program(command.env("HOME", self.bench.brokers.folder.path())).await
            }
            (None, Source::Postgres) => {
                let sql = format!("CREATE SUBSCRIPTION {name} CONNECTION '{from}' PUBLICATION {name}");
                self.target.execute(&sql).await
            }
            (None, Source::MySql) => self.create_replica().await,
        }
    }

    async fn create_debezium(&self, runtime: &Runtime<'_>) -> Outcome<()> {
        let name = &self.name;
        let table = &self.workload.tables.names[0];
        let topics = [format!("{name}.public.{table}")];
        self.bench.brokers.observer.create(&topics, 1, 1).await?;

        let mut source = self.source.postgres()?.streaming_config(name, name);
        merge(
            &mut source,
            json!({ "topic.prefix": name, "snapshot.mode": "initial" }),
        );

        let services = &self.bench.target.services;
        let mut sink =
            jdbc_sink::Database::Postgres.config(services, systems::System::KafkaConnect, &topics[0]);
        merge(
            &mut sink,
            json!({ "collection.name.format": table, "primary.key.mode": "record_key" }),
        );
        merge(&mut sink, json!({ "delete.enabled": "true" }));

        for (connector, config) in self.connectors().iter().zip([source, sink]) {
            runtime.rest.create(connector, &config).await?;
        }
        Ok(())
    }

    /// Creates a MySQL replica. A replica cannot copy existing rows, so it starts from a dump.
    async fn create_replica(&self) -> Outcome<()> {
        let host = self.source_link.address.ip();
        let port = self.source_link.address.port();
        let target_port = self.bench.target.login(Source::MySql).port;
        let options = format!("--no-defaults -h {host} -u root {DATABASE}");
        let script = format!(
            "bin/mysqldump {options} -P {port} --single-transaction | bin/mysql {options} -P {target_port}"
        );
        let mut command = Command::new("bash");
        command.current_dir(self.source.text("SELECT @@basedir").await?);
        run_program(command.args(["-o", "pipefail", "-c", &script])).await?;
        let sql = format!(
            "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{host}', SOURCE_PORT = {port}, SOURCE_USER = 'root', \
             SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1"
        );
        self.target.execute(&sql).await?;
        self.resume_source().await
    }

    /// Waits until the system itself considers the first copy complete, and changes flow.
    pub(super) async fn await_streaming(&self) -> Outcome<()> {
        let mut queries = self.workload.mark(&self.source, self.system, &self.name).await?;
        if (self.system, self.workload.engine) == (System::Native, Source::Postgres) {
            queries.push("SELECT 1 FROM pg_subscription_rel HAVING bool_and(srsubstate = 'r')".to_owned());
        }
        self.await_rows(&queries).await
    }

    pub(super) async fn await_rows(&self, queries: &[String]) -> Outcome<()> {
        for query in queries {
            self.target.await_row(query).await?;
        }
        Ok(())
    }

    pub(super) async fn stop_source(&self) -> Outcome<()> {
        match (self.runtime(), self.workload.engine) {
            (Some(runtime), _) => runtime.rest.stop(&self.connectors()[0], self.timeout()).await?,
            (None, Source::Postgres) => {
                self.target
                    .execute(&format!("ALTER SUBSCRIPTION {} DISABLE", self.name))
                    .await?;
            }
            (None, Source::MySql) => self.target.execute("STOP REPLICA").await?,
        }
        if self.workload.engine == Source::Postgres {
            self.source
                .await_row("SELECT 1 FROM pg_replication_slots HAVING NOT bool_or(active)")
                .await?;
        }
        Ok(())
    }

    pub(super) async fn resume_source(&self) -> Outcome<()> {
        match (self.runtime(), self.workload.engine) {
            (Some(runtime), _) => runtime.rest.set_state(&self.connectors()[0], "resume").await,
            (None, Source::Postgres) => {
                self.target
                    .execute(&format!("ALTER SUBSCRIPTION {} ENABLE", self.name))
                    .await
            }
            (None, Source::MySql) => self.target.execute("START REPLICA").await,
        }
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(self.bench.args.timeout)
    }

    /// Runs `step` until it ends, a task fails or `--timeout` expires.
    pub(super) async fn supervise<T>(&self, step: impl Future<Output = Outcome<T>>) -> Outcome<T> {
        let failure = async {
            loop {
                tokio::time::sleep(FAILURE_CHECK_INTERVAL).await;
                if let Some(runtime) = self.runtime() {
                    for connector in self.connectors() {
                        runtime.check(&connector).await?;
                    }
                }
            }
        };
        tokio::select! {
            outcome = step => outcome,
            outcome = failure => outcome,
            () = tokio::time::sleep(self.timeout()) => Err(format!("unfinished after {:?}", self.timeout()).into()),
        }
    }

    /// The status of each connector that has one.
    pub(super) async fn statuses(&self) -> Vec<String> {
        let mut statuses = Vec::new();
        let Some(runtime) = self.runtime() else {
            return statuses;
        };
        for connector in self.connectors() {
            let path = format!("/connectors/{connector}/status");
            if let Ok(Some(status)) = tokio::time::timeout(STATUS_TIMEOUT, runtime.rest.get(&path)).await {
                statuses.push(status.to_string().chars().take(STATUS_CHARACTERS).collect());
            }
        }
        statuses
    }

    pub(super) async fn remove(mut self) -> Outcome<()> {
        // Killing the processes also works if they hang.
        self.towpath = None;
        self.local = None;
        if let Some(runtime) = self.runtime() {
            for connector in self.connectors() {
                runtime
                    .rest
                    .call(reqwest::Method::DELETE, &format!("/connectors/{connector}"), None)
                    .await?;
            }
        } else if self.system == System::Native {
            let sql = match self.workload.engine {
                Source::Postgres => &format!("DROP SUBSCRIPTION IF EXISTS {}", self.name),
                Source::MySql => "STOP REPLICA; RESET REPLICA ALL",
            };
            // A timeout may have interrupted a statement of the existing session.
            self.bench
                .target
                .connect(self.workload.engine)
                .await?
                .execute(sql)
                .await?;
        }
        self.bench.brokers.delete_topics(&self.name).await
    }
}

/// Runs a program, and shows its output only if it fails.
pub(super) async fn run_program(command: &mut Command) -> Outcome<()> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    let output = command.kill_on_drop(true).output().await;
    let output = output.map_err(|error| format!("cannot run {program}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let printed = [output.stderr, output.stdout].concat();
    Err(format!("{program} failed: {}", String::from_utf8_lossy(&printed)).into())
}
