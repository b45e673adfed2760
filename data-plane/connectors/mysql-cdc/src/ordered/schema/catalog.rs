//! Derives the stream's catalog from the state: which tables are copied, and which of them are withheld.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use towpath_cdc::TableId;
use towpath_copy::messages::{Catalog, ForeignKey, Name, Problem, Table};

use super::state::{Entry, Flaw};
use super::statements::shadowed;
use super::{Definition, Reload, Schema};
use crate::hash::stable_hash;
use crate::snapshot::tables::quoted;

/// IDs have at most this many bits, so that they are exact in JSON.
const ID_BITS: u32 = 48;

impl Schema {
    /// Returns the changes since the last catalog, without their position. Call it after everything that changes the schema.
    pub(crate) fn take_catalog(&mut self) -> Option<Catalog> {
        if !std::mem::take(&mut self.is_changed) {
            return None;
        }
        self.stored = None;
        self.maps.clear();
        self.state.token += 1;
        let copied = self.select_tables();
        self.assign_ids(&copied);
        self.wants_survey = !self.has_listed || self.state.entries.values().any(|entry| entry.is_unconfirmed);
        let databases = BTreeSet::from_iter(copied.iter().map(|key| &key.namespace));
        self.state.collations = databases
            .into_iter()
            .filter_map(|name| Some((name.clone(), self.collations.get(name)?.clone())))
            .collect();

        let mut catalog = Catalog {
            is_complete: self.state.is_complete && !self.has_sent_all,
            ..Catalog::default()
        };
        self.has_sent_all = self.state.is_complete;
        let (mut previous, blocked) = (std::mem::take(&mut self.sent), self.blocked());
        for key in &copied {
            let old = previous.remove(&self.state.entries[key].id);
            let Some(new) = self.define(key, blocked.get(key), old.as_ref()) else {
                continue;
            };
            if catalog.is_complete || old.is_none_or(|old| !Arc::ptr_eq(&old, &new) && old.table != new.table)
            {
                catalog.tables.push(new.table.clone());
            }
            self.sent.insert(new.table.id, new);
        }
        (catalog.dropped, catalog.released) = previous.into_keys().partition(|id| self.was_dropped(*id));
        self.state.trim_dropped();
        let references = catalog.tables.iter().flat_map(|table| &table.references);
        let names = BTreeSet::from_iter(references.flat_map(|reference| &reference.foldings));
        catalog.foldings = names
            .into_iter()
            .filter_map(|name| self.foldings.get(name)?.clone())
            .collect();
        (catalog != Catalog::default()).then_some(catalog)
    }

    /// The tables that the filters select, but that are taken for those of an online schema change.
    pub(crate) fn shadow_tables(&self) -> impl Iterator<Item = &TableId> {
        let entries = self
            .state
            .entries
            .values()
            .filter(|entry| entry.id == 0 && entry.has_columns());
        entries
            .map(|entry| &entry.name)
            .filter(|name| self.scope.admits(name))
    }

    /// The tables whose definitions the connector may not read.
    pub(crate) fn denied_tables(&self) -> impl Iterator<Item = &TableId> {
        let denied = self
            .state
            .entries
            .values()
            .filter(|entry| entry.flaw == Some(Flaw::Denied));
        denied.map(|entry| &entry.name)
    }

    /// The selected table of which this is a shadow table.
    fn original_of(&self, name: &TableId) -> Option<TableId> {
        let exists = |entry: &Entry| entry.has_columns() && self.scope.admits(&entry.name);
        let original = shadowed(name).find(|original| self.entry(original).is_some_and(exists));
        original.filter(|_| !self.named.contains(name))
    }

    /// Returns the copied tables. Adds the entries that they need, and removes the others.
    fn select_tables(&mut self) -> BTreeSet<TableId> {
        let originals = Vec::from_iter(
            self.state
                .entries
                .values()
                .map(|entry| self.original_of(&entry.name)),
        );
        let (mut copied, mut kept) = (BTreeSet::new(), BTreeSet::new());
        for ((key, entry), original) in self.state.entries.iter_mut().zip(originals) {
            let cached = entry
                .view
                .take()
                .filter(|view| view.is_shadow == original.is_some());
            let view = cached.unwrap_or_else(|| {
                let is_admitted = self.scope.admits(&entry.name);
                let mut view = entry.build_view(&self.scope.settings.common, is_admitted, original.as_ref());
                entry.add_filter(&mut view, &self.scope.settings.conditions, original.as_ref());
                Arc::new(view)
            });
            let exists = entry.has_columns() || entry.flaw.is_some();
            // A table with hidden columns or rows can be renamed back into the filter.
            let has_hidden =
                entry.condition.is_some() || entry.shape.columns.iter().any(|column| column.hidden_by != 0);
            if exists && view.is_admitted && !view.is_shadow {
                copied.insert(key.clone());
            } else if (exists || entry.is_unknown || entry.is_other_object)
                && (has_hidden || self.scope.tracks(&entry.name))
            {
                kept.insert(key.clone());
            }
            entry.view = Some(view);
        }
        let ancestors = self.ancestors_of(copied.iter());
        self.state
            .entries
            .retain(|key, _| [&copied, &kept, &ancestors].iter().any(|keys| keys.contains(key)));
        self.children.clear();
        for key in copied.union(&ancestors) {
            let entry = self
                .state
                .entries
                .entry(key.clone())
                .or_insert_with(|| Entry::unknown(key.clone()));
            for foreign_key in self.scope.unlogged_keys(&entry.shape) {
                self.children
                    .entry(foreign_key.parent.clone())
                    .or_default()
                    .insert(key.clone());
            }
        }
        copied
    }

