//! A bounded in-memory buffer of the recent log lines of each unit (connector instance or task), for `kcctl logs`. The
//! oldest lines are evicted first. Lines outlive their unit, so that users can see why it left the worker.

mod layer;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use towpath_types::{ConnectorName, TaskNumber, UnitId};
use towpath_wire::parts::PART_BYTES;
use towpath_wire::v1;

pub use layer::log_lines;

/// The maximum number of lines per connector instance or task.
const MAX_UNIT_LINES: usize = 500;
/// The maximum bytes per connector instance or task, so that a noisy one cannot evict the others' lines.
const MAX_UNIT_BYTES: usize = 64 * 1024;
/// The maximum size of the whole buffer. For comparison, an idle worker uses 50 MB.
const MAX_BYTES: usize = 4 * 1024 * 1024;
/// The maximum text size of one line. The end is truncated, because the error is usually at the start.
const MAX_LINE_BYTES: usize = 4 * 1024;
/// The memory overhead of a line, in addition to its text.
const LINE_FRAME_BYTES: usize = 200;
/// Lines that arrive within this interval are returned in one response.
const GATHER: Duration = Duration::from_millis(50);

/// How long a stopping worker waits for clients that follow its log.
const FOLLOWER_TIMEOUT: Duration = Duration::from_millis(500);

/// The log buffer. It is global because a process has only one log.
static KEPT: OnceLock<Arc<LogLines>> = OnceLock::new();

/// Returns the process's log buffer, or `None` if the [`log_lines`] layer is not installed.
pub(crate) fn kept() -> Option<&'static Arc<LogLines>> {
    KEPT.get()
}

#[derive(Debug)]
pub(crate) struct LogLines {
    /// A random id that is unique to this process.
    id: String,
    /// The buffered lines. A std mutex: never held across an await, and nothing may be logged while it is held.
    kept: Mutex<Kept>,
    added: Notify,
    /// The number of readers that have read everything and are waiting for more.
    waiting: AtomicUsize,
}

#[derive(Debug, Default)]
struct Kept {
    /// The sequence number of the newest line.
    last: u64,
    bytes: usize,
    lines: BTreeMap<u64, (UnitId, Line)>,
    units: BTreeMap<UnitId, UnitLines>,
    /// The highest sequence number evicted from any unit that has since been removed from `units`.
    dropped: u64,
}

#[derive(Debug, Default)]
struct UnitLines {
    /// The sequence numbers of the unit's lines, in ascending order.
    sequences: VecDeque<u64>,
    bytes: usize,
    /// The sequence number of the newest evicted line.
    dropped: u64,
    /// The timestamp of the newest evicted line.
    dropped_ms: Option<i64>,
}

#[derive(Debug)]
struct Line {
    /// When the line was logged, in milliseconds since the Unix epoch.
    time_ms: i64,
    level: &'static str,
    target: Cow<'static, str>,
    message: String,
    fields: Vec<(&'static str, String)>,
}

/// Selects the lines to read.
#[derive(Debug)]
pub(crate) struct Wanted {
    pub(crate) connector: ConnectorName,
    /// The task whose lines to read. `None` selects the connector instance and all its tasks.
    pub(crate) task: Option<TaskNumber>,
    pub(crate) begin: Begin,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Begin {
    /// Start after the line with this sequence number.
    After(u64),
    Newest {
        /// The earliest time to include, in milliseconds since the Unix epoch.
        since_ms: i64,
        tail: usize,
    },
}

impl LogLines {
    fn new() -> Self {
        Self {
            id: format!("{:016x}", rand::random::<u64>()),
            kept: Mutex::default(),
            added: Notify::new(),
            waiting: AtomicUsize::new(0),
        }
    }

    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    fn add(&self, unit: UnitId, line: Line) {
        self.lock().add(unit, line);
        self.added.notify_waiters();
    }

    /// Returns the matching lines. If there are none, waits up to `wait` for some.
    pub(crate) async fn read(&self, wanted: &Wanted, wait: Duration) -> v1::LogRead {
        let end = Instant::now() + wait;
        loop {
            // Create the `Notified` future before reading, so that a line added in between is not missed.
            let added = self.added.notified();
            let read = self.look(wanted);
            let waited = Instant::now() >= end;
            if !read.lines.is_empty() || read.has_gap || waited {
                return read;
            }
            self.waiting.fetch_add(1, Ordering::Relaxed);
            let is_added = tokio::time::timeout_at(end, added).await.is_ok();
            self.waiting.fetch_sub(1, Ordering::Relaxed);
            if is_added {
                tokio::time::sleep(GATHER).await;
            }
        }
    }

