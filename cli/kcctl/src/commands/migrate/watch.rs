//! Watches a connector that has just been started on its new side.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use towpath_types::TargetState;

use super::journal::Entry;
use crate::api::{ConnectorStatus, UnitStatus};
use crate::failure::{CommandError, MigrateError};
use crate::session::Session;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

enum Health {
    Good,
    NotYet(String),
    Failed(String),
}

/// Waits until the connector has been continuously in its target state for `period`.
///
/// # Errors
/// Fails if the connector or a task fails, or is still unhealthy after the session's timeout.
pub(super) async fn until_steady(
    session: &Session<'_>,
    name: &str,
    entry: Entry,
    period: Duration,
) -> Result<(), CommandError> {
    let began = Instant::now();
    let mut good_since = None;
    loop {
        let health = match session.cluster.status(name).await {
            Ok(status) => health(&status, entry),
            Err(error) if error.is_transient() || error.is_not_found() => {
                Health::NotYet(format!("its status cannot be read: {error}"))
            }
            Err(error) => return Err(error.into()),
        };

        match health {
            Health::Good => {
                let since = good_since.get_or_insert_with(Instant::now);
                if entry.state != TargetState::Running || since.elapsed() >= period {
                    return Ok(());
                }
            }
            Health::NotYet(_) if began.elapsed() < session.timeout => good_since = None,
            Health::NotYet(reason) | Health::Failed(reason) => {
                return Err(MigrateError::Unhealthy {
                    side: entry.owner,
                    reason,
                }
                .into());
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn health(status: &ConnectorStatus, entry: Entry) -> Health {
    let mut units = vec![("the connector".to_owned(), &status.connector)];
    units.extend(
        status
            .tasks
            .iter()
            .map(|task| (format!("task {}", task.id), &task.status)),
    );
    if let Some((what, unit)) = units.iter().find(|(_, unit)| unit.state == "FAILED") {
        return Health::Failed(describe_unit(what, unit));
    }
    // A task that waits for a database is RUNNING, with the reason in its trace.
    let is_good = |unit: &UnitStatus| unit.state == entry.state.as_str() && unit.trace.is_none();
    if let Some((what, unit)) = units.iter().find(|(_, unit)| !is_good(unit)) {
        return Health::NotYet(describe_unit(what, unit));
    }
    if entry.state == TargetState::Running && entry.had_tasks && status.tasks.is_empty() {
        return Health::NotYet("it has no tasks".to_owned());
    }
    Health::Good
}

/// Describes a unit's state, with the messages of its trace but without the stack frames.
fn describe_unit(what: &str, unit: &UnitStatus) -> String {
    let lines = unit.trace.iter().flat_map(|trace| trace.lines());
    lines
        .filter(|line| !line.starts_with('\t'))
        .fold(format!("{what} is {}", unit.state), |text, line| {
            text + "\n" + line
        })
}
