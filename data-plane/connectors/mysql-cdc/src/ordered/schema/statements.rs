//! Applies the binlog's statements to the tracked tables.

use std::collections::BTreeMap;

use towpath_cdc::TableId;
use towpath_copy::messages::Layout;
use towpath_mysql_ddl::Session;
use towpath_mysql_ddl::shape::{Column, Edit, Edited, ForeignKey, Shape, Step, is_same_name, steps};

use super::definition::EXCLUDED;
use super::state::Entry;
use super::{Reload, Schema};

const NOT_UNDERSTOOD: &str = "a statement about it was not understood";
const REPLACED: &str = "another table has replaced it";

/// The endings of the tables that pt-online-schema-change and gh-ost fill, and then rename into place.
const SUCCESSORS: [&str; 2] = ["_new", "_gho"];
/// The endings of their other tables.
const HELPERS: [&str; 4] = ["_old", "_del", "_ghc", "_ghk"];

/// The tables for which an online schema change would create a table with this name.
pub(super) fn shadowed(shadow: &TableId) -> impl Iterator<Item = TableId> {
    let stem = SUCCESSORS
        .iter()
        .chain(&HELPERS)
        .find_map(|ending| shadow.name.strip_suffix(ending));
    // gh-ost can add the time, and pt-online-schema-change adds underscores until the name is free.
    let stem = stem.map(|stem| match stem.rsplit_once('_') {
        Some((start, time))
            if time.len() == 14 && time.parse::<u64>().is_ok() && shadow.name.ends_with("_del") =>
        {
            start
        }
        _ => stem,
    });
    let names = std::iter::successors(stem, |name| name.strip_prefix('_')).skip(1);
    names.map(|name| TableId {
        namespace: shadow.namespace.clone(),
        name: name.to_owned(),
    })
}

fn is_successor(shadow: &TableId, table: &TableId) -> bool {
    SUCCESSORS.iter().any(|ending| shadow.name.ends_with(ending))
        && shadowed(shadow).any(|name| name == *table)
}

impl Schema {
    /// Applies a statement, and returns the layout of the copied table that it truncates.
    pub(crate) fn apply(&mut self, sql: &str, session: Session<'_>) -> Option<Layout> {
        for step in steps(sql, session, &self.scope.server) {
            match step {
                Step::IfMissing(name) => match self.entry(&name) {
                    Some(entry) if entry.is_unknown || entry.is_known() => break,
                    None if !self.has_listed => {
                        self.touch(&name);
                        break;
                    }
                    _ => {}
                },
                Step::Create(name, edit) => {
                    let created = self.edited(&name, &edit, &Shape::default());
                    self.create(&name, created.map(|edited| edited.shape));
                }
                Step::CreateLike { table, original } => self.create_like(&table, &original),
                Step::CreateTemporary(name) => self.edit(&self.scope.key(&name))?.is_ambiguous = true,
                Step::Alter(name, _) | Step::Truncate(name)
                    if self.entry(&name).is_some_and(|entry| entry.is_ambiguous) =>
                {
                    self.lose(
                        &name,
                        "a statement may have been about a temporary table with its name",
                    );
                }
                Step::Repair(name) if self.shape(&name).is_some_and(|shape| shape.engine != "innodb") => {
                    self.move_rows(&[name]);
                }
                Step::Alter(name, edit) => self.alter(&name, &edit),
                Step::Rename(pairs) => self.rename(&pairs),
                Step::Drop(name) if self.awaits_successor(&name) => self.touch(&name)?.vacated_at = Some(0),
                Step::Drop(name) => self.drop_table(&name),
                Step::Truncate(name) => return Some(self.sent.get(&self.entry(&name)?.id)?.table.layout()),
                Step::MoveRows(names) => self.move_rows(&names),
                Step::Touch(name) | Step::Repair(name) => {
                    self.touch(&name);
                }
                Step::Lose(name) => self.lose(&name, NOT_UNDERSTOOD),
                Step::SetCollation {
                    database,
                    collation,
                    if_missing,
                } => {
                    if !if_missing || self.collation_of(&database).is_none() {
                        self.set_collation(&database, collation);
                    }
                }
                Step::DropDatabase(database) => self.drop_database(&database),
            }
        }
        None
    }

    pub(super) fn entry(&self, name: &TableId) -> Option<&Entry> {
        self.state.entries.get(&self.scope.key(name))
    }

