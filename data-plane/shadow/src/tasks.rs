//! Runs a shadow's connector instance and tasks on this worker, in place of the control plane.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use towpath_connect::{ConfigMap, ConnectorError, Result, Topic};
use towpath_runtime::blocking::Caller;
use towpath_runtime::pipeline::Plugins;
use towpath_runtime::unit::{Environment, Hold, Reports, TaskConfigsReport, UnitReport, UnitSpec, Units};
use towpath_types::{Epoch, Revision, TargetState, UnitId, UnitState};

use crate::isolation::{self, Channel};
use crate::plan::Plan;

/// The least time that the tasks get to start or to reconnect. A JVM needs most of it on a busy machine.
const MIN_START_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Stops the units when it is dropped.
pub(crate) struct Tasks<'a> {
    plan: &'a Plan,
    caller: &'a Caller,
    environment: Environment,
    units: Units,
    reported: Arc<Reported>,
    /// The number of tasks, once they are started.
    count: Option<usize>,
    /// When all units last ran without waiting, or else when the shadow began.
    ran_at: Instant,
}

/// What the tasks have done so far.
#[derive(Default)]
pub(crate) struct Usage {
    pub(crate) cpu: Duration,
    pub(crate) read: u64,
    pub(crate) skipped: u64,
}

/// A std mutex: never held across an await.
#[derive(Default)]
struct Reported(Mutex<Latest>);

#[derive(Default)]
struct Latest {
    units: HashMap<UnitId, UnitReport>,
    task_configs: Vec<ConfigMap>,
}

impl Reported {
    fn lock(&self) -> MutexGuard<'_, Latest> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reports for Reported {
    fn unit(&self, report: UnitReport) {
        self.lock().units.insert(report.unit.clone(), report);
    }

    fn task_configs(&self, report: TaskConfigsReport) {
        self.lock().task_configs = report.configs;
    }

    fn topics(&self, _task: &UnitId, _topics: Vec<Topic>) {}
}

impl<'a> Tasks<'a> {
    /// Starts the connector instance. [`Self::check`] starts its tasks.
    pub(crate) fn start(plan: &'a Plan, caller: &'a Caller, plugins: Plugins, channel: Channel) -> Self {
        let reported = Arc::<Reported>::default();
        let mut tasks = Self {
            plan,
            caller,
            environment: isolation::environment(plan, plugins, channel, Arc::clone(&reported) as _),
            units: Units::new(),
            reported,
            count: None,
            ran_at: Instant::now(),
        };
        tasks.start_unit(UnitId::Connector(plan.name.clone()), None);
        tasks
    }

    fn start_unit(&mut self, unit: UnitId, task_config: Option<ConfigMap>) {
        let spec = UnitSpec {
            unit,
            epoch: Epoch(1),
            target: TargetState::Running,
            connector_config: self.plan.raw.clone(),
            revision: Revision::default(),
            task_config,
            fence: None,
            task_count: None,
            trace: None,
            tenant: self.environment.tenant.clone(),
            run: None,
            hold: Hold::default(),
        };
        self.units.start(&self.environment, spec);
    }

    /// Returns whether all tasks are running, and waiting for no other system.
    ///
    /// # Errors
    /// If a unit has failed, or the tasks have not run for too long.
    pub(crate) fn check(&mut self) -> Result<bool> {
        let configs = std::mem::take(&mut self.reported.lock().task_configs);
        if self.count.is_none() && !configs.is_empty() {
            self.count = Some(configs.len());
            for (number, config) in (0..).zip(configs) {
                self.start_unit(UnitId::task(&self.plan.name, number), Some(config));
            }
        }

        let latest = self.reported.lock();
        let reports = || latest.units.values();
        if let Some(failed) = reports().find(|report| report.state == UnitState::Failed) {
            let cause = failed.trace.as_deref().unwrap_or_default();
            return Err(ConnectorError::external(format!(
                "the connector fails in Towpath: {}",
                cause.trim()
            )));
        }

        let activities = self.environment.diagnostics.activities();
        let running = activities
            .iter()
            .filter(|unit| unit.state == UnitState::Running && unit.waited.is_zero());
        if self.count.is_some_and(|tasks| running.count() == tasks + 1) {
            self.ran_at = Instant::now();
            return Ok(true);
        }

        let timeout = self.plan.lag_timeout.max(MIN_START_TIMEOUT);
        if self.ran_at.elapsed() < timeout {
            return Ok(false);
        }
        let cause = reports().find_map(|report| report.trace.as_deref());
        Err(ConnectorError::external(format!(
            "the connector has not run in Towpath for {} s: {}",
            timeout.as_secs(),
            cause
                .unwrap_or("it has no tasks, or they are still starting")
                .trim()
        )))
    }

    pub(crate) fn usage(&self) -> Usage {
        let mut usage = Usage::default();
        for unit in self.environment.diagnostics.activities() {
            usage.cpu += Duration::from_nanos(unit.meter.busy_nanos.get());
            usage.read += unit.meter.read.get();
            usage.skipped += unit.meter.skipped.get();
        }
        usage
    }

    /// Returns the message of a record's error, if a record has been skipped.
    pub(crate) fn record_error(&self) -> Option<String> {
        let units = self.environment.diagnostics.for_connector(&self.plan.name);
        let error = units.into_iter().flat_map(|unit| unit.record_errors).next()?;
        Some(format!("{}: {}", error.class, error.message))
    }
}

impl Drop for Tasks<'_> {
    fn drop(&mut self) {
        self.caller.runtime.block_on(self.units.stop_all(STOP_TIMEOUT));
    }
}
