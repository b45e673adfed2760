//! Helpers for the unit tests that need a [`Disk`].

use std::path::Path;

use openraft::{CommittedLeaderId, EntryPayload};
use towpath_state::ClusterState;

use super::{Disk, DiskError, StoredSnapshot, key};
use crate::types::{Entry, LogId, SnapshotMeta};

pub(crate) fn entry(index: u64) -> Entry {
    Entry {
        log_id: LogId::new(CommittedLeaderId::new(1, 1), index),
        payload: EntryPayload::Blank,
    }
}

pub(crate) fn snapshot(last: u64) -> StoredSnapshot {
    StoredSnapshot {
        meta: SnapshotMeta {
            last_log_id: Some(entry(last).log_id),
            ..SnapshotMeta::default()
        },
        bytes: ClusterState::new().encode(),
    }
}

impl Disk {
    /// Creates a log with the entries `0..=last`, and a snapshot that includes them.
    pub(crate) fn with_log(dir: &Path, last: u64) -> Self {
        let disk = Self::open(dir).unwrap();
        disk.append(&(0..=last).map(entry).collect::<Vec<_>>()).unwrap();
        disk.write_snapshot(&snapshot(last)).unwrap();
        disk
    }

    pub(crate) fn reopen(self) -> Result<Self, DiskError> {
        let file = self.file_name.clone();
        drop(self);
        // Wait for the file lock, because sled's threads keep it for a moment.
        let lock = std::fs::File::open(&file).unwrap();
        lock.lock().and_then(|()| lock.unlock()).unwrap();
        Self::open(file.parent().unwrap())
    }

    /// The first entry in the database, purged or not.
    pub(crate) fn first_stored(&self) -> Option<u64> {
        let key = self.db.scan_prefix(key::all_logs()).keys().next()?.unwrap();
        Some(key::log_index(&key)?.0)
    }
}
