//! Measures the time, memory and CPU needed to create, list and move a thousand connectors.

mod processes;
mod verdicts;

use std::path::Path;
use std::time::{Duration, Instant};

use rusqlite::Connection;
use serde::Serialize;
use serde_json::{Value, json};
use towpath_testkit::{Service, Services, wait_until};

use self::processes::{Meter, megabytes};
use crate::Outcome;
use crate::group::{Group, worker_id};
use crate::report::{note, print_line};
use crate::rest::Rest;
use crate::systems::binary;

const NODES: usize = 3;
const WORKERS: usize = 3;
/// The tables that all sources read. Each connector has one task per table.
const TABLES: [&str; 3] = ["first", "second", "third"];
/// The poll interval. Each poll finds one new row, which is a light load.
const POLL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(300);
/// How long resource usage is measured under load.
const WATCH: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The number of times that all connectors are listed.
const LISTINGS: usize = 20;
/// The number of times that a worker's metrics are scraped.
const SCRAPES: usize = 20;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Print one JSON object per line instead of a table
    #[arg(long)]
    json: bool,
    /// Number of connectors, each with three tasks
    #[arg(long, default_value_t = 1_000)]
    connectors: usize,
    /// Number of idle single-task file sources to run on one worker
    #[arg(long, default_value_t = 1_000)]
    idle: usize,
    /// Number of connectors, each with three tasks, on the worker whose metrics are scraped
    #[arg(long, default_value_t = 500)]
    scraped: usize,
    /// Number of single-task file sources whose health verdicts are listed
    #[arg(long, default_value_t = 1_000)]
    verdicts: usize,
}

/// One measurement and its target maximum.
#[derive(Debug, Serialize)]
struct Figure<'a> {
    case: &'a str,
    process: &'a str,
    value: f64,
    unit: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    at_most: Option<f64>,
}

struct Printer {
    json: bool,
}

impl Printer {
    fn print(
        &self,
        case: &str,
        process: &str,
        value: f64,
        unit: &'static str,
        at_most: Option<f64>,
    ) -> Outcome<()> {
        let figure = Figure {
            case,
            process,
            value: (value * 10.0).round() / 10.0,
            unit,
            at_most,
        };
        if self.json {
            print_line(&serde_json::to_string(&figure)?);
        } else {
            let limit = at_most.map_or_else(String::new, |limit| format!("  (at most {limit})"));
            print_line(&format!(
                "{case:<22}{process:<12}{:>10.1} {unit}{limit}",
                figure.value
            ));
        }
        Ok(())
    }

    /// Prints the median and the worst duration of `list`, which returns whether it succeeded.
    async fn time<F: Future<Output = bool>>(
        &self,
        case: &str,
        process: &str,
        at_most_ms: f64,
        list: impl Fn() -> F,
    ) -> Outcome<()> {
        let mut times = Vec::with_capacity(LISTINGS);
        for _ in 0..LISTINGS {
            let begun = Instant::now();
            if !list().await {
                return Err(format!("{case}: the {process} did not list the connectors").into());
            }
            times.push(begun.elapsed().as_secs_f64() * 1e3);
        }

        times.sort_by(f64::total_cmp);
        for (statistic, time) in [("median", times[LISTINGS / 2]), ("worst", times[LISTINGS - 1])] {
            self.print(
                &format!("{case}, {statistic}"),
                process,
                time,
                "ms",
                Some(at_most_ms),
            )?;
        }
        Ok(())
    }
}

pub(crate) async fn run(args: &Args) -> Outcome<()> {
    let services = Services::private(&[Service::Kafka]).await?;
    let folder = tempfile::Builder::new().prefix("towpath-bench-").tempdir()?;
    let printer = Printer { json: args.json };
    if args.connectors > 0 {
        loaded(
            args.connectors,
            services.kafka_bootstrap(),
            folder.path(),
            &printer,
        )
        .await?;
    }
    if args.idle > 0 {
        idle(args.idle, services.kafka_bootstrap(), folder.path(), &printer).await?;
    }
    if args.scraped > 0 {
        scraped(args.scraped, services.kafka_bootstrap(), folder.path(), &printer).await?;
    }
    if args.verdicts > 0 {
        verdicts::measure(args.verdicts, services.kafka_bootstrap(), folder.path(), &printer).await?;
    }
    Ok(())
}

