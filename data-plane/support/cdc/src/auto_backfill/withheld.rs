//! The tables whose changes `auto.backfill` withholds, and how they are reported. It does not queue reads.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_connector_kit::{Backoff, Jitter};

use super::Extent;
use crate::requests::Collection;
use crate::validation::MAX_LISTED;

/// How long a reload may wait for its read before the status reports it.
pub(super) const REPORT_DELAY: Duration = Duration::from_secs(10);
/// The longest pause before a failed read is retried, as a multiple of the retry interval.
const MAX_BACKOFF: u32 = 64;

/// The tables that cannot be copied, by name, and the tables that wait for their reload.
///
/// Invariants:
/// - `finding` describes the current `tables`.
/// - A table that is reloading is still reported, but its changes are not withheld.
/// - While `auto.backfill` is off, no table awaits a truncation.
#[derive(Debug, Default)]
pub(crate) struct Withheld {
    tables: BTreeMap<String, Entry>,
    finding: Option<Finding>,
    /// The tables that have an [`Extent::Reload`] or an [`Extent::Trial`] in the queue, and since when.
    waiting: BTreeMap<String, Instant>,
    /// Whether `auto.backfill` is off, so that nothing is withheld. The queue can still hold a reload from when it was
    /// on.
    is_disabled: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Entry {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    reason: String,
    /// The table's changes flow again, but it is reported until its backfill succeeds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_reloading: bool,
    /// A value could not be converted, so the next reload starts with an [`Extent::Trial`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    needs_trial: bool,
    /// The number of consecutive reads that failed, and the time of the last failure.
    #[serde(skip)]
    failures: Option<(u32, Instant)>,
}

impl Withheld {
    pub(crate) fn new(tables: BTreeMap<String, Entry>) -> Self {
        let mut withheld = Self {
            tables,
            ..Self::default()
        };
        withheld.describe();
        withheld
    }

    /// Returns the form that is stored in an offset, or `None` if no table is withheld. Only the reasons that the
    /// status shows are stored.
    pub(crate) fn stored(&self) -> Option<BTreeMap<&str, Entry>> {
        let entries = self.tables.iter().enumerate().map(|(index, (name, entry))| {
            let reason = if index < MAX_LISTED { &entry.reason } else { "" };
            let entry = Entry {
                reason: reason.to_owned(),
                ..*entry
            };
            (name.as_str(), entry)
        });
        (!self.tables.is_empty()).then(|| entries.collect())
    }

    /// Withholds the table's changes, and resets its count of failed reads.
    pub(super) fn insert(&mut self, table: &str, reason: &str) {
        let entry = Entry {
            reason: reason.to_owned(),
            needs_trial: self.needs_trial(table),
            ..Entry::default()
        };
        self.tables.insert(table.to_owned(), entry);
        self.describe();
    }

    /// Reports the table without withholding its changes.
    pub(super) fn insert_reloading(&mut self, table: &str, reason: &str) {
        let entry = self.tables.entry(table.to_owned()).or_default();
        entry.reason = reason.to_owned();
        entry.is_reloading = true;
        self.describe();
    }