    fn shape(&self, name: &TableId) -> Option<&Shape> {
        self.entry(name)
            .filter(|entry| entry.is_known())
            .map(|entry| &entry.shape)
    }

    fn collation_of(&self, database: &str) -> Option<&String> {
        self.collations.get(&self.scope.fold(database))
    }

    fn set_collation(&mut self, database: &str, collation: String) {
        let database = self.scope.fold(database);
        self.is_changed |= self.state.collations.contains_key(&database);
        self.collations.insert(database, collation);
    }

    fn drop_database(&mut self, database: &str) {
        let namespace = self.scope.fold(database);
        let keys = self.state.entries.keys().filter(|key| key.namespace == namespace);
        for key in Vec::from_iter(keys.cloned()) {
            self.drop_table(&key);
        }
        self.collations.remove(&namespace);
        if let Some(mentioned) = &mut self.mentioned {
            mentioned.insert(TableId {
                namespace,
                name: String::new(),
            });
        }
    }

    fn edited(&self, name: &TableId, edit: &Edit, old: &Shape) -> Option<Edited> {
        let collation = self
            .collation_of(&name.namespace)
            .unwrap_or(&self.scope.server.collation);
        self.scope.apply(edit, old, collation)
    }

    fn create(&mut self, name: &TableId, shape: Option<Shape>) {
        let Some(shape) = shape else {
            return self.lose(name, NOT_UNDERSTOOD);
        };
        let spelling = self.scope.spelling(name);
        if let Some(entry) = self.touch(name) {
            entry.name = spelling;
            entry.replace_shape(shape);
            entry.reload(Reload::Generation, REPLACED);
        }
    }

    fn create_like(&mut self, table: &TableId, original: &TableId) {
        let shape = self.shape(original).cloned().map(|mut shape| {
            shape.foreign_keys.clear();
            for column in &mut shape.columns {
                (column.hidden_by, column.fill) = (0, None);
            }
            shape
        });
        self.create(table, shape);
    }

    fn alter(&mut self, name: &TableId, edit: &Edit) {
        let edited = self.shape(name).and_then(|old| self.edited(name, edit, old));
        let (Some(Edited { shape, rewritten }), Some(entry)) = (edited, self.touch(name)) else {
            return self.lose(name, NOT_UNDERSTOOD);
        };
        // A row condition can test an excluded column.
        let matters = |column: &Column| column.hidden_by != EXCLUDED || entry.condition.is_some();
        if shape
            .columns
            .iter()
            .any(|column| rewritten.contains(&column.id) && matters(column))
        {
            entry.reload(
                Reload::Generation,
                "a statement may have changed the values of a column",
            );
        }
        let old = std::mem::replace(&mut entry.shape, shape.clone());
        self.edit_children(name, |key| {
            for name in &mut key.parent_columns {
                let id = old.column(name).map(|column| column.id);
                if let Some(column) = shape.columns.iter().find(|column| Some(column.id) == id) {
                    name.clone_from(&column.name);
                }
            }
        });
    }

    /// Changes the foreign keys that refer to a table, and has their tables confirmed.
    pub(super) fn edit_children(&mut self, parent: &TableId, mut change: impl FnMut(&mut ForeignKey)) {
        let parent = self.scope.key(parent);
        for entry in self.state.entries.values_mut() {
            for key in entry
                .shape
                .foreign_keys
                .iter_mut()
                .filter(|key| key.parent == parent)
            {
                change(key);
                (entry.is_unconfirmed, self.is_changed) = (true, true);
            }
        }
    }

    /// The copy is only released at first, so that a recreated table inherits it with its grants, indexes and aliases.
    fn drop_table(&mut self, name: &TableId) {
        if let Some(id) = self.entry(name).map(|entry| entry.id).filter(|id| *id != 0) {
            self.state.deferred_drops.insert(id, None);
        }
        self.remove(name);
    }

    /// Leaves an entry without columns, from which the table's children know that they have no parent.
    pub(super) fn remove(&mut self, name: &TableId) {
        if let Some(entry) = self.touch(name) {
            let old = std::mem::replace(entry, Entry::absent(entry.name.clone()));
            self.state.note_dropped(old.id);
        }
    }

    /// Whether the table is copied, and has a shadow table that can take its name with a later statement.
    fn awaits_successor(&self, name: &TableId) -> bool {
        let key = self.scope.key(name);
        let mut entries = self.state.entries.iter();
        self.entry(name).is_some_and(|entry| entry.id != 0)
            && entries.any(|(shadow, entry)| entry.has_columns() && is_successor(shadow, &key))
    }

