//! The schemas and transactions of histories with foreign keys.

use towpath_copy::messages::{Problem, Reaction};

use super::{History, Kind, NAMES};
use crate::model::database::{Database, KEYS};
use crate::model::innodb::{UNCOPIED, VALUES};
use crate::model::{Backend, Dice};

/// Which foreign keys a history has. Both kinds form levels, diamonds, self-references and cycles.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum References {
    /// Each foreign key has its own column, which no other foreign key references. Cascades must never cause a reload.
    Separate,
    /// Foreign keys can be composite, share columns, and cascade updates through several tables.
    Overlapping,
}

impl References {
    pub(super) fn create_tables(self, database: &mut Database, dice: &mut Dice) {
        database.logs_definitions = true;
        database.folds = dice.one_in(2);
        database.create("uncopied", KEYS[0]);
        database.toggle_filter(UNCOPIED);

        for table in NAMES.iter().chain(&["d"]).take(dice.pick(&[2, 3, 3, 4])) {
            database.create(table, dice.pick(&KEYS));
        }

        for id in database.tables.keys().copied().collect::<Vec<_>>() {
            self.replace(database, id, dice);
            (0..6).for_each(|_| database.insert_row(id, [(); 3].map(|()| dice.pick(VALUES))));
        }
    }

    fn replace(self, database: &mut Database, id: u64, dice: &mut Dice) {
        use Reaction::{Cascade, SetNull, Unspecified};
        database.alter(id).references.clear();

        for column in (1..=dice.pick(&[0, 1, 1, 2, 2])).filter(|_| id != UNCOPIED) {
            let any = dice.pick(&database.tables.keys().copied().collect::<Vec<_>>());
            let parent = dice.pick(&[any, id - 1]);
            let (own, other, width) = match self {
                Self::Separate => (column, 0, 1),
                Self::Overlapping => (dice.pick(&[0, 1, 2]), dice.pick(&[0, 1]), dice.pick(&[1, 1, 2])),
            };

            let reference = database.refer(
                id,
                &[own, (own + 1) % 3][..width],
                parent,
                &[other, other + 1][..width],
            );
            reference.set_on_delete(dice.pick(&[Cascade, Cascade, Cascade, SetNull, Unspecified]));
            reference.set_on_update(dice.pick(&[Cascade, Cascade, SetNull, Unspecified]));

            // Replace `SET NULL` with `CASCADE` on primary key columns, which cannot be null.
            let table = database.alter(id);
            let reference = table.references.last_mut().unwrap();
            for reaction in [&mut reference.on_delete, &mut reference.on_update] {
                if *reaction == i32::from(SetNull)
                    && reference.columns.iter().any(|id| table.key.contains(id))
                {
                    *reaction = Cascade.into();
                }
            }
        }
    }
}

impl<T: Backend> History<T> {
    /// Commits a random transaction. As in MySQL, a schema change is a transaction of its own.
    pub(super) fn transact_with(&mut self, references: References, kind: Option<Kind>) -> &'static str {
        let id = self.any_table();
        let dice = &mut self.dice;
        let database = &mut self.pipeline.database;
        match (kind, dice.below(4)) {
            (Some(Kind::ChangesInPlace), 0) => database.add_column(id),
            (Some(Kind::ChangesInPlace), 1) => database.alter(id).columns[0].name.push('x'),
            (Some(Kind::ChangesInPlace), 2) => references.replace(database, id, dice),
            (Some(Kind::ChangesInPlace), 3) => database.toggle_index(id),
            (Some(Kind::ChangesWithLoads), 0) => database.alter(id).generation += 1,
            (Some(Kind::ChangesWithLoads), 1) => database.alter(id).refresh += 1,
            (Some(Kind::ChangesWithLoads), 2) => {
                let table = database.alter(id);
                table.withheld = table.withheld.take().xor(Some(Problem::new("withheld", "")));
            }
            _ => (0..dice.pick(&[1, 3, 6])).for_each(|_| self.run_statement()),
        }
        self.pipeline.database.commit();
        "transaction"
    }

    fn run_statement(&mut self) {
        let id = self.any_table();
        let dice = &mut self.dice;
        let database = &mut self.pipeline.database;
        let verb = dice.below(3);
        let has_checks = !dice.one_in(8);
        for _ in 0..dice.pick(&[1, 2, 3]) {
            let rows = &database.tables[&id].rows;
            if verb == 0 || rows.len() < 2 {
                (0..2).for_each(|_| database.insert_row(id, [(); 3].map(|()| dice.pick(VALUES))));
                continue;
            }
            let index = dice.below(rows.len());
            let mut new = rows[index];
            (0..2).for_each(|_| new[dice.below(3)] = dice.pick(VALUES));
            database.modify(id, index, (verb == 1).then_some(new), has_checks.then_some(dice));
        }
    }

    /// Builds a backlog of pending cascades while keys are reused. Most parents are in the first table, and few keys change.
    pub(super) fn accumulate_cascades(&mut self) {
        let dice = &mut self.dice;
        let mut database = Database::new();
        let mut ids = Vec::new();
        database.is_strict = self.is_real;
        database.logs_definitions = true;
        database.folds = dice.one_in(4);

        for table in ["a", "b", "c", "d"] {
            let key = if dice.one_in(4) { dice.pick(&KEYS) } else { KEYS[0] };
            let id = database.create(table, key);
            if let Some(&parent) = ids.last() {
                database.refer(id, &[1], parent, &[0]);
            }
            ids.push(id);
            if dice.one_in(4) {
                let reference = database.refer(id, &[2], dice.pick(&ids), &[0]);
                reference.set_on_delete(dice.pick(&[Reaction::Cascade, Reaction::SetNull]));
            }
            (0..6).for_each(|_| database.insert_row(id, [(); 3].map(|()| dice.pick(VALUES))));
        }

        database.commit();
        self.start_from(database);

        let Self { dice, pipeline, .. } = self;
        for _ in 0..4 {
            for _ in 0..25 {
                let id = dice.pick(&ids);
                let database = &mut pipeline.database;
                let rows = &database.tables[&id].rows;
                if rows.is_empty() || dice.one_in(2) {
                    database.insert_row(id, [(); 3].map(|()| dice.pick(VALUES)));
                    continue;
                }

                let index = dice.below(rows.len());
                let mut new = rows[index];
                new[1 + dice.below(2)] = dice.pick(VALUES);
                let is_update = id != ids[0] && !dice.one_in(4);
                database.modify(id, index, is_update.then_some(new), Some(&mut *dice));
            }

            pipeline.database.commit();
            pipeline.settle();
        }

        assert_eq!(pipeline.contents().reloads, 0, "a needless reload");
    }
}
