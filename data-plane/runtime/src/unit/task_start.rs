//! Startup code shared by source and sink tasks: their configurations, start retries, and tracking of the target state.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use towpath_backoff::Backoff;
use towpath_config::tenant::reject;
use towpath_config::{ordered_copy, written_files};
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ConnectorError, PluginKind, Result};
use towpath_kafka_api::ClientOwner;
use towpath_plugin_catalog::POLL_AHEAD;
use towpath_plugin_catalog::stages::PipelineOwner;
use towpath_types::{TargetState, TaskNumber, UnitState};

use super::rerun::Ended;
use super::supervise::UnitContext;
use crate::errors::{should_retry_start, trace};

/// The initial delay after a transient start failure.
const FIRST_START_RETRY: Duration = Duration::from_secs(1);
/// The maximum delay between start attempts. It is short, so that startup resumes soon after a dependency recovers.
const MAX_START_RETRY: Duration = Duration::from_secs(10);

/// The key with the worker's `group.id`, by which the JDBC source tells its sessions from another cluster's.
const CLUSTER_GROUP: &str = "towpath.cluster.group.id";

/// A task's configurations with secrets resolved. They stay in memory and are never logged.
pub(crate) struct TaskStart {
    pub(crate) connector: Arc<str>,
    pub(crate) number: u32,
    pub(crate) config: ConfigMap,
    pub(super) task_config: ConfigMap,
}

impl TaskStart {
    /// Resolves the task's configurations. Fails if a config provider has no value for a reference, or if the task
    /// would write code into a plugin folder.
    pub(super) fn new(context: &UnitContext) -> Result<Self> {
        let spec = &context.spec;
        let secrets = &context.secrets;
        let environment = &context.environment;
        let task_config = spec
            .task_config
            .as_ref()
            .ok_or_else(|| ConnectorError::bug("a task was assigned without its configuration"))?;

        let mut config = secrets.resolve(environment, &spec.connector_config)?;
        super::warnings::check_task(context, &config);
        let mut task_config = secrets.resolve_task(environment, task_config)?;
        // Stored task configurations omit this key, because the REST API shows them.
        if let Some(value) = config.get(POLL_AHEAD) {
            task_config.insert(POLL_AHEAD, value);
        }

        // Repeat these checks after validation, because links and referenced values change, and workers have different
        // plugin folders.
        let connector = environment.plugins.set.connector(&config);
        if let Ok(plugin) = &connector {
            reject(&ordered_copy::violations(&spec.connector_config, &config, plugin))?;
            if plugin.class.ends_with(".JdbcSourceConnector")
                && let Some(group) = environment.plugins.worker.get("group.id")
            {
                task_config.insert(CLUSTER_GROUP, group);
            }
        }

        // A task keeps running after its plugin is removed. If the plugin is missing, assume a sink, because the rules
        // for sinks include those for sources.
        let kind = connector.map_or(PluginKind::Sink, |connector| connector.kind());
        for config in [&config, &task_config] {
            reject(&written_files::violations(config, kind))?;
        }

        if kind == PluginKind::Source {
            // Add the brokers' limits to the task's configuration too, because the task needs them to size its records.
            for config in [&mut config, &mut task_config] {
                ordered_copy::inherit_broker_limits(config, &environment.plugins.worker);
            }
            if let Some(bytes) = environment.clients.capacity_bytes() {
                ordered_copy::fit_log(&mut task_config, bytes);
            }
        } else if let Some(bytes) = environment.clients.capacity_bytes() {
            ordered_copy::fit_sink_to_log(&mut task_config, bytes);
        }
        ordered_copy::add_implied(&mut config, kind);
        crate::traces::outbox::limit_default_column(&mut config, environment.traces.is_some());

        Ok(Self {
            connector: spec.unit.connector_name().as_str().into(),
            number: spec.unit.task_number().map_or(0, TaskNumber::get),
            config,
            task_config,
        })
    }

    pub(super) fn pipeline_owner(&self) -> PipelineOwner<'_> {
        PipelineOwner {
            connector: &self.connector,
            task: self.number,
            config: &self.config,
        }
    }

    /// Returns the task as a client owner, with the overrides under `prefix`.
    pub(crate) fn owner(&self, prefix: &str) -> ClientOwner {
        ClientOwner {
            connector: Arc::clone(&self.connector),
            task: self.number,
            overrides: self.config.with_prefix(prefix),
        }
    }
}

