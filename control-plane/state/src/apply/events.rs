//! Derives events from applied changes.

use std::sync::Arc;

use towpath_types::{ConnectorName, Revision, TargetState, UnitId, UnitState};

use super::{Changed, Effect};
use crate::{
    Change, ClusterState, Detail, Difference, Event, EventKind, Notice, Origin, RemovalReason, TargetUpdate,
    UnitStatus,
};

/// The maximum length of a failure reason. The status has the full trace.
const MAX_REASON_BYTES: usize = 300;

/// The endings of generic messages in which Kafka Connect or a worker wraps the actual cause.
const WRAPPERS: [&str; 5] = [
    "Exiting WorkerSinkTask due to unrecoverable exception.",
    "Tolerance exceeded in error handler",
    "Unrecoverable exception from producer send callback",
    "Unrecoverable exception trying to send",
    "but not because of that record",
];

const UNKNOWN_DIFFERENCE: &str = "somebody else changed it at the same time, so the difference is not known";

/// Facts that a handler passes on for the event log, because they cannot be read from the state afterwards.
#[derive(Debug)]
pub(super) enum Happened {
    /// The configuration of this revision was replaced.
    Replaced(Revision),
    /// A new worker process has registered.
    WorkerJoined,
    Reported {
        unit: UnitId,
        before: Option<UnitStatus>,
        after: UnitStatus,
    },
}

impl ClusterState {
    /// Records the events for a change. Call this after the change has been applied.
    pub(super) fn record_events(&mut self, change: &Change, effect: &Effect, origin: &Origin) {
        if let Some(event) =
            about_connector(change, effect, origin).or_else(|| about_worker(change, effect, origin))
        {
            self.tables.events.add(event);
        }
        for happened in &effect.happened {
            if let Happened::Reported { unit, before, after } = happened
                && let Some(event) = self.status_event(unit, before.as_ref(), after, origin.at_ms)
            {
                self.tables.events.add(event);
            }
        }
    }

    pub(super) fn record_notices(&mut self, notices: &[Notice], origin: &Origin) {
        for notice in notices {
            self.record_notice(notice, origin);
        }
    }

    pub(super) fn record_notice(&mut self, notice: &Notice, origin: &Origin) {
        let mut tasks = notice.tasks.clone();
        tasks.sort_unstable();
        tasks.dedup();
        self.tables.events.add(Event {
            notice: Some(notice.kind.as_str().into()),
            connector: notice.connector.clone(),
            tasks,
            worker: notice.worker.clone(),
            from_worker: notice.from_worker.clone(),
            reason: notice.reason.as_deref().and_then(truncate_reason),
            by: origin.by.clone(),
            ..Event::new(EventKind::Changed, origin.at_ms)
        });
    }

    /// Returns the event for a status report: the unit failed, started or moved. Resuming a paused unit is not such an
    /// event.
    fn status_event(
        &self,
        unit: &UnitId,
        before: Option<&UnitStatus>,
        after: &UnitStatus,
        at_ms: u64,
    ) -> Option<Event> {
        let event = |kind| Event {
            connector: Some(unit.connector_name().clone()),
            tasks: unit.task_number().into_iter().collect(),
            worker: Some(after.worker_id.clone()),
            ..Event::new(kind, at_ms)
        };

        let was = before.map(|before| before.state);
        match after.state {
            UnitState::Failed => {
                let is_news = was != Some(UnitState::Failed)
                    || before.is_some_and(|before| before.trace != after.trace);
                is_news.then(|| Event {
                    reason: after.trace.as_deref().and_then(cause_in),
                    ..event(EventKind::Failed)
                })
            }
            UnitState::Running => {
                let elsewhere = before.filter(|before| before.worker_id != after.worker_id);
                match elsewhere {
                    Some(before) => Some(Event {
                        from_worker: Some(before.worker_id.clone()),
                        reason: self
                            .planned_reason(unit)
                            .or_else(|| self.move_reason(&before.worker_id)),
                        ..event(EventKind::Moved)
                    }),
                    None if matches!(was, Some(UnitState::Running | UnitState::Paused)) => None,
                    None => Some(event(EventKind::Started)),
                }
            }
            UnitState::Unassigned | UnitState::Paused | UnitState::Restarting | UnitState::Stopped => None,
        }
    }

    fn planned_reason(&self, unit: &UnitId) -> Option<Arc<str>> {
        self.tables.unit(unit)?.move_reason.clone()
    }

    /// Returns why a unit moved off the worker at `address`, or `None` if it was ordinary rebalancing.
    fn move_reason(&self, address: &Arc<str>) -> Option<Arc<str>> {
        let worker = self
            .tables
            .workers
            .values()
            .find(|worker| worker.address == *address);
        match worker {
            None => Some("that worker is gone".into()),
            Some(worker) if worker.draining => Some("that worker is drained".into()),
            Some(_) => None,
        }
    }
}

