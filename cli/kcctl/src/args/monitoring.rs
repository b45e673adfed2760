//! Arguments of `logs` and `top`.

use std::time::Duration;

use clap::{Args, ValueEnum};

use super::{OutputArgs, durations};

#[derive(Debug, Args)]
pub(crate) struct LogsArgs {
    /// Name of the connector
    #[arg(value_name = "CONNECTOR NAME")]
    pub(crate) name: String,
    /// Keep printing new lines, from whichever worker runs the connector
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Only lines of this task
    #[arg(long, value_name = "NUMBER")]
    pub(crate) task: Option<u32>,
    /// Show at most this many of the newest lines
    #[arg(long, value_name = "LINES")]
    pub(crate) tail: Option<u32>,
    /// Only lines newer than this: 30s, 10m, 2h
    #[arg(long, value_name = "DURATION", value_parser = durations::parse)]
    pub(crate) since: Option<Duration>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    /// Only these connectors, or these workers with --workers
    #[arg(value_name = "NAME")]
    pub(crate) names: Vec<String>,
    /// Show tasks
    #[arg(long, conflicts_with = "workers")]
    pub(crate) tasks: bool,
    /// Show workers with their memory and CPU time, which are not available per connector
    #[arg(long)]
    pub(crate) workers: bool,
    /// Sort by this column; numbers are sorted in descending order
    #[arg(long, value_name = "COLUMN", ignore_case = true, default_value = "name")]
    pub(crate) sort: SortBy,
    /// Refresh interval
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = durations::parse)]
    pub(crate) interval: Duration,
    /// Print one table and exit; implied by -o and when standard output is not a terminal
    #[arg(long)]
    pub(crate) once: bool,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// The columns by which `top` can sort.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum SortBy {
    Name,
    State,
    In,
    Out,
    Lag,
    Errors,
    Retries,
    Memory,
    Cpu,
}
