//! `towpath replicate`: one durable ordered copy. This module runs both planes on a local log, and `copy` drives them
//! through the API, with kcctl's client. `observer` takes snapshots of the copy's state, which `follow` prints and
//! `monitor` keeps for `/health` and `--status`.

mod copy;
mod directory;
mod error;
mod failures;
mod follow;
mod lost;
mod monitor;
mod monitoring;
mod observer;
mod reasons;
mod repeat;
mod snapshot;
mod status;
mod token;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use tokio_util::sync::CancellationToken;
use towpath_config::worker_config::WorkerKind;
use towpath_kafka_api::KafkaClients;
use towpath_kcctl::embedded::Level;
use towpath_rest::shell_word;
use towpath_server::{Group, RunError, Storage};
use towpath_transport::Protection;
use towpath_types::{Chain, NodeId};
use towpath_worker::{SettingsError, WorkerSettings};

use self::copy::{LocalCopy, LocalCopyArgs, LocalServer};
use self::monitoring::Monitoring;
pub(crate) use self::status::show_status;
use self::token::TokenFile;
use crate::addresses::{ANY_LOCAL_PORT, AddressError, Endpoint, GRPC, REST};
use crate::no_kafka::{self, LogArgs, NoKafkaError};
use crate::planes::{Planes, PlanesError, PlanesOptions};
use crate::printer::Printer;

/// The default of kcctl's `--timeout`.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(90);
/// How long the tasks may take to stop after the control plane has failed. They can no longer store their offsets.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(crate) struct ReplicateArgs {
    #[command(flatten)]
    pub(crate) copy: LocalCopyArgs,
    #[command(flatten)]
    process: ProcessArgs,
}

#[derive(Debug, Args)]
struct ProcessArgs {
    /// Directory for the pipeline's settings, passwords and log [default: `$TOWPATH_DATA_DIR/pipelines/NAME`,
    /// `$XDG_STATE_HOME/towpath/NAME`, or `~/.local/state/towpath/NAME`]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    log: LogArgs,
    /// Serve only Prometheus metrics at /metrics and a health check at /health, without a login, on this address
    #[arg(long, value_name = "HOST:PORT")]
    metrics_address: Option<String>,
    /// Serve the API and the web UI, with REST on this port; 0 picks a free port. The host is 127.0.0.1, or that of
    /// TOWPATH_REST_ADDRESS. Except for status and health, requests need the token in the data directory's `api-token`
    #[arg(long, value_name = "PORT")]
    rest_port: Option<u16>,
    /// Like --rest-port, with gRPC on this port, and the host of TOWPATH_GRPC_ADDRESS
    #[arg(long, value_name = "PORT")]
    grpc_port: Option<u16>,
}

