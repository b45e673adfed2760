//! `move` and `rebalance --dry-run`.

use clap::{Args, Subcommand};
use towpath_wire::v1;

use super::get::print_table;
use super::lifecycle::TaskId;
use crate::args::OutputArgs;
use crate::failure::CommandError;
use crate::output::{self, Format};
use crate::session::Session;
use crate::table::{self, Column};

#[derive(Debug, Subcommand)]
pub(crate) enum MoveCommand {
    /// Moves a task
    Task {
        /// The task, as my-connector/0
        #[arg(value_name = "NAME/ID")]
        task: TaskId,
        #[command(flatten)]
        destination: Destination,
    },
    /// Moves a connector instance, without its tasks
    Connector {
        /// Name of the connector
        #[arg(value_name = "CONNECTOR NAME")]
        name: String,
        #[command(flatten)]
        destination: Destination,
    },
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct Destination {
    /// The worker to move it to and pin it to, as `kcctl get workers` shows it
    #[arg(long, value_name = "WORKER NAME")]
    to: Option<String>,
    /// Remove the pin, so that a rebalance may move it again
    #[arg(long)]
    unpin: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RebalanceArgs {
    /// Only show the moves. Required, because the control plane makes them automatically
    #[arg(long, required = true)]
    dry_run: bool,
    /// What to balance across the workers [default: the control plane's --balance]
    #[arg(long, value_parser = ["count", "load"])]
    balance: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn move_unit(session: &Session<'_>, command: MoveCommand) -> Result<(), CommandError> {
    let (what, name, task, destination) = match command {
        MoveCommand::Task { task, destination } => (
            format!("task {task}"),
            task.connector,
            Some(task.number),
            destination,
        ),
        MoveCommand::Connector { name, destination } => {
            (format!("connector {name}"), name, None, destination)
        }
    };
    session
        .cluster
        .pin(&name, task, destination.to.as_deref())
        .await?;
    session.printer.note(&match destination.to {
        Some(worker) => format!("Pinned {what} to worker {worker}"),
        None => format!("Unpinned {what}"),
    });
    Ok(())
}

pub(super) async fn dry_run(session: &Session<'_>, args: &RebalanceArgs) -> Result<(), CommandError> {
    let balance = args.balance.as_deref().unwrap_or_default();
    let plan = session.cluster.dry_run_rebalance(balance).await?;
    match args.output.format() {
        Format::Table => print_plan(session, &plan),
        format => output::print(session.printer, format, &plan),
    }
    Ok(())
}

fn print_plan(session: &Session<'_>, plan: &v1::RebalancePlan) {
    let print = |headings: &[&'static str], rows: Vec<Vec<String>>| {
        let columns: Vec<_> = headings.iter().copied().map(Column::new).collect();
        if !rows.is_empty() {
            print_table(session, &table::render(&columns, &rows, session.printer.style()));
        }
    };

    let headings = [
        "WORKER",
        "ZONE",
        "CORES",
        "MB/S",
        "MB",
        "TASKS",
        "TASKS AFTER",
        "LOAD",
        "LOAD AFTER",
    ];
    print(&headings, plan.workers.iter().map(worker_row).collect());
    print(
        &["MOVE", "FROM", "TO", "REASON"],
        plan.moves.iter().map(move_row).collect(),
    );
    let pin_row = |pin: &v1::PinnedUnit| vec![unit_name(&pin.connector, pin.task), pin.worker.clone()];
    print(&["PINNED", "WORKER"], plan.pins.iter().map(pin_row).collect());

    if plan.moves.is_empty() {
        session
            .printer
            .note(&format!("A rebalance by {} would move nothing", plan.balance));
    }
    if plan.unmeasured_tasks > 0 {
        session.printer.note(&format!(
            "Tasks whose load is not known yet: {}",
            plan.unmeasured_tasks
        ));
    }
}

fn worker_row(worker: &v1::PlannedWorker) -> Vec<String> {
    vec![
        worker.name.clone(),
        worker.zone.clone().unwrap_or_default(),
        format!("{:.2}", worker.cpu_cores),
        format!("{:.1}", worker.bytes_per_second / 1e6),
        format!("{:.0}", worker.memory_bytes / 1e6),
        worker.tasks.to_string(),
        worker.tasks_after.to_string(),
        format!("{:.0}", worker.load),
        format!("{:.0}", worker.load_after),
    ]
}

fn move_row(planned: &v1::PlannedMove) -> Vec<String> {
    vec![
        unit_name(&planned.connector, planned.task),
        planned.from_worker.clone(),
        planned.to_worker.clone().unwrap_or_default(),
        planned.reason.clone(),
    ]
}

fn unit_name(connector: &str, task: Option<u32>) -> String {
    task.map_or_else(|| connector.to_owned(), |task| format!("{connector}/{task}"))
}
