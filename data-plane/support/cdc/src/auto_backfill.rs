//! The part of `auto.backfill` that does not depend on the database: the reads that a connector queues for itself, and
//! the tables whose changes it withholds. The connector decides when a table needs either.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use towpath_connect::metrics::SnapshotProgress;
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_connector_kit::{SettingError, Values};
use tracing::{info, warn};

use crate::metrics::count;
use crate::requests::{Collection, Cursor, Requests};
use crate::validation::{MAX_LISTED, listed};
use crate::{Operation, SnapshotMode};

pub const KEY: &str = "auto.backfill";
pub(crate) const INTERVAL_KEY: &str = "auto.backfill.interval.ms";
/// A worker cannot commit an offset above 1 MiB. The rest of that is left for the position.
const MAX_STATE_BYTES: usize = 1000 << 10;
/// How long a reload may wait for its read before the status reports it.
const REPORT_DELAY: Duration = Duration::from_secs(10);
/// The longest pause before a failed read is retried, in intervals.
const MAX_BACKOFF: u32 = 64;

/// How much of a table an automatic read covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Extent {
    Table,
    OneRow,
    /// The whole table, after a truncate event that has not been emitted yet.
    Reload,
    /// The whole table, without emitting it. The read becomes a [`Self::Reload`] if every row can be converted.
    Trial,
}

/// The tables that cannot be copied, by name.
#[derive(Debug, Default)]
pub(crate) struct Withheld {
    tables: BTreeMap<String, Entry>,
    finding: Option<Finding>,
    /// The tables that have an [`Extent::Reload`] or an [`Extent::Trial`] in the queue, and since when.
    waiting: BTreeMap<String, Instant>,
    /// Whether `auto.backfill` is off, so that nothing is withheld. The queue can still have a reload from before.
    pub(crate) is_disabled: bool,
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

/// Counts the automatic reads of whole tables since the queue last had none.
#[derive(Debug, Default)]
pub(crate) struct BackfillCounts {
    /// Includes the read in progress.
    queued: usize,
    ended: usize,
    /// The rows of the reads that have ended.
    rows: usize,
}

impl BackfillCounts {
    pub(crate) fn note_queue(&mut self, queue: &[Collection]) {
        self.queued = queue.iter().filter(|read| read.is_automatic_backfill()).count();
        if self.queued == 0 {
            *self = Self::default();
        }
    }

    pub(crate) fn note_end(&mut self, read: &Collection, rows: usize) {
        if read.is_automatic_backfill() {
            self.ended += 1;
            self.rows += rows;
        }
    }
}

/// Returns a finding if the tables' state takes more bytes than an offset has.
pub fn size_finding(bytes: usize) -> Option<Finding> {
    (bytes > MAX_STATE_BYTES).then(|| {
        let message = format!(
            "the connector needs {} KiB in the offset for these tables, but an offset above 1 MiB cannot be committed, so \
             the server would retain its log",
            bytes >> 10
        );
        incomplete_copy(message, "divide the tables among several connectors with `table.include.list`")
    })
}

/// A finding that degrades the connector, appears in the task's trace, and fails a run.
pub fn incomplete_copy(message: String, fix: &str) -> Finding {
    Finding::new(FindingKind::IncompleteCopy, Severity::Degraded, message, fix)
}

/// Returns the interval, or `None` if `auto.backfill` is off.
pub(crate) fn read<F>(
    values: &Values<'_, F>,
    skipped: &[Operation],
    mode: SnapshotMode,
) -> Result<Option<Duration>, SettingError> {
    if !values.flag(KEY) {
        return Ok(None);
    }
    if !skipped.is_empty() {
        return Err(SettingError::new(
            "skipped.operations",
            "must be `none` with `auto.backfill=true`, because a copy needs every change, including truncations",
        ));
    }
    if !mode.streams {
        return Err(SettingError::new(
            KEY,
            "needs a connector that streams changes; choose another `snapshot.mode`",
        ));
    }
    Ok(Some(values.duration_ms(INTERVAL_KEY)))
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

    /// The form in an offset, or `None` if no table is withheld. Only the reasons that the status shows are stored.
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

    fn needs_trial(&self, table: &str) -> bool {
        self.tables.get(table).is_some_and(|entry| entry.needs_trial)
    }

    fn set_needs_trial(&mut self, table: &str, needs_trial: bool) {
        if let Some(entry) = self.tables.get_mut(table) {
            entry.needs_trial = needs_trial;
        }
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
        // Each reason includes its fix.
        self.finding =
            (!lines.is_empty()).then(|| Finding::new(kind, Severity::Degraded, lines.join("\n"), ""));
    }
}

/// Tables have their qualified names, without quotes. Each method updates the offset's fields.
impl Requests {
    /// Queues a read of the whole table, which replaces every other read of it, even one in progress. A withheld table is
    /// not read.
    pub fn backfill(&mut self, table: &str, reason: &str) {
        if self.is_withheld(table) || self.awaits_truncation(table) {
            return;
        }
        if !self.is_backfill_pending(table) {
            info!(table, reason, "the table is backfilled automatically");
        }
        self.remove_reads(|read| read.name == table);
        self.queue.push(Collection::automatic(table, Extent::Table));
        self.refresh();
    }

