//! Recovers from one table's fault: roll back, take the table out of the stream, commit its new state, and read the
//! records again.
//! A fault concerns every part of the machine, so recovery belongs to [`Machine`] itself.

use std::sync::Arc;
use std::time::Duration;

use foldhash::HashMap;
use towpath_connect::{ConnectorError, Result};
use tracing::info;

use super::embedding::must_reload_root;
use super::ledger::Ledger;
use super::names::temporary_name;
use super::ties::PartlyApplied;
use super::{Machine, runs, stale_deletes, ties};
use crate::messages::{Catalog, Hold, LoadMode, Problem, StagingPhase, Table};
use crate::sink::state::TableCopy;
use crate::sink::tables::Tables;
use crate::sink::target::{Atomicity, FaultKind, Mark, Role, TableFault};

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
    /// The source transaction reaches a table that is behind, after it has changed others.
    HeldInTransaction(PartlyApplied),
    /// The catalog must be applied in a transaction of its own.
    EarlyCatalog(Box<Catalog>),
    /// The source's history differs from the one that was copied.
    Fork,
}

/// For each table and kind of fault, the immediate retries since records last committed.
#[derive(Debug, Default)]
pub(super) struct Retries {
    counts: HashMap<(u64, FaultKind), u32>,
}

impl From<TableFault> for Interruption {
    fn from(fault: TableFault) -> Self {
        Self::Fault(fault)
    }
}

impl From<PartlyApplied> for Interruption {
    fn from(partly_applied: PartlyApplied) -> Self {
        Self::HeldInTransaction(partly_applied)
    }
}

impl Retries {
    pub(super) fn clear(&mut self) {
        self.counts.clear();
    }

    /// Counts a fault, and returns whether to repeat the failed work unchanged.
    fn try_again(&mut self, fault: &TableFault, is_in_stream: bool, tables: &Tables) -> bool {
        // Give a held table's own steps no immediate lock retries. They are retried after other commits, which would
        // reset the count.
        let table = tables.get(fault.number);
        let is_held = table.is_some_and(|table| table.hold != Hold::default());
        let limit = match fault.kind {
            FaultKind::Replay => REPLAY_RETRIES,
            FaultKind::Locked if is_in_stream || (!is_held && !tables.was_parked(fault.number)) => {
                LOCK_RETRIES
            }
            FaultKind::Locked | FaultKind::Diverged | FaultKind::Collision | FaultKind::Rejected => 0,
        };

        let key = (fault.number, fault.kind);
        let count = self.counts.entry(key).or_default();
        if *count < limit {
            *count += 1;
            return true;
        }
        self.counts.remove(&key);
        false
    }
}

impl Machine {
    pub(super) fn interrupt(&mut self, interruption: Interruption) -> Result<()> {
        match interruption {
            Interruption::Fault(fault) => return self.recover(&fault, Duration::ZERO),
            Interruption::FrozenInTransaction => self.freeze_before_transaction(),
            Interruption::HeldInTransaction(PartlyApplied(numbers)) => {
                // Keep what the transaction's catalogs have frozen, which may be the reason for the hold.
                self.freeze_before_transaction();
                ties::hold(&numbers, &mut self.ledger, &mut self.open);
                self.catch_up.await_records();
            }
            Interruption::EarlyCatalog(catalog) => {
                self.abandon();
                self.rewind();
                self.ledger.stream_mut().early_catalogs += 1;
                self.apply_catalog(*catalog);
            }
            Interruption::Fork => {
                self.abandon();
                self.rewind();
                runs::refuse_fork(self.ledger.stream_mut());
            }
        }

        self.open.make_urgent();
        Ok(())
    }

    /// Recovers from a fault in the open transaction, whose last actions took `cost`.
    pub(super) fn recover(&mut self, fault: &TableFault, cost: Duration) -> Result<()> {
        if self.open.streamed().is_some() {
            self.streaming.suspend_until(self.offset_after_streamed());
            self.abandon();
            self.rewind();
            return Ok(());
        }

        let planned = self.maintenance.planned().to_vec();
        let journal = self.catch_up.journal();
        let is_in_stream = planned.is_empty() && journal.is_none();
        let is_stale_delete = fault.role == Role::Visible && self.open.has_sent_stale_deletes(fault.number);
        let is_declined =
            self.jobs.finishes_online() && matches!(fault.kind, FaultKind::Rejected | FaultKind::Diverged);

        for number in self.ledger.tables().changed() {
            self.maintenance.wake(number);
        }
        self.abandon();
        if is_in_stream {
            self.rewind();
        }
        if is_declined {
            self.note_declined(fault);
            return Ok(());
        }
        if self.retries.try_again(fault, is_in_stream, self.ledger.tables()) {
            return Ok(());
        }

        let mut fault = fault.clone();
        if fault.kind == FaultKind::Collision {
            if self.ledger.collisions_mut().record(fault.number, self.now) {
                return Ok(());
            }
            fault.kind = FaultKind::Diverged;
        }
        let fault = &fault;

        if let Some(journal) = journal {
            self.catch_up.delay(journal, cost, self.now);
            self.park_or_reload(fault);
        } else if is_stale_delete {
            stale_deletes::give_up(fault, &mut self.ledger);
        } else if is_in_stream {
            self.recover_in_stream(fault, cost)?;
        } else {
            self.recover_in_maintenance(fault, &planned, cost);
        }

        self.hasten_table_changes();
        Ok(())
    }

