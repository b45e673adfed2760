//! Runs each unit (connector instance or task) in its own Tokio task. A panic or an error fails only that unit.

use std::collections::HashMap;
use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use towpath_config::handling::Handling;
use towpath_config::secrets::SecretScope;
use towpath_config::tenant::Tenant;
use towpath_connect::ConnectorError;
use towpath_plugin_catalog::Constructor;
use towpath_types::{Epoch, TargetState, TaskNumber, UnitId, UnitState};
use tracing::{Instrument, error, info, warn};

use super::ownership::{self, Ownership};
use super::reload::UnitSecrets;
use super::restart::Restarts;
use super::start_trace::StartTrace;
use super::task_start::await_resume;
use super::{Environment, Hold, UnitReport, UnitSpec, connector, sink_task, source_task};
use crate::diagnostics::{SkipStreak, UnitMonitor};
use crate::errors::{FailureKind, trace};
use crate::limits::{TaskMemory, Throttle};
use crate::offsets::RetainedOffsets;
use crate::requests::UnitRequests;

/// The state that a unit's loop shares with its supervisor.
#[derive(Clone)]
pub(super) struct UnitContext {
    pub(super) environment: Environment,
    pub(super) spec: Arc<UnitSpec>,
    pub(super) handling: Handling,
    pub(super) target: watch::Receiver<TargetState>,
    pub(super) hold: watch::Receiver<Hold>,
    pub(super) stop: CancellationToken,
    pub(super) monitor: Arc<UnitMonitor>,
    pub(super) requests: Arc<UnitRequests>,
    /// The last report. A std mutex: held briefly, never across an await.
    last_report: Arc<Mutex<Option<UnitReport>>>,
    pub(super) start_trace: Option<Arc<StartTrace>>,
    pub(super) secrets: Arc<UnitSecrets>,
    pub(super) ownership: Arc<Ownership>,
    pub(super) retained: RetainedOffsets,
    /// See [`Units::loses_unsent_records`].
    pub(super) loses_unsent_records: Arc<AtomicBool>,
}

impl UnitContext {
    pub(super) fn with_stop(&self, stop: CancellationToken) -> Self {
        Self { stop, ..self.clone() }
    }

    pub(super) fn join_memory_budget(&self) -> Option<Arc<TaskMemory>> {
        self.environment.limits.memory.join(&self.monitor.meter)
    }

    pub(super) fn throttle(&self) -> Throttle {
        let connector = self.spec.unit.connector_name().as_str();
        Throttle::new(
            &self.environment.limits,
            connector,
            Arc::clone(&self.monitor.meter),
        )
    }

    pub(super) fn report(&self, state: UnitState, version: Option<&str>) {
        self.send_report(self.state(state, version));
    }

    fn send_report(&self, report: UnitReport) {
        self.monitor.set_state(report.state);
        self.requests.set_state(report.state);
        if let Some(trace) = &self.start_trace {
            trace.on_report(&report);
        }
        *self.last_report.lock().unwrap_or_else(PoisonError::into_inner) = Some(report.clone());
        self.environment.reports.unit(report);
    }

