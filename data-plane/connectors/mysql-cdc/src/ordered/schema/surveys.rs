//! Compares the predicted definitions with the server's.
//!
//! A *survey* reads definitions from the server. It begins after the stream's position, and ends before the position at
//! which it is adopted. So for each table that no statement in between has mentioned, the survey has the definition at
//! that later position.

use std::collections::BTreeSet;
use std::sync::Arc;

use towpath_cdc::TableId;
use towpath_mysql_ddl::shape::{Column, ForeignKey, Shape};

use super::Reload;
use super::cascades::Children;
use super::conditions::{mark_possible_renames, unmute_tables};
use super::hiding::{Originals, tables_lacking_a_column};
use super::server::{CatalogSnapshot, Request, Shown};
use super::state::{Entry, Flaw};
use super::tables::Tables;

/// How long a dropped table's name waits for its shadow table. Online schema change tools rename the shadow table
/// immediately, unless they have failed.
const SUCCESSOR_TIMEOUT_MS: i64 = 10_000;
const MISPREDICTED: &str = "the server has another definition than the binlog explains";

pub(super) fn request(tables: &mut Tables) -> Request {
    let is_listing = tables.begin_survey();

    let entries = tables.entries();
    let wanted = entries
        .values()
        .filter(|entry| entry.is_unconfirmed || entry.flaw.is_some());
    let copied = entries
        .iter()
        .filter(|(_, entry)| entry.id != 0)
        .map(|(key, _)| key.clone());

    Request {
        scope: Arc::clone(tables.scope()),
        wanted: wanted.map(|entry| entry.name.clone()).collect(),
        tracked: entries.keys().cloned().collect(),
        expected: is_listing.then(|| copied.collect()),
    }
}

pub(super) fn adopt(tables: &mut Tables, children: &Children, survey: CatalogSnapshot) {
    let Some(mentioned) = tables.end_survey() else {
        return;
    };

    // The tables that exist when a pipeline is created are the user's choice.
    let mut originals = tables.is_complete().then(|| Originals::new(tables));
    if let Some(originals) = &mut originals {
        let is_mentioned = |name: &TableId| mentioned.has_table(&tables.key(name));
        originals.note_losses(|name| survey.tables.get(name).filter(|_| !is_mentioned(name)));
    }
    let scope = Arc::clone(tables.scope());
    let lacking = match originals {
        None => tables_lacking_a_column(&survey, &scope),
        Some(_) => BTreeSet::new(),
    };

    if survey.is_listing && !tables.surveys().has_listed() {
        tables.mark_listed();
    }
    if tables.surveys().has_listed() {
        unmute_tables(tables);
    }
    mark_possible_renames(tables, &survey, &mentioned);

    for (name, shown) in survey.tables {
        let key = tables.key(&name);
        // The survey is also outdated if a statement has mentioned a parent, because that can change its children's
        // foreign keys.
        let has_new_parent = matches!(&shown, Shown::Table(shape) if shape.cascading_keys().any(|key| mentioned.has_table(&key.parent)));
        if has_new_parent || mentioned.has_table(&key) || mentioned.has_database(&key.namespace) {
            tables.touch(&name);
            continue;
        }

        let is_new = matches!(shown, Shown::Table(_)) && !tables.entry(&name).is_some_and(Entry::has_columns);
        let lacks_column = lacking.contains(&name);
        adopt_table(tables, children, name, shown, survey.time_ms);
        if lacks_column && let Some(entry) = tables.edit(&key) {
            entry.suspect_all_columns();
        }
        if is_new && let Some((originals, entry)) = originals.as_ref().zip(tables.edit(&key)) {
            originals.pass_on(entry, &scope);
        }
    }
}

fn adopt_table(tables: &mut Tables, children: &Children, name: TableId, shown: Shown, time_ms: i64) {
    let key = tables.key(&name);
    let entry = tables
        .entries_mut()
        .entry(key.clone())
        .or_insert_with(|| Entry::unknown(name));
    let was_unconfirmed = std::mem::take(&mut entry.is_unconfirmed);

    match (shown, entry.vacated_at) {
        (Shown::Table(shape), _) => {
            if !entry.confirm(shape) {
                for descendant in children.descendants(&key) {
                    tables.entries_mut().entry(descendant).and_modify(|entry| {
                        entry.reload(Reload::Refresh, "cascades into it may have been missed");
                    });
                }
            }
        }
        (Shown::Locked, _) => entry.is_unconfirmed = was_unconfirmed,
        (Shown::Flawed(flaw), _) => {
            // A missing privilege does not make the definition unknown, because a parent's binlog rows stay readable
            // without the privilege.
            entry.is_unknown |= flaw != Flaw::Denied;
            entry.flaw = Some(flaw);
            entry.vacated_at = None;
        }
        (Shown::Missing, Some(0)) => {
            entry.vacated_at = Some(time_ms);
            entry.is_unconfirmed = true;
        }
        (Shown::Missing, Some(since)) if time_ms - since < SUCCESSOR_TIMEOUT_MS => {
            entry.is_unconfirmed = true;
        }
        // Report a table that vanished without a statement instead of dropping it, because the copy may have the only
        // rows that are left.
        (Shown::Missing, _) if !was_unconfirmed && entry.id != 0 && entry.has_columns() => {
            entry.flaw = Some(Flaw::Vanished);
        }
        (Shown::Missing, _) => tables.remove(&key),
        (Shown::OtherObject, _) => {
            tables.remove(&key);
            tables
                .entries_mut()
                .entry(key)
                .and_modify(|entry| entry.is_other_object = true);
        }
    }
}

impl Entry {
    /// Takes the server's shape, and returns whether the rows and cascades so far were read correctly.
    fn confirm(&mut self, mut shown: Shape) -> bool {
        let was_known = self.is_known();
        for (old, Column { r#type: new, .. }) in self
            .shape
            .columns
            .iter()
            .zip(&mut shown.columns)
            .filter(|_| was_known)
        {
            // Keep the labels that are known from a statement, because the server cannot show every label exactly.
            new.unclear_labels.retain(|index| {
                let known = old
                    .r#type
                    .labels
                    .get(*index)
                    .filter(|_| !old.r#type.unclear_labels.contains(index))
                    .filter(|label| label.chars().count() == new.labels[*index].chars().count());
                known
                    .inspect(|label| new.labels[*index].clone_from(label))
                    .is_none()
            });
        }

        let old = self.replace_shape(shown);
        let fits = |(old, new): (&Column, &Column)| old.id == new.id && old.r#type.widens_to(&new.r#type);
        if !was_known
            || old.columns.len() != self.shape.columns.len()
            || !old.columns.iter().zip(&self.shape.columns).all(fits)
        {
            self.reload(Reload::Generation, MISPREDICTED);
            return false;
        }

        let has_same_keys = effects(&old) == effects(&self.shape);
        if !has_same_keys {
            self.reload(Reload::Refresh, MISPREDICTED);
        }
        has_same_keys
    }
}

/// Returns the properties of a shape that determine the cascades into its table.
fn effects(shape: &Shape) -> BTreeSet<impl Ord + use<>> {
    let effect = |key: &ForeignKey| {
        let columns = key.columns.iter().filter_map(|name| shape.column(name));
        let columns: Vec<_> = columns
            .map(|column| (column.id, column.r#type.collation.clone()))
            .collect();
        let referenced: Vec<_> = key
            .parent_columns
            .iter()
            .map(|name| name.to_lowercase())
            .collect();

        (
            columns,
            key.parent.clone(),
            referenced,
            key.on_delete,
            key.on_update,
        )
    };
    shape.cascading_keys().map(effect).collect()
}
