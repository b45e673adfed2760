//! `tests/bench replicate`: the first copy of a narrow table by the real `kcctl replicate --ordered --wait` and by a
//! PostgreSQL subscription, and then the worker's memory during one large transaction. Every copy is checked.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde::Serialize;
use tempfile::TempDir;
use tokio::process::Command;
use towpath_testkit::services::Database as Server;
use towpath_testkit::{Service, Services, binary};

use super::cases::Case;
use super::progress::Runtime;
use super::results::megabytes;
use super::tables::Tables;
use crate::cdc::postgres::{DATABASE, Postgres};
use crate::report::{cell, median, note, print_line, print_row};
use crate::systems::Towpath;
use crate::{Outcome, quiet};

const CASE: Case = Case::NarrowSink;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// During the large transaction, in which each poll also checks the tasks.
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(900);
/// Restores the default.
const WORKER_LINES: &str = "offset.flush.interval.ms=60000\n";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Print one JSON object per line instead of a table
    #[arg(long)]
    json: bool,
    /// The number of rows of the first copy
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000_000))]
    rows: u32,
    /// The number of rows that one transaction inserts after the last first copy; 0 skips it
    #[arg(long, default_value_t = 5_000_000, value_parser = clap::value_parser!(u32).range(..=1_000_000_000))]
    transaction_rows: u32,
    /// Number of first copies per system; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// Measure the kcctl, towpath-worker and towpath-control-plane in this directory, instead of this build's
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Do not wait for the machine to be idle before each measurement
    #[arg(long)]
    no_wait: bool,
}

#[derive(Serialize)]
struct Line {
    case: &'static str,
    system: &'static str,
    rows: u32,
    seconds: f64,
    times_subscription: Option<f64>,
    worker_cpu_seconds: Option<f64>,
    worker_peak_rss_mb: Option<f64>,
}

/// One measurement of Towpath. Its only worker runs both connectors.
#[derive(Debug)]
struct Figures {
    seconds: f64,
    cpu_seconds: f64,
    peak_mb: f64,
}

/// A copy that Towpath keeps current.
struct Pipeline {
    /// Also the name of the target database.
    name: String,
    towpath: Towpath,
    target: Postgres,
}

struct Bench<'a> {
    args: &'a Args,
    programs: PathBuf,
    tables: Tables,
    source: Postgres,
    /// The login of a superuser, which a subscription needs.
    admin: Server,
    folder: TempDir,
    services: Services,
}

pub(crate) async fn run(args: &Args) -> Outcome<()> {
    let bench = Bench::start(args).await?;
    let (mut subscriptions, mut copies, mut transaction) = (Vec::new(), Vec::new(), None);
    for run in 1..=args.runs {
        let seconds = bench.subscribe(&format!("subscription_{run}")).await?;
        let pipeline = bench.prepare_pipeline(format!("ordered_{run}")).await?;
        let copy = bench.measure(&pipeline, bench.replicate(&pipeline)).await?;
        note(&format!(
            "run {run}: subscription {seconds:.2} s, towpath {:.2} s",
            copy.seconds
        ));
        subscriptions.push(seconds);
        copies.push(copy);
        if run == args.runs && args.transaction_rows > 0 {
            note(&format!(
                "inserting {} rows in one transaction",
                args.transaction_rows
            ));
            let last_id = bench.tables.rows + args.transaction_rows;
            let insert = bench
                .tables
                .insert_statement(bench.table(), bench.tables.rows + 1..=last_id);
            bench.source.execute(&format!("BEGIN; {insert}")).await?;
            transaction = Some(bench.measure(&pipeline, bench.commit(&pipeline, last_id)).await?);
        }
        bench.remove(pipeline).await?;
    }
    let subscription = Line {
        case: "first copy",
        system: "subscription",
        rows: args.rows,
        seconds: median(&subscriptions, |seconds| *seconds),
        times_subscription: None,
        worker_cpu_seconds: None,
        worker_peak_rss_mb: None,
    };
    let mut copy = Line::from_runs("first copy", args.rows, &copies);
    copy.times_subscription = Some(copy.seconds / subscription.seconds);
    let transaction =
        transaction.map(|figures| Line::from_runs("transaction", args.transaction_rows, &[figures]));
    if !args.json {
        print_row(
            "case",
            "system",
            &[
                "rows",
                "seconds",
                "x subscription",
                "worker CPU s",
                "worker peak MB",
            ],
        );
    }
    [subscription, copy]
        .iter()
        .chain(&transaction)
        .try_for_each(|line| line.print(args))
}

