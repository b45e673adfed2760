//! The tables' definitions at the stream's position, and what statements and rows mean for their copies.
//!
//! The result of a statement is predicted by a parser, and later confirmed by a survey of the server. Where the two
//! disagree, the table is reloaded. Only `server` and `foldings` query the server.

mod cascades;
mod catalog;
mod conditions;
mod definition;
mod foldings;
mod hiding;
mod rows;
mod schedule;
mod server;
mod shadows;
mod state;
mod statements;
mod surveys;
mod tables;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use towpath_cdc::TableId;
use towpath_connect::{ConfigMap, ConnectorError, Result};
use towpath_copy::messages::{Catalog, Layout, Problem};
use towpath_mysql_ddl::Session;
use towpath_mysql_wire::{Connection, Rows, TableMap};

use self::cascades::Cascades;
use self::catalog::Catalogs;
pub(crate) use self::definition::Definition;
use self::foldings::Foldings;
pub(crate) use self::rows::Mapped;
use self::rows::{Emit, Maps};
pub(crate) use self::server::CatalogSnapshot;
use self::server::{Request, Scope};
use self::state::{Flaw, State};
use self::tables::Tables;
use crate::catalog::hidden::{candidates, included};
use crate::server::reselect::Reselected;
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

/// The table definitions of an ordered source. Statements and surveys change the [`Tables`], a catalog publishes the
/// result, and rows are decoded with the published definitions.
pub(crate) struct Schema {
    tables: Tables,
    catalogs: Catalogs,
    foldings: Foldings,
    maps: Maps,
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

    /// Reads the server's current definitions. Their IDs differ from the stream's, and their foldings are not read.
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

