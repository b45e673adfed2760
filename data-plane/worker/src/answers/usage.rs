//! Reports what each task has used since the previous request, for placement and autoscaling.
//!
//! Tasks share threads, Kafka clients and JVMs, so the operating system knows only what each process uses. A process's
//! CPU time is divided among its tasks by how long each occupied the worker's runtime.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use towpath_plugin_catalog::InstalledPlugin;
use towpath_plugin_host::host_processes;
use towpath_runtime::diagnostics::UnitActivity;
use towpath_types::{Epoch, UnitId};
use towpath_wire::v1;

use super::load::{cpu_time, memory_bytes};

/// The approximate number of bytes that a consumer with a backlog prefetches.
const MAX_PREFETCH_BYTES: f64 = 32e6;
/// A task counts as blocked once it has waited this long. Shorter waits are ordinary backpressure.
const BLOCKED_AFTER: Duration = Duration::from_secs(3);

/// The totals at the previous request. A std mutex: never held across an await.
#[derive(Debug, Default)]
pub(crate) struct UsageMeter(Mutex<Option<Totals>>);

#[derive(Debug)]
struct Totals {
    at: Instant,
    /// CPU time by process ID.
    cpu: HashMap<u32, Duration>,
    tasks: HashMap<(UnitId, Epoch), Counters>,
}

#[derive(Debug, Clone, Copy)]
struct Counters {
    busy_nanos: u64,
    bytes: u64,
    records: u64,
}

/// A task's usage before the processes' usage is divided among the tasks.
#[derive(Debug)]
struct Task {
    connector: String,
    is_hosted: bool,
    busy_nanos: u64,
    usage: v1::TaskUsage,
}

#[derive(Debug)]
enum Process {
    Worker,
    SharedHost,
    OwnHost { connector: String, memory_bytes: f64 },
}

impl UsageMeter {
    pub(super) fn measure(&self, activities: &[UnitActivity]) -> v1::UsageMeasured {
        let processes = processes();
        let cpu = processes
            .iter()
            .filter_map(|(pid, _)| Some((*pid, cpu_time(*pid)?)));
        let runs = activities
            .iter()
            .filter_map(|activity| Some((run_of(activity)?, counters(activity))));
        let now = Totals {
            at: Instant::now(),
            cpu: cpu.collect(),
            tasks: runs.collect(),
        };

        let mut previous = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut tasks = Vec::new();
        if let Some(before) = previous.as_ref().filter(|before| before.at < now.at) {
            let seconds = (now.at - before.at).as_secs_f64();
            tasks.extend(activities.iter().filter_map(|activity| {
                let run = run_of(activity)?;
                Some(task(
                    activity,
                    *before.tasks.get(&run)?,
                    *now.tasks.get(&run)?,
                    seconds,
                ))
            }));
            let cores = |pid| {
                Some(
                    now.cpu
                        .get(pid)?
                        .checked_sub(*before.cpu.get(pid)?)?
                        .as_secs_f64()
                        / seconds,
                )
            };
            let used = processes
                .iter()
                .map(|(pid, process)| (process, cores(pid).unwrap_or(0.0)));
            divide(&used.collect::<Vec<_>>(), &mut tasks);
        }
        *previous = Some(now);

        v1::UsageMeasured {
            tasks: tasks.into_iter().map(|task| task.usage).collect(),
        }
    }
}

fn processes() -> Vec<(u32, Process)> {
    let hosts = host_processes().into_iter().map(|host| {
        let own = |connector| Process::OwnHost {
            connector,
            memory_bytes: memory_bytes(host.pid).unwrap_or(0) as f64,
        };
        (host.pid, host.connector.map_or(Process::SharedHost, own))
    });
    hosts.chain([(std::process::id(), Process::Worker)]).collect()
}

/// Identifies the run of a task, whose counters begin at zero. Returns `None` for a connector instance.
fn run_of(activity: &UnitActivity) -> Option<(UnitId, Epoch)> {
    activity.unit.task_number()?;
    Some((activity.unit.clone(), activity.spec.as_ref()?.epoch))
}

