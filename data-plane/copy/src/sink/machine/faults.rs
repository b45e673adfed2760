//! Recovers from one table's fault: roll back, take that table out of the stream, commit that, and read the records again.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use towpath_connect::{ConnectorError, Result};

use super::Machine;
use super::names::temporary_name;
use crate::messages::{Catalog, Hold, LoadMode, StagingPhase, Table};
use crate::sink::schedule::Queue;
use crate::sink::state::TableCopy;
use crate::sink::target::{Atomicity, FaultKind, Role, TableFault};

/// How many times to retry after a lock timeout before parking the table. The retries delay all other tables.
const LOCK_RETRIES: u32 = 1;
/// The retry limit for [`FaultKind::Replay`]. It is high because each catalog in a transaction can need one retry.
const REPLAY_RETRIES: u32 = 100;
const INTERRUPTED: &str = "a write was interrupted that the target can neither undo nor repeat";

/// Why the machine must roll back instead of applying the rest of a batch.
pub(super) enum Interruption {
    Fault(TableFault),
    /// A catalog freezes a table that this source transaction has already changed.
    /// Committing would show readers a partial transaction.
    FrozenInTransaction,
    /// The catalog must be applied in a transaction of its own.
    EarlyCatalog(Box<Catalog>),
    /// The source's history differs from the one that was copied.
    Fork,
}

impl From<TableFault> for Interruption {
    fn from(fault: TableFault) -> Self {
        Self::Fault(fault)
    }
}

impl Machine {
    pub(super) fn interrupt(&mut self, interruption: Interruption) -> Result<()> {
        match interruption {
            Interruption::Fault(fault) => return self.recover(&fault, Duration::ZERO),
            Interruption::FrozenInTransaction => self.freeze_before_transaction(),
            Interruption::EarlyCatalog(catalog) => {
                self.abandon();
                self.rewind();
                self.stream.early_catalogs += 1;
                self.catalog(*catalog);
            }
            Interruption::Fork => {
                self.abandon();
                self.rewind();
                let stream = &mut self.stream;
                stream.is_forked = true;
                stream.has_catalog = false;
                stream.refused_origin = Some(stream.origin.clone());
            }
        }
        self.open.is_urgent = true;
        Ok(())
    }

    /// Schedules reloads of the tables to which a cascade could not be applied.
    pub(super) fn recover_from_cascade(&mut self, faults: &[TableFault]) {
        // Without transactions, a rollback would undo nothing, and cost each marked table a reload.
        if self.atomicity != Atomicity::None {
            self.abandon();
            self.rewind();
        }
        faults.iter().for_each(|fault| self.isolate(fault));
        self.open.cascades.forget_plans();
        self.open.is_urgent = true;
    }

    /// Schedules a reload of each table with a mark, because a rollback cannot have undone its changes.
    pub(super) fn isolate_marked(&mut self) {
        for mark in &self.marks {
            self.tables.update(mark.number, |table| match mark.role {
                Role::Visible => {
                    // An interrupted first publication may have left a visible table.
                    // Record that table, so that it is replaced or dropped.
                    if let (None, Some(staging)) = (&table.visible, &table.staging) {
                        let name = Some(temporary_name(table));
                        table.visible = Some(Arc::new(Table {
                            name,
                            ..Table::clone(staging)
                        }));
                    }
                    table.freeze(INTERRUPTED, 0);
                }
                Role::Staging => {
                    table.staging = table.staging.take().or(table.wanted.clone());
                    table.discard_load();
                }
            });
        }
        self.open.is_urgent = self.tables.has_changes();
    }

    fn freeze_before_transaction(&mut self) {
        let frozen = self
            .tables
            .changed()
            .filter(|number| self.is_newly_frozen(*number));
        let frozen =
            Vec::from_iter(frozen.filter_map(|number| Some(self.tables.get(number)?.progress.clone())));
        self.abandon();
        self.rewind();
        let cohort = self.new_number();
        for progress in frozen {
            self.tables.update(progress.number, |table| {
                table.freeze(&progress.reload_reason, cohort);
            });
        }
    }

