//! Records the last durable log index and vote in a small file next to the database.
//!
//! sled treats the first damaged record as the end of its log and silently drops the rest. A node that has lost
//! acknowledged data must not vote or serve, so this file records what must be present. It is written after each sync
//! but is not synced itself: after a power failure it may lag behind the log, but is never ahead of it.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Serialize};

use super::DiskError;
use crate::types::Vote;

const NAME: &str = "durable";

/// The size of the marker file, which is padded with spaces to one sector and written in a single call.
const MARK_BYTES: usize = 512;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Durable {
    /// The index of the last log entry.
    pub(super) last: Option<u64>,
    pub(super) vote: Option<Vote>,
}

#[derive(Debug)]
pub(super) struct Mark {
    file: File,
    name: PathBuf,
    /// A std mutex: held for one small write.
    durable: Mutex<Durable>,
}

impl Mark {
    pub(super) fn open(dir: &Path) -> std::io::Result<Self> {
        let name = dir.join(NAME);
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&name)?;
        let mut bytes = Vec::new();
        std::io::Read::read_to_end(&mut &file, &mut bytes)?;

        let durable = if bytes.is_empty() {
            Durable::default()
        } else {
            serde_json::from_slice(&bytes).unwrap_or_else(|error| {
                // The marker can be unreadable only after a power failure during its write. It is only a safeguard, so
                // continue.
                tracing::warn!(%error, "cannot read the log's durability marker; continuing without it");
                Durable::default()
            })
        };

        Ok(Self {
            file,
            name,
            durable: Mutex::new(durable),
        })
    }

    pub(super) fn get(&self) -> Durable {
        *self.durable.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Durable)) -> Result<(), DiskError> {
        let mut durable = self.durable.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut durable);
        let mut bytes = super::encode(&*durable);
        bytes.resize(MARK_BYTES.max(bytes.len()), b' ');
        let written = self.file.write_all_at(&bytes, 0);
        written.map_err(|source| DiskError::Sync {
            file: self.name.clone(),
            source,
        })
    }
}