        if let Some(entry) = schema.tables.entries().values().find(|entry| entry.is_pending()) {
            return Err(ConnectorError::retriable(format!(
                "table \"{}\" is locked by a schema change, so its definition cannot be read; try again later",
                entry.name
            )));
        }
        Ok(schema)
    }

    fn new(scope: Scope, config: &ConfigMap, stored: &str, run: u64) -> Result<Self> {
        Ok(Self {
            tables: Tables::new(scope, config, stored, run)?,
            catalogs: Catalogs::new(candidates(&included(config), &[])),
            foldings: Foldings::default(),
            maps: Maps::default(),
        })
    }

    pub(crate) fn is_valid(stored: &str) -> bool {
        State::decode(stored).is_some()
    }

    /// The text for the offset. Call it only after the last catalog has been sent.
    pub(crate) fn stored(&mut self) -> Arc<str> {
        self.tables.stored()
    }

    /// Returns `None` while the table cannot be loaded, because it or an ancestor awaits its definition.
    pub(crate) fn definition(&self, id: u64) -> Option<Arc<Definition>> {
        let entry = self.tables.entries().get(&self.key_of(id)?)?;
        let is_waiting = entry.is_unknown || entry.is_blocked || entry.is_muted || entry.vacated_at.is_some();
        self.catalogs.sent().get(&id).filter(|_| !is_waiting).cloned()
    }

    pub(crate) fn definitions(&self) -> impl Iterator<Item = &Arc<Definition>> {
        self.catalogs.sent().values()
    }

    /// The copied tables in the order of their names, also before the first catalog.
    pub(crate) fn copied(&self) -> impl Iterator<Item = (u64, &TableId)> {
        self.tables.copied()
    }

    /// Whether the table is one of the most recently dropped ones, and its copy no longer waits for a successor.
    pub(crate) fn was_dropped(&self, id: u64) -> bool {
        self.tables.was_dropped(id)
    }

    /// Returns the dropped tables whose copies have waited for `delay` at a check's `time`, both in microseconds.
    pub(crate) fn take_due_drops(&mut self, time: i64, delay: u64) -> Vec<u64> {
        self.tables.take_due_drops(time, delay)
    }

    /// Whether no table awaits its definition.
    pub(crate) fn is_defined(&self) -> bool {
        self.tables.is_defined()
    }

    /// The tables that need a refresh, because a cascade has reached them that the sink cannot follow.
    pub(crate) fn stale(&self) -> Vec<u64> {
        self.tables.stale()
    }

    pub(crate) fn has_stale(&mut self) -> bool {
        self.tables.has_stale()
    }

    pub(crate) fn reload(&mut self, id: u64, how: Reload, reason: &str) {
        if let Some(entry) = self.key_of(id).and_then(|key| self.tables.edit(&key)) {
            entry.reload(how, reason);
        }
    }

    /// Includes the table in the next survey, which drops it if it is gone.
    pub(crate) fn recheck(&mut self, id: u64) {
        if let Some(key) = self.key_of(id) {
            self.tables.touch(&key);
        }
    }

    /// Reloads tables whose rows have changed without row events.
    pub(crate) fn distrust(&mut self, tables: &[TableId]) {
        for name in tables {
            let key = self.tables.key(name);
            self.tables
                .mark_stale(&self.catalogs.children().descendants(&key));
            if let Some(entry) = self.tables.edit(&key) {
                entry.reload(Reload::Generation, "the binlog lacks some of its changes");
            }
        }
    }

    /// Reloads the `MEMORY` tables. A server restart empties them, but the server logs that only when a session next
    /// opens them.
    pub(crate) fn reload_memory_tables(&mut self) {
        self.tables.reload_memory_tables();
    }

    /// Takes all definitions from the server again, after a gap in the binlog.
    pub(crate) fn forget(&mut self) {
        self.tables.forget();
    }

    /// The tables that the filters select, but that are treated as shadow tables of an online schema change.
    pub(crate) fn shadow_tables(&self) -> impl Iterator<Item = &TableId> {
        let entries = self
            .tables
            .entries()
            .values()
            .filter(|entry| entry.id == 0 && entry.has_columns());
        entries
            .map(|entry| &entry.name)
            .filter(|name| self.tables.scope().admits(name))
    }

    /// The tables whose definitions the connector may not read.
    pub(crate) fn denied_tables(&self) -> impl Iterator<Item = &TableId> {
        let denied = self
            .tables
            .entries()
            .values()
            .filter(|entry| entry.flaw == Some(Flaw::Denied));
        denied.map(|entry| &entry.name)
    }

    /// The tables, copied or not, whose changes can cascade into this one.
    pub(crate) fn ancestors(&self, id: u64) -> BTreeSet<TableId> {
        cascades::ancestors(&self.tables, self.key_of(id).iter())
    }

    /// The tables that some cascades make stale, each with a reason.
    pub(crate) fn unfollowed_cascades(&self) -> BTreeMap<TableId, &'static str> {
        Cascades::new(&self.tables, self.catalogs.children(), &self.foldings).unfollowed(self.catalogs.sent())
    }

    /// Applies a statement, and returns the layout of the copied table that it truncates.
    pub(crate) fn apply(&mut self, sql: &str, session: Session<'_>) -> Option<Layout> {
        let truncated = statements::apply(&mut self.tables, sql, session)?;
        Some(self.catalogs.sent().get(&truncated)?.table.layout())
    }

    pub(crate) fn wants_survey(&self) -> bool {
        self.tables.surveys().is_wanted()
    }

    /// Begins a survey. Without [`Self::wants_survey`], it looks for tables that have appeared or vanished.
    pub(crate) fn request_survey(&mut self) -> Request {
        surveys::request(&mut self.tables)
    }

    /// Call this once the stream has passed the position that the binlog had after the survey.
    pub(crate) fn adopt(&mut self, survey: CatalogSnapshot) {
        surveys::adopt(&mut self.tables, self.catalogs.children(), survey);
    }

    pub(crate) fn lacks_foldings(&self) -> bool {
        self.tables.is_catalog_due() && !self.foldings.missing(&self.tables).is_empty()
    }

    pub(crate) async fn read_foldings(&mut self, connection: &mut Connection) -> Result<()> {
        for collation in self.foldings.missing(&self.tables) {
            self.foldings
                .read(connection, self.tables.scope(), collation)
                .await?;
            self.tables.request_catalog();
        }
        Ok(())
    }

    fn assume_foldings(&mut self) {
        self.foldings.assume(&self.tables);
    }

    /// Returns the changes since the last catalog, without their position. Call it after everything that changes the schema.
    pub(crate) fn take_catalog(&mut self) -> Option<Catalog> {
        self.catalogs.take(&mut self.tables, &self.foldings)
    }

    /// Emits each row's change, followed by its cascades.
    pub(crate) fn changes(
        &mut self,
        rows: Rows,
        reselected: &Reselected,
        emit: Emit<'_>,
    ) -> Result<(), Unreadable> {
        let Some(mapped) = self.mapped(rows.table()) else {
            return Ok(());
        };
        mapped.emit(&mut self.tables, self.catalogs.children(), rows, reselected, emit)
    }

    /// Returns `None` if [`Self::changes`] does not need the table's rows.
    pub(crate) fn mapped(&mut self, map: &Arc<TableMap>) -> Option<Arc<Mapped>> {
        self.maps
            .get(map, &mut self.tables, &self.catalogs, &self.foldings)
    }

    fn key_of(&self, id: u64) -> Option<TableId> {
        let sent = self.catalogs.sent().get(&id).map(|definition| &definition.name);
        let name = sent.or_else(|| {
            self.copied()
                .find_map(|(other, name)| (other == id).then_some(name))
        })?;
        Some(self.tables.key(name))
    }
}
