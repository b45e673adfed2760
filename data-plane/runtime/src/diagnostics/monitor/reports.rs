//! Combines the parts of a unit's monitor into the reports that the control plane and the metrics ask for.

use std::sync::Arc;
use std::time::Duration;

use towpath_config::secrets::masked;
use towpath_connect::Severity;
use towpath_types::UnitState;

use super::UnitMonitor;
use crate::diagnostics::findings::{missing_data, slow_start};
use crate::diagnostics::skips::skip_cause;
use crate::diagnostics::waits::Wait;
use crate::diagnostics::{RunProgress, UnitActivity, UnitDiagnostics, UnitFindings};
use crate::requests::RunGoal;

impl UnitMonitor {
    pub(in crate::diagnostics) fn snapshot(&self) -> UnitDiagnostics {
        let progress = self.meter.source_progress();
        let throttled_by = self.meter.throttled_by();
        let state = self.lock();
        UnitDiagnostics {
            unit: self.unit.clone(),
            failures: state.errors.failures().iter().cloned().collect(),
            next_start: state.errors.next_start(),
            stall: state.wait.as_ref().and_then(Wait::to_stall),
            record_errors: state.errors.record_errors().iter().cloned().collect(),
            record_error_count: state.errors.record_error_count(),
            progress,
            throttled_by,
        }
    }

    pub(in crate::diagnostics) fn activity(&self) -> UnitActivity {
        let waited = self.lock().wait.as_ref().map(Wait::duration);
        let is_skipping = self.lock().skips.streak_trace().is_some();

        let mut lifecycle = self.lifecycle();
        let ratios = lifecycle.ratios();
        let is_running = lifecycle.state() == UnitState::Running;

        UnitActivity {
            unit: self.unit.clone(),
            plugin: self.plugin.get().cloned(),
            state: lifecycle.state(),
            running_ratio: ratios.running,
            paused_ratio: ratios.paused,
            waited: waited.filter(|_| is_running).unwrap_or(Duration::ZERO),
            is_skipping: is_skipping && is_running,
            spec: self.spec.get().cloned(),
            meter: Arc::clone(&self.meter),
        }
    }

    /// Returns a status trace that explains why the unit is blocked, skips every record, or copies only a part.
    pub(crate) fn wait_reason(&self) -> Option<String> {
        let state = self.lock();
        let incomplete = || {
            self.unit.task_number()?;
            Some(masked(&state.observed.incomplete_copy()?).into_owned())
        };
        let wait = state.wait.as_ref().map(Wait::to_trace);
        wait.or_else(|| state.skips.streak_trace().map(str::to_owned))
            .or_else(incomplete)
    }

    pub(in crate::diagnostics) fn findings(&self) -> Option<UnitFindings> {
        let spec = self.spec.get()?;
        let (unit_state, time_in_state) = {
            let lifecycle = self.lifecycle();
            (lifecycle.state(), lifecycle.time_in_state())
        };
        let is_running = unit_state == UnitState::Running;
        let slow_start = slow_start(&self.meter, &spec.connector_config, unit_state, time_in_state);

        let state = self.lock();
        // Ignore the wait if the plugin reports the outage itself, because the plugin knows better how severe it is.
        let is_explained = is_running && state.observed.has_plugin_outage();
        let wait = state.wait.as_ref().filter(|_| !is_explained);
        let blocked = wait
            .filter(|_| is_running || unit_state == UnitState::Restarting)
            .and_then(|wait| wait.to_finding(time_in_state))
            .or_else(|| state.progress.to_finding().filter(|_| is_running));

        let mut findings = Vec::from_iter(blocked);
        findings.extend(
            state
                .skips
                .to_finding(&state.errors, unit_state, &spec.connector_config),
        );
        findings.extend(state.observed.findings(unit_state));
        if findings
            .iter()
            .all(|finding| finding.severity == Severity::Notice)
        {
            findings.extend(slow_start);
        }

        Some(UnitFindings {
            unit: self.unit.clone(),
            epoch: spec.epoch,
            findings,
        })
    }

    pub(in crate::diagnostics) fn check_readiness(&self) -> Option<&'static str> {
        let running_for = {
            let lifecycle = self.lifecycle();
            match lifecycle.state() {
                UnitState::Running => lifecycle.time_in_state(),
                UnitState::Paused | UnitState::Stopped => return None,
                UnitState::Unassigned | UnitState::Restarting => return Some("starting"),
                UnitState::Failed => return Some("waiting for a restart"),
            }
        };
        let capture = self
            .meter
            .source_metrics()
            .and_then(|metrics| metrics.capture_status());
        let is_capturing = capture.is_some_and(|capture| capture.lag.is_some());

        let mut state = self.lock();
        if state.wait.is_some() && !state.readiness.is_ready() {
            return Some("retrying after an error");
        }
        // Treat the task as ready once the verdict shows the missing topic, because the topic may be created much
        // later.
        if state.readiness.lacks_topics() && state.observed.has_reported_missing_topics() {
            return None;
        }

        let readiness = &mut state.readiness;
        let pending = readiness.pending(&self.meter, running_for, is_capturing)?;
        if readiness.take_commit_request() {
            self.requests.request_commit();
        }
        Some(pending)
    }

    pub(in crate::diagnostics) fn check_run(&self, goal: RunGoal) -> Option<RunProgress> {
        let catch_up = &self.requests.catch_up;
        // Read this flag before the findings, so that if the check has ended, the findings contain any loss that it
        // found.
        let is_checking_losses = catch_up.is_checking_losses();
        let loss_check =
            is_checking_losses.then(|| "checking for lost records, or reading them again".to_owned());

        // The state is locked first, so that a concurrent failure or restart cannot make a temporary failure look final.
        let state = self.lock();
        let (unit_state, is_starting) = {
            let lifecycle = self.lifecycle();
            (lifecycle.state(), lifecycle.is_starting())
        };
        let last_failure = state
            .errors
            .failures()
            .back()
            .map(|failure| failure.message.clone());
        let last_failure = last_failure.filter(|_| unit_state == UnitState::Failed);
        let is_final = state.errors.next_start().is_none() && !is_starting;
        let wait = state.wait.as_ref().map(Wait::to_trace);
        let skip_cause = state.errors.last_skipped().map(skip_cause);

        // Only a source has an idle period.
        let is_source_task = self.unit.task_number().is_some() && !goal.idle.is_zero();
        let missing_input = state
            .observed
            .missing_data(&self.spec.get()?.connector_config)
            .filter(|_| !is_source_task);
        drop(state);

        let not_running = (unit_state != UnitState::Running).then(|| "starting".to_owned());
        // Check the goal before reading the counters, so that the counters are final if the task has caught up.
        let source_activity = catch_up.check(goal, self.meter.read.get());
        // The gap queue is checked last, because the leader judges the run by the gaps that it has stored.
        let is_storing = self.gaps.is_waiting();
        let storing = is_storing.then(|| "reporting whether data is missing".to_owned());

        Some(RunProgress {
            unit: self.unit.clone(),
            epoch: self.spec.get()?.epoch,
            failure: last_failure.clone().filter(|_| is_final),
            obstacle: last_failure.or(wait).or(not_running).or(loss_check).or(storing),
            source_activity,
            records_read: self.meter.read.get(),
            records_written: (self.meter.delivered.get()).saturating_sub(self.meter.skipped_after_put.get()),
            records_skipped: self.meter.skipped.get(),
            skip_cause,
            missing_input: missing_input.or_else(|| missing_data(catch_up.findings().iter())),
            commits: self.meter.commits.get(),
        })
    }
}
