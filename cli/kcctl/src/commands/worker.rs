//! `get workers`, `describe worker`, `worker drain` and `worker undrain`.

use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep};

use super::get::print_table;
use super::selection::deduplicated;
use crate::api::{Worker, WorkerUnit};
use crate::args::{OutputArgs, durations};
use crate::failure::CommandError;
use crate::output::{self, Documents, Format};
use crate::session::Session;
use crate::style::Style;
use crate::table::{self, Column, Pairs};

/// How often to poll a draining worker.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub(crate) enum WorkerCommand {
    /// Moves all connectors and tasks off a worker, and keeps it empty
    ///
    /// One at a time, each is stopped, commits its offsets and is started on another worker. The worker stays empty
    /// until `kcctl worker undrain`, or until its process restarts. The command fails if no other worker can run one of
    /// them.
    Drain(DrainArgs),
    /// Lets a drained worker run connectors and tasks again
    Undrain(WorkerName),
}

#[derive(Debug, Args)]
pub(crate) struct WorkerName {
    /// Name of the worker, as `kcctl get workers` shows it
    #[arg(value_name = "WORKER NAME")]
    pub(crate) name: String,
}

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    #[command(flatten)]
    pub(crate) worker: WorkerName,
    /// Do not wait until the worker is empty
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// How long to wait until the worker is empty
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = durations::parse, conflicts_with = "no_wait")]
    pub(crate) wait: Duration,
}

#[derive(Debug, Args)]
pub(crate) struct DescribeWorkerArgs {
    /// Names of workers, as `kcctl get workers` shows them
    #[arg(value_name = "WORKER NAME", required = true)]
    pub(crate) names: Vec<String>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

pub(super) async fn list(session: &Session<'_>, output: OutputArgs) -> Result<(), CommandError> {
    let workers = session.cluster.workers().await?;
    match output.format() {
        Format::Table => print_table(session, &worker_table(&workers, session.printer.style())),
        format => output::print(session.printer, format, &workers),
    }
    Ok(())
}

fn worker_table(workers: &[Worker], style: Style) -> String {
    let columns = ["NAME", "VERSION", "STATE", "UNITS", "LABELS"].map(Column::new);
    let row = |worker: &Worker| {
        vec![
            worker.name.clone(),
            worker.version.clone(),
            worker.state.to_owned(),
            worker.unit_count.to_string(),
            labels(worker),
        ]
    };
    table::render(&columns, &workers.iter().map(row).collect::<Vec<_>>(), style)
}

/// Formats the labels in the syntax of `worker.labels`.
fn labels(worker: &Worker) -> String {
    let labels = worker
        .labels
        .iter()
        .map(|(name, value)| format!("{name}={value}"));
    labels.collect::<Vec<_>>().join(",")
}

pub(super) async fn describe(session: &Session<'_>, args: &DescribeWorkerArgs) -> Result<(), CommandError> {
    let format = args.output.format();
    let mut documents = Documents::new(session.printer, format);
    for name in deduplicated(&args.names) {
        let (worker, units) = session.cluster.worker(&name).await?;
        if format == Format::Table {
            session
                .printer
                .lines(&lines(&worker, &units, session.printer.style()));
        } else {
            documents.print(&document(&worker, &units));
        }
    }
    Ok(())
}

fn document(worker: &Worker, units: &[WorkerUnit]) -> Map<String, Value> {
    let Value::Object(mut document) = json!(worker) else {
        return Map::new();
    };
    document.insert("units".to_owned(), json!(units));
    document
}

fn lines(worker: &Worker, units: &[WorkerUnit], style: Style) -> Vec<String> {
    let mut pairs = Pairs::default();
    pairs
        .add("Name", &worker.name)
        .add("Version", &worker.version)
        .add("State", worker.state)
        .add("Labels", labels(worker));
    let mut lines = pairs.lines(str::to_owned);
    lines.push(format!("{}:", style.heading("Units")));
    let mut pairs = Pairs::default();
    for unit in units {
        let state = style.states(&unit.state);
        let shown = match &unit.obstacle {
            Some(obstacle) => format!("{state}, cannot move: {obstacle}"),
            None => state,
        };
        pairs.add(format!("  {}", unit.name()), shown);
    }
    lines.extend(pairs.lines(str::to_owned));
    lines
}

pub(super) async fn run(session: &Session<'_>, command: WorkerCommand) -> Result<(), CommandError> {
    match command {
        WorkerCommand::Drain(args) => drain(session, &args).await,
        WorkerCommand::Undrain(worker) => {
            session.cluster.set_draining(&worker.name, false).await?;
            session
                .printer
                .note(&format!("Worker {} takes units again", worker.name));
            Ok(())
        }
    }
}

async fn drain(session: &Session<'_>, args: &DrainArgs) -> Result<(), CommandError> {
    let name = &args.worker.name;
    session.cluster.set_draining(name, true).await?;
    if args.no_wait {
        session.printer.note(&format!("Worker {name} is draining"));
        return Ok(());
    }

    let end = Instant::now() + args.wait;
    let mut shown = None;
    loop {
        let left = match session.cluster.worker(name).await {
            Ok((_, units)) => units,
            // The worker has shut down in the meantime, so it is empty.
            Err(error) if error.is_not_found() && shown.is_some() => Vec::new(),
            Err(error) => return Err(error.into()),
        };
        if left.is_empty() {
            session.printer.note(&format!("Drained worker {name}"));
            return Ok(());
        }

        if shown != Some(left.len()) {
            shown = Some(left.len());
            session
                .printer
                .note(&format!("{} left on worker {name}", units(left.len())));
            session
                .printer
                .waiting_for(format!("{} to leave worker {name}", units(left.len())));
        }

        if left.iter().all(|unit| unit.obstacle.is_some()) || Instant::now() + POLL_INTERVAL > end {
            return Err(CommandError::not_drained(name, &left));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn units(count: usize) -> String {
    match count {
        1 => "1 unit".to_owned(),
        count => format!("{count} units"),
    }
}
