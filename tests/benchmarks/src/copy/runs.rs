//! Starts the servers, prepares the input of a case, and measures and verifies one run.

use std::cell::Cell;
use std::time::Instant;

use rdkafka::Offset;
use tempfile::TempDir;
use towpath_testkit::{Service, Services, wait_until};

use super::cases::{Case, Format, Plan, Source, Stage};
use super::committed;
use super::progress::{Destination, Runtime, STALL_TIMEOUT};
use super::results::{Figures, megabytes};
use super::search::Search;
use super::tables::Tables;
use super::{Args, Side};
use crate::cdc::mysql::{self, MySql};
use crate::cdc::postgres::Postgres;
use crate::java_process::CommandLine;
use crate::network::observer::Observer;
use crate::profiler::Profiler;
use crate::report::note;
use crate::rest::Rest;
use crate::systems::Towpath;
use crate::{Outcome, apicurio_converter, java_plugins, jdbc_sink, quiet};

/// A MySQL table whose records show that a connector streams.
pub(super) const MARKER: &str = "marker";
/// The lines of the worker's log that are printed if a run fails.
const LOG_LINES: usize = 20;

pub(super) struct Bench<'a> {
    pub(super) args: &'a Args,
    pub(super) postgres: Postgres,
    pub(super) observer: Observer,
    runs: Cell<u32>,
    /// Whether Kafka Connect runs with exactly-once support, or `None` if it is not measured.
    java_is_exactly_once: Cell<Option<bool>>,
    pub(super) folder: TempDir,
    pub(super) services: Services,
}

/// What all runs of a case share.
pub(super) struct Input {
    pub(super) plan: Plan,
    pub(super) tables: Tables,
    /// The log position at which a backlog in PostgreSQL ends.
    pub(super) backlog_end: Option<String>,
}

pub(super) struct Run<'i> {
    pub(super) input: &'i Input,
    pub(super) side: Side,
    pub(super) stage: Stage,
    /// The name of the connector, its slot and its topic prefix.
    pub(super) name: String,
    /// One topic for each table, each with one partition.
    pub(super) topics: Vec<String>,
}

impl Run<'_> {
    /// Whether this is the unmeasured snapshot that the sinks of the case read.
    pub(super) fn fills_sink_input(&self) -> bool {
        self.input.plan.stage.is_sink() && !self.stage.is_sink()
    }

    fn writes_topics(&self) -> bool {
        !self.stage.is_sink() && self.side != Side::Server
    }
}

impl<'a> Bench<'a> {
    pub(super) async fn start(args: &'a Args, cases: &[Case], with_java: bool) -> Outcome<Self> {
        let any = |is_match: fn(Plan) -> bool| cases.iter().any(|case| is_match(case.plan()));
        let with_avro = any(|plan| plan.format == Format::Avro);

        let mut needed = vec![Service::Kafka, Service::Postgres];
        needed.extend(any(|plan| plan.source == Source::MySql).then_some(Service::MySql));
        needed.extend(any(|plan| plan.stage == Stage::Search).then_some(Service::OpenSearch));
        needed.extend(with_avro.then_some(Service::Apicurio));
        needed.extend(with_java.then_some(Service::Connect));
        let services = Services::private_mysql(&needed, mysql::OPTIONS).await?;

        if with_java {
            let java = CommandLine::find(services.connect_url())?;
            let plugins = java.plugin_path()?;
            for plugin in ["debezium-postgres", "debezium-mysql"] {
                java_plugins::link(&services, plugin, &plugins).await?;
            }
            jdbc_sink::install(&services, &plugins).await?;
            if with_avro {
                apicurio_converter::install(&java)?;
            }
            services.restart(Service::Connect).await?;
        }

        let postgres = Postgres::connect(services.postgres()).await?;
        Ok(Self {
            args,
            postgres,
            observer: Observer::new(services.kafka_bootstrap())?,
            runs: Cell::new(0),
            java_is_exactly_once: Cell::new(with_java.then_some(false)),
            folder: tempfile::tempdir()?,
            services,
        })
    }

    pub(super) async fn prepare(&self, case: Case) -> Outcome<Input> {
        let plan = case.plan();
        let tables = Tables::new(case, self.args.scale)?;
        self.configure_java(plan).await?;
        tables.create_in_postgres(&self.postgres).await?;

        let mut backlog_end = None;
        if plan.source == Source::MySql {
            tables.create_in_mysql(&MySql(&self.services)).await?;
        } else if plan.stage == Stage::Backlog {
            backlog_end = Some(tables.update_in_postgres(&self.postgres).await?);
        }

        let input = Input {
            plan,
            tables,
            backlog_end,
        };
        if plan.stage.is_sink() {
            self.execute(&self.new_run(&input, Side::Towpath, Stage::Snapshot))
                .await?;
        }
        Ok(input)
    }

