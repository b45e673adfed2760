//! Decides the next step for a connector's schedule and run. Pure: the time and the workers' reports are arguments.

use std::time::Duration;

use towpath_rest::iso;
use towpath_schedule::{RunSettings, Schedule, TIMEOUT};
use towpath_state::{Change, ClusterState, Connector, Run, RunOutcome, RunResult, RunStep, ScheduleCursor};
use towpath_types::{ConnectorConfig, ConnectorKind, ConnectorName, SettingError, TargetState, UnitState};

use super::target::{TargetChange, run_changes};

/// The maximum number of scheduled times that one decision skips, which bounds its cost after a long outage.
const MAX_DUE: usize = 1_000;

/// What the workers have reported about a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// Set once the run has caught up or failed.
    pub(crate) outcome: Option<RunOutcome>,
    /// What the run is waiting for, or why it failed.
    pub(crate) reason: Option<String>,
    pub(crate) records_read: u64,
    pub(crate) records_written: u64,
    pub(crate) records_skipped: u64,
    /// Set once the attempt to save a stopped sink's offsets has ended, even if it failed.
    pub(crate) is_saved: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Decision {
    pub(crate) connector: ConnectorName,
    pub(crate) target: Option<TargetChange>,
    pub(crate) steps: Vec<RunStep>,
}

/// A change of the target state, and the steps that are logged with it.
type Action = (Option<TargetChange>, Vec<RunStep>);

impl Decision {
    pub(crate) fn into_change(self) -> Change {
        match self.target {
            Some(target) => Change::SetTargetState(target.into_update(self.connector, self.steps)),
            None => Change::Runs(run_changes(&self.connector, self.steps)),
        }
    }
}

pub(crate) fn settings_of(config: &ConnectorConfig) -> Result<RunSettings, SettingError> {
    RunSettings::parse(|key| config.get(key))
}

/// Returns the next scheduled time that has not been handled. It is in the past if the run is overdue.
pub(crate) fn next_run_ms(connector: &Connector, schedule: &Schedule, now_ms: u64) -> Option<u64> {
    next_time_ms(cursor_of(connector), schedule, now_ms)
}

/// Like [`next_run_ms`], for any schedule with a cursor.
pub(crate) fn next_time_ms(cursor: Option<&ScheduleCursor>, schedule: &Schedule, now_ms: u64) -> Option<u64> {
    schedule.next_after(handled_until(cursor, schedule).unwrap_or(now_ms))
}

fn cursor_of(connector: &Connector) -> Option<&ScheduleCursor> {
    connector.runs()?.cursor.as_ref()
}

/// Returns the time up to which the schedule has been handled, or `None` if the schedule is new or has changed.
pub(crate) fn handled_until(cursor: Option<&ScheduleCursor>, schedule: &Schedule) -> Option<u64> {
    let cursor = cursor.filter(|cursor| cursor.schedule == schedule.to_string());
    cursor.map(|cursor| cursor.until_ms)
}

pub(super) fn decide(
    state: &ClusterState,
    name: &ConnectorName,
    progress: &Progress,
    now_ms: u64,
) -> Option<Decision> {
    let connector = state.connector(name.as_str())?;
    // Use the defaults in place of invalid settings, which only an earlier release can have stored. The list of runs
    // reports them.
    let settings = settings_of(&connector.config).unwrap_or_default();
    let schedule = || follow_schedule(connector, settings.schedule.as_ref(), now_ms);
    let (target, steps) = match connector.run_in_progress() {
        // A scheduled time that falls due while a run is stopping starts the next run afterwards.
        Some(run) if run.result.is_some() => {
            let end = RunStep::End { number: run.number };
            let is_saved = progress.is_saved || connector.kind != ConnectorKind::Sink;
            (is_saved && has_settled(state, name, connector)).then(|| (None, vec![end]))
        }
        Some(run) => stop(connector, run, progress, settings.timeout, now_ms).or_else(schedule),
        None => schedule().or_else(|| Some((Some(TargetChange::back_to_user(connector)?), Vec::new()))),
    }?;

    Some(Decision {
        connector: name.clone(),
        target,
        steps,
    })
}

