//! Applies the actions of foreign keys that the source's log omits. Each needs lookups in the target, so cascades are
//! collected for as long as they commute with each other, and the changes between them can go first or be held back.

mod backlog;
mod held;
mod plan;
mod rows;

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::{HashMap, HashSet};

use self::backlog::Backlog;
use self::held::HeldRows;
use self::plan::{Node, Plan};
pub(super) use self::plan::{Planner, World};
use self::rows::Trigger;
use super::target::Action;
use crate::cells::{Cell, Cells};
use crate::messages::{Change, Layout, Operation};
use crate::references::{Effect, Folder};

/// By name.
pub(super) type Foldings = BTreeMap<String, Arc<Folder>>;
/// The world, the table's ID, the reference's ID, and what happened to the parent.
type PlanKey = (World, u64, u32, Effect);

/// The cascades of the open transaction.
#[derive(Debug, Default)]
pub(super) struct Cascades {
    pub(super) backlog: Backlog,
    plans: HashMap<PlanKey, Option<Arc<Plan>>>,
    /// These follow the merged changes.
    pending: Vec<Pending>,
    /// The tables that the pending cascades can reach.
    reached: HashMap<(World, u64), HeldRows>,
    has_held_rows: bool,
    /// Whether the pending cascades may relay triggers with wrong times, so that no row can be held.
    mixes_times: bool,
    /// The [`Trigger::time`] of the next cascade.
    time: u64,
}

/// Cascades through one reference that are applied as one.
#[derive(Debug)]
pub(super) struct Pending {
    world: World,
    plan: Arc<Plan>,
    triggers: Vec<Trigger>,
    /// The old and new values of updates. Two updates that share a value depend on their order.
    values: HashSet<Bytes>,
}

impl Cascades {
    /// Returns `None` if the cascade cannot change any rows.
    pub(super) fn prepare(&mut self, planner: &Planner<'_>, table: u64, change: &Change) -> Option<Pending> {
        let cause = if change.new.is_empty() {
            Effect::Delete
        } else {
            Effect::Update
        };
        let plan = self.plans.entry((planner.world, table, change.reference, cause));
        let plan = plan
            .or_insert_with(|| planner.plan(table, change.reference, cause).map(Arc::new))
            .clone()?;
        let (node, table) = (&plan.nodes[0], planner.tables.with_id(table)?);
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
        // Without values, the backlog gives up the tables that the cascade can reach.
        let (old, new) = cast(old).zip(new).unwrap_or_default();
        let values = [&old, &new].into_iter().filter(|_| node.effect == Effect::Update);
        Some(Pending {
            world: planner.world,
            values: values.map(|cells| node.identity(cells)).collect(),
            triggers: vec![Trigger {
                time: self.time,
                ..Trigger::from_log(old, &new)
            }],
            plan,
        })
    }

    /// Whether a cascade commutes with the pending ones.
    pub(super) fn admits(&self, cascade: &Pending) -> bool {
        if let Some(index) = self.position(cascade) {
            return cascade.plan.is_batchable && self.pending[index].values.is_disjoint(&cascade.values);
        }
        self.all_pairs(cascade, Node::commutes_with) && (!self.has_held_rows || self.keeps_times(cascade))
    }

    /// Whether the cascades can remain pending after this change. A row that the source deletes has survived them, so its
    /// delete can go first unless they change its identity or pass through it. Other changes must be held.
    pub(super) fn admits_change(&self, world: World, layout: &Layout, change: &Change) -> bool {
        let Some(table) = self.reached.get(&(world, layout.table)) else {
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
                nodes.all(|node| (has_key || node.effect == Effect::Delete) && !node.is_entangled)
            }
            Operation::Unspecified | Operation::Truncate | Operation::Cascade => false,
        }
    }

    /// Takes an admitted change, after its cast. Returns `false` if the caller must merge it ahead of the cascades.
    pub(super) fn hold(&mut self, world: World, table: u64, change: &Change) -> bool {
        let rows = self.reached.get_mut(&(world, table));
        let is_held = rows.is_some_and(|rows| rows.push(change, self.time));
        self.has_held_rows |= is_held;
        is_held
    }

    /// Adds a cascade that [`Cascades::admits`].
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
                .entry((cascade.world, node.definition.id))
                .or_default()
                .nodes
                .push(Arc::clone(node));
        }
        self.pending.push(cascade);
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Moves any pending cascades to the backlog, after the actions that precede them.
    pub(super) fn seal(&mut self, actions: &mut Vec<Action>) {
        if self.has_pending() {
            let held = take(&mut self.reached)
                .into_values()
                .filter(|rows| !rows.is_empty());
            self.backlog
                .push(take(actions), take(&mut self.pending), held.collect());
            (self.has_held_rows, self.mixes_times) = (false, false);
        }
    }

    /// Must be called when definitions or places change.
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
            let table = self.reached.get(&(cascade.world, node.definition.id));
            table.is_none_or(|table| table.nodes.iter().all(|other| test(node, other)))
        })
    }
}