/// Measures connectors with three tasks each, on three workers.
async fn loaded(connectors: usize, kafka: &str, folder: &Path, printer: &Printer) -> Outcome<()> {
    let folder = folder.join("loaded");
    std::fs::create_dir(&folder)?;
    let database = Database::create(&folder.join("rows.db"))?;
    let documents = (0..connectors).map(|number| source(number, &database.path));
    let file = write_documents(&folder, documents)?;
    let mut group = Group::start(kafka, &folder, NODES, WORKERS).await?;
    let rest = group.nodes[0].rest.clone();
    let tasks = connectors * TABLES.len();

    let begun = Instant::now();
    apply(&group, &file)?;
    printer.print("apply", "kcctl", begun.elapsed().as_secs_f64(), "s", Some(60.0))?;
    wait_running(&rest, tasks).await?;
    printer.print("all running", "cluster", begun.elapsed().as_secs_f64(), "s", None)?;

    show(&group, printer).await?;
    let meter = Meter::start(&group)?;
    database.load(WATCH).await?;
    meter.stop(&group, "light load", printer)?;

    let moved = count_of(&rest, &worker_id(0)).await.unwrap_or_default();
    let killed = Instant::now();
    group.kill_worker(0);
    let meter = Meter::start(&group)?;
    // The API shows the tasks on the killed worker until its lease expires.
    let elsewhere = || async { count_of(&rest, &worker_id(0)).await == Some(0) };
    wait_until("the tasks of the killed worker to leave it", TIMEOUT, elsewhere).await?;
    wait_running(&rest, tasks).await?;
    note(&format!("{moved} tasks moved"));
    printer.print(
        "worker killed",
        "cluster",
        killed.elapsed().as_secs_f64(),
        "s",
        Some(10.0),
    )?;
    meter.stop(&group, "worker killed", printer)?;
    Ok(())
}

/// Measures idle file sources on one worker.
async fn idle(connectors: usize, kafka: &str, folder: &Path, printer: &Printer) -> Outcome<()> {
    let folder = folder.join("idle");
    std::fs::create_dir(&folder)?;
    let documents = (0..connectors).map(|number| {
        let file = folder.join(format!("in-{number}.txt"));
        std::fs::write(&file, "")?;
        let config = json!({
            "connector.class": "FileStreamSource", "tasks.max": "1", "topic": "idle",
            "file": file.display().to_string(),
        });
        Ok(json!({ "name": format!("idle-{number}"), "config": config }))
    });
    let file = write_documents(&folder, documents)?;
    let group = Group::start(kafka, &folder, 1, 1).await?;
    let begun = Instant::now();
    apply(&group, &file)?;
    printer.print("idle apply", "kcctl", begun.elapsed().as_secs_f64(), "s", None)?;
    wait_running(&group.nodes[0].rest, connectors).await?;
    let meter = Meter::start(&group)?;
    tokio::time::sleep(WATCH).await;
    meter.stop(&group, "idle", printer)
}

/// Measures the cost of `/metrics` on a worker that runs all tasks.
async fn scraped(connectors: usize, kafka: &str, folder: &Path, printer: &Printer) -> Outcome<()> {
    let folder = folder.join("scraped");
    std::fs::create_dir(&folder)?;
    let database = Database::create(&folder.join("rows.db"))?;
    let documents = (0..connectors).map(|number| source(number, &database.path));
    let file = write_documents(&folder, documents)?;
    let group = Group::start(kafka, &folder, 1, 1).await?;
    apply(&group, &file)?;
    wait_running(&group.nodes[0].rest, connectors * TABLES.len()).await?;
    database.load(WATCH).await?;
    Meter::start(&group)?.print_memory("before scrapes", printer)?;

    let mut times = Vec::with_capacity(SCRAPES);
    let mut bytes = 0;
    for _ in 0..SCRAPES {
        let begun = Instant::now();
        let answer = towpath_testkit::http::get(group.metrics_url(0))
            .await?
            .error_for_status()?;
        bytes = u64::try_from(answer.bytes().await?.len())?;
        times.push(begun.elapsed().as_secs_f64() * 1e3);
    }
    times.sort_by(f64::total_cmp);
    printer.print("scrape, size", "worker-0", megabytes(bytes), "MB", None)?;
    for (case, time) in [
        ("scrape, median", times[SCRAPES / 2]),
        ("scrape, worst", times[SCRAPES - 1]),
    ] {
        printer.print(case, "worker-0", time, "ms", Some(200.0))?;
    }
    Meter::start(&group)?.print_memory("after scrapes", printer)
}

