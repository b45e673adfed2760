//! Plans which tables and foreign keys a cascade can reach, using only the table definitions.

use std::collections::BTreeSet;
use std::sync::Arc;

use foldhash::HashMap;

use super::Foldings;
use crate::messages::{Layout, Name, Reaction, Reference, Table};
use crate::references::{Effect, Folder, overlap, reachable};
use crate::sink::state::TableCopy;
use crate::sink::tables::Tables;
use crate::sink::target::Place;

/// Target tables whose rows reflect the same source position. A cascade never crosses from one set to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::sink) enum TableSet {
    /// The tables to which the stream's transactions are applied.
    Following,
    /// The staging tables that are receiving this family's loads.
    Family(u64),
    /// The tables whose changes wait in this journal. They belong to no other set.
    Held(u64),
}

/// One step of a cascade: a foreign key, and what it does to the rows of the child table.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) name: Name,
    pub(super) definition: Arc<Table>,
    pub(super) layout: Layout,
    pub(super) reference: Reference,
    pub(super) effect: Effect,
    /// The child's visible and staging tables that are in the [`TableSet`]. Only the last table's rows trigger `next`.
    pub(super) places: Vec<Place>,
    /// The text normalizer of each foreign key column, or `None` if the column is compared exactly.
    pub(super) folders: Vec<Option<Arc<Folder>>>,
    /// The columns that must be read.
    pub(super) columns: Vec<u32>,
    /// The indexes of the nodes that this one triggers.
    pub(super) next: Vec<usize>,
    /// Whether the parent's values in the target can be compared with this table's.
    pub(super) can_follow_parent: bool,
    /// Whether the effect writes a key column: part of the primary key, of another foreign key, or of a referenced key.
    pub(super) writes_keys: bool,
    /// The columns for which this foreign key competes with another. See [`Planner::contested`].
    pub(super) contested: Vec<u32>,
}

/// All steps that a cascade can take, starting at `nodes[0]`. A plan does not reflect later changes to the tables.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) nodes: Vec<Arc<Node>>,
    /// Whether the cascades of several parent rows can be applied as one.
    pub(super) is_batchable: bool,
    /// Whether every [`Trigger::time`](super::rows::Trigger::time) stays correct when cascades are batched.
    /// Holding rows requires this.
    pub(super) keeps_times: bool,
}

pub(in crate::sink) struct Planner<'a> {
    pub(in crate::sink) tables: &'a Tables,
    pub(in crate::sink) foldings: &'a Foldings,
    pub(in crate::sink) table_set: TableSet,
}

impl Node {
    /// Whether this node and another one of the same table have the same result in either order.
    pub(super) fn commutes_with(&self, other: &Self) -> bool {
        if self.reference.id == other.reference.id {
            self.effect == other.effect && self.effect != Effect::Update
        } else {
            !self.writes_keys && !other.writes_keys
        }
    }

    /// Whether this node and another one of the same table can both delete a row that has children. In a batch, the later
    /// cascade might find that row first.
    pub(super) fn races_with(&self, other: &Self) -> bool {
        !self.next.is_empty() && !other.next.is_empty()
    }
}

impl Plan {
    /// The target tables that the node at `index` changes, directly or through its descendants.
    pub(super) fn places_from(&self, index: usize) -> impl Iterator<Item = &Place> {
        let indexes = reachable(index, |index| self.nodes[index].next.clone());
        indexes.into_iter().flat_map(|index| &self.nodes[index].places)
    }
}

