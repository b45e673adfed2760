//! Follows the workers' logs to track which unit ran on which worker, and when. Times come from this process's clock,
//! because faults shift the workers' clocks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::journal::Journal;
use crate::plan::Machine;

/// One run of a unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnitRun {
    pub unit: String,
    pub epoch: String,
    pub machine: Machine,
    pub from: Duration,
    /// When the run ended. `None` while the unit is running.
    pub to: Option<Duration>,
}

/// A period during which a process was frozen. `to` is `None` if it has not been resumed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frozen {
    pub machine: Machine,
    pub from: Duration,
    pub to: Option<Duration>,
}

/// An event parsed from a log line.
#[derive(Debug, PartialEq, Eq)]
enum LogEvent<'a> {
    Began {
        unit: &'a str,
        epoch: &'a str,
    },
    /// The task or connector has stopped working.
    Ended {
        unit: &'a str,
        epoch: &'a str,
    },
    Panicked,
}

#[derive(Debug)]
struct Tail {
    file: PathBuf,
    read: u64,
    /// A partial line whose end has not been written yet.
    rest: String,
}

#[derive(Debug, Default)]
struct Seen {
    tails: BTreeMap<Machine, Tail>,
    runs: Vec<UnitRun>,
    frozen: Vec<Frozen>,
    panics: Vec<String>,
}

#[derive(Debug)]
pub struct Watch {
    journal: Arc<Journal>,
    /// A std mutex: never held across an await.
    seen: Mutex<Seen>,
}

impl Watch {
    pub fn new(journal: Arc<Journal>) -> Self {
        Self {
            journal,
            seen: Mutex::default(),
        }
    }

    pub fn follow(&self, machine: Machine, file: PathBuf) {
        let tail = Tail {
            file,
            read: 0,
            rest: String::new(),
        };
        self.lock().tails.insert(machine, tail);
    }

    /// Reads the log lines written since the last call.
    pub fn look(&self) {
        let mut seen = self.lock();
        let machines: Vec<Machine> = seen.tails.keys().copied().collect();
        for machine in machines {
            seen.look_at(machine, self.journal.now());
        }
    }

    /// Records that the process has exited, which ends all of its units.
    pub fn ended(&self, machine: Machine) {
        let now = self.journal.now();
        let mut seen = self.lock();
        seen.look_at(machine, now);
        for run in &mut seen.runs {
            if run.machine == machine && run.to.is_none() {
                run.to = Some(now);
            }
        }
    }

    pub fn frozen(&self, machine: Machine) {
        let from = self.journal.now();
        let to = None;
        self.lock().frozen.push(Frozen { machine, from, to });
    }

    pub fn thawed(&self, machine: Machine) {
        let now = self.journal.now();
        let mut seen = self.lock();
        let mut open = seen.frozen.iter_mut().rev();
        if let Some(frozen) = open.find(|frozen| frozen.machine == machine && frozen.to.is_none()) {
            frozen.to = Some(now);
        }
    }

    pub fn runs(&self) -> Vec<UnitRun> {
        self.lock().runs.clone()
    }

    pub(crate) fn frozen_times(&self) -> Vec<Frozen> {
        self.lock().frozen.clone()
    }

    /// The log lines that report a panic.
    pub fn panics(&self) -> Vec<String> {
        self.lock().panics.clone()
    }

