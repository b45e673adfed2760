//! What cascades cost, and how the sink recovers when it cannot follow one.

use towpath_copy::messages::{Folding, Reaction};
use towpath_copy::references::Folder;
use towpath_copy::sink::{Action, Atomicity, FaultKind, Settings};
use towpath_copy_conformance::model::database::Database;
use towpath_copy_conformance::model::{ALL, Dice, Pipeline};

use super::{A, B, LARGE_RECORDS, Scripted as _};

const C: u64 = 3;
const D: u64 = 4;

/// A live copy in which `b` refers to `a`, and both `c` and `d` to `b`. Only `a` has a key.
fn tree(prepare: impl FnOnce(&mut Database)) -> Pipeline {
    let mut database = Database::new();
    database.logs_definitions = true;
    database.create("a", &[0]);
    for (table, parent) in [("b", A), ("c", B), ("d", B)] {
        let id = database.create(table, &[]);
        database.refer(id, &[1], parent, &[0]);
    }
    (A..=D).for_each(|id| database.insert(id, 1));
    prepare(&mut database);
    database.commit();
    let mut pipeline = Pipeline::new(database, Settings::default(), LARGE_RECORDS);
    pipeline.settle();
    pipeline
}

fn delete_parent(database: &mut Database) {
    database.modify(A, 0, None, Some(&mut Dice(0)));
}

#[tokio::test(start_paused = true)]
async fn cascades_of_many_parents_share_their_lookups() {
    let mut pipeline =
        tree(|database| (2..40).for_each(|key| (A..=D).for_each(|id| database.insert(id, key))));
    for index in 0..39 {
        let mut row = pipeline.database.tables[&A].rows[index];
        row[0] += 50;
        pipeline.write(|database| database.modify(A, index, Some(row), Some(&mut Dice(0))));
    }
    pipeline.settle();
    assert_eq!(pipeline.server().lookups, 1);

    pipeline.write(|database| database.refer(A, &[2], A, &[0]).set_on_delete(Reaction::SetNull));
    (0..39).for_each(|_| pipeline.write(delete_parent));
    pipeline.settle();
    assert_eq!(pipeline.server().lookups, 1 + 4);
    assert_eq!(
        (pipeline.row_counts(), pipeline.contents().reloads),
        (vec![0; 4], 0)
    );
}

#[tokio::test(start_paused = true)]
async fn cascades_between_changes_of_children_share_their_lookups() {
    let mut database = Database::new();
    database.logs_definitions = true;
    for table in ["a", "b", "c", "d"] {
        let id = database.create(table, &[0]);
        if id > A {
            database.refer(id, &[1], id - 1, &[0]);
        }
        (1..5).for_each(|key| database.insert(id, key));
    }
    database.commit();
    let mut pipeline = Pipeline::new(database, Settings::default(), LARGE_RECORDS);
    pipeline.settle();
    for round in 4..60 {
        pipeline.write(|database| {
            for id in A..=D {
                database.insert(id, 1 + round % 7);
                let mut row = database.tables[&id].rows[1];
                row[2] = round;
                database.modify(id, 1, Some(row), Some(&mut Dice(0)));
            }
            delete_parent(database);
        });
    }
    pipeline.settle();
    // Each level looks up the children of the target's rows, and those of each higher level's held rows.
    assert!(pipeline.server().lookups <= 1 + 2 + 3);
    assert_eq!(
        (pipeline.row_counts(), pipeline.contents().reloads),
        (vec![4; 4], 0)
    );
}

