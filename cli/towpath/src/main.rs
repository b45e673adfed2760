//! `towpath`: the control plane and a worker in one process. `dev` is for trying things out; `server` keeps its state on
//! disk and can grow into a cluster; `standalone` is the equivalent of `connect-standalone`; `replicate` runs one
//! copy of a database.

mod addresses;
mod api;
mod certs;
mod cluster;
mod credentials;
mod demo;
mod dev;
mod kafka;
mod no_kafka;
mod offset_file;
mod planes;
mod plugin;
mod printer;
mod replicate;
mod server;
mod standalone;
mod takeover;

use std::ffi::OsStr;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::str::FromStr;
use std::time::Duration;

use clap::{Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use towpath_telemetry::{LogFormat, Program, Traces, init_subscriber, log_layer};
use towpath_types::{LogLevels, release};
use tracing_subscriber::Layer as _;
use tracing_subscriber::filter::Targets;

use crate::printer::Printer;

#[global_allocator]
static ALLOCATOR: towpath_allocator::Allocator = towpath_allocator::Allocator;

/// Kafka Connect without a JVM: control plane and worker in one process.
#[derive(Debug, Parser)]
#[command(name = "towpath", version = release::description())]
struct Cli {
    /// The log level, or a list of levels by module
    #[arg(long, env = "TOWPATH_LOG", global = true, display_order = 100, value_parser = checked::<LogLevels>)]
    log: Option<String>,
    /// The log format: `text`, or `json` for one object per line [default: text]
    #[arg(long, env = "TOWPATH_LOG_FORMAT", global = true, display_order = 100, value_parser = checked::<LogFormat>)]
    log_format: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Copies a database to another database or a search engine, and keeps the copy up to date, without Kafka
    ///
    /// Repeat the command to continue after a stop or a crash. Passwords can come from PGPASSWORD, ~/.pgpass, MYSQL_PWD,
    /// or '${env:NAME}' in a URL. If the source needs preparation, standard output has the SQL script.
    Replicate(Box<replicate::ReplicateArgs>),
    /// Runs everything in one process with no setup: an in-memory broker (or your own), control plane, worker and REST
    /// API
    Dev(dev::DevArgs),
    /// Runs a persistent control plane node and a worker in one process, in place of connect-distributed or a Kafka
    /// Connect container
    Server(Box<server::ServerArgs>),
    /// Runs like connect-standalone, from a worker properties file and connector files
    Standalone(standalone::StandaloneArgs),
    /// Installs plugins on this machine
    #[command(subcommand)]
    Plugin(plugin::PluginCommand),
    /// Prepares a cluster of several machines
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Issues certificates for nodes, workers and users; without arguments, a set for trying TLS on this machine
    Certs(certs::CertsArgs),
    /// Hashes passwords and generates tokens for an access file
    #[command(subcommand)]
    Credentials(credentials::CredentialsCommand),
}

/// How long to wait for the final trace export on exit.
const TRACES_DEADLINE: Duration = Duration::from_secs(2);

/// Runs the program that this executable was invoked as.
fn main() -> ExitCode {
    release::set_commit(option_env!("TOWPATH_COMMIT"));

    let invoked_as = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    match invoked_as.file_name().and_then(OsStr::to_str) {
        Some(name @ "towpath-control-plane") => {
            set_process_name(name);
            towpath_server::run()
        }
        Some(name @ "towpath-worker") => {
            set_process_name(name);
            towpath_worker::run(towpath_worker::plugins())
        }
        _ => run(),
    }
}

/// Sets the name that `ps` and `pkill` use. This works only on Linux.
fn set_process_name(name: &str) {
    let _best_effort = std::fs::write("/proc/self/comm", name);
}

fn run() -> ExitCode {
    let cli = Cli::try_parse().unwrap_or_else(|error| towpath_kcctl::exit_for_usage(error));
    let mut printer = Printer::new();

    let log_format = match init_log(&cli) {
        Ok(format) => format,
        Err(error) => {
            printer.error(&format!("error: the log settings cannot be used: {error}"));
            return ExitCode::FAILURE;
        }
    };
    if let Command::Replicate(args) = &cli.command {
        printer.log = args.copy.command_log(log_format);
        if args.copy.is_status() {
            return replicate::show_status(args, log_format, &mut printer);
        }
    }
    if matches!(cli.command, Command::Server(_) | Command::Standalone(_)) {
        towpath_telemetry::unoptimized::log();
    }

    let traces = match start_traces() {
        Ok(traces) => traces,
        Err(error) => {
            print_error(&mut printer, &error);
            return ExitCode::FAILURE;
        }
    };

    let runtime = match towpath_worker::task_runtime() {
        Ok(runtime) => runtime,
        Err(error) => {
            printer.error(&format!("error: the runtime cannot be started: {error}"));
            return ExitCode::FAILURE;
        }
    };

    let stop = CancellationToken::new();
    let mut signals = tokio::task::JoinSet::new();
    if !matches!(
        cli.command,
        Command::Cluster(_) | Command::Certs(_) | Command::Credentials(_)
    ) {
        signals.spawn_on(stop_on_signal(stop.clone()), runtime.handle());
    }
    if matches!(cli.command, Command::Dev(_) | Command::Replicate(_)) && !ignores_hangup() {
        signals.spawn_on(stop_on_hangup(stop.clone()), runtime.handle());
    }

    let code = runtime.block_on(async {
        match cli.command {
            Command::Replicate(args) => Box::pin(replicate::run(*args, &mut printer, stop)).await,
            Command::Dev(args) => exit_code(dev::run(args, &mut printer, stop).await, &mut printer),
            Command::Server(args) => Box::pin(server::run(*args, stop)).await,
            Command::Standalone(args) => standalone::run(args, &mut printer, stop).await,
            Command::Plugin(command) => {
                let outcome = Box::pin(plugin::run(command, &mut printer, stop)).await;
                exit_code(outcome, &mut printer)
            }
            Command::Cluster(command) => exit_code(cluster::run(&command, &mut printer), &mut printer),
            Command::Certs(args) => exit_code(certs::run(args, &mut printer).await, &mut printer),
            Command::Credentials(command) => exit_code(credentials::run(command, &mut printer), &mut printer),
        }
    });

    // Do not wait for tasks that are blocked in librdkafka on an unreachable broker.
    runtime.shutdown_background();
    // Ignore the result: export failures have already been logged.
    traces.end(TRACES_DEADLINE);
    code
}

fn exit_code(outcome: Result<(), impl std::error::Error + 'static>, printer: &mut Printer) -> ExitCode {
    let Err(error) = outcome else {
        return ExitCode::SUCCESS;
    };
    print_error(printer, &error);
    ExitCode::FAILURE
}

fn start_traces() -> Result<Traces, towpath_telemetry::TracesError> {
    Traces::start(&Program {
        name: "towpath",
        version: env!("CARGO_PKG_VERSION"),
        instance: None,
    })
}

/// Starts a graceful shutdown on the first SIGTERM or SIGINT.
async fn stop_on_signal(stop: CancellationToken) {
    let (Ok(mut terminate), Ok(mut interrupt)) =
        (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
    else {
        tracing::error!("cannot install signal handlers; the process can only be killed");
        return;
    };
    tokio::select! { _ = terminate.recv() => {}, _ = interrupt.recv() => {} }
    stop.cancel();
}

/// Starts a graceful shutdown when the terminal is closed.
async fn stop_on_hangup(stop: CancellationToken) {
    if let Ok(mut hangup) = signal(SignalKind::hangup()) {
        hangup.recv().await;
        stop.cancel();
    }
}

/// Whether the process was started with `nohup`, which a handler for SIGHUP would undo.
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    match mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()) {
        // SIGHUP is signal 1.
        Some(mask) => mask & 1 != 0,
        // Only Linux exposes the signal mask. Elsewhere, rely on `nohup` never leaving standard output on a terminal.
        None => !std::io::stdout().is_terminal(),
    }
}

