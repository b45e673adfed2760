//! The command line of `migrate`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use super::shadow::{self, ShadowArgs};
use crate::args::{OutputArgs, durations};

#[derive(Debug, Subcommand)]
pub(crate) enum MigrateCommand {
    /// Shows whether each connector is ready to move, differs in Towpath, or is blocked; changes nothing
    Plan {
        #[command(flatten)]
        scope: MigrationScope,
        /// Explain each difference, and print the warnings and other notes
        #[arg(short, long)]
        verbose: bool,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Runs connectors in Towpath beside Kafka Connect, and compares the results; writes nothing that production reads
    ///
    /// Exits with 1 if a connector differs, and otherwise with 2 if one has no verdict.
    #[command(after_help = shadow::EXAMPLES)]
    Shadow(ShadowArgs),
    /// Moves connectors to Towpath one at a time; one that fails there is moved back
    Run(MoveArgs),
    /// Moves connectors back to Kafka Connect
    Rollback(MoveArgs),
}

#[derive(Debug, Args)]
pub(crate) struct MigrationScope {
    /// The connectors [default: all connectors in Kafka Connect]
    #[arg(value_name = "NAME")]
    pub(crate) names: Vec<String>,
    /// The Kafka Connect cluster: http(s)://HOST:PORT, or the name of a context
    #[arg(long, value_name = "URL|CONTEXT")]
    pub(crate) connect: String,
    /// The file that records progress, so that an interrupted move can continue
    #[arg(long, value_name = "FILE", default_value = "kcctl-migrate.json")]
    pub(crate) journal: PathBuf,
    #[command(flatten)]
    pub(crate) accepted: AcceptedRisks,
}

/// Differences that stop a move to Towpath unless the user confirms them.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct AcceptedRisks {
    /// Move a connector even if Towpath's workers have a different default converter, or the records in its topics do
    /// not match Towpath's converters
    #[arg(long)]
    pub(crate) accept_other_converter: bool,
    /// Move a connector even if Towpath cannot resolve a `${provider:…}` reference in its configuration and uses it
    /// literally
    #[arg(long)]
    pub(crate) accept_unresolved: bool,
}

#[derive(Debug, Args)]
pub(crate) struct MoveArgs {
    #[command(flatten)]
    pub(crate) scope: MigrationScope,
    /// How long a connector must stay healthy before its move counts as complete
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = durations::parse)]
    pub(crate) watch: Duration,
    /// Which cluster's source offsets to use in a rollback, if they have changed in both clusters since the move
    #[arg(long, value_name = "CLUSTER", value_enum)]
    pub(crate) offsets_from: Option<OffsetsFrom>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum OffsetsFrom {
    Connect,
    Towpath,
}