#[tokio::test(start_paused = true)]
async fn cascade_into_many_rows_is_written_in_pages_of_one_transaction() {
    let mut pipeline = tree(|_| {});
    pipeline.server().calls = Some(Vec::new());
    pipeline.write(|database| {
        (0..12_000).for_each(|_| database.insert(B, 1));
        database.insert_row(B, [2, 1, 0]);
        database.insert(C, 2);
        delete_parent(database);
    });
    pipeline.settle();
    let is_page = |action: &Action| matches!(action, Action::Write(sets) if sets[0].place.definition.id == B && !sets[0].deletes.is_empty());
    assert_eq!(
        pipeline
            .take_calls()
            .into_iter()
            .flatten()
            .filter(is_page)
            .count(),
        2
    );
    assert_eq!(
        (pipeline.row_counts(), pipeline.contents().reloads),
        (vec![0; 4], 0)
    );
}

#[tokio::test(start_paused = true)]
async fn live_ancestor_is_loaded_with_its_descendant_but_not_published() {
    let mut pipeline = tree(|_| {});
    pipeline.write(|database| database.alter(C).generation += 1);
    pipeline.cascade_until(|report| report == [true; 4]);
    pipeline.settle();
    assert_eq!(pipeline.contents().reloads, 1);
}

#[tokio::test(start_paused = true)]
async fn descendants_of_a_parked_table_become_live_under_constant_cascades_only_without_transactions() {
    for atomicity in [Atomicity::Full, Atomicity::Rows, Atomicity::None] {
        let mut pipeline = tree(|_| {});
        pipeline.server().atomicity = atomicity;
        pipeline.restart_sink();
        pipeline.block("b", FaultKind::Rejected, ALL);
        pipeline.write(delete_parent);
        pipeline.produce(ALL);
        pipeline.consume(ALL);
        if atomicity == Atomicity::None {
            assert!(pipeline.problems()[1].starts_with("tables \"c\", \"d\" are waiting for an index build"));
            pipeline.cascade_until(|report| report == [true, false, true, true]);
            pipeline.write(|database| database.alter(C).generation += 1);
            pipeline.cascade_until(|report| report == [true, false, true, true]);
        } else {
            assert!(
                pipeline.problems()[1].starts_with("tables \"a\", \"c\", \"d\" are waiting for table \"b\"")
            );
            pipeline.run_for(60);
            assert_eq!(pipeline.row_counts(), [1; 4]);
            pipeline.server().failures.clear();
            pipeline.cascade_until(|report| report == [true; 4]);
        }
        pipeline.server().failures.clear();
        pipeline.settle();
        assert_eq!(pipeline.problems(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn cascade_whose_result_depends_on_the_order_of_keys_causes_a_reload() {
    let mut pipeline = tree(|database| database.refer(C, &[1], A, &[0]).set_on_delete(Reaction::SetNull));
    pipeline.write(delete_parent);
    pipeline.produce(ALL);
    pipeline.consume(ALL);
    assert!(pipeline.problems()[0].ends_with("depends on the source's order of foreign keys"));
    pipeline.settle();
    assert_eq!(pipeline.contents().reloads, 1);
}

#[tokio::test(start_paused = true)]
async fn update_through_a_table_with_two_independent_keys_needs_no_reload() {
    let mut pipeline = tree(|database| {
        database.refer(B, &[2], A, &[0]);
        let lower = database.create("e", &[]);
        database.refer(lower, &[1], B, &[1]);
        database.insert(lower, 1);
    });
    let mut row = pipeline.database.tables[&A].rows[0];
    row[0] += 50;
    pipeline.write(|database| database.modify(A, 0, Some(row), Some(&mut Dice(0))));
    pipeline.settle();
    assert!(pipeline.database.tables.values().last().unwrap().rows[0].contains(&row[0]));
    assert_eq!(pipeline.contents().reloads, 0);
}

#[test]
fn folder_expands_ignores_and_then_trims() {
    let folder = Folder::new(&Folding {
        name: "ci".into(),
        pads: true,
        characters: "S\u{a0}ß\u{301}".into(),
        replacements: ["s", " ", "ss", ""].map(String::from).into(),
        supplementary: "\u{fffd}".into(),
    });
    assert_eq!(
        folder.fold(" Sße\u{301}🙂 \u{a0}".as_bytes()),
        " ssse\u{fffd}".as_bytes()
    );
}
