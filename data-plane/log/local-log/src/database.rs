//! The SQLite file. Each topic has a row in `topics`, and a table of records that is named after its ID. SQLite does
//! not detect changed bytes, so both have checksums.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::sync::Arc;

use rusqlite::{Connection, ErrorCode};
use towpath_kafka_api::ConsumedRecord;
use zstd::bulk::Decompressor;

use crate::folder::{DATABASE, LockedDirectory, WAL};
use crate::frame;
use crate::state::{LogPosition, Read, Topic, Topics};

/// Part of every checksum, so that a log in another format is discarded.
const FORMAT: u32 = 1;
/// SQLite's page size. Larger pages slow down small commits. With smaller pages, the free list of a 10 GiB file would
/// not fit in the cache.
const PAGE_BYTES: u64 = 8192;
/// The approximate size of a row without its frame.
pub(crate) const ROW_BYTES: u64 = 32;

pub(crate) type Result<T, E = StorageError> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum StorageError {
    #[error(transparent)]
    Sqlite(#[from] rusqlite::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("the disk is full")]
    DiskFull,
    #[error("{0}")]
    Damaged(&'static str),
}

impl StorageError {
    /// Whether SQLite could not access the files, which may well be intact.
    pub(crate) fn is_access_error(&self) -> bool {
        use ErrorCode::{CannotOpen, DatabaseBusy, OutOfMemory, PermissionDenied};
        let Self::Sqlite(error) = self else { return false };
        matches!(
            error.sqlite_error_code(),
            Some(CannotOpen | DatabaseBusy | OutOfMemory | PermissionDenied)
        )
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        matches!(self, Self::DiskFull)
            || matches!(self, Self::Sqlite(error) if error.sqlite_error_code() == Some(ErrorCode::DiskFull))
    }
}

pub(crate) struct Database {
    pub(crate) connection: Connection,
    /// The committed rows of `topics`, by ID.
    saved: HashMap<String, Vec<u8>>,
    inodes: [Option<u64>; 2],
}

impl Database {
    pub(crate) fn open(folder: &LockedDirectory) -> Result<(Self, Topics)> {
        // Check write access first, because SQLite would fall back to read-only mode, and later report missing
        // permissions as if the header were damaged.
        for name in [DATABASE, WAL] {
            File::options()
                .append(true)
                .create(true)
                .open(folder.path.join(name))?;
        }

        let connection = Connection::open(folder.path.join(DATABASE))?;
        // An exclusive lock avoids the memory-mapped WAL index, whose truncation would kill the process.
        connection.execute_batch("PRAGMA locking_mode = EXCLUSIVE")?;
        if folder.file_bytes(DATABASE) == 0 {
            connection.execute_batch(&format!(
                "PRAGMA page_size = {PAGE_BYTES}; PRAGMA auto_vacuum = INCREMENTAL"
            ))?;
        }
        connection.execute_batch(
            "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA wal_autocheckpoint = 0;
             PRAGMA cache_size = -6000; PRAGMA temp_store = MEMORY; PRAGMA cell_size_check = ON;
             CREATE TABLE IF NOT EXISTS topics (id TEXT PRIMARY KEY, checksum INTEGER, state BLOB) WITHOUT ROWID",
        )?;

        let mut database = Self {
            connection,
            saved: HashMap::new(),
            inodes: inodes(folder),
        };
        let topics = database.load_topics()?;
        Ok((database, topics))
    }

    fn load_topics(&mut self) -> Result<Topics> {
        let mut topics = Topics::new();
        let mut select = self
            .connection
            .prepare("SELECT id, checksum, state FROM topics")?;
        for row in select.query_map((), |row| <(String, u32, Vec<u8>)>::try_from(row))? {
            let (id, stored, state) = row?;
            ensure(stored == checksum(&id, 0, &state), "a topic has a wrong checksum")?;
            let (name, topic): (Arc<str>, Topic) = serde_json::from_slice(&state)?;
            topics.insert(name, topic);
            self.saved.insert(id, state);
        }
        let tables = self.number("SELECT count(*) FROM sqlite_schema")?;
        ensure(tables == topics.len() as u64 + 1, "a topic is missing")?;
        Ok(topics)
    }

    /// Checks that the files have not been deleted, because SQLite would continue to write to a deleted file.
    pub(crate) fn check_files(&self, folder: &LockedDirectory) -> Result<()> {
        ensure(self.inodes == inodes(folder), "a file was deleted or replaced")
    }

    /// Stores `topics` and the changes of `write` in one durable transaction. Writes nothing if nothing has changed.
    pub(crate) fn commit<T>(
        &mut self,
        topics: &mut Topics,
        write: impl FnOnce(&Self, &mut Topics) -> Result<T>,
    ) -> Result<T> {
        let transaction = self.connection.unchecked_transaction()?;
        for id in self.saved.keys() {
            if !topics.values().any(|topic| topic.id == *id) {
                transaction.execute_batch(&format!(
                    "DROP TABLE records_{id}; DELETE FROM topics WHERE id = '{id}'"
                ))?;
            }
        }

        for Topic { id, .. } in topics
            .values()
            .filter(|topic| !self.saved.contains_key(&topic.id))
        {
            transaction.execute_batch(&format!(
                "CREATE TABLE records_{id} (
                    offset INTEGER PRIMARY KEY, bytes_before INTEGER, written_ms INTEGER, checksum INTEGER, frame BLOB)"
            ))?;
        }

        let outcome = write(self, topics)?;
        let mut saved = HashMap::new();
        for (name, topic) in topics {
            let state = serde_json::to_vec(&(name, &topic))?;
            if self.saved.get(&topic.id) != Some(&state) {
                let mut replace = transaction.prepare_cached("REPLACE INTO topics VALUES (?, ?, ?)")?;
                replace.execute((&topic.id, checksum(&topic.id, 0, &state), &state))?;
            }
            saved.insert(topic.id.clone(), state);
        }

        transaction.commit()?;
        self.saved = saved;
        Ok(outcome)
    }

    /// Appends a record to the topic and returns its offset.
    pub(crate) fn append(&self, topic: &mut Topic, frame: &[u8]) -> Result<i64> {
        let LogPosition { offset, bytes } = topic.end;
        let sql = format!("INSERT INTO records_{} VALUES (?, ?, ?, ?, ?)", topic.id);
        let checksum = checksum(&topic.id, offset, frame);
        let row = (offset, bytes, towpath_clock::now_ms(), checksum, frame);
        self.connection.prepare_cached(&sql)?.execute(row)?;
        topic.end.offset += 1;
        topic.end.bytes += frame.len() as u64 + ROW_BYTES;
        Ok(offset)
    }

    /// Reads records. The topic must contain all of the requested offsets.
    pub(crate) fn read(&self, read: &Read) -> Result<Vec<ConsumedRecord>> {
        let id = &read.topic_id;
        let sql = format!("SELECT checksum, frame FROM records_{id} WHERE offset >= ? ORDER BY offset");
        let mut select = self.connection.prepare_cached(&sql)?;
        let mut rows = select.query([read.offsets.start])?;

        let mut zstd = Decompressor::new()?;
        let mut records = Vec::new();
        let mut bytes = 0;
        for offset in read.offsets.clone().take(read.limit.records) {
            let row = rows.next()?.ok_or(StorageError::Damaged("a record is missing"))?;
            let (stored, frame): (u32, Vec<u8>) = row.try_into()?;
            ensure(
                stored == checksum(id, offset, &frame),
                "a record has a wrong checksum",
            )?;
            let record = frame::decode(&mut zstd, &read.topic, offset, &frame)
                .ok_or(StorageError::Damaged("a record cannot be decoded"))?;
            bytes += frame::content_bytes([&record.key, &record.value]);
            if bytes > read.limit.bytes && !records.is_empty() {
                break;
            }
            records.push(record);
        }
        Ok(records)
    }

    /// Deletes the oldest records up to the first one that `keeps` accepts, given its position and its time of writing.
    pub(crate) fn trim(&self, topic: &mut Topic, keeps: impl Fn(LogPosition, i64) -> bool) -> Result<()> {
        let id = &topic.id;
        let sql = format!(
            "SELECT offset, bytes_before, written_ms, length(frame) FROM records_{id} ORDER BY offset"
        );
        let mut select = self.connection.prepare_cached(&sql)?;
        let mut rows = select.query(())?;

        let mut start = topic.start;
        while start.offset < topic.end.offset {
            let row = rows.next()?.ok_or(StorageError::Damaged("a record is missing"))?;
            let (offset, bytes, written_ms, length): (i64, u64, i64, u64) = row.try_into()?;
            ensure(
                offset == start.offset && bytes == start.bytes,
                "a record is missing",
            )?;
            if keeps(start, written_ms) {
                break;
            }
            start.offset += 1;
            start.bytes += length + ROW_BYTES;
        }
        drop(rows);

        let sql = format!("DELETE FROM records_{id} WHERE offset < ?");
        self.connection.prepare_cached(&sql)?.execute([start.offset])?;
        topic.start = start;
        Ok(())
    }

    /// Returns the stored size of the records from `offset` on.
    pub(crate) fn bytes_from(&self, topic: &Topic, offset: i64) -> Result<u64> {
        let offset = offset.max(topic.start.offset);
        if offset >= topic.end.offset {
            return Ok(0);
        }
        let sql = format!(
            "SELECT bytes_before FROM records_{} WHERE offset = {offset}",
            topic.id
        );
        Ok(topic.end.bytes.saturating_sub(self.number(&sql)?))
    }

    pub(crate) fn used_bytes(&self) -> Result<u64> {
        Ok((self.number("PRAGMA page_count")? * PAGE_BYTES).saturating_sub(self.unused_bytes()?))
    }

    pub(crate) fn unused_bytes(&self) -> Result<u64> {
        Ok(self.number("PRAGMA freelist_count")? * PAGE_BYTES)
    }

    /// Releases up to `bytes` of unused pages, and returns whether there were any. The file shrinks at the next
    /// checkpoint.
    pub(crate) fn shrink(&self, bytes: u64) -> Result<bool> {
        let mut has_shrunk = false;
        self.connection
            .pragma(None, "incremental_vacuum", bytes.div_ceil(PAGE_BYTES), |_| {
                has_shrunk = true;
                Ok(())
            })?;
        Ok(has_shrunk)
    }

    pub(crate) fn checkpoint(&self) -> Result<()> {
        self.number("PRAGMA wal_checkpoint(TRUNCATE)").map(drop)
    }

    fn number(&self, sql: &str) -> Result<u64> {
        Ok(self.connection.query_row(sql, (), |row| row.get(0))?)
    }
}

fn inodes(folder: &LockedDirectory) -> [Option<u64>; 2] {
    [DATABASE, WAL].map(|name| folder.inode(name))
}

fn checksum(topic_id: &str, offset: i64, content: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(FORMAT);
    hasher.update(topic_id.as_bytes());
    hasher.update(&offset.to_be_bytes());
    hasher.update(content);
    hasher.finalize()
}

fn ensure(is_intact: bool, damage: &'static str) -> Result<()> {
    is_intact.then_some(()).ok_or(StorageError::Damaged(damage))
}
