//! `apply --wait`: polls until every connector is ready or has failed, or the timeout has passed. The server reports
//! when the tasks have begun to move data. If the server cannot report that, the tasks' status must stay the same for a
//! while instead.

use std::collections::HashMap;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::{Instant, sleep};
use towpath_rest::health::ConnectorReadiness;
use towpath_types::TargetState;

use super::plan::{Plan, has_schedule};
use super::verdicts;
use crate::api::ConnectorStatus;
use crate::commands::batch::Batch;
use crate::commands::diagnosis::without_class;
use crate::failure::ApplyError;
use crate::session::Session;
use crate::untrusted_text::sanitize_line;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a changed connector must stay ready or failed if the server cannot report its readiness. A status does not say
/// which configuration it belongs to, so right after a change it may still describe the old tasks.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// The most readiness requests in flight.
const CONCURRENT_REQUESTS: usize = 16;

/// What the server has reported about a connector's tasks, in addition to their status.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Startup {
    /// The status may describe an earlier configuration, for this reason.
    Outdated(String),
    /// A task has not moved data yet.
    Pending(String),
    Complete,
    /// The server or a worker does not report readiness.
    Unknown,
}

impl From<ConnectorReadiness> for Startup {
    fn from(readiness: ConnectorReadiness) -> Self {
        match readiness.pending.first() {
            _ if !readiness.is_current => {
                Self::Outdated("its tasks do not have the new configuration yet".to_owned())
            }
            Some(first) => Self::Pending(sanitize_line(&format!(
                "task {} is {}",
                first.task, first.activity
            ))),
            None if readiness.is_partial => Self::Unknown,
            None => Self::Complete,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Readiness {
    Ready,
    Failed(String),
    Pending(String),
}

struct Watched<'a> {
    name: &'a str,
    wanted: Option<TargetState>,
    /// Whether a schedule starts and stops the connector, so that it need not reach `wanted`.
    is_scheduled: bool,
    settle_time: Duration,
    startup: Startup,
    readiness: Readiness,
    /// When `readiness` last changed.
    since: Instant,
}

/// Waits for the connectors that were applied, and records those that do not become ready as failures.
pub(super) async fn until_ready(session: &Session<'_>, plans: &[Plan<'_>], batch: &mut Batch<'_>) {
    let deadline = Instant::now() + session.timeout;
    let applied = plans.iter().filter(|plan| !batch.has_failed(&plan.label));
    let mut watched: Vec<_> = applied.map(Watched::new).collect();
    while !watched.iter().all(Watched::is_settled) {
        let pending = watched.iter().filter(|one| !one.is_settled()).count();
        session
            .printer
            .waiting_for(format!("{pending} connector(s) to become ready"));

        // The statuses are read second, so that they are at least as recent.
        stream::iter(&mut watched)
            .for_each_concurrent(CONCURRENT_REQUESTS, |one| one.refresh_startup(session))
            .await;
        let statuses = session.cluster.statuses().await;
        let by_name: HashMap<_, _> = statuses
            .iter()
            .flatten()
            .map(|one| (one.name.as_str(), one))
            .collect();
        for one in &mut watched {
            one.observe(match (&statuses, by_name.get(one.name)) {
                (Err(error), _) => Readiness::Pending(format!("its status cannot be read: {error}")),
                (Ok(_), None) => Readiness::Pending("it has no status yet".to_owned()),
                (Ok(_), Some(status)) => one.readiness_of(status),
            });
        }

        if Instant::now() + POLL_INTERVAL > deadline || watched.iter().all(Watched::is_settled) {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    report(session, plans, watched, deadline, batch).await;
}

/// Shows the verdicts. Those of connectors that are not ready become part of their errors.
async fn report(
    session: &Session<'_>,
    plans: &[Plan<'_>],
    watched: Vec<Watched<'_>>,
    deadline: Instant,
    batch: &mut Batch<'_>,
) {
    let ready = watched.iter().filter(|one| one.readiness == Readiness::Ready);
    let ready: Vec<_> = ready.map(|one| one.name).collect();
    let verdicts = verdicts::until_complete(session, &ready, deadline).await;
    verdicts::show_warnings_of_unchanged(session, plans, &verdicts);

    let reasons = |name: &str| {
        let health = verdicts.get(name);
        health.map_or_else(Vec::new, |health| session.reason_lines(health))
    };
    let rejected = plans.iter().filter(|plan| batch.has_failed(&plan.label));
    for line in rejected.flat_map(|plan| reasons(&plan.label)) {
        session.printer.warning(&line);
    }
    verdicts::show_final(session, &ready, &verdicts);

    for Watched { name, readiness, .. } in watched {
        let with_reasons = |status: String| [vec![status], reasons(name)].concat().join("\n");
        let error = match readiness {
            Readiness::Ready => continue,
            Readiness::Failed(status) => ApplyError::Failed(with_reasons(status)),
            Readiness::Pending(status) => ApplyError::TimedOut {
                reason: with_reasons(status),
                after: session.timeout,
            },
        };
        batch.failed(name, "ready", error.into());
    }
}

impl<'a> Watched<'a> {
    fn new(plan: &'a Plan<'_>) -> Self {
        Self {
            name: &plan.label,
            wanted: plan.document.state,
            is_scheduled: has_schedule(&plan.config) && plan.document.state != Some(TargetState::Paused),
            settle_time: if plan.changes_anything() {
                SETTLE_TIME
            } else {
                Duration::ZERO
            },
            startup: Startup::Outdated(String::new()),
            readiness: Readiness::Pending(String::new()),
            since: Instant::now(),
        }
    }

    async fn refresh_startup(&mut self, session: &Session<'_>) {
        let is_final = match self.startup {
            Startup::Unknown => true,
            // While the status is pending, the connector may have no tasks yet, or be restarting them.
            Startup::Complete => self.is_settled(),
            Startup::Outdated(_) | Startup::Pending(_) => false,
        };
        if is_final {
            return;
        }

        self.startup = match session.cluster.readiness(self.name).await {
            Ok(Some(readiness)) => readiness.into(),
            Ok(None) => Startup::Unknown,
            Err(error) => Startup::Outdated(format!("its readiness cannot be read: {error}")),
        };
    }

    fn readiness_of(&self, status: &ConnectorStatus) -> Readiness {
        let follows_schedule =
            self.is_scheduled && ["RUNNING", "STOPPED"].contains(&status.connector.state.as_str());
        match (readiness(status, self.wanted), &self.startup) {
            (Readiness::Pending(_) | Readiness::Ready, _) if follows_schedule => Readiness::Ready,
            (Readiness::Ready | Readiness::Failed(_), Startup::Outdated(text))
            | (Readiness::Ready, Startup::Pending(text)) => Readiness::Pending(text.clone()),
            (readiness, _) => readiness,
        }
    }

    fn observe(&mut self, readiness: Readiness) {
        if std::mem::discriminant(&readiness) != std::mem::discriminant(&self.readiness) {
            self.since = Instant::now();
        }
        self.readiness = readiness;
    }

    fn is_settled(&self) -> bool {
        let is_trusted = self.startup != Startup::Unknown || self.since.elapsed() >= self.settle_time;
        is_trusted && !matches!(self.readiness, Readiness::Pending(_))
    }
}

/// Compares a status with the wanted state. Without a wanted state, a paused or stopped connector is ready too.
fn readiness(status: &ConnectorStatus, wanted: Option<TargetState>) -> Readiness {
    let wanted = wanted.or_else(|| status.connector.state.parse().ok());
    let wanted = wanted.unwrap_or(TargetState::Running);

    let tasks = status
        .tasks
        .iter()
        .map(|task| (format!("task {}", task.id), &task.status));
    let mut pending = None;
    for (unit, status) in std::iter::once(("the connector".to_owned(), &status.connector)).chain(tasks) {
        let trace = status.trace.as_deref().and_then(|trace| trace.lines().next());
        let reason = trace.map(|line| format!(": {}", without_class(line)));
        let text = sanitize_line(&format!(
            "{unit} is {}{}",
            status.state,
            reason.unwrap_or_default()
        ));

        if status.state == "FAILED" {
            return Readiness::Failed(text);
        }
        // A RUNNING task with a trace is waiting for Kafka or its external system.
        if status.state != wanted.as_str() || (wanted == TargetState::Running && trace.is_some()) {
            pending.get_or_insert(text);
        }
    }

    match pending {
        Some(text) => Readiness::Pending(text),
        None if wanted == TargetState::Running && status.tasks.is_empty() => {
            Readiness::Pending("it has no tasks".to_owned())
        }
        None => Readiness::Ready,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn status_without_readiness_is_settled_only_after_the_settle_time() {
        let mut watched = Watched {
            name: "orders",
            wanted: None,
            is_scheduled: false,
            settle_time: SETTLE_TIME,
            startup: Startup::Unknown,
            readiness: Readiness::Pending(String::new()),
            since: Instant::now(),
        };
        for readiness in [Readiness::Ready, Readiness::Failed("task 0 is FAILED".into())] {
            watched.observe(readiness.clone());
            tokio::time::advance(SETTLE_TIME / 2).await;
            watched.observe(readiness);
            assert!(!watched.is_settled());
        }
        tokio::time::advance(SETTLE_TIME / 2).await;
        assert!(watched.is_settled());
    }
}
