//! `kcctl`: a command-line client that uses only the public API.

mod api;
mod args;
mod command_log;
mod commands;
mod completion;
mod config;
mod contexts;
mod documents;
pub mod embedded;
mod failure;
mod files;
mod kafka_connect_text;
mod libpq;
mod output;
mod passwords;
mod printer;
mod session;
mod style;
mod table;
mod target;
mod traces;
mod untrusted_text;
mod version;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _};

use commands::{Cli, Command};
use failure::{CommandError, Exit};
use printer::Printer;
use traces::CommandTrace;

/// Runs the `kcctl` program and returns its exit code. Call it once, from `main`.
pub fn run() -> ExitCode {
    let arguments = Cli::command().try_get_matches();
    let arguments = arguments.unwrap_or_else(|error| exit_for_usage(error));
    let cli = match Cli::from_arg_matches(&arguments) {
        Ok(cli) => cli,
        Err(error) => error.format(&mut Cli::command()).exit(),
    };
    let printer = Printer::new(cli.global.quiet, config::no_color());
    let trace = CommandTrace::begin(&arguments, &printer);
    let is_comparison = matches!(
        cli.command,
        Command::Verify(_) | Command::Migrate(commands::MigrateCommand::Shadow(_))
    );
    let result = run_command(&printer, cli, trace.as_ref());
    let written = printer.finish().map_err(CommandError::Output);
    let result = result.and(written).map_err(|failure| match failure {
        CommandError::Reported => failure,
        _ if is_comparison => CommandError::NotCompared(Box::new(failure)),
        _ => failure,
    });
    let exit = report(&printer, result);
    if let Some(trace) = trace {
        trace.end(exit, &printer);
    }
    ExitCode::from(exit as u8)
}

/// Prints the help or a usage error, without any password that the command line has, and exits.
pub fn exit_for_usage(error: clap::Error) -> ! {
    args::usage::without_secrets(error).exit()
}

/// Prints the error, if any.
fn report(printer: &Printer, result: Result<(), CommandError>) -> Exit {
    match result {
        Ok(()) => Exit::Success,
        Err(CommandError::Reported) => Exit::Failure,
        Err(failure) => {
            failure.print(printer);
            failure.exit()
        }
    }
}

fn run_command(printer: &Printer, cli: Cli, trace: Option<&CommandTrace>) -> Result<(), CommandError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime of one thread needs nothing that could be missing");
    let command = async {
        tokio::select! {
            biased;
            result = commands::run(printer, cli) => result,
            never = printer.animate() => match never {},
        }
    };
    match trace {
        Some(trace) => runtime.block_on(trace.operation.run(command)),
        None => runtime.block_on(command),
    }
}