    /// Returns the last report from the unit's own loop, excluding those that `report_waits` sent.
    fn last_report(&self) -> Option<UnitReport> {
        self.last_report
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Reports the unit's state, with a trace that explains what it is waiting for.
    pub(super) fn report_reason(&self, state: UnitState, trace: &str, version: &str) {
        let report = self.state(state, Some(version));
        self.send_report(UnitReport {
            trace: Some(trace.to_owned()),
            ..report
        });
    }

    fn state(&self, state: UnitState, version: Option<&str>) -> UnitReport {
        UnitReport {
            unit: self.spec.unit.clone(),
            epoch: self.spec.epoch,
            state,
            trace: None,
            version: version.map(str::to_owned),
            ended: false,
        }
    }
}

/// The error that ended a connector's or task's run, with the plugin version if known.
#[derive(Debug)]
pub(super) struct UnitFailure {
    pub(super) error: ConnectorError,
    pub(super) version: Option<&'static str>,
}

impl From<ConnectorError> for UnitFailure {
    fn from(error: ConnectorError) -> Self {
        Self { error, version: None }
    }
}

/// A handle to a running connector instance or task. Dropping the handle does not stop it.
#[derive(Debug)]
pub struct UnitHandle {
    /// Identifies the run.
    pub epoch: Epoch,
    target: watch::Sender<TargetState>,
    hold: watch::Sender<Hold>,
    stop: CancellationToken,
    abort: AbortHandle,
    tenant: Option<Arc<Tenant>>,
    loses_unsent_records: Arc<AtomicBool>,
}

/// The connector instances and tasks on a worker. One Tokio task owns this set and calls [`Units::next_ended`].
#[derive(Debug, Default)]
pub struct Units {
    running: HashMap<UnitId, UnitHandle>,
    set: JoinSet<(UnitId, Epoch)>,
    by_task: HashMap<tokio::task::Id, (UnitId, Epoch)>,
}

impl Units {
    /// Creates an empty set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts a connector instance or task. Any earlier run must have ended. An aborted run's Kafka clients may still
    /// be closing, but they either send nothing more or are fenced (by static membership or the transactional id).
    ///
    /// The returned value receives the source offsets that the run has not committed when it ends.
    pub fn start(&mut self, environment: &Environment, spec: UnitSpec) -> RetainedOffsets {
        let retained = RetainedOffsets::default();
        let (target, receiver) = watch::channel(spec.target);
        let hold = watch::Sender::new(spec.hold.clone());
        let stop = CancellationToken::new();
        let unit = spec.unit.clone();
        let epoch = spec.epoch;
        let start_trace = StartTrace::begin(&spec);
        let tenant = spec.tenant.clone();
        let requests = environment.requests.register(&spec);

        let context = UnitContext {
            environment: environment
                .for_tenant(tenant.as_ref())
                .for_connector(&spec.connector_config),
            handling: Handling::from_config(&spec.connector_config),
            spec: Arc::new(spec),
            target: receiver,
            hold: hold.subscribe(),
            stop: stop.clone(),
            monitor: environment.diagnostics.begin(&unit, Arc::clone(&requests)),
            requests,
            last_report: Arc::default(),
            start_trace: start_trace.clone(),
            secrets: Arc::default(),
            ownership: Arc::default(),
            retained: retained.clone(),
            loses_unsent_records: Arc::default(),
        };
        let loses_unsent_records = Arc::clone(&context.loses_unsent_records);
        context.monitor.set_spec(&context.spec);

        // The span has the ERROR level so that errors still name their unit when lower levels are filtered out.
        let span = tracing::error_span!(
            "unit",
            unit = %unit,
            epoch = epoch.get(),
            connector = %unit.connector_name(),
            task = unit.task_number().map(TaskNumber::get),
        );
        let ended = (unit.clone(), epoch);
        let run = SecretScope::connector(unit.connector_name().as_str())
            .with_tenant(tenant.as_ref())
            .around(async move { supervised(context).await })
            .map(|()| ended)
            .instrument(span);
        let abort = match start_trace {
            Some(trace) => self.set.spawn(trace.around(run)),
            None => self.set.spawn(run),
        };

        self.by_task.insert(abort.id(), (unit.clone(), epoch));
        self.running.insert(
            unit,
            UnitHandle {
                epoch,
                target,
                hold,
                stop,
                abort,
                tenant,
                loses_unsent_records,
            },
        );
        retained
    }

    /// Returns the epoch of a unit that is running or stopping on this worker.
    pub fn epoch_of(&self, unit: &UnitId) -> Option<Epoch> {
        self.running.get(unit).map(|handle| handle.epoch)
    }

    /// Whether the unit runs with the epoch and the allowlists of `spec`. If not, it must restart to follow `spec`.
    pub fn is_current(&self, spec: &UnitSpec) -> bool {
        let handle = self.running.get(&spec.unit);
        handle.is_some_and(|handle| handle.epoch == spec.epoch && handle.tenant == spec.tenant)
    }

    /// Iterates over the units on this worker.
    pub fn iter(&self) -> impl Iterator<Item = (&UnitId, Epoch)> {
        self.running.iter().map(|(unit, handle)| (unit, handle.epoch))
    }

    /// Sets a unit's target state.
    pub fn set_target(&self, unit: &UnitId, target: TargetState) {
        if let Some(handle) = self.running.get(unit) {
            handle
                .target
                .send_if_modified(|now| std::mem::replace(now, target) != target);
        }
    }

    /// Sets the topics that a sink task must not read.
    pub fn set_hold(&self, unit: &UnitId, hold: &Hold) {
        if let Some(handle) = self.running.get(unit)
            && *handle.hold.borrow() != *hold
        {
            handle.hold.send_replace(hold.clone());
        }
    }

    /// Asks a unit to stop: it commits, closes and ends.
    pub fn stop(&self, unit: &UnitId) {
        if let Some(handle) = self.running.get(unit) {
            handle.stop.cancel();
        }
    }

    /// Whether a unit was asked to stop.
    pub fn is_stopping(&self, unit: &UnitId) -> bool {
        self.running
            .get(unit)
            .is_some_and(|handle| handle.stop.is_cancelled())
    }

