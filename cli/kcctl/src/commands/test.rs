//! `test`: runs sample records through a connector's transforms and converters. kcctl reads the test files and compares
//! the results; the worker executable, which has the plugins, processes the records.

mod compare;
mod file;
mod worker;

use std::io;
use std::path::{Path, PathBuf};

use towpath_config_files::properties::PropertiesError;

use crate::args::TestArgs;
use crate::failure::CommandError;
use crate::printer::Printer;
use crate::untrusted_text::sanitize_line;
use file::TestFile;

#[derive(Debug, thiserror::Error)]
pub(crate) enum TestError {
    #[error("`{}` cannot be read", .0.display())]
    Read(PathBuf, #[source] io::Error),
    #[error("`{}` is not a valid properties file", .0.display())]
    Properties(PathBuf, #[source] PropertiesError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Yaml(#[from] serde_yaml_ng::Error),
    #[error(transparent)]
    Connector(Box<CommandError>),
    #[error("`connector` must be a file with one connector, but it has {0}")]
    SeveralConnectors(usize),
    #[error("`cases` is empty; add one with `in` and `out`")]
    NoCases,
    #[error("`{}` cannot be run; install it next to kcctl, or pass `--worker-program`", .0.display())]
    NoWorker(PathBuf, #[source] io::Error),
    #[error("`{}` gave no usable answer; use a worker of the same version as kcctl", .0.display())]
    NoAnswer(PathBuf),
    #[error("{0}")]
    Refused(String),
}

#[derive(Default)]
struct Tally {
    passed: usize,
    failed: usize,
}

pub(super) fn run(printer: &Printer, args: &TestArgs) -> Result<(), CommandError> {
    let program = args
        .worker_program
        .clone()
        .unwrap_or_else(worker::default_program);
    let mut tally = Tally::default();
    for file in &args.files {
        run_file(printer, &program, file, &mut tally).map_err(|error| CommandError::Test {
            file: file.clone(),
            source: Box::new(error),
        })?;
    }
    printer.note(&format!("{} passed, {} failed", tally.passed, tally.failed));
    if tally.failed > 0 {
        return Err(CommandError::Reported);
    }
    Ok(())
}

fn run_file(printer: &Printer, program: &Path, path: &Path, tally: &mut Tally) -> Result<(), TestError> {
    let file = TestFile::read(path)?;
    let answer = worker::ask(program, &file.request(path.parent().unwrap_or(path))?)?;
    for warning in &answer.warnings {
        printer.warning(&sanitize_line(&format!("{}: {warning}", path.display())));
    }
    for (number, (case, outcome)) in (1..).zip(file.cases.iter().zip(&answer.outcomes)) {
        let name = case.name.clone().unwrap_or_else(|| format!("case {number}"));
        let label = sanitize_line(&format!("{}: {name}", path.display()));
        let problems = compare::problems(case, outcome, answer.kind);
        if problems.is_empty() {
            tally.passed += 1;
            printer.note(&format!("ok      {label}"));
            continue;
        }
        tally.failed += 1;
        printer.line(&format!("{}  {label}", printer.style().red("FAILED")));
        for problem in problems {
            printer.line(&format!("    {}", sanitize_line(&problem)));
        }
    }
    Ok(())
}
