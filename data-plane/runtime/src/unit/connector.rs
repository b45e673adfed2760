//! The loop of a connector instance: starts, pauses, resumes and stops it, and requests its task configurations. Runs
//! in its own Tokio task until its stop token is cancelled.

mod offsets;
mod task_search;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use towpath_backoff::Backoff;
use towpath_config::secrets::{Provided, only_passwords, references, with_references};
use towpath_connect::connector::ConnectorEvents;
use towpath_connect::{ConfigMap, ConnectorContext, ConnectorError, Finding, Result};
use towpath_plugin_catalog::{ConnectorInstance, InstalledPlugin, JAVA_HOST, JAVA_OPTIONS};
use towpath_types::{TargetState, UnitState};
use tracing::{info, warn};

use self::offsets::ConnectorOffsets;
use self::task_search::TaskSearch;
use super::supervise::UnitContext;
use super::task_start::StartRetry;
use super::{TaskConfigsReport, ownership};
use crate::diagnostics::UnitMonitor;
use crate::errors::{is_interrupted, should_retry_start};
use crate::topic_creation::TopicCreation;

/// The initial retry delay after `task_configs` fails.
const FIRST_RETRY: Duration = Duration::from_millis(250);
/// The maximum retry delay after `task_configs` fails.
const MAX_RETRY: Duration = Duration::from_secs(60);

/// The requests and errors that the instance raised through its context.
#[derive(Default)]
struct RaisedEvents {
    wake: Notify,
    /// The events that the loop has not handled yet. A std mutex: never held across an await.
    state: Mutex<PendingEvents>,
    /// The monitor that receives the instance's findings. It is unset while the instance is stopped, so that late
    /// findings from the instance's threads are ignored.
    monitor: Mutex<Weak<UnitMonitor>>,
}

#[derive(Default)]
struct PendingEvents {
    reconfigure: bool,
    error: Option<ConnectorError>,
}