    /// Returns the number of readers that are waiting for new lines.
    pub(crate) fn followers(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Waits briefly for `followers` readers to fetch the last lines, which are lost when the process exits.
    pub(crate) async fn wait_for_followers(&self, followers: usize) {
        if followers == 0 {
            return;
        }
        let read = async {
            loop {
                tokio::time::sleep(GATHER).await;
                if self.followers() >= followers {
                    return;
                }
            }
        };
        let _in_time = tokio::time::timeout(FOLLOWER_TIMEOUT, read).await.is_ok();
    }

    fn look(&self, wanted: &Wanted) -> v1::LogRead {
        v1::LogRead {
            log: self.id.clone(),
            ..self.lock().read(wanted)
        }
    }

    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Kept {
    fn add(&mut self, unit: UnitId, line: Line) {
        self.last += 1;
        let bytes = line.bytes();
        self.bytes += bytes;
        let of_unit = self.units.entry(unit.clone()).or_default();
        of_unit.sequences.push_back(self.last);
        of_unit.bytes += bytes;
        self.lines.insert(self.last, (unit.clone(), line));
        while let Some(oldest) = self.excess_of(&unit) {
            self.drop_line(oldest);
        }
        while self.bytes > MAX_BYTES
            && let Some((&oldest, _)) = self.lines.first_key_value()
        {
            self.drop_line(oldest);
        }
    }

    /// Returns the sequence number of the unit's oldest line, if the unit exceeds its line or byte limit.
    fn excess_of(&self, unit: &UnitId) -> Option<u64> {
        let of_unit = self.units.get(unit)?;
        let is_full = of_unit.sequences.len() > MAX_UNIT_LINES || of_unit.bytes > MAX_UNIT_BYTES;
        of_unit.sequences.front().copied().filter(|_| is_full)
    }

    /// Evicts a line, which must be the oldest of its unit.
    fn drop_line(&mut self, sequence: u64) {
        let Some((unit, line)) = self.lines.remove(&sequence) else {
            return;
        };
        let bytes = line.bytes();
        self.bytes -= bytes;
        let Some(of_unit) = self.units.get_mut(&unit) else {
            return;
        };
        of_unit.sequences.pop_front();
        of_unit.bytes -= bytes;
        of_unit.dropped = sequence;
        of_unit.dropped_ms = Some(line.time_ms);
        if of_unit.sequences.is_empty() {
            self.units.remove(&unit);
            self.dropped = self.dropped.max(sequence);
        }
    }

    fn read(&self, wanted: &Wanted) -> v1::LogRead {
        let mut chosen = self.matching_lines(wanted);
        let has_gap = match wanted.begin {
            Begin::After(after) => {
                self.dropped > after || self.units_of(wanted).any(|unit| unit.dropped > after)
            }
            Begin::Newest { since_ms, tail } => {
                chosen.retain(|(_, line)| line.time_ms >= since_ms);
                chosen.drain(..chosen.len().saturating_sub(tail));
                // Evicted lines are a gap only if fewer than `tail` lines were found.
                let has_lost = |unit: &UnitLines| unit.dropped_ms.is_some_and(|time| time >= since_ms);
                chosen.len() < tail && self.units_of(wanted).any(has_lost)
            }
        };

        let count = chosen.len();
        let mut bytes = 0;
        let part = chosen.into_iter().take_while(|(_, line)| {
            // Always include the first line, however large.
            let fits = bytes == 0 || bytes + line.bytes() <= PART_BYTES;
            bytes += line.bytes();
            fits
        });
        let lines: Vec<_> = part.filter_map(|(sequence, _)| self.message(sequence)).collect();

        let more = lines.len() < count;
        let last = lines.last().map(|line| line.sequence).filter(|_| more);
        v1::LogRead {
            log: String::new(),
            read_to: last.unwrap_or(self.last),
            lines,
            more,
            has_gap,
        }
    }

    /// Returns the matching lines in sequence order.
    fn matching_lines(&self, wanted: &Wanted) -> Vec<(u64, &Line)> {
        let after = match wanted.begin {
            Begin::After(after) => after,
            Begin::Newest { .. } => 0,
        };
        let newer = |unit: &UnitLines| {
            let first = unit.sequences.partition_point(|sequence| *sequence <= after);
            unit.sequences.range(first..).copied().collect::<Vec<_>>()
        };
        let mut sequences: Vec<u64> = self.units_of(wanted).flat_map(newer).collect();
        sequences.sort_unstable();
        let line = |sequence: u64| Some((sequence, &self.lines.get(&sequence)?.1));
        sequences.into_iter().filter_map(line).collect()
    }

    fn units_of<'a>(&'a self, wanted: &'a Wanted) -> impl Iterator<Item = &'a UnitLines> {
        let first = UnitId::Connector(wanted.connector.clone());
        self.units
            .range(first..)
            .take_while(|(unit, _)| *unit.connector_name() == wanted.connector)
            .filter(|(unit, _)| wanted.task.is_none() || unit.task_number() == wanted.task)
            .map(|(_, lines)| lines)
    }

    fn message(&self, sequence: u64) -> Option<v1::LogLine> {
        let (unit, line) = self.lines.get(&sequence)?;
        let field = |(name, value): &(&str, String)| v1::LogField {
            name: (*name).to_owned(),
            value: value.clone(),
        };
        Some(v1::LogLine {
            sequence,
            time_ms: line.time_ms,
            task: unit.task_number().map(TaskNumber::get),
            level: line.level.to_owned(),
            target: line.target.clone().into_owned(),
            message: line.message.clone(),
            fields: line.fields.iter().map(field).collect(),
            worker: String::new(),
        })
    }
}

impl Line {
    fn bytes(&self) -> usize {
        let fields = self.fields.iter().map(|(_, value)| value.len());
        LINE_FRAME_BYTES + self.message.len() + fields.sum::<usize>()
    }
}
