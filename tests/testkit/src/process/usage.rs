//! The resource usage of a process, read from Linux's `/proc`.

use std::fs::read_to_string;
use std::time::Duration;

use rustix::param::clock_ticks_per_second;

/// One reading. The CPU time is the total since the process started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    pub resident_bytes: u64,
    /// The peak resident memory.
    pub peak_resident_bytes: u64,
    pub threads: u64,
    /// User and system time of all threads.
    pub cpu: Duration,
}

impl Usage {
    /// Reads the usage of the process with this ID.
    ///
    /// # Errors
    /// If the process has exited.
    pub fn of(id: u32) -> Result<Self, &'static str> {
        let status = read_to_string(format!("/proc/{id}/status")).map_err(|_| "it has ended")?;
        let stat = read_to_string(format!("/proc/{id}/stat")).map_err(|_| "it has ended")?;
        Ok(Self {
            resident_bytes: status_field(&status, "VmRSS:")? * 1024,
            peak_resident_bytes: status_field(&status, "VmHWM:")? * 1024,
            threads: status_field(&status, "Threads:")?,
            cpu: cpu_time(&stat)?,
        })
    }

    /// The sum over this process and its running children, such as a worker and its JVM.
    ///
    /// # Errors
    /// When one of them has ended.
    pub fn with_children(id: u32) -> Result<Self, &'static str> {
        let mut sum = Self::of(id)?;
        for child in children_of(id) {
            let child = Self::of(child)?;
            sum.resident_bytes += child.resident_bytes;
            sum.peak_resident_bytes += child.peak_resident_bytes;
            sum.threads += child.threads;
            sum.cpu += child.cpu;
        }
        Ok(sum)
    }
}

/// Returns the IDs of the child processes of `parent`.
pub fn children_of(parent: u32) -> Vec<u32> {
    let is_child = |id: &u32| {
        let status = read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
        status_field(&status, "PPid:") == Ok(parent.into())
    };
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    ids.filter(is_child).collect()
}

/// Reads a field of `/proc/PID/status`. Fails for a zombie process, which has no memory fields.
fn status_field(status: &str, name: &str) -> Result<u64, &'static str> {
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let number = line.and_then(|rest| rest.split_whitespace().next());
    number
        .and_then(|number| number.parse().ok())
        .ok_or("a field of `status` is missing")
}

/// Sums fields 14 and 15 of `stat`. The second field is the program's name in parentheses, and may itself contain
/// spaces and parentheses.
fn cpu_time(stat: &str) -> Result<Duration, &'static str> {
    let (_, after_name) = stat.rsplit_once(')').ok_or("`stat` names no program")?;
    let mut ticks = after_name
        .split_whitespace()
        .skip(11)
        .take(2)
        .map(str::parse::<u64>);
    let (Some(Ok(user)), Some(Ok(system))) = (ticks.next(), ticks.next()) else {
        return Err("`stat` has no processor times");
    };
    Ok(Duration::from_millis(
        (user + system) * 1000 / clock_ticks_per_second(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_parsed_for_a_process_name_with_spaces_and_parentheses() {
        let stat = "7 (a) b (c) S 1 7 7 0 -1 0 0 0 0 0 250 50 9 9 20 0 1 0 100";
        assert_eq!(
            cpu_time(stat).unwrap(),
            Duration::from_millis(300_000 / clock_ticks_per_second())
        );
    }

    #[test]
    fn status_of_a_zombie_process_gives_a_missing_field_error() {
        assert_eq!(
            status_field("State:\tZ (zombie)\nThreads:\t1\n", "VmRSS:"),
            Err("a field of `status` is missing")
        );
    }
}
