//! A node's audit log: executed and denied requests, as JSON lines. The latest entries are also kept in memory for the
//! API.

use std::collections::VecDeque;
use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::Serialize;
use towpath_rest::iso;
use towpath_state::KeyChange;
use towpath_transport::Connection;
use towpath_types::SettingError;

use super::limits::Bucket;
use crate::clock::now_ms;

const MAX_IN_MEMORY: usize = 1_000;
/// The maximum length of a text field. Longer texts are truncated, because clients control them.
const MAX_TEXT_BYTES: usize = 512;
/// Rate limit for logging denials, so that unauthenticated clients cannot quickly fill the disk. Denials over the limit
/// are only counted.
const REFUSALS_PER_SECOND: u32 = 10;
const REFUSAL_BURST: u32 = 1_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome {
    Done,
    Failed,
    Refused,
    /// The client disconnected or the request timed out. The change may have been applied.
    #[default]
    Unknown,
}

#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Entry {
    /// A sequence number that restarts at 1 when the node starts.
    pub(super) number: u64,
    pub(super) time: Option<String>,
    pub(super) user: Option<String>,
    pub(super) login: Option<&'static str>,
    pub(super) certificate: Option<String>,
    pub(super) address: String,
    pub(super) action: &'static str,
    pub(super) target: Option<String>,
    pub(super) outcome: Outcome,
    pub(super) status: Option<String>,
    pub(super) reason: Option<String>,
    pub(super) changes: Vec<KeyChange>,
    pub(super) more_changes: u32,
    /// The number of denials that were not logged since the previous entry.
    pub(super) skipped_refusals: u64,
}

#[derive(Debug)]
pub(crate) struct Audit {
    /// The audit log file, if any. Without one, denials still go to the node's log.
    file: Option<PathBuf>,
    /// A std mutex: held while a line is appended, so that lines are in order.
    latest: Mutex<Latest>,
}

#[derive(Debug)]
struct Latest {
    entries: VecDeque<Entry>,
    refusals: Bucket,
    skipped_refusals: u64,
}

impl Audit {
    pub(super) fn open(file: Option<PathBuf>) -> Result<Self, SettingError> {
        if let Some(file) = &file {
            append(file, "").map_err(|error| {
                SettingError::new(
                    "--audit-log",
                    format!("names `{}`, which cannot be written: {error}", file.display()),
                )
            })?;
        }
        let latest = Latest {
            entries: VecDeque::new(),
            refusals: Bucket::new(REFUSALS_PER_SECOND, REFUSAL_BURST),
            skipped_refusals: 0,
        };
        Ok(Self {
            file,
            latest: Mutex::new(latest),
        })
    }

    pub(crate) fn is_on(&self) -> bool {
        self.file.is_some()
    }

    pub(crate) fn entries_after(&self, number: u64) -> Vec<Entry> {
        self.lock()
            .entries
            .iter()
            .filter(|entry| entry.number > number)
            .cloned()
            .collect()
    }

    pub(crate) fn refused_connection(&self, from: &Connection, reason: &str) {
        self.record(Entry {
            certificate: from.subject.as_ref().map(ToString::to_string),
            address: from.address.to_string(),
            action: "connect",
            outcome: Outcome::Refused,
            reason: Some(reason.to_owned()),
            ..Entry::default()
        });
    }

    pub(super) fn record(&self, mut entry: Entry) {
        for text in [&mut entry.user, &mut entry.target, &mut entry.reason]
            .into_iter()
            .flatten()
        {
            text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
            text.shrink_to_fit();
        }

        let mut latest = self.lock();
        if entry.outcome == Outcome::Refused {
            if !latest.refusals.take() {
                latest.skipped_refusals += 1;
                return;
            }
            let Entry {
                address,
                action,
                user,
                certificate,
                reason,
                ..
            } = &entry;
            tracing::warn!(address, action, user, certificate, reason, "client refused");
        }

        let Some(file) = &self.file else { return };
        entry.number = latest.entries.back().map_or(1, |last| last.number + 1);
        entry.time = i64::try_from(now_ms()).ok().and_then(iso);
        entry.skipped_refusals = std::mem::take(&mut latest.skipped_refusals);
        let line = serde_json::to_string(&entry).expect("an entry has a JSON form");
        if let Err(error) = append(file, &format!("{line}\n")) {
            tracing::error!(%error, entry = line, "the audit log cannot be written");
        }

        if latest.entries.len() == MAX_IN_MEMORY {
            latest.entries.pop_front();
        }
        latest.entries.push_back(entry);
    }

    fn lock(&self) -> MutexGuard<'_, Latest> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Appends `text` to the audit log. Reopens the file each time, so that it can be rotated by renaming.
fn append(file: &Path, text: &str) -> io::Result<()> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(file)?
        .write_all(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn audit_log_rate_limits_denials_but_still_records_changes() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let audit = Audit::open(Some(file.path().to_owned())).unwrap();
        for outcome in [Outcome::Refused; 1_500].into_iter().chain([Outcome::Done]) {
            audit.record(Entry {
                outcome,
                ..Entry::default()
            });
        }
        assert_eq!(
            std::fs::read_to_string(file.path()).unwrap().lines().count(),
            1_001
        );
        assert_eq!(audit.entries_after(0).len(), MAX_IN_MEMORY);
        let last = &audit.entries_after(1_000)[0];
        assert_eq!((last.outcome, last.skipped_refusals), (Outcome::Done, 500));
    }
}
