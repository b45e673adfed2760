//! Validates configurations. Only workers have plugins, so validation runs on a worker that has the connector's plugin.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::StatusCode;
use tokio::time::Instant;
use towpath_raft::Reads as _;
use towpath_state::{ClusterState, Worker};
use towpath_types::{ConnectorConfig, ConnectorKind, ConnectorName, Implementation, Selector};
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;
use towpath_wire::v1::{AnswerError, ValidateConfig, ValidationAnswer};

use super::events::described_keys;
use super::shown::HIDDEN;
use super::shown::shown;
use super::warnings::is_blocking;
use super::{ApiError, App, REQUEST_DEADLINE};
use crate::sessions::{AskError, LiveSession};

const CLASS: &str = "connector.class";
const SELECTOR: &str = "worker.selector";
/// An optional suffix of class names.
const SUFFIX: &str = "Connector";
/// How often to poll while waiting for a worker, even without a change notification.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The start of a config provider reference, which only a worker can resolve.
const REFERENCE: &str = "${";

/// A configuration that a worker has found valid.
#[derive(Debug)]
pub(crate) struct Validated {
    pub(crate) name: ConnectorName,
    pub(crate) config: Arc<ConnectorConfig>,
    pub(crate) kind: ConnectorKind,
    pub(super) implementation: Option<Implementation>,
    /// For each described key, whether its type is other than PASSWORD.
    pub(super) described_keys: BTreeMap<String, bool>,
}

impl App {
    /// Validates a configuration before it is stored.
    ///
    /// # Errors
    /// Fails with all validation errors of the configuration.
    pub(super) async fn check(&self, name: &str, config: ConnectorConfig) -> Result<Validated, ApiError> {
        // Reject masked values. Otherwise, applying a viewer's export would overwrite the real values.
        if let Some((key, _)) = config.iter().find(|(_, value)| *value == Some(HIDDEN)) {
            return Err(ApiError::InvalidConfig {
                count: 1,
                lines: vec![format!(
                    "Invalid value {HIDDEN} for configuration {key}: this is the placeholder for a masked value; read \
                     the configuration as an editor, or enter the real value"
                )],
            });
        }
        let answer = self.ask_for_validation(name, &config).await?;
        if answer.error_count > 0 {
            return Err(ApiError::InvalidConfig {
                count: answer.error_count,
                lines: answer.errors,
            });
        }
        let name = ConnectorName::new(name).map_err(|error| ApiError::InvalidConfig {
            count: 1,
            lines: vec![format!("Invalid value {name} for configuration name: {error}")],
        })?;
        let kind = answer.kind().into();
        Ok(Validated {
            name,
            config: Arc::new(config),
            kind,
            implementation: answer.implementation.parse().ok(),
            described_keys: described_keys(&answer.config_infos_json),
        })
    }

    /// Returns the validation result, whether or not it contains errors.
    pub(crate) async fn validate(
        &self,
        plugin: &str,
        config: &ConnectorConfig,
    ) -> Result<ValidationAnswer, ApiError> {
        if let Some(included) = config.get(CLASS)
            && !without_suffix(included).ends_with(without_suffix(plugin))
        {
            return Err(ApiError::TypeMismatch {
                included: included.to_owned(),
                requested: plugin.to_owned(),
            });
        }
        self.ask_for_validation(config.get("name").unwrap_or_default(), config)
            .await
    }

    /// Validates on a worker. A key with a blocking warning is an error, unless the stored connector already has that
    /// key; then it stays a warning.
    async fn ask_for_validation(
        &self,
        name: &str,
        config: &ConnectorConfig,
    ) -> Result<ValidationAnswer, ApiError> {
        let mut answer = self.validate_accepting(name, config, &[]).await?;
        if !answer.warnings.iter().any(is_blocking) {
            return Ok(answer);
        }
        let accepted = if self.node.is_started.load(Ordering::Relaxed) {
            self.accepted_keys(name, config).await?
        } else {
            // `towpath standalone` creates the connectors from its files on every start, so treat them as already
            // stored.
            let blocking = answer.warnings.iter().filter(|warning| is_blocking(warning));
            blocking.map(|warning| warning.key.clone()).collect()
        };
        if !accepted.is_empty() {
            answer = self.validate_accepting(name, config, &accepted).await?;
        }
        answer
            .warnings
            .retain(|warning| !is_blocking(warning) || accepted.contains(&warning.key));
        Ok(answer)
    }

