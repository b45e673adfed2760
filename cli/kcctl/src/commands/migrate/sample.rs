//! Asks Towpath's validation to check a sample of the connector's records against its converters, and interprets the
//! findings.

use towpath_types::ConnectorConfig;

use super::args::AcceptedRisks;
use super::fit::Fit;
use super::sides::Sides;
use crate::api::{ApiError, ConfigWarning};

/// The key that requests the check. It lists the topics of a source, and is never stored.
const TOPICS: &str = "towpath.sample.topics";
/// The keys of the warnings that report the result.
const PREFIX: &str = "towpath.sample.";
const MISMATCH: &str = "towpath.sample.mismatch";
const CHECKED: &str = "towpath.sample.checked";

const FORMAT: &str = "the record format";
const NOT_CHECKED: &str = "the record format was not checked";

/// Returns the configuration with the request added.
///
/// # Errors
/// When Kafka Connect does not report a source's topics, for example because topic tracking is disabled.
pub(super) async fn request(
    sides: &Sides<'_>,
    name: &str,
    config: &ConnectorConfig,
) -> Result<ConnectorConfig, ApiError> {
    let connect = &sides.connect.cluster;
    let topics = match connect.connector(name).await?.kind.as_str() {
        "sink" => Vec::new(),
        _ => connect.topics(name).await?,
    };
    let mut config = config.clone();
    config.insert(TOPICS, topics.join(","));
    Ok(config)
}

/// Removes the findings from a validation's warnings.
pub(super) fn take_findings(warnings: &mut Vec<ConfigWarning>) -> Vec<ConfigWarning> {
    warnings
        .extract_if(.., |warning| warning.key.starts_with(PREFIX))
        .collect()
}

/// Adds the findings to `fit`. `findings` is an error if the check could not be requested.
pub(super) fn report(fit: &mut Fit, findings: Result<Vec<ConfigWarning>, ApiError>, accepted: AcceptedRisks) {
    let findings = match findings {
        Ok(findings) if findings.is_empty() => {
            return fit
                .warnings
                .push(format!("{NOT_CHECKED}: upgrade Towpath's workers"));
        }
        Ok(findings) => findings,
        Err(error) => {
            let reason = format!("Kafka Connect does not report the connector's topics: {error}");
            return fit.warnings.push(format!("{NOT_CHECKED}: {reason}"));
        }
    };

    for ConfigWarning { key, message, .. } in findings {
        match key.as_str() {
            CHECKED => fit.sample = Some(message),
            MISMATCH if accepted.accept_other_converter => fit.add_difference(FORMAT, message),
            MISMATCH => {
                let fix = "fix the converter in the connector or on Towpath's workers, or pass `--accept-other-converter`";
                fit.add_problem(FORMAT, format!("{message}; {fix}"));
            }
            _ => fit.warnings.push(message),
        }
    }
}
