//! The migration journal. It records what the clusters cannot report once a connector is stopped in both: where it last
//! ran, and whether it should run. The file holds no configurations, and so no secrets.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use towpath_types::TargetState;

use super::sides::Sides;
use crate::failure::{MigrateError, Side};
use crate::files;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The cluster with the newest offsets. The connector may be started only there.
    pub(super) owner: Side,
    /// The connector's state before the move.
    pub(super) state: TargetState,
    /// Whether the connector had tasks before the move. Some connectors run without any, and then none are expected
    /// afterwards.
    pub(super) had_tasks: bool,
    /// Whether the connector had failed in Kafka Connect before the move. If so, it is not expected to run after a
    /// rollback.
    #[serde(default)]
    pub(super) had_failed: bool,
    pub(super) is_finished: bool,
    /// Checksum of the configuration that both sides last had in common.
    pub(super) config: Option<u32>,
    /// Checksum of a source's offsets when they were last copied between the clusters.
    pub(super) offsets: Option<u32>,
}

/// Computes a checksum that is independent of the order of the items.
pub(super) fn checksum(items: impl Iterator<Item = impl Serialize>) -> u32 {
    let each = items.map(|item| crc32fast::hash(&serde_json::to_vec(&item).unwrap_or_default()));
    each.fold(0, u32::wrapping_add)
}

#[derive(Serialize, Deserialize)]
pub(super) struct Journal {
    #[serde(skip)]
    path: PathBuf,
    connect: String,
    towpath: String,
    connectors: BTreeMap<String, Entry>,
}

impl Journal {
    /// Reads the journal. A missing file is treated as an empty journal.
    pub(super) fn read(path: &Path, sides: &Sides<'_>) -> Result<Self, MigrateError> {
        let empty = Self {
            path: path.to_owned(),
            connect: sides.connect.url.clone(),
            towpath: sides.towpath.url.clone(),
            connectors: BTreeMap::new(),
        };

        let found = std::fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        let Self {
            connect,
            towpath,
            connectors,
            ..
        } = match found {
            Ok(found) => found,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(empty),
            Err(error) => return Err(unusable(path, error)),
        };

        if connect != empty.connect || towpath != empty.towpath {
            return Err(MigrateError::OtherJournal {
                path: empty.path,
                connect,
                towpath,
            });
        }
        Ok(Self { connectors, ..empty })
    }

    pub(super) fn get(&self, name: &str) -> Option<Entry> {
        self.connectors.get(name).copied()
    }

    pub(super) fn unfinished(&self, name: &str) -> Option<Entry> {
        self.get(name).filter(|entry| !entry.is_finished)
    }

    pub(super) fn unfinished_names(&self) -> impl Iterator<Item = &String> {
        self.connectors
            .keys()
            .filter(|name| self.unfinished(name).is_some())
    }

    /// Returns once the entry is on disk. On error, the previous entry remains in effect.
    pub(super) fn record(&mut self, name: &str, entry: Entry) -> Result<(), MigrateError> {
        let before = self.connectors.clone();
        self.connectors.insert(name.to_owned(), entry);
        self.save().map_err(|error| {
            self.connectors = before;
            unusable(&self.path, error)
        })
    }

    fn save(&self) -> io::Result<()> {
        let file = files::temp_file_next_to(&self.path)?;
        std::fs::write(&file, serde_json::to_vec_pretty(self)?)?;
        files::persist(file, &self.path)
    }
}

/// Locks the journal against other commands until the returned file is dropped. The lock is a separate file because
/// saving replaces the journal.
pub(super) fn lock(path: &Path) -> Result<File, MigrateError> {
    let file = File::create(path.with_added_extension("lock")).map_err(|error| unusable(path, error))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(MigrateError::Busy(path.to_owned())),
        Err(TryLockError::Error(error)) => Err(unusable(path, error)),
    }
}

fn unusable(path: &Path, source: io::Error) -> MigrateError {
    MigrateError::Journal {
        path: path.to_owned(),
        source,
    }
}
