//! Applies the foreign key actions (cascades) that the source's log omits.
//!
//! A cascade must look up child rows in the target, so cascades whose order does not matter are batched. A row change
//! between two batched cascades is either written before the batch, or *held* in memory until after it.

mod held;
mod plan;
mod queue;
mod rows;

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::{HashMap, HashSet};

use self::held::HeldRows;
use self::plan::{Node, Plan};
pub(super) use self::plan::{Planner, TableSet};
use self::queue::WorkQueue;
use self::rows::Trigger;
use super::target::Action;
use crate::cells::{Cell, Cells};
use crate::messages::{Change, Layout, Operation};
use crate::references::{Effect, Folder};

/// The text normalizer of each source collation, by name.
pub(super) type Foldings = BTreeMap<String, Arc<Folder>>;
/// The table set, the child table's ID, the foreign key's ID, and what happened to the parent row.
type PlanKey = (TableSet, u64, u32, Effect);

#[derive(Debug, Default)]
pub(super) struct Cascades {
    pub(super) queue: WorkQueue,
    plans: HashMap<PlanKey, Option<Arc<Plan>>>,
    /// The batch of cascades being collected. It runs after the row changes that are in the merger.
    pending: Vec<Pending>,
    /// The held rows of each table that the pending cascades can reach.
    reached: HashMap<(TableSet, u64), HeldRows>,
    has_held_rows: bool,
    /// Whether the batch may compute a wrong [`Trigger::time`] for indirect children. Holding rows is then unsafe.
    mixes_times: bool,
    /// The [`Trigger::time`] of the next cascade.
    time: u64,
}

/// A batch of cascades through the same foreign key.
#[derive(Debug)]
pub(super) struct Pending {
    table_set: TableSet,
    plan: Arc<Plan>,
    triggers: Vec<Trigger>,
    /// The old and new values of updates. Two updates that share a value depend on their order.
    values: HashSet<Bytes>,
}

impl Cascades {
    /// Plans the cascade in `change`. Returns `None` if it cannot affect any rows.
    pub(super) fn prepare(&mut self, planner: &Planner<'_>, table: u64, change: &Change) -> Option<Pending> {
        let cause = if change.new.is_empty() {
            Effect::Delete
        } else {
            Effect::Update
        };
        let plan = self
            .plans
            .entry((planner.table_set, table, change.reference, cause));
        let plan = plan
            .or_insert_with(|| planner.plan(table, change.reference, cause).map(Arc::new))
            .clone()?;

        let node = &plan.nodes[0];
        let table = planner.tables.with_id(table)?;
        let cast =
            |cells: &Bytes| table.cast_reference(node.places.last()?.role, &node.reference.columns, cells);
        let old = change
            .old
            .as_ref()
            .filter(|old| Trigger::from_log(Bytes::clone(old), &change.new).fires())?;
        let new = if node.effect == Effect::Update {
            cast(&change.new)
        } else {
            Some(Bytes::new())
        };

        // If the parent's key cannot be cast, both values are empty, and every table that the cascade reaches is reloaded.
        let (old, new) = cast(old).zip(new).unwrap_or_default();
        let values = [&old, &new].into_iter().filter(|_| node.effect == Effect::Update);
        Some(Pending {
            table_set: planner.table_set,
            values: values.map(|cells| node.identity(cells)).collect(),
            triggers: vec![Trigger {
                time: self.time,
                ..Trigger::from_log(old, &new)
            }],
            plan,
        })
    }

    /// Whether `cascade` can join the pending batch, which requires that their order does not matter.
    pub(super) fn admits(&self, cascade: &Pending) -> bool {
        if let Some(index) = self.position(cascade) {
            return cascade.plan.is_batchable && self.pending[index].values.is_disjoint(&cascade.values);
        }
        self.all_pairs(cascade, Node::commutes_with) && (!self.has_held_rows || self.keeps_times(cascade))
    }

    /// Whether `change` can be accepted without first running the pending cascades. Inserts and updates qualify if they
    /// can be held. A delete can usually be written before the batch: the source logged the delete, so no earlier
    /// cascade can have removed its row.
    pub(super) fn admits_change(&self, table_set: TableSet, layout: &Layout, change: &Change) -> bool {
        let Some(table) = self.reached.get(&(table_set, layout.table)) else {
            return true;
        };

        let node = &table.nodes[0];
        let has_key = !node.definition.key.is_empty();
        let can_hold = !self.mixes_times
            && node.places.len() == 1
            && node.layout == *layout
            && Cells::new(&change.new).all(|cell| cell != Cell::Unchanged);

        match change.operation() {
            Operation::Insert => can_hold,
            Operation::Update => {
                can_hold
                    && has_key
                    && change
                        .old
                        .iter()
                        .all(|old| node.key(old) == node.key(&change.new))
            }
            Operation::Delete if !table.is_empty() => can_hold && has_key,
            Operation::Delete => {
                let mut nodes = table.nodes.iter();
                nodes.all(|node| (has_key || node.effect == Effect::Delete) && !node.writes_keys)
            }
            Operation::Unspecified | Operation::Truncate | Operation::Cascade => false,
        }
    }

    /// Holds a change until the pending cascades have run. Returns `false` if the caller must write it before them instead.
    pub(super) fn hold(&mut self, table_set: TableSet, table: u64, change: &Change) -> bool {
        let rows = self.reached.get_mut(&(table_set, table));
        let is_held = rows.is_some_and(|rows| rows.push(change, self.time));
        self.has_held_rows |= is_held;
        is_held
    }

    /// Adds a cascade to the pending batch. Check [`Cascades::admits`] first.
    pub(super) fn push(&mut self, cascade: Pending) {
        self.time += 1;
        if let Some(index) = self.position(&cascade) {
            self.pending[index].triggers.extend(cascade.triggers);
            self.pending[index].values.extend(cascade.values);
            return;
        }
        self.mixes_times |= !self.keeps_times(&cascade);
        for node in cascade.plan.nodes.iter().filter(|node| !node.places.is_empty()) {
            self.reached
                .entry((cascade.table_set, node.definition.id))
                .or_default()
                .nodes
                .push(Arc::clone(node));
        }
        self.pending.push(cascade);
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// If cascades are pending, moves `actions` and then the cascades to the work queue.
    pub(super) fn seal(&mut self, actions: &mut Vec<Action>) {
        if self.has_pending() {
            let held = take(&mut self.reached)
                .into_values()
                .filter(|rows| !rows.is_empty());
            self.queue
                .push(take(actions), take(&mut self.pending), held.collect());
            self.has_held_rows = false;
            self.mixes_times = false;
        }
    }

    /// Clears the cached plans. Call it when a definition changes, or when a table starts or stops receiving changes.
    pub(super) fn forget_plans(&mut self) {
        self.plans.clear();
    }

    fn position(&self, cascade: &Pending) -> Option<usize> {
        self.pending
            .iter()
            .position(|pending| Arc::ptr_eq(&pending.plan, &cascade.plan))
    }

    fn keeps_times(&self, cascade: &Pending) -> bool {
        cascade.plan.keeps_times && self.all_pairs(cascade, |node, other| !node.races_with(other))
    }

    /// Tests each of a cascade's nodes against the pending nodes of the same table.
    fn all_pairs(&self, cascade: &Pending, test: fn(&Node, &Node) -> bool) -> bool {
        cascade.plan.nodes.iter().all(|node| {
            let table = self.reached.get(&(cascade.table_set, node.definition.id));
            table.is_none_or(|table| table.nodes.iter().all(|other| test(node, other)))
        })
    }
}
