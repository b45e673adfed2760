//! Validates configurations. Only workers have plugins, so validation runs on a worker that has the connector's plugin.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use towpath_raft::Reads as _;
use towpath_state::ClusterState;
use towpath_types::copy::check::CopyCheck;
use towpath_types::previous_release::{self, BEHAVIOR_VERSION, LATEST_BEHAVIOR_VERSION};
use towpath_types::release::NUMBER;
use towpath_types::{ConnectorConfig, ConnectorKind, ConnectorName, ErrorCode, Implementation};
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;
use towpath_wire::v1::{
    ConfigWarning, ConfigWarningKind, ResourceClaim, ValidateConfig, ValidationAnswer, ValidationCause,
};

use super::App;
use super::asking::error_from_answer;
use super::events::described_keys;
use super::shown::{HIDDEN, shown};
use super::warnings::is_blocking;
use crate::error::ApiError;
use crate::upgrade;

/// The most keys in a configuration. Nodes parse, compare and store each key on the threads that also serve heartbeats.
pub(crate) const MAX_CONFIG_KEYS: usize = 20_000;

const CLASS: &str = "connector.class";
const SELECTOR: &str = "worker.selector";
/// An optional suffix of class names.
const SUFFIX: &str = "Connector";

/// A configuration that a worker has found valid.
#[derive(Debug)]
pub(crate) struct Validated {
    pub(crate) name: ConnectorName,
    pub(crate) config: Arc<ConnectorConfig>,
    pub(crate) kind: ConnectorKind,
    pub(super) implementation: Option<Implementation>,
    /// For each described key, whether its type is other than PASSWORD.
    pub(super) described_keys: BTreeMap<String, bool>,
    /// `None` if the answer omits them. They are then loaded when they are needed.
    pub(super) claims: Option<Vec<ResourceClaim>>,
}

impl App {
    /// Validates a configuration before it is stored.
    ///
    /// # Errors
    /// Fails with all validation errors of the configuration.
    pub(super) async fn check(&self, name: &str, config: ConnectorConfig) -> Result<Validated, ApiError> {
        self.check_unless_answered(name, config, None).await
    }

    /// Like [`Self::check`], but asks no worker if this request already has an `answer` for the configuration.
    pub(super) async fn check_unless_answered(
        &self,
        name: &str,
        config: ConnectorConfig,
        answer: Option<ValidationAnswer>,
    ) -> Result<Validated, ApiError> {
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

        let answer = match answer {
            Some(answer) => answer,
            None => self.ask_for_validation(name, &config, None).await?,
        };
        if answer.error_count > 0 {
            // Add unresolved references as possible causes, because a missing secret looks like a wrong password, and
            // Strimzi's operator shows only this message.
            let unresolved = answer
                .warnings
                .iter()
                .filter(|warning| warning.kind() == ConfigWarningKind::Unresolved);
            let causes = unresolved
                .map(|warning| format!("Possible cause: in `{}`, {}", warning.key, warning.message));
            return Err(ApiError::InvalidConfig {
                count: answer.error_count,
                lines: answer.errors.into_iter().chain(causes).collect(),
            });
        }

        super::runs::check_settings(&config)?;
        self.check_verify_settings(&config)?;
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
            claims: answer.claims.map(|found| found.claims),
        })
    }

    /// Returns the validation result, whether or not it contains errors.
    pub(crate) async fn validate(
        &self,
        plugin: &str,
        config: &ConnectorConfig,
    ) -> Result<ValidationAnswer, ApiError> {
        let mut answer = self.validate_with(plugin, config, None).await?;
        answer.claims = None;
        answer.warnings.extend(name_warning(config));
        Ok(answer)
    }

    /// Like [`Self::validate`], and also runs a check of one end of a pipeline. The answer keeps its claims, which no
    /// client may see.
    pub(super) async fn validate_with(
        &self,
        plugin: &str,
        config: &ConnectorConfig,
        check: Option<CopyCheck<'_>>,
    ) -> Result<ValidationAnswer, ApiError> {
        if let Some(included) = config.get(CLASS)
            && !without_suffix(included).ends_with(without_suffix(plugin))
        {
            return Err(ApiError::TypeMismatch {
                included: included.to_owned(),
                requested: plugin.to_owned(),
            });
        }
        let name = config.get("name").unwrap_or_default();
        let mut answer = self.ask_for_validation(name, config, check).await?;
        self.validate_quota(name, config, &mut answer);
        self.validate_claims(name, config, &mut answer).await?;
        Ok(answer)
    }

    /// Validates on a worker. A key with a blocking warning is an error, unless the stored connector already has that
    /// key; then it stays a warning.
    async fn ask_for_validation(
        &self,
        name: &str,
        config: &ConnectorConfig,
        check: Option<CopyCheck<'_>>,
    ) -> Result<ValidationAnswer, ApiError> {
        if config.len() > MAX_CONFIG_KEYS {
            return Err(ApiError::InvalidConfig {
                count: 1,
                lines: vec![format!(
                    "The configuration has {} keys, but at most {MAX_CONFIG_KEYS} are allowed: remove keys, or divide \
                     the work among several connectors",
                    config.len()
                )],
            });
        }

        let mut answer = self.validate_accepting(name, config, check, &[]).await?;
        if answer.warnings.iter().any(is_blocking) {
            let accepted = self.accepted_keys(name, config).await?;
            if !accepted.is_empty() {
                answer = self.validate_accepting(name, config, check, &accepted).await?;
            }
            answer
                .warnings
                .retain(|warning| !is_blocking(warning) || accepted.contains(&warning.key));
        }

        self.refuse_new_settings(name, config, &mut answer).await?;
        Ok(answer)
    }

    /// During an upgrade, adds an error for each setting that a worker of the previous release would ignore. A setting
    /// that the stored connector already has is accepted, because users set such keys before they upgrade.
    async fn refuse_new_settings(
        &self,
        name: &str,
        config: &ConnectorConfig,
        answer: &mut ValidationAnswer,
    ) -> Result<(), ApiError> {
        let awaited = upgrade::finish(&*self.node.store, &self.node.directory).await?;
        if awaited.is_empty() {
            return Ok(());
        }

        let stored = self.editable_config(name).unwrap_or_default();
        let awaited = awaited.join(", ");
        for (key, value) in config.iter().filter(|(key, value)| stored.get(key) != *value) {
            if !previous_release::lacks_setting(&answer.class, key, value.unwrap_or_default()) {
                continue;
            }
            let message = format!(
                "This setting of `{key}` needs release {NUMBER} on every node and worker: first upgrade {awaited}"
            );
            add_error(answer, key, None, &message);
        }
        Ok(())
    }

    /// Returns the stored configuration, if the caller may edit it. Any editor may validate under any name, and could
    /// otherwise use validation to guess the values of another team's connector.
    pub(super) fn editable_config(&self, name: &str) -> Option<Arc<ConnectorConfig>> {
        let stored = self
            .node
            .store
            .read_local(|state| Some(Arc::clone(&state.connector(name)?.config)));
        stored.filter(|_| self.permit.may_edit(name))
    }

    async fn validate_accepting(
        &self,
        name: &str,
        config: &ConnectorConfig,
        check: Option<CopyCheck<'_>>,
        accepted_keys: &[String],
    ) -> Result<ValidationAnswer, ApiError> {
        let class = config
            .get(CLASS)
            .ok_or_else(|| ApiError::NoConnectorType { shown: shown(config) })?;
        // Wait for a worker first: once one has registered, a new leader has applied its whole log.
        self.await_workers(|_| true).await?;
        let kept = self
            .node
            .store
            .read_local(|state| kept_implementation(state, name, class, config));
        let mut versioned = config.clone();
        if config.get(BEHAVIOR_VERSION).is_none() {
            versioned.insert(BEHAVIOR_VERSION, LATEST_BEHAVIOR_VERSION.to_string());
        }
        let question = ValidateConfig {
            config: Some((&versioned).into()),
            implementation: kept.map(|kept| kept.to_string()).unwrap_or_default(),
            accepted_keys: accepted_keys.to_vec(),
            ..ValidateConfig::default()
        };
        let request = Request::Validate(question.with_copy_check(check));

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
}

