//! Histories in which tables are scanned while their rows keep changing.

use std::sync::Arc;

use towpath_connect::copy::TableState;
use towpath_copy::sink::Atomicity;

use super::references::References;
use super::{History, Kind, NAMES, RECORD_BYTES, may_reload};
use crate::model::database::{Database, KEYS};
use crate::model::scans::Scans;
use crate::model::{ALL, Backend, Dice, Pipeline, pass};

const MANY_VALUES: &[u8] = &[0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12];
/// Faults occur in this many rounds. Afterwards only the writes continue.
const FAULTY_ROUNDS: u64 = 30;
const MAX_ROUNDS: u64 = 600;

pub(super) fn any_scans(database: &Database, dice: &mut Dice) -> Scans {
    Scans {
        // Use the key as the cursor if the source models MySQL, the only database that omits cascades from its log.
        is_physical: !database.logs_definitions && !dice.one_in(4),
        is_large: !dice.one_in(6),
        parts: dice.pick(&[1, 1, 2, 5]),
    }
}

impl<T: Backend> History<T> {
    pub(super) fn scan_under_writes(&mut self) {
        self.create_scanned_tables();
        self.sink_count = 1;
        // In most histories, keep only the faults that a load must survive, because reloads can hide wrong rows.
        if !self.dice.one_in(3) {
            self.kinds
                .retain(|kind| matches!(kind, Kind::Crashes | Kind::ChangesInPlace | Kind::Locks));
        }
        let atomicity = self.pipeline.server().atomicity;
        self.may_reload = may_reload(&self.kinds, atomicity, self.references);
        self.may_restart |= atomicity != Atomicity::Full && self.kinds.contains(&Kind::Crashes);

        self.write_until_live();
        self.finish();

        if self.dice.one_in(3) {
            let id = self.any_table();
            self.pipeline.database.alter(id).refresh += 1;
            self.pipeline.database.commit();
            self.pipeline.produce(ALL);
            self.pipeline.consume(ALL);
            self.may_reload = true;
            self.write_until_live();
            self.finish();
        }
    }

    /// Keeps the source from continuing its scans.
    pub(super) fn disturb_scans(&mut self) -> &'static str {
        let id = self.any_table();
        let pipeline = &mut self.pipeline;
        let event = match self.dice.below(5) {
            0 => {
                pipeline.database.scans = None;
                "the source can no longer scan"
            }
            1 | 2 => {
                pipeline.database.table(id).file += 1;
                "a table moves to another file"
            }
            _ => {
                pipeline.has_old_leader ^= true;
                "the leader changes its release"
            }
        };
        pipeline.database.commit();
        event
    }

    fn create_scanned_tables(&mut self) {
        let dice = &mut self.dice;
        let mut database = Database::new();
        database.is_strict = self.is_real;

        // Exclude overlapping foreign keys, which can cause reloads for as long as the writes continue.
        self.references = self
            .references
            .filter(|references| *references == References::Separate);
        self.may_restart = self.references.is_some();
        if let Some(references) = self.references {
            references.create_tables(&mut database, dice);
        } else {
            database.values = dice.pick(&[database.values, MANY_VALUES]);
            for table in &NAMES[..dice.pick(&[1, 1, 2])] {
                let id = database.create(table, dice.pick(&KEYS[..3]));
                (1..=dice.pick(&[3, 6, 10])).for_each(|key| database.insert(id, key));
            }
        }

        database.scans = Some(Scans {
            is_large: true,
            ..any_scans(&database, dice)
        });
        database.commit();

        let server = Arc::clone(&self.pipeline.server);
        let settings = self.pipeline.settings.clone();
        self.pipeline = Pipeline::on(server, database, settings, dice.pick(&RECORD_BYTES[1..]));
    }

    /// Commits a transaction in every round, until all tables are live.
    fn write_until_live(&mut self) {
        // Sometimes keep the existing rows. Random changes soon replace every row, which would hide a row that the
        // scans have missed.
        let keeps_rows = self.references.is_none() && self.dice.one_in(3);
        for round in 0..MAX_ROUNDS {
            if round < FAULTY_ROUNDS && !self.kinds.is_empty() && self.dice.one_in(4) {
                let event = self.cause_fault();
                self.print(event);
            } else if round == FAULTY_ROUNDS {
                self.remove_causes();
            }

            if keeps_rows {
                let id = self.any_table();
                (0..2).for_each(|_| self.pipeline.database.touch_row(id, &mut self.dice));
                self.pipeline.database.commit();
            } else {
                self.transact(None);
            }

            for _ in 0..self.dice.pick(&[1, 2, 3]) {
                self.pipeline.produce(self.dice.pick(&[1, 3, 9, ALL, ALL]));
                self.pipeline.consume(self.dice.pick(&[1, ALL, ALL]));
            }

            // Add extra polls that advance no scan, so that a spool drains faster than it fills, even with a tiny
            // window.
            for _ in 0..round / 50 {
                self.pipeline.produce(0);
                self.pipeline.consume(ALL);
            }

            if self.dice.one_in(3) {
                self.pipeline.start.position = self.pipeline.source.offset;
            }

            self.backups.push(self.pipeline.contents());
            self.print("a round of writes");

            let report = self.pipeline.report(0).unwrap();
            if report.has_catalog && report.tables.iter().all(|table| table.state == TableState::Live) {
                return;
            }
            pass(1);
        }

        panic!(
            "the loads do not finish under writes: {:?}",
            self.pipeline.report(0)
        );
    }
}
