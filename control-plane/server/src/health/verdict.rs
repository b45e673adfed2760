//! The one pure function that judges a connector's health. Every API, the metric and the clients only show its result.

use std::cmp::Reverse;
use std::time::Duration;

use indexmap::IndexMap;
use tokio::time::Instant;
use towpath_rest::shell_word;
use towpath_state::{Connector, PlacementError, RunOutcome, Unit, WithoutKafka};
use towpath_types::{ConnectorName, TargetState, UnitState};
use towpath_wire::v1::{ConnectorHealth, HealthReason, Severity, Verdict};

use super::observations::Observed;
use super::text::{causes, without_classes};

pub(crate) const UNAVAILABLE: &str = "unavailable";
pub(crate) const UNRESOLVED_REFERENCE: &str = "unresolved-reference";
const FAILED: &str = "failed";
pub(super) const MISSING_INPUT: &str = "missing-input";
const NO_PROGRESS: &str = "no-progress";
const RUN_FAILED: &str = "run-failed";
pub(super) const UNASSIGNED: &str = "unassigned";

/// The order among reasons of one severity: causes come before their effects. Other codes follow.
const CODE_ORDER: [&str; 6] = [
    UNRESOLVED_REFERENCE,
    "conflict",
    UNASSIGNED,
    FAILED,
    UNAVAILABLE,
    MISSING_INPUT,
];
/// The most reasons in a verdict. Every task can fail with a different message.
pub(super) const MAX_REASONS: usize = 50;
/// How long a RUNNING connector instance may take to generate its tasks.
const TASK_GENERATION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a verdict may be partial before the missing evidence counts as a reason.
pub(super) const PARTIAL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a backfill request may keep its connector stopped.
const BACKFILL_TIMEOUT_MS: u64 = 15_000;

/// Everything that the verdict of one connector depends on.
pub(super) struct Evidence<'a> {
    pub(super) name: &'a ConnectorName,
    pub(super) connector: &'a Connector,
    pub(super) instance: UnitEvidence<'a>,
    /// The tasks, by task number.
    pub(super) tasks: Vec<UnitEvidence<'a>>,
    /// Why no worker can take the units that have none. `None` during an ordinary start or move.
    pub(super) placement_error: Option<PlacementError>,
    pub(super) without_kafka: &'a WithoutKafka,
    /// Whether the server runs only copies, on its local log. Its users know neither tasks nor Java's exceptions.
    pub(super) uses_local_log: bool,
    pub(super) conflicts: Vec<HealthReason>,
    /// The reasons for known loss, verifications, a delayed backfill request and the other end of an ordered copy.
    pub(super) stored: Vec<HealthReason>,
    /// Whether the sink of an ordered copy has yet to report on its source's last resync.
    pub(super) awaits_resync_report: bool,
    /// When the verdict became partial, if that was at least [`PARTIAL_TIMEOUT`] ago.
    pub(super) overdue_since_ms: Option<u64>,
    pub(super) now: Instant,
}

pub(super) struct UnitEvidence<'a> {
    pub(super) unit: &'a Unit,
    /// What the unit's worker has reported in the unit's current epoch.
    pub(super) observed: Observed,
}

pub(super) fn verdict(evidence: Evidence<'_>) -> ConnectorHealth {
    let mut reasons = Vec::new();
    let mut is_partial = false;
    let tasks = (0..)
        .zip(&evidence.tasks)
        .map(|(number, task)| (Some(number), task));
    for (task, unit) in std::iter::once((None, &evidence.instance)).chain(tasks) {
        let mut own = evidence.unit_reasons(unit, task.is_some());
        if evidence.awaits_report(unit, &own) {
            is_partial = true;
            if !has_problem(&own) {
                own.extend(evidence.missing_report(unit));
            }
        }
        reasons.extend(own.into_iter().map(|reason| HealthReason {
            tasks: task.into_iter().collect(),
            ..reason
        }));
    }

    match evidence.time_without_current_tasks() {
        Some(_) if evidence.tasks.is_empty() && has_problem(&reasons) => {}
        Some(time) if time < TASK_GENERATION_TIMEOUT => is_partial = true,
        Some(_) if evidence.tasks.is_empty() => reasons.push(evidence.no_tasks()),
        Some(_) | None => {}
    }

    let unreported_resync = evidence.unreported_resync();
    reasons.extend(evidence.last_run());
    reasons.extend(evidence.conflicts);
    reasons.extend(evidence.stored);
    if evidence.awaits_resync_report && !has_problem(&reasons) {
        is_partial = true;
        reasons.extend(unreported_resync);
    }

    promote_unresolved_references(&mut reasons);
    let reasons = sorted(merge_reasons(reasons));

    let verdict = match reasons.first().map(HealthReason::severity) {
        Some(Severity::Failing) => Verdict::Failing,
        Some(Severity::Degraded | Severity::Unspecified) => Verdict::Degraded,
        Some(Severity::Notice) | None => Verdict::Healthy,
    };
    ConnectorHealth {
        name: evidence.name.as_str().to_owned(),
        verdict: verdict.into(),
        reasons,
        is_partial,
        starting: Vec::new(),
    }
}