/// Warns about a name with surrounding spaces. It is not an error, because Kafka Connect accepts it in a `PUT`.
fn name_warning(config: &ConnectorConfig) -> Option<ConfigWarning> {
    config.get("name").filter(|name| name.trim() != *name)?;
    Some(ConfigWarning {
        key: "name".to_owned(),
        message: "the name starts or ends with a space, which `POST /connectors` rejects: remove the space"
            .to_owned(),
        kind: ConfigWarningKind::Advisory.into(),
    })
}

/// Adds an error that the control plane has found to a worker's result.
pub(super) fn add_error(answer: &mut ValidationAnswer, key: &str, code: Option<ErrorCode>, message: &str) {
    answer.causes.extend(code.map(|code| ValidationCause {
        code: code.as_str().to_owned(),
        message: message.to_owned(),
    }));
    answer.error_count += 1;
    answer.errors.push(message.to_owned());
    let Ok(mut infos) = serde_json::from_str::<Value>(&answer.config_infos_json) else {
        return;
    };
    let Some(configs) = infos.get_mut("configs").and_then(Value::as_array_mut) else {
        return;
    };
    let known = configs.iter_mut().find(|config| config["value"]["name"] == key);
    match known.and_then(|config| config["value"]["errors"].as_array_mut()) {
        Some(errors) => errors.push(message.into()),
        None => configs.push(json!({
            "definition": null,
            "value": {"name": key, "value": null, "recommended_values": [], "errors": [message], "visible": true},
        })),
    }
    infos["error_count"] = answer.error_count.into();
    answer.config_infos_json = infos.to_string();
}

/// The implementation that a stored connector is pinned to. `None` for a new connector, or if the class changes.
fn kept_implementation(
    state: &ClusterState,
    name: &str,
    class: &str,
    config: &ConnectorConfig,
) -> Option<Implementation> {
    let connector = state.connector(name)?;
    let mut plugins = state
        .workers()
        .values()
        .filter_map(|worker| worker.connector_plugin(class));
    let is_same_class =
        connector.class() == class || plugins.any(|plugin| plugin.is_called(connector.class()));
    connector.kept_implementation(config).filter(|_| is_same_class)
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
    fn requested_class_matches_by_suffix_ignoring_a_trailing_connector() {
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
