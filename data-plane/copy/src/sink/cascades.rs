//! Applies the actions of foreign keys that the source's log omits. Each needs lookups in the target, so cascades are
//! collected for as long as they commute with each other and with the changes that follow them.

mod backlog;
mod plan;
mod rows;

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::{HashMap, HashSet};

use self::backlog::Backlog;
use self::plan::{Node, Plan};
pub(super) use self::plan::{Planner, World};
use self::rows::Trigger;
use super::target::Action;
use crate::messages::{Change, Operation};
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
    /// What the pending cascades can do to each table.
    reached: HashMap<(World, u64), Vec<Arc<Node>>>,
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
            triggers: vec![Trigger::from_log(old, &new)],
            plan,
        })
    }

    /// Whether a cascade commutes with the pending ones.
    pub(super) fn admits(&self, cascade: &Pending) -> bool {
        if let Some(index) = self.position(cascade) {
            return cascade.plan.is_batchable && self.pending[index].values.is_disjoint(&cascade.values);
        }
        cascade.plan.nodes.iter().all(|node| {
            self.reaching(cascade.world, node.definition.id)
                .iter()
                .all(|other| node.commutes_with(other))
        })
    }

    /// Whether a later change may be written before the pending cascades. A row that the source deletes has survived
    /// them, so that is safe unless they change its identity or pass through it.
    pub(super) fn may_overtake(&self, world: World, table: u64, change: &Change) -> bool {
        self.reaching(world, table).iter().all(|node| {
            let keeps_identity = node.effect == Effect::Delete || !node.definition.key.is_empty();
            change.operation() == Operation::Delete && keeps_identity && !node.is_entangled
        })
    }

    /// Adds a cascade that [`Cascades::admits`].
    pub(super) fn push(&mut self, cascade: Pending) {
        if let Some(index) = self.position(&cascade) {
            self.pending[index].triggers.extend(cascade.triggers);
            self.pending[index].values.extend(cascade.values);
            return;
        }
        for node in cascade.plan.nodes.iter().filter(|node| !node.places.is_empty()) {
            self.reached
                .entry((cascade.world, node.definition.id))
                .or_default()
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
            self.backlog.push_actions(take(actions));
            self.reached.clear();
        }
        for cascade in self.pending.drain(..) {
            self.backlog.push_cascade(cascade.plan, cascade.triggers);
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

    fn reaching(&self, world: World, table: u64) -> &[Arc<Node>] {
        self.reached.get(&(world, table)).map_or(&[], Vec::as_slice)
    }
}
