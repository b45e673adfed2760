//! `towpath server`: a persistent control plane node and a worker in one process. Other workers and nodes can join it.

mod node;
mod ports;
mod volume;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use clap::builder::BoolishValueParser;
use tokio_util::sync::CancellationToken;
use towpath_config::secrets::masked;
use towpath_kafka_api::KafkaClients;
use towpath_server::{NodeArgs, RunError, StartError, Storage};
use towpath_types::{Chain, SettingError};
use towpath_worker::{Role, RunningWorker, SettingsError, Worker, WorkerError, WorkerSettings};
use tracing::{error, info, warn};

use self::node::Node;
use crate::kafka;
use crate::no_kafka::{self, LogArgs, NoKafkaError};
use crate::takeover::{Local, Takeover, TakeoverArgs, TwinError};

/// The exit code for an invalid configuration, as in the other programs: `EX_USAGE` in sysexits.h.
const BAD_CONFIGURATION: u8 = 64;
/// How long to wait between attempts to reach Kafka.
const KAFKA_RETRY: Duration = Duration::from_secs(1);
/// How long the node reports that it is starting while the worker has not registered.
const START_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub(crate) struct ServerArgs {
    /// The worker configuration, as for connect-distributed. Optional with --no-kafka, or if the variables of Confluent's
    /// or Debezium's image are set. Its `listeners` or `rest.port` take precedence over --rest-address
    #[arg(value_name = "worker.properties")]
    worker: Option<PathBuf>,
    /// Run only ordered copies, on this machine alone, with a log in the data directory instead of Kafka
    #[arg(long, env = "TOWPATH_NO_KAFKA", value_parser = BoolishValueParser::new())]
    no_kafka: bool,
    #[command(flatten)]
    local_log: LogArgs,
    #[command(flatten)]
    takeover: TakeoverArgs,
    #[command(flatten)]
    node: NodeArgs,
}

impl ServerArgs {
    /// Returns the log levels and the log format, which may also come from the node's settings file.
    pub(crate) fn log_settings(&self) -> (Option<String>, Option<String>) {
        let (levels, format) = self.node.log_settings();
        let levels = towpath_server::quiet_raft(levels.as_deref().unwrap_or("info"));
        (Some(levels), format)
    }
}