    /// Whether a unit is a source task that cannot replay, so that aborting it would lose the records that it has read.
    pub fn loses_unsent_records(&self, unit: &UnitId) -> bool {
        let handle = self.running.get(unit);
        handle.is_some_and(|handle| handle.loses_unsent_records.load(Ordering::Relaxed))
    }

    /// Aborts a unit that did not stop in time.
    pub fn abort(&self, unit: &UnitId) {
        if let Some(handle) = self.running.get(unit) {
            handle.abort.abort();
        }
    }

    /// Waits for any unit to end. Returns `None` if there are no units. Cancel-safe.
    pub async fn next_ended(&mut self) -> Option<(UnitId, Epoch)> {
        let joined = self.set.join_next_with_id().await?;
        let id = match &joined {
            Ok((id, _)) => *id,
            Err(aborted) => aborted.id(),
        };
        let (unit, epoch) = self.by_task.remove(&id)?;
        if self.epoch_of(&unit) == Some(epoch) {
            self.running.remove(&unit);
        }
        Some((unit, epoch))
    }

    /// Stops all units and waits for them. Units that take longer than `deadline` are aborted.
    pub async fn stop_all(&mut self, deadline: Duration) {
        for handle in self.running.values() {
            handle.stop.cancel();
        }
        let all = async { while self.next_ended().await.is_some() {} };
        if tokio::time::timeout(deadline, all).await.is_err() {
            warn!(
                units = self.running.len(),
                "connectors or tasks did not stop in time and were aborted"
            );
            self.set.shutdown().await;
            self.running.clear();
            self.by_task.clear();
        }
    }
}

/// Runs a unit until it is stopped, reporting its failures and restarting it according to its restart policy.
async fn supervised(mut context: UnitContext) {
    let mut restarts = Restarts::from_config(&context.spec.connector_config);
    loop {
        let began = Instant::now();
        context.monitor.started();
        context.secrets = Arc::default();
        let failed = match run_until_reload(&context).await {
            RunEnd::Failed(failed) => failed,
            RunEnd::Reload if !context.stop.is_cancelled() => continue,
            RunEnd::Reload | RunEnd::Stopped => {
                info!("{} stopped", kind(&context.spec.unit));
                return;
            }
        };

        let wait = restarts.next_wait(failed.failure_kind, began.elapsed());
        context.monitor.failed(&failed.trace, wait);
        let report = context.state(UnitState::Failed, failed.version);
        context.send_report(UnitReport {
            trace: Some(failed.trace),
            ..report
        });

        if let Some(wait) = wait {
            info!(after_ms = wait.as_millis(), "restarting automatically");
        }
        if !wait_for_restart(&mut context, wait, failed.version).await {
            return;
        }
    }
}

enum RunEnd {
    Stopped,
    Failed(Failed),
    /// A secret has changed, or the connector has become active elsewhere, so the run must restart.
    Reload,
}

async fn run_until_reload(context: &UnitContext) -> RunEnd {
    let this_run = context.with_stop(context.stop.child_token());
    // Take the first sample before the run is polled, because that poll may already skip records.
    let streak = SkipStreak::new((&*context.monitor.meter).into());
    let mut run = super::busy::timed(Box::pin(run_to_end(&this_run)), &context.monitor.meter);
    tokio::select! {
        ended = &mut run => return ended.map_or(RunEnd::Stopped, RunEnd::Failed),
        never = report_waits(context) => match never {},
        never = watch_skips(&context.monitor, streak), if context.spec.unit.task_number().is_some() => match never {},
        () = context.secrets.changed(&context.environment, &context.spec.connector_config) => {}
        () = ownership::lost(context) => {}
    }
    this_run.stop.cancel();
    let settings = &context.environment.settings;
    let deadline = settings.graceful_timeout + settings.offset_flush_timeout;
    if tokio::time::timeout(deadline, run).await.is_err() {
        warn!("did not stop in time; it starts again from its last commit");
    }
    RunEnd::Reload
}

/// How long a wait must last before it is shown in the status.
const SHOWN_AFTER: Duration = Duration::from_secs(3);

/// While the unit is blocked, shows the reason in its status.
async fn report_waits(context: &UnitContext) -> Infallible {
    loop {
        context.monitor.wait_begins().await;
        let mut shown: Option<(UnitState, String)> = None;
        loop {
            tokio::time::sleep(SHOWN_AFTER).await;

            let reason = context.monitor.wait_reason();
            // Skip RESTARTING, in which state `StartRetry` already reports the reason.
            if let Some(last_report) = context.last_report()
                && last_report.state != UnitState::Restarting
            {
                // A pause or resume has sent a new status without the trace, so the trace must be sent again.
                let state = last_report.state;
                let current = shown.filter(|(shown_in, _)| *shown_in == state);
                if reason != current.map(|(_, trace)| trace) {
                    context.environment.reports.unit(UnitReport {
                        trace: reason.clone(),
                        ..last_report
                    });
                }
                shown = reason.clone().map(|trace| (state, trace));
            }
            if reason.is_none() {
                break;
            }
        }
    }
}

/// Samples the skipped records of a task. If it skips every record, `report_waits` shows that in the status.
async fn watch_skips(monitor: &UnitMonitor, mut streak: SkipStreak) -> Infallible {
    loop {
        tokio::time::sleep(SHOWN_AFTER).await;
        monitor.sample_skips(&mut streak);
    }
}

struct Failed {
    trace: String,
    version: Option<&'static str>,
    failure_kind: FailureKind,
}

async fn run_to_end(context: &UnitContext) -> Option<Failed> {
    let unit = &context.spec.unit;
    match AssertUnwindSafe(run(context.clone())).catch_unwind().await {
        Ok(Ok(())) => None,
        Ok(Err(failure)) => {
            let chain = towpath_connect::error::Chain(&failure.error);
            error!(error = %chain, "{} failed", kind(unit));
            Some(Failed {
                trace: trace::from_error(&failure.error),
                version: failure.version,
                failure_kind: FailureKind::from_error(&failure.error),
            })
        }
        Err(panic) => {
            let trace = trace::from_panic(&format!("{} {unit}", kind(unit)), panic.as_ref());
            error!(error = trace.trim_end(), "{} panicked", kind(unit));
            Some(Failed {
                trace,
                version: None,
                failure_kind: FailureKind::Unknown,
            })
        }
    }
}

/// Keeps a FAILED unit idle until `wait` has elapsed, a secret changes, or a stopped connector is resumed. Returns
/// `false` if the unit must end instead of restarting.
async fn wait_for_restart(context: &mut UnitContext, wait: Option<Duration>, version: Option<&str>) -> bool {
    let is_connector = matches!(context.spec.unit, UnitId::Connector(_));
    let waited = async {
        match wait {
            Some(wait) => tokio::time::sleep(wait).await,
            None => std::future::pending().await,
        }
    };
    tokio::pin!(waited);

    let mut is_stopped = false;
    loop {
        let target = *context.target.borrow_and_update();
        if is_connector && target == TargetState::Stopped && !is_stopped {
            is_stopped = true;
            context.report(UnitState::Stopped, version);
        } else if is_stopped && target != TargetState::Stopped {
            return true;
        }
        tokio::select! {
            () = context.stop.cancelled() => return false,
            () = &mut waited, if !is_stopped => return true,
            () = context.secrets.changed(&context.environment, &context.spec.connector_config) => return true,
            changed = context.target.changed() => if changed.is_err() { return false },
        }
    }
}

fn kind(unit: &UnitId) -> &'static str {
    match unit {
        UnitId::Connector(_) => "connector",
        UnitId::Task(..) => "task",
    }
}

