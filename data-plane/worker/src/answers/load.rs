//! Reports the load of this process and its tasks.

use std::collections::HashSet;
use std::time::Duration;

use towpath_connect::metrics::SourceProgress;
use towpath_plugin_host::host_processes;
use towpath_runtime::diagnostics::UnitActivity;
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;

use super::Answering;

/// The positions of the user and system times in `/proc/PID/stat`, counted from the field after the program's name.
const OWN_TIMES: usize = 11;
const EXITED_CHILDREN_TIMES: usize = 13;

impl Answering {
    pub(super) async fn measure(&self, question: v1::MeasureLoad) -> Answer {
        let idle: HashSet<String> = question.idle_sinks.into_iter().collect();
        let units = self.environment.diagnostics.activities().into_iter();
        let sinks = units
            .filter(|unit| {
                unit.unit.task_number().is_none() && idle.contains(unit.unit.connector_name().as_str())
            })
            .filter_map(|unit| unit.spec);
        let group_lags = self.group_lags.get(&self.environment, sinks.collect()).await;

        let activities = self.environment.diagnostics.activities();
        // Only tasks have a load, because connector instances process no records.
        let tasks = activities.iter().filter(|unit| unit.unit.task_number().is_some());
        let copies = self.environment.diagnostics.copies();

        Answer::LoadMeasured(v1::LoadMeasured {
            process: Some(v1::ProcessLoad {
                uptime_ms: millis(self.began.elapsed()),
                memory_bytes: memory_bytes(std::process::id()),
                cpu_ms: cpu_time(std::process::id()).map(millis),
                plugins: plugin_processes(),
                memory_budget_bytes: self.environment.limits.memory.bytes(),
                is_under_memory_pressure: self.environment.limits.memory.is_under_pressure(),
            }),
            tasks: tasks.map(|one| task(one, copies.row_rate(&one.unit))).collect(),
            group_lags,
        })
    }
}

/// Sums the usage of the plugin processes. Returns `None` if none runs.
fn plugin_processes() -> Option<v1::PluginProcessLoad> {
    let mut total = v1::PluginProcessLoad::default();
    for host in host_processes() {
        // A process that has exited stays listed until its plugin is needed again.
        if let Some(bytes) = memory_bytes(host.pid) {
            total.count += 1;
            total.memory_bytes += bytes;
            total.cpu_ms += cpu_time(host.pid).map_or(0, millis);
        }
    }

    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    total.cpu_ms += cpu_time_of(&stat, EXITED_CHILDREN_TIMES).map_or(0, millis);
    (total.count > 0).then_some(total)
}

fn task(activity: &UnitActivity, rows_per_second: Option<f64>) -> v1::MeasuredTask {
    let meter = &activity.meter;
    let time = meter.steps.shares();
    v1::MeasuredTask {
        unit: Some((&activity.unit).into()),
        age_ms: Some(millis(meter.age())),
        load: Some(v1::TaskLoad {
            records_in: meter.read.get(),
            records_out: meter.delivered.get(),
            in_per_second: meter.read_rate(),
            out_per_second: meter.delivery_rate(),
            rows_per_second,
            time: Some(v1::TimeShares {
                read: time.read,
                convert: time.convert,
                transform: time.transform,
                write: time.write,
            }),
            errors: meter.errors.get(),
            // Include batch retries: while its external system is down, a sink retries whole batches, not single
            // records.
            retries: meter.retries.get() + meter.repeats.get(),
            lag: meter.stats().lag,
            // A blocked task's status shows why it is blocked, so do not report it as skipping too.
            is_skipping: activity.is_skipping && activity.waited.is_zero(),
            progress: meter.source_progress().map(progress),
            is_throttled: meter.throttled_by().is_some(),
            buffered_bytes: u64::try_from(meter.buffered_bytes())
                .ok()
                .filter(|bytes| *bytes > 0),
        }),
    }
}

pub(super) fn progress(progress: SourceProgress) -> v1::SourceProgress {
    v1::SourceProgress {
        lag_bytes: progress.lag_bytes,
        retained_bytes: progress.retained_bytes,
        snapshot: progress.snapshot.map(|snapshot| v1::SnapshotProgress {
            tables_done: snapshot.tables_done,
            tables: snapshot.tables,
            rows_done: snapshot.rows_done,
            estimated_rows: snapshot.estimated_rows,
        }),
    }
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the resident memory without mapped files, such as the program itself, which the kernel can reclaim. Returns
/// `None` on systems without `/proc`.
pub(crate) fn memory_bytes(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    memory_bytes_of(&status)
}

fn memory_bytes_of(status: &str) -> Option<u64> {
    let kibibytes = |field: &str| {
        let value = status.lines().find_map(|line| line.strip_prefix(field))?;
        value.split_whitespace().next()?.parse::<u64>().ok()
    };

    let resident = match kibibytes("RssAnon:") {
        Some(anonymous) => anonymous + kibibytes("RssShmem:").unwrap_or(0),
        // Some sandboxes, such as gVisor, report only the total.
        None => kibibytes("VmRSS:")?,
    };
    resident.checked_mul(1_024)
}

/// Returns the CPU time of all threads, including finished ones, or `None` on systems without `/proc`.
pub(super) fn cpu_time(pid: u32) -> Option<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    cpu_time_of(&stat, OWN_TIMES)
}

fn cpu_time_of(stat: &str, position: usize) -> Option<Duration> {
    // Linux reports 100 ticks per second on every supported architecture. Asking rustix for that number would crash
    // the worker under Valgrind, because rustix then reads the vDSO that Valgrind has unmapped.
    const TICK_MS: u64 = 10;

    // The program name, in parentheses, may itself contain spaces and parentheses.
    let (_, fields) = stat.rsplit_once(") ")?;
    let mut fields = fields.split(' ').skip(position);
    let ticks = fields.next()?.parse::<u64>().ok()? + fields.next()?.parse::<u64>().ok()?;
    Some(Duration::from_millis(ticks.checked_mul(TICK_MS)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_sums_user_and_system_time_for_any_process_name() {
        let stat = "17 (a) b) S 1 17 17 0 -1 4194560 900 0 0 0 250 50 7 7 20 0 12 0 100 1 1\n";
        assert_eq!(cpu_time_of(stat, OWN_TIMES), Some(Duration::from_secs(3)));
        assert_eq!(
            cpu_time_of(stat, EXITED_CHILDREN_TIMES),
            Some(Duration::from_millis(140))
        );
        assert_eq!(cpu_time_of("17 (a", OWN_TIMES), None);
    }

    #[test]
    fn memory_excludes_mapped_files() {
        let status =
            "VmRSS:\t  116736 kB\nRssAnon:\t   15000 kB\nRssFile:\t  101376 kB\nRssShmem:\t     360 kB\n";
        assert_eq!(memory_bytes_of(status), Some(15 << 20));
        assert_eq!(memory_bytes_of("VmRSS:\t2048 kB\n"), Some(2 << 20));
        assert_eq!(memory_bytes_of("State:\tZ (zombie)\n"), None);
    }

    #[test]
    fn memory_and_cpu_time_are_read_for_the_current_process() {
        assert!(memory_bytes(std::process::id()).is_some_and(|bytes| bytes > 1_000_000));
        assert!(cpu_time(std::process::id()).is_some());
    }
}