    /// An ID derives from the table's first name, so a reset offset or a replay usually gives the same one.
    fn assign_ids(&mut self, copied: &BTreeSet<TableId>) {
        let mut used = BTreeSet::from_iter(self.state.entries.values().map(|entry| entry.id));
        for (key, entry) in &mut self.state.entries {
            if !copied.contains(key) {
                entry.id = 0;
            } else if entry.id == 0 {
                let salt = self.state.drop_count.to_string();
                entry.id =
                    stable_hash([&salt, &key.namespace, &key.name].map(String::as_str)) % (1 << ID_BITS);
                while !used.insert(entry.id) {
                    entry.id += 1;
                }
                (entry.generation, entry.is_stale) = (0, false);
            }
        }
    }

    /// The descendants of unknown tables, each with a problem if a survey has failed to read such a table.
    fn blocked(&self) -> BTreeMap<TableId, Option<Problem>> {
        let mut blocked: BTreeMap<TableId, Option<Problem>> = BTreeMap::new();
        for (key, entry) in self.state.entries.iter().filter(|(_, entry)| entry.is_unknown) {
            let problem = self.problem(
                entry,
                &format!("changes cascade into it from \"{}\", which", entry.name),
            );
            for descendant in self.descendants(key) {
                let found = blocked.entry(descendant).or_default();
                *found = found.take().or_else(|| problem.clone());
            }
        }
        blocked
    }

    fn problem(&self, entry: &Entry, subject: &str) -> Option<Problem> {
        let (reason, fix) = match entry.flaw.as_ref()? {
            Flaw::Denied => (
                "is not readable for the connector's user",
                format!(
                    "run `GRANT SELECT ON {} TO {};`",
                    quoted(&entry.name),
                    self.scope.account
                ),
            ),
            Flaw::Vanished => (
                "has vanished without a statement in the binlog",
                "restore it in the source, or drop its copy with `kcctl resync`".to_owned(),
            ),
            Flaw::Unsupported(reason) => (reason.as_str(), "exclude the table".to_owned()),
        };
        Some(Problem::new(format!("{subject} {reason}"), fix))
    }

    /// The single-column foreign keys between copied tables.
    fn foreign_keys(&self, entry: &Entry, copied: &Table) -> Vec<ForeignKey> {
        let keys = entry.shape.foreign_keys.iter().filter_map(|key| {
            let ([column], [parent_column]) = (&key.columns[..], &key.parent_columns[..]) else {
                return None;
            };
            let parent = self
                .state
                .entries
                .get(&key.parent)
                .filter(|parent| parent.id != 0)?;
            Some(ForeignKey {
                column: copied.column(entry.shape.column(column)?.id)?.id,
                parent: Some(Name::new(&parent.name.namespace, &parent.name.name)),
                parent_column: parent.shape.column(parent_column)?.name.clone(),
            })
        });
        keys.collect()
    }

    /// Returns `old` if that is still valid.
    fn define(
        &mut self,
        key: &TableId,
        block: Option<&Option<Problem>>,
        old: Option<&Arc<Definition>>,
    ) -> Option<Arc<Definition>> {
        let entry = self.state.entries.get(key)?;
        let (view, references) = (entry.view.clone()?, self.references(entry));
        let foreign_keys = self.foreign_keys(entry, &view.table);
        let problems = [
            self.problem(entry, "it"),
            view.table.withheld.clone(),
            block.cloned().flatten(),
        ];
        let withheld = problems.into_iter().flatten().next();
        let entry = self.state.entries.get_mut(key)?;
        if std::mem::replace(&mut entry.is_withheld, withheld.is_some()) != withheld.is_some() {
            entry.reload(
                Reload::Generation,
                "its changes are not sent while it is withheld",
            );
        }
        if std::mem::replace(&mut entry.is_blocked, block.is_some()) != block.is_some() {
            entry.reload(
                Reload::Refresh,
                "cascades are missed while an ancestor's definition is unknown",
            );
        }
        for token in [&mut entry.generation, &mut entry.refresh]
            .into_iter()
            .filter(|token| **token == 0)
        {
            *token = self.state.token;
        }
        let Entry {
            id,
            generation,
            refresh,
            ..
        } = *entry;
        if let Some(old) = old.filter(|old| Arc::ptr_eq(&old.view, &view))
            && (old.table.generation, old.table.refresh) == (generation, refresh)
            && (&old.table.withheld, &old.table.references) == (&withheld, &references)
            && old.table.foreign_keys == foreign_keys
        {
            return Some(Arc::clone(old));
        }
        let name = Some(Name::new(&entry.name.namespace, &entry.name.name));
        Some(Arc::new(Definition {
            table: Table {
                id,
                name,
                generation,
                refresh,
                withheld,
                references,
                foreign_keys,
                ..view.table.clone()
            },
            name: entry.name.clone(),
            is_transactional: entry.shape.engine == "innodb",
            view,
        }))
    }
}