/// Whether the tasks of a stopped run have ended and the status shows STOPPED, or a user has changed the state since.
pub(super) fn has_settled(state: &ClusterState, name: &ConnectorName, connector: &Connector) -> bool {
    let status = connector
        .unit
        .status
        .as_ref()
        .filter(|_| connector.unit.holder.is_some());
    let is_active =
        status.is_some_and(|status| !matches!(status.state, UnitState::Stopped | UnitState::Failed));
    connector.target != TargetState::Stopped || (!is_active && state.check_offsets_can_change(name).is_ok())
}

fn stop(
    connector: &Connector,
    run: &Run,
    progress: &Progress,
    timeout: Duration,
    now_ms: u64,
) -> Option<Action> {
    let number = run.number;
    if connector.target != TargetState::Running {
        // A leader of an earlier release has stopped or paused the connector without cancelling the run.
        let result = RunResult::cancelled(connector.target);
        return Some((None, vec![RunStep::Stop { number, result }]));
    }

    let (outcome, reason) = match progress.outcome {
        Some(outcome) => (outcome, progress.reason.clone()),
        None if Duration::from_millis(now_ms.saturating_sub(run.started_ms)) >= timeout => {
            let last = progress.reason.as_ref().map(|reason| format!("; {reason}"));
            let timeout = timeout.as_millis();
            let last = last.unwrap_or_default();
            (
                RunOutcome::TimedOut,
                Some(format!("not caught up within `{TIMEOUT}` ({timeout}){last}")),
            )
        }
        None => return None,
    };

    let result = RunResult {
        outcome,
        reason,
        records_read: progress.records_read,
        records_written: progress.records_written,
        records_skipped: progress.records_skipped,
    };
    let change = TargetChange::by_run(connector, TargetState::Stopped);
    Some((Some(change), vec![RunStep::Stop { number, result }]))
}

fn follow_schedule(connector: &Connector, schedule: Option<&Schedule>, now_ms: u64) -> Option<Action> {
    let Some(schedule) = schedule else {
        return cursor_of(connector).map(|_| (None, vec![RunStep::SetCursor(None)]));
    };

    let cursor_at_now = || {
        let cursor = ScheduleCursor {
            schedule: schedule.to_string(),
            until_ms: now_ms,
        };
        let is_first = cursor_of(connector).is_none();
        let change = is_first.then(|| TargetChange::for_new_schedule(connector));
        Some((change, vec![RunStep::SetCursor(Some(cursor))]))
    };
    let Some(until_ms) = handled_until(cursor_of(connector), schedule) else {
        return cursor_at_now();
    };

    let times = std::iter::successors(schedule.next_after(until_ms), |time| schedule.next_after(*time));
    let due: Vec<u64> = times.take_while(|time| *time <= now_ms).take(MAX_DUE).collect();
    let start = |scheduled_ms| RunStep::Start { scheduled_ms };
    let Some((latest, earlier)) = due.split_last() else {
        // Start a run if the connector was resumed, because a connector with a schedule never runs indefinitely.
        let is_resumed = connector.target == TargetState::Running && connector.run_in_progress().is_none();
        return is_resumed.then(|| (None, vec![start(None)]));
    };

    if connector.target == TargetState::Paused {
        return cursor_at_now();
    }
    if let Some(run) = connector.run_in_progress() {
        return Some((
            None,
            vec![miss(&due, &format!("run {} was still in progress", run.number))?],
        ));
    }

    let unavailable = "the control plane was unavailable";
    if due.len() == MAX_DUE {
        return Some((None, vec![miss(earlier, unavailable)?]));
    }
    let steps = miss(earlier, unavailable)
        .into_iter()
        .chain([start(Some(*latest))]);
    let change = TargetChange::by_run(connector, TargetState::Running);
    Some((Some(change), steps.collect()))
}

fn miss(times: &[u64], cause: &str) -> Option<RunStep> {
    let until_ms = *times.last()?;
    let last = iso(until_ms.cast_signed())?;
    let reason = match times.len() {
        1 => format!("no run started at {last}: {cause}"),
        count => format!("no run started at {count} scheduled times up to {last}: {cause}"),
    };
    Some(RunStep::Miss {
        until_ms,
        count: times.len().try_into().ok()?,
        reason,
    })
}