#[derive(Debug, thiserror::Error)]
enum ServerError {
    #[error("the control plane's settings cannot be used")]
    NodeSettings(#[from] towpath_server::SettingsError),
    #[error("the worker configuration cannot be used")]
    WorkerSettings(#[from] SettingsError),
    #[error("no Kafka brokers are configured (`--no-kafka` runs ordered copies without them)")]
    NoBrokers(#[source] SettingsError),
    #[error("the local log cannot be used")]
    LocalLog(#[from] NoKafkaError),
    #[error("the security settings cannot be used")]
    Security(#[from] SettingError),
    #[error("the control plane's threads cannot be started")]
    Threads(#[source] std::io::Error),
    #[error("the control plane cannot start")]
    NodeStart(#[from] StartError),
    #[error("the control plane failed")]
    NodeRun(#[from] RunError),
    #[error("the worker cannot start")]
    Worker(#[from] WorkerError),
    #[error("the control plane's address cannot be used")]
    NodeAddress(#[from] tonic::transport::Error),
    #[error(transparent)]
    Twin(#[from] TwinError),
}

impl ServerError {
    fn exit_code(&self) -> ExitCode {
        match self {
            Self::NodeSettings(_)
            | Self::WorkerSettings(_)
            | Self::NoBrokers(_)
            | Self::Security(_)
            | Self::NodeStart(StartError::Config(_)) => BAD_CONFIGURATION.into(),
            _ => ExitCode::FAILURE,
        }
    }
}

/// Runs until `stop` is cancelled or the control plane fails.
pub(crate) async fn run(args: ServerArgs, stop: CancellationToken) -> ExitCode {
    match serve(args, &stop).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            error!(error = %Chain(&failure), "the server stopped");
            failure.exit_code()
        }
    }
}

async fn serve(args: ServerArgs, stop: &CancellationToken) -> Result<(), ServerError> {
    towpath_worker::raise_file_limit();
    let has_log_levels = args.node.log_settings().0.is_some();
    let node = args.node.resolve()?;
    let rest_port = node.config.rest_address.rsplit(':').next();
    let rest_port = rest_port.and_then(|port| port.parse().ok());
    let role = Role::Server { rest_port };

    let mut has_brokers = true;
    let loaded = WorkerSettings::load_with(
        args.worker.as_deref(),
        role,
        towpath_worker::plugins(),
        |config| {
            args.local_log.apply(config);
            if !args.no_kafka {
                has_brokers = config.contains_key("bootstrap.servers");
                return Ok(());
            }
            if args.takeover.import {
                return Err(SettingError::new(
                    "--import",
                    "needs Kafka: remove it or `--no-kafka`",
                ));
            }
            no_kafka::complete(config)
        },
    );
    let mut settings = match loaded {
        Err(error) if !has_brokers => return Err(ServerError::NoBrokers(error)),
        loaded => loaded?,
    };
    if !has_log_levels {
        settings.apply_log_levels();
    }

    let mut ports = ports::configure(node, &mut settings)?;
    ports.config.lacks_kafka = args.no_kafka;
    let storage = ports.config.storage.clone();

    // As in Kafka Connect, no port opens before Kafka answers: scripts create connectors as soon as REST responds.
    let connect = async {
        match &storage {
            Storage::Disk { data_dir, .. } if args.no_kafka => no_kafka::open(data_dir, &mut settings).await,
            _ => Ok(wait_for_kafka(&settings).await),
        }
    };
    let Some(clients) = stop.run_until_cancelled(connect).await.transpose()? else {
        return Ok(());
    };

    let node = Node::start(ports, stop.clone()).await?;
    if let Storage::Disk { data_dir, .. } = storage {
        volume::warn_if_ephemeral(&data_dir, settings.config.contains_key("offset.storage.topic"));
    }

    // Prefer the local node, which redirects the worker if another node is the leader.
    settings.control_plane_endpoints.insert(0, node.endpoint.clone());
    let local = Local::new(&node.endpoint, &settings.security.dialer, node.token.as_deref())?;
    let mut takeover = if args.no_kafka {
        Takeover::disabled()
    } else {
        Takeover::start(args.takeover, &settings, local, Arc::clone(&node.cluster_id))
    };

    let outcome = run_worker(&node, Worker { settings, clients }, &mut takeover, stop).await;
    takeover.stop().await;
    // The node stops last, because it stores the tasks' final offsets.
    let stopped = node.stop().await;
    outcome.and(stopped.map_err(ServerError::from))
}

/// Runs the worker until `stop` is cancelled. The node may have no quorum yet, so registration has no deadline.
async fn run_worker(
    node: &Node,
    worker: Worker,
    takeover: &mut Takeover,
    stop: &CancellationToken,
) -> Result<(), ServerError> {
    match stop.run_until_cancelled(takeover.admit_worker()).await {
        Some(admitted) => admitted?,
        None => return Ok(()),
    }

    let mut worker = worker.start()?;
    let mut twin = None;
    if stop
        .run_until_cancelled(register(node, &mut worker))
        .await
        .is_some()
    {
        takeover.mark_worker_started();
        let metrics = worker.admin_address.map(tracing::field::display);
        info!(rest = %node.rest_address, worker_metrics = metrics, "towpath server is ready");
        twin = stop.run_until_cancelled(takeover.failed()).await;
    }

    info!("stopping");
    worker.stop().await;
    twin.map_or(Ok(()), |twin| Err(twin.into()))
}

/// Waits until the worker is registered. The node is marked as started after at most `START_TIMEOUT`, because a node
/// relaxes some checks while it is starting.
async fn register(node: &Node, worker: &mut RunningWorker) {
    let registered = tokio::time::timeout(START_TIMEOUT, worker.wait_registered()).await;
    node.embedding.set_lacks_worker(registered.is_err());
    node.embedding.mark_started();
    if registered.is_err() {
        warn!(
            "the worker has not registered, so no connector runs here; it keeps trying, and earlier warnings give the cause"
        );
        worker.wait_registered().await;
        node.embedding.set_lacks_worker(false);
    }
}

/// Returns the clients once a broker answers. Logs each distinct error once.
async fn wait_for_kafka(settings: &WorkerSettings) -> Arc<dyn KafkaClients> {
    let clients = kafka::clients(&settings.config);
    let bootstrap_servers = settings.config.get("bootstrap.servers");
    info!(
        bootstrap_servers,
        "waiting for Kafka; the REST API opens when a broker answers"
    );
    let mut reported = String::new();
    while let Err(error) = clients.cluster_id().await {
        let error = masked(&Chain(&error).to_string()).into_owned();
        if error != reported {
            warn!(bootstrap_servers, error, "Kafka is unavailable; retrying");
            reported = error;
        }
        tokio::time::sleep(KAFKA_RETRY).await;
    }
    clients
}
