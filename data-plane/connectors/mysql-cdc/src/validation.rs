//! Validates a configuration with the checks of its format.

use std::sync::Arc;

use towpath_cdc::validation::{Findings, Recommended};
use towpath_connect::ConfigMap;
use towpath_connect::config_def::{ConfigWarning, KeyResult};
use towpath_connector_kit::Values;

use crate::catalog::validation::{FormatChecks, Validation};
use crate::debezium::validation::{DebeziumChecks, history};
use crate::keys::Class;
use crate::ordered::validation::OrderedChecks;
use crate::server::validation::Purpose;
use crate::settings::Settings;

/// Adds the errors to `results`, and returns the warnings.
pub(crate) async fn validate(
    class: Class,
    config: &ConfigMap,
    results: &mut Vec<KeyResult>,
    recommended: &Recommended,
) -> Vec<ConfigWarning> {
    if results.iter().any(|result| !result.errors.is_empty()) {
        return Vec::new();
    }

    let mut findings = Findings::default();
    let settings = Settings::read(&Values::from_results(class, config, results));
    match settings.map(Arc::new) {
        Ok(settings) => {
            let validation = Validation::new(&settings, config, format_checks(&settings));
            let server = Box::pin(validation.check(Purpose::Validation, &mut findings));
            if let ((), Err(error)) = tokio::join!(server, history::check_brokers(&settings.history)) {
                findings.error(&error.key, error.to_string());
            }
        }
        Err(error) => findings.error(&error.key, error.to_string()),
    }
    findings.report(results, recommended)
}

fn format_checks(settings: &Settings) -> &'static dyn FormatChecks {
    if settings.ordered.is_some() {
        &OrderedChecks
    } else {
        &DebeziumChecks
    }
}
