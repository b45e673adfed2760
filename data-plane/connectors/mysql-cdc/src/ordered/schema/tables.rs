//! The tracked tables and their predicted definitions. All changes go through [`Tables`], so that none is missing from
//! the next catalog or from the offset.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use towpath_cdc::TableId;
use towpath_connect::{ConfigMap, ConnectorError, Result};
use towpath_copy::hiding::MAX_DEPARTED;
use towpath_mysql_ddl::shape::ForeignKey;

use super::Reload;
use super::schedule::{Mentioned, SurveySchedule};
use super::server::Scope;
use super::state::{Entry, State};
use crate::hash::stable_hash;

/// The tracked tables. Invariants:
/// - Every method that returns an entry as mutable also makes a catalog due.
/// - While no catalog is due, `stored` is absent or encodes `state`, apart from the start times of deferred drops.
/// - A table whose definition may have changed is marked as unconfirmed, and the survey in flight is outdated for that
///   table.
pub(super) struct Tables {
    scope: Arc<Scope>,
    state: State,
    /// The default collation of each database.
    collations: BTreeMap<String, String>,
    surveys: SurveySchedule,
    /// The cached encoding of `state`. It is cleared when `state` changes.
    stored: Option<Arc<str>>,
    /// Whether the state has changed since the last catalog.
    is_changed: bool,
    /// Whether any table may be stale. This flag avoids a search for stale tables at every commit.
    may_have_stale: bool,
    /// See [`Self::revision`].
    revision: u64,
}

impl Tables {
    pub(super) fn new(scope: Scope, config: &ConfigMap, stored: &str, run: u64) -> Result<Self> {
        let mut state = State::decode(stored).ok_or_else(|| {
            ConnectorError::config(
                "the definitions in the offset of this ordered copy are malformed; stop the connector and reset its offsets, \
                 which reloads all tables",
            )
        })?;
        state.token = state.token.max(run);

        let rules: BTreeSet<_> = config
            .iter()
            .filter(|(key, _)| key.starts_with("column."))
            .collect();
        let rules = stable_hash(
            rules
                .into_iter()
                .flat_map(|(key, value)| [key, value.unwrap_or_default()]),
        );
        if std::mem::replace(&mut state.column_rules, rules) != rules {
            for entry in state.entries.values_mut() {
                entry.mute_if_revealed(&scope.settings.common);
            }
        }

        Ok(Self {
            collations: scope
                .collations
                .clone()
                .into_iter()
                .chain(state.collations.clone())
                .collect(),
            scope: Arc::new(scope),
            state,
            surveys: SurveySchedule::new(),
            stored: None,
            is_changed: true,
            may_have_stale: true,
            revision: 0,
        })
    }

    pub(super) fn scope(&self) -> &Arc<Scope> {
        &self.scope
    }

    /// See [`Scope::key`].
    pub(super) fn key(&self, name: &TableId) -> TableId {
        self.scope.key(name)
    }

    /// The entries, by [`Self::key`].
    pub(super) fn entries(&self) -> &BTreeMap<TableId, Entry> {
        &self.state.entries
    }

    pub(super) fn entries_mut(&mut self) -> &mut BTreeMap<TableId, Entry> {
        self.is_changed = true;
        &mut self.state.entries
    }

    /// Increases whenever the rows of a table may have to be read differently.
    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    pub(super) fn stored(&mut self) -> Arc<str> {
        Arc::clone(self.stored.get_or_insert_with(|| self.state.encode().into()))
    }

    pub(super) fn copied(&self) -> impl Iterator<Item = (u64, &TableId)> {
        self.state
            .entries
            .values()
            .filter(|entry| entry.id != 0)
            .map(|entry| (entry.id, &entry.name))
    }

    pub(super) fn was_dropped(&self, id: u64) -> bool {
        self.state.dropped.contains(&id) && !self.state.deferred_drops.contains_key(&id)
    }

