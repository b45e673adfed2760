//! The worker's `main`: parses arguments, reads the properties file, sets up logging and threads, and runs until a
//! signal arrives.

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser};
use futures::future::OptionFuture;
use tokio::signal::unix::{SignalKind, signal};
use towpath_connect::Plugin;
use towpath_kafka::RdKafkaClients;
use towpath_kafka_api::KafkaClients;
use towpath_telemetry::{LogFormat, Program, Traces, init_subscriber, log_layer};
use towpath_types::LogLevels;
use tracing_subscriber::{EnvFilter, Layer, Registry};

use crate::log4j::Log4jFile;
use crate::logging::log_control;
use crate::{Role, VERSION, Worker, WorkerSettings, log_filter, log_lines, task_runtime};

/// The exit code for an invalid configuration: `EX_USAGE` in sysexits.h.
const BAD_CONFIGURATION: u8 = 64;
/// How long flushing the remaining traces may take at shutdown.
const TRACES_DEADLINE: Duration = Duration::from_secs(2);

/// A Towpath worker: runs connectors and tasks, and keeps no state on disk.
#[derive(Debug, Parser)]
#[command(name = "towpath-worker", version = towpath_types::release::description())]
struct Args {
    /// The worker configuration, as for connect-distributed, plus `control.plane.endpoints`. Optional if the variables
    /// of Confluent's or Debezium's image are set
    #[arg(value_name = "worker.properties")]
    properties: Option<PathBuf>,
    /// For `kcctl test`: run the records on standard input through a pipeline, and exit
    #[arg(long, hide = true, conflicts_with = "properties")]
    dry_run_records: bool,
    /// The log level, or a list of levels by module [default: info]
    #[arg(long, env = "TOWPATH_LOG")]
    log: Option<LogLevels>,
    /// The log format: `text`, or `json` for one object per line
    #[arg(long, env = "TOWPATH_LOG_FORMAT", default_value = "text")]
    log_format: LogFormat,
    /// Take log levels from this Log4j 2 properties file once the worker has started, and follow changes to it
    #[arg(long, value_name = "FILE")]
    log4j_levels: Option<PathBuf>,
    /// Refuse to start unless the control plane and all `listeners` use TLS
    #[arg(long, env = "TOWPATH_REQUIRE_TLS")]
    require_tls: bool,
}

/// Runs the `towpath-worker` program with these plugins: parses the process arguments, sets up logging, and runs until
/// SIGTERM or SIGINT. Call it once from `main`, and return its exit code.
pub fn run(plugins: Vec<Plugin>) -> ExitCode {
    let args = Args::parse();
    if args.dry_run_records {
        return crate::dry_run::run(plugins);
    }

    if args.properties.is_none() && !crate::environment::replaces_file() {
        let message = "the following required arguments were not provided:\n  <worker.properties>\n\n\
                       The file is optional if `CONNECT_BOOTSTRAP_SERVERS` or `BOOTSTRAP_SERVERS` is set.";
        let mut command = Args::command();
        command.error(ErrorKind::MissingRequiredArgument, message).exit();
    }

    let default_levels = "info".parse().expect("`info` is a level");
    match log_filter(args.log.as_ref().unwrap_or(&default_levels)) {
        Ok(filter) => init_log(filter, args.log_format),
        Err(error) => {
            init_log(EnvFilter::new("error"), args.log_format);
            tracing::error!(%error, "`--log` (or `TOWPATH_LOG`) cannot be used");
            return BAD_CONFIGURATION.into();
        }
    }

    crate::file_limit::raise();
    let settings = WorkerSettings::load(args.properties.as_deref(), Role::Worker, plugins);
    let settings = settings.and_then(|settings| {
        if args.require_tls {
            settings.refuse_plain_text()?;
        }
        settings.warn_of_open_control_plane();
        Ok(settings)
    });
    let settings = match settings {
        Ok(settings) => settings,
        Err(error) => {
            tracing::error!(error = %towpath_connect::error::Chain(&error), "the worker cannot start");
            return BAD_CONFIGURATION.into();
        }
    };

    // Apply the log levels only after the settings have been read, because the settings determine whether the worker
    // has Java loggers.
    if args.log.is_none() {
        settings.apply_log_levels();
    }
    let log4j = args.log4j_levels.zip(log_control().cloned());
    let log4j = log4j.map(|(file, control)| Log4jFile::open(file, control));

    towpath_telemetry::unoptimized::log();
    let traces = Traces::start(&Program {
        name: "towpath-worker",
        version: VERSION,
        instance: Some(settings.worker_id.clone()),
    });
    let traces = match traces {
        Ok(traces) => traces,
        Err(error) => {
            tracing::error!(error = %towpath_connect::error::Chain(&error), "the worker cannot start");
            return BAD_CONFIGURATION.into();
        }
    };

    let outcome = run_until_signal(settings, log4j);
    // Export failures have already been logged.
    traces.end(TRACES_DEADLINE);
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(error = %towpath_connect::error::Chain(error.as_ref()), "the worker stopped");
            ExitCode::FAILURE
        }
    }
}

fn init_log(filter: impl Layer<Registry> + Send + Sync, format: LogFormat) {
    init_subscriber(filter, log_layer(format).and_then(log_lines()));
}

fn run_until_signal(
    settings: WorkerSettings,
    log4j: Option<Log4jFile>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let runtime = task_runtime()?;
    let outcome = runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let clients: Arc<dyn KafkaClients> = Arc::new(RdKafkaClients::new(Arc::clone(&settings.config)));
        let worker = Worker { settings, clients }.start()?;

        tokio::select! {
            _ = terminate.recv() => tracing::info!("SIGTERM: stopping"),
            _ = interrupt.recv() => tracing::info!("SIGINT: stopping"),
            Some(never) = OptionFuture::from(log4j.map(Log4jFile::follow)) => match never {},
        }
        worker.stop().await;
        Ok(())
    });

    // Shut down in the background, so that librdkafka calls that are still waiting for a broker do not delay the exit.
    runtime.shutdown_background();
    outcome
}
