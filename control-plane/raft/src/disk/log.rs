//! Log entries on disk.

use tokio::sync::watch;

use super::{CHUNKS_AT_ONCE, Disk, DiskError, Head, encode, key, put_record};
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
        for item in self.db.range(key::logs_from(start.max(self.first_index()))) {
            let (key, first) = item.map_err(|source| self.failed("read", WHAT, source))?;
            let Some((index, true)) = key::log_index(&key) else {
                continue;
            };
            if index >= end || bytes >= limit {
                break;
            }
            let record = self.reassemble_record(&key, &first, WHAT)?;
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

    /// Writes the purge marker, which hides the entries up to it. sled recovers writes in order, so the marker needs no
    /// sync: no deletion survives a crash without it.
    pub(crate) fn purge(&self, upto: &LogId) -> Result<(), DiskError> {
        self.put(Head::Purged, upto)?;
        self.log_size.purge(upto.index);
        self.purged.send_replace(Some(upto.index));
        Ok(())
    }

    pub(crate) fn watch_purged(&self) -> watch::Receiver<Option<u64>> {
        self.purged.subscribe()
    }

    /// Deletes one small batch of purged entries. Returns false if none was left.
    pub(crate) fn delete_some_purged(&self) -> Result<bool, DiskError> {
        let keys = self.db.range(key::logs_before(self.first_index())).keys();
        let keys: Vec<_> = keys.take(CHUNKS_AT_ONCE).collect();
        let has_any = !keys.is_empty();
        self.remove_in_steps(keys.into_iter(), WHAT)?;
        Ok(has_any)
    }

    /// The lowest index that is not purged.
    fn first_index(&self) -> u64 {
        self.purged.borrow().map_or(0, |purged| purged + 1)
    }

    /// Returns the index and byte length of each entry that is not purged.
    fn log_lengths(&self) -> Result<Vec<(u64, usize)>, DiskError> {
        let mut lengths: Vec<(u64, usize)> = Vec::new();
        for item in self.db.range(key::logs_from(self.first_index())) {
            let (key, chunk) = item.map_err(|source| self.failed("read", WHAT, source))?;
            match (key::log_index(&key), lengths.last_mut()) {
                (Some((index, true)), _) => lengths.push((index, chunk.len())),
                (Some((_, false)), Some((_, length))) => *length += chunk.len(),
                (Some((_, false)), None) | (None, _) => {}
            }
        }
        Ok(lengths)
    }

    /// Verifies that the snapshot includes the purged part, and that the log starts right after that part, has no gaps,
    /// and includes everything that was once durable.
    pub(super) fn check(&self) -> Result<(), DiskError> {
        let purged = *self.purged.borrow();
        let snapshot = self.snapshot_index()?;
        if purged > snapshot {
            let why = format!(
                "it is purged up to entry {}, but the snapshot ends with {}",
                shown(purged),
                shown(snapshot)
            );
            return Err(self.damaged(WHAT, why));
        }

        let mut expected = purged.map(|purged| purged + 1);
        for (index, length) in self.log_lengths()? {
            if let Some(expected) = expected
                && expected != index
            {
                return Err(self.hole(expected, index));
            }
            expected = Some(index + 1);
            self.log_size.append(index, length);
        }

        let last = expected.map(|next| next - 1).max(snapshot);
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
    use super::*;
    use crate::disk::fixtures::{entry, snapshot};

    fn indexes(disk: &Disk) -> Vec<u64> {
        let entries = disk.entries(0, u64::MAX).unwrap();
        entries.iter().map(|entry| entry.log_id.index).collect()
    }

    #[test]
    fn purge_hides_entries_without_deleting_them() {
        let dir = tempfile::TempDir::new().unwrap();
        let disk = Disk::with_log(dir.path(), 99);
        disk.purge(&entry(97).log_id).unwrap();
        assert_eq!((indexes(&disk), disk.first_stored()), (vec![98, 99], Some(0)));
        assert!(disk.delete_some_purged().unwrap());
        let disk = disk.reopen().unwrap();
        assert_eq!((indexes(&disk), disk.first_stored()), (vec![98, 99], Some(64)));
        disk.purge(&entry(99).log_id).unwrap();
        assert_eq!(disk.last_entry().unwrap(), None);
    }

    #[test]
    fn undeleted_entries_before_an_installed_snapshot_are_no_gap() {
        let dir = tempfile::TempDir::new().unwrap();
        let disk = Disk::with_log(dir.path(), 8);
        disk.write_snapshot(&snapshot(50)).unwrap();
        disk.purge(&entry(50).log_id).unwrap();
        disk.append(&[entry(51)]).unwrap();
        assert_eq!(indexes(&disk.reopen().unwrap()), [51]);
    }

    #[test]
    fn log_that_is_purged_beyond_its_snapshot_is_damaged() {
        let dir = tempfile::TempDir::new().unwrap();
        let disk = Disk::with_log(dir.path(), 8);
        disk.purge(&entry(50).log_id).unwrap();
        let error = disk.reopen().unwrap_err().to_string();
        assert!(error.contains("the snapshot ends with 8"), "{error}");
    }
}
