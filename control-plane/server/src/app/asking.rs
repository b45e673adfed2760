//! Chooses the workers that can answer a request, and asks them.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use tokio::time::Instant;
use towpath_raft::Reads as _;
use towpath_state::Worker;
use towpath_types::{ErrorCode, Implementation, Selector};
use towpath_wire::v1::AnswerError;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use super::{App, REQUEST_DEADLINE};
use crate::error::ApiError;
use crate::missing_class;
use crate::sessions::{AskError, LiveSession};

/// How often to poll while waiting for a worker, even without a change notification.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long to wait for an embedded worker, which a server starts only after it has checked for other clusters.
const EMBEDDED_WORKER_TIMEOUT: Duration = Duration::from_secs(30);
/// The start of a config provider reference, which only a worker can resolve.
pub(super) const REFERENCE: &str = "${";

impl App {
    /// Sorts the workers that match `selector` first. The others may lack the connector's transforms and converters.
    pub(super) fn chosen_first(
        &self,
        mut workers: Vec<Arc<LiveSession>>,
        selector: &str,
    ) -> Vec<Arc<LiveSession>> {
        // Ignore an invalid selector: any worker reports it as a validation error.
        if let Ok(selector) = selector.parse::<Selector>() {
            self.node.store.read_local(|state| {
                let is_chosen = |session: &LiveSession| {
                    let worker = state.workers().get(&session.reporter.worker);
                    worker.is_some_and(|worker| selector.is_met_by(&worker.labels))
                };
                workers.sort_by_key(|session| !is_chosen(session));
            });
        }
        workers
    }

    pub(super) async fn workers_with(&self, class: &str) -> Result<Vec<Arc<LiveSession>>, ApiError> {
        if class.contains(REFERENCE) {
            return self.connected_workers().await;
        }
        self.await_workers(|worker| worker.connector_plugin(class).is_some())
            .await?;
        let workers = self.connected_workers().await?;
        let (mut able, others): (Vec<_>, Vec<_>) = workers
            .into_iter()
            .partition(|worker| has_connector(worker, class));
        if able.is_empty() {
            return Err(ApiError::ClassNotFound {
                class: class.to_owned(),
                available: available(&others),
                advice: missing_class::advice(&others, class),
            });
        }
        // Prefer workers that have the JAR, because they can validate either implementation.
        able.sort_by_key(|worker| !has_jar(worker, class));
        Ok(able)
    }

    /// Returns the connected workers, or an error if there are none.
    pub(super) async fn connected_workers(&self) -> Result<Vec<Arc<LiveSession>>, ApiError> {
        self.await_workers(|_| true).await?;
        let workers = self.node.directory.sessions();
        if workers.is_empty() {
            Err(ApiError::NoWorker)
        } else {
            Ok(workers)
        }
    }

    /// Waits until a worker that satisfies `will_do` is connected, or no such worker is registered. After a leader
    /// change, workers reconnect quickly; a worker that does not is removed when its lease expires.
    pub(super) async fn await_workers(&self, will_do: impl Fn(&Worker) -> bool) -> Result<(), ApiError> {
        let began = Instant::now();
        let mut changes = self.node.directory.changes();
        loop {
            changes.borrow_and_update();
            self.leader_only()?;

            let live = self.node.directory.live_workers();
            let wanted: Vec<bool> = self.node.store.read_local(|state| {
                let able = state.workers().iter().filter(|(_, worker)| will_do(worker));
                able.map(|(id, _)| live.contains(id)).collect()
            });
            // In `towpath standalone` and `towpath server`, the REST API is up before the embedded worker registers.
            let is_starting = !self.node.embedding.is_started() && self.node.directory.sessions().is_empty();
            let timeout = if is_starting {
                EMBEDDED_WORKER_TIMEOUT
            } else {
                self.node.directory.lease().removal_timeout()
            };
            if (wanted.is_empty() && !is_starting) || wanted.contains(&true) || began.elapsed() >= timeout {
                return Ok(());
            }

            tokio::select! {
                _changed = changes.changed() => {}
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Sends an idempotent request, with retries. If all sessions end without a response, retries with the workers that
    /// are connected by then, since they reconnect to a new leader within moments.
    pub(super) async fn ask_with_retries<F: Future<Output = Result<Vec<Arc<LiveSession>>, ApiError>>>(
        &self,
        workers: impl Fn() -> F,
        request: &Request,
    ) -> Result<Answer, ApiError> {
        let deadline = Instant::now() + self.node.directory.lease().removal_timeout();
        loop {
            match self.ask_first(&workers().await?, request).await {
                Err(ApiError::WorkerGone) if Instant::now() < deadline => {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                answered => return answered,
            }
        }
    }

    /// Tries the workers in order until one responds, because a session may end at any time.
    pub(super) async fn ask_first(
        &self,
        workers: &[Arc<LiveSession>],
        request: &Request,
    ) -> Result<Answer, ApiError> {
        self.ask_first_within(workers, request, REQUEST_DEADLINE).await
    }

    /// Like [`Self::ask_first`], but the worker gives up after `timeout`.
    pub(super) async fn ask_first_within(
        &self,
        workers: &[Arc<LiveSession>],
        request: &Request,
        timeout: Duration,
    ) -> Result<Answer, ApiError> {
        let mut last = AskError::Gone;
        let tenant = self.rules_for(request);
        for worker in workers {
            match worker.ask_for(tenant.clone(), request.clone(), timeout).await {
                Ok(answer) => return Ok(answer),
                Err(error @ (AskError::Gone | AskError::Busy)) => last = error,
                Err(error @ AskError::TimedOut) => return Err(error.into()),
            }
        }
        // Sessions end when this node loses leadership. Report that, so that the request is retried on the new leader.
        self.leader_only()?;
        Err(last.into())
    }
}

/// Converts a worker's error response, or a response of an unexpected type, to an error.
pub(super) fn error_from_answer(answer: Answer) -> ApiError {
    match answer {
        Answer::Error(AnswerError {
            status,
            message,
            code,
            fix,
        }) => {
            let status = u16::try_from(status)
                .ok()
                .and_then(|status| StatusCode::from_u16(status).ok());
            let status = status.filter(|status| status.is_client_error() || status.is_server_error());
            ApiError::Refused {
                status: status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
                message,
            }
            .with_code_and_fix(ErrorCode::from_name(&code), fix)
        }
        _ => ApiError::Internal("the worker sent a response of an unexpected type".into()),
    }
}

fn has_jar(worker: &LiveSession, class: &str) -> bool {
    let mut plugins = worker.offer.plugins.iter();
    plugins.any(|plugin| plugin.implementation == Some(Implementation::Java) && plugin.is_called(class))
}

fn has_connector(worker: &LiveSession, class: &str) -> bool {
    worker
        .offer
        .plugins
        .iter()
        .any(|plugin| plugin.kind.is_connector() && plugin.is_called(class))
}

/// Lists the available connectors in the format of Kafka Connect's error message.
fn available(workers: &[Arc<LiveSession>]) -> String {
    let plugins = workers.iter().flat_map(|worker| &worker.offer.plugins);
    let connectors = plugins.filter(|plugin| plugin.kind.is_connector());
    let mut described: Vec<String> = connectors
        .map(|plugin| {
            let class = &plugin.class;
            let version = plugin.version.as_deref().unwrap_or("undefined");
            let kind = plugin.kind;
            format!(
                "PluginDesc{{klass=class {class}, name='{class}', version='{version}', encodedVersion={version}, \
                 type={kind}, typeName='{kind}', location='classpath'}}"
            )
        })
        .collect();
    described.sort();
    described.dedup();
    described.join(", ")
}
