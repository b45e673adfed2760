//! The log's folder: its lock, the free space of its disk, and a reserve file that is deleted when the disk is full.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use tracing::warn;

use crate::OpenError;

pub(crate) const DATABASE: &str = "log.db";
pub(crate) const WAL: &str = "log.db-wal";
pub(crate) const RESERVE: &str = "reserve";
/// The size of the reserve file: enough for the control plane to start, and for the transactions that shrink the log.
const RESERVE_BYTES: u64 = 4 << 20;
/// A disk with less free space counts as full.
pub(crate) const MIN_FREE_BYTES: u64 = 1 << 20;
/// The free space needed at startup. It exceeds [`MIN_FREE_BYTES`] because the control plane's store fills up its last
/// 2 MiB segment.
pub(crate) const START_FREE_BYTES: u64 = 3 << 20;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Disk {
    pub(crate) total_bytes: u64,
    pub(crate) free_bytes: u64,
}

pub(crate) struct LockedDirectory {
    pub(crate) path: PathBuf,
    /// The folder itself, opened for locking. Unlike a lock file, it needs no disk space.
    lock: File,
    /// Measures the disk. Tests replace it to simulate a small disk.
    pub(crate) measure: fn(&Path) -> Disk,
}

impl LockedDirectory {
    pub(crate) fn lock(path: &Path) -> Result<Self, OpenError> {
        let failed = |error| OpenError::Io(path.to_owned(), error);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
        let lock = created.and_then(|()| File::open(path)).map_err(failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => OpenError::Locked(path.to_owned()),
            TryLockError::Error(error) => failed(error),
        })?;
        Ok(Self {
            path: path.to_owned(),
            lock,
            measure,
        })
    }

    /// Deletes the database, and recreates the folder if that was deleted.
    pub(crate) fn clear(&mut self) -> io::Result<()> {
        if self.inode(".") != Some(self.lock.metadata()?.ino()) {
            self.lock = Self::lock(&self.path).map_err(io::Error::other)?.lock;
        }
        for name in [DATABASE, WAL] {
            if self.inode(name).is_some() {
                fs::remove_file(self.path.join(name))?;
            }
        }
        Ok(())
    }

    pub(crate) fn inode(&self, name: &str) -> Option<u64> {
        Some(fs::metadata(self.path.join(name)).ok()?.ino())
    }

    pub(crate) fn file_bytes(&self, name: &str) -> u64 {
        fs::metadata(self.path.join(name)).map_or(0, |file| file.len())
    }

    pub(crate) fn log_bytes(&self) -> u64 {
        self.file_bytes(DATABASE) + self.file_bytes(WAL)
    }

    /// Whether the disk has too little space to restore the reserve after its release.
    pub(crate) fn needs_reserve(&self, disk: Disk) -> bool {
        disk.free_bytes.saturating_add(self.file_bytes(RESERVE)) <= 2 * RESERVE_BYTES
    }

    /// Releases or restores the reserve as the free space requires, and returns the space after that.
    pub(crate) fn adjust_reserve(&self, needed_bytes: u64) -> Disk {
        let disk = (self.measure)(&self.path);
        if disk.free_bytes < needed_bytes {
            if fs::remove_file(self.path.join(RESERVE)).is_ok() {
                warn!(folder = %self.path.display(), "the disk is full, so the local log is giving up space");
            }
        } else if disk.free_bytes > 2 * RESERVE_BYTES && self.inode(RESERVE).is_none() {
            // Ignore errors, because not every file system can reserve space.
            let _outcome = File::create(self.path.join(RESERVE))
                .map(|file| fallocate(file, FallocateFlags::empty(), 0, RESERVE_BYTES));
        } else {
            return disk;
        }
        (self.measure)(&self.path)
    }
}

/// Whether a process has the log in `path` open. The check holds the log's lock for an instant.
pub fn is_in_use(path: &Path) -> bool {
    File::open(path).is_ok_and(|folder| matches!(folder.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Checks that the disk of `path` has space for the control plane to start.
///
/// # Errors
/// `StorageFull` if the disk has too little space.
pub fn check_space(path: &Path) -> io::Result<()> {
    if measure(path).free_bytes < START_FREE_BYTES {
        return Err(io::ErrorKind::StorageFull.into());
    }
    Ok(())
}

/// Measures the disk that holds `path`. A file system that reports no size counts as unlimited.
fn measure(path: &Path) -> Disk {
    let found = statvfs(path).ok().filter(|disk| disk.f_blocks > 0);
    let found = found.as_ref();
    Disk {
        total_bytes: found.map_or(u64::MAX, |disk| disk.f_blocks.saturating_mul(disk.f_frsize)),
        free_bytes: found.map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize)),
    }
}
