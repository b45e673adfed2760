//! The parts of validation that the CDC sources share.

mod expressions;
mod known_tables;
mod running;

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use towpath_connect::config_def::{ConfigValue, ConfigWarning, KeyResult};
use towpath_connect::copy::check::SourcePreparation;
use towpath_connect::copy::check_settings;
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_connector_kit::SettingError;
pub use towpath_types::debezium::causes;

pub use self::expressions::Expressions;
pub use self::known_tables::{Available, PublicationEntry};
pub use self::running::{CheckSchedule, Checks, ServerFindings};
use crate::{CommonSettings, TableId};

/// How many tables one message names.
pub const MAX_LISTED: usize = 20;
/// How many tables a validation recommends. The web UI has the same limit in `table-list.js`.
const MAX_RECOMMENDED_TABLES: usize = 20_000;
/// How long the checks may delay the start of a task.
const START_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// The errors and warnings of a validation, each with the key at which it is reported.
#[derive(Debug, Default)]
pub struct Findings {
    errors: Vec<SettingError>,
    warnings: Vec<ConfigWarning>,
    /// The values to suggest, by key.
    recommended: Vec<(String, Vec<String>)>,
    causes: Vec<(&'static str, ConfigWarning)>,
    preparation: Option<Box<SourcePreparation>>,
    server_identity: Option<String>,
    /// The expressions for columns that match none. They become part of the preparation.
    unmatched_column_rules: Vec<String>,
    /// What a running task reports. Errors are not included, because they fail the task.
    running: Vec<Finding>,
    /// The qualified names of the captured tables, if they were listed.
    captured: Option<Vec<String>>,
    /// See [`Self::set_available`].
    available: Option<Vec<Available>>,
}

/// The results of a connector's last validation: suggested values for keys, the codes of its messages, and a copy's
/// preparation.
#[derive(Debug, Default)]
pub struct Recommended {
    values: Mutex<Vec<(String, Vec<String>)>>,
    causes: Mutex<Vec<(&'static str, ConfigWarning)>>,
    preparation: Mutex<Option<SourcePreparation>>,
    server_identity: Mutex<Option<String>>,
}

impl Recommended {
    pub fn values(&self) -> Vec<(String, Vec<String>)> {
        let mut values = self.values.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(preparation) = self.preparation() {
            let encoded = check_settings::encode_preparation(&preparation);
            values.push((check_settings::PREPARATION.to_owned(), vec![encoded]));
        }
        values
    }

