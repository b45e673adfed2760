//! Applies the binlog's statements to the tracked tables.

use std::collections::BTreeMap;
use std::sync::Arc;

use towpath_cdc::TableId;
use towpath_copy::hiding::keeps_exclusion;
use towpath_mysql_ddl::Session;
use towpath_mysql_ddl::shape::{Column, Edit, Edited, Shape, Step, is_same_name, steps};

use super::Reload;
use super::definition::EXCLUDED;
use super::hiding::Originals;
use super::shadows::{is_successor, shadowed};
use super::state::{Entry, inherit, is_hidden};
use super::tables::Tables;

const NOT_UNDERSTOOD: &str = "a statement about it was not understood";
const REPLACED: &str = "another table has replaced it";

/// Applies a statement, and returns the ID of the table that it truncates.
pub(super) fn apply(tables: &mut Tables, sql: &str, session: Session<'_>) -> Option<u64> {
    for step in steps(sql, session, &tables.scope().server) {
        match step {
            Step::IfMissing(name) => match tables.entry(&name) {
                Some(entry) if entry.is_unknown || entry.is_known() => break,
                None if !tables.surveys().has_listed() => {
                    tables.touch(&name);
                    break;
                }
                _ => {}
            },
            Step::Create(name, edit) => {
                let created = edited(tables, &name, &edit, &Shape::default());
                create(tables, &name, created.map(|edited| edited.shape));
            }
            Step::CreateLike { table, original } => create_like(tables, &table, &original),
            Step::CreateTemporary(name) => tables.edit(&tables.key(&name))?.is_ambiguous = true,
            Step::Alter(name, _) | Step::Truncate(name)
                if tables.entry(&name).is_some_and(|entry| entry.is_ambiguous) =>
            {
                tables.lose(
                    &name,
                    "a statement may have been about a temporary table with its name",
                );
            }
            Step::Repair(name)
                if known_shape(tables, &name).is_some_and(|shape| shape.engine != "innodb") =>
            {
                move_rows(tables, &[name]);
            }
            Step::Alter(name, edit) => alter(tables, &name, &edit),
            Step::Rename(pairs) => rename(tables, &pairs),
            Step::Drop(name) if awaits_successor(tables, &name) => tables.touch(&name)?.vacated_at = Some(0),
            Step::Drop(name) => tables.drop_table(&name),
            Step::Truncate(name) => return Some(tables.entry(&name)?.id),
            Step::MoveRows(names) => move_rows(tables, &names),
            Step::Touch(name) | Step::Repair(name) => {
                tables.touch(&name);
            }
            Step::Lose(name) => tables.lose(&name, NOT_UNDERSTOOD),
            Step::SetCollation {
                database,
                collation,
                if_missing,
            } => {
                if !if_missing || tables.collation_of(&database).is_none() {
                    tables.set_collation(&database, collation);
                }
            }
            Step::DropDatabase(database) => tables.drop_database(&database),
        }
    }
    None
}

fn known_shape<'a>(tables: &'a Tables, name: &TableId) -> Option<&'a Shape> {
    tables
        .entry(name)
        .filter(|entry| entry.is_known())
        .map(|entry| &entry.shape)
}

fn edited(tables: &Tables, name: &TableId, edit: &Edit, old: &Shape) -> Option<Edited> {
    let collation = tables
        .collation_of(&name.namespace)
        .unwrap_or(&tables.scope().server.collation);
    tables.scope().apply(edit, old, collation)
}

fn create(tables: &mut Tables, name: &TableId, shape: Option<Shape>) {
    let Some(shape) = shape else {
        return tables.lose(name, NOT_UNDERSTOOD);
    };

    let scope = Arc::clone(tables.scope());
    let originals = Originals::new(tables);
    if let Some(entry) = tables.touch(name) {
        entry.name = scope.spelling(name);
        entry.replace_shape(shape);
        originals.pass_on(entry, &scope);
        entry.reload(Reload::Generation, REPLACED);
    }
}

fn create_like(tables: &mut Tables, table: &TableId, original: &TableId) {
    let shape = known_shape(tables, original).cloned().map(|mut shape| {
        shape.foreign_keys.clear();
        for column in &mut shape.columns {
            column.hidden_by = 0;
            column.mark = None;
            column.fill = None;
        }
        shape
    });
    create(tables, table, shape);
    pass_on_exclusion(tables, original, table);
}

/// If `from` is excluded, hides the table that can have its rows.
fn pass_on_exclusion(tables: &mut Tables, from: &TableId, to: &TableId) {
    let origin = tables.scope().spelling(from);
    if tables.scope().excludes(from)
        && keeps_exclusion(&from.name, &to.name)
        && let Some(entry) = tables.edit(&tables.key(to))
    {
        entry.excluded_as = Some(origin);
    }
}