/// Waits while a task that has not started is paused. Returns `false` if the task is asked to stop first.
pub(super) async fn await_resume(context: &mut UnitContext, version: &str) -> bool {
    if Activity::wanted(context) == UnitState::Running {
        return true;
    }

    context.report(UnitState::Paused, Some(version));
    let resumed = context.target.wait_for(|target| *target == TargetState::Running);
    let resumed = context.stop.run_until_cancelled(resumed).await;
    resumed.is_some_and(|resumed| resumed.is_ok())
}

/// Awaits one step of a task's start. Returns `None` if the task is asked to stop first.
///
/// # Errors
/// `NotStarted` for a transient error, and `Failed` for any other.
pub(super) async fn start_step<T>(
    start: impl Future<Output = Result<T>>,
    stop: &CancellationToken,
) -> Result<Option<T>, Ended> {
    tokio::select! {
        started = start => match started {
            Ok(started) => Ok(Some(started)),
            Err(error) if should_retry_start(error.kind()) => Err(Ended::NotStarted(error)),
            Err(error) => Err(Ended::Failed(error)),
        },
        () = stop.cancelled() => Ok(None),
    }
}

/// The backoff and status reporting for a connector or task whose `start` fails with transient errors.
pub(super) struct StartRetry {
    version: &'static str,
    backoff: Backoff,
    /// The last reported trace, so that the same error is reported only once.
    last_trace: Option<String>,
}

impl StartRetry {
    pub(super) fn new(version: &'static str) -> Self {
        Self {
            version,
            backoff: Backoff::new(FIRST_START_RETRY, MAX_START_RETRY),
            last_trace: None,
        }
    }

    /// Reports why the start failed, and returns the delay before the next attempt.
    pub(super) fn next_wait(&mut self, error: &ConnectorError, context: &UnitContext) -> Duration {
        let trace = trace::from_error(error);
        if self.last_trace.as_ref() != Some(&trace) {
            tracing::warn!(error = %Chain(error), "failed to start; retrying");
            // Report RESTARTING, because UNASSIGNED would make the control plane reassign the connector or task.
            context.report_reason(UnitState::Restarting, &trace, self.version);
            self.last_trace = Some(trace);
        }
        context.monitor.set_waiting(error);
        self.backoff.next_wait()
    }

    /// Like [`Self::next_wait`], after the plugin host process died. Also records the failure in the monitor.
    pub(super) fn after_interruption(&mut self, error: &ConnectorError, context: &UnitContext) -> Duration {
        context.monitor.failed(&trace::from_error(error), None);
        // The status has been RUNNING since the last error, so report this error even if it is the same.
        self.last_trace = None;
        self.next_wait(error, context)
    }

    /// Resets the backoff after a successful start, or when the unit is paused or stopped.
    pub(super) fn reset(&mut self) {
        self.backoff.reset();
        self.last_trace = None;
    }
}

/// Tracks a task's target state and reports each state change once.
pub(super) struct Activity {
    version: &'static str,
    reported: Option<UnitState>,
}

impl Activity {
    /// Logs that the task has started, and begins tracking its state.
    pub(super) fn begin(version: &'static str) -> Self {
        tracing::info!("task started");
        Self {
            version,
            reported: None,
        }
    }

    /// Returns the state that the task should be in: RUNNING or PAUSED.
    pub(super) fn wanted(context: &mut UnitContext) -> UnitState {
        Self::state_for(*context.target.borrow_and_update())
    }

    fn state_for(target: TargetState) -> UnitState {
        match target {
            TargetState::Running => UnitState::Running,
            TargetState::Paused | TargetState::Stopped => UnitState::Paused,
        }
    }

    /// Returns whether `state` differs from the last reported state.
    pub(super) fn is_new(&self, state: UnitState) -> bool {
        self.reported != Some(state)
    }

    /// Reports a pause or resume while the task is in a long call. `shown` is the state last reported during this call.
    pub(super) fn report_while_busy(&mut self, shown: &mut Option<UnitState>, context: &UnitContext) {
        let state = Self::state_for(*context.target.borrow());
        if shown.or(self.reported) == Some(state) {
            return;
        }

        *shown = Some(state);
        // Forget the reported state, so that the loop still pauses or resumes its partitions after the call.
        self.reported = None;

        if state == UnitState::Paused {
            let busy = ConnectorError::retriable(
                "the sink gets no more records, but is still busy with earlier ones",
            );
            context.report_reason(state, &trace::from_error(&busy), self.version);
        } else {
            context.report(state, Some(self.version));
        }
    }

    /// Reports `state` if it has changed.
    pub(super) fn report(&mut self, state: UnitState, context: &UnitContext) {
        if self.is_new(state) {
            self.reported = Some(state);
            context.report(state, Some(self.version));
        }
    }
}
