//! The lock that restricts an offset file to one process at a time. It is released when the process exits or crashes.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};

use towpath_server::Chain;

use super::OffsetFileError;

/// Locks the offset file until the returned handle is dropped. If locking is not possible, logs a warning and returns
/// `None`.
///
/// # Errors
/// When another process holds the lock.
pub(super) fn take(file: &Path) -> Result<Option<File>, OffsetFileError> {
    // Lock a separate, permanent file: the offset file is replaced on every change, which would lose a lock on it.
    let mut name = file.to_owned().into_os_string();
    name.push(".lock");
    let opened = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(PathBuf::from(name));

    let locked = opened
        .map_err(TryLockError::Error)
        .and_then(|lock| lock.try_lock().map(|()| lock));
    match locked {
        Ok(lock) => Ok(Some(lock)),
        Err(TryLockError::WouldBlock) => Err(OffsetFileError::InUse {
            file: file.to_owned(),
        }),
        Err(TryLockError::Error(error)) => {
            tracing::warn!(
                file = %file.display(),
                error = %Chain(&error),
                "the offset file cannot be locked: make sure that no other process uses it"
            );
            Ok(None)
        }
    }
}
