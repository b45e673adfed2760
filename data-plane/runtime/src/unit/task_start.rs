//! What a source task and a sink task begin with, what happens when it cannot begin yet, and how each follows what is
//! wanted of it.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ConnectorError, Result};
use towpath_types::{TargetState, TaskNumber, UnitState};

use super::fenced::Ended;
use super::supervise::UnitContext;
use crate::backoff::Backoff;
use crate::clients::ClientOwner;
use crate::errors::{begins_again, trace};
use crate::pipeline::hosted::PipelineOwner;

/// First wait after a start that did not work for the moment.
const FIRST_START_RETRY: Duration = Duration::from_secs(1);
/// Longest wait after such a start: what is back should not be kept waiting.
const MAX_START_RETRY: Duration = Duration::from_secs(10);

/// A task's configurations, with what providers give in them: they stay in memory and are not logged.
pub(crate) struct TaskStart {
    pub(crate) connector: Arc<str>,
    pub(crate) number: u32,
    pub(crate) config: ConfigMap,
    pub(super) task_config: ConfigMap,
}

impl TaskStart {
    /// # Errors
    /// When a provider has no value for a reference.
    pub(super) fn of(context: &UnitContext) -> Result<Self> {
        let spec = &context.spec;
        let resolve = |raw| context.secrets.resolve(&context.environment, raw);
        let task_config = spec
            .task_config
            .as_ref()
            .ok_or_else(|| ConnectorError::bug("a task was assigned without its configuration"))?;
        Ok(Self {
            connector: spec.unit.connector_name().as_str().into(),
            number: spec.unit.task_number().map_or(0, TaskNumber::get),
            config: resolve(&spec.connector_config)?,
            task_config: resolve(task_config)?,
        })
    }

    pub(super) fn pipeline_owner(&self) -> PipelineOwner<'_> {
        PipelineOwner {
            connector: &self.connector,
            task: self.number,
            config: &self.config,
        }
    }

    /// The task as the owner of a client whose overrides begin with this prefix.
    pub(crate) fn owner(&self, prefix: &str) -> ClientOwner {
        ClientOwner {
            connector: Arc::clone(&self.connector),
            task: self.number,
            overrides: self.config.with_prefix(prefix),
        }
    }
}

/// What a step of a task's start gives; `None` if the task was told to stop before.
///
/// # Errors
/// When the task cannot start, or not yet.
pub(super) async fn begun<T>(
    start: impl Future<Output = Result<T>>,
    stop: &CancellationToken,
) -> Result<Option<T>, Ended> {
    tokio::select! {
        started = start => match started {
            Ok(started) => Ok(Some(started)),
            Err(error) if begins_again(error.kind()) => Err(Ended::NotStarted(error)),
            Err(error) => Err(Ended::Failed(error)),
        },
        () = stop.cancelled() => Ok(None),
    }
}

/// Of a unit whose `start` ends in errors that pass: how long it waits, and what it says meanwhile.
pub(super) struct StartRetry {
    version: &'static str,
    backoff: Backoff,
    /// What was last said, so that it is said once.
    told: Option<String>,
}

impl StartRetry {
    pub(super) fn new(version: &'static str) -> Self {
        Self {
            version,
            backoff: Backoff::new(FIRST_START_RETRY, MAX_START_RETRY),
            told: None,
        }
    }

    /// Says why the unit did not start; returns the wait before it begins again.
    pub(super) fn next_wait(&mut self, error: &ConnectorError, context: &UnitContext) -> Duration {
        let trace = trace::of(error);
        if self.told.as_ref() != Some(&trace) {
            tracing::warn!(error = %Chain(error), "not started yet; trying again until it works");
            // Not UNASSIGNED, which gives the unit back to the control plane.
            context.report_reason(UnitState::Restarting, &trace, self.version);
            context.history.waits(error);
            self.told = Some(trace);
        }
        self.backoff.next_wait()
    }

    /// As [`Self::next_wait`], for a unit whose process has ended. Its history keeps the reason after it is back.
    pub(super) fn after_interruption(&mut self, error: &ConnectorError, context: &UnitContext) -> Duration {
        context.history.failed(&trace::of(error), None);
        // It has been RUNNING since the last report.
        self.told = None;
        self.next_wait(error, context)
    }

    /// It runs, or nothing is to run.
    pub(super) fn reset(&mut self) {
        self.backoff.reset();
        self.told = None;
    }
}

/// What is wanted of a task, and what was said of it: each state once.
pub(super) struct Activity {
    version: &'static str,
    reported: Option<UnitState>,
}

impl Activity {
    /// Of a task that has just begun.
    pub(super) fn begin(version: &'static str) -> Self {
        tracing::info!("task started");
        Self {
            version,
            reported: None,
        }
    }

    /// RUNNING or PAUSED.
    pub(super) fn wanted(context: &mut UnitContext) -> UnitState {
        Self::state_for(*context.target.borrow_and_update())
    }

    fn state_for(target: TargetState) -> UnitState {
        match target {
            TargetState::Running => UnitState::Running,
            TargetState::Paused | TargetState::Stopped => UnitState::Paused,
        }
    }

    /// Whether nobody was told of this state yet.
    pub(super) fn is_new(&self, state: UnitState) -> bool {
        self.reported != Some(state)
    }

    /// Reports a pause or its end while the task is in a long call. `shown` is what was last reported during this call.
    pub(super) fn report_while_busy(&mut self, shown: &mut Option<UnitState>, context: &UnitContext) {
        let state = Self::state_for(*context.target.borrow());
        if shown.or(self.reported) == Some(state) {
            return;
        }
        *shown = Some(state);
        // The loop still has to pause or resume its partitions when the call returns.
        self.reported = None;
        if state == UnitState::Paused {
            let busy = ConnectorError::retriable(
                "the sink gets no more records, but is still busy with earlier ones",
            );
            context.report_reason(state, &trace::of(&busy), self.version);
        } else {
            context.report(state, Some(self.version));
        }
    }

    /// The task is in this state now.
    pub(super) fn report(&mut self, state: UnitState, context: &UnitContext) {
        if self.is_new(state) {
            self.reported = Some(state);
            context.report(state, Some(self.version));
        }
    }
}
