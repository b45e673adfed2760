//! The tables' definitions at the stream's position, and what statements and rows mean for their copies.
//!
//! The result of a statement is predicted by a parser, and later confirmed by a survey of the server. Where the two
//! disagree, the table is reloaded. Only `server` and `foldings` query the server.

mod cascades;
mod catalog;
mod conditions;
mod definition;
mod foldings;
mod rows;
mod server;
mod state;
mod statements;
mod surveys;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use towpath_cdc::TableId;
use towpath_connect::{ConfigMap, ConnectorError, Result};
use towpath_copy::messages::{Folding, Problem};
use towpath_mysql_wire::Connection;

pub(crate) use self::definition::Definition;
use self::server::Scope;
use self::state::{Entry, State};
pub(crate) use self::surveys::Survey;
use crate::hash::stable_hash;
use crate::row_reader::hidden::{candidates, included};
use crate::settings::Settings;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reload {
    /// The copy can take changes until it is loaded.
    Refresh,
    Generation,
}

/// A change of a copied table is missing from the stream.
#[derive(Debug)]
pub(crate) struct Unreadable {
    pub(crate) table: u64,
    pub(crate) problem: Problem,
}

pub(crate) struct Schema {
    scope: Arc<Scope>,
    /// The tables that the include list names without a pattern. None of them is a shadow table.
    named: BTreeSet<TableId>,
    state: State,
    /// The encoding of `state`, until that changes.
    stored: Option<Arc<str>>,
    /// Whether the state has changed since the last catalog.
    is_changed: bool,
    /// Saves a search for stale tables at every commit.
    may_have_stale: bool,
    has_sent_all: bool,
    /// Whether this run has listed the server's tables, which changed filters may select differently.
    has_listed: bool,
    wants_survey: bool,
    /// While a survey is in flight, the names for which it may be outdated. An empty name stands for a database.
    mentioned: Option<BTreeSet<TableId>>,
    /// The definitions of the last catalogs, by ID.
    sent: BTreeMap<u64, Arc<Definition>>,
    /// The default collation of each database.
    collations: BTreeMap<String, String>,
    /// By collation. `None` if no folding describes it.
    foldings: BTreeMap<String, Option<Folding>>,
    /// By parent, the tables with a cascading key.
    children: BTreeMap<TableId, BTreeSet<TableId>>,
    maps: rows::Maps,
}

impl Schema {
    pub(crate) async fn open(
        connection: &mut Connection,
        settings: &Arc<Settings>,
        config: &ConfigMap,
        stored: &str,
        run: u64,
    ) -> Result<Self> {
        Self::new(Scope::read(connection, settings).await?, config, stored, run)
    }

    /// The server's present definitions. Their IDs are not the stream's, and their foldings are not read.
    pub(crate) async fn current(
        connection: &mut Connection,
        settings: &Arc<Settings>,
        config: &ConfigMap,
    ) -> Result<Self> {
        let mut schema = Self::open(connection, settings, config, "", 0).await?;
        let survey = schema.request_survey().read(connection).await?;
        schema.adopt(survey);
        schema.assume_foldings();
        schema.take_catalog();
        if let Some(entry) = schema.state.entries.values().find(|entry| entry.is_pending()) {
            return Err(ConnectorError::retriable(format!(
                "table \"{}\" is locked by a schema change, so its definition cannot be read; try again later",
                entry.name
            )));
        }
        Ok(schema)
    }

    fn new(scope: Scope, config: &ConfigMap, stored: &str, run: u64) -> Result<Self> {
        let mut state = State::decode(stored).ok_or_else(|| {
            ConnectorError::config(
                "the definitions in the offset of this ordered copy are malformed; stop the connector and reset its offsets, \
                 which reloads all tables",
            )
        })?;
        state.token = state.token.max(run);
        let rules = BTreeSet::from_iter(config.iter().filter(|(key, _)| key.starts_with("column.")));
        let rules = stable_hash(
            rules
                .into_iter()
                .flat_map(|(key, value)| [key, value.unwrap_or_default()]),
        );
        if std::mem::replace(&mut state.column_rules, rules) != rules {
            for entry in state.entries.values_mut() {
                entry.reveal_columns(&scope.settings.common);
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
            named: candidates(&included(config), &[]),
            state,
            stored: None,
            is_changed: true,
            may_have_stale: true,
            has_sent_all: false,
            has_listed: false,
            wants_survey: true,
            mentioned: None,
            sent: BTreeMap::new(),
            foldings: BTreeMap::new(),
            children: BTreeMap::new(),
            maps: rows::Maps::default(),
        })
    }

    pub(crate) fn is_valid(stored: &str) -> bool {
        State::decode(stored).is_some()
    }

    /// The text for the offset. Call it only after the last catalog has been sent.
    pub(crate) fn stored(&mut self) -> Arc<str> {
        Arc::clone(self.stored.get_or_insert_with(|| self.state.encode().into()))
    }