fn alter(tables: &mut Tables, name: &TableId, edit: &Edit) {
    let edited = known_shape(tables, name).and_then(|old| edited(tables, name, edit, old));
    let (Some(Edited { shape, rewritten }), Some(entry)) = (edited, tables.touch(name)) else {
        return tables.lose(name, NOT_UNDERSTOOD);
    };

    // An excluded column still matters if the table has a row condition, because the condition can test that column.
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
    tables.edit_children(name, |key| {
        for name in &mut key.parent_columns {
            let id = old.column(name).map(|column| column.id);
            if let Some(column) = shape.columns.iter().find(|column| Some(column.id) == id) {
                name.clone_from(&column.name);
            }
        }
    });
}

/// Whether the table is copied, and has a shadow table that can take its name with a later statement.
fn awaits_successor(tables: &Tables, name: &TableId) -> bool {
    let key = tables.key(name);
    let mut entries = tables.entries().iter();
    tables.entry(name).is_some_and(|entry| entry.id != 0)
        && entries.any(|(shadow, entry)| entry.has_columns() && is_successor(shadow, &key))
}

fn move_rows(tables: &mut Tables, names: &[TableId]) {
    let columns = names
        .iter()
        .filter_map(|name| tables.entry(name))
        .flat_map(|entry| &entry.shape.columns);
    let hidden: Vec<_> = columns.filter(|column| is_hidden(column)).cloned().collect();
    let condition = names.iter().find_map(|name| tables.entry(name)?.condition);

    for name in names {
        let Some(entry) = tables.touch(name) else { continue };
        entry.reload(Reload::Refresh, "a statement has removed or exchanged rows");

        // Hidden rows and values stay hidden in the table that receives them.
        entry.condition = entry.condition.or(condition);
        for column in &mut entry.shape.columns {
            if let Some(source) = hidden
                .iter()
                .find(|other| is_same_name(&other.name, &column.name))
            {
                inherit(column, source);
            }
        }
    }
}

/// Applies a list of renames. A table keeps its ID, unless another table takes its old name. In that case the ID stays
/// with the name, so that readers keep the old rows until the reload.
fn rename(tables: &mut Tables, pairs: &[(TableId, TableId)]) {
    let mut holders = BTreeMap::new();
    for name in pairs.iter().flat_map(|(from, to)| [from, to]) {
        let key = tables.key(name);
        let awaits_successor = awaits_successor(tables, name);
        let holder = tables.touch(name).filter(|entry| entry.id != 0);
        holders.extend(holder.map(|entry| (key, (entry.clone(), awaits_successor))));
    }

    // Maps each table's new name to its name before the statement.
    let mut origins: BTreeMap<TableId, TableId> = BTreeMap::new();
    for (from, to) in pairs {
        let old_key = tables.key(from);
        let new_key = tables.key(to);
        let name = tables.scope().spelling(to);

        let moved = tables
            .entries_mut()
            .remove(&old_key)
            .filter(|entry| entry.has_columns() || entry.id != 0 || entry.has_secrets());
        let mut entry = moved.unwrap_or_else(|| Entry::unknown(name.clone()));
        entry.shape.rename(&entry.name.name, &name.name);
        tables
            .entries_mut()
            .insert(new_key.clone(), Entry { name, ..entry });
        // A name that a table has only within the statement hides nothing.
        if !origins.contains_key(&old_key) {
            pass_on_exclusion(tables, from, to);
        }
        tables.edit_children(from, |key| key.parent.clone_from(&new_key));
        let origin = origins.remove(&old_key).unwrap_or(old_key);
        origins.insert(new_key, origin);
    }

    holders.retain(|key, (_, awaits_successor)| match origins.get(key) {
        Some(origin) => origin != key,
        None => *awaits_successor && origins.keys().flat_map(shadowed).any(|name| name == *key),
    });
    for entry in tables.entries_mut().values_mut() {
        if holders.values().any(|(holder, _)| holder.id == entry.id) {
            entry.id = 0;
        }
    }

    for (key, (mut holder, _)) in holders {
        match tables.entries_mut().remove(&key) {
            Some(arrival) => {
                tables.note_dropped(arrival.id);
                holder.take_over(
                    arrival,
                    origins.get(&key).is_some_and(|origin| is_successor(origin, &key)),
                );
            }
            None => holder.vacated_at = Some(0),
        }
        tables.entries_mut().insert(key, holder);
    }
}

impl Entry {
    /// Makes this entry describe `arrival`, a table that has taken its name. A shadow table has the same rows as its
    /// original, so the original's copy can continue to receive changes.
    fn take_over(&mut self, arrival: Self, is_shadow: bool) {
        self.condition = self.condition.or(arrival.condition);
        self.excluded_as = arrival.excluded_as;
        self.is_muted |= arrival.is_muted;
        if arrival.is_unknown {
            self.is_unknown = true;
            self.vacated_at = None;
            return self.reload(Reload::Generation, REPLACED);
        }

        let may_follow = is_shadow && !self.is_unknown;
        let old = self.replace_shape(arrival.shape);
        // Check that all old columns remain, because a missing column may have been renamed to one that looks new.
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
