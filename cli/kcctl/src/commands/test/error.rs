//! Why the tests in a file cannot be run.

use std::io;
use std::path::PathBuf;

use towpath_config_files::properties::PropertiesError;

use crate::failure::CommandError;

#[derive(Debug, thiserror::Error)]
pub(super) enum TestError {
    #[error("`{}` cannot be read", .0.display())]
    Read(PathBuf, #[source] io::Error),
    #[error("`{}` is not a valid properties file", .0.display())]
    Properties(PathBuf, #[source] PropertiesError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Yaml(#[from] yaml_serde::Error),
    #[error(transparent)]
    Connector(Box<CommandError>),
    #[error("`connector` must be a file with one connector, but it has {0}")]
    SeveralConnectors(usize),
    #[error("`cases` is empty; add one with `in` and `out`")]
    NoCases,
    #[error("the directory has no test file; a test file is YAML or JSON with `cases`")]
    NoTests,
    #[error("`{}` cannot be run; install it next to kcctl, or pass `--worker-program`", .0.display())]
    NoWorker(PathBuf, #[source] io::Error),
    #[error("`{}` gave no usable answer; use a worker of the same version as kcctl", .0.display())]
    NoAnswer(PathBuf),
    #[error("{0}")]
    Refused(String),
}