    async fn validate_accepting(
        &self,
        name: &str,
        config: &ConnectorConfig,
        accepted_keys: &[String],
    ) -> Result<ValidationAnswer, ApiError> {
        let class = config
            .get(CLASS)
            .ok_or_else(|| ApiError::NoConnectorType { shown: shown(config) })?;
        // A new leader has caught up with the log by the time a worker has registered with it.
        self.await_workers(|_| true).await?;
        let kept = self
            .node
            .store
            .read_local(|state| kept_implementation(state, name, class));
        let request = Request::Validate(ValidateConfig {
            config: Some(config.into()),
            implementation: kept.map(|kept| kept.to_string()).unwrap_or_default(),
            accepted_keys: accepted_keys.to_vec(),
        });
        let selector = config.get(SELECTOR).unwrap_or_default();
        let workers = || async {
            let workers = self.workers_with(class).await?;
            Ok(self.chosen_first(workers, selector))
        };
        match self.ask_with_retries(workers, &request).await? {
            Answer::Validated(answer) => Ok(answer),
            other => Err(error_from_answer(other)),
        }
    }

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

    /// Waits until a suitable worker is connected, or none is registered. After a leader change, workers reconnect
    /// within moments; a worker that does not is removed when its lease expires.
    pub(super) async fn await_workers(&self, will_do: impl Fn(&Worker) -> bool) -> Result<(), ApiError> {
        let deadline = Instant::now() + self.node.directory.lease().removal_timeout();
        let mut changes = self.node.directory.changes();
        loop {
            changes.borrow_and_update();
            self.leader_only()?;
            let live = self.node.directory.live_workers();
            let wanted: Vec<bool> = self.node.store.read_local(|state| {
                let able = state.workers().iter().filter(|(_, worker)| will_do(worker));
                able.map(|(id, _)| live.contains(id)).collect()
            });
            // In standalone mode, the REST API is up shortly before the embedded worker registers.
            let is_starting =
                !self.node.is_started.load(Ordering::Relaxed) && self.node.directory.sessions().is_empty();
            if (wanted.is_empty() && !is_starting) || wanted.contains(&true) || Instant::now() >= deadline {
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
        let mut last = AskError::Gone;
        for worker in workers {
            match worker.ask(request.clone(), REQUEST_DEADLINE).await {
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
        Answer::Error(AnswerError { status, message }) => {
            let status = u16::try_from(status)
                .ok()
                .and_then(|status| StatusCode::from_u16(status).ok());
            let status = status.filter(|status| status.is_client_error() || status.is_server_error());
            ApiError::Refused {
                status: status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
                message,
            }
        }
        Answer::Validated(_)
        | Answer::SettingsChecked(_)
        | Answer::Offsets(_)
        | Answer::OffsetsChanged(_)
        | Answer::UnitsDescribed(_)
        | Answer::Loggers(_)
        | Answer::LogRead(_)
        | Answer::Tapped(_)
        | Answer::DeadLetters(_)
        | Answer::DeadLetter(_)
        | Answer::Replayed(_)
        | Answer::LoadMeasured(_)
        | Answer::TopicsForgotten(_) => {
            ApiError::Internal("the worker sent a response of an unexpected type".into())
        }
    }
}

/// The implementation that a stored connector is pinned to. `None` for a new connector, or if the class changes.
fn kept_implementation(state: &ClusterState, name: &str, class: &str) -> Option<Implementation> {
    let connector = state.connector(name)?;
    let mut plugins = state
        .workers()
        .values()
        .filter_map(|worker| worker.connector_plugin(class));
    let is_same_class =
        connector.class() == class || plugins.any(|plugin| plugin.is_called(connector.class()));
    connector.kept_implementation().filter(|_| is_same_class)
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
            let (version, kind) = (plugin.version.as_deref().unwrap_or("undefined"), plugin.kind);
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

fn without_suffix(class: &str) -> &str {
    match class.strip_suffix(SUFFIX) {
        Some(short) if !short.is_empty() => short,
        _ => class,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_type_fits_by_the_end_of_its_name_without_connector() {
        let fits =
            |included: &str, requested: &str| without_suffix(included).ends_with(without_suffix(requested));
        assert!(fits(
            "org.apache.kafka.connect.file.FileStreamSourceConnector",
            "FileStreamSource"
        ));
        assert!(fits("FileStreamSource", "FileStreamSourceConnector"));
        assert!(!fits(
            "FileStreamSource",
            "org.apache.kafka.connect.file.FileStreamSourceConnector"
        ));
        assert!(!fits("FileStreamSink", "FileStreamSource"));
        assert!(!fits("FileStreamSource ", "FileStreamSource"), "blanks count");
        assert_eq!(without_suffix("Connector"), "Connector");
    }
}
