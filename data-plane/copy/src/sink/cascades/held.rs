//! Holds rows in memory so that cascades can still be batched. These are the rows that the source inserted or updated
//! between two cascades into their table. A held row is affected only by cascades that came after the row's last
//! change.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::{HashMap, HashSet};

use super::plan::Node;
use super::rows::{Trigger, select};
use crate::messages::{Change, Operation, Reference};
use crate::references::Effect;
use crate::sink::merge::{Merger, fill_unchanged};
use crate::sink::target::{RowSet, TableFault};

#[derive(Debug, Default)]
pub(super) struct HeldRows {
    /// What the cascades can do to the table.
    pub(super) nodes: Vec<Arc<Node>>,
    /// The rows in log order. A key appears more than once if it was deleted and inserted again.
    rows: Vec<HeldRow>,
    /// The index in `rows` of each key's latest row. A logged delete removes the key's entry.
    indexes: HashMap<Bytes, usize>,
    /// The [`Node::canonical_key`] of each updated row. The target still has the old versions of these rows.
    updated: HashSet<Bytes>,
    /// The [`Trigger::time`]s of the cascades from the held rows' parents.
    /// The map's key is the foreign key's ID and the parent's [`Node::identity`].
    triggers: HashMap<(u32, Bytes), BTreeSet<u64>>,
}

#[derive(Debug)]
struct HeldRow {
    /// Whether the row's first held change was an insert or an update.
    operation: Operation,
    cells: Bytes,
    /// When the row last changed, on the clock of [`Trigger::time`]. Cascades with a lower time do not affect the row.
    time: u64,
    /// Whether the source logged a delete of this row. The stream then has separate cascades for the row's children.
    is_deleted: bool,
}

impl HeldRow {
    fn select(&self, node: &Node, ids: &[u32]) -> Bytes {
        select(&self.cells, &node.layout.columns, ids)
    }

    fn parent(&self, node: &Node) -> (u32, Bytes) {
        (
            node.reference.id,
            node.identity(&self.select(node, &node.reference.columns)),
        )
    }
}

impl HeldRows {
    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Holds a change. Returns `false`, and does nothing, for the delete of a row that is not held.
    pub(super) fn push(&mut self, change: &Change, time: u64) -> bool {
        let node = &self.nodes[0];
        let operation = change.operation();
        if operation == Operation::Delete {
            let index = change
                .old
                .as_ref()
                .and_then(|old| self.indexes.remove(&node.key(old)));
            return index
                .inspect(|index| self.rows[*index].is_deleted = true)
                .is_some();
        }

        let key = node.key(&change.new);
        let cells = change.new.clone();
        if operation == Operation::Update {
            if let Some(&index) = self.indexes.get(&key) {
                self.rows[index].cells = cells;
                self.rows[index].time = time;
                return true;
            }
            self.updated.insert(node.canonical_key(&key));
        }

        self.indexes.insert(key, self.rows.len());
        self.rows.push(HeldRow {
            operation,
            cells,
            time,
            is_deleted: false,
        });
        true
    }

    /// Registers the rows' parents for [`Self::record`]. Call it after the last [`Self::push`].
    pub(super) fn seal(&mut self) {
        for node in &self.nodes {
            self.triggers
                .extend(self.rows.iter().map(|row| (row.parent(node), BTreeSet::new())));
        }
    }

    pub(super) fn record(&mut self, node: &Node, triggers: &[Trigger]) {
        for trigger in triggers {
            if let Some(times) = self
                .triggers
                .get_mut(&(node.reference.id, node.identity(&trigger.old)))
            {
                times.insert(trigger.time);
            }
        }
    }

    /// Whether the row `found` in the target is outdated, because an update of it is held.
    pub(super) fn supersedes(&self, node: &Node, found: &[u8]) -> bool {
        !self.updated.is_empty()
            && self
                .updated
                .contains(&node.canonical_key(&node.select(found, &node.definition.key)))
    }

    /// Returns a trigger of the child's foreign key `lower` for each held row that `node` deletes.
    /// Call [`Self::record`] first.
    pub(super) fn relay(&self, node: &Node, lower: &Reference) -> Vec<Trigger> {
        let triggers = self.rows.iter().filter_map(|row| {
            let time = self.reached_at(node, row)?;
            Some(Trigger {
                time,
                ..Trigger::from_log(row.select(node, &lower.parent_columns), &[])
            })
        });
        triggers.filter(Trigger::fires).collect()
    }

    /// The net changes after all cascades.
    pub(super) fn to_sets(&self) -> Result<Vec<RowSet>, TableFault> {
        let mut merger = Merger::default();
        let layout = &self.nodes[0].layout;
        let route = merger.route(&self.nodes[0].places[0], layout)?;
        let change = |operation: Operation, old, new| Change {
            operation: operation.into(),
            old,
            new,
            ..Change::default()
        };

        for row in &self.rows {
            let mut cells = row.cells.clone();
            let mut is_deleted = row.is_deleted;
            for node in self
                .nodes
                .iter()
                .filter(|node| self.reached_at(node, row).is_some())
            {
                if node.effect == Effect::Delete {
                    is_deleted = true;
                } else {
                    cells = fill_unchanged(node.nulls(&layout.columns), &cells, |_| true);
                }
            }

            merger.push(&route, &change(row.operation, None, cells.clone()))?;
            if is_deleted {
                merger.push(&route, &change(Operation::Delete, Some(cells), Bytes::new()))?;
            }
        }
        Ok(merger.take())
    }

    fn reached_at(&self, node: &Node, row: &HeldRow) -> Option<u64> {
        let times = self.triggers.get(&row.parent(node)).filter(|_| !row.is_deleted)?;
        times.range(row.time..).next().copied()
    }
}