fn source(number: usize, database: &Path) -> Outcome<Value> {
    let config = json!({
        "connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector",
        "tasks.max": TABLES.len().to_string(),
        "connection.url": format!("jdbc:sqlite:{}", database.display()),
        "table.whitelist": TABLES.join(","),
        "mode": "incrementing", "incrementing.column.name": "id",
        "topic.prefix": "scale-",
        "poll.interval.ms": POLL.as_millis().to_string(),
    });
    Ok(json!({ "name": format!("scale-{number}"), "config": config }))
}

fn write_documents(
    folder: &Path,
    documents: impl Iterator<Item = Outcome<Value>>,
) -> Outcome<std::path::PathBuf> {
    let mut text = String::new();
    for document in documents {
        text.push_str(&document?.to_string());
        text.push('\n');
    }
    let file = folder.join("connectors.json");
    std::fs::write(&file, text)?;
    Ok(file)
}

fn apply(group: &Group, file: &Path) -> Outcome<()> {
    let mut command = std::process::Command::new(binary("kcctl")?);
    command.arg(format!("--cluster={}", group.grpc(0)));
    let output = command.arg("apply").arg("-f").arg(file).output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("kcctl apply: {}", String::from_utf8_lossy(&output.stderr)).into())
}

async fn show(group: &Group, printer: &Printer) -> Outcome<()> {
    let path = "/connectors?expand=status";
    let leader = group.leader()?;
    for (node, kind) in [(leader, "leader"), ((leader + 1) % NODES, "follower")] {
        let list = || async { group.nodes[node].rest.get(path).await.is_some() };
        printer.time("status", kind, 200.0, list).await?;
    }
    Ok(())
}

/// Returns the worker and state of every task.
async fn tasks_of(rest: &Rest) -> Option<Vec<(String, String)>> {
    let all = rest.get("/connectors?expand=status").await?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let tasks = all
        .as_object()?
        .values()
        .flat_map(|entry| entry["status"]["tasks"].as_array().cloned().unwrap_or_default());
    Some(
        tasks
            .map(|task| (text(&task["worker_id"]), text(&task["state"])))
            .collect(),
    )
}

async fn count_of(rest: &Rest, worker: &str) -> Option<usize> {
    let tasks = tasks_of(rest).await?;
    Some(tasks.iter().filter(|(id, _)| id == worker).count())
}

async fn wait_running(rest: &Rest, tasks: usize) -> Outcome<()> {
    let end = Instant::now() + TIMEOUT;
    loop {
        let all = tasks_of(rest).await.unwrap_or_default();
        let running = all.iter().filter(|(_, state)| state == "RUNNING").count();
        if running == tasks {
            return Ok(());
        }
        if Instant::now() > end {
            return Err(format!("{running} of {tasks} tasks run after {TIMEOUT:?}").into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The rows that all sources read.
struct Database {
    path: std::path::PathBuf,
    connection: Connection,
}

impl Database {
    fn create(path: &Path) -> Outcome<Self> {
        let connection = Connection::open(path)?;
        // Use WAL mode, so that readers do not wait for the writer.
        connection.execute_batch("PRAGMA journal_mode=WAL")?;
        for table in TABLES {
            connection.execute_batch(&format!(
                "CREATE TABLE {table} (id INTEGER PRIMARY KEY, text TEXT)"
            ))?;
        }
        Ok(Self {
            path: path.to_owned(),
            connection,
        })
    }

    /// Inserts one row into each table per poll interval, for the duration `during`.
    async fn load(&self, during: Duration) -> Outcome<()> {
        let begun = Instant::now();
        while begun.elapsed() < during {
            for table in TABLES {
                self.connection
                    .execute_batch(&format!("INSERT INTO {table} (text) VALUES ('row')"))?;
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }
}
