//! The nodes' disks: a small in-memory disk that can be filled up, and the loss of a disk's contents.

use std::fs::File;
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use crate::shell::{self, ShellError};

/// The disk size: large enough for the Raft log of a run, and small enough to fill quickly.
const SIZE: &str = "size=64m";
const FILLER: &str = "filler";
static BLOCK: [u8; 64 * 1024] = [0; 64 * 1024];

#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    #[error(transparent)]
    Mount(#[from] ShellError),
    #[error("could not make, fill, free or erase `{file}`")]
    File {
        file: PathBuf,
        #[source]
        source: std::io::Error,
    },
}

/// Deletes everything in a folder, which may be a mount point.
///
/// # Errors
/// If something cannot be deleted.
pub fn erase(folder: &Path) -> Result<(), DiskError> {
    let failed = |source| DiskError::File {
        file: folder.to_owned(),
        source,
    };
    for entry in std::fs::read_dir(folder).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        if path.is_dir() {
            std::fs::remove_dir_all(path).map_err(failed)?;
        } else {
            std::fs::remove_file(path).map_err(failed)?;
        }
    }
    Ok(())
}

/// A mounted in-memory disk, which is unmounted when dropped.
#[derive(Debug)]
pub struct Disk {
    folder: PathBuf,
}

impl Disk {
    /// # Errors
    /// When it cannot be mounted.
    pub async fn mount(folder: PathBuf) -> Result<Self, DiskError> {
        std::fs::create_dir_all(&folder).map_err(|source| DiskError::File {
            file: folder.clone(),
            source,
        })?;
        let target = folder.to_string_lossy().into_owned();
        shell::run("mount", &["-t", "tmpfs", "-o", SIZE, "towpath", &target]).await?;
        Ok(Self { folder })
    }

    /// Fills the disk completely.
    ///
    /// # Errors
    /// If a write fails for any reason other than a full disk.
    pub fn fill(&self) -> Result<(), DiskError> {
        let file = self.folder.join(FILLER);
        let failed = |source| DiskError::File {
            file: file.clone(),
            source,
        };
        let mut filler = File::create(&file).map_err(failed)?;
        for size in [BLOCK.len(), 1] {
            loop {
                match filler.write_all(&BLOCK[..size]) {
                    Ok(()) => {}
                    Err(error) if error.kind() == ErrorKind::StorageFull => break,
                    Err(error) => return Err(failed(error)),
                }
            }
        }
        Ok(())
    }

    /// # Errors
    /// When there is nothing to free.
    pub fn free(&self) -> Result<(), DiskError> {
        let file = self.folder.join(FILLER);
        std::fs::remove_file(&file).map_err(|source| DiskError::File { file, source })
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Unmount lazily, because a process that is still exiting may have files open.
        let folder = &self.folder;
        std::process::Command::new("umount")
            .arg("-l")
            .arg(folder)
            .output()
            .ok();
    }
}
