//! The state of the copy of `towpath replicate` at one time. Its output, its `/health` and `--status` all show it.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use towpath_wire::v1::{Pipeline, PipelineFinding};

use super::reasons::{DEGRADED, DISK_FULL, FAILING, NO_STATUS, UNAVAILABLE};

/// An older snapshot says nothing about the copy. The age exceeds the observer's timeout plus its interval between
/// writes of the status file.
const MAX_SNAPSHOT_AGE_MS: i64 = 15_000;

pub(super) const HEALTHY: &str = "HEALTHY";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Phase {
    #[default]
    Starting,
    Copying,
    Following,
    Waiting,
    Paused,
    Stopped,
}

/// The state of a copy at one time. It is also the content of the status file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Snapshot {
    pub(super) observed_ms: i64,
    pub(super) phase: Phase,
    /// The replication slot of a PostgreSQL source.
    pub(super) slot: Option<String>,
    pub(super) retained_bytes: Option<u64>,
    /// Its reasons are worded for the command, and sanitized.
    pub(super) pipeline: Pipeline,
}

/// The state of a data directory whose disk is full.
#[derive(Debug)]
pub(super) struct FullDisk {
    pub(super) directory: PathBuf,
    /// Whether no changes are copied. Until then, the copy uses the space that it had kept in reserve.
    pub(super) is_blocking: bool,
}

impl Phase {
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Starting => "Starting",
            Self::Copying => "Copying",
            Self::Following => "Following changes",
            Self::Waiting => "Waiting",
            Self::Paused => "Paused",
            Self::Stopped => "Stopped",
        }
    }
}

impl Snapshot {
    /// Adds what the reader of a snapshot knows now: that the snapshot is too old, or that the disk is full.
    pub(super) fn update(&mut self, disk: Option<FullDisk>) {
        if self.is_outdated() {
            self.add_missing_status();
        }
        self.add_disk(disk);
    }

    pub(super) fn is_outdated(&self) -> bool {
        towpath_clock::now_ms() - self.observed_ms > MAX_SNAPSHOT_AGE_MS
    }

    pub(super) fn has_full_disk(&self) -> bool {
        self.pipeline
            .reasons
            .iter()
            .any(|reason| reason.code == DISK_FULL)
    }

    pub(super) fn add_missing_status(&mut self) {
        self.pipeline.lag_ms = None;
        self.add_reason(PipelineFinding {
            code: NO_STATUS.to_owned(),
            severity: FAILING.to_owned(),
            message: "the process reports no status, so it may be copying nothing".to_owned(),
            fix: "unless it is still starting, check its output, its disk and the machine's load".to_owned(),
            ..PipelineFinding::default()
        });
    }

    pub(super) fn add_disk(&mut self, disk: Option<FullDisk>) {
        let Some(disk) = disk else { return };
        let (severity, effect) = if disk.is_blocking {
            // Remove the effects of the full disk: the source cannot write the log, nor the process its status file.
            let Pipeline { reasons, source, .. } = &mut self.pipeline;
            reasons
                .retain(|one| one.code != NO_STATUS && (one.code != UNAVAILABLE || one.connector != *source));
            (FAILING, "so no changes are copied")
        } else {
            (DEGRADED, "and the copy is using its last reserve")
        };
        self.add_reason(PipelineFinding {
            code: DISK_FULL.to_owned(),
            severity: severity.to_owned(),
            message: format!("the disk of {} is full, {effect}", disk.directory.display()),
            fix: "free some space on that disk".to_owned(),
            ..PipelineFinding::default()
        });
    }

    /// Lists `reason` first, in place of one with the same code, and lowers the verdict to its severity.
    fn add_reason(&mut self, reason: PipelineFinding) {
        if reason.severity == FAILING {
            self.phase = Phase::Waiting;
        }
        if self.pipeline.verdict != FAILING {
            self.pipeline.verdict.clone_from(&reason.severity);
        }
        self.pipeline.reasons.retain(|other| other.code != reason.code);
        self.pipeline.reasons.insert(0, reason);
    }

    /// Whether changes are copied, and will continue to be.
    pub(super) fn is_working(&self) -> bool {
        matches!(self.phase, Phase::Copying | Phase::Following) && !self.has_full_disk()
    }

    /// The verdict in lower case, or the phase of a copy that has no problem but is not running.
    pub(super) fn health(&self) -> String {
        let is_idle = !matches!(self.phase, Phase::Copying | Phase::Following);
        if is_idle && ![FAILING, DEGRADED].contains(&self.pipeline.verdict.as_str()) {
            return self.phase.title().to_lowercase();
        }
        self.pipeline.verdict.to_lowercase()
    }
}