    /// Returns `None` while the table cannot be loaded, because it or an ancestor awaits its definition.
    pub(crate) fn definition(&self, id: u64) -> Option<Arc<Definition>> {
        let entry = self.state.entries.get(&self.key_of(id)?)?;
        let is_waiting = entry.is_unknown || entry.is_blocked || entry.is_muted || entry.vacated_at.is_some();
        self.sent.get(&id).filter(|_| !is_waiting).cloned()
    }

    pub(crate) fn definitions(&self) -> impl Iterator<Item = &Arc<Definition>> {
        self.sent.values()
    }

    /// The copied tables in the order of their names, also before the first catalog.
    pub(crate) fn copied(&self) -> impl Iterator<Item = (u64, &TableId)> {
        self.state
            .entries
            .values()
            .filter(|entry| entry.id != 0)
            .map(|entry| (entry.id, &entry.name))
    }

    /// Whether the table is among those that were dropped last, and its copy no longer waits for a successor.
    pub(crate) fn was_dropped(&self, id: u64) -> bool {
        self.state.dropped.contains(&id) && !self.state.deferred_drops.contains_key(&id)
    }

    /// Returns the dropped tables whose copies have waited for `delay` at a check's `time`, both in microseconds.
    pub(crate) fn take_due_drops(&mut self, time: i64, delay: u64) -> Vec<u64> {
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

    /// Whether no table awaits its definition.
    pub(crate) fn is_defined(&self) -> bool {
        self.has_listed && !self.state.entries.values().any(Entry::is_pending)
    }

    /// The tables that need a refresh, because a cascade has reached them that the sink cannot follow.
    pub(crate) fn stale(&self) -> Vec<u64> {
        let stale = self
            .state
            .entries
            .values()
            .filter(|entry| entry.is_stale && entry.id != 0 && !entry.is_withheld);
        stale.map(|entry| entry.id).collect()
    }

    pub(crate) fn has_stale(&mut self) -> bool {
        self.may_have_stale = self.may_have_stale && !self.stale().is_empty();
        self.may_have_stale
    }

    pub(crate) fn reload(&mut self, id: u64, how: Reload, reason: &str) {
        if let Some(entry) = self.key_of(id).and_then(|key| self.edit(&key)) {
            entry.reload(how, reason);
        }
    }

    /// Includes the table in the next survey, which drops it if it is gone.
    pub(crate) fn recheck(&mut self, id: u64) {
        if let Some(key) = self.key_of(id) {
            self.touch(&key);
        }
    }

    /// Reloads tables whose rows have changed without row events.
    pub(crate) fn distrust(&mut self, tables: &[TableId]) {
        for name in tables {
            let key = self.scope.key(name);
            self.mark_stale(&self.descendants(&key));
            if let Some(entry) = self.edit(&key) {
                entry.reload(Reload::Generation, "the binlog lacks some of its changes");
            }
        }
    }

    /// A restart of the server empties `MEMORY` tables, but it logs that only when a session next opens them.
    pub(crate) fn reload_memory_tables(&mut self) {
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

    /// Takes all definitions from the server again, after a gap in the binlog.
    pub(crate) fn forget(&mut self) {
        for key in Vec::from_iter(self.state.entries.keys().cloned()) {
            self.lose(&key, "the binlog has a gap");
        }
        self.collations.clone_from(&self.scope.collations);
        (self.has_listed, self.wants_survey, self.mentioned) = (false, true, None);
    }

    fn key_of(&self, id: u64) -> Option<TableId> {
        let sent = self.sent.get(&id).map(|definition| &definition.name);
        let name = sent.or_else(|| {
            self.copied()
                .find_map(|(other, name)| (other == id).then_some(name))
        })?;
        Some(self.scope.key(name))
    }

    fn edit(&mut self, key: &TableId) -> Option<&mut Entry> {
        let entry = self.state.entries.get_mut(key)?;
        self.is_changed = true;
        Some(entry)
    }

    /// Notes that the table's definition may have changed, and returns its entry if it is tracked.
    fn touch(&mut self, name: &TableId) -> Option<&mut Entry> {
        let key = self.scope.key(name);
        if let Some(mentioned) = &mut self.mentioned {
            mentioned.insert(key.clone());
        }
        if !self.state.entries.contains_key(&key) && !self.scope.tracks(name) {
            return None;
        }
        (self.is_changed, self.wants_survey) = (true, true);
        self.maps.clear();
        let entry = self
            .state
            .entries
            .entry(key)
            .or_insert_with(|| Entry::unknown(self.scope.spelling(name)));
        (entry.is_unconfirmed, entry.view) = (true, None);
        Some(entry)
    }

    /// Skips the table's rows until a survey has read its definition.
    fn lose(&mut self, name: &TableId, reason: &str) {
        if let Some(entry) = self.touch(name) {
            entry.is_unknown = true;
            entry.reload(Reload::Generation, reason);
            self.edit_children(name, |_| ());
        }
    }
}