#[derive(Debug, thiserror::Error)]
enum ReplicateError {
    #[error("there is no home directory for the pipeline's files; add `--data-dir`")]
    NoHome,
    #[error("interrupted before the start; an existing pipeline keeps its replication slot")]
    Interrupted,
    #[error(transparent)]
    Removal(#[from] lost::RemovalError),
    #[error(
        "the pipeline's files in {} are damaged, or from a newer version; unless that version can run, repeat this \
         command with `--remove --force`, and then with `--adopt` instead, which keeps the copy and reloads its tables",
        .0.display()
    )]
    Damaged(PathBuf),
    #[error("the data directory `{}` cannot be used", .0.display())]
    Directory(PathBuf, #[source] std::io::Error),
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(
        "cannot listen on `--metrics-address {0}`; give a host and a free port, such as `127.0.0.1:9464`"
    )]
    MetricsAddress(String, #[source] std::io::Error),
    #[error("the copy has stopped, because the disk of {} is full; free some space, and run this command again", .0.display())]
    DiskFull(PathBuf),
    #[error("the copy has stopped, because its state in {} cannot be written; check that disk, and run this command again", .0.display())]
    Store(PathBuf, #[source] RunError),
    #[error("the worker's settings cannot be used")]
    Settings(#[from] SettingsError),
    #[error(transparent)]
    Log(#[from] NoKafkaError),
    #[error(transparent)]
    Planes(#[from] PlanesError),
    #[error("the control plane failed")]
    Stop(#[from] RunError),
}

/// Runs until `stop` is cancelled or the command is done.
pub(crate) async fn run(args: ReplicateArgs, printer: &mut Printer, stop: CancellationToken) -> ExitCode {
    match LocalCopy::new(args.copy, printer.log) {
        Ok(copy) => {
            let outcome = Box::pin(serve(&copy, &args.process, printer, stop)).await;
            outcome.unwrap_or_else(|error| crate::exit_code(Err(error), printer))
        }
        Err(code) => code,
    }
}

async fn serve(
    copy: &LocalCopy,
    args: &ProcessArgs,
    printer: &mut Printer,
    stop: CancellationToken,
) -> Result<ExitCode, ReplicateError> {
    towpath_worker::raise_file_limit();
    // Use a temporary directory for a dry run, because opening the real directory would start its pipeline.
    let temporary = copy.is_dry_run().then(tempfile::tempdir).transpose();
    let temporary = temporary.map_err(|error| ReplicateError::Directory(std::env::temp_dir(), error))?;
    let data_dir = match (&temporary, &args.data_dir) {
        (Some(temporary), _) => temporary.path().to_owned(),
        (None, Some(chosen)) => std::path::absolute(chosen).unwrap_or_else(|_| chosen.clone()),
        (None, None) => directory::default(copy.name(), printer).ok_or(ReplicateError::NoHome)?,
    };
    if copy.is_removal() && !data_dir.exists() {
        Box::pin(lost::remove_leftovers(copy, printer)).await?;
        return Ok(ExitCode::SUCCESS);
    }

    let mut monitoring = Monitoring::new(copy.name(), &data_dir);
    if let Some(address) = &args.metrics_address {
        let bound = monitoring.listen(address).await;
        let bound = bound.map_err(|error| ReplicateError::MetricsAddress(address.clone(), error))?;
        printer.message(Level::Info, &format!("Metrics  http://{bound}/metrics"));
    }

    let unusable = |error| ReplicateError::Directory(data_dir.clone(), error);
    let opened = stop.run_until_cancelled(async {
        let prepared = no_kafka::retry_while_full(&data_dir, || directory::prepare(&data_dir));
        prepared.await.map_err(unusable)?;
        args.planes(&data_dir).await
    });
    let mut options = opened.await.ok_or(ReplicateError::Interrupted)??;
    let token = args.serves_api().then(|| TokenFile::open(&data_dir));
    let token = token.transpose().map_err(unusable)?;
    options.owner_token = token.as_ref().map(TokenFile::login);
    let log = Arc::clone(&options.clients);
    let planes = match Planes::start_with(options, |address, tls| Box::pin(copy.stop_stored(address, tls)))
        .await
    {
        Err(error) if lost::is_damage(&error) => return remove_damaged(copy, &data_dir, log, printer).await,
        started => started?,
    };
    planes.reserve_settings();
    monitoring.attach(&log, planes.metrics_writer());

    let mut server = LocalServer {
        grpc_address: planes.grpc_address,
        tls: planes.tls.clone(),
        kcctl_hint: "kcctl needs the API: run this command with `--rest-port 8083` and without `--once`, and kcctl with \
                     `--cluster http://127.0.0.1:8083`".to_owned(),
        remove_command: args.remove_command(copy.name(), &data_dir),
        monitor: monitoring.monitor(),
    };

    if let Some(warning) = &planes.exposure_warning {
        printer.message(Level::Warn, &format!("warning: {warning}"));
    }
    if args.rest_port.is_none() && REST.configured().is_some() {
        printer.message(
            Level::Info,
            &format!("note: `{}` applies only with `--rest-port`", REST.variable),
        );
    }
    if let Some(token) = &token {
        token
            .publish(planes.rest_address.port(), planes.grpc_address.port())
            .map_err(unusable)?;
        let url = format!("http://{}", planes.rest_address);
        printer.message(
            Level::Info,
            &format!(
                "REST     {url}\ngRPC     {}\nWeb UI   {url}/ui\nToken    {}",
                planes.grpc_address,
                token.login().file.display()
            ),
        );
        server.kcctl_hint = format!("while this command runs, use kcctl with `--cluster {url}`");
    }

    let ended = tokio::select! {
        biased;
        failure = planes.store_failed() => Err(failure),
        ending = copy.run(&server, stop.cancelled()) => Ok(ending),
    };
    server.monitor.mark_stopped();
    let ending = match ended {
        Ok(ending) => ending,
        Err(failure) => return Err(abort(planes, failure, &monitoring, &data_dir).await),
    };

    drop(token);
    planes.stop().await?;
    // The metrics keep the control plane's files open.
    drop(monitoring);
    if ending.is_empty {
        directory::remove(&data_dir, log).map_err(unusable)?;
        if copy.is_removal() && ending.code == ExitCode::SUCCESS && ending.was_stored {
            printer.line(&format!("Removed the pipeline's files in {}", data_dir.display()));
        }
    }
    if copy.is_removal() && ending.code == ExitCode::SUCCESS && !ending.was_stored {
        Box::pin(lost::remove_leftovers(copy, printer)).await?;
    }
    Ok(ending.code)
}

/// Ends a run whose control plane can no longer write, and returns the error to print.
async fn abort(
    planes: Planes,
    failure: RunError,
    monitoring: &Monitoring,
    data_dir: &Path,
) -> ReplicateError {
    let is_disk_full = monitoring.is_disk_full();
    let _abandoned = tokio::time::timeout(ABORT_TIMEOUT, planes.stop()).await;
    if is_disk_full {
        ReplicateError::DiskFull(data_dir.to_owned())
    } else {
        ReplicateError::Store(data_dir.to_owned(), failure)
    }
}

impl ProcessArgs {
    fn remove_command(&self, name: &str, data_dir: &Path) -> String {
        let mut command = format!("towpath replicate {name} --remove");
        if self.data_dir.is_some() {
            command += &format!(" --data-dir {}", shell_word(&data_dir.to_string_lossy()));
        }
        command
    }

    fn serves_api(&self) -> bool {
        self.rest_port.is_some() || self.grpc_port.is_some()
    }

    async fn planes(&self, data_dir: &Path) -> Result<PlanesOptions, ReplicateError> {
        let mut config = no_kafka::worker_config();
        self.log.apply(&mut config);
        let mut settings = WorkerSettings::new(config, WorkerKind::Distributed)?;
        let rest = (listen_address(REST, self.rest_port)?, Protection::default());
        Ok(PlanesOptions {
            rest_listeners: Vec::from_iter(self.serves_api().then_some(rest)),
            grpc_address: listen_address(GRPC, self.grpc_port)?,
            clients: no_kafka::open(data_dir, &mut settings).await?,
            settings,
            storage: Storage::Disk {
                data_dir: data_dir.to_owned(),
                // The default of `towpath server`, which can open the same directory.
                node: NodeId(1),
                peer_address: ANY_LOCAL_PORT.to_owned(),
                advertised_host: None,
                group: Group::Alone,
                restore: None,
            },
            reports_start: false,
            owner_token: None,
        })
    }
}

/// With `--remove`, drops the slot and deletes the damaged files. Otherwise fails with that advice.
async fn remove_damaged(
    copy: &LocalCopy,
    data_dir: &Path,
    log: Arc<dyn KafkaClients>,
    printer: &mut Printer,
) -> Result<ExitCode, ReplicateError> {
    if !copy.is_removal() {
        return Err(ReplicateError::Damaged(data_dir.to_owned()));
    }

    match Box::pin(lost::remove_leftovers(copy, printer)).await {
        Err(error) if copy.is_forced() => {
            printer.message(Level::Warn, &format!("warning: in the source, {}", Chain(&error)));
        }
        outcome => outcome?,
    }
    directory::remove(data_dir, log)
        .map_err(|error| ReplicateError::Directory(data_dir.to_owned(), error))?;
    printer.line(&format!("Removed the pipeline's files in {}", data_dir.display()));
    Ok(ExitCode::SUCCESS)
}

/// Returns the listen address of an API. The address variables apply only if a port flag is given. The container image
/// sets them for every command, so they alone must not open the API.
fn listen_address(endpoint: Endpoint, port: Option<u16>) -> Result<String, AddressError> {
    match port {
        Some(_) => endpoint.address(port),
        None => Ok(ANY_LOCAL_PORT.to_owned()),
    }
}
