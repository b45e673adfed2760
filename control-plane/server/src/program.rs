//! The program's entry point: reads the settings, sets up logging and the runtime, and runs the control plane until a
//! signal arrives.

use std::error::Error;
use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser as _;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use towpath_telemetry::{LogFormat, Program, Traces, init_subscriber, log_layer};
use towpath_types::Chain;
use tracing_subscriber::EnvFilter;

use crate::args::{Args, ResolvedSettings};
use crate::config::Storage;
use crate::control_plane::ControlPlane;
use crate::startup::StartError;
use crate::storage::{export_backup, list_backup};

/// `EX_USAGE` of sysexits.h.
const BAD_CONFIGURATION: u8 = 64;
/// The number of Tokio worker threads. The control plane does little work, so more would only cost memory.
const RUNTIME_THREADS: usize = 2;
/// How long to wait for the last traces to be exported.
const TRACES_DEADLINE: Duration = Duration::from_secs(2);

/// Runs `towpath-control-plane`: parses the process's arguments, sets up logging, and runs until SIGTERM or SIGINT.
/// Call it once, from `main`. Returns the exit code.
pub fn run() -> ExitCode {
    let args = match Args::try_parse() {
        Ok(args) => args,
        Err(error) => {
            let is_mistake = error.use_stderr();
            let printed = error.print().is_ok();
            return if is_mistake || !printed {
                BAD_CONFIGURATION.into()
            } else {
                ExitCode::SUCCESS
            };
        }
    };

    if let Some(file) = &args.list_backup {
        return list(file);
    }

    let (chosen, filter) = match prepare(args) {
        Ok(ready) => ready,
        Err(error) => {
            init_subscriber(EnvFilter::new("error"), log_layer(LogFormat::Text));
            tracing::error!(error = %Chain(&*error), "the settings cannot be used");
            return BAD_CONFIGURATION.into();
        }
    };
    init_subscriber(filter, log_layer(chosen.log_format));

    if let (Some(file), Storage::Disk { data_dir, .. }) = (&chosen.export_backup, &chosen.config.storage) {
        return match export(data_dir, file) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                tracing::error!(error = %Chain(&*error), "no backup was written");
                ExitCode::FAILURE
            }
        };
    }

    towpath_telemetry::unoptimized::log();
    let traces = match Traces::start(&program(&chosen.config.storage)) {
        Ok(traces) => traces,
        Err(error) => {
            tracing::error!(error = %Chain(&error), "the settings cannot be used");
            return BAD_CONFIGURATION.into();
        }
    };

    let security = &chosen.config.security;
    if security.tls.is_some() && security.access_file.is_none() {
        tracing::warn!("TLS is on, but without `--access-file` any client that connects may do anything");
    }

    let outcome = run_until_signal(chosen);
    // Ignore the result, because export failures have already been logged.
    traces.end(TRACES_DEADLINE);
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(error = %Chain(&*error), "the control plane stopped");
            let is_mistake = matches!(error.downcast_ref(), Some(StartError::Config(_)));
            if is_mistake {
                BAD_CONFIGURATION.into()
            } else {
                ExitCode::FAILURE
            }
        }
    }
}

fn prepare(args: Args) -> Result<(ResolvedSettings, EnvFilter), Box<dyn Error>> {
    let chosen = args.choose()?;
    let filter = EnvFilter::try_new(quiet_raft(chosen.log.as_ref()))?;
    Ok((chosen, filter))
}

/// Returns these log levels with openraft turned off, unless they name it. openraft logs every failed message, many per
/// second while a node is down, whereas towpath-raft reports the outage once.
pub fn quiet_raft(levels: &str) -> String {
    if levels.contains("openraft") {
        levels.to_owned()
    } else {
        format!("{levels},openraft=off")
    }
}

fn program(storage: &Storage) -> Program {
    let instance = match storage {
        Storage::Disk { node, .. } => Some(format!("node-{node}")),
        Storage::Memory | Storage::Given(_) => None,
    };
    Program {
        name: "towpath-control-plane",
        version: env!("CARGO_PKG_VERSION"),
        instance,
    }
}

fn list(file: &Path) -> ExitCode {
    let print =
        || -> Result<(), Box<dyn Error>> { Ok(writeln!(std::io::stdout(), "{}", list_backup(file)?)?) };
    let Err(error) = print() else {
        return ExitCode::SUCCESS;
    };

    init_subscriber(EnvFilter::new("error"), log_layer(LogFormat::Text));
    tracing::error!(error = %Chain(&*error), "the backup cannot be listed");
    ExitCode::FAILURE
}

fn export(data_dir: &Path, file: &Path) -> Result<(), Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    Ok(runtime.block_on(export_backup(data_dir, file))?)
}

fn run_until_signal(chosen: ResolvedSettings) -> Result<(), Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(RUNTIME_THREADS)
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let shutdown = CancellationToken::new();
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let running = ControlPlane::start(chosen.config, shutdown.clone()).await?;

        let mut ended = std::pin::pin!(running.join());
        tokio::select! {
            _ = terminate.recv() => tracing::info!("SIGTERM: stopping"),
            _ = interrupt.recv() => tracing::info!("SIGINT: stopping"),
            outcome = &mut ended => return Ok(outcome?),
        }
        shutdown.cancel();
        Ok(ended.await?)
    })
}
