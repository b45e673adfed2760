//! `test`: runs sample records through a connector's transforms and converters. kcctl reads the test files and compares
//! the results; the worker executable, which has the plugins, processes the records.

mod compare;
mod error;
mod file;
mod find;
mod worker;

use std::path::{Path, PathBuf};

use clap::Args;

use self::error::TestError;
use self::file::TestFile;
use crate::failure::CommandError;
use crate::printer::Printer;
use crate::untrusted_text::sanitize_line;

#[derive(Debug, Args)]
pub(crate) struct TestArgs {
    /// Test files (YAML or JSON), or directories to search for them. A file has a `connector` or a `config`, and `cases`
    /// with `in` and `out`
    #[arg(required = true, value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
    /// The worker executable whose plugins are used [default: towpath-worker, next to kcctl or on the PATH]
    #[arg(long, value_name = "PROGRAM")]
    pub(crate) worker_program: Option<PathBuf>,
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
    let failed = |file: &Path, error: TestError| CommandError::Test {
        file: file.to_owned(),
        source: Box::new(error),
    };
    for path in &args.files {
        for file in find::test_files(path).map_err(|error| failed(path, error))? {
            run_file(printer, &program, &file, &mut tally).map_err(|error| failed(&file, error))?;
        }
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