impl UnitEvidence<'_> {
    fn state(&self) -> UnitState {
        let status = self.unit.status.as_ref();
        status.map_or(UnitState::Unassigned, |status| status.state)
    }

    fn trace(&self) -> Option<&str> {
        self.unit.status.as_ref()?.trace.as_deref()
    }

    /// How long the worker has been reporting this state. `None` if its last report had another state, or there is no
    /// report.
    fn time_in(&self, state: UnitState, now: Instant) -> Option<Duration> {
        let (reported, since) = self.observed.state?;
        (reported == state).then(|| now.saturating_duration_since(since))
    }
}

impl Evidence<'_> {
    fn should_run(&self) -> bool {
        self.connector.target == TargetState::Running
    }

    fn unit_reasons(&self, unit: &UnitEvidence<'_>, is_task: bool) -> Vec<HealthReason> {
        let Some(holder) = &unit.unit.holder else {
            return self
                .unassigned(unit)
                .into_iter()
                .chain(self.failed(unit, is_task))
                .collect();
        };

        let mut reasons = Vec::from_iter(self.failed(unit, is_task));
        if let Some(error) = self.without_kafka.get(&holder.worker)
            && is_task
            && self.should_run()
        {
            reasons.push(reason(
                UNAVAILABLE,
                Severity::Failing,
                format!("worker \"{}\" cannot use Kafka: {error}", holder.worker),
                "check the brokers, and `bootstrap.servers` and the login in the worker configuration",
            ));
        }

        match &unit.observed.findings {
            Some(findings) => reasons.extend_from_slice(findings),
            None => reasons.extend(self.waiting(unit)),
        }
        if self.should_run()
            && reasons
                .iter()
                .all(|reason| reason.severity() != Severity::Failing)
        {
            reasons.extend(
                unit.observed
                    .earlier_outage(self.connector.config_revision, self.now),
            );
        }
        reasons
    }

    /// Whether the unit may have reasons that the leader does not know yet.
    fn awaits_report(&self, unit: &UnitEvidence<'_>, known: &[HealthReason]) -> bool {
        if unit.unit.holder.is_none() {
            return self.placement_error.is_none() && !self.connector.is_withheld();
        }
        let is_starting = matches!(unit.state(), UnitState::Unassigned | UnitState::Restarting);
        unit.observed.findings.is_none() || (is_starting && !has_problem(known))
    }

    /// The reason for a unit that has awaited a report for too long.
    fn missing_report(&self, unit: &UnitEvidence<'_>) -> Option<HealthReason> {
        let Some(holder) = &unit.unit.holder else {
            let fix = "check with `kcctl describe worker` that its previous worker has stopped it, and that another is LIVE";
            return self.overdue("it has been waiting for a worker", fix);
        };

        let worker = &holder.worker;
        let fix =
            format!("look for errors in the log of worker \"{worker}\", and restart the worker if it hangs");
        if unit.observed.findings.is_some() {
            self.overdue("it has been starting", fix)
        } else {
            self.overdue(&format!("worker \"{worker}\" has not reported its health"), fix)
        }
    }

    fn unreported_resync(&self) -> Option<HealthReason> {
        self.overdue_since_ms?;
        let fix = format!(
            "look for errors in `kcctl logs {}`",
            shell_word(self.name.as_str())
        );
        self.overdue("the sink has not reported on the last resync", fix)
    }

    /// Turns missing evidence into a reason, once the verdict has been partial for too long.
    fn overdue(&self, what: &str, fix: impl Into<String>) -> Option<HealthReason> {
        let since_ms = self.overdue_since_ms?;
        let severity = if self.should_run() {
            Severity::Degraded
        } else {
            Severity::Notice
        };
        let message = format!("{what} for over {} seconds", PARTIAL_TIMEOUT.as_secs());
        Some(HealthReason {
            since_ms: Some(since_ms.cast_signed()),
            ..reason(NO_PROGRESS, severity, message, fix)
        })
    }

    fn unassigned(&self, unit: &UnitEvidence<'_>) -> Option<HealthReason> {
        let severity = if self.should_run() {
            Severity::Failing
        } else {
            Severity::Notice
        };
        let message = match &self.placement_error {
            Some(error) => error.to_string(),
            None if self.connector.is_withheld() && !unit.unit.is_failed() => unit.trace()?.to_owned(),
            None => return None,
        };
        Some(reason(UNASSIGNED, severity, message, ""))
    }

    fn failed(&self, unit: &UnitEvidence<'_>, is_task: bool) -> Option<HealthReason> {
        if self.connector.target == TargetState::Stopped {
            return None;
        }
        let (cause, since_ms) = match &unit.observed.failure {
            Some(failure) if failure.is_over(self.now) => return None,
            Some(failure) => (failure.cause.to_string(), Some(failure.since_ms.cast_signed())),
            None if unit.state() == UnitState::Failed => (causes(unit.trace().unwrap_or_default()), None),
            None => return None,
        };
        let subject = if is_task { "task" } else { "connector" };
        let fix = format!(
            "fix the cause, then run `kcctl restart connector {} --tasks failed`",
            shell_word(self.name.as_str())
        );
        let message = if self.uses_local_log {
            format!("stopped by an error: {}", without_classes(&cause))
        } else {
            format!("the {subject} failed: {cause}")
        };
        Some(HealthReason {
            since_ms,
            ..reason(FAILED, Severity::Failing, message, fix)
        })
    }

    /// Returns a reason from the trace of a waiting unit. Until the findings are reported, only the trace
    /// says why a unit makes no progress.
    fn waiting(&self, unit: &UnitEvidence<'_>) -> Option<HealthReason> {
        // Require that the worker has reported RESTARTING, because after a restart request the status keeps the
        // previous epoch's trace until the worker reports.
        let retries_start =
            unit.state() == UnitState::Restarting && unit.time_in(UnitState::Restarting, self.now).is_some();
        let is_waiting = self.should_run() && (unit.state() == UnitState::Running || retries_start);
        let trace = unit.trace().filter(|_| is_waiting)?;
        let fix = "fix the cause; no restart is needed";
        Some(reason(UNAVAILABLE, Severity::Failing, causes(trace), fix))
    }

    /// How long the instance has been RUNNING, if it has generated no tasks for its configuration.
    fn time_without_current_tasks(&self) -> Option<Duration> {
        let is_due = self.should_run() && self.instance.state() == UnitState::Running;
        let running = self.instance.time_in(UnitState::Running, self.now);
        (is_due && !self.connector.has_current_tasks()).then(|| running.unwrap_or_default())
    }

    /// The reason for a connector without tasks. It is only degraded, because some connectors have no tasks until there
    /// is work, such as MirrorMaker's checkpoints.
    fn no_tasks(&self) -> HealthReason {
        let fix = format!(
            "check that the configured tables, topics or files exist, and look for errors in `kcctl logs {}`",
            shell_word(self.name.as_str())
        );
        let message = "the connector has generated no tasks, so it moves no data";
        reason(MISSING_INPUT, Severity::Degraded, message, fix)
    }

    fn last_run(&self) -> Option<HealthReason> {
        let connector = self.connector;
        let is_scheduled = connector.config.contains_key(towpath_schedule::SCHEDULE);
        // A connector that was resumed after a single run no longer depends on that run.
        let moves_data_in_runs = is_scheduled || connector.user_state() == TargetState::Stopped;
        let runs = connector.runs().filter(|_| moves_data_in_runs)?;

        let mut ended = runs
            .recent
            .iter()
            .filter_map(|run| Some((run, run.result.as_ref()?)));
        let (run, result) = ended.rfind(|(_, result)| result.outcome != RunOutcome::Cancelled)?;

        let name = shell_word(self.name.as_str());
        let number = run.number;
        let cause = result.reason.as_deref().unwrap_or("no reason was recorded");
        let mut retry = format!("fix the cause, then run `kcctl run {name}`");
        if is_scheduled {
            retry.push_str(" or wait for the next scheduled run");
        }

        let (severity, message, fix) = match (result.outcome, result.records_skipped) {
            (RunOutcome::Failed, _) => (Severity::Failing, format!("run {number} failed: {cause}"), retry),
            (RunOutcome::TimedOut, _) => (
                Severity::Failing,
                format!("run {number} timed out: {cause}"),
                retry,
            ),
            (RunOutcome::Succeeded, 0) | (RunOutcome::Cancelled, _) => return None,
            (RunOutcome::Succeeded, skipped) => (
                Severity::Degraded,
                format!("run {number} skipped {skipped} of its records because of errors"),
                format!("find the errors with `kcctl logs {name}`; later runs do not retry skipped records"),
            ),
        };
        Some(HealthReason {
            since_ms: run.ended_ms.map(u64::cast_signed),
            ..reason(RUN_FAILED, severity, message, fix)
        })
    }
}

