//! Keeps the records of a Debezium key change together.
//!
//! Debezium turns an update of a primary key into a delete, a tombstone and a create, which all carry the offset after
//! the update. A task that committed the offset of the delete or the tombstone and then restarted would lose the row.
//!
//! Regrouping runs before all transforms, including Java ones. That is possible because the placeholder for a record
//! that stays in the JVM includes the record's headers.

use towpath_connect::SourceRecord;

/// The header that marks the delete and the tombstone of a key change.
const NEW_KEY: &str = "__debezium.newkey";

#[derive(Debug, Default)]
pub(super) struct KeyChanges {
    /// The records of an incomplete key change at the end of the last batch.
    held: Vec<SourceRecord>,
}

impl KeyChanges {
    /// Removes the offsets from the deletes and tombstones of key changes in a polled batch. If the batch ends inside a
    /// key change, holds those records for the next batch, so that one transaction has the whole change. An empty batch
    /// also releases the held records.
    pub(super) fn regroup(&mut self, mut batch: Vec<SourceRecord>) -> Vec<SourceRecord> {
        let mut trailing = 0;
        for source in &mut batch {
            if source.record.headers.iter().any(|header| &*header.key == NEW_KEY) {
                source.source_offset = None;
                trailing += 1;
            } else {
                trailing = 0;
            }
        }
        // If the batch is only the tombstone of a held delete, hold both. No other batch can continue a key change
        // without completing it.
        if trailing == 1 && batch.len() == 1 && self.held.len() == 1 {
            trailing = 2;
        }
        batch.splice(..0, self.held.drain(..));
        self.held = batch.split_off(batch.len() - trailing);
        batch
    }
}

#[cfg(test)]
mod tests {
    use towpath_connect::{ConnectRecord, OffsetMap, Value};

    use super::*;

    /// Regroups batches in which each letter stands for a record. In the result, records that still have an offset are
    /// in upper case.
    fn regrouped(batches: &[&str]) -> Vec<String> {
        let record = |letter: char| {
            let mut record = ConnectRecord::of_value(letter.to_string().into(), None, Value::Null);
            if "dt".contains(letter) {
                record.headers.add(NEW_KEY, None, Value::Null);
            }
            SourceRecord {
                record,
                source_partition: None,
                source_offset: Some(OffsetMap::default()),
            }
        };
        let letter = |source: SourceRecord| match source.source_offset {
            Some(_) => source.record.topic.to_uppercase(),
            None => source.record.topic.to_string(),
        };
        let mut changes = KeyChanges::default();
        let regroup = |batch: &&str| {
            let records = changes.regroup(batch.chars().map(record).collect());
            records.into_iter().map(letter).collect()
        };
        batches.iter().map(regroup).collect()
    }

    #[test]
    fn key_change_stays_in_one_batch_and_only_its_create_has_an_offset() {
        assert_eq!(regrouped(&["udtcu"]), ["UdtCU"]);
        assert_eq!(regrouped(&["ud", "tcdt", "cu"]), ["U", "dtC", "dtCU"]);
        assert_eq!(regrouped(&["d", "t", "c"]), ["", "", "dtC"]);
    }

    #[test]
    fn delete_without_a_create_is_released_by_the_next_poll() {
        assert_eq!(regrouped(&["udt", ""]), ["U", "dt"]);
        assert_eq!(regrouped(&["dt", "dt"]), ["", "dt"]);
    }
}