impl RaisedEvents {
    fn monitor(&self) -> MutexGuard<'_, Weak<UnitMonitor>> {
        self.monitor.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self) -> PendingEvents {
        std::mem::take(&mut *self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl ConnectorEvents for RaisedEvents {
    fn request_task_reconfiguration(&self) {
        self.state
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .reconfigure = true;
        self.wake.notify_one();
    }

    fn raise_error(&self, error: ConnectorError) {
        self.state
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .error
            .get_or_insert(error);
        self.wake.notify_one();
    }

    fn report_findings(&self, findings: Vec<Finding>) {
        if let Some(monitor) = self.monitor().upgrade() {
            monitor.set_plugin_findings(findings);
        }
    }
}

struct ConnectorUnit {
    context: UnitContext,
    plugin: InstalledPlugin,
    instance: ConnectorInstance,
    raised: Arc<RaisedEvents>,
    config: ConfigMap,
    started: bool,
    start_retry: StartRetry,
    /// The earliest time of the next start attempt, so that a failed start is not retried immediately.
    start_at: Instant,
    reported: Option<UnitState>,
    /// Whether `task_configs` needs to be called.
    tasks_due: bool,
    backoff: Backoff,
}

pub(super) async fn run(context: UnitContext, plugin: InstalledPlugin) -> Result<()> {
    let config = context
        .secrets
        .resolve(&context.environment, &context.spec.connector_config);
    super::warnings::check_connector(&context, config.as_ref().ok());
    let config = config?;

    let mut unit = ConnectorUnit {
        instance: ConnectorInstance::new(&plugin)?,
        raised: Arc::default(),
        config,
        started: false,
        start_retry: StartRetry::new(plugin.version),
        plugin,
        start_at: Instant::now(),
        reported: None,
        tasks_due: false,
        backoff: Backoff::new(FIRST_RETRY, MAX_RETRY),
        context,
    };

    let outcome = unit.follow().await;
    // Call `stop` even after a failed start, so that nothing stays open.
    unit.stop_instance().await;
    outcome
}

impl ConnectorUnit {
    /// Keeps the instance in its target state until the unit is stopped.
    async fn follow(&mut self) -> Result<()> {
        let mut requested_tasks = self.context.requests.task_count.subscribe();
        while !self.context.stop.is_cancelled() {
            let target = *self.context.target.borrow_and_update();
            let retry = match self.move_to_state(target).await? {
                None if self.started && self.tasks_due => self.publish_tasks().await?,
                wait => wait,
            };

            let retry_wait = async {
                match retry {
                    Some(wait) => tokio::time::sleep(wait).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = self.context.stop.cancelled() => return Ok(()),
                changed = self.context.target.changed() => {
                    if changed.is_err() { return Ok(()); }
                }
                () = self.raised.wake.notified() => {}
                Ok(()) = requested_tasks.changed() => self.tasks_due = true,
                () = retry_wait => {}
            }

            let raised = self.raised.take();
            if let Some(error) = raised.error {
                if !is_interrupted(&error) {
                    return Err(error);
                }
                self.reported = None;
                let wait = self.start_retry.after_interruption(&error, &self.context);
                self.replace(wait).await?;
            }
            self.tasks_due |= raised.reconfigure;
        }
        Ok(())
    }

    /// Moves the instance to the target state. `Some(wait)` means that the caller should retry after `wait`.
    async fn move_to_state(&mut self, target: TargetState) -> Result<Option<Duration>> {
        let state = match target {
            TargetState::Running => UnitState::Running,
            TargetState::Paused => UnitState::Paused,
            TargetState::Stopped => UnitState::Stopped,
        };

        if target == TargetState::Running && !self.started {
            let wait = self.start_at.duration_since(Instant::now());
            if !wait.is_zero() {
                return Ok(Some(wait));
            }
            if !self.acquire_ownership().await {
                return Ok(Some(Duration::ZERO));
            }
            if let Some(wait) = self.start().await? {
                return Ok(Some(wait));
            }
        } else if target != TargetState::Running {
            if self.started {
                self.stop_instance().await;
                self.started = false;
                self.tasks_due = false;
            }
            self.context.ownership.release();
            self.start_at = Instant::now();
            self.start_retry.reset();
        }

        if self.reported.replace(state) != Some(state) {
            self.context.report(state, Some(self.plugin.version));
        }
        Ok(None)
    }

    /// Waits while the connector is active elsewhere. Returns `false` if the target state changes or the unit is asked
    /// to stop first.
    async fn acquire_ownership(&mut self) -> bool {
        // The wait may report RESTARTING, so the next state must be reported even if it is the previous one.
        self.reported = None;

        let mut target = self.context.target.clone();
        tokio::select! {
            biased;
            is_acquired = ownership::acquire(&self.context, None, self.plugin.version) => is_acquired,
            _changed = target.changed() => false,
        }
    }

    /// Starts the instance. Returns a retry delay if a dependency was unavailable or the target state changed
    /// meanwhile.
    async fn start(&mut self) -> Result<Option<Duration>> {
        if matches!(self.instance, ConnectorInstance::Source(_))
            && self.context.environment.settings.topic_creation
        {
            // Validate `topic.creation.*` here, so that an invalid setting fails the connector, not only its tasks.
            TopicCreation::from_config(&self.config)?;
        }

        let name = self.context.spec.unit.connector_name().as_str();
        *self.raised.monitor() = Arc::downgrade(&self.context.monitor);
        let events: Arc<dyn ConnectorEvents> = Arc::clone(&self.raised) as _;
        let mut context = ConnectorContext::new(name, events);
        if matches!(self.instance, ConnectorInstance::Source(_)) {
            context = context.with_offset_reader(Arc::new(ConnectorOffsets {
                environment: self.context.environment.clone(),
                connector: name.into(),
                config: self.config.clone(),
                epoch: self.context.spec.epoch,
            }));
        }

        let outcome = tokio::select! {
            outcome = self.instance.start(context, &self.config) => Some(outcome),
            () = self.context.stop.cancelled() => None,
            _changed = self.context.target.changed() => None,
        };

        let wait = match outcome {
            Some(Ok(())) => {
                self.started = true;
                self.tasks_due = true;
                self.start_retry.reset();
                self.context.monitor.clear_wait();
                info!("connector started");
                return Ok(None);
            }
            Some(Err(error)) if should_retry_start(error.kind()) || is_interrupted(&error) => {
                // `next_wait` reports RESTARTING, so forget the last state to make sure that the next one is reported.
                self.reported = None;
                self.start_retry.next_wait(&error, &self.context)
            }
            Some(Err(error)) => return Err(error),
            None => Duration::ZERO,
        };
        self.replace(wait).await?;
        Ok(Some(wait))
    }

    async fn stop_instance(&mut self) {
        *self.raised.monitor() = Weak::new();
        self.context.monitor.set_plugin_findings(Vec::new());
        self.context.monitor.clear_retried_error();
        self.instance.stop().await;
    }

    /// Replaces the instance with a new one, and ignores any further events from the old one.
    async fn replace(&mut self, wait: Duration) -> Result<()> {
        self.stop_instance().await;
        self.instance = ConnectorInstance::new(&self.plugin)?;
        self.raised = Arc::default();
        self.started = false;
        self.start_at = Instant::now() + wait;
        Ok(())
    }

    /// Requests the task configurations and reports them. `Some(wait)` means that the caller should retry after `wait`.
    async fn publish_tasks(&mut self) -> Result<Option<Duration>> {
        let max = self
            .config
            .get("tasks.max")
            .and_then(|text| text.trim().parse::<usize>().ok())
            .unwrap_or(1);
        let autoscaled = (*self.context.requests.task_count.borrow()).or(self.context.spec.task_count);
        let wanted = autoscaled.map_or(max, |tasks| max.min(tasks as usize));

        let mut search = TaskSearch::new(wanted, &self.config);
        let configs = loop {
            match self.task_configs(search.max_tasks()).await {
                Ok(configs) if search.accept(&configs)? => break configs,
                Ok(_) => {}
                Err(error) => {
                    let failure = "the connector cannot generate its task configurations";
                    self.context.monitor.set_retried_error(failure, &error);
                    let wait = self.backoff.next_wait();
                    let chain = towpath_connect::error::Chain(&error);
                    warn!(error = %chain, retry_ms = wait.as_millis(), "the connector failed to generate its task configurations; retrying");
                    return Ok(Some(wait));
                }
            }
        };

        self.context.monitor.clear_retried_error();
        self.backoff.reset();
        self.tasks_due = false;
        self.check_count(configs.len(), max)?;

        // Replace only passwords with their config provider references. A user name from a provider may equal an
        // unrelated value, such as a schema name, which must not change when the credentials do.
        let plugins = self.context.environment.plugins.set.current();
        let passwords = only_passwords(self.context.secrets.provided(), &self.config, &plugins);
        let configs = configs
            .into_iter()
            .map(|config| self.prepare_for_storage(config, &passwords))
            .collect();

        self.context.environment.reports.task_configs(TaskConfigsReport {
            connector: self.context.spec.unit.clone(),
            epoch: self.context.spec.epoch,
            revision: self.context.spec.revision,
            configs,
        });
        Ok(None)
    }

    async fn task_configs(&mut self, max_tasks: usize) -> Result<Vec<ConfigMap>> {
        let question = self.instance.task_configs(max_tasks);
        match &self.context.start_trace {
            Some(trace) => trace.task_configs(question).await,
            None => question.await,
        }
    }

    fn check_count(&self, count: usize, max: usize) -> Result<()> {
        if count <= max {
            return Ok(());
        }
        let name = self.context.spec.unit.connector_name();
        let enforced = self
            .config
            .get("tasks.max.enforce")
            .is_none_or(|v| !v.trim().eq_ignore_ascii_case("false"));
        if !enforced {
            warn!(
                tasks = count,
                max, "the connector has generated more tasks than `tasks.max`"
            );
            return Ok(());
        }
        Err(ConnectorError::external(format!(
            "The connector {name} has generated {count} tasks, which is greater than {max}, the maximum number of tasks \
             it is configured to create. This behaviour should be considered a bug and is disallowed. If necessary, it \
             can be permitted by reconfiguring the connector with 'tasks.max.enforce' set to false; however, this \
             option will be removed in a future release of Kafka Connect."
        )))
    }

    /// Prepares a task configuration for storage: adds the task class and a sink's topics, and restores references to
    /// secrets.
    fn prepare_for_storage(&self, mut config: ConfigMap, passwords: &Provided) -> ConfigMap {
        config.insert("task.class", self.instance.task_class());
        // Copy the JVM settings, so that the tasks use the same implementation and JVM options as the connector.
        for key in [JAVA_HOST, JAVA_OPTIONS] {
            if let Some(value) = self.config.get(key) {
                config.insert(key, value);
            }
        }

        if matches!(self.instance, ConnectorInstance::Sink(_)) {
            for key in ["topics", "topics.regex"] {
                if let Some(value) = self.config.get(key).filter(|value| !value.trim().is_empty()) {
                    config.insert(key, value);
                }
            }
        }

        let raw = &self.context.spec.connector_config;
        // Restore config provider references, so that no resolved secret leaves the worker.
        for (key, value) in config.clone().iter() {
            match (raw.get(key), value) {
                (Some(written), _) if references(written).next().is_some() => config.insert(key, written),
                (written, Some(derived)) if written != value && key != "task.class" => {
                    config.insert(key, with_references(derived, passwords));
                }
                _ => {}
            }
        }
        config
    }
}