pub(super) fn delayed_backfill(
    name: &ConnectorName,
    connector: &Connector,
    now_ms: u64,
) -> Option<HealthReason> {
    let requested_ms = connector.backfill.as_ref()?.requested_ms;
    (now_ms.saturating_sub(requested_ms) >= BACKFILL_TIMEOUT_MS).then(|| {
        let fix = format!(
            "wait until a worker can store the request, or abandon it with `kcctl resume connector {}`",
            shell_word(name.as_str())
        );
        reason(
            NO_PROGRESS,
            Severity::Degraded,
            "the connector is still stopped for a backfill request",
            fix,
        )
    })
}

pub(super) fn reason(
    code: &str,
    severity: Severity,
    message: impl Into<String>,
    fix: impl Into<String>,
) -> HealthReason {
    HealthReason {
        code: code.to_owned(),
        severity: severity.into(),
        message: message.into(),
        fix: fix.into(),
        ..HealthReason::default()
    }
}

pub(super) fn has_problem(reasons: &[HealthReason]) -> bool {
    reasons.iter().any(|reason| reason.severity() != Severity::Notice)
}

/// Raises an unresolved reference to the severity of a failure or an outage, so that it is listed first. It is the
/// likely cause of such a problem, for example a rejected password.
fn promote_unresolved_references(reasons: &mut [HealthReason]) {
    let is_effect = |reason: &HealthReason| {
        reason.severity() == Severity::Failing
            && [FAILED, UNAVAILABLE, MISSING_INPUT].contains(&&*reason.code)
    };
    if reasons.iter().any(is_effect) {
        for reason in reasons
            .iter_mut()
            .filter(|reason| reason.code == UNRESOLVED_REFERENCE)
        {
            reason.set_severity(Severity::Failing);
        }
    }
}

/// Merges reasons that differ only in their tasks and start time. The reasons must be in the order of their tasks.
fn merge_reasons(reasons: Vec<HealthReason>) -> Vec<HealthReason> {
    let mut distinct: IndexMap<_, HealthReason> = IndexMap::new();
    for reason in reasons {
        let texts = [&reason.code, &reason.message, &reason.fix].map(Clone::clone);
        let identity = (reason.severity, texts, reason.key.clone());
        let Some(first) = distinct.get_mut(&identity) else {
            distinct.insert(identity, reason);
            continue;
        };
        first.since_ms = first.since_ms.into_iter().chain(reason.since_ms).min();
        // A reason without tasks already concerns the whole connector.
        if !first.tasks.is_empty() && first.tasks.last() != reason.tasks.last() {
            first.tasks.extend(reason.tasks);
        }
    }
    distinct.into_values().collect()
}

fn sorted(mut reasons: Vec<HealthReason>) -> Vec<HealthReason> {
    reasons.sort_by_key(|reason| {
        let rank = CODE_ORDER.iter().position(|code| *code == reason.code);
        (Reverse(reason.severity), rank.unwrap_or(CODE_ORDER.len()))
    });
    reasons.truncate(MAX_REASONS);
    reasons
}