    pub(super) fn take_due_drops(&mut self, time: i64, delay: u64) -> Vec<u64> {
        let mut due = Vec::new();
        self.state.deferred_drops.retain(|id, since| {
            let is_due = time.abs_diff(*since.get_or_insert(time)) >= delay;
            due.extend(is_due.then_some(*id));
            !is_due
        });
        if !due.is_empty() {
            self.stored = None;
        }
        due
    }

    pub(super) fn is_defined(&self) -> bool {
        self.surveys.has_listed() && !self.state.entries.values().any(Entry::is_pending)
    }

    pub(super) fn stale(&self) -> Vec<u64> {
        let stale = self
            .state
            .entries
            .values()
            .filter(|entry| entry.is_stale && entry.id != 0 && !entry.is_withheld);
        stale.map(|entry| entry.id).collect()
    }

    pub(super) fn has_stale(&mut self) -> bool {
        self.may_have_stale = self.may_have_stale && !self.stale().is_empty();
        self.may_have_stale
    }

    pub(super) fn reload_memory_tables(&mut self) {
        for entry in self
            .state
            .entries
            .values_mut()
            .filter(|entry| entry.shape.engine == "memory")
        {
            entry.reload(Reload::Refresh, "a restart of the server has emptied it");
            self.is_changed = true;
        }
    }

    pub(super) fn forget(&mut self) {
        let keys: Vec<_> = self.state.entries.keys().cloned().collect();
        for key in keys {
            self.lose(&key, "the binlog has a gap");
        }

        self.collations.clone_from(&self.scope.collations);
        self.surveys = SurveySchedule::new();
    }

    pub(super) fn mark_stale<'a>(&mut self, keys: impl IntoIterator<Item = &'a TableId>) {
        for key in keys {
            if let Some(entry) = self.state.entries.get_mut(key).filter(|entry| !entry.is_stale) {
                entry.is_stale = true;
                self.may_have_stale = true;
                self.stored = None;
            }
        }
    }

    pub(super) fn entry(&self, name: &TableId) -> Option<&Entry> {
        self.state.entries.get(&self.scope.key(name))
    }

    pub(super) fn edit(&mut self, key: &TableId) -> Option<&mut Entry> {
        let entry = self.state.entries.get_mut(key)?;
        self.is_changed = true;
        Some(entry)
    }

    /// Notes that the table's definition may have changed, and returns its entry if it is tracked.
    pub(super) fn touch(&mut self, name: &TableId) -> Option<&mut Entry> {
        let key = self.scope.key(name);
        self.surveys.mention_table(&key);
        if !self.state.entries.contains_key(&key) && !self.scope.tracks(name) {
            return None;
        }

        self.is_changed = true;
        self.revision += 1;
        self.surveys.set_unconfirmed(true);

        let entry = self
            .state
            .entries
            .entry(key)
            .or_insert_with(|| Entry::unknown(self.scope.spelling(name)));
        entry.is_unconfirmed = true;
        entry.view = None;
        Some(entry)
    }

    /// Skips the table's rows until a survey has read its definition.
    pub(super) fn lose(&mut self, name: &TableId, reason: &str) {
        if let Some(entry) = self.touch(name) {
            entry.is_unknown = true;
            entry.reload(Reload::Generation, reason);
            self.edit_children(name, |_| ());
        }
    }

    /// Changes the foreign keys that refer to `parent`, and marks their tables as needing a survey.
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
                entry.is_unconfirmed = true;
                self.is_changed = true;
            }
        }
    }

    /// Handles a dropped table. At first its copy is only released rather than dropped, so that a recreated table
    /// inherits the copy with its grants, indexes and aliases.
    pub(super) fn drop_table(&mut self, name: &TableId) {
        if let Some(id) = self.entry(name).map(|entry| entry.id).filter(|id| *id != 0) {
            self.state.deferred_drops.insert(id, None);
        }
        self.remove(name);
    }

    /// Removes a table. An entry without columns remains, which tells the table's children that their parent no longer
    /// exists.
    pub(super) fn remove(&mut self, name: &TableId) {
        if let Some(entry) = self.touch(name) {
            let old = std::mem::replace(entry, Entry::absent(entry.name.clone()));
            self.state.note_dropped(old.id);
            if old.id != 0 && !old.has_secrets() && self.hides_data() {
                let columns = old.shape.columns.into_iter().map(|column| column.name);
                self.state.departed.push_front((old.name, columns.collect()));
                self.state.departed.truncate(MAX_DEPARTED);
            }
        }
    }

    /// See [`State::departed`].
    pub(super) fn departed(&self) -> impl Iterator<Item = &(TableId, Vec<String>)> {
        self.state.departed.iter()
    }

    /// Whether a new table can have hidden data.
    pub(super) fn hides_data(&self) -> bool {
        !self.scope.settings.common.filters.table_exclusions().is_empty()
            || self.state.entries.values().any(Entry::has_secrets)
    }

    pub(super) fn collation_of(&self, database: &str) -> Option<&String> {
        self.collations.get(&self.scope.fold(database))
    }

    pub(super) fn set_collation(&mut self, database: &str, collation: String) {
        let database = self.scope.fold(database);
        self.is_changed |= self.state.collations.contains_key(&database);
        self.collations.insert(database, collation);
    }

    pub(super) fn drop_database(&mut self, database: &str) {
        let namespace = self.scope.fold(database);
        let keys = self.state.entries.keys().filter(|key| key.namespace == namespace);
        let keys: Vec<_> = keys.cloned().collect();
        for key in keys {
            self.drop_table(&key);
        }

        self.collations.remove(&namespace);
        self.surveys.mention_dropped_database(namespace);
    }

    pub(super) fn note_dropped(&mut self, id: u64) {
        self.state.note_dropped(id);
        self.is_changed = true;
    }

    /// See [`State::drop_count`].
    pub(super) fn drop_count(&self) -> u64 {
        self.state.drop_count
    }

    #[cfg(test)]
    pub(super) fn remembers_drop(&self, id: u64) -> bool {
        self.state.dropped.contains(&id)
    }
}

