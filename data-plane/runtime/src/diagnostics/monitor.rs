//! Forwards the observations of a unit's loop and its supervisor to the parts of its monitor that store them.
//! [`reports`] reads those parts.

mod reports;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use towpath_config::validation::Warning;
use towpath_connect::source::SourceActivity;
use towpath_connect::{ConnectorError, Finding, Topic};
use towpath_plugin_catalog::InstalledPlugin;
use towpath_types::{Epoch, UnitId, UnitState};

use super::error_log::ErrorLog;
use super::findings::{Observed, UnitFinding};
use super::gaps::{GapReporter, Listing, QueuedGaps};
use super::lifecycle::Lifecycle;
use super::progress::{NoProgress, Progress};
use super::readiness::{Readiness, SinkInput};
use super::skips::{Sample, SkipStreak, Skips};
use super::waits::{Reason, UNAVAILABLE_AFTER, Wait};
use super::{GapQueue, RecordError, RecordOutcome};
use crate::errors::trace;
use crate::meter::{Starts, TaskMeter};
use crate::offsets::OffsetStore;
use crate::requests::UnitRequests;
use crate::unit::UnitSpec;

/// What one connector instance or task reports about itself: its state, failures, waits, findings, gaps and counters.
/// Its loop and its supervisor write it.
#[derive(Debug)]
pub struct UnitMonitor {
    unit: UnitId,
    /// A std mutex: never held across an await. Code that holds both mutexes locks this one first.
    state: Mutex<State>,
    lifecycle: Mutex<Lifecycle>,
    /// Notified when the status may need a trace.
    waits: Notify,
    gaps: GapReporter,
    plugin: OnceLock<InstalledPlugin>,
    spec: OnceLock<Arc<UnitSpec>>,
    pub(crate) meter: Arc<TaskMeter>,
    /// For the checks of readiness and of runs, which ask the task to commit.
    requests: Arc<UnitRequests>,
}

/// The parts that share a lock, so that a report never sees half of a failure or a restart.
#[derive(Debug, Default)]
struct State {
    errors: ErrorLog,
    wait: Option<Wait>,
    skips: Skips,
    progress: Progress,
    readiness: Readiness,
    observed: Observed,
    queued_gaps: QueuedGaps,
    /// The end of the last lease that has expired, after which another worker may run the unit.
    lease_end: Option<Instant>,
}

impl UnitMonitor {
    pub(super) fn new(
        unit: &UnitId,
        starts: Arc<Starts>,
        gap_queue: Arc<GapQueue>,
        requests: Arc<UnitRequests>,
    ) -> Self {
        Self {
            unit: unit.clone(),
            state: Mutex::default(),
            lifecycle: Mutex::new(Lifecycle::new(starts)),
            waits: Notify::new(),
            gaps: GapReporter::new(unit.clone(), gap_queue),
            plugin: OnceLock::new(),
            spec: OnceLock::new(),
            meter: Arc::default(),
            requests,
        }
    }

    pub(super) fn unit(&self) -> &UnitId {
        &self.unit
    }

    /// Returns `None` until the unit has been started.
    pub(super) fn epoch(&self) -> Option<Epoch> {
        self.spec.get().map(|spec| spec.epoch)
    }

    /// Records a failure. `next_start` is the delay until the automatic restart, if there is one.
    pub(crate) fn failed(&self, message: &str, next_start: Option<Duration>) {
        let mut state = self.lock();
        state.errors.add_failure(message, next_start);
        state.wait = None;
        state.skips.end_streak();
        state.readiness = Readiness::new(&self.meter);
        state.observed.clear_run();
    }

    /// Records a start attempt.
    pub(crate) fn started(&self) {
        self.lifecycle().begin_start();

        let mut state = self.lock();
        state.errors.note_start();
        state.wait = None;
        state.skips = Skips::new(self.meter.skipped.get());
        state.progress = Progress::default();
        state.readiness = Readiness::new(&self.meter);
        state.observed.clear_run();
    }

