//! `towpath standalone worker.properties connector…`: the equivalent of `connect-standalone`, with the same
//! configuration files, offset file, REST API and exit codes (2 if the worker cannot be created, 3 if it or a connector
//! cannot start).

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use tokio_util::sync::CancellationToken;
use towpath_config::connector_file;
use towpath_config::worker_config::{Listener, Scheme, WorkerKind};
use towpath_kafka_api::ClientError;
use towpath_server::Storage;
use towpath_transport::Protection;
use towpath_types::TargetState;
use towpath_worker::{SettingsError, WorkerSettings};

use crate::addresses::{ANY_LOCAL_PORT, AddressError, GRPC, REST};
use crate::api::{Api, ApiError};
use crate::kafka;
use crate::offset_file::{OffsetFile, OffsetFileError, OffsetFileStore};
use crate::planes::{Planes, PlanesError, PlanesOptions};
use crate::printer::Printer;

/// How long a connector may take to start before it counts as failed.
const CONNECTOR_START_TIMEOUT: Duration = Duration::from_secs(90);
/// How often to poll the state of a starting connector.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const EXIT_NOT_BUILT: u8 = 2;
const EXIT_NOT_STARTED: u8 = 3;

#[derive(Debug, Args)]
pub(crate) struct StandaloneArgs {
    /// The worker's properties file
    #[arg(value_name = "worker.properties")]
    worker: PathBuf,
    /// The connectors to create, as properties or JSON files
    #[arg(value_name = "connector.properties|connector.json")]
    connectors: Vec<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
enum StandaloneError {
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error("the worker's settings cannot be used")]
    Settings(#[from] SettingsError),
    #[error("`offset.storage.file.filename` is not set; name the file where source offsets are kept")]
    NoOffsetFile,
    #[error(transparent)]
    Offsets(#[from] OffsetFileError),
    #[error(
        "Failed to connect to and describe Kafka cluster. Check worker's broker connection and security properties."
    )]
    NoKafka(#[source] ClientError),
    #[error(transparent)]
    Planes(#[from] PlanesError),
    #[error("the control plane of this process cannot be reached")]
    Api(#[from] ApiError),
    #[error("Failed to create connector for {}", file.display())]
    Connector {
        file: PathBuf,
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error("the control plane did not shut down cleanly")]
    Stop(#[from] towpath_server::RunError),
}

impl StandaloneError {
    fn exit_code(&self) -> ExitCode {
        match self {
            Self::Connector { .. } | Self::Stop(_) => EXIT_NOT_STARTED.into(),
            _ => EXIT_NOT_BUILT.into(),
        }
    }
}

pub(crate) async fn run(args: StandaloneArgs, printer: &mut Printer, stop: CancellationToken) -> ExitCode {
    match run_until_stopped(args, stop).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            crate::print_error(printer, &error);
            error.exit_code()
        }
    }
}

async fn run_until_stopped(args: StandaloneArgs, stop: CancellationToken) -> Result<(), StandaloneError> {
    let settings = WorkerSettings::from_file(&args.worker, WorkerKind::Standalone)?;
    let config = Arc::clone(&settings.config);
    let offset_file = config
        .get("offset.storage.file.filename")
        .ok_or(StandaloneError::NoOffsetFile)?;
    let store = OffsetFileStore::new(OffsetFile::open(offset_file.trim().as_ref())?)?;

    let clients = kafka::clients(&config);
    clients.cluster_id().await.map_err(StandaloneError::NoKafka)?;
    let planes = Planes::start(PlanesOptions {
        rest_listeners: rest_listeners(&settings)?,
        grpc_address: grpc_address(&settings)?,
        settings,
        clients,
        storage: Storage::Given(Arc::new(store)),
        reports_start: true,
        owner_token: None,
    })
    .await?;

    if let Some(warning) = &planes.exposure_warning {
        tracing::warn!("{warning}");
    }
    tracing::info!(rest = %planes.rest_address, "the REST API answers; creating the connectors");

    let created = create_all(&planes, &args.connectors).await;
    if created.is_ok() {
        planes.started();
        tracing::info!("towpath standalone is ready");
        stop.cancelled().await;
    } else {
        tracing::error!("Stopping after connector error");
    }
    planes.stop().await?;
    created
}

/// The first `http` listener and the first `https` one.
fn rest_listeners(settings: &WorkerSettings) -> Result<Vec<(String, Protection)>, AddressError> {
    let mut chosen = Vec::new();
    for scheme in [Scheme::Http, Scheme::Https] {
        if let Some(listener) = settings
            .listeners
            .iter()
            .find(|listener| listener.scheme == scheme)
        {
            chosen.push((address(listener, settings)?, settings.security.protection(scheme)));
        }
    }
    Ok(chosen)
}

fn address(listener: &Listener, settings: &WorkerSettings) -> Result<String, AddressError> {
    let port = listener.port;
    match listener.host.as_str() {
        // An empty host means the default interface, which is loopback unless the variable names another.
        "" => REST.address(has_listeners(settings).then_some(port)),
        host if host.contains(':') => Ok(format!("[{host}]:{port}")),
        host => Ok(format!("{host}:{port}")),
    }
}

/// Returns the gRPC listen address. If `listeners` is set, the address variables of both APIs are ignored, so that
/// several processes can share a machine.
fn grpc_address(settings: &WorkerSettings) -> Result<String, AddressError> {
    if GRPC.configured().is_some() {
        if !has_listeners(settings) {
            return GRPC.address(None);
        }
        // Log at info level rather than warn, because the container image always sets the variable.
        tracing::info!(
            "`{}` has no effect, because `listeners` is set; remove that key to serve gRPC at the variable's address",
            GRPC.variable
        );
    }
    Ok(ANY_LOCAL_PORT.to_owned())
}

fn has_listeners(settings: &WorkerSettings) -> bool {
    settings.config.contains_key("listeners")
}

/// Creates the connectors in order, waiting for each to start.
async fn create_all(planes: &Planes, files: &[PathBuf]) -> Result<(), StandaloneError> {
    let api = Api::connect(planes.grpc_address, &planes.dialer).await?;
    for file in files {
        let name = create(&api, file)
            .await
            .map_err(|source| StandaloneError::Connector {
                file: file.clone(),
                source,
            })?;
        tracing::info!("Created connector {name}");
    }
    Ok(())
}

async fn create(
    api: &Api,
    file: &std::path::Path,
) -> Result<String, Box<dyn std::error::Error + Send + Sync>> {
    let connector = connector_file::parse(&file.display().to_string(), &std::fs::read(file)?)?;
    let target = connector.initial_state.unwrap_or(TargetState::Running);
    api.create(&connector.name, (&connector.config).into(), target)
        .await?;
    let deadline = tokio::time::Instant::now() + CONNECTOR_START_TIMEOUT;
    while !api.has_started(&connector.name).await? {
        if tokio::time::Instant::now() > deadline {
            return Err(format!("it did not start within {} s", CONNECTOR_START_TIMEOUT.as_secs()).into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(connector.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address_of(listeners: &str) -> String {
        let file = [
            ("bootstrap.servers", "a:1"),
            (
                "key.converter",
                "org.apache.kafka.connect.storage.StringConverter",
            ),
            (
                "value.converter",
                "org.apache.kafka.connect.storage.StringConverter",
            ),
            ("offset.storage.file.filename", "/tmp/offsets"),
            ("listeners", listeners),
        ];
        let settings = WorkerSettings::new(file.into_iter().collect(), WorkerKind::Standalone).unwrap();
        rest_listeners(&settings).unwrap().remove(0).0
    }

    #[test]
    fn rest_api_binds_to_the_first_listener() {
        for (listeners, address) in [
            ("HTTP://:8083", "127.0.0.1:8083"),
            ("http://0.0.0.0:2,http://:3", "0.0.0.0:2"),
            ("http://h-1:8083", "h-1:8083"),
            ("http://[::1]:8083", "[::1]:8083"),
        ] {
            assert_eq!(address_of(listeners), address, "{listeners}");
        }
    }
}
