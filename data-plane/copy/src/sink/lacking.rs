//! Decides which changes can be applied to the rows of a resumable load, which were read at different times.
//!
//! A complete row can always replace its key. An update with unchanged cells needs the row that it changed. If the load
//! may not have that row, the key is deleted and becomes *lacking*, and the sink later fetches it from the source.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::HashSet;

use super::merge::{fill_unchanged, has_unchanged};
use super::target::{FaultKind, Place, TableFault};
use crate::cells::{self, Cells};
use crate::messages::{Change, Layout, Operation, Problem, Reaction, ResumableLoad, Transaction};

/// The most keys in one scan by key.
pub(super) const MAX_KEYS: usize = 2000;
/// The memory for the [`Requested`] keys of one load: about 700,000 integer keys. Further keys can be fetched repeatedly.
const MAX_REQUESTED_BYTES: usize = 64 << 20;
/// The memory that a key needs in a set, apart from its cells.
const KEY_OVERHEAD_BYTES: usize = 80;

/// The keys that a load has requested from the source. Such a row is at least as new as the last scan, so it cannot be
/// missing because it moved, and its later updates need no further fetch.
///
/// The set is too large to store with each commit. Losing it in a restart costs only another fetch of each key.
#[derive(Clone, Debug, Default)]
pub(super) struct Requested {
    /// Shared with the drain in progress, if there is one.
    keys: Arc<HashSet<Bytes>>,
    bytes: usize,
}

impl Requested {
    /// Adds the lacking keys of a load's committed state.
    pub(super) fn extend(&mut self, load: &ResumableLoad) {
        let keys = Arc::make_mut(&mut self.keys);
        for key in &load.lacking {
            if self.bytes < MAX_REQUESTED_BYTES && keys.insert(Bytes::copy_from_slice(key)) {
                self.bytes += KEY_OVERHEAD_BYTES + key.len();
            }
        }
    }
}

/// The keys of one load during a drain. They have the source's values, before any cast.
#[derive(Debug)]
pub(super) struct Lacking {
    pub(super) staging: Place,
    pub(super) keys: BTreeSet<Bytes>,
    fetched: BTreeSet<Bytes>,
    requested: Requested,
    scanned_at: u64,
    all_read_at: u64,
    fetched_at: u64,
}

impl Lacking {
    pub(super) fn new(staging: Place, load: &ResumableLoad, requested: &Requested) -> Self {
        Self {
            staging,
            requested: requested.clone(),
            keys: load.lacking.iter().cloned().collect(),
            fetched: load.fetched.iter().cloned().collect(),
            scanned_at: load.scanned_at,
            all_read_at: load.all_read_at,
            fetched_at: load.fetched_at,
        }
    }

    /// Stores the lacking keys after a drain up to `position`. While the rest of the journal can add keys, the load
    /// collects them, because each fetch costs a snapshot.
    pub(super) fn store(&self, load: &mut ResumableLoad, position: u64, is_journal_empty: bool) {
        load.lacking = self.keys.iter().cloned().collect();
        load.is_collecting = !is_journal_empty && position < self.scanned_at && self.keys.len() < MAX_KEYS;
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
        let may_be_missing = position <= self.scanned_at && !self.requested.keys.contains(&old_key);
        if !may_be_missing && !is_unsafe_move {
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
