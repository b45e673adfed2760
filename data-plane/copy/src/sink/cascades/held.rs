//! Rows that the source inserted or updated between cascades that can reach their table. They stay in memory, so that those
//! cascades can share their lookups, and each takes only the triggers that followed its last change.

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

/// The held rows of one table.
#[derive(Debug, Default)]
pub(super) struct HeldRows {
    /// What the cascades can do to the table.
    pub(super) nodes: Vec<Arc<Node>>,
    /// A key has several rows if it was deleted and inserted again. They are in that order.
    rows: Vec<HeldRow>,
    /// The index of each key's latest row, unless the log has deleted it.
    indexes: HashMap<Bytes, usize>,
    /// The [`Node::canonical_key`] of each row of which the target has an older version.
    updated: HashSet<Bytes>,
    /// The times of the triggers, by reference ID and [`Node::identity`]. Only the values of `rows` have entries.
    triggers: HashMap<(u32, Bytes), BTreeSet<u64>>,
}

#[derive(Debug)]
struct HeldRow {
    /// That of its first change.
    operation: Operation,
    cells: Bytes,
    /// The [`Trigger::time`] of the first cascade after its last change.
    time: u64,
    /// Whether the log has its delete, and therefore also the cascades of that delete.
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

    /// Takes a change, unless it deletes a row that is not held.
    pub(super) fn push(&mut self, change: &Change, time: u64) -> bool {
        let (node, operation) = (&self.nodes[0], change.operation());
        if operation == Operation::Delete {
            let index = change
                .old
                .as_ref()
                .and_then(|old| self.indexes.remove(&node.key(old)));
            return index
                .inspect(|index| self.rows[*index].is_deleted = true)
                .is_some();
        }
        let (key, cells) = (node.key(&change.new), change.new.clone());
        if operation == Operation::Update {
            if let Some(&index) = self.indexes.get(&key) {
                (self.rows[index].cells, self.rows[index].time) = (cells, time);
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

    /// Prepares for triggers, after the last change.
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

    /// Whether a row that a node has found in the target is the older version of a held one.
    pub(super) fn supersedes(&self, node: &Node, found: &[u8]) -> bool {
        !self.updated.is_empty()
            && self
                .updated
                .contains(&node.canonical_key(&node.select(found, &node.definition.key)))
    }

    /// What a child's reference sees of the rows that a node deletes, once all its triggers are recorded.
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
        let (mut merger, layout) = (Merger::default(), &self.nodes[0].layout);
        let route = merger.route(&self.nodes[0].places[0], layout)?;
        let change = |operation: Operation, old, new| Change {
            operation: operation.into(),
            old,
            new,
            ..Change::default()
        };
        for row in &self.rows {
            let (mut cells, mut is_deleted) = (row.cells.clone(), row.is_deleted);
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
