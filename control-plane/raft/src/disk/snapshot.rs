//! The current snapshot on disk. A new snapshot is written next to the old one and becomes current in a single write.

use std::sync::PoisonError;

use serde::{Deserialize, Serialize};

use super::{CHUNKS_AT_ONCE, Disk, DiskError, Head, chunks, key};
use crate::types::SnapshotMeta;

const WHAT: &str = "the snapshot";

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Current {
    number: u64,
    meta: SnapshotMeta,
}

#[derive(Debug)]
pub(crate) struct StoredSnapshot {
    pub(crate) meta: SnapshotMeta,
    pub(crate) bytes: Vec<u8>,
}

impl Disk {
    /// Stores the snapshot and syncs it to disk. Ignores a snapshot that is older than the current one.
    pub(crate) fn write_snapshot(&self, snapshot: &StoredSnapshot) -> Result<(), DiskError> {
        let _writer = self
            .snapshot_writer
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let current: Option<Current> = self.get(Head::Snapshot)?;
        if current
            .as_ref()
            .is_some_and(|current| current.meta.last_log_id > snapshot.meta.last_log_id)
        {
            return Ok(());
        }
        // Remove any unfinished snapshot that a crash has left behind.
        self.remove_all_but(current.as_ref().map(|current| current.number))?;
        let number = current.map_or(0, |current| current.number + 1);
        self.write_in_steps(&key::snapshot(number), &snapshot.bytes)?;
        let meta = snapshot.meta.clone();
        self.put(Head::Snapshot, &Current { number, meta })?;
        self.sync()?;
        self.log_size.set_snapshot(snapshot.bytes.len());
        self.remove_all_but(Some(number))
    }

    /// Writes and syncs in small batches, because each concurrent log sync also has to flush any unsynced snapshot
    /// data.
    fn write_in_steps(&self, key: &[u8], bytes: &[u8]) -> Result<(), DiskError> {
        let mut chunks = chunks(key, bytes).peekable();
        while chunks.peek().is_some() {
            let mut batch = sled::Batch::default();
            for (key, chunk) in chunks.by_ref().take(CHUNKS_AT_ONCE) {
                batch.insert(key, chunk);
            }
            self.write(batch, WHAT)?;
            self.sync()?;
        }
        Ok(())
    }

    fn remove_all_but(&self, number: Option<u64>) -> Result<(), DiskError> {
        let kept = number.map(key::snapshot);
        let is_kept = |key: &sled::IVec| kept.as_ref().is_some_and(|kept| key.starts_with(kept));
        let keys = self.db.scan_prefix(key::all_snapshots()).keys();
        self.remove_in_steps(keys.filter(|key| !key.as_ref().is_ok_and(is_kept)), WHAT)
    }

    /// The index of the last entry that the current snapshot includes.
    pub(super) fn snapshot_index(&self) -> Result<Option<u64>, DiskError> {
        let current: Option<Current> = self.get(Head::Snapshot)?;
        Ok(current
            .and_then(|current| current.meta.last_log_id)
            .map(|log_id| log_id.index))
    }

    pub(crate) fn read_snapshot(&self) -> Result<Option<StoredSnapshot>, DiskError> {
        let _writer = self
            .snapshot_writer
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let Some(current): Option<Current> = self.get(Head::Snapshot)? else {
            return Ok(None);
        };
        let key = key::snapshot(current.number);
        let first = self
            .db
            .get(&key)
            .map_err(|source| self.failed("read", WHAT, source))?;
        let missing = || self.damaged(WHAT, "it is missing");
        let bytes = self.reassemble_record(&key, &first.ok_or_else(missing)?, WHAT)?;
        self.log_size.set_snapshot(bytes.len());
        Ok(Some(StoredSnapshot {
            meta: current.meta,
            bytes,
        }))
    }
}
