//! Arguments of `history`, `diff` and `rollback`.

use std::path::PathBuf;

use clap::Args;

use super::OutputArgs;

#[derive(Debug, Args)]
pub(crate) struct HistoryArgs {
    /// Name of the connector
    #[arg(value_name = "CONNECTOR NAME")]
    pub(crate) name: String,
    /// With JSON or YAML output, also show secrets
    #[arg(long)]
    pub(crate) show_secrets: bool,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DiffArgs {
    /// Name of the connector; with --file, selects one connector from the files
    #[arg(value_name = "CONNECTOR NAME", required_unless_present = "files")]
    pub(crate) name: Option<String>,
    /// Show what `apply` would change: files, directories, or `-` for standard input
    #[arg(short, long = "file", num_args = 1.., value_name = "FILE", conflicts_with_all = ["from", "to"])]
    pub(crate) files: Vec<PathBuf>,
    /// The revision to compare from [default: the revision before --to]
    #[arg(long, value_name = "REVISION")]
    pub(crate) from: Option<u64>,
    /// The revision to compare to [default: the current revision]
    #[arg(long, value_name = "REVISION")]
    pub(crate) to: Option<u64>,
    /// Also show secrets
    #[arg(long)]
    pub(crate) show_secrets: bool,
    /// Exit with 1 if there is a difference, and with 2 on an error
    #[arg(long)]
    pub(crate) exit_code: bool,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RollbackArgs {
    /// Name of the connector
    #[arg(value_name = "CONNECTOR NAME")]
    pub(crate) name: String,
    /// The revision to restore [default: the one before the current one]
    #[arg(long, value_name = "REVISION")]
    pub(crate) to: Option<u64>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}