    pub(super) fn mark_reloading(&mut self, table: &str) {
        if let Some(entry) = self.tables.get_mut(table) {
            entry.is_reloading = true;
            self.describe();
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self {
            is_disabled: self.is_disabled,
            ..Self::default()
        };
    }

    /// Forgets all tables, because `auto.backfill` is off.
    pub(super) fn disable(&mut self) {
        self.is_disabled = true;
        self.clear();
    }

    pub(crate) fn is_disabled(&self) -> bool {
        self.is_disabled
    }

    /// Returns why the table's changes are withheld, or `None` if they are not.
    #[inline]
    pub(super) fn reason(&self, table: &str) -> Option<&str> {
        let entry = self.tables.get(table)?;
        (!entry.is_reloading).then_some(&entry.reason)
    }

    /// The name of each table whose changes are withheld, and the reason.
    pub(crate) fn reasons(&self) -> impl Iterator<Item = (&String, &String)> {
        let withheld = self.tables.iter().filter(|(_, entry)| !entry.is_reloading);
        withheld.map(|(name, entry)| (name, &entry.reason))
    }

    #[inline]
    pub(super) fn awaits_truncation(&self, table: &str) -> bool {
        self.waiting.contains_key(table)
    }

    pub(crate) fn remove(&mut self, table: &str) {
        if self.tables.remove(table).is_some() {
            self.describe();
        }
    }

    pub(crate) fn note_queue(&mut self, queue: &[Collection]) {
        if self.is_disabled {
            return;
        }

        let mut earlier = mem::take(&mut self.waiting);
        let is_waiting = |read: &&Collection| matches!(read.automatic, Some(Extent::Reload | Extent::Trial));
        for read in queue.iter().filter(is_waiting) {
            let entry = earlier.remove_entry(&read.name);
            self.waiting
                .extend([entry.unwrap_or_else(|| (read.name.clone(), Instant::now()))]);
        }
    }

    pub(crate) fn failures(&self, table: &str) -> u32 {
        let failures = self.tables.get(table).and_then(|entry| entry.failures);
        failures.map_or(0, |(count, _)| count)
    }

    pub(crate) fn set_failures(&mut self, table: &str, count: u32) {
        if let Some(entry) = self.tables.get_mut(table) {
            entry.failures = Some((count, Instant::now()));
        }
    }

    pub(super) fn is_retry_due(&self, table: &str, interval: Duration) -> bool {
        let failures = self.tables.get(table).and_then(|entry| entry.failures);
        let backoff = Backoff::new(interval, interval.saturating_mul(MAX_BACKOFF)).with_jitter(Jitter::None);
        failures.is_none_or(|(count, at)| at.elapsed() >= backoff.wait_after(count - 1))
    }

    pub(super) fn needs_trial(&self, table: &str) -> bool {
        self.tables.get(table).is_some_and(|entry| entry.needs_trial)
    }

    pub(super) fn set_needs_trial(&mut self, table: &str, needs_trial: bool) {
        if let Some(entry) = self.tables.get_mut(table) {
            entry.needs_trial = needs_trial;
        }
    }

    pub(super) fn finding(&self) -> Option<Finding> {
        self.finding.clone()
    }

    /// Explains in the task's trace why a reload does not start. `current` is the read in progress.
    pub(super) fn delayed_reloads(&self, current: Option<&Collection>, is_paused: bool) -> Option<Finding> {
        let waiting = self.waiting.iter();
        let delayed = waiting.filter(|(_, since)| is_paused || since.elapsed() >= REPORT_DELAY);
        let delayed: Vec<_> = delayed.take(MAX_LISTED).map(|(name, _)| name.as_str()).collect();
        let current = current.filter(|_| !delayed.is_empty())?;

        let (cause, fix) = if is_paused {
            (
                "incremental snapshots are paused".to_owned(),
                "send a `resume-snapshot` signal",
            )
        } else if current.automatic == Some(Extent::Trial) {
            (
                format!("the rows of the table {} are checked first", current.name),
                "",
            )
        } else {
            (
                format!("the table {} is read first", current.name),
                "if that makes no progress, end the transactions that lock or write it",
            )
        };

        let message = format!(
            "the changes of {} are withheld until a reload can start, because {cause}",
            delayed.join(", ")
        );
        Some(Finding::new(
            FindingKind::NeedsBackfill,
            Severity::Degraded,
            message,
            fix,
        ))
    }

    fn describe(&mut self) {
        let line = |(name, entry): (&String, &Entry)| {
            let reason = &entry.reason;
            if entry.is_reloading {
                format!("the table {name} is being reloaded after this error: {reason}")
            } else {
                format!("the changes of the table {name} are withheld until it can be reloaded: {reason}")
            }
        };
        let mut lines: Vec<_> = self.tables.iter().take(MAX_LISTED).map(line).collect();
        if self.tables.len() > MAX_LISTED {
            lines.push(format!(
                "{} more tables are withheld",
                self.tables.len() - MAX_LISTED
            ));
        }

        let kind = if self.tables.values().all(|entry| entry.is_reloading) {
            FindingKind::NeedsBackfill
        } else {
            FindingKind::IncompleteCopy
        };
        // Leave the finding's fix empty, because each reason includes its own.
        self.finding =
            (!lines.is_empty()).then(|| Finding::new(kind, Severity::Degraded, lines.join("\n"), ""));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reloading_table_is_reported_but_not_withheld() {
        let mut withheld = Withheld::default();
        withheld.insert("a.t", "it has no key");
        assert_eq!(withheld.reason("a.t"), Some("it has no key"));

        withheld.mark_reloading("a.t");
        assert_eq!(withheld.reason("a.t"), None);
        assert!(withheld.finding().is_some());

        withheld.remove("a.t");
        assert!(withheld.finding().is_none());
    }

    #[test]
    fn no_table_awaits_a_truncation_while_auto_backfill_is_off() {
        let queue = [Collection::automatic("a.t", Extent::Reload)];
        let mut withheld = Withheld::default();
        withheld.note_queue(&queue);
        assert!(withheld.awaits_truncation("a.t"));

        withheld.disable();
        withheld.note_queue(&queue);
        assert!(!withheld.awaits_truncation("a.t"));
    }
}