    /// Restarts Kafka Connect if the case needs another `exactly.once.source.support`.
    async fn configure_java(&self, plan: Plan) -> Outcome<()> {
        if self.java_is_exactly_once.get() != Some(!plan.is_exactly_once) {
            return Ok(());
        }
        let plugins = CommandLine::find(self.services.connect_url())?.plugin_path()?;
        std::fs::write(plugins.with_file_name("extra.properties"), worker_lines(plan))?;
        self.java_is_exactly_once.set(Some(plan.is_exactly_once));
        Ok(self.services.restart(Service::Connect).await?)
    }

    pub(super) async fn discard(&self, input: &Input) -> Outcome<()> {
        let names = &input.tables.names;
        if input.plan.stage.is_sink() {
            self.observer.delete_all(names).await?;
        }
        if input.plan.source == Source::MySql {
            let sql = format!("DROP TABLE {}", names.join(", "));
            MySql(&self.services).execute(&sql).await?;
        }
        input.tables.drop_in_postgres(&self.postgres).await
    }

    pub(super) async fn measure(&self, input: &Input, side: Side) -> Outcome<Figures> {
        let run = self.new_run(input, side, input.plan.stage);
        let figures = self.execute(&run).await?;
        if run.writes_topics() {
            self.observer.delete_all(&run.topics).await?;
        }
        Ok(figures)
    }

