//! Decides which changes can be applied to the rows of a resumable load, which were read at different times.
//!
//! A complete row can always replace its key. An update with unchanged cells needs the row that it changed. If the load
//! may not have that row, the key is deleted and becomes *lacking*, and the sink later fetches it from the source.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::merge::{fill_unchanged, has_unchanged};
use super::target::{FaultKind, Place, TableFault};
use crate::cells::{self, Cells};
use crate::messages::{Change, Layout, Operation, Problem, Reaction, ResumableLoad, Transaction};

/// The most keys in one scan by key.
pub(super) const MAX_KEYS: usize = 2000;

/// The keys of one load during a drain. They have the source's values, before any cast.
#[derive(Debug)]
pub(super) struct Lacking {
    pub(super) staging: Place,
    pub(super) keys: BTreeSet<Bytes>,
    fetched: BTreeSet<Bytes>,
    scanned_at: u64,
    all_read_at: u64,
    fetched_at: u64,
}

impl Lacking {
    pub(super) fn new(staging: Place, load: &ResumableLoad) -> Self {
        Self {
            staging,
            keys: load.lacking.iter().cloned().collect(),
            fetched: load.fetched.iter().cloned().collect(),
            scanned_at: load.scanned_at,
            all_read_at: load.all_read_at,
            fetched_at: load.fetched_at,
        }
    }

    /// Replaces the updates that cannot be applied with deletes, and updates the lacking keys.
    pub(super) fn rewrite(
        &mut self,
        transaction: &mut Transaction,
        layouts: &[Layout],
    ) -> Result<(), TableFault> {
        let position = transaction.position;
        for change in std::mem::take(&mut transaction.changes) {
            match change.operation() {
                Operation::Cascade => self.check_cascade(&change, position)?,
                Operation::Truncate => self.keys.clear(),
                Operation::Unspecified | Operation::Insert | Operation::Update | Operation::Delete => {
                    if let Some(rows) = self.note(&change, &layouts[change.layout as usize], position) {
                        transaction.changes.extend(rows.map(|row| Change {
                            operation: Operation::Delete.into(),
                            layout: change.layout,
                            old: Some(row),
                            ..Change::default()
                        }));
                        continue;
                    }
                }
            }
            transaction.changes.push(change);
        }
        Ok(())
    }

    /// Updates the lacking keys for a row change. If the change cannot be applied, returns the old and the new row,
    /// whose keys must be deleted.
    fn note(&mut self, change: &Change, layout: &Layout, position: u64) -> Option<[Bytes; 2]> {
        let ids = &self.staging.definition.key;
        let old = change.old.as_ref().unwrap_or(&change.new);
        let new = fill_unchanged(change.new.clone(), old, |at| ids.contains(&layout.columns[at]));

        let [old_key, new_key] = [old, &new].map(|row| {
            let cell = |id| Cells::new(row).nth(layout.columns.iter().position(|column| column == id)?);
            cells::encode(ids.iter().filter_map(cell))
        });

        if !has_unchanged(&new) {
            self.keys.remove(&old_key);
            self.keys.remove(&new_key);
            return None;
        }

        // An update that keeps its key can be repeated on a newer version of the row. A key change cannot, because it
        // would copy the newer row's other values to the new key.
        let is_unsafe_move = old_key != new_key
            && [&old_key, &new_key]
                .into_iter()
                .any(|key| self.is_inexact(key, position));
        if position > self.scanned_at && !is_unsafe_move {
            return None;
        }

        self.keys.remove(&old_key);
        self.keys.insert(new_key);
        Some([old.clone(), new])
    }

    /// Whether the load's row for this key may differ from the source's row just before `position`.
    fn is_inexact(&self, key: &Bytes, position: u64) -> bool {
        position <= self.all_read_at
            || self.keys.contains(key)
            || (position <= self.fetched_at && self.fetched.contains(key))
    }

    /// Rejects a cascade that copies a new value while some of the load's rows may be inexact. The cascade could match
    /// rows that got the old value only later.
    fn check_cascade(&self, cascade: &Change, position: u64) -> Result<(), TableFault> {
        let mut references = self.staging.definition.references.iter();
        let copies_values = !cascade.new.is_empty()
            && references.any(|it| it.id == cascade.reference && it.on_update() == Reaction::Cascade);
        if copies_values && (position <= self.all_read_at.max(self.fetched_at) || !self.keys.is_empty()) {
            let problem = Problem::new("a cascade updated its rows during a resumable load", "");
            return Err(self.staging.fault(FaultKind::Diverged, problem));
        }
        Ok(())
    }
}
