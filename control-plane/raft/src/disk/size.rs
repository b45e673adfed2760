//! Tracks the byte size of the log, per entry.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

#[derive(Debug, Default)]
pub(crate) struct LogSize {
    /// A std mutex: held only briefly.
    entries: Mutex<Entries>,
    snapshot: AtomicU64,
}

#[derive(Debug, Default)]
struct Entries {
    /// The log index of the first element of `ends`.
    first: u64,
    /// Cumulative bytes written up to and including each entry.
    ends: VecDeque<u64>,
    /// Cumulative bytes written before the first entry.
    before: u64,
}

impl Entries {
    fn total(&self) -> u64 {
        self.ends.back().copied().unwrap_or(self.before)
    }

    fn position(&self, index: u64) -> usize {
        usize::try_from(index.saturating_sub(self.first)).unwrap_or(usize::MAX)
    }
}

impl LogSize {
    pub(super) fn append(&self, index: u64, bytes: usize) {
        let mut entries = self.lock();
        if entries.ends.is_empty() {
            entries.first = index;
        }
        let end = entries.total() + bytes as u64;
        entries.ends.push_back(end);
    }

    pub(super) fn truncate(&self, from: u64) {
        let mut entries = self.lock();
        let kept = entries.position(from);
        entries.ends.truncate(kept);
    }

    pub(super) fn purge(&self, upto: u64) {
        let mut entries = self.lock();
        while entries.first <= upto
            && let Some(end) = entries.ends.pop_front()
        {
            entries.before = end;
            entries.first += 1;
        }
    }

    pub(super) fn set_snapshot(&self, bytes: usize) {
        self.snapshot.store(bytes as u64, Ordering::Relaxed);
    }

    /// The size of the last snapshot in bytes.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.snapshot.load(Ordering::Relaxed)
    }

    /// The total bytes of the entries after `index`.
    pub(crate) fn after(&self, index: Option<u64>) -> u64 {
        let entries = self.lock();
        let Some(index) = index.filter(|index| *index >= entries.first) else {
            return entries.total() - entries.before;
        };
        let end = entries.ends.get(entries.position(index)).copied();
        entries.total() - end.unwrap_or_else(|| entries.total())
    }

    /// Returns the last entry that is followed by at least `bytes` bytes of log.
    pub(crate) fn last_beyond(&self, bytes: u64) -> Option<u64> {
        let entries = self.lock();
        let count = entries.ends.partition_point(|end| entries.total() - end >= bytes);
        count
            .checked_sub(1)
            .map(|position| entries.first + position as u64)
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_size_counts_the_bytes_after_a_given_index() {
        let size = LogSize::default();
        assert_eq!((size.after(None), size.last_beyond(0)), (0, None));
        for index in 5..10 {
            size.append(index, 10);
        }
        assert_eq!((size.after(None), size.after(Some(4))), (50, 50));
        assert_eq!(
            (size.after(Some(5)), size.after(Some(9)), size.after(Some(20))),
            (40, 0, 0)
        );
        assert_eq!((size.last_beyond(20), size.last_beyond(21)), (Some(7), Some(6)));
        assert_eq!(size.last_beyond(50), None);
        size.purge(6);
        assert_eq!(
            (size.after(None), size.after(Some(7)), size.last_beyond(20)),
            (30, 20, Some(7))
        );
        size.truncate(8);
        size.append(8, 1);
        assert_eq!((size.after(None), size.after(Some(7))), (11, 1));
        size.purge(8);
        size.append(30, 7);
        assert_eq!(
            (size.after(None), size.after(Some(29)), size.after(Some(30))),
            (7, 7, 0)
        );
    }
}
