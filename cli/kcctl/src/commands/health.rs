//! Formats the server's health verdicts for `get`, `describe` and `apply`. kcctl does not judge health itself.

use towpath_rest::health::{ConnectorHealth, HealthReason, STARTING, Severity, Verdict};
use towpath_rest::iso;

use crate::api::{ConfigWarning, ConnectorStatus, TaskStatus, UnitStatus, Verdicts, WarningKind};
use crate::session::Session;
use crate::style::Style;
use crate::untrusted_text::sanitize_line;

/// The length at which a table cuts off a reason.
const SHORT_REASON_CHARS: usize = 60;

impl Session<'_> {
    /// Fetches all verdicts. A failed request is printed as a warning and does not fail the command.
    pub(super) async fn verdicts(&self) -> Verdicts {
        self.cluster.verdicts().await.unwrap_or_else(|error| {
            let text = format!("could not get the health of the connectors: {error}");
            self.printer.warning(&sanitize_line(&text));
            Verdicts::new()
        })
    }

    /// Fetches one verdict. A failed request is printed as a warning and does not fail the command.
    pub(super) async fn verdict_of(&self, name: &str) -> Option<ConnectorHealth> {
        self.cluster.verdict(name).await.unwrap_or_else(|error| {
            let text = format!("could not get the health of connector \"{name}\": {error}");
            self.printer.warning(&sanitize_line(&text));
            None
        })
    }

    /// Returns a line with the verdict for each reason that affects the verdict. If this command has already printed a
    /// reason as a warning, the line only refers to that warning.
    pub(super) fn reason_lines(&self, health: &ConnectorHealth) -> Vec<String> {
        let printed = self.printed_warnings.borrow();
        let printed = printed.get(&health.name).map_or(&[][..], Vec::as_slice);
        let line = |reason: &HealthReason| {
            let warning = printed.iter().find(|warning| covers(reason, warning));
            let text = match warning {
                Some(warning) => format!("see the warning about `{}`", warning.key),
                None => with_fix(&message(reason), &reason.fix),
            };
            sanitize_line(&format!("{} is {}: {text}", health.name, label(health)))
        };
        problems(health).map(line).collect()
    }
}

/// Whether failed units were restarted between the request for the status and the later one for the verdict, as happens
/// right after an edit.
pub(super) fn is_status_outdated(status: &ConnectorStatus, health: &ConnectorHealth) -> bool {
    let tasks = status.tasks.iter().map(|task| &task.status);
    health.verdict == Verdict::Healthy
        && tasks
            .chain([&status.connector])
            .any(|unit| unit.state == "FAILED")
}

/// Shows the units that a worker is starting as STARTING. Kafka Connect's status omits them or calls them UNASSIGNED, so
/// this is only for tables.
pub(super) fn show_starting(status: &mut ConnectorStatus, health: &ConnectorHealth) {
    for unit in &health.starting {
        let starting = UnitStatus {
            state: STARTING.to_owned(),
            worker_id: unit.worker_id.clone(),
            version: None,
            trace: None,
        };

        let listed = match unit.task {
            None => &mut status.connector,
            Some(id) => match status.tasks.iter().position(|task| task.id == id) {
                Some(index) => &mut status.tasks[index].status,
                None => {
                    status.tasks.push(TaskStatus { id, status: starting });
                    continue;
                }
            },
        };
        // Any other state is newer than the verdict.
        if listed.state == "UNASSIGNED" {
            *listed = starting;
        }
    }
    status.tasks.sort_by_key(|task| task.id);
}

/// Returns the verdict, marked if reasons may be missing.
pub(super) fn label(health: &ConnectorHealth) -> String {
    let mark = if health.is_partial { " (partial)" } else { "" };
    format!("{}{mark}", health.verdict.as_str())
}

/// Returns the configuration warnings that do not affect the verdict.
pub(super) fn setting_notices(health: &ConnectorHealth) -> Vec<ConfigWarning> {
    let reasons = health.reasons.iter();
    reasons
        .filter(|reason| reason.severity == Severity::Notice && reason.code == "setting")
        .filter_map(|reason| {
            Some(ConfigWarning {
                key: reason.key.clone()?,
                message: with_fix(&reason.message, &reason.fix),
                kind: WarningKind::Advisory,
            })
        })
        .collect()
}

/// Returns the start of the first reason. Empty for a healthy connector, even if it has notices.
pub(super) fn short_reason(health: &ConnectorHealth) -> String {
    let text = problems(health).next().map(message).unwrap_or_default();
    if text.chars().count() <= SHORT_REASON_CHARS {
        return text;
    }
    text.chars().take(SHORT_REASON_CHARS - 1).chain(['…']).collect()
}

/// Returns the verdict, followed by indented lines with each reason and its fix.
pub(super) fn details(health: &ConnectorHealth, style: Style) -> String {
    let mut lines = vec![style.verdict(&label(health))];
    for reason in &health.reasons {
        let severity = match reason.severity {
            Severity::Notice => "notice",
            Severity::Degraded => "degraded",
            Severity::Failing => "failing",
        };
        lines.push(format!("  {}: {}", style.verdict(severity), message(reason)));
        if !reason.fix.is_empty() {
            lines.push(format!("    Fix:    {}", sanitize_line(&reason.fix)));
        }
        if !reason.tasks.is_empty() {
            let tasks: Vec<_> = reason.tasks.iter().map(u32::to_string).collect();
            lines.push(format!("    Tasks:  {}", tasks.join(", ")));
        }
        let since = reason.since_ms.and_then(iso);
        lines.extend(since.map(|time| format!("    Since:  {time}")));
    }
    lines.join("\n")
}

/// Whether a reason and a warning report the same problem. The server derives one from the other, and may add the key,
/// the fix or the names of workers.
pub(super) fn covers(reason: &HealthReason, warning: &ConfigWarning) -> bool {
    reason.key.as_ref() == Some(&warning.key)
        && (reason.message.contains(&warning.message) || warning.message.contains(&reason.message))
}

fn problems(health: &ConnectorHealth) -> impl Iterator<Item = &HealthReason> {
    let reasons = health.reasons.iter();
    reasons.filter(|reason| reason.severity > Severity::Notice)
}

/// Returns the sanitized message, prefixed with its key unless it already names the key.
fn message(reason: &HealthReason) -> String {
    let text = &reason.message;
    match &reason.key {
        Some(key) if !names_key(text, key) => sanitize_line(&format!("`{key}`: {text}")),
        _ => sanitize_line(text),
    }
}

/// Whether `text` has `key` or `key=value` in backticks. A longer key that starts with `key` does not count.
fn names_key(text: &str, key: &str) -> bool {
    text.contains(&format!("`{key}`")) || text.contains(&format!("`{key}="))
}

pub(super) fn with_fix(message: &str, fix: &str) -> String {
    if fix.is_empty() {
        return message.to_owned();
    }
    format!("{}; {fix}", message.trim_end_matches('.'))
}
