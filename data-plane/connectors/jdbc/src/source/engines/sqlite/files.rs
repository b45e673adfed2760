//! Connection pools for SQLite files, shared by all tasks in this process. Each connection holds the file's whole
//! schema, so one connection for each of thousands of tasks would exhaust memory and file descriptors.

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use rusqlite::{Connection as Db, InterruptHandle, OpenFlags};
use tokio::sync::Semaphore;
use tokio::sync::oneshot::{self, error::RecvError};
use tokio::time::timeout;

/// The maximum number of idle connections per file.
const MAX_IDLE_CONNECTIONS: usize = 4;
/// The maximum number of concurrent reads per file. A read that takes longer than `LONG_READ` releases its slot,
/// because it may be stalled by backpressure.
const MAX_CONCURRENT_READS: usize = 8;
const LONG_READ: Duration = Duration::from_secs(1);

/// A file and how it is opened.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct FileOptions {
    pub(super) path: PathBuf,
    /// The device and inode, which detect that the file was replaced.
    pub(super) identity: Option<(u64, u64)>,
    /// How long to wait for a writer's lock.
    pub(super) busy_timeout: Duration,
    pub(super) reads_uncommitted: bool,
}

/// The connection pool for one file.
#[derive(Debug)]
pub(super) struct File {
    options: FileOptions,
    free: Mutex<Vec<Db>>,
    turns: Semaphore,
}

/// The pools in use. This is a global because tasks are created independently and have no shared owner. The std mutex
/// is never held across an await.
static FILES: LazyLock<Mutex<HashMap<FileOptions, Weak<File>>>> = LazyLock::new(Mutex::default);

/// The state of a session's blocking work, used to cancel it.
#[derive(Default)]
pub(super) enum Progress {
    #[default]
    Idle,
    Busy(InterruptHandle),
    /// The session was closed, so no new work may start.
    Closed,
}

impl File {
    pub(super) fn shared(options: FileOptions) -> Arc<Self> {
        let mut files = lock(&FILES);
        files.retain(|_, file| file.strong_count() > 0);
        if let Some(file) = files.get(&options).and_then(Weak::upgrade) {
            return file;
        }
        let file = Arc::new(Self {
            options: options.clone(),
            free: Mutex::default(),
            turns: Semaphore::new(MAX_CONCURRENT_READS),
        });
        files.insert(options, Arc::downgrade(&file));
        file
    }

    pub(super) fn options(&self) -> &FileOptions {
        &self.options
    }

    /// Waits for a read slot, then starts the work and waits for its result.
    pub(super) async fn in_turn<T>(
        &self,
        begin: impl FnOnce() -> oneshot::Receiver<T>,
    ) -> Result<T, RecvError> {
        let turn = self.turns.acquire().await;
        let mut answer = begin();
        if let Ok(answer) = timeout(LONG_READ, &mut answer).await {
            return answer;
        }
        drop(turn);
        answer.await
    }

    /// Runs `work` on a pooled connection. Returns `None` if the session was closed.
    ///
    /// # Errors
    /// Fails if the file cannot be opened.
    pub(super) fn lend<T>(
        &self,
        progress: &Mutex<Progress>,
        work: impl FnOnce(&Db) -> T,
    ) -> rusqlite::Result<Option<T>> {
        let free = lock(&self.free).pop();
        let db = match free {
            Some(db) => db,
            None => open(&self.options)?,
        };
        {
            let mut progress = lock(progress);
            if matches!(*progress, Progress::Closed) {
                return Ok(None);
            }
            *progress = Progress::Busy(db.get_interrupt_handle());
        }

        let result = work(&db);
        let mut progress = lock(progress);
        if let Progress::Busy(_) = *progress {
            *progress = Progress::Idle;
        }

        let mut free = lock(&self.free);
        if free.len() < MAX_IDLE_CONNECTIONS {
            free.push(db);
        }
        Ok(Some(result))
    }

    /// Closes the idle connections, since they may be broken.
    pub(super) fn forget(&self) {
        let free = std::mem::take(&mut *lock(&self.free));
        drop(free);
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn identity(path: &Path) -> Option<(u64, u64)> {
    let metadata = std::fs::metadata(path).ok()?;
    Some((metadata.dev(), metadata.ino()))
}

/// Opens the file read-write, but with `query_only`. Other processes may write to it in WAL mode, and a read-only
/// connection could not use the shared WAL index.
fn open(options: &FileOptions) -> rusqlite::Result<Db> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let db = Db::open_with_flags(&options.path, flags)?;
    db.busy_timeout(options.busy_timeout)?;
    db.pragma_update(None, "query_only", true)?;
    if options.reads_uncommitted {
        db.pragma_update(None, "read_uncommitted", true)?;
    }
    // Force SQLite to read the file header, without loading the whole schema.
    db.query_row("PRAGMA schema_version", [], |_| Ok(()))?;
    Ok(db)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_on_the_same_file_share_pooled_connections() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.db");
        Db::open(&path)
            .unwrap()
            .execute_batch("CREATE TABLE t (id INTEGER)")
            .unwrap();
        let options = FileOptions {
            identity: identity(&path),
            path,
            busy_timeout: Duration::ZERO,
            reads_uncommitted: false,
        };

        let sessions: Vec<_> = (0..100).map(|_| File::shared(options.clone())).collect();
        for file in &sessions {
            let count = file.lend(&Mutex::default(), |db| {
                db.query_row("SELECT count(*) FROM t", [], |row| row.get(0))
            });
            assert_eq!(count.unwrap(), Some(Ok(0)));
        }
        assert_eq!(lock(&sessions[0].free).len(), 1);

        drop(sessions);
        let users = lock(&FILES)
            .get(&options)
            .map_or(0, std::sync::Weak::strong_count);
        assert_eq!(users, 0);
    }

    #[test]
    fn closed_session_does_not_start_new_work() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.db");
        Db::open(&path)
            .unwrap()
            .execute_batch("CREATE TABLE t (id INTEGER)")
            .unwrap();
        let file = File::shared(FileOptions {
            identity: identity(&path),
            path,
            busy_timeout: Duration::ZERO,
            reads_uncommitted: false,
        });
        let closed = Mutex::new(Progress::Closed);
        assert_eq!(file.lend(&closed, |_| ()).unwrap(), None);
    }
}
