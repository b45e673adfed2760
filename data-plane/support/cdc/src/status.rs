//! What a pipeline's status needs from its source: the tables, their reads, and the lag.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use towpath_connect::metrics::{CaptureStatus, CapturedTable};

/// How late a keepalive may be.
const KEEPALIVE_MARGIN: Duration = Duration::from_secs(2);

/// The state of the requested and automatic reads.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// Whether a read is pending, or a signal has not been executed yet.
    pub(crate) is_pending: bool,
    /// The rows read so far of each table that is queued.
    pub(crate) rows: BTreeMap<String, u64>,
    /// The reason for each withheld table.
    pub(crate) withheld: BTreeMap<String, String>,
}

/// A source's status. A table's read counts as ended only when the poll ends, because the position of its last row is
/// unknown until then.
#[derive(Debug, Default)]
pub(crate) struct Status {
    /// `None` unless `auto.backfill` has listed the tables.
    pub(crate) captured: Option<BTreeSet<String>>,
    position: u64,
    /// The reads after the current poll, and whether the task is then past its snapshot and first check.
    next: Option<(Arc<Reads>, bool)>,
    reads: Arc<Reads>,
    /// The position after the snapshot and the first check.
    settled_at: Option<u64>,
    loaded_at: Option<u64>,
    /// The position after each table's last read.
    ended: BTreeMap<String, u64>,
    /// The task has read all changes before this time, in milliseconds since the epoch.
    read_until_ms: Option<i64>,
    log_events: u64,
    is_log_idle: bool,
    /// How long the server has sent nothing. Zero unless its keepalive is overdue.
    silence_ms: i64,
}

impl Status {
    /// Records progress in the log. `events` is the total number of events that have been read from it.
    pub(crate) fn note_log(&mut self, events: u64, commit_ms: i64) {
        self.is_log_idle = std::mem::replace(&mut self.log_events, events) == events;
        if !self.is_log_idle && commit_ms > 0 {
            self.read_until_ms = Some(commit_ms.min(towpath_clock::now_ms()));
        }
    }

    pub(crate) fn note_silence(&mut self, silence: Duration, keepalive: Duration) {
        self.silence_ms = if silence.saturating_sub(keepalive) > KEEPALIVE_MARGIN {
            i64::try_from(silence.as_millis()).unwrap_or(i64::MAX)
        } else {
            0
        };
    }

    /// Notes that the task is streaming, and knows of no backlog.
    pub(crate) fn note_streaming(&mut self) {
        if self.is_log_idle {
            self.read_until_ms = Some(towpath_clock::now_ms() - self.silence_ms);
        }
    }

    pub(crate) fn note_reads(&mut self, reads: Arc<Reads>, is_settled: bool) {
        self.next = Some((reads, is_settled));
    }

    pub(crate) fn end_poll(&mut self, records: u64) {
        self.position += records;
        let Some((reads, is_settled)) = self.next.take() else {
            return;
        };
        let position = self.position;
        if !Arc::ptr_eq(&reads, &self.reads) {
            let earlier = self.reads.rows.keys();
            let ended = earlier.filter(|name| !reads.rows.contains_key(*name));
            self.ended.extend(ended.map(|name| (name.clone(), position)));
        }
        self.settled_at = is_settled.then(|| self.settled_at.unwrap_or(position));
        self.loaded_at = (is_settled && !reads.is_pending).then(|| self.loaded_at.unwrap_or(position));
        self.reads = reads;
    }

    pub(crate) fn summary(&self) -> CaptureStatus {
        let age = |time| u64::try_from(towpath_clock::now_ms().saturating_sub(time)).unwrap_or(0);
        CaptureStatus {
            lag: self.read_until_ms.map(age).map(Duration::from_millis),
            loaded_at: self.loaded_at,
            has_withheld: !self.reads.withheld.is_empty(),
            has_all_tables: self.captured.is_some(),
        }
    }

    /// Returns the status of each table. `snapshot` has the rows that the latest snapshot has read.
    pub(crate) fn tables(&self, snapshot: &BTreeMap<String, u64>) -> Vec<CapturedTable> {
        let Reads { rows, withheld, .. } = &*self.reads;
        let mut names: BTreeSet<_> = rows.keys().chain(withheld.keys()).collect();
        match &self.captured {
            Some(captured) => names.extend(captured),
            None => names.extend(snapshot.keys().chain(self.ended.keys())),
        }

        let table = |name: &String| {
            let queued = rows.get(name);
            let ended = self.ended.get(name).copied();
            let in_snapshot = snapshot.get(name).filter(|_| ended.is_none());
            let settled_at = self.settled_at.filter(|_| queued.is_none());
            CapturedTable {
                name: name.clone(),
                rows: queued.or(in_snapshot).copied().unwrap_or(0),
                loaded_at: settled_at.map(|position| position.max(ended.unwrap_or(0))),
                withheld: withheld.get(name).cloned(),
            }
        };
        names.into_iter().map(table).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::Requests;

    #[test]
    fn silence_counts_as_lag_only_while_a_keepalive_is_overdue() {
        let hour = Duration::from_secs(3600);
        let mut status = Status::default();
        for (silent_hours, lag_hours) in [(1, 0), (2, 2), (0, 0)] {
            status.note_silence(hour * silent_hours, hour);
            status.note_log(0, 0);
            status.note_streaming();
            assert_eq!(
                status.summary().lag.unwrap().as_secs() / hour.as_secs(),
                lag_hours
            );
        }
    }

    #[test]
    fn read_ends_at_the_position_after_its_last_poll() {
        let mut status = Status::default();
        let mut requests = Requests::default();
        status.captured = Some(["a.t", "a.u"].map(str::to_owned).into());
        let mut poll = |requests: &Requests, is_settled| {
            let before = status.summary().loaded_at;
            status.note_reads(Arc::clone(&requests.reads), is_settled);
            assert_eq!(status.summary().loaded_at, before);
            status.end_poll(10);
            let tables = status.tables(&BTreeMap::new());
            [
                status.summary().loaded_at,
                tables[0].loaded_at,
                tables[1].loaded_at,
            ]
        };

        assert_eq!(poll(&requests, false), [None; 3]);
        assert_eq!(poll(&requests, true), [Some(20); 3]);
        assert_eq!(poll(&requests, true), [Some(20); 3]);
        requests.schedule_reload("a.t", "test");
        assert_eq!(poll(&requests, true), [None, None, Some(20)]);
        requests.forget("a.t");
        assert_eq!(poll(&requests, true), [Some(50), Some(50), Some(20)]);
    }
}