    pub(crate) fn set_spec(&self, spec: &Arc<UnitSpec>) {
        self.spec.get_or_init(|| Arc::clone(spec));
    }

    pub(crate) fn set_plugin(&self, plugin: &InstalledPlugin) {
        // Keep the plugin if it is already set. It does not change on restart, because a new configuration creates a
        // new unit.
        let _known = self.plugin.set(plugin.clone());
    }

    pub(crate) fn set_state(&self, state: UnitState) {
        let was_restarting = self.lifecycle().state() == UnitState::Restarting;
        if was_restarting && state != UnitState::Restarting {
            // Clear the wait, because the start is no longer being retried.
            self.clear_wait();
        }

        self.lifecycle().set_state(state);
    }

    pub(crate) fn record_error(&self, error: RecordError) {
        self.meter.record_error();
        match error.outcome {
            RecordOutcome::DeadLetter => self.meter.dead_letters.add(1),
            RecordOutcome::Failed => self.meter.failed.add(1),
            RecordOutcome::Skipped => {}
        }

        let mut state = self.lock();
        state.skips.note_error(&self.meter);
        state.errors.add_record_error(error);
    }

    /// Samples the task's counters. Call this every few seconds.
    pub(crate) fn sample_skips(&self, streak: &mut SkipStreak) {
        let sample = Sample::from(&*self.meter);
        let State { skips, errors, .. } = &mut *self.lock();
        skips.observe(sample, &self.meter);

        if !streak.observe(sample) {
            skips.end_streak();
        } else if skips.streak_trace().is_none() {
            skips.begin_streak(errors);
            self.waits.notify_one();
        }
    }

    /// Records that this error is blocking the unit. Called after each failed attempt.
    pub(crate) fn set_waiting(&self, error: &ConnectorError) {
        self.wait_for(Reason::from_error(error));
    }

    /// Records that the unit is waiting for the producer to accept records for this topic. This is usually brief.
    pub(crate) fn set_waiting_for_producer(&self, topic: &Topic) {
        self.wait_for(Reason::Room(Topic::clone(topic)));
    }

    /// Records that the unit does not start, because its connector is active outside this cluster.
    pub(crate) fn set_waiting_for_rival(&self, trace: String, cause: String, fix: String) {
        self.wait_for(Reason::Rival { trace, cause, fix });
    }

    fn wait_for(&self, reason: Reason) {
        let mut state = self.lock();
        state.wait = Some(Wait::continuing(state.wait.as_ref(), reason));
        drop(state);

        self.waits.notify_one();
    }

    /// Records that the unit is no longer waiting.
    pub(crate) fn clear_wait(&self) {
        let mut state = self.lock();
        let ended = state.wait.take();
        // Discard the no-progress observation, because the outage explained it. It must not be reported now that the
        // outage has ended.
        if ended.is_some_and(|wait| wait.duration() >= UNAVAILABLE_AFTER) {
            state.progress.clear_observation();
        }
    }

    /// Waits for the unit to become blocked, or returns at once if that happened since the last call. Cancel-safe.
    pub(crate) async fn wait_begins(&self) {
        self.waits.notified().await;
    }

    /// Records that the task is not advancing. Call this regularly until the task advances again, because the
    /// observation expires.
    pub(crate) fn note_no_progress(&self, kind: NoProgress, topics: Vec<Topic>) {
        self.lock().progress.observe(kind, topics);
    }

    /// Records the outcome of a sink's `pre_commit`.
    pub(crate) fn set_flush_error(&self, error: Option<&ConnectorError>) {
        let summary = error.map(trace::summary);
        let mut state = self.lock();
        state.progress.set_flush_error(summary);
        if error.is_none() {
            state.readiness.note_flush();
        }
    }

    /// Notes a source's poll, before its records are counted. `activity` is called only until the task is ready.
    pub(crate) fn note_poll(&self, is_empty: bool, activity: impl FnOnce() -> SourceActivity) {
        {
            let readiness = &mut self.lock().readiness;
            readiness.note_polled_records(&self.meter);
            if !is_empty || !readiness.awaits_first_records() {
                return;
            }
        }

        // The plugin is called without the lock.
        let activity = activity();
        let is_hosted = self.plugin.get().is_some_and(InstalledPlugin::is_hosted);
        let hosted_for = is_hosted.then(|| self.lifecycle().time_in_state());
        self.lock().readiness.note_empty_poll(activity, hosted_for);
    }