/// Surveys.
impl Tables {
    pub(super) fn surveys(&self) -> &SurveySchedule {
        &self.surveys
    }

    /// See [`SurveySchedule::begin`].
    pub(super) fn begin_survey(&mut self) -> bool {
        self.surveys.begin()
    }

    /// See [`SurveySchedule::end`].
    pub(super) fn end_survey(&mut self) -> Option<Mentioned> {
        self.surveys.end()
    }

    /// Notes that a survey has listed the server's tables.
    pub(super) fn mark_listed(&mut self) {
        self.surveys.mark_listed();
        self.state.is_complete = true;
        self.is_changed = true;
    }

    /// Whether any run has listed the server's tables.
    pub(super) fn is_complete(&self) -> bool {
        self.state.is_complete
    }
}

/// Catalogs.
impl Tables {
    pub(super) fn is_catalog_due(&self) -> bool {
        self.is_changed
    }

    pub(super) fn request_catalog(&mut self) {
        self.is_changed = true;
    }

    /// Returns the number for the generations and refreshes that begin with the catalog.
    pub(super) fn begin_catalog(&mut self) -> u64 {
        self.state.token += 1;
        self.state.token
    }

    /// Notes that a catalog has all changes so far. `copied` are the keys of its tables.
    pub(super) fn end_catalog(&mut self, copied: &BTreeSet<TableId>) {
        let databases: BTreeSet<_> = copied.iter().map(|key| &key.namespace).collect();
        self.state.collations = databases
            .into_iter()
            .filter_map(|name| Some((name.clone(), self.collations.get(name)?.clone())))
            .collect();
        self.state.trim_dropped();

        let has_unconfirmed = self.state.entries.values().any(|entry| entry.is_unconfirmed);
        self.surveys.set_unconfirmed(has_unconfirmed);

        self.is_changed = false;
        self.stored = None;
        self.revision += 1;
    }
}
