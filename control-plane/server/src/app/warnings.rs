//! Warnings about a stored configuration. Workers compute them, because they depend on a worker's plugins, config
//! providers and settings.

use std::time::Duration;

use futures::future::join_all;
use towpath_types::ConnectorConfig;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;
use towpath_wire::v1::{CheckSettings, ConfigWarning, ConfigWarningKind, HealthReason, TenantRules};

use super::App;
use super::diagnostics::runs;
use crate::error::ApiError;
use crate::health::UNRESOLVED_REFERENCE;
use crate::sessions::LiveSession;

/// Timeout for a worker's response. The worker contacts only its config providers.
const DEADLINE: Duration = Duration::from_secs(5);

impl App {
    /// Returns the warnings about a connector's stored configuration, and the reasons of its verdict that name a key.
    pub(crate) async fn warnings(&self, name: &str) -> Result<Vec<ConfigWarning>, ApiError> {
        let mut warnings = self.config_warnings(name).await?;
        warnings.extend(self.conflict_warnings(name));
        let health = self.verdict(name).await?;
        // Omit the verdict's reasons while it is partial. Right after an update, the findings may still be about the
        // setting that the update has corrected.
        if health.is_partial {
            return Ok(warnings);
        }
        Ok(with_reasons(warnings, health.reasons))
    }

    /// Returns the warnings about a connector's stored configuration. Asks every worker that runs the connector or one of
    /// its tasks, because workers may have different config providers.
    async fn config_warnings(&self, name: &str) -> Result<Vec<ConfigWarning>, ApiError> {
        self.leader_only()?;
        let found =
            self.read(|state| Some((state.connector(name)?.config_for_workers(), runs(state, name)?)));
        let (config, runs) = found
            .await?
            .ok_or_else(|| ApiError::ConnectorNotFound(name.to_owned()))?;

        let class = config.get("connector.class").unwrap_or_default();
        let mut workers = self.connected(&runs);
        if workers.is_empty() {
            workers = match self.workers_with(class).await {
                Ok(able) => self.chosen_first(able, config.get("worker.selector").unwrap_or_default()),
                // The connector's status already says that no worker can run it.
                Err(ApiError::NoWorker | ApiError::ClassNotFound { .. }) => Vec::new(),
                Err(error) => return Err(error),
            };
            workers.truncate(1);
        }

        let request = Request::CheckSettings(CheckSettings {
            config: Some((&*config).into()),
        });
        let tenant = self.rules_for(&request);
        let answers = join_all(
            workers
                .iter()
                .map(|worker| check(worker, tenant.clone(), &request)),
        )
        .await;

        let mut found = Vec::new();
        let mut failure = None;
        for (worker, answer) in workers.iter().zip(answers) {
            match answer {
                Ok(Some(warnings)) => found.push((worker.reporter.worker.to_string(), warnings)),
                Ok(None) => {}
                Err(error) => failure = Some(error),
            }
        }
        match failure {
            Some(error) if found.is_empty() => Err(error),
            _ => Ok(merge_warnings(&found)),
        }
    }

    /// Returns the stored connector's keys that have a blocking warning and whose values are unchanged in `config`.
    pub(super) async fn accepted_keys(
        &self,
        name: &str,
        config: &ConnectorConfig,
    ) -> Result<Vec<String>, ApiError> {
        let Some(stored) = self.editable_config(name) else {
            return Ok(Vec::new());
        };
        let blocking = self.config_warnings(name).await?.into_iter().filter(is_blocking);
        let keys = blocking.map(|warning| warning.key);
        Ok(keys.filter(|key| stored.get(key) == config.get(key)).collect())
    }
}

pub(super) fn is_blocking(warning: &ConfigWarning) -> bool {
    warning.kind() == ConfigWarningKind::Blocking
}

