//! Lets `towpath server` take the place of a Kafka Connect worker: imports its connectors, and detects another
//! server with the same `group.id`. Both run in one background task, until [`Takeover::stop`].

mod config_topic;
mod import;
mod kafka;
mod local;
mod status_topic;
mod twins;

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use clap::builder::BoolishValueParser;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use towpath_kafka_api::ClientError;
use towpath_worker::WorkerSettings;

use self::import::Importer;
use self::kafka::Kafka;
pub(crate) use self::local::Local;
use self::twins::Presence;
pub(crate) use self::twins::TwinError;

/// How long the worker's start waits for a group coordinator. After that, the checks continue in parallel.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(30);
const CLUSTER_ID_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) type ClusterIdReader = Arc<dyn Fn() -> Option<String> + Send + Sync>;

#[derive(Clone, Debug, Args)]
pub(crate) struct TakeoverArgs {
    /// Import the connectors in `config.storage.topic` once Kafka Connect has stopped, and mark them as stopped there
    #[arg(long, env = "TOWPATH_IMPORT", value_parser = BoolishValueParser::new())]
    pub(crate) import: bool,
    /// The Debezium release that Kafka Connect ran, such as `3.1` [default: taken from the status topic or the records]
    #[arg(long, env = "TOWPATH_IMPORT_DEBEZIUM_VERSION", value_name = "VERSION")]
    import_debezium_version: Option<String>,
}

/// A failure of one round of the import, which the next round retries.
#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error(transparent)]
    Kafka(#[from] ClientError),
    #[error("{}", .0.message())]
    ControlPlane(#[from] tonic::Status),
}

/// The background checks of one server.
#[derive(Default)]
pub(crate) struct Takeover {
    task: JoinSet<Result<(), TwinError>>,
    progress: Arc<Progress>,
    stop: CancellationToken,
}

/// The steps of the start. Each token is cancelled when its step is reached.
#[derive(Default)]
struct Progress {
    /// The check for other servers has reached Kafka, and so will end soon.
    kafka_reached: CancellationToken,
    /// No other cluster has this `group.id`, as far as can be known.
    admitted: CancellationToken,
    worker_started: CancellationToken,
}

impl Takeover {
    /// Starts the checks. `cluster_id` returns the ID of the control plane's Raft group.
    pub(crate) fn start(
        args: TakeoverArgs,
        settings: &WorkerSettings,
        local: Local,
        cluster_id: ClusterIdReader,
    ) -> Self {
        let kafka = Kafka::new(settings);
        let mut takeover = Self::default();
        let progress = Arc::clone(&takeover.progress);
        let stop = takeover.stop.clone();
        takeover.task.spawn(async move {
            let Some(cluster) = stop.run_until_cancelled(wait_for(cluster_id)).await else {
                return Ok(());
            };
            let mut presence = Presence::new(&kafka, &cluster);
            let importer = Importer::new(args, &kafka, &local, &cluster);
            let checks = run(&mut presence, importer, &progress);
            let outcome = stop.run_until_cancelled(Box::pin(checks)).await;
            presence.leave().await;
            outcome.unwrap_or(Ok(()))
        });
        takeover
    }

    /// Creates a takeover that checks nothing, for a server without Kafka.
    pub(crate) fn disabled() -> Self {
        let takeover = Self::default();
        takeover.progress.kafka_reached.cancel();
        takeover.progress.admitted.cancel();
        takeover
    }

    /// Waits until the worker may start.
    ///
    /// # Errors
    /// When another cluster has this `group.id`.
    pub(crate) async fn admit_worker(&mut self) -> Result<(), TwinError> {
        let progress = Arc::clone(&self.progress);
        let checked = async {
            let reached = tokio::time::timeout(COORDINATOR_TIMEOUT, progress.kafka_reached.cancelled());
            if reached.await.is_ok() {
                progress.admitted.cancelled().await;
            } else {
                tracing::warn!(
                    "the check for other clusters with this `group.id` has timed out; the worker starts while the \
                     check is retried, so make sure that no other cluster runs its connectors"
                );
            }
        };
        tokio::select! {
            error = self.failed() => Err(error),
            () = checked => Ok(()),
        }
    }

    /// Lets the import begin, which needs a worker for validation.
    pub(crate) fn mark_worker_started(&self) {
        self.progress.worker_started.cancel();
    }

    /// Returns only if the server must exit.
    pub(crate) async fn failed(&mut self) -> TwinError {
        match self.task.join_next().await {
            Some(Ok(Err(error))) => error,
            // The panic hook has already reported any panic. Keep the connectors running.
            Some(Ok(Ok(())) | Err(_)) | None => std::future::pending().await,
        }
    }

    /// Ends the checks. Call this after the worker has stopped, because another server may then start.
    pub(crate) async fn stop(mut self) {
        self.stop.cancel();
        self.task.join_next().await;
    }
}

/// Waits until the cluster ID is known. A node that joins a group learns the group's ID only from the leader's first
/// message.
async fn wait_for(cluster_id: ClusterIdReader) -> String {
    loop {
        if let Some(id) = cluster_id() {
            return id;
        }
        tokio::time::sleep(CLUSTER_ID_INTERVAL).await;
    }
}

async fn run(
    presence: &mut Presence<'_>,
    importer: Importer<'_>,
    progress: &Progress,
) -> Result<(), TwinError> {
    presence.admit(&progress.kafka_reached).await?;
    progress.admitted.cancel();
    let import = async {
        progress.worker_started.cancelled().await;
        importer.run().await;
    };
    tokio::join!(presence.watch(), import);
    Ok(())
}
