//! Hands each record, and each entry of its batch, to the part of the machine that applies it.

use std::time::Duration;

use towpath_connect::Result;

use super::faults::Interruption;
use super::grouping::is_groupable;
use super::loads::{self, Failure};
use super::transaction::Routes;
use super::{Machine, catalog, runs, ties};
use crate::messages::entry::Kind;
use crate::messages::{Batch, Catalog};
use crate::record::{DecodeError, Read};
use crate::sink::cascades::TableSet;
use crate::sink::target::Atomicity;

impl Machine {
    /// Adds a record to the open transaction, or puts it back if it must wait for the next one.
    pub(super) fn consume(&mut self, offset: i64, read: Result<Read, DecodeError>) -> Result<()> {
        let tables = self.ledger.tables();
        let (interrupts, needs_own_transaction) = match &read {
            Ok(Read::Ignored | Read::Fragment) => (false, false),
            Ok(Read::Gap) | Err(_) => (true, true),
            Ok(Read::Batch(batch)) => (begins_run(batch), !is_groupable(batch, tables)),
        };
        let must_wait = needs_own_transaction
            || matches!(&read, Ok(Read::Batch(batch)) if self.grouping.lacks_locks_for(batch, &self.open, tables));

        if self.open.is_unfinished() && interrupts {
            self.abandon();
        } else if must_wait && self.open.has_whole_records() {
            self.input.put_back(offset, read);
            self.open.make_urgent();
            return Ok(());
        }
        if needs_own_transaction {
            self.open.make_urgent();
        }

        let read = read.map_err(|error| self.input.unreadable_error(offset, error))?;
        self.input.note_consumed(&read);
        match read {
            Read::Ignored => {}
            Read::Fragment => self.active_at = self.now,
            Read::Gap => self.ledger.stream_mut().has_catalog = false,
            Read::Batch(batch) => {
                self.active_at = self.now;
                match batch.commit {
                    Some(_) => self.open.note_whole_records(),
                    None => self.open.note_unfinished_records(),
                }
                self.open.note_entries(&batch);
                self.grouping.expedite(&batch, self.now);
                if let Err(interruption) = self.apply(batch) {
                    return self.interrupt(interruption);
                }
            }
        }

        if !self.open.is_unfinished() && !self.input.is_inside_batch() {
            let cursor = self.input.cursor();
            let stream = self.ledger.stream_mut();
            stream.run = cursor.run;
            stream.sequence = cursor.sequence;
            stream.wants_start = cursor.wants_start;
            stream.offset = offset + 1;
            self.open.note_whole_records();
        }
        Ok(())
    }

    pub(super) fn apply_catalog(&mut self, catalog: Catalog) {
        for parked in self.definitions.apply(catalog, &mut self.ledger, &mut self.open) {
            self.maintenance.delay_step(parked, self.now);
        }
    }

    fn apply(&mut self, batch: Batch) -> Result<(), Interruption> {
        let mut routes = Routes::new(TableSet::Following, &batch.layouts);
        if batch.commit.is_none() {
            self.footprint.note_split();
        }

        for kind in batch.entries.into_iter().filter_map(|entry| entry.kind) {
            let ledger = &mut self.ledger;
            let open = &mut self.open;
            if !matches!(kind, Kind::Transaction(_)) {
                routes.forget();
            }
            if !matches!(
                kind,
                Kind::Transaction(_) | Kind::LoadRows(_) | Kind::LoadChanges(_)
            ) {
                // Queue the pending cascades first, because this entry can change which tables a cascade reaches.
                open.settle_cascades(ledger);
            }

            match kind {
                Kind::Start(start) => {
                    open.note_start();
                    let before = (ledger.stream().log, ledger.stream().position);
                    runs::start(start, self.definitions.latest_revision(), ledger);
                    if (ledger.stream().log, ledger.stream().position) != before {
                        // Transactions were lost, and any tables may have shared them.
                        ties::tie_all(ledger, open);
                    }
                }
                _ if ledger.stream().refused_origin.is_some() => {}
                Kind::Catalog(catalog) => self.receive_catalog(catalog)?,
                Kind::Transaction(replayed) if replayed.position <= ledger.stream().position => {}
                Kind::Transaction(transaction) => {
                    if self.footprint.admit(&transaction, &batch.layouts, ledger, open)? {
                        routes.forget();
                    }
                    if self.takes_stale_deletes {
                        open.push_stale_deletes(&transaction, &batch.layouts, ledger);
                    }
                    open.push_changes(&transaction, &mut routes, ledger)?;
                }
                Kind::Prune(prune) => catalog::prune(&prune, ledger, open),
                Kind::LoadBegin(begin) => self.loads.begin(begin, ledger, self.now)?,
                Kind::LoadRows(rows) => {
                    if let Some(failure) = self.loads.receive_rows(rows, ledger, open, self.now)? {
                        self.delay_retry(failure);
                    }
                }
                Kind::LoadChanges(changes) => {
                    self.load_advanced_at = self.now;
                    loads::receive_changes(changes, &batch.layouts, ledger, open)?;
                }
                Kind::LoadEnd(end) => {
                    if let Some(failure) = loads::end(end, ledger, open) {
                        self.delay_retry(failure);
                    }
                }
            }
        }

        if batch.commit.is_some() {
            self.footprint.clear();
        }
        let stream = self.ledger.stream_mut();
        if let Some(commit) = batch.commit.filter(|_| stream.refused_origin.is_none()) {
            self.open
                .end_source_transaction(commit.position.max(stream.position));
            runs::commit(commit, stream).map_err(|runs::Fork| Interruption::Fork)?;
        }
        Ok(())
    }

    /// Applies a catalog within the open transaction, or returns the [`Interruption`] that prevents this.
    fn receive_catalog(&mut self, catalog: Catalog) -> Result<(), Interruption> {
        if self.open.count_catalog() <= self.ledger.stream().early_catalogs {
            return Ok(());
        }
        // DDL would implicitly commit earlier rows, so the catalog needs its own transaction.
        // No rows precede a run's first catalog.
        if self.atomicity == Atomicity::Rows && !self.open.has_start() {
            return Err(Interruption::EarlyCatalog(Box::new(catalog)));
        }

        self.apply_catalog(catalog);

        let stops_written_table = self.ledger.is_lockstep() && self.open.may_have_written_any();
        if self
            .ledger
            .tables()
            .newly_frozen()
            .any(|table| stops_written_table || self.open.may_have_written(table.progress.number))
        {
            return Err(Interruption::FrozenInTransaction);
        }

        if !self.open.may_have_written_any() {
            ties::enforce_lockstep(&mut self.ledger, &mut self.open);
        }
        Ok(())
    }

    fn delay_retry(&mut self, failure: Failure) {
        match failure {
            Failure::Load(number) => {
                self.delay_load(number);
            }
            Failure::Scan(journal) => self.catch_up.delay(journal, Duration::ZERO, self.now),
        }
    }
}

fn begins_run(batch: &Batch) -> bool {
    batch
        .entries
        .first()
        .is_some_and(|entry| matches!(entry.kind, Some(Kind::Start(_))))
}
