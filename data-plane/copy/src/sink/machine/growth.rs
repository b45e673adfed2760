//! Tracks which tables are so large that their slow steps must run as jobs.

use foldhash::HashMap;

use crate::sink::tables::Tables;

/// How many times a table's row count is stored while the table grows large. Each time rewrites the table's whole
/// state.
const GROWTH_STEPS: u64 = 50;

/// Counts a table's inserts until it is large. The counts are estimates: those not yet stored are not rolled back.
#[derive(Debug)]
pub(super) struct Growth {
    /// The size from which tables are large.
    min_rows: u64,
    /// For each table, the inserts that its state does not count yet.
    uncounted_rows: HashMap<u64, u64>,
}

impl Growth {
    pub(super) fn new(min_rows: u64) -> Self {
        Self {
            min_rows,
            uncounted_rows: HashMap::default(),
        }
    }

    /// Whether these tables are large when taken together.
    pub(super) fn are_large(&self, numbers: &[u64], tables: &Tables) -> bool {
        let tables = numbers.iter().filter_map(|number| tables.get(*number));
        let rows: u64 = tables
            .map(|table| table.progress.loaded_rows + table.progress.added_rows)
            .sum();
        rows >= self.min_rows
    }

    pub(super) fn add(&mut self, number: u64, inserts: u64, tables: &mut Tables) {
        if self.are_large(&[number], tables) {
            return;
        }

        let rows = self.uncounted_rows.remove(&number).unwrap_or(0) + inserts;
        if rows > self.min_rows / GROWTH_STEPS {
            tables.update(number, |table| table.progress.added_rows += rows);
        } else {
            self.uncounted_rows.insert(number, rows);
        }
    }
}