    /// Schedules reloads of the tables to which a cascade could not be applied.
    pub(super) fn recover_from_cascade(&mut self, faults: &[TableFault]) {
        // Roll back only if the target has transactions. Otherwise a rollback would undo nothing, and force a reload of
        // each marked table.
        if self.atomicity != Atomicity::None {
            self.abandon();
            self.rewind();
        }

        faults.iter().for_each(|fault| self.isolate(fault));
        self.open.forget_cascade_plans();
        self.open.make_urgent();
    }

    /// Reloads all tables of a journal.
    pub(super) fn discard_journal(&mut self, journal: u64, reason: &str) {
        for place in self.ledger.tables().held_places(journal) {
            self.isolate(&place.fault(FaultKind::Diverged, Problem::new(reason, "")));
        }
        self.open.make_urgent();
    }

    /// Stops applying changes to the faulty table until a load has replaced its rows.
    pub(super) fn isolate(&mut self, fault: &TableFault) {
        let is_repeated = self.delay_load(fault.number);
        let committed = self.ledger.tables().committed(fault.number);
        let was_frozen = committed.is_some_and(|table| table.progress.is_frozen);

        self.ledger.update(fault.number, |table| {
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
                Role::Visible => table.freeze(&fault.problem.reason, 0),
                Role::Staging => table.discard_load(&fault.problem.reason),
            }
        });
    }

    /// Delays a table's next load after a fault, with backoff. Returns whether another fault forced a load recently.
    pub(super) fn delay_load(&mut self, number: u64) -> bool {
        let backoff = self.loads.note_failure(number, self.now);
        self.maintenance
            .delay_load(number, self.now + backoff.unwrap_or_default());
        backoff.is_some()
    }

    fn note_declined(&mut self, fault: &TableFault) {
        if let Some(table) = self.ledger.tables().get(fault.number) {
            let table = table.source_name();
            let reason = &fault.problem.reason;
            info!(%table, reason, "table pauses for an index build or merge");
        }
        self.maintenance.note_declined(fault.number);
    }

    fn freeze_before_transaction(&mut self) {
        let frozen = self.ledger.tables().newly_frozen();
        let frozen: Vec<_> = frozen.map(|table| table.progress.clone()).collect();
        self.abandon();
        self.rewind();

        let cohort = self.ledger.new_number();
        for progress in frozen {
            self.ledger.update(progress.number, |table| {
                table.freeze(&progress.reload_reason, cohort);
            });
        }
    }

    fn recover_in_stream(&mut self, fault: &TableFault, cost: Duration) -> Result<()> {
        self.catch_up.await_records();
        self.park_or_reload(fault);
        require_progress(fault, self.ledger.tables())?;

        let table = self.ledger.tables().get(fault.number);
        if let Some(journal) = table.and_then(|table| table.journal(fault.role)) {
            self.catch_up.delay(journal, cost, self.now);
        }
        Ok(())
    }

    fn recover_in_maintenance(&mut self, fault: &TableFault, planned: &[u64], cost: Duration) {
        let table = self.ledger.tables().get(fault.number);
        let is_loaded = table.is_some_and(|table| table.progress.phase() == StagingPhase::Following);
        let is_indexing = table.is_some_and(|table| table.lacks_only_indexes(Role::Visible));

        if (fault.role == Role::Staging && is_loaded && fault.kind != FaultKind::Locked)
            || (fault.role == Role::Visible && is_indexing && fault.kind == FaultKind::Diverged)
        {
            self.isolate(fault);
        } else if must_reload_root(fault, self.ledger.tables()) {
            let role = if is_loaded { Role::Staging } else { Role::Visible };
            self.isolate(&TableFault {
                role,
                ..fault.clone()
            });
        } else {
            self.maintenance
                .park(fault, planned, cost, &mut self.ledger, self.now);
        }
    }

    fn park_or_reload(&mut self, fault: &TableFault) {
        // Freeze a rejected table instead of holding it, if it then takes deletes. A journal would delay them.
        let needs_deletes =
            self.takes_stale_deletes && fault.kind == FaultKind::Rejected && fault.role == Role::Visible;
        if !needs_deletes
            && self
                .catch_up
                .park(fault, &mut self.ledger, &mut self.open, self.now)
        {
            return;
        }

        self.ledger.update(fault.number, |table| {
            if fault.kind == FaultKind::Diverged && table.resumable(fault.role).is_some() {
                // Use a single snapshot for the next load. It copes with any cascade, and can tell colliding keys from
                // rows that were read twice.
                table.progress.set_load_mode(LoadMode::OneSnapshot);
            } else if fault.kind == FaultKind::Rejected
                && fault.role == Role::Staging
                && table.progress.load_mode() == LoadMode::Unspecified
            {
                // Use scans for the next load, so that if the row is rejected again, retries read only from that row
                // on.
                table.progress.set_load_mode(LoadMode::Scans);
            }
        });
        self.isolate(fault);
    }
}

/// Schedules a reload of each table with a mark, because a rollback cannot have undone its changes.
pub(super) fn isolate_marked(marks: &[Mark], ledger: &mut Ledger) {
    for mark in marks {
        ledger.update(mark.number, |table| match mark.role {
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
                table.discard_load(INTERRUPTED);
            }
        });
    }
}

/// Fails if recovery has changed nothing, so that the same records would cause the same fault.
fn require_progress(fault: &TableFault, tables: &Tables) -> Result<()> {
    if tables.has_changes() {
        return Ok(());
    }

    let table = tables.get(fault.number);
    let name = table.map(TableCopy::source_name).cloned().unwrap_or_default();
    let reason = &fault.problem.reason;
    let fix = &fault.problem.fix;
    Err(ConnectorError::retriable(format!(
        "table \"{name}\" stops the copy: {reason}; {fix}"
    )))
}
