//! Remembers what was done to staging tables, so that publishing can skip or batch work.

use std::collections::{BTreeSet, HashMap};

/// Facts about staging tables, by table number. Both fields are only optimizations: publishing is correct without them.
#[derive(Debug, Default)]
pub(super) struct StagingTables {
    /// The tables that have been rebuilt for a swap since they were created.
    rebuilt: BTreeSet<u64>,
    /// The bytes loaded into each table that this connection created. The size of any other table is unknown.
    loaded_bytes: HashMap<u64, usize>,
}

impl StagingTables {
    pub(super) fn for_job(&self) -> Self {
        Self {
            rebuilt: self.rebuilt.clone(),
            loaded_bytes: HashMap::new(),
        }
    }

    /// Copies from a job's state whether the job has rebuilt this table.
    pub(super) fn learn_from(&mut self, job: &Self, number: u64) {
        self.rebuilt.extend(job.rebuilt.get(&number));
    }

    pub(super) fn note_created(&mut self, number: u64) {
        self.rebuilt.remove(&number);
        self.loaded_bytes.insert(number, 0);
    }

    pub(super) fn forget(&mut self, number: u64) {
        self.rebuilt.remove(&number);
        self.loaded_bytes.remove(&number);
    }

    pub(super) fn add_loaded_bytes(&mut self, number: u64, bytes: usize) {
        self.loaded_bytes
            .entry(number)
            .and_modify(|total| *total += bytes);
    }

    pub(super) fn take_loaded_bytes(&mut self, number: u64) -> Option<usize> {
        self.loaded_bytes.remove(&number)
    }

    pub(super) fn is_rebuilt(&self, number: u64) -> bool {
        self.rebuilt.contains(&number)
    }

    pub(super) fn note_rebuilt(&mut self, number: u64) {
        self.rebuilt.insert(number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_table_that_this_connection_created_has_a_known_size() {
        let mut staged = StagingTables::default();
        staged.note_created(1);

        staged.add_loaded_bytes(1, 10);
        staged.add_loaded_bytes(2, 10);

        assert_eq!(staged.for_job().take_loaded_bytes(1), None);
        assert_eq!(staged.take_loaded_bytes(1), Some(10));
        assert_eq!(staged.take_loaded_bytes(2), None);
    }

    #[test]
    fn a_recreated_table_must_be_rebuilt_again() {
        let mut staged = StagingTables::default();
        staged.note_rebuilt(1);

        staged.note_created(1);

        assert!(!staged.is_rebuilt(1));
    }
}
