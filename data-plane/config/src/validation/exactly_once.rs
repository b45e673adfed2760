//! Checks that a source supports `exactly.once.support=required` or `transaction.boundary=connector` if it sets them.

use towpath_connect::config_def::ConfigValue;
use towpath_connect::{ConfigMap, ConnectorError, ExactlyOnceSupport, SourceConnector};

use super::WorkerDefaults;
use super::framework::{EXACTLY_ONCE, TRANSACTION_BOUNDARY};
use super::report::Report;

/// Adds any errors to `report`. Standalone workers have no exactly-once sources and ignore these keys.
pub(super) fn check(
    report: &mut Report,
    connector: &dyn SourceConnector,
    config: &ConfigMap,
    worker: &WorkerDefaults,
) {
    if !worker.is_distributed() {
        return;
    }

    if has_value(report, EXACTLY_ONCE, "required") {
        if !worker.exactly_once_source {
            report.add_error(
                EXACTLY_ONCE,
                "This worker does not have exactly-once source support enabled.",
            );
        }
        let problem = match connector.exactly_once_support(config) {
            Ok(Some(ExactlyOnceSupport::Supported)) => None,
            Ok(Some(ExactlyOnceSupport::Unsupported)) => Some(
                "The connector does not support exactly-once semantics with the provided configuration.".to_owned(),
            ),
            Ok(None) => Some(
                "The connector does not implement the API required for preflight validation of exactly-once source \
                 support. If its documentation says that it delivers exactly once, set this property to \
                 \"requested\", which skips this check."
                    .to_owned(),
            ),
            Err(error) => Some(unexpected(&error)),
        };
        if let Some(problem) = problem {
            report.add_error(EXACTLY_ONCE, problem);
        }
    }

    if has_value(report, TRANSACTION_BOUNDARY, "connector") {
        let problem = match connector.can_define_transaction_boundaries(config) {
            Ok(true) => return,
            Ok(false) => "The connector does not support connector-defined transaction boundaries with the given \
                          configuration. Please reconfigure it to use a different transaction boundary definition."
                .to_owned(),
            Err(error) => unexpected(&error),
        };
        report.add_error(TRANSACTION_BOUNDARY, problem);
    }
}

fn has_value(report: &Report, key: &str, wanted: &str) -> bool {
    !report.has_errors(key)
        && matches!(report.value(key), ConfigValue::String(text) if text.eq_ignore_ascii_case(wanted))
}

fn unexpected(error: &ConnectorError) -> String {
    format!("An unexpected error occurred during validation: {error}")
}