fn counters(activity: &UnitActivity) -> Counters {
    Counters {
        busy_nanos: activity.meter.busy_nanos.get(),
        bytes: activity.meter.bytes.get(),
        records: activity.meter.read.get(),
    }
}

fn task(activity: &UnitActivity, before: Counters, now: Counters, seconds: f64) -> Task {
    let stats = activity.meter.stats();
    let record_bytes = now.bytes as f64 / now.records.max(1) as f64;
    // A source holds its records until Kafka acknowledges them, and a sink prefetches its backlog.
    let memory_bytes = match stats.lag {
        Some(lag) => (lag as f64 * record_bytes).min(MAX_PREFETCH_BYTES),
        None if stats.partitions > 0 => 0.0,
        None => stats.active_now as f64 * record_bytes,
    };

    Task {
        connector: activity.unit.connector_name().as_str().to_owned(),
        is_hosted: activity.plugin.as_ref().is_some_and(InstalledPlugin::is_hosted),
        busy_nanos: now.busy_nanos.saturating_sub(before.busy_nanos),
        usage: v1::TaskUsage {
            unit: Some((&activity.unit).into()),
            cpu_cores: 0.0,
            bytes_per_second: now.bytes.saturating_sub(before.bytes) as f64 / seconds,
            memory_bytes,
            records_per_second: now.records.saturating_sub(before.records) as f64 / seconds,
            lag: stats.lag,
            partitions: u32::try_from(stats.partitions).unwrap_or(u32::MAX),
            is_blocked: activity.waited >= BLOCKED_AFTER || activity.meter.throttled_by().is_some(),
        },
    }
}

/// Divides the cores of each process among its tasks. The memory of a shared process is not divided, because moving a
/// task would not free it.
fn divide(processes: &[(&Process, f64)], tasks: &mut [Task]) {
    let has_own_host = |task: &Task| {
        let mut hosts = processes.iter();
        hosts.any(
            |(host, _)| matches!(host, Process::OwnHost { connector, .. } if *connector == task.connector),
        )
    };
    let is_in_shared_host = |task: &Task| task.is_hosted && !has_own_host(task);
    // Without a Java task, the shared JVM works for the Java transforms and converters of native tasks.
    let has_hosted_tasks = tasks.iter().any(is_in_shared_host);

    for (process, cores) in processes {
        let runs_there = |task: &&mut Task| match process {
            Process::Worker => true,
            Process::SharedHost => is_in_shared_host(task) || !has_hosted_tasks,
            Process::OwnHost { connector, .. } => *connector == task.connector,
        };
        let users: Vec<&mut Task> = tasks.iter_mut().filter(runs_there).collect();
        let busy = |task: &Task| task.busy_nanos.max(1) as f64;
        let total = users.iter().map(|task| busy(task)).sum::<f64>();
        let count = users.len() as f64;

        for task in users {
            task.usage.cpu_cores += cores * busy(task) / total;
            if let Process::OwnHost { memory_bytes, .. } = process {
                task.usage.memory_bytes += memory_bytes / count;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jvm_resource_usage_is_attributed_only_to_its_own_tasks() {
        let task = |connector: &str, is_hosted, busy_nanos| Task {
            connector: connector.to_owned(),
            is_hosted,
            busy_nanos,
            usage: v1::TaskUsage::default(),
        };
        let mut tasks = [
            task("native", false, 400),
            task("shared", true, 100),
            task("shared", true, 300),
            task("own", true, 200),
        ];
        let own = Process::OwnHost {
            connector: "own".to_owned(),
            memory_bytes: 5e8,
        };

        divide(
            &[
                (&Process::Worker, 10.0),
                (&Process::SharedHost, 40.0),
                (&own, 100.0),
            ],
            &mut tasks,
        );

        assert_eq!(
            tasks.map(|task| (task.usage.cpu_cores, task.usage.memory_bytes)),
            [(4.0, 0.0), (11.0, 0.0), (33.0, 0.0), (102.0, 5e8)]
        );
    }
}