    /// Queues a read of one row, which tells consumers the table's current columns.
    pub fn send_one_row(&mut self, table: &str) {
        // The first read may already have fetched its last rows.
        let mut waiting = self.queue.iter().skip(1);
        if self.is_withheld(table) || waiting.any(|read| read.name == table && read.automatic.is_some()) {
            return;
        }
        self.queue.push(Collection::automatic(table, Extent::OneRow));
        self.refresh();
    }

    /// Whether an automatic read of the whole table is queued or in progress.
    pub fn is_backfill_pending(&self, table: &str) -> bool {
        let mut reads = self.queue.iter();
        reads.any(|read| read.name == table && read.is_automatic_backfill())
    }

    /// `None` unless an automatic read of a whole table is queued or in progress.
    pub(crate) fn backfill_progress(&self) -> Option<SnapshotProgress> {
        let BackfillCounts { queued, ended, rows } = self.backfills;
        let current = self.queue.first().filter(|read| read.is_automatic_backfill());
        (queued > 0).then(|| SnapshotProgress {
            tables_done: count(ended),
            tables: count(ended + queued),
            rows_done: count(rows + current.map_or(0, |_| self.cursor.rows)),
            estimated_rows: 0,
        })
    }

    /// Whether the current read needs only one row. [`crate::CommonState::emit_chunk`] drops any others.
    pub fn wants_one_row(&self) -> bool {
        self.current_extent() == Some(Extent::OneRow)
    }

    /// `None` unless the current read is automatic.
    pub fn current_extent(&self) -> Option<Extent> {
        self.queue.first()?.automatic
    }

    /// Returns whether the current read was replaced or removed since the last call. The caller must then discard its
    /// reader and any chunk that it has not emitted.
    pub fn take_restart(&mut self) -> bool {
        mem::take(&mut self.is_restarted)
    }

    /// Reports that the table cannot be copied, and removes its reads. `reason` includes the fix. The connector drops
    /// the table's changes while [`Self::is_withheld`] is true.
    pub fn withhold(&mut self, table: &str, reason: &str) {
        if self.withheld_reason(table) == Some(reason) {
            return;
        }
        warn!(
            table,
            reason, "the table's changes are withheld until it can be reloaded"
        );
        let entry = Entry {
            reason: reason.to_owned(),
            needs_trial: self.withheld.needs_trial(table),
            ..Entry::default()
        };
        self.withheld.tables.insert(table.to_owned(), entry);
        self.withheld.describe();
        self.remove_reads(|read| read.name == table);
        self.refresh();
    }

    /// Like [`Self::withhold`], for a value that cannot be converted. Copies then keep their rows until all of the
    /// table's rows have proved convertible.
    pub fn withhold_inconvertible(&mut self, table: &str, reason: &str) {
        self.withhold(table, reason);
        self.withheld.set_needs_trial(table, true);
        self.refresh();
    }

    /// Reports a table until its pending backfill succeeds, without withholding it.
    pub fn report_until_backfilled(&mut self, table: &str, reason: &str) {
        let entry = self.withheld.tables.entry(table.to_owned()).or_default();
        (entry.reason, entry.is_reloading) = (reason.to_owned(), true);
        self.withheld.describe();
        self.refresh();
    }

    #[inline]
    pub fn is_withheld(&self, table: &str) -> bool {
        self.withheld_reason(table).is_some()
    }

    pub fn withheld_reason(&self, table: &str) -> Option<&str> {
        let entry = self.withheld.tables.get(table)?;
        (!entry.is_reloading).then_some(&entry.reason)
    }

    pub fn withheld_tables(&self) -> Vec<String> {
        let tables = self.withheld.tables.keys();
        tables.filter(|name| self.is_withheld(name)).cloned().collect()
    }

    /// Whether a withheld table may be tried again. The pause starts at `interval` and doubles with each failed read.
    pub fn is_retry_due(&self, table: &str, interval: Duration) -> bool {
        let failures = self.withheld.tables.get(table).and_then(|entry| entry.failures);
        failures.is_none_or(|(count, at)| {
            at.elapsed() >= interval.saturating_mul(2_u32.saturating_pow(count - 1).min(MAX_BACKOFF))
        })
    }

    /// Like [`Self::backfill`], but also for a withheld table, whose changes then flow again. The caller emits a
    /// truncate event with the same offset.
    pub fn reload(&mut self, table: &str, reason: &str) {
        if let Some(entry) = self.withheld.tables.get_mut(table) {
            entry.is_reloading = true;
            self.withheld.describe();
        }
        self.backfill(table, reason);
    }

