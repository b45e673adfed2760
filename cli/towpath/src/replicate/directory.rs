//! Finds, prepares and removes the data directory of `towpath replicate`, without touching the user's own files in it.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use towpath_kafka_api::KafkaClients;
use towpath_kcctl::embedded::Level;
use towpath_rest::TOKEN_FILE;

use crate::printer::Printer;

const DATA_DIR: &str = "TOWPATH_DATA_DIR";

/// Returns the directory of a pipeline without `--data-dir`.
pub(super) fn default(name: &str, printer: &mut Printer) -> Option<PathBuf> {
    let Some(data_dir) = std::env::var_os(DATA_DIR).and_then(|path| std::path::absolute(path).ok()) else {
        return in_user_state(name);
    };
    let in_data_dir = data_dir.join("pipelines").join(name);

    // Prefer an existing directory in the user's state folder. Starting in an empty directory would copy everything
    // again, and abandon the existing pipeline's replication slot.
    match in_user_state(name).filter(|existing| existing.is_dir() && !in_data_dir.exists()) {
        Some(existing) => {
            printer.message(
                Level::Info,
                &format!(
                    "note: `{DATA_DIR}` is not used, because the pipeline's files are already in {}",
                    existing.display()
                ),
            );
            Some(existing)
        }
        None => Some(in_data_dir),
    }
}

/// Returns the subdirectories of the places that [`default`] chooses from, sorted.
pub(super) fn all_defaults() -> Vec<PathBuf> {
    let in_data_dir = std::env::var_os(DATA_DIR).map(|path| Path::new(&path).join("pipelines"));
    let parents = in_data_dir.into_iter().chain(in_user_state(""));
    let entries = parents.filter_map(|parent| parent.read_dir().ok()).flatten();
    let mut all: Vec<_> = entries.filter_map(|entry| Some(entry.ok()?.path())).collect();
    all.sort();
    all
}

/// Returns the file that `--status` reads. It is in the log's folder, which a move to Kafka deletes.
pub(super) fn status_file(dir: &Path) -> PathBuf {
    dir.join("log/status.json")
}

fn in_user_state(name: &str) -> Option<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let in_home = || Some(std::env::home_dir()?.join(".local/state"));
    let state = state.filter(|path| path.is_absolute()).or_else(in_home)?;
    Some(state.join("towpath").join(name))
}

/// Makes the directory private. Refuses a directory that has another purpose, such as a home directory.
pub(super) fn prepare(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    // An interrupted first start or removal leaves some of the files, without `durable`.
    let has_log = dir.join("log/log.db").is_file();
    let is_expected = |name: &String| match name.as_str() {
        "log" | "lost+found" => true,
        "db" | "conf" | "blobs" | TOKEN_FILE => has_log,
        name => has_log && is_snapshot(name),
    };
    if !dir.join("durable").is_file() && !names(dir)?.iter().all(is_expected) {
        return Err(io::Error::other(
            "it has other files; name a new or empty one with `--data-dir`",
        ));
    }
    fs::set_permissions(dir, Permissions::from_mode(0o700)).map_err(|error| {
        let advice = "name a new subdirectory of it with `--data-dir`";
        io::Error::other(format!("it cannot be made private: {error}; {advice}"))
    })
}

/// Removes the files of the stopped control plane while `log` still locks the directory, and then the log.
pub(super) fn remove(dir: &Path, log: Arc<dyn KafkaClients>) -> io::Result<()> {
    // Remove `durable` and the snapshots first, because without `db` they would make the next start report lost data.
    remove_files(dir, |name| name == "durable" || is_snapshot(name))?;
    remove_files(dir, |name| ["db", "conf", TOKEN_FILE].contains(&name))?;
    remove_files(&dir.join("blobs"), |name| name.parse::<u64>().is_ok())?;
    // Close the log before removing it, because an open log would recreate its files.
    drop(log);
    remove_files(&dir.join("log"), |name| {
        [
            "log.db",
            "log.db-wal",
            "log.db-shm",
            "reserve",
            "status.json",
            "status.new",
        ]
        .contains(&name)
    })?;
    for folder in ["blobs", "log", ""] {
        let _has_other_files = fs::remove_dir(dir.join(folder));
    }
    Ok(())
}

fn is_snapshot(name: &str) -> bool {
    name.strip_prefix("snap.")
        .is_some_and(|id| id.len() == 16 && u64::from_str_radix(id, 16).is_ok())
}

fn remove_files(dir: &Path, is_own: impl Fn(&str) -> bool) -> io::Result<()> {
    let mut own = names(dir)?.into_iter().filter(|name| is_own(name));
    own.try_for_each(|name| fs::remove_file(dir.join(name)))
}

fn names(dir: &Path) -> io::Result<Vec<String>> {
    let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
    dir.read_dir()?.map(name).collect()
}
