//! A node's sled database: keys, records and durability. All functions block, so async callers use [`Disk::run`].
//!
//! Records are split into chunks, because sled stores a page larger than a quarter of a segment in a separate file,
//! which it never syncs.

mod error;
#[cfg(test)]
pub(crate) mod fixtures;
mod key;
mod leftovers;
mod log;
mod mark;
mod size;
mod snapshot;

use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

use crate::types::{LogId, Vote};

pub use self::error::DiskError;
pub(crate) use self::key::Head;
use self::mark::Mark;
pub(crate) use self::size::LogSize;
pub(crate) use self::snapshot::StoredSnapshot;

/// The name that sled gives its data file.
const DATA_FILE: &str = "db";

/// sled's segment size. At this size, pages of up to 512 KiB stay in sled's log instead of separate, unsynced files.
const SEGMENT_BYTES: usize = 2 * 1024 * 1024;

/// The size of a record chunk. A sled leaf page holds about 16 items before it splits, so pages stay well below 512
/// KiB.
const CHUNK_BYTES: usize = 16 * 1024;

/// Size of sled's page cache. It can be small: the state is in memory, and the log is read once, soon after it is
/// written.
const CACHE_BYTES: u64 = 8 * 1024 * 1024;

/// Chunks per batch in bulk writes and removals, so that a concurrent log write waits for at most a megabyte.
const CHUNKS_AT_ONCE: usize = 64;

/// How often sled's background thread frees overwritten and deleted data.
const CLEAN_EVERY_MS: u64 = 1_000;

/// How often a pending operation is checked for a write error that sled has not reported to it.
const CHECK_FAILURE_EVERY: Duration = Duration::from_millis(500);

/// The first byte of every record.
const RECORD_FORMAT: u8 = 1;

/// A record header holds the format byte and the chunk count.
const RECORD_HEADER_BYTES: usize = 5;

#[derive(Debug)]
pub(crate) struct Disk {
    db: sled::Db,
    /// sled's data file, for `fdatasync`.
    file: File,
    file_name: PathBuf,
    mark: Mark,
    log_size: Arc<LogSize>,
    /// The index of the last purged entry. Reads skip the entries up to it, which are deleted in the background.
    purged: watch::Sender<Option<u64>>,
    /// Serializes snapshot access between openraft's two tasks: one builds snapshots and one installs them.
    snapshot_writer: Mutex<()>,
    closed: CancellationToken,
    /// Cancels the `closed` token when dropped. Must be the last field, so that it is dropped after the database is
    /// closed.
    _closing: DropGuard,
}

impl Disk {
    pub(crate) fn exists_in(dir: &Path) -> bool {
        // Treat an unreadable directory as existing, so that `open` reports the cause.
        dir.join(DATA_FILE).try_exists().unwrap_or(true)
    }

    pub(crate) fn open(dir: &Path) -> Result<Self, DiskError> {
        let unusable = |source| DiskError::from_directory_error(dir, source);
        // Restrict the directory to its owner, because stored configurations contain passwords, and sled makes its
        // files world-readable.
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .map_err(unusable)?;
        leftovers::remove(dir)?;

        let config = sled::Config::new()
            .path(dir)
            .segment_size(SEGMENT_BYTES)
            .cache_capacity(CACHE_BYTES)
            .flush_every_ms(Some(CLEAN_EVERY_MS));
        let db = config
            .open()
            .map_err(|source| DiskError::from_open_error(dir, source))?;

        let file_name = dir.join(DATA_FILE);
        let file = File::open(&file_name).map_err(unusable)?;
        let mark = Mark::open(dir).map_err(unusable)?;
        let closed = CancellationToken::new();
        let disk = Self {
            mark,
            db,
            file,
            file_name,
            log_size: Arc::default(),
            purged: watch::Sender::new(None),
            snapshot_writer: Mutex::new(()),
            closed: closed.clone(),
            _closing: closed.drop_guard(),
        };

        disk.sync()?;
        // Sync the directory and its parent, because the directory entries must be durable too.
        let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
        for name in std::iter::once(dir).chain(parent) {
            File::open(name)
                .and_then(|name| name.sync_all())
                .map_err(unusable)?;
        }

        let purged: Option<LogId> = disk.get(Head::Purged)?;
        disk.purged.send_replace(purged.map(|purged| purged.index));
        disk.check()?;
        Ok(disk)
    }

