//! Reports the plan that the server returns to `replicate` and `patch pipeline`.

use serde_json::json;
use towpath_types::ConnectorConfig;
use towpath_wire::v1::{PipelineFinding, PipelinePlan, PlannedConnector};

use crate::commands::health::with_fix;
use crate::failure::{Attempt, ReplicateError};
use crate::output::{self, Format, Outcomes};
use crate::session::Session;
use crate::untrusted_text::{sanitize_line, sanitize_trace};

pub(crate) const CREATE: &str = "CREATE";
pub(super) const KEEP: &str = "KEEP";

pub(crate) fn has_changes(plan: &PipelinePlan) -> bool {
    plan.connectors.iter().any(|connector| connector.action != KEEP)
}

/// Whether a wait must outlast the topic's backlog. An unchanged pipeline that is paused or stopped never catches up.
pub(crate) fn must_catch_up(plan: &PipelinePlan) -> bool {
    let is_idle = plan.findings.iter().any(|finding| finding.code == "not-running");
    !is_new(plan) && (has_changes(plan) || !is_idle)
}

pub(crate) fn is_new(plan: &PipelinePlan) -> bool {
    plan.connectors
        .first()
        .is_some_and(|source| source.action == CREATE)
}

/// The keys of the passwords, whose values the server withholds.
pub(crate) fn secret_keys(connector: &PlannedConnector) -> impl Iterator<Item = &str> {
    let secrets = connector.config.iter().filter(|setting| setting.value.is_none());
    secrets.map(|setting| setting.key.as_str())
}

/// Returns the configuration, with `reference(key)` in place of each password.
pub(crate) fn config(connector: &PlannedConnector, reference: impl Fn(&str) -> String) -> ConnectorConfig {
    let settings = connector.config.iter();
    settings
        .map(|setting| {
            (
                &setting.key,
                setting.value.clone().unwrap_or_else(|| reference(&setting.key)),
            )
        })
        .collect()
}

/// Prints the warnings and the script.
///
/// # Errors
/// If the plan is invalid.
pub(crate) fn report(
    session: &Session<'_>,
    plan: &PipelinePlan,
    format: Format,
    attempt: Attempt,
) -> Result<(), ReplicateError> {
    let printer = session.printer;
    let script = &plan.script;
    let (errors, warnings): (Vec<_>, Vec<_>) = plan
        .findings
        .iter()
        .partition(|finding| finding.severity == "ERROR");
    for warning in warnings {
        if warning.code == "changed" {
            printer.status(&message(warning));
        } else {
            printer.warning(&with_fix(&message(warning), &sanitize_line(&warning.fix)));
        }
    }

    match format {
        _ if script.is_empty() => {}
        // Print a valid plan's script as a status message, because standard output is reserved for the connectors.
        _ if plan.is_valid => printer.status(&sanitize_trace(script)),
        Format::Table => printer.document(&sanitize_trace(script)),
        Format::Json | Format::Yaml => output::print(printer, format, &json!({"script": script})),
    }
    if plan.is_valid {
        return Ok(());
    }

    let mut fixes = Vec::new();
    for fix in errors.iter().map(|error| sanitize_line(&error.fix)) {
        if !fix.is_empty() && !fixes.contains(&fix) {
            fixes.push(fix);
        }
    }

    let refused = |message, is_usage| ReplicateError::Refused {
        message,
        fix: fixes.first().cloned(),
        is_usage,
    };
    Err(match errors[..] {
        [error] if error.code == "invalid-request" => refused(message(error), true),
        [error]
            if ["differs", "other-format", "other-source", "used-topics"].contains(&error.code.as_str()) =>
        {
            refused(message(error), false)
        }
        _ => ReplicateError::Checks {
            attempt,
            problems: errors.into_iter().map(message).collect(),
            fixes,
            has_script: !script.is_empty(),
        },
    })
}

/// Returns the sanitized message, prefixed with its connector if it has one.
pub(super) fn message(finding: &PipelineFinding) -> String {
    match finding.connector.as_str() {
        "" => sanitize_line(&finding.message),
        connector => sanitize_line(&format!("{connector}: {}", finding.message)),
    }
}

/// Lists what has happened to each connector.
pub(crate) fn list_connectors(plan: &PipelinePlan, outcomes: &mut Outcomes<'_>) {
    for connector in &plan.connectors {
        let name = sanitize_line(&connector.name);
        let (action, sentence) = match connector.action.as_str() {
            CREATE => ("created", format!("Created connector {name}")),
            KEEP => ("unchanged", format!("Connector {name} is unchanged")),
            _ => ("updated", format!("Updated connector {name}")),
        };
        outcomes.add(&sentence, json!({"name": connector.name, "action": action}));
    }
}
