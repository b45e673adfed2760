//! Known loss on the leader. These pure functions decide what to store and to clear, and describe what is stored.

mod advice;
mod holds;
mod mirrors;
mod omissions;
mod reports;
#[cfg(test)]
mod tests;
mod verified;

use towpath_state::{Connector, GapScope, Loss};
use towpath_types::{ConnectorName, TaskNumber};

pub(crate) use self::advice::Pipelines;
pub(crate) use self::holds::{Hold, hold_of};
pub(crate) use self::reports::{changes_for_report, changes_for_topics};
pub(crate) use self::verified::cleared_by_verification;

/// The most tables or partitions that a text names.
const MAX_NAMED: usize = 5;
const RECORDS_LOST: &str = "records-lost";

/// Returns why a run fails although it has caught up.
pub(crate) fn run_failure(name: &ConnectorName, connector: &Connector) -> Option<String> {
    let lines: Vec<_> = connector.losses.open().map(summary).collect();
    (!lines.is_empty()).then(|| {
        let lines = lines.join("\n");
        let command = advice::acknowledge_command(name);
        format!("{lines}. Runs fail until the data is repaired, or you run {command}")
    })
}

/// Returns the trace of a task whose copy is incomplete. Records that Kafka has deleted are omitted, because the task
/// is not at fault.
pub(crate) fn task_trace(connector: &Connector, task: TaskNumber) -> Option<String> {
    let is_shown = |loss: &&Loss| {
        loss.text.code != RECORDS_LOST
            && !loss.text.is_being_repaired
            && loss.open_gaps().any(|(_, gap)| gap.task == Some(task))
    };
    let lines: Vec<_> = connector.losses.all().filter(is_shown).map(summary).collect();
    (!lines.is_empty()).then(|| lines.join("\n"))
}

pub(crate) fn listed<'a>(mut scopes: impl Iterator<Item = &'a GapScope>) -> String {
    let named = scopes
        .by_ref()
        .take(MAX_NAMED)
        .map(GapScope::to_string)
        .collect::<Vec<_>>()
        .join(", ");
    match scopes.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

fn summary(loss: &Loss) -> String {
    match loss.text.fix.as_str() {
        "" => message(loss),
        fix => format!("{}: {fix}", message(loss)),
    }
}

/// Returns the reported message, and adds the list of open gaps unless the message describes exactly those. A task's
/// message describes all of its tracked gaps, but only the latest untracked one.
fn message(loss: &Loss) -> String {
    let message = &loss.text.message;
    let is_exact = match loss.gaps.first_key_value() {
        Some((scope, _)) if loss.gaps.len() == 1 => message.contains(&scope.name),
        _ => loss.gaps.values().all(|gap| gap.is_tracked && !gap.is_cleared),
    };
    if is_exact {
        return message.clone();
    }
    let open = listed(loss.open_gaps().map(|(scope, _)| scope));
    if loss.gaps.values().any(|gap| gap.is_cleared) {
        return format!("{open}: not repaired yet (the last report may name a cleared loss: {message})");
    }
    format!("{message} (affected now: {open})")
}