    /// Returns a token that is cancelled once the last user has dropped the database and it is closed.
    pub(crate) fn closed(&self) -> CancellationToken {
        self.closed.clone()
    }

    pub(crate) fn log_size(&self) -> Arc<LogSize> {
        self.log_size.clone()
    }

    /// Runs `work` on the blocking thread pool.
    pub(crate) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, DiskError> + Send + 'static,
    ) -> Result<T, DiskError> {
        let disk = self.clone();
        let mut running = tokio::task::spawn_blocking(move || work(&disk));
        loop {
            match tokio::time::timeout(CHECK_FAILURE_EVERY, &mut running).await {
                Ok(joined) => {
                    return joined.map_err(|error| DiskError::from_join_error(&self.file_name, error))?;
                }
                Err(_elapsed) => self.wake_if_failed(),
            }
        }
    }

    /// Wakes the threads that wait for a failed write. When one kind of background write fails, sled 0.34 stores the
    /// error but does not wake them, so the node would hang instead of exiting.
    fn wake_if_failed(&self) {
        let context = &self.db.context;
        if context.global_error().is_err() {
            // After an error, this wakes the waiting threads and returns at once. Unlike `flush`, it takes no tree lock.
            drop(context.pagecache.log.make_stable(i64::MAX));
        }
    }

    /// Makes all earlier writes durable. sled's flush is not enough: on Linux it ends in `sync_file_range`, which
    /// neither writes the file's metadata nor flushes the drive's cache.
    pub(crate) fn sync(&self) -> Result<(), DiskError> {
        self.db
            .flush()
            .map_err(|source| self.failed("write", "buffered data", source))?;
        self.file.sync_data().map_err(|source| DiskError::Sync {
            file: self.file_name.clone(),
            source,
        })
    }

    fn failed(&self, action: &'static str, what: &'static str, source: sled::Error) -> DiskError {
        let file = self.file_name.clone();
        match source {
            sled::Error::Corruption { .. } => DiskError::Corrupt { file, source },
            source => DiskError::Database {
                action,
                what,
                file,
                source,
            },
        }
    }

    fn damaged(&self, what: &'static str, why: impl Into<String>) -> DiskError {
        DiskError::Damaged {
            what,
            file: self.file_name.clone(),
            why: why.into(),
        }
    }

    /// Stores the vote and syncs it to disk.
    pub(crate) fn put_vote(&self, vote: &Vote) -> Result<(), DiskError> {
        self.put(Head::Vote, vote)?;
        self.sync()?;
        self.mark.change(|durable| durable.vote = Some(*vote))
    }

    /// Returns this disk's ID, creating it on first use. It changes only if the disk is wiped.
    pub(crate) fn identity(&self) -> Result<String, DiskError> {
        if let Some(known) = self.get(Head::Identity)? {
            return Ok(known);
        }
        let new = Uuid::new_v4().to_string();
        self.put(Head::Identity, &new)?;
        self.sync()?;
        Ok(new)
    }

    /// Stores a small value. It becomes durable with the next `sync`.
    pub(crate) fn put<T: Serialize>(&self, head: Head, value: &T) -> Result<(), DiskError> {
        let mut batch = sled::Batch::default();
        put_head(&mut batch, head, value);
        self.write(batch, head.what())
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, head: Head) -> Result<Option<T>, DiskError> {
        let found = self.db.get(head.key());
        let Some(bytes) = found.map_err(|source| self.failed("read", head.what(), source))? else {
            return Ok(None);
        };
        self.decode(
            &self.reassemble_record(&head.key(), &bytes, head.what())?,
            head.what(),
        )
        .map(Some)
    }

    fn write(&self, batch: sled::Batch, what: &'static str) -> Result<(), DiskError> {
        self.db
            .apply_batch(batch)
            .map_err(|source| self.failed("write", what, source))
    }

    /// Removes the keys in small batches. The removal is not atomic: a crash leaves the later keys in place.
    fn remove_in_steps(
        &self,
        keys: impl Iterator<Item = sled::Result<sled::IVec>>,
        what: &'static str,
    ) -> Result<(), DiskError> {
        let mut keys = keys.peekable();
        while keys.peek().is_some() {
            let mut batch = sled::Batch::default();
            for key in keys.by_ref().take(CHUNKS_AT_ONCE) {
                batch.remove(key.map_err(|source| self.failed("read", what, source))?);
            }
            self.write(batch, what)?;
        }
        Ok(())
    }

    /// Reassembles a record, given its first chunk.
    fn reassemble_record(&self, key: &[u8], first: &[u8], what: &'static str) -> Result<Vec<u8>, DiskError> {
        let damaged = |why: &str| self.damaged(what, why);
        let (header, body) = first
            .split_at_checked(RECORD_HEADER_BYTES)
            .ok_or_else(|| damaged("a record is too short"))?;
        if header[0] != RECORD_FORMAT {
            let why = format!(
                "a record has format {}, this build reads {RECORD_FORMAT}",
                header[0]
            );
            return Err(self.damaged(what, why));
        }
        let count = u32::from_be_bytes([header[1], header[2], header[3], header[4]]);
        let mut bytes = body.to_vec();
        for number in 1..count {
            let chunk = self.db.get(key::chunk(key, number));
            let chunk = chunk.map_err(|source| self.failed("read", what, source))?;
            bytes.extend_from_slice(&chunk.ok_or_else(|| damaged("a part of a record is missing"))?);
        }
        Ok(bytes)
    }

    fn decode<T: DeserializeOwned>(&self, bytes: &[u8], what: &'static str) -> Result<T, DiskError> {
        serde_json::from_slice(bytes).map_err(|error| self.damaged(what, error.to_string()))
    }
}

