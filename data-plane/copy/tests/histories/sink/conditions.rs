//! A row condition stays bound to its table's name in the target.

use towpath_copy::sink::{Action, Atomicity};
use towpath_copy_conformance::model::database::{Database, name};

use super::{A, B, Scripted as _, live};

/// Gives a table a condition that excludes the row with the key 9.
fn filter(database: &mut Database, id: u64, condition: u32) {
    let definition = database.alter(id);
    definition.condition = condition;
    definition.generation += 1;
    database.table(id).rows.retain(|row| row[0] != 9);
}

#[tokio::test(start_paused = true)]
async fn table_that_takes_a_filtered_name_does_not_bring_its_unfiltered_rows() {
    for atomicity in [Atomicity::Full, Atomicity::Rows, Atomicity::None] {
        for is_one_transaction in [true, false] {
            let mut pipeline = live();
            pipeline.server().atomicity = atomicity;
            pipeline.restart_sink();
            pipeline.write(|database| {
                filter(database, A, 1);
                database.insert(B, 2);
                database.insert(B, 9);
            });
            pipeline.settle();
            let [filtered, unfiltered] =
                ["a", "b"].map(|table| pipeline.contents().visible[&name(table)].identity);

            pipeline.database.rename(A, "a_old");
            filter(&mut pipeline.database, A, 0);
            if !is_one_transaction {
                pipeline.database.commit();
                pipeline.settle();
            }
            pipeline.take_calls();
            pipeline.write(|database| {
                database.rename(B, "a");
                filter(database, B, 2);
            });
            pipeline.settle();

            let calls = pipeline.take_calls().concat();
            let mut renames = calls.iter().filter(|action| matches!(action, Action::Rename(..)));
            assert_eq!(renames.next(), None, "{atomicity:?}");

            let contents = pipeline.contents();
            let copy = &contents.visible[&name("a")];
            assert_ne!(copy.identity, unfiltered);
            assert_eq!(copy.identity == filtered, is_one_transaction);
            assert_eq!((copy.rows.len(), contents.visible.len()), (2, 2));
            assert_eq!(pipeline.problems(), [""; 0]);
        }
    }
}
