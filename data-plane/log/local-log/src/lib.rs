//! A durable log on SQLite that replaces Kafka for the ordered copies of one process. A topic has one partition, and a
//! sink's group has one member.
//!
//! The log is never repaired: a damaged one is replaced with an empty one, and a full one deletes unread records. That
//! suits only ordered copies, whose sinks detect missing records and reload their tables.

mod clients;
mod consumer;
mod database;
mod folder;
mod frame;
mod producer;
mod reader;
mod retention;
mod state;
mod storage;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use self::folder::LockedDirectory;
pub use self::folder::{check_space, is_in_use};
use self::state::Shared;
use self::storage::Storage;

/// An open log. Dropping it waits for the current write, and unlocks the folder.
#[derive(Debug)]
pub struct LocalLog {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("another process is using the log in {}; stop that process first", .0.display())]
    Locked(PathBuf),
    #[error("cannot open the log in {}", .0.display())]
    Io(PathBuf, #[source] io::Error),
}

impl LocalLog {
    /// Opens or creates the log, and blocks meanwhile. `max_bytes` defaults to the smaller of 10 GiB and a quarter of
    /// the disk. On a full disk this frees some space, so call it before opening other stores.
    ///
    /// # Errors
    /// If the folder or its files cannot be opened or locked. Damaged files cause no error.
    pub fn open(folder: &Path, max_bytes: Option<u64>) -> Result<Self, OpenError> {
        let storage = Storage::open(LockedDirectory::lock(folder)?, max_bytes);
        storage
            .and_then(Self::start)
            .map_err(|error| OpenError::Io(folder.to_owned(), error))
    }

    fn start(storage: Storage) -> io::Result<Self> {
        let thread = thread::Builder::new().name("local-log".to_owned());
        Ok(Self {
            shared: Arc::clone(&storage.shared),
            thread: Some(thread.spawn(move || storage.run())?),
        })
    }
}

impl Drop for LocalLog {
    fn drop(&mut self) {
        self.shared.submit(|state| state.is_closed = true);
        // Ignore the result, because a panic of the thread has already been logged.
        let _outcome = self.thread.take().map(JoinHandle::join);
    }
}