    pub fn preparation(&self) -> Option<SourcePreparation> {
        self.preparation
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// See [`Findings::set_server_identity`].
    pub fn server_identity(&self) -> Option<String> {
        self.server_identity
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub fn causes(&self) -> Vec<(&'static str, ConfigWarning)> {
        self.causes.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Findings {
    pub fn error(&mut self, key: &str, message: String) {
        self.errors.push(SettingError::sentence(key, message));
    }

    /// Gives one of the [`causes`] to the error or warning with this key and message.
    pub fn classify(&mut self, code: &'static str, key: &str, message: &str) {
        self.causes
            .push((code, ConfigWarning::new(key, message.to_owned())));
    }

    /// Adds a warning, which a running task reports as a notice.
    pub fn warning(&mut self, key: &str, message: String) {
        self.warning_with_severity(Severity::Notice, key, message);
    }

    /// Adds a warning that changes are being lost, which degrades a running connector.
    pub fn data_loss(&mut self, key: &str, message: String) {
        self.warning_with_severity(Severity::Degraded, key, message);
    }

    pub fn warning_with_severity(&mut self, severity: Severity, key: &str, message: String) {
        self.running_only(Finding::new(FindingKind::Setting, severity, &message, "").with_key(key));
        self.validation_only(key, message);
    }

    /// Adds a warning that a running task does not report.
    pub fn validation_only(&mut self, key: &str, message: String) {
        self.warnings.push(ConfigWarning::new(key, message));
    }

    /// Adds a finding that validation does not report.
    pub fn running_only(&mut self, mut finding: Finding) {
        finding.key = finding.key.as_deref().map(|key| without_salt(key).to_owned());
        self.running.push(finding);
    }

    /// Lists the captured tables that the server shows, each by its [`Available::identity`].
    pub fn set_available(&mut self, tables: BTreeMap<String, TableId>) {
        let tables = tables.into_iter().map(|(identity, table)| Available {
            table,
            identity,
            entry: None,
        });
        self.set_published(tables.collect());
    }

    /// Like [`Self::set_available`], for the tables of a publication.
    pub fn set_published(&mut self, tables: Vec<Available>) {
        self.available = Some(tables);
    }

    /// Keeps what identifies the server in the connector's claims, which then need no connection of their own.
    pub fn set_server_identity(&mut self, identity: String) {
        self.server_identity = Some(identity);
    }

    pub fn set_preparation(&mut self, preparation: SourcePreparation) {
        self.preparation = Some(Box::new(preparation));
    }

    pub fn recommend(&mut self, key: &str, values: Vec<String>) {
        self.recommended.push((key.to_owned(), values));
    }

    /// Recommends the captured tables, which the web UI lists. The checks of `auto.backfill` recommend their own list.
    pub fn recommend_captured<'a>(
        &mut self,
        tables: impl Iterator<Item = &'a TableId>,
        settings: &CommonSettings,
    ) {
        if settings.auto_backfill.is_none() {
            let tables = tables.filter(|id| !settings.signals.is_table(id));
            let names = tables.take(MAX_RECOMMENDED_TABLES).map(TableId::to_string);
            self.recommend("table.include.list", names.collect());
        }
    }

    /// Recommends the tables that a copy omits, for use by a pipeline's checks. The list has the same limit as that of
    /// the captured tables.
    pub fn recommend_omitted<'a>(
        &mut self,
        tables: impl Iterator<Item = &'a TableId>,
        settings: &CommonSettings,
    ) {
        if settings.auto_backfill.is_some() {
            let names = tables.take(MAX_RECOMMENDED_TABLES).map(TableId::to_string);
            self.recommend("table.exclude.list", names.collect());
        }
    }

    /// Adds an error if the task is certain to fail, and otherwise a warning.
    pub fn error_if(&mut self, is_certain: bool, key: &str, message: String) {
        if is_certain {
            self.error(key, message);
        } else {
            self.warning(key, message);
        }
    }

    /// Adds the errors to `results`, and returns the warnings.
    pub fn report(self, results: &mut Vec<KeyResult>, recommended: &Recommended) -> Vec<ConfigWarning> {
        *recommended.values.lock().unwrap_or_else(PoisonError::into_inner) = self.recommended;
        *recommended.causes.lock().unwrap_or_else(PoisonError::into_inner) = self.causes;
        *recommended
            .server_identity
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = self.server_identity;
        *recommended
            .preparation
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = self.preparation.map(|boxed| SourcePreparation {
            unmatched_column_rules: self.unmatched_column_rules,
            ..*boxed
        });

        for SettingError { key, .. } in &self.errors {
            // Add a result for a key that has none, because the keys of masks and driver properties are not in the
            // definition.
            if !results.iter().any(|result| result.name == *key) {
                results.push(KeyResult {
                    name: key.clone(),
                    value: ConfigValue::Null,
                    errors: Vec::new(),
                });
            }
        }
        SettingError::add_to_results(self.errors, results);
        self.warnings
    }

    /// Logs the errors and the warnings, all as warnings. Returns only the findings about tables, with which the task
    /// starts. The other findings can be outdated once the task has prepared the server, so [`CheckSchedule`] checks
    /// them again.
    pub fn log(mut self) -> ServerFindings {
        self.running
            .retain(|finding| finding.kind != FindingKind::Setting);
        let errors = self
            .errors
            .iter()
            .map(|error| (error.key.clone(), error.to_string()));
        let warnings = self
            .warnings
            .into_iter()
            .map(|warning| (warning.key, warning.message));
        for (key, message) in errors.chain(warnings) {
            tracing::warn!(key = without_salt(&key), "{message}");
        }
        ServerFindings::new(self.running, self.captured, self.available.as_deref())
    }
}

/// Removes the salt, which is a secret, from the end of a hash mask's key.
fn without_salt(key: &str) -> &str {
    key.split(".with.salt.").next().unwrap_or(key)
}

/// Runs the checks at the start of a task, and logs a warning if they take too long.
pub async fn limit_start_checks(checks: impl Future<Output = ()>) {
    if tokio::time::timeout(START_CHECK_TIMEOUT, checks).await.is_err() {
        tracing::warn!(
            timeout_ms = START_CHECK_TIMEOUT.as_millis(),
            "the checks of the server timed out, so the task starts without the remaining ones; validate the configuration to run them all"
        );
    }
}

/// Joins the first [`MAX_LISTED`] names, and says how many others there are.
pub fn listed(names: &[String]) -> String {
    match names.split_at_checked(MAX_LISTED) {
        Some((first, others)) if !others.is_empty() => {
            format!("{} and {} more", first.join(", "), others.len())
        }
        _ => names.join(", "),
    }
}
