//! Diagnostics for this worker's units (connectors and tasks): why they failed, when they restart, what they are
//! waiting for, their findings and their latest record errors. The lists are bounded, held in memory, and dropped with the
//! unit.

mod error_log;
mod findings;
mod gap_queue;
mod gaps;
mod lifecycle;
mod monitor;
mod progress;
mod readiness;
mod runs;
mod skips;
mod waits;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use towpath_connect::metrics::SourceProgress;
use towpath_connect::record::SinkPlace;
use towpath_connect::{OffsetMap, Topic};
use towpath_plugin_catalog::InstalledPlugin;
use towpath_plugin_catalog::stages::Stage;
use towpath_types::{ConnectorName, UnitId, UnitState};

pub(crate) use self::findings::FINDINGS_INTERVAL;
pub use self::findings::{UnitFinding, UnitFindings};
pub use self::gap_queue::{GapGroup, GapQueue, GapReport};
pub(crate) use self::gaps::Listing;
pub use self::monitor::UnitMonitor;
pub(crate) use self::progress::{NO_PROGRESS_AFTER, NoProgress};
pub(crate) use self::readiness::SinkInput;
pub use self::readiness::TaskReadiness;
pub use self::runs::RunProgress;
pub(crate) use self::skips::SkipStreak;
use crate::copy_reports::CopyExchange;
use crate::limits::ThrottledBy;
use crate::meter::{Starts, TaskMeter};
use crate::requests::UnitRequests;
use crate::resources::ResourceLog;
use crate::unit::UnitSpec;

/// The monitors of the connector instances and tasks on this worker.
#[derive(Debug, Default)]
pub struct Diagnostics {
    /// The monitor of each connector instance and task. A std mutex: never held across an await.
    units: Mutex<HashMap<UnitId, Weak<UnitMonitor>>>,
    connector_starts: Arc<Starts>,
    task_starts: Arc<Starts>,
    copies: Arc<CopyExchange>,
    resources: Arc<ResourceLog>,
    used_slots: ResourceLog,
    gap_queue: Arc<GapQueue>,
}

/// A snapshot of the diagnostics of one connector instance or task.
#[derive(Clone, Debug)]
pub struct UnitDiagnostics {
    pub unit: UnitId,
    /// Recent failures, oldest first.
    pub failures: Vec<PastFailure>,
    /// The time of the next automatic restart, if the unit is FAILED.
    pub next_start: Option<SystemTime>,
    /// Why the unit is stalled, if it has work but has made no progress for `STALLED_AFTER`.
    pub stall: Option<Stall>,
    /// The latest 100 record errors, oldest first.
    pub record_errors: Vec<RecordError>,
    /// The total number of record errors, including those evicted from the list.
    pub record_error_count: u64,
    /// The progress that a source task reports.
    pub progress: Option<SourceProgress>,
    /// The limit that the task has recently waited for.
    pub throttled_by: Option<ThrottledBy>,
}

/// The state and activity of a connector instance or task, for metrics.
#[derive(Clone, Debug)]
pub struct UnitActivity {
    pub unit: UnitId,
    /// The connector's plugin. `None` until its class has been looked up.
    pub plugin: Option<InstalledPlugin>,
    pub state: UnitState,
    /// The fraction of time that the unit was RUNNING, from 0 to 1.
    pub running_ratio: f64,
    /// The fraction of time that the unit was PAUSED, from 0 to 1.
    pub paused_ratio: f64,
    /// How long the unit has been waiting for Kafka or the external system. Zero unless it is RUNNING and waiting.
    pub waited: Duration,
    /// Whether the task is RUNNING but has skipped every recent record because of errors.
    pub is_skipping: bool,
    /// The assignment and configuration that the unit runs with. `None` until it has been started.
    pub spec: Option<Arc<UnitSpec>>,
    /// The task's counters. All are 0 for a connector instance.
    pub meter: Arc<TaskMeter>,
}

/// A past failure of a connector instance or task.
#[derive(Clone, Debug)]
pub struct PastFailure {
    pub time: SystemTime,
    pub message: String,
}

/// When and why a connector instance or task stopped making progress.
#[derive(Clone, Debug)]
pub struct Stall {
    pub since: SystemTime,
    pub reason: String,
}

/// A record that could not be processed. Its key and value are not kept.
#[derive(Clone, Debug)]
pub struct RecordError {
    pub time: SystemTime,
    pub stage: Stage,
    /// The class of the plugin that failed on the record.
    pub class: String,
    pub message: String,
    pub outcome: RecordOutcome,
    pub origin: RecordSource,
}

/// Where a record comes from.
#[derive(Clone, Debug, PartialEq)]
pub enum RecordSource {
    /// Read from Kafka.
    Sink(SinkPlace),
    /// Read from an external system. `topic` is the destination, if known.
    Source {
        topic: Option<Topic>,
        partition: Option<Arc<OffsetMap>>,
        offset: Option<OffsetMap>,
    },
}

/// How a record that could not be processed was handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordOutcome {
    /// The record was sent to the dead letter topic.
    DeadLetter,
    /// The record was skipped.
    Skipped,
    /// The record failed the task.
    Failed,
}

