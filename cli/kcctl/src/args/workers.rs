//! Arguments of the commands for workers.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::{OutputArgs, durations};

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
