//! Finds the partitions of which no copy has a row, so that dropping one needs neither a prune nor a reload, and does
//! not make a load start over.
//!
//! A partition counts as empty if its file had no pages, and the server has announced no change of it in this session.
//! Both are needed, because the deletes that emptied a file may not have been streamed yet.

use std::collections::{BTreeSet, HashMap};

use towpath_connect::Result;

use super::definitions::{Definition, field, oid_of};
use crate::server::database::{Database, is_true, joined};

/// The most partitions that one check measures for each table, because the stream waits meanwhile.
const MAX_MEASURED: usize = 200;

/// Whether each measured partition of one table is empty, by OID. It is not stored, and must be reset whenever the table
/// may have gained rows outside the stream.
#[derive(Default)]
pub(super) struct EmptyPartitions(HashMap<u64, bool>);

impl EmptyPartitions {
    pub(super) fn note_change(&mut self, partition: u32) {
        self.0.insert(partition.into(), false);
    }

    /// Forgets the lost partitions, and returns whether all of them were empty.
    pub(super) fn remove(&mut self, lost: &BTreeSet<u64>) -> bool {
        let empty = lost.iter().filter(|oid| self.0.remove(*oid) == Some(true));
        empty.count() == lost.len()
    }

    /// Measures the new partitions. If one is locked, a later call measures them. Call it only after the lost partitions
    /// of `definition` have been removed.
    pub(super) async fn measure(
        &mut self,
        database: &mut Database,
        definition: &Definition,
        is_announced: impl Fn(u32) -> bool,
    ) -> Result<()> {
        let mut files = Vec::new();
        for partition in &definition.surveyed.partitions {
            let storage = partition.storage;
            if self.0.contains_key(&storage.oid) {
                continue;
            }
            if partition.is_partitioned || is_announced(oid_of(partition)) {
                self.0.insert(storage.oid, partition.is_partitioned);
            } else if files.len() < MAX_MEASURED {
                files.push(format!("({}::oid, {}::oid)", storage.oid, storage.file));
            }
        }
        if files.is_empty() {
            return Ok(());
        }

        // A truncation after the survey must not count, so each file is compared after it is measured.
        let sql = format!(
            "SET LOCAL lock_timeout = 10; SELECT leaf, CASE WHEN pg_relation_size(leaf) = 0 \
             THEN pg_relation_filenode(leaf) = file END FROM (VALUES {}) v (leaf, file)",
            joined(files.into_iter())
        );
        match database.connection.query(&sql).await {
            Ok(rows) => self
                .0
                .extend(rows.iter().map(|row| (field::<u64>(row, 0), is_true(row, 1)))),
            Err(error) if error.code().is_some() => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}