async fn run(mut context: UnitContext) -> Result<(), UnitFailure> {
    let plugin = context
        .environment
        .plugins
        .set
        .connector(&context.spec.connector_config)?;
    let version = plugin.version;
    context.monitor.set_plugin(&plugin);

    // Do not start a paused task, as in Kafka Connect, because a plugin may begin to consume its queue in `start`.
    let is_hosted_task = plugin.is_hosted() && context.spec.unit.task_number().is_some();
    if is_hosted_task && !await_resume(&mut context, version).await {
        return Ok(());
    }

    let uses_transactions = context
        .environment
        .uses_transactions(&context.spec.connector_config);
    let outcome = match (&context.spec.unit, plugin.constructor.clone()) {
        (UnitId::Connector(_), _) => connector::run(context, plugin).await,
        (UnitId::Task(..), Constructor::Source(new)) if uses_transactions => {
            Box::pin(source_task::exactly_once::run(context, version, new)).await
        }
        (UnitId::Task(..), Constructor::Source(new)) => {
            Box::pin(source_task::run(context, version, new)).await
        }
        (UnitId::Task(..), Constructor::Sink(new)) => Box::pin(sink_task::run(context, version, new)).await,
        (UnitId::Task(..), _) => Err(ConnectorError::bug("a task's plugin is neither source nor sink")),
    };
    outcome.map_err(|error| UnitFailure {
        error,
        version: Some(version),
    })
}
