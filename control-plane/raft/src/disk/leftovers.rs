//! Removes the files that sled leaves half-written if it is killed or runs out of space while it opens a database.
//! sled 0.34 reports them as corruption at the next start, although they hold no data.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

use super::{DATA_FILE, DiskError};

/// The name of sled's configuration file. sled writes it in two steps, before it writes any data.
const CONFIG_FILE: &str = "conf";

pub(super) fn remove(dir: &Path) -> Result<(), DiskError> {
    let unusable = |source| DiskError::from_directory_error(dir, source);
    let data = OpenOptions::new()
        .append(true)
        .create(true)
        .open(dir.join(DATA_FILE))
        .map_err(unusable)?;
    // Take sled's lock, because another process may be writing these files right now.
    data.try_lock()
        .map_err(|error| DiskError::from_open_error(dir, io::Error::from(error).into()))?;
    let removed = remove_unfinished(dir, &data);
    removed.and(data.unlock()).map_err(unusable)
}

fn remove_unfinished(dir: &Path, data: &File) -> io::Result<()> {
    let is_new = data.metadata()?.len() == 0;
    for entry in dir.read_dir()? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        // An unfinished sled snapshot is safe to remove: it is only an index of the data file, and the previous
        // snapshot stays until the new one has been renamed.
        let is_unfinished_index = name.starts_with("snap.") && name.ends_with(".generating");
        if is_unfinished_index || (is_new && name == CONFIG_FILE) {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::Disk;

    const UNFINISHED: &str = "snap.7000000000000000.generating";

    #[test]
    fn unfinished_sled_snapshot_is_removed_unless_the_database_is_in_use() {
        let dir = tempfile::TempDir::new().unwrap();
        let disk = Disk::open(dir.path()).unwrap();
        let identity = disk.identity().unwrap();
        std::fs::write(dir.path().join(UNFINISHED), "").unwrap();
        assert!(Disk::open(dir.path()).unwrap_err().is_transient());
        assert!(dir.path().join(UNFINISHED).exists());
        assert_eq!(disk.reopen().unwrap().identity().unwrap(), identity);
    }

    #[test]
    fn sled_configuration_without_its_checksum_is_written_again() {
        let dir = tempfile::TempDir::new().unwrap();
        let text = "segment_size: 2097152\nuse_compression: false\nversion: 0.34\n";
        std::fs::write(dir.path().join(CONFIG_FILE), text).unwrap();
        let disk = Disk::open(dir.path()).unwrap();
        let identity = disk.identity().unwrap();
        assert_eq!(disk.reopen().unwrap().identity().unwrap(), identity);
    }
}