impl Line {
    fn from_runs(case: &'static str, rows: u32, runs: &[Figures]) -> Self {
        Self {
            case,
            system: "towpath",
            rows,
            seconds: median(runs, |run| run.seconds),
            times_subscription: None,
            worker_cpu_seconds: Some(median(runs, |run| run.cpu_seconds)),
            worker_peak_rss_mb: Some(median(runs, |run| run.peak_mb)),
        }
    }

    fn print(&self, args: &Args) -> Outcome<()> {
        if args.json {
            print_line(&serde_json::to_string(self)?);
            return Ok(());
        }
        let cells = [
            (Some(f64::from(self.rows)), 0),
            (Some(self.seconds), 2),
            (self.times_subscription, 2),
            (self.worker_cpu_seconds, 2),
            (self.worker_peak_rss_mb, 0),
        ];
        print_row(self.case, self.system, &cells.map(cell));
        Ok(())
    }
}

impl<'a> Bench<'a> {
    async fn start(args: &'a Args) -> Outcome<Self> {
        let programs = match &args.programs {
            Some(programs) => programs.clone(),
            None => binary("kcctl")?.with_file_name(""),
        };
        let services = Services::private(&[Service::Kafka, Service::Postgres]).await?;
        let admin = Server {
            user: "postgres".to_owned(),
            ..services.postgres()
        };
        // By default, a subscription would wait up to five seconds after the previous one before it starts.
        let server = Postgres::connect(admin.clone()).await?;
        server
            .execute("ALTER SYSTEM SET wal_retrieve_retry_interval = '100ms'")
            .await?;
        server.execute("SELECT pg_reload_conf()").await?;
        let source = Postgres::connect(services.postgres()).await?;
        let tables = Tables::new(CASE, f64::from(args.rows) / f64::from(CASE.plan().rows))?;
        tables.create_in_postgres(&source).await?;
        Ok(Self {
            args,
            programs,
            tables,
            source,
            admin,
            folder: tempfile::tempdir()?,
            services,
        })
    }

    fn table(&self) -> &str {
        &self.tables.names[0]
    }

    fn url(&self, database: &str) -> String {
        let Server {
            host,
            port,
            user,
            password,
        } = self.services.postgres();
        format!("postgresql://{user}:{password}@{host}:{port}/{database}")
    }

    /// Returns the seconds from an empty database until the subscription has committed the table's rows.
    async fn subscribe(&self, name: &str) -> Outcome<f64> {
        self.source.execute(&format!("CREATE DATABASE {name}")).await?;
        let target = Postgres::connect_to(self.admin.clone(), name).await?;
        let (url, publication) = (self.url(DATABASE), &self.tables.prefix);
        self.await_idle_machine().await?;
        let began = Instant::now();
        target
            .execute(&self.tables.create_statement(self.table()))
            .await?;
        // Within one server, a subscription that creates its own slot would wait for itself.
        self.source
            .execute(&format!(
                "SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')"
            ))
            .await?;
        let create = format!("CREATE SUBSCRIPTION {name} CONNECTION '{url}' PUBLICATION {publication}");
        target
            .execute(&format!("{create} WITH (create_slot = false)"))
            .await?;
        let is_copied = "EXISTS (SELECT FROM pg_subscription_rel WHERE srsubstate IN ('f', 's', 'r'))";
        await_condition(&target, is_copied).await?;
        let seconds = began.elapsed().as_secs_f64();
        self.check_equal(&target).await?;
        target.execute(&format!("DROP SUBSCRIPTION {name}")).await?;
        target.execute(&format!("DROP TABLE {}", self.table())).await?;
        Ok(seconds)
    }