    /// Like [`Self::reload`], but copies keep their rows until the table's first chunk has been read. The connector drops
    /// the table's changes while [`Self::awaits_truncation`] is true.
    pub fn schedule_reload(&mut self, table: &str, reason: &str) {
        if self.awaits_truncation(table) {
            return;
        }
        self.reload(table, reason);
        if let Some(read) = self.queue.last_mut() {
            read.automatic = Some(if self.withheld.needs_trial(table) {
                Extent::Trial
            } else {
                Extent::Reload
            });
        }
        self.refresh();
    }

    /// Turns the current read, an [`Extent::Trial`] that has reached the table's end, into a reload.
    pub(crate) fn pass_trial(&mut self) {
        if let Some(read) = self.queue.first_mut() {
            info!(
                table = read.name,
                "all rows can be converted, so the table is reloaded"
            );
            read.automatic = Some(Extent::Reload);
            self.withheld.set_needs_trial(&read.name, false);
        }
        self.cursor = Cursor::default();
        self.refresh();
    }

    #[inline]
    pub fn awaits_truncation(&self, table: &str) -> bool {
        self.withheld.waiting.contains_key(table)
    }

    /// Notes that the truncate event of the current read, an [`Extent::Reload`], has been emitted.
    pub fn mark_truncated(&mut self) {
        if let Some(read) = self.queue.first_mut() {
            read.automatic = (!self.withheld.is_disabled).then_some(Extent::Table);
        }
        self.refresh();
    }

    /// Removes the automatic reads and the report of a table that no longer exists or is no longer captured.
    pub fn forget(&mut self, table: &str) {
        self.withheld.remove(table);
        self.remove_reads(|read| read.name == table && read.automatic.is_some());
        self.refresh();
    }

    /// Removes the reports of all tables.
    pub fn forget_withheld(&mut self) {
        self.withheld = Withheld {
            is_disabled: self.withheld.is_disabled,
            ..Withheld::default()
        };
        self.refresh();
    }

    /// Call this when the task starts without `auto.backfill`. Automatic backfills become ordinary ones, which can be
    /// canceled and withhold nothing if they fail. A reload first sends its truncate event, unless that is `skipped`.
    pub fn disable_auto_backfill(&mut self, skipped: &[Operation]) {
        let mut stale = self.withheld_tables();
        for read in &mut self.queue {
            if matches!(read.automatic, Some(Extent::Table | Extent::Reload)) {
                self.unread.insert(read.name.clone());
            }
            match read.automatic {
                Some(Extent::Reload) if skipped.contains(&Operation::Truncate) => {
                    stale.push(read.name.clone());
                    read.automatic = None;
                }
                Some(Extent::Trial) => stale.push(read.name.clone()),
                Some(Extent::Table) => read.automatic = None,
                Some(Extent::Reload | Extent::OneRow) | None => {}
            }
        }
        self.report_abandoned_reloads(stale);
        self.remove_reads(|read| matches!(read.automatic, Some(Extent::OneRow | Extent::Trial)));
        self.withheld.is_disabled = true;
        self.forget_withheld();
    }

    /// Names the tables that cannot be copied, whose copies are incomplete, or whose requested snapshot was abandoned.
    pub fn findings(&self) -> Vec<Finding> {
        let abandoned = (!self.abandoned.is_empty()).then(|| {
            let message = format!("the requested snapshot of {} failed", listed(&self.abandoned));
            let fix = "find the error with `kcctl logs`, and request the snapshot again";
            Finding::new(FindingKind::NeedsBackfill, Severity::Notice, message, fix)
        });
        let findings = [self.withheld.finding.clone(), self.delayed_reloads(), abandoned];
        findings
            .into_iter()
            .chain(self.gap_findings())
            .flatten()
            .collect()
    }

    /// Explains in the task's trace why a reload does not start.
    fn delayed_reloads(&self) -> Option<Finding> {
        let waiting = self.withheld.waiting.iter();
        let delayed = waiting.filter(|(_, since)| self.is_paused || since.elapsed() >= REPORT_DELAY);
        let delayed: Vec<_> = delayed.take(MAX_LISTED).map(|(name, _)| name.as_str()).collect();
        let current = self.queue.first().filter(|_| !delayed.is_empty())?;
        let (cause, fix) = if self.is_paused {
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

    pub(crate) fn remove_reads(&mut self, is_removed: impl Fn(&Collection) -> bool) {
        if self.queue.first().is_some_and(&is_removed) {
            (self.cursor, self.is_restarted) = (Cursor::default(), true);
        }
        self.queue.retain(|read| !is_removed(read));
        self.is_paused &= !self.queue.is_empty();
    }
}

impl Collection {
    fn is_automatic_backfill(&self) -> bool {
        matches!(
            self.automatic,
            Some(Extent::Table | Extent::Reload | Extent::Trial)
        )
    }

    /// An unconditional read of a table.
    pub fn automatic(table: &str, extent: Extent) -> Self {
        Self {
            name: table.to_owned(),
            condition: None,
            surrogate_key: None,
            correlation_id: None,
            automatic: Some(extent),
            is_unmatched: false,
        }
    }
}

#[cfg(test)]
mod tests;