    /// Recovers from a fault in the open transaction, whose last actions took `cost`.
    pub(super) fn recover(&mut self, fault: &TableFault, cost: Duration) -> Result<()> {
        let number = fault.number;
        let maintenance = take(&mut self.open.maintenance);
        let journal = self.open.journal;
        let is_in_stream = maintenance.is_empty() && journal.is_none();
        for number in self.tables.changed() {
            self.schedule.push(Queue::Regular, number);
        }
        self.abandon();
        if is_in_stream {
            self.rewind();
        }
        // A held table retries after other commits, which would reset the count.
        let is_held = self
            .tables
            .get(number)
            .is_some_and(|table| table.hold != Hold::default());
        let limit = match fault.kind {
            FaultKind::Replay => REPLAY_RETRIES,
            FaultKind::Locked if is_in_stream || (!is_held && !self.was_parked(number)) => LOCK_RETRIES,
            FaultKind::Locked | FaultKind::Diverged | FaultKind::Rejected => 0,
        };
        let retries = self.retries.entry((number, fault.kind)).or_default();
        if *retries < limit {
            *retries += 1;
            return Ok(());
        }
        self.retries.remove(&(number, fault.kind));
        let is_loaded = self
            .tables
            .get(number)
            .is_some_and(|table| table.progress.phase() == StagingPhase::Following);
        if let Some(journal) = journal {
            self.pacing.delay(journal, cost, self.now);
            self.park_or_reload(fault);
        } else if is_in_stream {
            self.pacing.awaits_records = true;
            self.park_or_reload(fault);
            self.require_progress(fault)?;
            if let Some(journal) = self
                .tables
                .get(number)
                .and_then(|table| table.journal(fault.role))
            {
                self.pacing.delay(journal, cost, self.now);
            }
        } else if fault.role == Role::Staging && is_loaded && fault.kind != FaultKind::Locked {
            self.isolate(fault);
        } else if self.must_reload_root(fault) {
            let role = if is_loaded { Role::Staging } else { Role::Visible };
            self.isolate(&TableFault {
                role,
                ..fault.clone()
            });
        } else {
            self.delay_maintenance(fault, &maintenance, cost);
        }
        self.open.is_urgent = self.tables.has_changes();
        Ok(())
    }

    /// Fails if recovery has changed nothing, so that the same records would cause the same fault.
    fn require_progress(&self, fault: &TableFault) -> Result<()> {
        if self.tables.has_changes() {
            return Ok(());
        }
        let name = self
            .tables
            .get(fault.number)
            .map(TableCopy::source_name)
            .cloned()
            .unwrap_or_default();
        let reason = &fault.problem.reason;
        let fix = &fault.problem.fix;
        Err(ConnectorError::retriable(format!(
            "table \"{name}\" stops the copy: {reason}; {fix}"
        )))
    }

    fn delay_maintenance(&mut self, fault: &TableFault, maintenance: &[u64], cost: Duration) {
        let number = fault.number;
        self.maintenance_limit = maintenance.len().div_ceil(2);
        self.tables.update(number, |table| {
            table.progress.step_problem = Some(fault.problem.clone());
        });
        self.schedule.delay_step(number, cost, self.now);
        // Delay the transaction's other tables too:
        // no table was newly parked, so an immediate retry would fail the same way.
        if self.was_parked(number) || !self.tables.has_changes() {
            for other in maintenance.iter().filter(|other| **other != number) {
                self.schedule.delay_step(*other, cost, self.now);
            }
        }
    }

    fn park_or_reload(&mut self, fault: &TableFault) {
        if self.park(fault) {
            return;
        }
        self.tables.update(fault.number, |table| {
            if fault.kind == FaultKind::Diverged && table.resumable(fault.role).is_some() {
                // One snapshot copes with any cascade, and tells colliding keys from rows that were read twice.
                table.progress.set_load_mode(LoadMode::OneSnapshot);
            } else if fault.kind == FaultKind::Rejected
                && fault.role == Role::Staging
                && table.progress.load_mode() == LoadMode::Unspecified
            {
                // If the row is rejected again, retries will read only from there on.
                table.progress.set_load_mode(LoadMode::Scans);
            }
        });
        self.isolate(fault);
    }

    /// Stops applying changes to the faulty table until a load has replaced its rows.
    pub(super) fn isolate(&mut self, fault: &TableFault) {
        let is_repeated = self.schedule.delay_load(fault.number, self.now);
        let reason = &fault.problem.reason;
        let was_frozen = self
            .tables
            .committed(fault.number)
            .is_some_and(|table| table.progress.is_frozen);
        self.tables.update(fault.number, |table| {
            let is_curable = match fault.role {
                Role::Visible => !was_frozen,
                Role::Staging if !table.needs_load() => return table.discard_unneeded_load(),
                Role::Staging => !is_repeated,
            };
            if fault.kind != FaultKind::Diverged || !is_curable {
                table.progress.stream_problem = Some(fault.problem.clone());
            } else if !table.needs_load() {
                self.reporting.note_divergence(fault, self.now);
            }
            match fault.role {
                Role::Visible => table.freeze(reason, 0),
                Role::Staging => table.discard_load(),
            }
        });
    }

    /// Whether the sink had parked the table before the open transaction.
    pub(super) fn was_parked(&self, number: u64) -> bool {
        self.tables.committed(number).is_some_and(TableCopy::has_failed)
    }

    /// Whether the open transaction has frozen a table that is still copied.
    pub(super) fn is_newly_frozen(&self, number: u64) -> bool {
        self.tables
            .get(number)
            .is_some_and(|table| table.wanted.is_some() && table.progress.is_frozen)
            && self
                .tables
                .committed(number)
                .is_some_and(|table| !table.progress.is_frozen)
    }
}