/// Returns the event for a user action on a connector, or `None` if the action changed nothing.
fn about_connector(change: &Change, effect: &Effect, origin: &Origin) -> Option<Event> {
    let event = |connector: &ConnectorName, kind| Event {
        connector: Some(connector.clone()),
        by: origin.by.clone(),
        ..Event::new(kind, origin.at_ms)
    };

    match change {
        Change::PutConnector { name, .. } if effect.detail == Detail::Created => {
            Some(event(name, EventKind::Created))
        }
        Change::PutConnector { name, difference, .. } => Some(with_difference(
            event(name, EventKind::Changed),
            effect,
            difference.as_ref(),
        )),
        Change::DeleteConnector { name, .. } => Some(event(name, EventKind::Deleted)),
        // Record no event for a state change that belongs to a run, because runs have their own events.
        Change::SetTargetState(update) if !update.runs.is_empty() => None,
        Change::SetTargetState(TargetUpdate { name, target, .. }) => {
            let kind = match target {
                TargetState::Running => EventKind::Resumed,
                TargetState::Paused => EventKind::Paused,
                TargetState::Stopped => EventKind::Stopped,
            };
            has_changed(effect).then(|| event(name, kind))
        }
        Change::RestartUnits { name, .. } => {
            let Detail::Restarting(units) = &effect.detail else {
                return None;
            };
            has_changed(effect).then(|| Event {
                tasks: units.iter().filter_map(UnitId::task_number).collect(),
                ..event(name, EventKind::Restarted)
            })
        }
        // Record the event even if the state did not change, because sink offsets are stored only in Kafka.
        Change::AlterOffsets { connector, .. } | Change::AlterSinkOffsets { connector, .. } => {
            Some(event(connector, EventKind::OffsetsAltered))
        }
        Change::ResetOffsets { connector, .. } => Some(event(connector, EventKind::OffsetsReset)),
        Change::RegisterWorker(_)
        | Change::RemoveWorker { .. }
        | Change::ExpireCrashes { .. }
        | Change::SetDraining { .. }
        | Change::AssignUnits { .. }
        | Change::UnassignUnits { .. }
        | Change::ReportUnitStates { .. }
        | Change::PutTaskConfigs { .. }
        | Change::CommitOffsets { .. }
        | Change::RecordTopics { .. }
        | Change::ResetTopics { .. }
        | Change::SetLoggerLevel { .. }
        | Change::UseJoinToken { .. }
        | Change::MarkReplayed(_)
        | Change::RaiseProtocol { .. }
        | Change::SetPin { .. }
        | Change::SetIdentity(_)
        | Change::SaveOffsets(_)
        | Change::Notices(_)
        | Change::Runs(_)
        | Change::Losses { .. }
        | Change::Verifications { .. } => None,
    }
}

fn about_worker(change: &Change, effect: &Effect, origin: &Origin) -> Option<Event> {
    let event = |worker: &str, kind| Event {
        worker: Some(worker.into()),
        ..Event::new(kind, origin.at_ms)
    };

    if let Change::RegisterWorker(registration) = change {
        let has_joined = effect
            .happened
            .iter()
            .any(|one| matches!(one, Happened::WorkerJoined));
        return has_joined.then(|| event(&registration.address, EventKind::WorkerJoined));
    }

    if let Change::RemoveWorker { from, reason } = change {
        let kind = match reason {
            RemovalReason::LeaseExpired | RemovalReason::Crashed => EventKind::WorkerLost,
            RemovalReason::Left => EventKind::WorkerLeft,
        };
        return Some(event(from.worker.as_str(), kind));
    }

    let Change::SetDraining {
        worker,
        draining,
        process,
    } = change
    else {
        return None;
    };

    let kind = if *draining {
        EventKind::WorkerDraining
    } else {
        EventKind::WorkerUndrained
    };
    // If `process` is set, the worker is draining itself to shut down, so the event has no user.
    has_changed(effect).then(|| Event {
        by: origin.by.clone().filter(|_| process.is_none()),
        ..event(worker.as_str(), kind)
    })
}

fn has_changed(effect: &Effect) -> bool {
    !matches!(effect.changed, Changed::Nothing)
}

fn with_difference(event: Event, effect: &Effect, difference: Option<&Difference>) -> Event {
    let replaced = effect.happened.iter().find_map(|happened| match happened {
        Happened::Replaced(revision) => Some(*revision),
        Happened::WorkerJoined | Happened::Reported { .. } => None,
    });
    match difference {
        Some(difference) if Some(difference.from) == replaced => Event {
            changes: difference.changes.clone(),
            more_changes: difference.more,
            ..event
        },
        Some(_) | None => Event {
            reason: Some(UNKNOWN_DIFFERENCE.into()),
            ..event
        },
    }
}

/// Whether a line of a trace is a generic message in which Kafka Connect wraps the actual cause.
pub fn is_wrapper(line: &str) -> bool {
    WRAPPERS.iter().any(|wrapper| line.trim_end().ends_with(wrapper))
}

/// Returns the first line of a trace that is not a generic wrapper, or else the first line.
pub fn cause_in(trace: &str) -> Option<Arc<str>> {
    let mut lines = trace.lines().filter(|line| !line.trim().is_empty());
    let first = lines.next()?;
    let causes = lines.filter_map(|line| line.strip_prefix("Caused by: "));
    let line = std::iter::once(first)
        .chain(causes)
        .find(|line| !is_wrapper(line))
        .unwrap_or(first);
    truncate_reason(line)
}

fn truncate_reason(line: &str) -> Option<Arc<str>> {
    let kept = line.get(..line.floor_char_boundary(MAX_REASON_BYTES))?;
    Some(if kept.len() < line.len() {
        format!("{kept}…").into()
    } else {
        kept.into()
    })
}