impl Planner<'_> {
    /// Plans a cascade through one foreign key. Returns `None` if it cannot change any table in the set.
    pub(super) fn plan(&self, table: u64, reference: u32, cause: Effect) -> Option<Plan> {
        let first = (table, reference, self.reference(table, reference)?.effect(cause)?);
        let mut keys = vec![first];
        let mut indexes = HashMap::from_iter([(first, 0)]);
        let mut nodes = Vec::new();

        while let Some(&(table, reference, effect)) = keys.get(nodes.len()) {
            let mut node = self.node(
                self.tables.with_id(table)?,
                self.reference(table, reference)?,
                effect,
            )?;
            for (child, lower) in self.tables.children(table) {
                // Skip a foreign key whose parent columns are unknown: the source has the child table reloaded instead.
                if !lower.parent_columns.is_empty()
                    && let Some(effect) = lower.effect_after(&node.reference, effect)
                {
                    node.next.push(
                        *indexes
                            .entry((child.id, lower.id, effect))
                            .or_insert_with_key(|key| {
                                keys.push(*key);
                                keys.len() - 1
                            }),
                    );
                }
            }
            nodes.push(Arc::new(node));
        }

        let all_commute = nodes.iter().enumerate().all(|(index, node)| {
            nodes[..index]
                .iter()
                .all(|other| other.definition.id != node.definition.id || node.commutes_with(other))
        });
        // Updates of a multi-column foreign key are never batched: their order can matter even if all key values differ.
        let is_batchable =
            all_commute && (first.2 != Effect::Update || nodes[0].reference.columns.len() == 1);
        let keeps_times = is_batchable && (0..nodes.len()).all(|index| keeps_times(&nodes, index));

        nodes.iter().any(|node| !node.places.is_empty()).then_some(Plan {
            nodes,
            is_batchable,
            keeps_times,
        })
    }

    fn node(&self, table: &TableCopy, reference: &Reference, effect: Effect) -> Option<Node> {
        let definition = table.wanted.as_ref()?;
        let children = self.tables.children(definition.id);
        let referenced: Vec<_> = children
            .flat_map(|(_, lower)| &lower.parent_columns)
            .copied()
            .collect();
        let own = &reference.columns;
        let key = &definition.key;
        let is_read = |id: &u32| key.is_empty() || [key, own, &referenced].iter().any(|ids| ids.contains(id));

        let is_shared = definition
            .references
            .iter()
            .any(|other| other.id != reference.id && overlap(own, &other.columns));

        let places = table.places(self.table_set);
        let parent = reference.parent.and_then(|id| self.tables.with_id(id));
        let can_follow = |parent: &TableCopy| {
            Some(table.can_follow(
                places.last()?.role,
                reference,
                parent,
                parent.places(self.table_set).last()?.role,
            ))
        };

        Some(Node {
            name: table.source_name().clone(),
            definition: Arc::clone(definition),
            layout: definition.layout(),
            reference: reference.clone(),
            effect,
            folders: (0..own.len())
                .map(|index| self.foldings.get(reference.foldings.get(index)?).cloned())
                .collect(),
            columns: definition.layout().columns.into_iter().filter(is_read).collect(),
            next: Vec::new(),
            can_follow_parent: parent.and_then(can_follow).unwrap_or(true),
            writes_keys: effect != Effect::Delete
                && (is_shared || overlap(own, key) || overlap(own, &referenced)),
            contested: self.contested(definition, reference, effect, &referenced),
            places,
        })
    }

    /// Returns the columns for which `reference` competes with another foreign key: one change triggers both keys, and
    /// one key writes a column that the other depends on. InnoDB's result then depends on its physical index order,
    /// which the sink cannot know.
    fn contested(
        &self,
        table: &Table,
        reference: &Reference,
        effect: Effect,
        referenced: &[u32],
    ) -> Vec<u32> {
        let unnamed = |reference: &Reference| Reference {
            id: 0,
            name: String::new(),
            ..reference.clone()
        };
        let mut contested = Vec::new();

        // A delete can cascade back into its own table, and set a referenced column to null. Referenced values need not be
        // unique, so the deleted row and the updated one can compete for the same child rows.
        if effect != Effect::Delete
            && self.is_written_by_deletes(table, reference)
            && self.origins(table, reference).contains(&Some(table.id))
        {
            contested.extend(reference.columns.iter().filter(|id| referenced.contains(id)));
        }

        for rival in table.references.iter().filter(|rival| rival.id != reference.id) {
            let (writer, reader) = if effect == Effect::Delete {
                (rival, reference)
            } else {
                (reference, rival)
            };
            // The order matters to child tables only if both foreign keys cascade into them.
            let both_relay = || {
                overlap(&reader.columns, referenced)
                    || (reader.on_delete() == Reaction::Cascade && self.is_written_by_deletes(table, writer))
            };

            let mut columns = writer.columns.clone();
            columns.retain(|id| reader.columns.contains(id) || (referenced.contains(id) && both_relay()));
            if !columns.is_empty()
                && unnamed(rival) != unnamed(reference)
                && (effect != Effect::Delete || self.is_written_by_deletes(table, rival))
                && !self
                    .origins(table, rival)
                    .is_disjoint(&self.origins(table, reference))
            {
                contested.extend(columns);
            }
        }

        contested
    }

    fn is_written_by_deletes(&self, table: &Table, reference: &Reference) -> bool {
        let uppers = self.with_uppers(table, reference, |lower, upper| {
            lower.effect_after(upper, Effect::Update).is_some()
        });
        uppers.iter().any(|upper| upper.on_delete() == Reaction::SetNull)
    }

    /// The IDs of the tables whose changes can trigger `reference`. `None` stands for any table that is not copied.
    fn origins(&self, table: &Table, reference: &Reference) -> BTreeSet<Option<u64>> {
        self.with_uppers(table, reference, Reference::follows)
            .iter()
            .map(|upper| upper.parent)
            .collect()
    }

    /// Returns `reference` and every ancestor's foreign key that can trigger it, as decided by `follows`.
    fn with_uppers(
        &self,
        table: &Table,
        reference: &Reference,
        follows: fn(&Reference, &Reference) -> bool,
    ) -> Vec<&Reference> {
        let uppers = |(table, id)| {
            let lower = self.reference(table, id)?;
            let parent = self.tables.definition(lower.parent?)?;
            let uppers = parent.references.iter().filter(|upper| follows(lower, upper));
            Some(Vec::from_iter(uppers.map(|upper| (parent.id, upper.id))))
        };
        let keys = reachable((table.id, reference.id), |key| uppers(key).unwrap_or_default());
        keys.into_iter()
            .filter_map(|(table, id)| self.reference(table, id))
            .collect()
    }

    fn reference(&self, table: u64, id: u32) -> Option<&Reference> {
        self.tables
            .definition(table)?
            .references
            .iter()
            .find(|reference| reference.id == id)
    }
}

/// Checks one node for [`Plan::keeps_times`]: a row with children must be matched by its earliest trigger first.
/// Triggers from the log are in order.
/// Triggers derived from parent rows are in order only if the referenced values are unique.
fn keeps_times(nodes: &[Arc<Node>], index: usize) -> bool {
    let node = &nodes[index];
    let key = &nodes[index].definition.key;
    let has_one_parent = |lower: &Node| {
        !key.is_empty()
            && key.iter().all(|id| lower.reference.parent_columns.contains(id))
            && lower.folders.iter().all(Option::is_none)
    };
    let is_rival = |other: &Arc<Node>| other.definition.id == node.definition.id && node.races_with(other);
    node.effect != Effect::Update
        && !node.writes_keys
        && node.contested.is_empty()
        && !nodes[..index].iter().any(is_rival)
        && node
            .next
            .iter()
            .all(|&next| next > index && (nodes[next].next.is_empty() || has_one_parent(&nodes[next])))
}
