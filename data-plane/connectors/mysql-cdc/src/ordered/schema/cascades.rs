//! Decides which cascading foreign keys a sink can follow, and which tables become stale through the keys that it
//! cannot follow.

use std::collections::{BTreeMap, BTreeSet};

use towpath_cdc::TableId;
use towpath_copy::messages::{self, Layout, Reference};
use towpath_mysql_ddl::shape::{Column, ColumnType, ForeignKey, Reaction, is_same_name};

use super::definition::Definitions;
use super::foldings::Foldings;
use super::state::Entry;
use super::tables::Tables;

/// What has happened to a parent row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Event {
    Delete,
    Update,
}

/// The effect that one event on a parent row has through one foreign key.
pub(super) struct Trigger {
    pub(super) event: Event,
    /// The positions of the referenced columns. The list is empty if one of them is missing.
    pub(super) positions: Vec<usize>,
    /// The child table's layout and the number of its reference, if the sink can follow this foreign key.
    pub(super) address: Option<(Layout, u32)>,
    /// The copied tables that the sink cannot reach, each with the reason.
    pub(super) stale: BTreeMap<TableId, &'static str>,
}

impl Event {
    fn reaction(self, key: &ForeignKey) -> Option<Reaction> {
        match self {
            Self::Delete => key.on_delete,
            Self::Update => key.on_update,
        }
    }

    /// Returns the event that this event causes in the child rows through `key`, if any.
    fn next(self, key: &ForeignKey) -> Option<Self> {
        Some(match self.reaction(key)? {
            Reaction::Cascade => self,
            Reaction::SetNull => Self::Update,
        })
    }
}

/// Maps each parent table to its children: the tables with a cascading foreign key whose changes the binlog omits.
#[derive(Default)]
pub(super) struct Children(BTreeMap<TableId, BTreeSet<TableId>>);

impl Children {
    pub(super) fn add(&mut self, parent: TableId, child: TableId) {
        self.0.entry(parent).or_default().insert(child);
    }

    pub(super) fn is_parent(&self, key: &TableId) -> bool {
        self.0.contains_key(key)
    }

    pub(super) fn descendants(&self, key: &TableId) -> BTreeSet<TableId> {
        reachable(vec![key], |key| self.0.get(key).into_iter().flatten().collect())
    }
}

/// A read-only view of the state that determines how a cascade affects the copied tables.
pub(super) struct Cascades<'a> {
    tables: &'a Tables,
    children: &'a Children,
    foldings: &'a Foldings,
}

impl<'a> Cascades<'a> {
    pub(super) fn new(tables: &'a Tables, children: &'a Children, foldings: &'a Foldings) -> Self {
        Self {
            tables,
            children,
            foldings,
        }
    }

