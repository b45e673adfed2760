//! `--dry-run`: validates configurations on the server, and checks the user's roles and the tenants' quotas.

use futures::{StreamExt, stream};
use serde_json::{Map, Value, json};
use towpath_types::ErrorCode;

use super::plan::Plan;
use super::quotas::Forecast;
use crate::api::{ApiError, ConfigWarning, ErrorCodes};
use crate::commands::get::plugin_table;
use crate::failure::{ApplyError, CommandError};
use crate::kafka_connect_text;
use crate::output::{self, Format};
use crate::printer::Printer;
use crate::session::{CONCURRENT_REQUESTS, Session};
use crate::untrusted_text::sanitize_line;

/// The errors of a configuration; empty if it is valid.
#[derive(Debug, Default)]
struct Findings {
    count: u64,
    /// Error messages grouped by key. The key is `None` for general errors.
    by_key: Vec<(Option<String>, Vec<String>)>,
    codes: ErrorCodes,
    warnings: Vec<ConfigWarning>,
}

/// Validates every document and prints its errors, followed by the connectors that would be pruned.
pub(super) async fn dry_run(
    session: &Session<'_>,
    plans: &[Plan<'_>],
    obsolete: &[String],
    forecast: &Forecast,
    format: Format,
) -> Result<(), CommandError> {
    let checks = stream::iter(plans)
        .map(|plan| async move { (plan, findings(session, plan, forecast).await) })
        .buffered(CONCURRENT_REQUESTS);
    let mut checks = std::pin::pin!(checks);

    let mut entries = Vec::new();
    let mut invalid = false;
    while let Some((plan, findings)) = checks.next().await {
        let findings = match findings {
            Err(error) if plans.len() > 1 || !plan.changes_config() => {
                let lines = std::iter::once(error.message()).chain(error.details());
                Findings::from_message(&lines.collect::<Vec<_>>().join("\n"))
            }
            findings => findings?,
        };

        session.print_warnings(&plan.label, &findings.warnings);
        if format == Format::Table {
            let label = (plans.len() > 1).then_some(plan.label.as_str());
            say(session.printer, label, &findings);
        } else {
            entries.push(findings.document(&plan.label));
        }
        if findings.count > 0 && !plan.changes_config() {
            session.printer.warning(&format!(
                "{}: the errors do not fail the dry run, because `apply` does not submit an unchanged configuration",
                sanitize_line(&plan.label)
            ));
        } else {
            invalid |= findings.count > 0;
        }
    }

    for name in obsolete {
        let denial = missing_role(session, name).await;
        invalid |= denial.is_some();
        match (denial, format == Format::Table) {
            (None, true) => session.printer.line(&format!("Would delete connector {name}")),
            (None, false) => entries.push(json!({"name": name, "action": "delete"})),
            (Some(denial), true) => session
                .printer
                .line(&format!("Cannot delete connector {name}: {denial}")),
            (Some(denial), false) => entries.push(Findings::from_message(&denial).document(name)),
        }
    }

    if format != Format::Table {
        output::print(session.printer, format, &entries);
    }
    if invalid {
        Err(CommandError::Reported)
    } else {
        Ok(())
    }
}

/// Returns a message if the user may not create, update or delete the connector. Validation accepts any name, so this
/// reads the connector's history, which needs the same role over both REST and gRPC.
async fn missing_role(session: &Session<'_>, name: &str) -> Option<String> {
    let error = session.cluster.history(name).await.err()?;
    // Check the error code, because a proxy may forbid a request for other reasons.
    error.has_code(ErrorCode::MissingRole).then(|| {
        format!(
            "you need the role editor for connector \"{}\"",
            sanitize_line(name)
        )
    })
}

async fn findings(
    session: &Session<'_>,
    plan: &Plan<'_>,
    forecast: &Forecast,
) -> Result<Findings, CommandError> {
    let Some(name) = plan.name.filter(|_| plan.changes_config()) else {
        return config_findings(session, plan).await;
    };
    if let Some(denial) = missing_role(session, name).await {
        return Ok(Findings::from_message(&denial));
    }
    let mut findings = config_findings(session, plan).await?;
    if forecast.covers(name) {
        findings.replace_quota_errors(forecast.error_of(name));
    }
    Ok(findings)
}

async fn config_findings(session: &Session<'_>, plan: &Plan<'_>) -> Result<Findings, CommandError> {
    let Some(class) = plan.config.get("connector.class") else {
        return Ok(Findings::from_message(
            "The configuration must contain the 'connector.class' field.",
        ));
    };
    if let Some(key) = plan.masked_key() {
        return Ok(Findings::from_message(
            &ApplyError::Masked(key.to_owned()).to_string(),
        ));
    }

    match session.validate(plan.name, class, &plan.config).await {
        Ok(mut infos) => {
            if plan.stops_connector() {
                infos.assume_stopped();
            }
            Ok(Findings {
                count: infos.error_count,
                by_key: infos
                    .errors()
                    .map(|(key, errors)| (Some(key.to_owned()), errors.to_vec()))
                    .collect(),
                codes: infos.error_codes,
                warnings: infos.warnings,
            })
        }
        Err(error) => match kafka_connect_text::unreadable_setting(&error.to_string()) {
            Some(message) => Ok(Findings::from_message(message)),
            None => Err(explained(session, error).await),
        },
    }
}

impl Findings {
    fn from_message(message: &str) -> Self {
        Self {
            count: 1,
            by_key: vec![(None, vec![message.to_owned()])],
            codes: ErrorCodes::default(),
            warnings: Vec::new(),
        }
    }

    fn replace_quota_errors(&mut self, error: Option<&(&str, String)>) {
        for (_, messages) in &mut self.by_key {
            let is_over_quota = |message: &mut String| self.codes.get(message) == Some(ErrorCode::OverQuota);
            for _ in messages.extract_if(.., is_over_quota) {
                self.count = self.count.saturating_sub(1);
            }
        }
        self.by_key.retain(|(_, messages)| !messages.is_empty());
        let Some((key, message)) = error else { return };
        self.count += 1;
        match self
            .by_key
            .iter_mut()
            .find(|(known, _)| known.as_deref() == Some(*key))
        {
            Some((_, messages)) => messages.push(message.clone()),
            None => self.by_key.push((Some((*key).to_owned()), vec![message.clone()])),
        }
    }

    fn document(&self, name: &str) -> Value {
        let mut errors = Map::new();
        for (key, messages) in &self.by_key {
            errors.insert(key.clone().unwrap_or_default(), json!(messages));
        }
        let mut document = json!({"name": name, "valid": self.count == 0, "errors": errors});
        if !self.warnings.is_empty() {
            document["warnings"] = json!(self.warnings);
        }
        document
    }
}

fn say(printer: &Printer, label: Option<&str>, findings: &Findings) {
    let label = label.map(|label| format!("{label}: ")).unwrap_or_default();
    if findings.count == 0 {
        printer.line(&format!("{label}The configuration is valid!"));
        return;
    }

    let plural = if findings.count == 1 { "" } else { "s" };
    printer.line(&format!(
        "{label}The configuration is not valid! Found {} error{plural}.",
        findings.count
    ));
    printer.line(&printer.style().heading("Errors"));

    for (key, messages) in &findings.by_key {
        let indent = if let Some(key) = key {
            printer.line(&format!("  {key}"));
            "    "
        } else {
            "  "
        };
        messages
            .iter()
            .for_each(|message| printer.line(&format!("{indent}{message}")));
    }
}

/// Adds the list of available connector classes to an unknown-class error.
pub(super) async fn explained(session: &Session<'_>, error: ApiError) -> CommandError {
    if !error.is_unknown_class() {
        return error.into();
    }
    match session.cluster.plugins().await {
        Ok(mut plugins) => {
            plugins.retain(|plugin| plugin.kind == "source" || plugin.kind == "sink");
            plugins.sort_by(|a, b| (&a.kind, &a.class).cmp(&(&b.kind, &b.class)));
            CommandError::UnknownClass {
                available: format!("\n{}\n", plugin_table(&plugins)),
                advice: error.class_advice(),
            }
        }
        Err(_) => error.into(),
    }
}