/// Prints an error followed by its causes.
fn print_error(printer: &mut Printer, error: &(dyn std::error::Error + 'static)) {
    printer.error(&format!("error: {}", towpath_types::Chain(error)));
}

/// Validates a flag but keeps its text, because `server` defines the same flags as text and clap requires one type.
fn checked<T: FromStr>(text: &str) -> Result<String, T::Err> {
    text.parse::<T>().map(|_| text.to_owned())
}

/// Sets up logging to standard error.
fn init_log(cli: &Cli) -> Result<LogFormat, Box<dyn std::error::Error>> {
    let mut levels = cli.log.clone();
    let mut format = cli.log_format.clone();
    let mut default_levels = "info";
    match &cli.command {
        Command::Dev(args) => default_levels = args.log_levels(),
        Command::Plugin(_) => default_levels = "warn",
        Command::Server(args) => (levels, format) = args.log_settings(),
        _ => {}
    }

    let levels: LogLevels = levels.as_deref().unwrap_or(default_levels).parse()?;
    let format: LogFormat = format.as_deref().unwrap_or("text").parse()?;

    let mut printed = log_layer(format);
    if matches!(cli.command, Command::Replicate(_)) && cli.log.is_none() {
        // The command prints the connectors' problems itself. Their log is still collected for the API.
        let storage = Targets::new()
            .with_target("towpath_local_log", tracing::Level::WARN)
            .with_target("towpath::no_kafka", tracing::Level::WARN);
        printed = printed.with_filter(storage).boxed();
    }

    let log = printed.and_then(towpath_worker::log_lines());
    init_subscriber(towpath_worker::log_filter(&levels)?, log);
    Ok(format)
}
