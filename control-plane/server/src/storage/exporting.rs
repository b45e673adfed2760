//! `--export-backup`: writes a backup file from the data directory of a stopped node.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use towpath_raft::{OpenError, recover_state};

#[derive(Debug, thiserror::Error)]
pub(crate) enum ExportError {
    #[error("could not read the state in `{}`", .data_dir.display())]
    Read {
        data_dir: PathBuf,
        source: Box<OpenError>,
    },
    #[error("could not write the backup `{}`: name a new file in a writable directory with free space", .file.display())]
    Write { file: PathBuf, source: io::Error },
}

pub(crate) async fn export_backup(data_dir: &Path, file: &Path) -> Result<(), ExportError> {
    let state = recover_state(data_dir)
        .await
        .map_err(|source| ExportError::Read {
            data_dir: data_dir.to_owned(),
            source: Box::new(source),
        })?;
    write_new(file, &state.to_backup()).map_err(|source| ExportError::Write {
        file: file.to_owned(),
        source,
    })?;

    let connectors = state.list().len();
    let revision = state.revision();
    tracing::info!(backup = %file.display(), connectors, %revision, "backup written");
    Ok(())
}

/// Writes a new file that only its owner can read, because it contains secrets. Never overwrites a file, which may be
/// the only other backup. The file gets its name once it is complete, so that an interrupted export can be repeated.
fn write_new(file: &Path, content: &[u8]) -> io::Result<()> {
    if file.symlink_metadata().is_ok() {
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, "the file exists"));
    }
    let partial = file.with_added_extension("partial");
    // A killed export may have left the partial file. If it cannot be removed, creating it reports the cause.
    drop(fs::remove_file(&partial));
    let mut out = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&partial)?;
    out.write_all(content)
        .and_then(|()| out.sync_all())
        .and_then(|()| fs::rename(&partial, file))
        .inspect_err(|_| drop(fs::remove_file(&partial)))?;
    let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty());
    File::open(dir.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn export_replaces_an_interrupted_export_but_no_backup() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("towpath.backup");
        fs::write(dir.path().join("towpath.backup.partial"), "cut off").unwrap();
        write_new(&file, b"first").unwrap();
        let refused = write_new(&file, b"second").unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&file).unwrap(), b"first");
        assert_eq!(dir.path().read_dir().unwrap().count(), 1);
    }
}
