//! Recovers from one table's fault: roll back, take that table out of the stream, commit that, and read the records again.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use towpath_connect::{ConnectorError, Result};

use super::Machine;
use super::names::temporary_name;
use crate::messages::{Catalog, StagingPhase, Table};
use crate::sink::schedule::Queue;
use crate::sink::state::TableCopy;
use crate::sink::target::{Atomicity, FaultKind, Role, TableFault};

/// How often a lock wait is repeated before its table is parked. All tables wait meanwhile.
const LOCK_RETRIES: u32 = 3;
/// Each catalog in a transaction can need one replay.
const REPLAY_RETRIES: u32 = 100;
const INTERRUPTED: &str = "a write was interrupted that the target can neither undo nor repeat";

/// Why a batch cannot be applied as the tables are.
pub(super) enum Interruption {
    Fault(TableFault),
    /// A table would be frozen with a part of a source transaction, such as only its truncation.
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
                (stream.is_forked, stream.has_catalog) = (true, false);
                stream.refused_origin = Some(stream.origin.clone());
            }
        }
        self.group.is_urgent = true;
        Ok(())
    }

    /// Takes the tables that cannot follow a cascade out of the stream.
    pub(super) fn recover_from_cascade(&mut self, faults: &[TableFault]) {
        // Without transactions, a rollback would undo nothing, and cost each marked table a reload.
        if self.atomicity != Atomicity::None {
            self.abandon();
            self.rewind();
        }
        faults.iter().for_each(|fault| self.isolate(fault));
        self.group.cascades.forget_plans();
        self.group.is_urgent = true;
    }

    /// Takes the tables out of the stream that an abandoned transaction may have changed.
    pub(super) fn isolate_marked(&mut self) {
        for mark in &self.marks {
            self.tables.update(mark.number, |table| match mark.role {
                Role::Visible => {
                    // A first publication may have created it. The state must have it, so that it is replaced or dropped.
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
        self.group.is_urgent = self.tables.has_changes();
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
        let (number, upkeep) = (fault.number, take(&mut self.group.upkeep));
        for number in self.tables.changed() {
            self.schedule.push(Queue::Regular, number);
        }
        self.abandon();
        if upkeep.is_empty() {
            self.rewind();
        }
        let limit = match fault.kind {
            FaultKind::Replay => REPLAY_RETRIES,
            FaultKind::Locked if upkeep.is_empty() || !self.was_parked(number) => LOCK_RETRIES,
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
        if upkeep.is_empty() || (fault.role == Role::Staging && is_loaded) {
            self.isolate(fault);
            if !self.tables.has_changes() {
                let name = self
                    .tables
                    .get(number)
                    .map(TableCopy::source_name)
                    .cloned()
                    .unwrap_or_default();
                let (reason, fix) = (&fault.problem.reason, &fault.problem.fix);
                return Err(ConnectorError::retriable(format!(
                    "table \"{name}\" stops the copy: {reason}; {fix}"
                )));
            }
        } else {
            self.upkeep_limit = upkeep.len().div_ceil(2);
            self.tables.update(number, |table| {
                table.progress.step_problem = Some(fault.problem.clone());
            });
            self.schedule.delay_step(number, cost, self.now);
            // If the fault parks no further table, the same steps would fail again at once.
            if self.was_parked(number) || !self.tables.has_changes() {
                for other in upkeep.into_iter().filter(|other| *other != number) {
                    self.schedule.delay_step(other, cost, self.now);
                }
            }
        }
        self.group.is_urgent = self.tables.has_changes();
        Ok(())
    }

    /// Keeps the stream away from the table at fault, until a load has replaced its rows.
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
                // The table is live, and was loaded only to relay cascades.
                Role::Staging if !table.needs_load() => return table.discard_load(),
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