    pub(super) fn new_run<'i>(&self, input: &'i Input, side: Side, stage: Stage) -> Run<'i> {
        self.runs.set(self.runs.get() + 1);
        let name = format!("bench_{}", self.runs.get());
        let prefix = match input.plan.source {
            _ if input.plan.stage.is_sink() => String::new(),
            Source::Postgres => format!("{name}.public."),
            Source::MySql => format!("{name}.{}.", mysql::DATABASE),
        };
        let topics = input
            .tables
            .names
            .iter()
            .map(|table| format!("{prefix}{table}"))
            .collect();
        Run {
            input,
            side,
            stage,
            name,
            topics,
        }
    }

    /// Executes a run, and returns its figures only if its output is complete.
    async fn execute(&self, run: &Run<'_>) -> Outcome<Figures> {
        let tables = &run.input.tables;
        if run.writes_topics() {
            self.observer.create(&run.topics, 1, 1).await?;
        }
        if run.input.backlog_end.is_some() {
            let sql = format!(
                "SELECT pg_copy_logical_replication_slot('{}', '{}')",
                tables.prefix, run.name
            );
            self.postgres.execute(&sql).await?;
        }

        let figures = match run.side {
            Side::Towpath | Side::Baseline => Box::pin(self.towpath(run)).await?,
            Side::KafkaConnect => Box::pin(self.kafka_connect(run)).await?,
            Side::Server => Box::pin(self.server_alone(run)).await?,
        };

        wait_until("the slot to be released", STALL_TIMEOUT, || {
            self.postgres.drop_slot(&run.name)
        })
        .await?;

        match run.stage {
            Stage::Sink => tables.verify_and_empty_copies(&self.postgres).await?,
            Stage::Search => self.search(tables).verify_and_delete().await?,
            Stage::Snapshot | Stage::Backlog if run.writes_topics() && !run.input.plan.is_exactly_once => {
                self.verify_topics(run)?;
            }
            // Nothing is left to verify: the server's own client would have failed unless it read to the end, and
            // transactional records have already been counted.
            Stage::Snapshot | Stage::Backlog => {}
        }
        Ok(figures)
    }

    fn verify_topics(&self, run: &Run<'_>) -> Outcome<()> {
        let ends = self.observer.ends(&run.topics, 1)?;
        let rows = run.input.tables.rows;
        for entry in ends.elements() {
            let topic = entry.topic();
            let end = entry.offset();
            if end != Offset::Offset(i64::from(rows)) {
                return Err(
                    format!("topic \"{topic}\" ends at {end:?}, but its table has {rows} rows").into(),
                );
            }
        }
        Ok(())
    }

    /// Verifies the number of committed records by counting them. End offsets would not do, because transaction markers
    /// have offsets too.
    fn verify_committed(&self, run: &Run<'_>) -> Outcome<()> {
        let records = run.input.tables.records;
        match committed::count(self.services.kafka_bootstrap(), &run.topics)? {
            count if count == records => Ok(()),
            count => Err(format!("{count} records were committed instead of {records}").into()),
        }
    }

    async fn kafka_connect(&self, run: &Run<'_>) -> Outcome<Figures> {
        let url = self.services.connect_url();
        let rest = Rest::new(url.to_owned());
        let pid = CommandLine::find(url)?.pid;
        let runtime = Runtime {
            rest: &rest,
            pids: vec![pid],
        };

        // Reset the peak memory, because all cases share the JVM.
        if let Err(error) = runtime.reset_peaks() {
            note(&format!("  the JVM's peak memory includes earlier runs: {error}"));
        }
        self.connector(run, &runtime).await
    }

    async fn towpath(&self, run: &Run<'_>) -> Outcome<Figures> {
        let kafka = self.services.kafka_bootstrap();
        let folder = self.folder.path();
        let mut lines = worker_lines(run.input.plan).to_owned();
        if run.input.plan.is_exactly_once {
            lines.push_str("offset.storage.topic=bench-offsets\n");
        }

        let towpath = match &self.args.baseline {
            Some(programs) if run.side == Side::Baseline => {
                Towpath::start_from(programs, kafka, folder, &lines).await?
            }
            _ => Towpath::start(kafka, folder, &lines).await?,
        };

        let pid = towpath.worker.id();
        note(&format!("  the worker's process ID is {pid}"));
        let is_profiled = run.side == Side::Towpath && !run.fills_sink_input();
        let profiles = self.args.perf.as_deref().filter(|_| is_profiled);
        let profiler = Profiler::start(profiles, &run.input.tables.prefix, &["-p", &pid.to_string()]).await?;

        let runtime = Runtime {
            rest: &towpath.rest,
            pids: vec![pid, towpath.control_plane.id()],
        };
        let measured = self.connector(run, &runtime).await;
        if measured.is_err() {
            let log = towpath.worker.output().unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let last = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            note(&format!("the worker's log ends with:\n{last}"));
        }

        let figures = measured?;
        profiler.stop().await?;
        towpath.stop().await?;
        Ok(figures)
    }

    /// Measures a connector from its creation, or its resumption, until its last record has arrived.
    async fn connector(&self, run: &Run<'_>, runtime: &Runtime<'_>) -> Outcome<Figures> {
        let tables = &run.input.tables;
        let config = self.config(run);
        let resumes = run.stage == Stage::Backlog && run.input.plan.source == Source::MySql;
        if resumes {
            self.write_mysql_backlog(run, runtime).await?;
        }

        let destination = match run.stage {
            Stage::Snapshot | Stage::Backlog => Destination::Topics(&self.observer, &run.topics),
            Stage::Sink => Destination::Copies(&self.postgres, tables),
            Stage::Search => Destination::Indexes(self.search(tables)),
        };

        self.await_idle_machine().await?;
        let (cpu_before, _) = runtime.usage()?;
        let began = Instant::now();
        if resumes {
            runtime.rest.set_state(&run.name, "resume").await?;
        } else {
            runtime.rest.create(&run.name, &config).await?;
        }
        runtime
            .await_records(&run.name, &destination, tables.records)
            .await?;
        let elapsed = began.elapsed();
        let (cpu, peak_bytes) = runtime.usage()?;
        runtime.check(&run.name).await?;

        if run.input.plan.is_exactly_once {
            // Wait for the committed records too, because transaction markers can make a topic seem complete just
            // before its last small transaction.
            let is_complete = || async { self.verify_committed(run) };
            wait_until("the last transaction", STALL_TIMEOUT, is_complete).await?;
        }

        runtime.rest.delete(&run.name).await?;
        Ok(Figures {
            records_per_cpu_s: Some(f64::from(tables.records) / cpu.saturating_sub(cpu_before).as_secs_f64()),
            peak_rss_mb: Some(megabytes(peak_bytes)?),
            ..Figures::new(tables.records, elapsed)
        })
    }

    /// Writes a run's backlog while its connector is stopped. Each run needs its own backlog, because MySQL has no
    /// replication slots.
    async fn write_mysql_backlog(&self, run: &Run<'_>, runtime: &Runtime<'_>) -> Outcome<()> {
        let database = MySql(&self.services);
        let topics = [format!("{}.{}.{MARKER}", run.name, mysql::DATABASE)];
        let markers = Destination::Topics(&self.observer, &topics);
        self.observer.create(&topics, 1, 1).await?;
        database.recreate(MARKER).await?;
        runtime.rest.create(&run.name, &self.config(run)).await?;
        // The first row may be in the snapshot, so only the second shows that the stream has started.
        for count in [1_u32, 2] {
            database.insert(MARKER, i64::from(count)).await?;
            runtime.await_records(&run.name, &markers, count).await?;
        }
        runtime.rest.stop(&run.name, STALL_TIMEOUT).await?;
        run.input.tables.update_in_mysql(&database).await
    }

    pub(super) fn search<'t>(&self, tables: &'t Tables) -> Search<'t> {
        Search::new(self.services.opensearch_url(), tables)
    }

    pub(super) async fn await_idle_machine(&self) -> Outcome<()> {
        if self.args.no_wait {
            Ok(())
        } else {
            quiet::wait().await
        }
    }
}

fn worker_lines(plan: Plan) -> &'static str {
    if plan.is_exactly_once {
        "exactly.once.source.support=enabled\noffset.storage.replication.factor=1\n"
    } else {
        "exactly.once.source.support=disabled\n"
    }
}