    /// The tables that some cascades make stale, each with a reason.
    pub(super) fn unfollowed(&self, sent: &Definitions) -> BTreeMap<TableId, &'static str> {
        let triggers = self
            .children
            .0
            .keys()
            .flat_map(|parent| self.triggers(parent, sent));
        triggers.flat_map(|trigger| trigger.stale).collect()
    }

    pub(super) fn references(&self, child: &Entry) -> Vec<Reference> {
        let reference = |key: &ForeignKey| {
            let [on_delete, on_update] = [Event::Delete, Event::Update].map(|event| {
                let reaction = match event.reaction(key)? {
                    Reaction::Cascade => messages::Reaction::Cascade,
                    Reaction::SetNull => messages::Reaction::SetNull,
                };
                Some((i32::from(reaction), self.follow(child, key, event).ok()?))
            });

            let ids = |entry: &Entry, names: &[String]| {
                Vec::from_iter(names.iter().filter_map(|name| Some(entry.shape.column(name)?.id)))
            };
            let parent = self
                .tables
                .entries()
                .get(&key.parent)
                .filter(|parent| parent.id != 0);

            Some(Reference {
                id: key.id,
                name: key.name.clone(),
                columns: ids(child, &key.columns),
                parent: parent.map(|parent| parent.id),
                parent_columns: parent
                    .map(|parent| ids(parent, &key.parent_columns))
                    .unwrap_or_default(),
                on_delete: on_delete.as_ref().map_or(0, |followed| followed.0),
                on_update: on_update.as_ref().map_or(0, |followed| followed.0),
                foldings: on_delete.or(on_update)?.1,
            })
        };
        self.tables
            .scope()
            .unlogged_keys(&child.shape)
            .filter_map(reference)
            .collect()
    }

    /// Returns the triggers of a parent table, ordered by constraint name as in InnoDB.
    pub(super) fn triggers(&self, parent: &TableId, sent: &Definitions) -> Vec<Trigger> {
        let Some(entry) = self.tables.entries().get(parent).filter(|entry| entry.is_known()) else {
            return Vec::new();
        };

        let mut keys = self.keys_into(parent);
        keys.sort_by_key(|&(child, _, key)| (&child.namespace, &key.name));

        let mut triggers = Vec::new();
        for (name, child, key) in keys {
            let positions: Option<Vec<usize>> = key
                .parent_columns
                .iter()
                .map(|name| entry.shape.position(name))
                .collect();
            for event in [Event::Delete, Event::Update]
                .into_iter()
                .filter(|event| event.reaction(key).is_some())
            {
                let definition = sent
                    .get(&child.id)
                    .filter(|_| self.follow(child, key, event).is_ok());
                triggers.push(Trigger {
                    event,
                    positions: positions.clone().unwrap_or_default(),
                    address: definition.map(|definition| (definition.table.layout(), key.id)),
                    stale: self.unreached((name, child, key), event),
                });
            }
        }
        triggers
    }

    fn keys_into(&self, parent: &TableId) -> Vec<(&TableId, &Entry, &ForeignKey)> {
        let children = self
            .children
            .0
            .get(parent)
            .into_iter()
            .flatten()
            .filter_map(|key| self.tables.entries().get_key_value(key));
        let keys = children
            .flat_map(|(name, child)| child.shape.cascading_keys().map(move |key| (name, child, key)));
        keys.filter(|(.., key)| key.parent == *parent).collect()
    }

    /// The copied tables that a cascade reaches at or after a foreign key that the sink cannot follow.
    fn unreached(
        &self,
        first: (&TableId, &Entry, &ForeignKey),
        event: Event,
    ) -> BTreeMap<TableId, &'static str> {
        let mut queue = vec![(first, event, None)];
        let mut seen = BTreeSet::new();
        let mut found = BTreeMap::new();
        while let Some(((name, child, key), event, reason)) = queue.pop() {
            let Some(next) = event
                .next(key)
                .filter(|_| seen.insert((name, key.id, event, reason)))
            else {
                continue;
            };

            let reason: Option<&'static str> = reason.or_else(|| self.follow(child, key, event).err());
            found.extend(
                reason
                    .filter(|_| child.id != 0)
                    .map(|reason| (name.clone(), reason)),
            );

            let is_updated = |column: &String| key.columns.iter().any(|own| is_same_name(own, column));
            let keys = self.keys_into(name).into_iter();
            let reached = keys.filter(|(.., further)| {
                next == Event::Delete || further.parent_columns.iter().any(is_updated)
            });
            // A cascade cannot be followed through a table with a row condition: the sink lacks the excluded rows, so
            // it cannot find their children.
            let reason = reason.or(child
                .filter()
                .map(|_| "passes through a table with a row condition"));
            queue.extend(reached.map(|further| (further, next, reason)));
        }
        found
    }

    /// Returns the folding of each column, or why the sink cannot apply the key's reaction to this event.
    fn follow(&self, child: &Entry, key: &ForeignKey, event: Event) -> Result<Vec<String>, &'static str> {
        if child.id == 0 {
            return Err("passes through a table that is not copied");
        }
        if event.next(key) == Some(Event::Update)
            && !child.shape.computed_from(key.columns.clone()).is_empty()
        {
            return Err("changes a generated column");
        }
        if event.next(key) == Some(Event::Update)
            && let Some(filter) = child.filter()
        {
            let mut columns = key.columns.iter().filter_map(|name| child.shape.column(name));
            if columns.any(|column| filter.tests_column(column.id)) {
                return Err("changes a column that a row condition tests");
            }
        }

        let copies_values = event == Event::Update && key.on_update == Some(Reaction::Cascade);
        let folding = |(index, name): (usize, &String)| {
            let parent = self
                .tables
                .entries()
                .get(&key.parent)
                .zip(key.parent_columns.get(index));
            let columns = child
                .verbatim(name)
                .zip(parent.and_then(|(parent, name)| parent.verbatim(name)));
            let (own, referenced) = columns.ok_or("uses a masked or excluded column")?;
            self.folding_between(&own.r#type, &referenced.r#type, copies_values)
        };
        key.columns.iter().enumerate().map(folding).collect()
    }

    /// Returns the name of the folding with which a sink compares two linked columns, or why it cannot compare them.
    /// InnoDB compares and copies the stored bytes, so those bytes must represent the same text in both columns.
    fn folding_between(
        &self,
        child: &ColumnType,
        parent: &ColumnType,
        copies_values: bool,
    ) -> Result<String, &'static str> {
        const UNLIKE: &str = "links columns of different types";
        if !child.name.ends_with("char") {
            let is_alike = child.name == parent.name && (child.widens_to(parent) || parent.widens_to(child));
            return is_alike.then(String::new).ok_or(UNLIKE);
        }

        let folding = self.foldings.get(&child.collation);
        let folding = folding.ok_or("compares text in a collation with contractions or several levels")?;
        // `CHAR` and `VARCHAR` can be mixed only if values are not copied and the collation ignores padding, because a
        // `CHAR` is stored with its padding.
        if child.collation != parent.collation
            || (child.name != parent.name && (copies_values || !folding.pads))
        {
            return Err(UNLIKE);
        }
        Ok(if folding.pads || !folding.characters.is_empty() {
            folding.name.clone()
        } else {
            String::new()
        })
    }
}

impl Entry {
    fn verbatim(&self, name: &str) -> Option<&Column> {
        self.shape.column(name).filter(|column| column.hidden_by == 0)
    }
}

/// Returns the tables, copied or not, whose changes can cascade into the given tables.
pub(super) fn ancestors<'a>(
    tables: &'a Tables,
    keys: impl Iterator<Item = &'a TableId>,
) -> BTreeSet<TableId> {
    reachable(keys.collect(), |key| {
        let shape = tables.entries().get(key).map(|entry| &entry.shape);
        shape
            .into_iter()
            .flat_map(|shape| tables.scope().unlogged_keys(shape))
            .map(|key| &key.parent)
            .collect()
    })
}

/// Returns the tables that are reachable from `queue` by applying `step` one or more times.
fn reachable<'a>(
    mut queue: Vec<&'a TableId>,
    step: impl Fn(&TableId) -> Vec<&'a TableId>,
) -> BTreeSet<TableId> {
    let mut found = BTreeSet::new();
    while let Some(key) = queue.pop() {
        queue.extend(step(key).into_iter().filter(|next| found.insert(*next)));
    }
    found.into_iter().cloned().collect()
}
