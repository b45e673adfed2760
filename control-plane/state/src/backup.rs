//! The backup file format: a one-line JSON header followed by the state in snapshot format. This module does no file
//! I/O. Raft snapshots do not use it; they carry openraft's metadata instead.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use towpath_types::{Epoch, Protocol, Revision};

use crate::apply::mark_unassigned;
use crate::index::Index;
use crate::persisted::DecodeError;
use crate::{ClusterState, Unit};

/// The newest format version that this build reads. A backup's format version is the protocol of its state.
const BACKUP_VERSION: u32 = Protocol::CURRENT.get();

/// The maximum length of the header line.
const MAX_HEADER_BYTES: usize = 4_096;

/// How much the revision of a restored state is raised: more changes than a cluster makes in its lifetime. All new
/// epochs are then higher than any that the old cluster issued after the backup.
const RESTORE_REVISION_GAP: u64 = 1 << 40;

/// Whether a revision belongs to a cluster that was restored from a backup.
#[must_use]
pub fn is_after_restore(revision: u64) -> bool {
    revision >= RESTORE_REVISION_GAP
}

#[derive(Debug, Serialize, Deserialize)]
struct Header {
    towpath_backup: u32,
    revision: Revision,
    bytes: u64,
    /// The checksum of everything after the header line, in hexadecimal.
    sha256: String,
}

/// The header field that every format version has.
#[derive(Deserialize)]
struct AnyHeader {
    towpath_backup: u32,
}

/// Why a file cannot be restored as a backup by this build.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("it is not a backup: it lacks the header line that `kcctl cluster backup` writes")]
    NotABackup,
    #[error(
        "it was written by a newer version (format {found}, this build reads up to {BACKUP_VERSION}): restore it with \
         that version"
    )]
    Newer { found: u32 },
    #[error("it is cut off: {found} of {wanted} bytes are there; copy it again, or take another backup")]
    CutOff { found: u64, wanted: u64 },
    #[error("it is damaged: more follows after its {wanted} bytes; copy it again, or take another backup")]
    TooLong { wanted: u64 },
    #[error("it is damaged: its checksum does not match its header; copy it again, or take another backup")]
    Damaged,
    #[error("the state in it cannot be used")]
    State(#[source] DecodeError),
}

impl ClusterState {
    /// Returns the contents of a backup file. Configurations are included as submitted, with their secrets.
    pub fn to_backup(&self) -> Vec<u8> {
        let state = self.encode();
        let header = Header {
            towpath_backup: self.protocol().get(),
            revision: self.revision(),
            bytes: count(&state),
            sha256: checksum(&state),
        };
        let mut file = serde_json::to_vec(&header).expect("a header has a JSON form");
        file.push(b'\n');
        file.extend_from_slice(&state);
        file
    }

    /// Verifies a backup file and returns the state that it holds.
    pub fn from_backup(file: &[u8]) -> Result<Self, BackupError> {
        let first = file.iter().take(MAX_HEADER_BYTES).position(|byte| *byte == b'\n');
        let (line, state) = file.split_at(first.ok_or(BackupError::NotABackup)?);
        let any: AnyHeader = serde_json::from_slice(line).map_err(|_| BackupError::NotABackup)?;
        if any.towpath_backup > BACKUP_VERSION {
            return Err(BackupError::Newer {
                found: any.towpath_backup,
            });
        }

        let header: Header = serde_json::from_slice(line).map_err(|_| BackupError::NotABackup)?;
        let state = state.get(1..).unwrap_or_default();

        let found = count(state);
        let wanted = header.bytes;
        if found < wanted {
            return Err(BackupError::CutOff { found, wanted });
        }
        if found > wanted {
            return Err(BackupError::TooLong { wanted });
        }
        if checksum(state) != header.sha256 {
            return Err(BackupError::Damaged);
        }

        Self::decode(state).map_err(BackupError::State)
    }

    /// Prepares a restored state for a new cluster. Units still running on the old cluster's workers must not be
    /// mistaken for current ones, so this removes all workers and assignments and raises every epoch above any that
    /// they have seen.
    #[must_use]
    pub fn into_restored(mut self) -> Self {
        let tables = &mut self.tables;
        tables.revision = Revision(tables.revision.get().saturating_add(RESTORE_REVISION_GAP));
        let epoch = Epoch(tables.revision.get());
        tables.workers.clear();
        tables.leaving.clear();
        tables.drained.clear();
        for verifications in tables.verifications.values_mut() {
            Arc::make_mut(verifications).end_for_restore();
        }
        for connector in tables.connectors.values_mut() {
            // Start a new task set, so that the old cluster's exactly-once tasks are fenced.
            connector.task_set = epoch;
            let tasks = connector.tasks.iter_mut().map(|task| &mut task.unit);
            for unit in std::iter::once(&mut connector.unit).chain(tasks) {
                forget_holder(unit, epoch);
            }
        }
        self.index = Index::from_tables(&self.tables);
        self
    }
}

fn forget_holder(unit: &mut Unit, epoch: Epoch) {
    unit.epoch = epoch;
    unit.holder = None;
    unit.headed_for = None;
    mark_unassigned(unit);
}

fn count(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).expect("a length fits 64 bits")
}

fn checksum(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}
