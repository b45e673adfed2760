//! Process metrics, under the names that the official Prometheus clients use. They are read from `/proc`, and are
//! absent on systems without it.

use std::fs;

use super::{Kind, Samples, length};

/// The clock tick rate of times in `/proc`, which is the same on all common architectures.
const TICKS_PER_SECOND: f64 = 100.0;
const BYTES_IN_KIB: f64 = 1_024.0;

/// A snapshot of this process's resource usage.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Process {
    /// The total user and system CPU time, in seconds.
    pub cpu_seconds: Option<f64>,
    pub resident_bytes: Option<f64>,
    pub virtual_bytes: Option<f64>,
    pub threads: Option<f64>,
    pub open_files: Option<f64>,
    /// The process start time, in seconds since the epoch.
    pub began_seconds: Option<f64>,
}

impl Process {
    /// Reads the current values from `/proc`.
    pub fn now() -> Self {
        let read = |file: &str| fs::read_to_string(file).unwrap_or_default();
        let mut process = Self::parse(
            &read("/proc/self/stat"),
            &read("/proc/self/status"),
            &read("/proc/stat"),
        );
        // Exclude the descriptor that is used to list the directory.
        process.open_files = fs::read_dir("/proc/self/fd")
            .ok()
            .map(|files| length(files.count().saturating_sub(1)));
        process
    }

    fn parse(stat: &str, status: &str, system: &str) -> Self {
        // The program name may contain any character, so split at the last closing parenthesis.
        let (_, numbers) = stat.rsplit_once(')').unwrap_or_default();
        let numbers: Vec<&str> = numbers.split_whitespace().collect();
        // Field numbers follow proc(5), which counts from 1. The PID and name come before `numbers`.
        let ticks = |place: usize| numbers.get(place - 3)?.parse::<f64>().ok();
        let seconds = |place| Some(ticks(place)? / TICKS_PER_SECOND);
        let bytes = |name| Some(field(status, name)? * BYTES_IN_KIB);
        Self {
            cpu_seconds: seconds(14).zip(seconds(15)).map(|(user, system)| user + system),
            resident_bytes: bytes("VmRSS:"),
            virtual_bytes: bytes("VmSize:"),
            threads: field(status, "Threads:"),
            open_files: None,
            began_seconds: field(system, "btime")
                .zip(seconds(22))
                .map(|(booted, after)| booted + after),
        }
    }

    /// Writes the process metrics to `samples`.
    pub fn write(&self, samples: &mut dyn Samples) {
        let families = [
            (
                "process_cpu_seconds_total",
                self.cpu_seconds,
                "CPU time of this process",
            ),
            (
                "process_resident_memory_bytes",
                self.resident_bytes,
                "Resident memory size in bytes",
            ),
            (
                "process_virtual_memory_bytes",
                self.virtual_bytes,
                "Virtual memory size in bytes",
            ),
            ("process_threads", self.threads, "Threads of this process"),
            ("process_open_fds", self.open_files, "Open files and connections"),
            (
                "process_start_time_seconds",
                self.began_seconds,
                "Process start time in seconds since the epoch",
            ),
        ];

        for (name, value, help) in families {
            let kind = if name.ends_with("_total") {
                Kind::Counter
            } else {
                Kind::Gauge
            };
            samples.family(name, kind, help);
            if let Some(value) = value {
                samples.sample(&[], value);
            }
        }
    }
}

/// Returns the number that follows `name` at the start of a line.
fn field(text: &str, name: &str) -> Option<f64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_stats_are_parsed_for_any_process_name() {
        let stat = "71 (a ) b) S 1 71 71 0 -1 4194560 300 0 0 0 250 50 0 0 20 0 9 0 1000 90000 800 1 1 1";
        let status = "Name:\ta ) b\nVmSize:\t   2048 kB\nVmRSS:\t     100 kB\nThreads:\t9\n";
        let process = Process::parse(stat, status, "cpu 1 2 3\nbtime 1700000000\n");
        assert_eq!(
            process,
            Process {
                cpu_seconds: Some(3.0),
                resident_bytes: Some(102_400.0),
                virtual_bytes: Some(2_097_152.0),
                threads: Some(9.0),
                open_files: None,
                began_seconds: Some(1_700_000_010.0),
            }
        );
        assert_eq!(Process::parse("", "", ""), Process::default());
    }
}
