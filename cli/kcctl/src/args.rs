//! Command-line arguments. The `commands` module executes them.

mod durations;
mod events;
mod history;
mod members;
mod migrate;
mod monitoring;
mod offsets;
mod records;
mod test;
mod verbs;
mod workers;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

pub(crate) use durations::show as show_duration;
pub(crate) use events::EventsArgs;
pub(crate) use history::{DiffArgs, HistoryArgs, RollbackArgs};
pub(crate) use test::TestArgs;
pub(crate) use verbs::{
    ApplyArgs, ConfigCommand, ConnectorNoun, DeleteArgs, DeleteNoun, DescribeCommand, DescribeConnectorArgs,
    DescribePluginArgs, GetCommand, LoggerArgs, LoggerScope, OffsetsArgs, PatchArgs, PatchCommand,
    PatchLoggerArgs, PluginType, PluginsArgs, RestartArgs, RestartCommand, RestartTaskArgs, Selection,
    SetContextArgs, StopArgs, StopCommand, Tasks,
};

pub(crate) use members::{AddArgs, IdentityArgs, MembersCommand};
pub(crate) use migrate::{AcceptedRisks, MigrateCommand, MoveArgs, OffsetsFrom};
pub(crate) use monitoring::{LogsArgs, SortBy, TopArgs};
pub(crate) use offsets::{PatchOffsetsArgs, ResetCommand, ResetOffsetsArgs};
pub(crate) use records::{DeadLettersArgs, ReplayArgs, TapArgs};
pub(crate) use workers::{DescribeWorkerArgs, DrainArgs, WorkerCommand};

use crate::output::Format;

/// A command-line client for Kafka Connect and Towpath.
#[derive(Debug, Parser)]
#[command(
    name = "kcctl",
    version,
    arg_required_else_help = true,
    subcommand_required = true
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: GlobalArgs,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct GlobalArgs {
    /// The context to use instead of the current one
    #[arg(long, global = true, env = "KCCTL_CONTEXT", value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// The cluster to use instead of a context's: http(s)://HOST:PORT (REST) or grpc(s)://HOST:PORT
    #[arg(long, global = true, value_name = "URL")]
    pub(crate) cluster: Option<String>,
    /// Timeout for each request, including retries: 500ms, 10s, 2m
    #[arg(long, global = true, value_name = "DURATION", default_value = "90s", value_parser = durations::parse)]
    pub(crate) timeout: Duration,
    /// Print only the requested output and errors
    #[arg(short, long, global = true)]
    pub(crate) quiet: bool,
    /// The file that stores the contexts [default: ~/.kcctl]
    #[arg(long, global = true, env = "KCCTL_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct OutputArgs {
    /// Output format
    #[arg(
        short,
        long,
        visible_alias = "output-format",
        value_name = "FORMAT",
        ignore_case = true
    )]
    pub(crate) output: Option<Format>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Shows the cluster's URL, Kafka cluster ID and versions
    Info(OutputArgs),
    /// Sets or shows the contexts of this client
    #[command(subcommand, arg_required_else_help = true)]
    Config(ConfigCommand),
    /// Lists connectors, plugins, offsets, dead letters, workers or loggers
    #[command(subcommand, arg_required_else_help = true)]
    Get(GetCommand),
    /// Shows connectors, a plugin or workers in detail
    #[command(subcommand, arg_required_else_help = true)]
    Describe(DescribeCommand),
    /// Shows connector and worker events, and who triggered them (Towpath only)
    Events(EventsArgs),
    /// Shows the workers' log lines for a connector (Towpath only)
    Logs(LogsArgs),
    /// Shows the newest records in a connector's topics (Towpath only)
    Tap(TapArgs),
    /// Resends a sink's dead letters to their original topics, where every consumer sees them (Towpath only)
    Replay(ReplayArgs),
    /// Shows a live view of connector, task or worker activity (Towpath only)
    ///
    /// Keys: c, t and w switch to connectors, tasks and workers; s changes the sort column; the arrow keys scroll; q
    /// quits.
    Top(TopArgs),
    /// Creates or updates connectors from files or standard input
    Apply(ApplyArgs),
    /// Compares a connector's configuration with a file, or two of its revisions
    Diff(DiffArgs),
    /// Lists the configuration history of a connector (Towpath only)
    History(HistoryArgs),
    /// Restores an earlier configuration of a connector (Towpath only)
    Rollback(RollbackArgs),
    /// Tests a connector's transforms and converters on sample records, without a cluster
    Test(TestArgs),
    /// Changes individual settings or offsets of connectors, or a log level
    #[command(subcommand, arg_required_else_help = true)]
    Patch(PatchCommand),
    /// Removes the offsets of connectors
    #[command(subcommand, arg_required_else_help = true)]
    Reset(ResetCommand),
    /// Restarts connectors or tasks
    #[command(subcommand, arg_required_else_help = true)]
    Restart(RestartCommand),
    /// Pauses connectors
    #[command(subcommand, arg_required_else_help = true)]
    Pause(ConnectorNoun),
    /// Resumes paused or stopped connectors
    #[command(subcommand, arg_required_else_help = true)]
    Resume(ConnectorNoun),
    /// Stops connectors, but does not delete them
    #[command(subcommand, arg_required_else_help = true)]
    Stop(StopCommand),
    /// Deletes connectors, or the offsets of connectors
    Delete(DeleteArgs),
    /// Drains or undrains a worker (Towpath only)
    #[command(subcommand, arg_required_else_help = true)]
    Worker(WorkerCommand),
    /// Manages the nodes of the control plane, and backs up its state (Towpath only)
    #[command(subcommand, arg_required_else_help = true)]
    Cluster(MembersCommand),
    /// Moves the connectors of a live Kafka Connect cluster to Towpath, and back
    #[command(subcommand, arg_required_else_help = true)]
    Migrate(MigrateCommand),
    /// Prints a completion script for a shell, to be sourced
    Completion { shell: crate::completion::Shell },
    /// Names of connectors on one line, for completion scripts
    #[command(hide = true)]
    ConnectorNameCompletions,
    /// Names of tasks on one line, for completion scripts
    #[command(hide = true)]
    TaskNameCompletions,
    /// Names of workers on one line, for completion scripts
    #[command(hide = true)]
    WorkerNameCompletions,
    /// Names of contexts on one line, for completion scripts
    #[command(hide = true)]
    ContextNameCompletions,
    /// Classes of plugins on one line, for completion scripts
    #[command(hide = true)]
    PluginNameCompletions,
    /// Names of loggers on one line, for completion scripts
    #[command(hide = true)]
    LoggerNameCompletions,
}
