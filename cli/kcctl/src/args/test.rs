//! Arguments of `test`.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct TestArgs {
    /// Test files (YAML or JSON): a `connector` or a `config`, and `cases` with `in` and `out`
    #[arg(required = true, value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
    /// The worker executable whose plugins are used [default: towpath-worker, next to kcctl or on the PATH]
    #[arg(long, value_name = "PROGRAM")]
    pub(crate) worker_program: Option<PathBuf>,
}