    /// The units that are running now, with their workers.
    pub fn running(&self) -> BTreeSet<(String, Machine)> {
        let seen = self.lock();
        let running = seen.runs.iter().filter(|run| run.to.is_none());
        running.map(|run| (run.unit.clone(), run.machine)).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Seen {
    fn look_at(&mut self, machine: Machine, now: Duration) {
        let Some(tail) = self.tails.get_mut(&machine) else {
            return;
        };
        for line in tail.new_lines() {
            self.handle_line(machine, &line, now);
        }
    }

    fn handle_line(&mut self, machine: Machine, line: &str, now: Duration) {
        match LogEvent::in_line(line) {
            // A task that restarts itself logs its start again.
            Some(LogEvent::Began { unit, epoch }) if self.open(machine, unit, epoch).is_none() => {
                self.runs.push(UnitRun {
                    unit: unit.to_owned(),
                    epoch: epoch.to_owned(),
                    machine,
                    from: now,
                    to: None,
                });
            }
            Some(LogEvent::Began { .. }) => {}
            Some(LogEvent::Ended { unit, epoch }) => {
                if let Some(run) = self.open(machine, unit, epoch) {
                    run.to = Some(now);
                }
            }
            Some(LogEvent::Panicked) => self.panics.push(format!("{machine}: {line}")),
            None => {}
        }
    }

    fn open(&mut self, machine: Machine, unit: &str, epoch: &str) -> Option<&mut UnitRun> {
        self.runs
            .iter_mut()
            .find(|run| run.machine == machine && run.to.is_none() && run.unit == unit && run.epoch == epoch)
    }
}

impl Tail {
    /// Returns the new complete lines, or none if the file cannot be read. The file exists only once the first line is
    /// written.
    fn new_lines(&mut self) -> Vec<String> {
        let mut new = Vec::new();
        let read = File::open(&self.file).and_then(|mut file| {
            file.seek(SeekFrom::Start(self.read))?;
            file.read_to_end(&mut new)
        });
        self.read += u64::try_from(read.unwrap_or(0)).unwrap_or(0);
        self.rest.push_str(&String::from_utf8_lossy(&new));
        let Some(end) = self.rest.rfind('\n') else {
            return Vec::new();
        };
        let rest = self.rest.split_off(end + 1);
        let whole = std::mem::replace(&mut self.rest, rest);
        whole.lines().map(str::to_owned).collect()
    }
}

impl<'a> LogEvent<'a> {
    fn in_line(line: &'a str) -> Option<Self> {
        if line.contains("panicked") {
            return Some(Self::Panicked);
        }
        let began = line.ends_with(": task started") || line.ends_with(": connector started");
        let ended = line.contains(": task ended") || line.contains(": unit ended");
        if !began && !ended {
            return None;
        }

        let unit = field(line, "unit=")?;
        let epoch = field(line, "epoch=")?;
        Some(if began {
            Self::Began { unit, epoch }
        } else {
            Self::Ended { unit, epoch }
        })
    }
}

/// Extracts a field from `unit{unit=a-0 epoch=3}: …` or `… unit=a-0 epoch=3`.
fn field<'a>(line: &'a str, key: &str) -> Option<&'a str> {
    let (_, rest) = line.split_once(key)?;
    rest.split([' ', '}']).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEGAN: &str = "2026-01-01T00:00:00Z  INFO unit{unit=a-0 epoch=3}: towpath_runtime::unit::source_task: task started\n";
    const ENDED: &str = "2026-01-01T00:00:01Z  INFO towpath_worker::reconcile: unit ended unit=a-0 epoch=3\n";

    fn watching(folder: &tempfile::TempDir) -> (Watch, PathBuf) {
        let journal = Arc::new(Journal::create(&folder.path().join("events")).unwrap());
        let watch = Watch::new(journal);
        let log = folder.path().join("log");
        watch.follow(Machine::Worker(0), log.clone());
        (watch, log)
    }

    #[test]
    fn task_counts_as_running_between_its_start_and_end_log_lines() {
        let folder = tempfile::tempdir().unwrap();
        let (watch, log) = watching(&folder);
        let (first, last) = BEGAN.split_at(30);
        std::fs::write(&log, first).unwrap();
        watch.look();
        assert!(watch.running().is_empty(), "half a line says nothing");
        std::fs::write(&log, format!("{first}{last}")).unwrap();
        watch.look();
        assert_eq!(
            watch.running(),
            BTreeSet::from([("a-0".to_owned(), Machine::Worker(0))])
        );
        std::fs::write(&log, format!("{BEGAN}{ENDED}")).unwrap();
        watch.look();
        assert!(watch.running().is_empty());
        assert_eq!(watch.runs().len(), 1);
    }

    #[test]
    fn process_exit_ends_its_task_runs() {
        let folder = tempfile::tempdir().unwrap();
        let (watch, log) = watching(&folder);
        std::fs::write(&log, BEGAN).unwrap();
        watch.ended(Machine::Worker(0));
        assert!(watch.running().is_empty());
        assert!(watch.runs()[0].to.is_some());
    }

    #[test]
    fn panic_in_a_log_is_recorded() {
        let folder = tempfile::tempdir().unwrap();
        let (watch, log) = watching(&folder);
        std::fs::write(&log, "thread 'x' panicked at y\n").unwrap();
        watch.look();
        assert_eq!(watch.panics(), ["worker-1: thread 'x' panicked at y"]);
    }
}
