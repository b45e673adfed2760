//! Log entries on disk.

use super::{Disk, DiskError, Head, encode, key, put_record};
use crate::types::{Entry, LogId, Vote};

const WHAT: &str = "the log";

/// Soft limit on the bytes read for one message to a follower; the last entry may exceed it. Heartbeats queue behind
/// a message, so it should arrive well within the election timeout.
const READ_BYTES: usize = 256 * 1024;

impl Disk {
    /// Appends the entries and syncs them to disk.
    pub(crate) fn append(&self, entries: &[Entry]) -> Result<(), DiskError> {
        let mut batch = sled::Batch::default();
        for entry in entries {
            let record = encode(entry);
            put_record(&mut batch, &key::log(entry.log_id.index), &record);
            self.log_size.append(entry.log_id.index, record.len());
        }
        self.write(batch, WHAT)?;
        self.sync()?;
        match entries.last() {
            Some(last) => self.mark.change(|durable| durable.last = Some(last.log_id.index)),
            None => Ok(()),
        }
    }

    /// Reads the existing entries in `start..end`.
    pub(crate) fn entries(&self, start: u64, end: u64) -> Result<Vec<Entry>, DiskError> {
        self.read_entries(start, end, usize::MAX)
    }

    /// Reads the first entries in `start..end`: at least one, and no more than fit in a message.
    pub(crate) fn limited_entries(&self, start: u64, end: u64) -> Result<Vec<Entry>, DiskError> {
        self.read_entries(start, end, READ_BYTES)
    }

    fn read_entries(&self, start: u64, end: u64, limit: usize) -> Result<Vec<Entry>, DiskError> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut bytes = 0;
        for item in self.db.range(key::logs_from(start)) {
            let (key, first) = item.map_err(|source| self.failed("read", WHAT, source))?;
            let Some((index, true)) = key::log_index(&key) else {
                continue;
            };
            if index >= end || bytes >= limit {
                break;
            }
            let record = self.assembled(&key, &first, WHAT)?;
            let entry: Entry = self.decode(&record, WHAT)?;
            let expected = entries.last().map_or(index, |last| last.log_id.index + 1);
            if index != expected || entry.log_id.index != index {
                return Err(self.hole(expected, index));
            }
            bytes += record.len();
            entries.push(entry);
        }
        Ok(entries)
    }

    pub(crate) fn last_entry(&self) -> Result<Option<Entry>, DiskError> {
        let Some(key) = self.db.scan_prefix(key::all_logs()).keys().next_back() else {
            return Ok(None);
        };
        let key = key.map_err(|source| self.failed("read", WHAT, source))?;
        let Some((last, _)) = key::log_index(&key) else {
            return Ok(None);
        };
        Ok(self.entries(last, last + 1)?.pop())
    }

    /// Removes the entries at and after `from`. The removal becomes durable with the next append; an entry that
    /// reappears after a crash is truncated again.
    pub(crate) fn truncate(&self, from: u64) -> Result<(), DiskError> {
        self.mark
            .change(|durable| durable.last = durable.last.min(from.checked_sub(1)))?;
        self.log_size.truncate(from);
        let mut batch = sled::Batch::default();
        // Use a single batch, because a crash must not leave a gap in the log.
        for key in self.db.range(key::logs_from(from)).keys() {
            batch.remove(key.map_err(|source| self.failed("read", WHAT, source))?);
        }
        self.write(batch, WHAT)
    }

    /// Writes the purge marker before removing entries, so that the removal can be finished after a crash.
    pub(crate) fn purge(&self, upto: &LogId) -> Result<(), DiskError> {
        self.put(Head::Purged, upto)?;
        self.log_size.purge(upto.index);
        self.remove_up_to(upto.index)
    }

    pub(super) fn finish_purge(&self) -> Result<(), DiskError> {
        match self.get::<LogId>(Head::Purged)? {
            Some(purged) => self.remove_up_to(purged.index),
            None => Ok(()),
        }
    }

    fn remove_up_to(&self, last: u64) -> Result<(), DiskError> {
        self.remove_in_steps(self.db.range(key::logs_up_to(last)).keys(), WHAT)
    }

    /// Returns the index and byte length of each stored entry.
    fn log_lengths(&self) -> Result<Vec<(u64, usize)>, DiskError> {
        let mut lengths: Vec<(u64, usize)> = Vec::new();
        for item in self.db.scan_prefix(key::all_logs()) {
            let (key, chunk) = item.map_err(|source| self.failed("read", WHAT, source))?;
            match (key::log_index(&key), lengths.last_mut()) {
                (Some((index, true)), _) => lengths.push((index, chunk.len())),
                (Some((_, false)), Some((_, length))) => *length += chunk.len(),
                (Some((_, false)), None) | (None, _) => {}
            }
        }
        Ok(lengths)
    }

    /// Verifies that the log starts right after the purged part, has no gaps, and includes everything that was once
    /// durable.
    pub(super) fn check(&self) -> Result<(), DiskError> {
        let purged: Option<LogId> = self.get(Head::Purged)?;
        let mut expected = purged.map(|purged| purged.index + 1);
        for (index, length) in self.log_lengths()? {
            if let Some(expected) = expected
                && expected != index
            {
                return Err(self.hole(expected, index));
            }
            expected = Some(index + 1);
            self.log_size.append(index, length);
        }
        let last = expected.map(|next| next - 1).max(self.snapshot_index()?);
        let durable = self.mark.get();
        if last < durable.last {
            let why = format!(
                "it ended with entry {}, now it ends with {}",
                shown(durable.last),
                shown(last)
            );
            return Err(self.damaged(WHAT, why));
        }
        if self.get::<Vote>(Head::Vote)? < durable.vote {
            return Err(self.damaged("the vote", "the stored vote is older than the last one written"));
        }
        Ok(())
    }

    fn hole(&self, expected: u64, found: u64) -> DiskError {
        self.damaged(
            WHAT,
            format!("entry {expected} is missing, entry {found} follows"),
        )
    }
}

fn shown(index: Option<u64>) -> String {
    index.map_or_else(|| "none".to_owned(), |index| index.to_string())
}

#[cfg(test)]
mod tests {
    use openraft::{CommittedLeaderId, EntryPayload};

    use super::*;

    fn entry(index: u64) -> Entry {
        Entry {
            log_id: LogId::new(CommittedLeaderId::new(1, 1), index),
            payload: EntryPayload::Blank,
        }
    }

    #[test]
    fn purge_interrupted_by_a_crash_completes_on_open() {
        let dir = tempfile::TempDir::new().unwrap();
        let disk = Disk::open(dir.path()).unwrap();
        disk.append(&(0..9).map(entry).collect::<Vec<_>>()).unwrap();
        disk.put(Head::Purged, &entry(5).log_id).unwrap();
        // Simulate a crash in the middle of the purge.
        disk.remove_up_to(2).unwrap();
        disk.sync().unwrap();
        drop(disk);
        let disk = Disk::open(dir.path()).unwrap();
        let left: Vec<u64> = disk
            .log_lengths()
            .unwrap()
            .into_iter()
            .map(|(index, _)| index)
            .collect();
        assert_eq!(left, [6, 7, 8]);
        disk.purge(&entry(8).log_id).unwrap();
        assert_eq!(disk.last_entry().unwrap(), None);
    }
}
