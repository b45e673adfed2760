//! The part of `auto.backfill` that does not depend on the database: the reads that a connector queues for itself, and
//! the tables whose changes it withholds. The connector decides when to read or withhold a table.

mod withheld;

use std::mem;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use towpath_connect::metrics::SnapshotProgress;
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_connector_kit::{SettingError, Values};
use tracing::{info, warn};

pub(crate) use self::withheld::Withheld;
use crate::metrics::count;
use crate::requests::{Collection, Cursor, Requests, unfinished_reloads};
use crate::{Operation, SnapshotMode};

pub const KEY: &str = "auto.backfill";
pub(crate) const INTERVAL_KEY: &str = "auto.backfill.interval.ms";
/// The maximum size of the tables' state in an offset. A worker cannot commit an offset above 1 MiB, and the remainder
/// is left for the log position.
const MAX_STATE_BYTES: usize = 1000 << 10;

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

/// Counts the automatic reads of whole tables since the queue last contained no such read.
#[derive(Debug, Default)]
pub(crate) struct BackfillCounts {
    /// The number of queued reads, including the one in progress.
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

/// Returns a finding if the tables' state is too large to fit in an offset.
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

/// The `auto.backfill` operations. Tables are identified by their qualified names, without quotes. Each method updates
/// the offset's fields.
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
        // Ignore the read in progress when looking for a duplicate, because it may already have fetched its last rows.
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

    /// Returns the backfill progress, or `None` unless an automatic read of a whole table is queued or in progress.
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

    /// Returns the extent of the current read, or `None` unless that read is automatic.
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

        self.withheld.insert(table, reason);
        self.remove_reads(|read| read.name == table);
        self.refresh();
    }

    /// Like [`Self::withhold`], for a table with a value that cannot be converted. Copies of the table keep their rows
    /// until a trial read has converted all of the table's rows.
    pub fn withhold_inconvertible(&mut self, table: &str, reason: &str) {
        self.withhold(table, reason);
        self.withheld.set_needs_trial(table, true);
        self.refresh();
    }

    /// Reports a table until its pending backfill succeeds, without withholding it.
    pub fn report_until_backfilled(&mut self, table: &str, reason: &str) {
        self.withheld.insert_reloading(table, reason);
        self.refresh();
    }

    #[inline]
    pub fn is_withheld(&self, table: &str) -> bool {
        self.withheld_reason(table).is_some()
    }

    pub fn withheld_reason(&self, table: &str) -> Option<&str> {
        self.withheld.reason(table)
    }

    pub fn withheld_tables(&self) -> Vec<String> {
        self.withheld.reasons().map(|(name, _)| name.clone()).collect()
    }

    /// Whether a withheld table may be tried again. The pause starts at `interval` and doubles with each failed read.
    pub fn is_retry_due(&self, table: &str, interval: Duration) -> bool {
        self.withheld.is_retry_due(table, interval)
    }

    /// Like [`Self::backfill`], but also for a withheld table, whose changes then flow again. The caller emits a
    /// truncate event with the same offset.
    pub fn reload(&mut self, table: &str, reason: &str) {
        self.withheld.mark_reloading(table);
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
        self.withheld.awaits_truncation(table)
    }

    /// Notes that the truncate event of the current read, an [`Extent::Reload`], has been emitted.
    pub fn mark_truncated(&mut self) {
        if let Some(read) = self.queue.first_mut() {
            read.automatic = (!self.withheld.is_disabled()).then_some(Extent::Table);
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
        self.withheld.clear();
        self.refresh();
    }

    /// Turns automatic backfills into ordinary ones, which can be canceled and withhold nothing if they fail. Call this
    /// when the task starts without `auto.backfill`. A pending reload first sends its truncate event, unless `skipped`
    /// includes truncates.
    pub fn disable_auto_backfill(&mut self, skipped: &[Operation]) {
        let mut stale = self.withheld_tables();
        for read in &mut self.queue {
            if matches!(read.automatic, Some(Extent::Table | Extent::Reload)) {
                self.unread.insert(&read.name);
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
        self.withheld.disable();
        self.refresh();
    }

    /// Names the tables that cannot be copied, whose copies are incomplete, or whose requested snapshot was abandoned.
    pub fn findings(&self) -> Vec<Finding> {
        let current = [
            self.withheld.finding(),
            self.delayed_reloads(),
            self.gaps.failed_request(),
            unfinished_reloads(&self.withheld, &self.queue, self.is_paused),
        ];
        current
            .into_iter()
            .flatten()
            .chain(self.gaps.findings())
            .collect()
    }

    fn delayed_reloads(&self) -> Option<Finding> {
        self.withheld.delayed_reloads(self.queue.first(), self.is_paused)
    }

    pub(crate) fn remove_reads(&mut self, is_removed: impl Fn(&Collection) -> bool) {
        if self.queue.first().is_some_and(&is_removed) {
            self.cursor = Cursor::default();
            self.is_restarted = true;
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
