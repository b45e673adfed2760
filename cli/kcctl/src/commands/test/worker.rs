//! Runs the worker executable once, exchanging JSON over its standard input and output. The worker's `dry_run` module
//! implements the other side.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::error::TestError;

const PROGRAM: &str = "towpath-worker";

#[derive(Serialize)]
pub(super) struct Request<'a> {
    pub(super) config: Vec<(String, String)>,
    pub(super) worker: Vec<(String, String)>,
    pub(super) plugins: Vec<PathBuf>,
    pub(super) kind: Option<Kind>,
    pub(super) records: Vec<&'a Value>,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Source,
    Sink,
}

#[derive(Deserialize)]
pub(super) struct Answer {
    pub(super) kind: Kind,
    pub(super) warnings: Vec<String>,
    /// One outcome per input record.
    pub(super) outcomes: Vec<Outcome>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome {
    Record(Value),
    Dropped,
    Failed(String),
}

pub(super) fn default_program() -> PathBuf {
    let sibling = std::env::current_exe().map(|kcctl| kcctl.with_file_name(PROGRAM));
    sibling
        .ok()
        .filter(|path| path.is_file())
        .unwrap_or_else(|| PROGRAM.into())
}

pub(super) fn ask(program: &Path, request: &Request<'_>) -> Result<Answer, TestError> {
    let not_run = |cause| TestError::NoWorker(program.to_owned(), cause);
    let json = serde_json::to_vec(request)?;
    let mut child = Command::new(program)
        .arg("--dry-run-records")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(not_run)?;
    // Writing all input before reading cannot deadlock, because the worker reads all input before it writes.
    let sent = child.stdin.take().expect("it is piped").write_all(&json);
    let output = child.wait_with_output().map_err(not_run)?;
    match serde_json::from_slice::<Result<Answer, String>>(&output.stdout) {
        Ok(Ok(answer)) if sent.is_ok() && answer.outcomes.len() == request.records.len() => Ok(answer),
        Ok(Err(message)) => Err(TestError::Refused(message)),
        Ok(Ok(_)) | Err(_) => Err(TestError::NoAnswer(program.to_owned())),
    }
}
