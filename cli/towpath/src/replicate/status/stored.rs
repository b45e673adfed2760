//! Finds the copies for `--status`, and whether their processes run. It changes no file.

use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use towpath_local_log::{check_space, is_in_use};

use crate::printer::Printer;
use crate::replicate::{ReplicateArgs, directory};

/// A data directory that has a copy.
#[derive(Debug)]
pub(super) struct StoredCopy {
    /// The name that applies if there is no status file.
    pub(super) name: String,
    pub(super) directory: PathBuf,
    pub(super) status_file: PathBuf,
    pub(super) is_running: bool,
    pub(super) is_disk_full: bool,
    /// When the process last wrote a file. It applies if there is no status file.
    pub(super) written_ms: i64,
    pub(super) remove_command: String,
}

/// Returns the copy with a valid name, or without a name, all copies.
pub(super) fn find(args: &ReplicateArgs, name: Option<&str>, printer: &mut Printer) -> Vec<StoredCopy> {
    let directories = match (&args.process.data_dir, name) {
        (Some(chosen), _) => vec![std::path::absolute(chosen).unwrap_or_else(|_| chosen.clone())],
        (None, Some(name)) => Vec::from_iter(directory::default(name, printer)),
        (None, None) => directory::all_defaults(),
    };
    let copies = directories.into_iter();
    copies
        .filter_map(|directory| stored_copy(args, name, directory))
        .collect()
}

/// Returns `None` if the directory has no copy.
fn stored_copy(args: &ReplicateArgs, name: Option<&str>, directory: PathBuf) -> Option<StoredCopy> {
    let written_ms = ["db", "log/log.db", "log/log.db-wal"]
        .iter()
        .filter_map(|file| modified_ms(&directory.join(file)))
        .max()?;
    let name = match name {
        Some(name) => name.to_owned(),
        None => directory.file_name()?.to_string_lossy().into_owned(),
    };
    Some(StoredCopy {
        remove_command: args.process.remove_command(&name, &directory),
        name,
        status_file: directory::status_file(&directory),
        is_running: is_in_use(&directory.join("log")),
        is_disk_full: check_space(&directory).is_err(),
        written_ms,
        directory,
    })
}

fn modified_ms(file: &Path) -> Option<i64> {
    let modified = file.metadata().ok()?.modified().ok()?;
    modified
        .duration_since(UNIX_EPOCH)
        .ok()?
        .as_millis()
        .try_into()
        .ok()
}