/// Adds a record to the batch as chunks under `key`.
fn put_record(batch: &mut sled::Batch, key: &[u8], bytes: &[u8]) {
    for (key, chunk) in chunks(key, bytes) {
        batch.insert(key, chunk);
    }
}

/// Splits a record into key-value pairs. The first value starts with the record header.
fn chunks<'a>(key: &'a [u8], bytes: &'a [u8]) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> + 'a {
    let (first, rest) = bytes.split_at(bytes.len().min(CHUNK_BYTES));
    let rest = rest.chunks(CHUNK_BYTES);
    let count = u32::try_from(rest.len() + 1).expect("a record is far smaller than 64 TiB");
    let mut value = Vec::with_capacity(RECORD_HEADER_BYTES + first.len());
    value.push(RECORD_FORMAT);
    value.extend_from_slice(&count.to_be_bytes());
    value.extend_from_slice(first);
    let others = (1..).zip(rest);
    let others = others.map(move |(number, chunk)| (key::chunk(key, number), chunk.to_vec()));
    std::iter::once((key.to_vec(), value)).chain(others)
}

fn put_head<T: Serialize>(batch: &mut sled::Batch, head: Head, value: &T) {
    put_record(batch, &head.key(), &encode(value));
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    serde_json::to_vec(value).expect("everything that is stored has a JSON form")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn new_data_directory_has_owner_only_permissions() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().join("data");
        let _disk = Disk::open(&dir).unwrap();
        assert_eq!(dir.metadata().unwrap().permissions().mode() & 0o777, 0o700);
    }
}