    /// Notes what a sink knows about its input. `input` is called only until the sink has put records or is ready.
    pub(crate) fn note_sink_input(&self, input: impl FnOnce() -> SinkInput) {
        if !self.lock().readiness.awaits_input() {
            return;
        }

        let input = input();
        self.lock().readiness.note_input(input, &self.meter);
    }

    /// Notes a successful `put`, even one without records.
    pub(crate) fn note_put(&self) {
        self.lock().readiness.note_put(&self.meter);
    }

    pub(crate) fn set_plugin_findings(&self, findings: Vec<Finding>) {
        self.set_listed_findings(findings, Listing::Partial);
    }

    pub(crate) fn set_listed_findings(&self, findings: Vec<Finding>, listing: Listing) {
        let mut state = self.lock();
        self.gaps
            .queue_plugin_gaps(&mut state.queued_gaps, &findings, listing);
        if state.observed.set_plugin_findings(findings) {
            self.waits.notify_one();
        }
    }

    pub(crate) fn set_warnings(&self, warnings: impl IntoIterator<Item = Warning>) {
        let findings = warnings
            .into_iter()
            .filter_map(UnitFinding::from_warning)
            .collect();
        self.lock().observed.set_settings(findings);
    }

    /// Adds a notice about a setting, which lasts until the next [`Self::set_warnings`].
    pub(crate) fn add_notice(&self, key: &str, message: String) {
        self.lock().observed.add_notice(key, message);
    }

    pub(crate) fn set_missing_topics(&self, finding: Option<Finding>) {
        self.lock().observed.set_missing_topics(finding);
    }

    /// Records a failed attempt that the unit repeats until it succeeds. `failure` says what the unit cannot do.
    pub(crate) fn set_retried_error(&self, failure: &str, error: &ConnectorError) {
        let message = format!("{failure}: {}", trace::summary(error));
        self.lock().observed.set_retried_error(Some(message));
    }

    pub(crate) fn clear_retried_error(&self) {
        self.lock().observed.set_retried_error(None);
    }

    /// Records a loss that the runtime has found.
    pub(crate) fn record_gaps(&self, finding: Finding) {
        self.gaps.queue_detected_gaps(&finding);
        self.lock().observed.add_loss(finding);
    }

    /// Waits briefly until the detected gaps are in Raft, and returns whether they are. A task calls this before it
    /// commits past a gap, so that it would find the gap again after a crash.
    pub(crate) async fn await_gaps_stored(&self) -> bool {
        self.gaps.await_stored().await
    }

    /// Reads the connector's notes. Returns `None` if the control plane is unavailable. Cancel safe.
    pub(crate) async fn read_notes(&self, store: &dyn OffsetStore) -> Option<BTreeMap<String, String>> {
        self.gaps.read_notes(store).await
    }

    /// Queues changes to the connector's notes. They are stored after the gaps that are already queued. An empty value
    /// removes the note.
    pub(crate) fn set_notes(&self, changes: BTreeMap<String, String>) {
        self.gaps.set_notes(changes);
    }

    /// Records that the lease has expired, and that another worker may run the unit after `end`.
    pub(super) fn mark_lease_lost(&self, end: Instant) {
        self.lock().lease_end = Some(end);
    }

    /// Reports a late write if the task had records in flight after its lease ended. Called at the end of a task that
    /// Kafka does not fence. `at` is the last time at which the task had records in flight.
    pub(crate) fn check_last_write(&self, at: Instant) {
        if self.lock().lease_end.is_some_and(|end| at >= end) {
            self.gaps.report_late_write(self.epoch());
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lifecycle(&self) -> MutexGuard<'_, Lifecycle> {
        self.lifecycle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