/// Appends the reasons that name a key. Workers report configuration warnings as findings too, so those are skipped.
fn with_reasons(mut warnings: Vec<ConfigWarning>, reasons: Vec<HealthReason>) -> Vec<ConfigWarning> {
    for reason in reasons {
        let Some(key) = reason.key else { continue };
        let kind = match reason.code.as_str() {
            UNRESOLVED_REFERENCE => ConfigWarningKind::Unresolved,
            _ => ConfigWarningKind::Advisory,
        };

        let is_listed = warnings.iter().filter(|listed| listed.key == key).any(|listed| {
            (kind == ConfigWarningKind::Unresolved && listed.kind() == kind)
                || reason.message.contains(&listed.message)
                || listed.message.contains(&reason.message)
        });
        if is_listed {
            continue;
        }

        let message = match reason.fix.as_str() {
            "" => reason.message,
            fix => format!("{}: {fix}", reason.message),
        };
        let kind = kind.into();
        warnings.push(ConfigWarning { key, message, kind });
    }
    warnings
}

/// Requests a worker's warnings. Returns `None` if it answers with an error, as it does when it is busy.
async fn check(
    worker: &LiveSession,
    tenant: Option<TenantRules>,
    request: &Request,
) -> Result<Option<Vec<ConfigWarning>>, ApiError> {
    Ok(match worker.ask_for(tenant, request.clone(), DEADLINE).await? {
        Answer::SettingsChecked(checked) => Some(checked.warnings),
        _ => None,
    })
}

/// Merges and deduplicates the warnings. A warning that only some workers report is prefixed with their names.
fn merge_warnings(by_worker: &[(String, Vec<ConfigWarning>)]) -> Vec<ConfigWarning> {
    let mut distinct: Vec<&ConfigWarning> = Vec::new();
    for warning in by_worker.iter().flat_map(|(_, warnings)| warnings) {
        if warning.kind() != ConfigWarningKind::Worker && !distinct.contains(&warning) {
            distinct.push(warning);
        }
    }
    let located = |warning: &ConfigWarning| {
        let reporting = by_worker
            .iter()
            .filter(|(_, warnings)| warnings.contains(warning));
        let workers: Vec<&str> = reporting.map(|(worker, _)| worker.as_str()).collect();
        let mut warning = warning.clone();
        if workers.len() < by_worker.len() {
            warning.message = format!("on worker {}: {}", workers.join(", "), warning.message);
        }
        warning
    };
    distinct.into_iter().map(located).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_that_repeats_a_warning_is_listed_once() {
        let reason = |key: Option<&str>, message: &str| HealthReason {
            key: key.map(str::to_owned),
            message: message.to_owned(),
            ..HealthReason::default()
        };
        let typo = ConfigWarning {
            key: "k".to_owned(),
            message: "unknown key".to_owned(),
            kind: ConfigWarningKind::Unknown.into(),
        };
        let reasons = vec![
            reason(Some("k"), "`k`: unknown key"),
            reason(Some("k"), "matches no table"),
            reason(None, "the task failed"),
        ];
        let found = with_reasons(vec![typo], reasons);
        let messages: Vec<_> = found.iter().map(|warning| &warning.message).collect();
        assert_eq!(messages, ["unknown key", "matches no table"]);
    }

    #[test]
    fn worker_specific_warning_names_the_worker() {
        let warning = |message: &str, kind: ConfigWarningKind| ConfigWarning {
            key: "k".to_owned(),
            message: message.to_owned(),
            kind: kind.into(),
        };
        let typo = warning("typo", ConfigWarningKind::Unknown);
        let unresolved = warning("no provider", ConfigWarningKind::Unresolved);
        let inherited = warning("inherited", ConfigWarningKind::Worker);
        let found = merge_warnings(&[
            ("a:1".to_owned(), vec![typo.clone(), inherited]),
            ("b:1".to_owned(), vec![typo, unresolved]),
        ]);
        let messages: Vec<_> = found.iter().map(|warning| &warning.message).collect();
        assert_eq!(messages, ["typo", "on worker b:1: no provider"]);
    }
}