    fn move_rows(&mut self, names: &[TableId]) {
        let columns = names
            .iter()
            .filter_map(|name| self.entry(name))
            .flat_map(|entry| &entry.shape.columns);
        let hidden = Vec::from_iter(columns.filter(|column| column.hidden_by != 0).cloned());
        let condition = names.iter().find_map(|name| self.entry(name)?.condition);
        for name in names {
            let Some(entry) = self.touch(name) else { continue };
            entry.reload(Reload::Refresh, "a statement has removed or exchanged rows");
            // Hidden rows and values stay hidden in the table that receives them.
            entry.condition = entry.condition.or(condition);
            for column in entry
                .shape
                .columns
                .iter_mut()
                .filter(|column| column.hidden_by == 0)
            {
                let source = hidden
                    .iter()
                    .find(|other| is_same_name(&other.name, &column.name));
                column.hidden_by = source.map_or(0, |source| source.hidden_by);
            }
        }
    }

    /// A table keeps its ID, unless another one takes its name. The ID then stays with the name, so that readers keep the
    /// old rows until the reload.
    fn rename(&mut self, pairs: &[(TableId, TableId)]) {
        let mut holders = BTreeMap::new();
        for name in pairs.iter().flat_map(|(from, to)| [from, to]) {
            let (key, awaits_successor) = (self.scope.key(name), self.awaits_successor(name));
            let holder = self.touch(name).filter(|entry| entry.id != 0);
            holders.extend(holder.map(|entry| (key, (entry.clone(), awaits_successor))));
        }
        // By its new name, the name that each table had before the statement.
        let mut origins: BTreeMap<TableId, TableId> = BTreeMap::new();
        for (from, to) in pairs {
            let (old_key, new_key, name) =
                (self.scope.key(from), self.scope.key(to), self.scope.spelling(to));
            let moved = self
                .state
                .entries
                .remove(&old_key)
                .filter(|entry| entry.has_columns() || entry.id != 0);
            let mut entry = moved.unwrap_or_else(|| Entry::unknown(name.clone()));
            entry.shape.rename(&entry.name.name, &name.name);
            self.state
                .entries
                .insert(new_key.clone(), Entry { name, ..entry });
            self.edit_children(from, |key| key.parent.clone_from(&new_key));
            let origin = origins.remove(&old_key).unwrap_or(old_key);
            origins.insert(new_key, origin);
        }
        holders.retain(|key, (_, awaits_successor)| match origins.get(key) {
            Some(origin) => origin != key,
            None => *awaits_successor && origins.keys().flat_map(shadowed).any(|name| name == *key),
        });
        for entry in self.state.entries.values_mut() {
            if holders.values().any(|(holder, _)| holder.id == entry.id) {
                entry.id = 0;
            }
        }
        for (key, (mut holder, _)) in holders {
            match self.state.entries.remove(&key) {
                Some(arrival) => {
                    self.state.note_dropped(arrival.id);
                    holder.take_over(
                        arrival,
                        origins.get(&key).is_some_and(|origin| is_successor(origin, &key)),
                    );
                }
                None => holder.vacated_at = Some(0),
            }
            self.state.entries.insert(key, holder);
        }
        self.is_changed = true;
    }
}

impl Entry {
    /// Continues with another table. The copy of a shadow table's original has the same rows, so it can take changes.
    fn take_over(&mut self, arrival: Self, is_shadow: bool) {
        self.condition = self.condition.or(arrival.condition);
        self.is_muted |= arrival.is_muted;
        if arrival.is_unknown {
            (self.is_unknown, self.vacated_at) = (true, None);
            return self.reload(Reload::Generation, REPLACED);
        }
        let may_follow = is_shadow && !self.is_unknown;
        let old = self.replace_shape(arrival.shape);
        // A column that is gone may have been renamed to a new one.
        let has_all = old
            .columns
            .iter()
            .all(|column| self.shape.column(&column.name).is_some());
        let fits = |column: &Column| match old.column(&column.name) {
            Some(before) => {
                before.r#type.widens_to(&column.r#type) && (column.is_nullable || !before.is_nullable)
            }
            None => has_all && (column.is_nullable || column.fill.is_some()),
        };
        let how = if may_follow && self.shape.columns.iter().all(fits) {
            Reload::Refresh
        } else {
            Reload::Generation
        };
        self.reload(how, REPLACED);
    }
}