impl Diagnostics {
    /// Returns the diagnostics of a connector's units on this worker, with the connector instance first.
    pub fn for_connector(&self, connector: &ConnectorName) -> Vec<UnitDiagnostics> {
        let monitors = self.monitors(connector);
        let mut found: Vec<_> = monitors.iter().map(|monitor| monitor.snapshot()).collect();
        found.sort_by_key(|unit| unit.unit.task_number());
        found
    }

    /// Returns the activity of all units on this worker, in no particular order.
    pub fn activities(&self) -> Vec<UnitActivity> {
        let monitors: Vec<_> = self.lock().values().filter_map(Weak::upgrade).collect();
        monitors.iter().map(|monitor| monitor.activity()).collect()
    }

    /// Records that the lease has expired, and that other workers may run the current units after `end`.
    pub fn mark_lease_lost(&self, end: Instant) {
        for monitor in self.lock().values().filter_map(Weak::upgrade) {
            monitor.mark_lease_lost(end);
        }
    }

    pub fn copies(&self) -> &Arc<CopyExchange> {
        &self.copies
    }

    /// The replication slots that sources have used, whether or not they created them.
    pub fn used_slots(&self) -> &ResourceLog {
        &self.used_slots
    }

    pub fn resources(&self) -> &Arc<ResourceLog> {
        &self.resources
    }

    pub fn gap_queue(&self) -> &Arc<GapQueue> {
        &self.gap_queue
    }

    /// Start counters for connector instances on this worker.
    pub fn connector_starts(&self) -> &Starts {
        &self.connector_starts
    }

    /// Start counters for tasks on this worker.
    pub fn task_starts(&self) -> &Starts {
        &self.task_starts
    }

    /// Creates and registers the monitor of a starting unit.
    pub(crate) fn begin(&self, unit: &UnitId, requests: Arc<UnitRequests>) -> Arc<UnitMonitor> {
        let starts = match unit {
            UnitId::Connector(_) => &self.connector_starts,
            UnitId::Task(..) => &self.task_starts,
        };
        let monitor = Arc::new(UnitMonitor::new(
            unit,
            Arc::clone(starts),
            Arc::clone(&self.gap_queue),
            requests,
        ));

        let mut units = self.lock();
        units.retain(|_, known| known.strong_count() > 0);
        units.insert(unit.clone(), Arc::downgrade(&monitor));
        monitor
    }

    fn monitors(&self, connector: &ConnectorName) -> Vec<Arc<UnitMonitor>> {
        let units = self.lock();
        let own = units
            .iter()
            .filter(|(unit, _)| unit.connector_name() == connector);
        own.filter_map(|(_, monitor)| monitor.upgrade()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<UnitId, Weak<UnitMonitor>>> {
        self.units.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use towpath_clock::now;
    use towpath_connect::ConnectorError;

    use super::error_log::MAX_MESSAGE_BYTES;
    use super::*;

    fn unit(name: &str, task: u32) -> UnitId {
        UnitId::task(&ConnectorName::new(name).unwrap(), task)
    }

    #[tokio::test(start_paused = true)]
    async fn wait_time_accumulates_until_the_task_progresses_or_is_paused() {
        let monitor = Diagnostics::default().begin(&unit("a", 0), Arc::default());
        let minute = Duration::from_secs(60);
        monitor.set_state(UnitState::Running);
        monitor.set_waiting(&ConnectorError::retriable("down"));
        tokio::time::advance(minute).await;
        // Another failed attempt continues the same wait.
        monitor.set_waiting(&ConnectorError::retriable("still down"));
        assert!(monitor.activity().waited >= minute);
        monitor.set_state(UnitState::Paused);
        assert_eq!(monitor.activity().waited, Duration::ZERO);
        monitor.set_state(UnitState::Running);
        monitor.clear_wait();
        assert_eq!(monitor.activity().waited, Duration::ZERO);
    }

    #[test]
    fn error_history_keeps_the_last_100_errors_but_counts_all() {
        let diagnostics = Diagnostics::default();
        let monitor = diagnostics.begin(&unit("a", 0), Arc::default());
        let _other = diagnostics.begin(&unit("b", 0), Arc::default());

        for n in 0..250 {
            monitor.record_error(RecordError {
                time: now(),
                stage: Stage::ValueConverter,
                class: "c".to_owned(),
                message: format!("{n} {}", "ä".repeat(MAX_MESSAGE_BYTES)),
                outcome: RecordOutcome::Skipped,
                origin: RecordSource::Source {
                    topic: None,
                    partition: None,
                    offset: None,
                },
            });
        }

        let found = diagnostics.for_connector(&ConnectorName::new("a").unwrap());
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].record_error_count, 250);
        assert_eq!(found[0].record_errors.len(), 100);
        assert!(found[0].record_errors[99].message.starts_with("249 "));
        assert!(found[0].record_errors[99].message.len() <= MAX_MESSAGE_BYTES);

        drop(monitor);
        assert!(
            diagnostics
                .for_connector(&ConnectorName::new("a").unwrap())
                .is_empty(),
            "a unit that is gone leaves nothing"
        );
    }
}
