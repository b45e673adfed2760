//! The limits of an online publication, in which a job compares a reload with its visible table while both take changes.
//! The first connection then copies only the rows whose keys the job has found.

use std::collections::HashSet;

use towpath_copy::messages::Table;
use towpath_copy::sink::{Action, Place, Publication, Role};

use crate::faults::{ActionError, During, Result, Step, TableError};

/// The most differing rows that the first connection copies. All tables wait for that, so it must be quick.
pub const MAX_DIFFERENCES: usize = 10_000;

/// The encoded keys of the rows that differed in the job's snapshot.
pub type Keys = Vec<Vec<u8>>;

/// The tables in which a row has moved to another key since the comparison began. A move carries the row's unchanged
/// values along, so a difference can end up under a key that the job has not found.
#[derive(Debug, Default)]
pub struct Moves {
    tables: HashSet<u64>,
}

impl Moves {
    pub fn clear(&mut self) {
        self.tables.clear();
    }

    /// Records the moves among the first connection's actions.
    pub fn record(&mut self, actions: &[Action]) {
        for action in actions {
            if let Action::Write(sets) = action {
                let moved = sets.iter().filter(|set| !set.moves.is_empty());
                self.tables.extend(moved.map(|set| set.place.number));
            }
        }
    }

    /// Checks that `keys` still has the key of every differing row.
    ///
    /// # Errors
    /// A rejection, if a differing row may have moved.
    pub fn require_valid(&self, visible: &Place, keys: &Keys) -> Result<(), ActionError> {
        let may_have_moved = self.tables.contains(&visible.number) || has_cascading_key(&visible.definition);
        if keys.is_empty() || !may_have_moved {
            return Ok(());
        }
        Err(decline("the keys of its differing rows may have changed")).during(Step::Publish, visible)
    }
}

/// Returns the first publication among a job's actions, and its visible table.
pub fn publication(actions: &[Action]) -> Option<(&Publication, Place)> {
    actions.iter().find_map(|action| {
        let Action::Publish(publication) = action else {
            return None;
        };
        let visible = Place {
            role: Role::Visible,
            ..publication.staging.clone()
        };
        Some((publication, visible))
    })
}

/// How many differences a comparison must find to know that there are too many.
pub fn query_limit(table: &Table) -> usize {
    if table.key.is_empty() {
        1
    } else {
        MAX_DIFFERENCES + 1
    }
}

/// Returns the keys if the first connection can copy their rows quickly.
///
/// # Errors
/// A rejection, if there are too many, or if the table has no key by which to find the rows.
pub fn require_few(table: &Table, keys: Keys) -> Result<Keys> {
    if keys.len() < query_limit(table) {
        Ok(keys)
    } else if table.key.is_empty() {
        Err(decline("its rows differ from the reload's, and it has no key"))
    } else {
        Err(decline(format!(
            "more than {MAX_DIFFERENCES} of its rows differ from the reload's"
        )))
    }
}

/// The error with which an online job makes the sink hold the table.
pub fn decline(reason: impl Into<String>) -> TableError {
    TableError::rejected(reason, "")
}

/// Whether a cascade can change a key. If the table has no other columns, that arrives as a delete and an insert.
fn has_cascading_key(table: &Table) -> bool {
    let mut columns = table.references.iter().flat_map(|reference| &reference.columns);
    table.streamed_columns().count() == table.key.len() && columns.any(|id| table.key.contains(id))
}