    async fn prepare_pipeline(&self, name: String) -> Outcome<Pipeline> {
        self.source.execute(&format!("CREATE DATABASE {name}")).await?;
        let target = Postgres::connect_to(self.services.postgres(), &name).await?;
        let bootstrap = self.services.kafka_bootstrap();
        let towpath =
            Towpath::start_from(&self.programs, bootstrap, self.folder.path(), WORKER_LINES).await?;
        Ok(Pipeline {
            name,
            towpath,
            target,
        })
    }

    /// Measures `step`, after which the copy must be equal.
    async fn measure(
        &self,
        pipeline: &Pipeline,
        step: impl Future<Output = Outcome<()>>,
    ) -> Outcome<Figures> {
        let worker = pipeline.worker();
        self.await_idle_machine().await?;
        worker.reset_peaks()?;
        let ((cpu_before, _), began) = (worker.usage()?, Instant::now());
        let outcome = tokio::time::timeout(TIMEOUT, step).await;
        outcome.map_err(|_| format!("the copy was not complete after {TIMEOUT:?}"))??;
        let (seconds, (cpu, peak_bytes)) = (began.elapsed().as_secs_f64(), worker.usage()?);
        self.check_equal(&pipeline.target).await?;
        Ok(Figures {
            seconds,
            cpu_seconds: (cpu - cpu_before).as_secs_f64(),
            peak_mb: megabytes(peak_bytes)?,
        })
    }

    async fn replicate(&self, pipeline: &Pipeline) -> Outcome<()> {
        let output = Command::new(self.programs.join("kcctl"))
            .args([
                "--cluster",
                &pipeline.towpath.rest.base,
                "replicate",
                &pipeline.name,
            ])
            .args([
                "--from",
                &self.url(DATABASE),
                "--to",
                &self.url(&pipeline.name),
                "--ordered",
                "--wait",
            ])
            .env("HOME", self.folder.path())
            .kill_on_drop(true)
            .output()
            .await?;
        if !output.status.success() {
            return Err(format!(
                "kcctl replicate failed: {}",
                String::from_utf8_lossy(&output.stderr)
            )
            .into());
        }
        Ok(())
    }

    /// Commits the source's open transaction, and waits until the target has its last row.
    async fn commit(&self, pipeline: &Pipeline, last_id: u32) -> Outcome<()> {
        self.source.execute("COMMIT").await?;
        let query = format!("SELECT count(*)::text FROM {} WHERE id = {last_id}", self.table());
        while pipeline.target.text(&query).await? == "0" {
            for end in ["source", "sink"] {
                pipeline
                    .worker()
                    .check(&format!("{}-{end}", pipeline.name))
                    .await?;
            }
            tokio::time::sleep(SLOW_POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn remove(&self, pipeline: Pipeline) -> Outcome<()> {
        pipeline.towpath.stop().await?;
        pipeline
            .target
            .execute(&format!("DROP TABLE {}", self.table()))
            .await?;
        await_condition(
            &self.source,
            "NOT EXISTS (SELECT FROM pg_replication_slots WHERE active)",
        )
        .await?;
        self.source
            .execute("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
            .await
    }

    async fn check_equal(&self, target: &Postgres) -> Outcome<()> {
        let (expected, found) =
            tokio::try_join!(self.source.checksum(self.table()), target.checksum(self.table()))?;
        if found != expected {
            return Err(format!("the copy has {found}, instead of {expected}").into());
        }
        Ok(())
    }

    async fn await_idle_machine(&self) -> Outcome<()> {
        if self.args.no_wait {
            Ok(())
        } else {
            quiet::wait().await
        }
    }
}

impl Pipeline {
    fn worker(&self) -> Runtime<'_> {
        Runtime {
            rest: &self.towpath.rest,
            pids: vec![self.towpath.worker.id()],
        }
    }
}

async fn await_condition(postgres: &Postgres, condition: &str) -> Outcome<()> {
    let began = Instant::now();
    while postgres.text(&format!("SELECT ({condition})::text")).await? != "true" {
        if began.elapsed() > TIMEOUT {
            return Err(format!("still false after {TIMEOUT:?}: {condition}").into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
