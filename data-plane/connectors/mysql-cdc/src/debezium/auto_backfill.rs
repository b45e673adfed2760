//! Decides which tables `auto.backfill` has to read again, from the binlog's statements and the table definitions
//! before and after them.
//!
//! Every decision depends only on the binlog and on state in the offset, so a restart from an earlier offset repeats it.
//! Table names are those of the catalog, which are in lower case if the server ignores case.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use towpath_cdc::{Batch, Change, TableId};
use towpath_connect::Result;
use towpath_mysql_ddl::{Catalog, Known, Session, TableDef, Unlogged, dropped_database, mentioned_tables};
use towpath_mysql_history::Schemas;
use towpath_mysql_wire::Connection;

use super::captured::{Captured, definition, has_column};
use super::offset::cascades::Cascades;
use super::offset::prepared::Prepared;
use super::offset::published::{Shape, field_type};
use super::range_key::select_all_sql;
use super::records::Records;
use crate::server::codes::is_denied;
use crate::settings::Settings;

const RECURRING_ROLLBACK: &str = "a logged rollback has restarted its backfill, and its copy stays incomplete while that \
    recurs; avoid `XA ROLLBACK` after `XA PREPARE`, and rollbacks of transactions that write a non-transactional table";

/// What consumers need in order to follow a change. Each variant includes the earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    Nothing,
    OneRow,
    Backfill,
    /// A truncate event and a backfill.
    Reload,
}

pub(crate) struct Planner<'a> {
    settings: &'a Settings,
    catalog: &'a Catalog,
    records: &'a mut Records,
}

impl<'a> Planner<'a> {
    pub(crate) fn new(settings: &'a Settings, schemas: &'a Schemas, records: &'a mut Records) -> Self {
        Self {
            settings,
            catalog: schemas.catalog(),
            records,
        }
    }

    /// The captured tables that have a definition.
    fn tables(&self) -> Vec<&'a TableId> {
        let tables = self.catalog.tables();
        // Apply the filters to the name as the definition spells it, not to the catalog's key.
        let known = tables.filter(|(_, known)| {
            matches!(known, Known::Table(table) if self.settings.backfills_automatically(&table.id))
        });
        known.map(|(id, _)| id).collect()
    }

    fn report_tables(&self) {
        let names = self.tables().into_iter().map(ToString::to_string);
        self.records.common.metrics.set_tables(names);
    }

    fn describe(&self, definition: &Arc<TableDef>) -> Result<Captured> {
        Captured::new(
            Arc::clone(definition),
            self.settings,
            self.records.source.schema(),
        )
    }

    /// Records the table's current shape, and also returns its previous one. Withholds a table that cannot be copied.
    fn publish(&mut self, id: &TableId) -> Option<(Captured, Shape, Option<Shape>)> {
        let previous = self.records.published.remove(id);
        let problem = match self.describe(definition(self.catalog, id)?) {
            Ok(table) => match table.key_problem(self.settings) {
                Some(problem) => problem,
                None => {
                    let shape = Shape::new(&table, self.settings);
                    self.records.published.insert(id, shape);
                    return Some((table, shape, previous));
                }
            },
            Err(error) => error.message().to_owned(),
        };
        self.records.common.requests.withhold(&id.to_string(), &problem);
        None
    }

    fn request(&mut self, id: &TableId, need: Need, reason: &str) {
        let name = id.to_string();
        let requests = &mut self.records.common.requests;
        match need {
            Need::Nothing => {}
            Need::OneRow => requests.send_one_row(&name),
            Need::Backfill => requests.backfill(&name, reason),
            Need::Reload => requests.schedule_reload(&name, reason),
        }
    }

    /// Takes the catalog as the state that consumers have, and returns the tables that can be copied.
    fn take_baseline(&mut self) -> Vec<Captured> {
        let tables = self
            .tables()
            .into_iter()
            .filter_map(|id| Some(self.publish(id)?.0));
        let tables = tables.collect();
        self.records.published.refresh();
        tables
    }

    /// Resets the state after a snapshot has taken a new position. Returns the tables that need a truncate event before
    /// the snapshot's rows, because an earlier attempt may have published rows that were deleted before this position.
    pub(crate) fn start_over(&mut self, reads_rows: bool) -> Vec<Captured> {
        let is_first = !self.records.published.has_baseline();
        self.records.published.retain(&[]);
        self.records.common.requests.forget_withheld();
        self.records.cascades = Cascades::default();
        self.records.prepared = Prepared::default();

        if !reads_rows && !is_first {
            // Changes were skipped, so the next comparison has to reload every table.
            self.records.published.refresh();
            return Vec::new();
        }

        let mut tables = self.take_baseline();
        let selected = &self.settings.common.snapshot.tables;
        tables.retain(|table| reads_rows && (selected.is_empty() || selected.matches(&table.layout.name)));
        tables
    }

    /// Withholds the tables that the initial snapshot may not read, so that it can read the others.
    pub(crate) async fn withhold_denied(&mut self, connection: &mut Connection) -> Result<()> {
        let overrides = &self.settings.common.snapshot.overrides;
        let statement = |id: &TableId| {
            let table = self.describe(definition(self.catalog, id)?).ok()?;
            let sql = format!("{} LIMIT 0", select_all_sql(&table, None));
            (!overrides.contains_key(&*table.layout.name)).then(|| (id.to_string(), sql))
        };
        let (names, statements): (Vec<_>, Vec<_>) = self.tables().into_iter().filter_map(statement).unzip();
        for (name, outcome) in names.iter().zip(connection.query_all(&statements).await?) {
            if let Some(error) = outcome.err().filter(is_denied) {
                let reason = format!("{error}; grant `SELECT` on the table, or exclude it");
                self.records.common.requests.withhold(name, &reason);
            }
        }
        Ok(())
    }

    /// Finds what has changed without a statement: the configuration, or definitions that were read from the server.
    pub(crate) fn compare_all(&mut self) {
        self.report_tables();
        let settings = self.settings;
        let mut tables = self.tables();
        let names: BTreeSet<_> = tables.iter().map(ToString::to_string).collect();

        self.forget_where(|name| {
            // Try splitting the name at every dot, because both the database and the table name can contain dots.
            !names.contains(name)
                && !name.match_indices('.').any(|(index, _)| {
                    settings.captures(&TableId {
                        namespace: name.get(..index).unwrap_or_default().to_owned(),
                        name: name.get(index + 1..).unwrap_or_default().to_owned(),
                    })
                })
        });

        if !self.records.published.has_baseline() {
            self.take_baseline();
            return;
        }

        self.records.published.retain(&tables);
        tables.sort_by_key(|id| !self.records.published.contains(id));
        for id in tables {
            let Some((_, shape, previous)) = self.publish(id) else {
                continue;
            };
            let (need, reason) = match previous {
                None => (Need::Reload, "its changes have not been captured so far"),
                Some(previous) if previous.key != shape.key => (Need::Reload, "its records have another key"),
                Some(previous) if previous != shape => (Need::Backfill, "its records have other fields"),
                Some(_) => continue,
            };
            self.request(id, need, reason);
        }

        self.records.published.refresh();
    }

    /// Reloads a withheld table that has become readable.
    pub(crate) fn retry(&mut self, id: &TableId) {
        if self.publish(id).is_some() {
            self.request(id, Need::Reload, "it can be read again");
        }
        self.records.published.refresh();
    }

    /// Reloads the captured tables with these names. Withheld tables are skipped, because they are reloaded later
    /// anyway.
    pub(crate) fn reload(&mut self, names: &BTreeSet<String>, reason: &str) {
        if names.is_empty() {
            return;
        }
        for id in self.tables() {
            let name = id.to_string();
            if names.contains(&name) && !self.records.common.requests.is_withheld(&name) {
                self.request(id, Need::Reload, reason);
            }
        }
    }

    /// Reloads the tables whose logged changes were rolled back. If that interrupts a backfill, it is reported, because
    /// frequent rollbacks can keep a backfill from ever ending.
    pub(crate) fn follow_rollback(&mut self, names: &BTreeSet<String>) {
        let requests = &mut self.records.common.requests;
        for name in names {
            if requests.is_backfill_pending(name) && !requests.awaits_truncation(name) {
                requests.report_until_backfilled(name, RECURRING_ROLLBACK);
            }
        }
        self.reload(names, "logged changes were rolled back");
    }

    /// Withholds a table until it gets another definition, or a statement mentions it.
    pub(crate) fn withdraw(&mut self, id: &TableId, reason: &str) {
        let id = self.catalog.key(id);
        self.records.published.remove(&id);
        self.records.published.refresh();
        self.records.common.requests.withhold(&id.to_string(), reason);
    }

    /// Removes the reports and the automatic reads of the tables with these names.
    fn forget_where(&mut self, is_gone: impl Fn(&str) -> bool) {
        let requests = &mut self.records.common.requests;
        for name in [requests.withheld_tables(), requests.names()].concat() {
            if is_gone(&name) {
                requests.forget(&name);
            }
        }
    }

    /// Follows a statement that has turned `previous` into the current catalog.
    pub(crate) fn follow(
        &mut self,
        previous: &Catalog,
        sql: &str,
        session: Session<'_>,
        batch: &mut Batch,
    ) -> Result<()> {
        let mut changed: BTreeMap<TableId, Vec<Unlogged>> = BTreeMap::new();
        for (id, change) in previous.unlogged_changes(self.catalog, sql, session) {
            changed
                .entry(previous.key(&id).into_owned())
                .or_default()
                .push(change);
        }

        for (id, _) in previous.tables().chain(self.catalog.tables()) {
            // Unchanged tables share their definition, which makes this comparison cheap.
            if definition(previous, id) != definition(self.catalog, id) {
                changed.entry(id.clone()).or_default();
            }
        }

        if let Some(namespace) = dropped_database(sql, session) {
            let name = String::new();
            let prefix = previous.key(&TableId { namespace, name }).to_string();
            self.forget_where(|name| name.starts_with(&prefix));
        }

        // Retry each withheld table that the statement mentions, because a statement can fix a table in a way that its
        // definition does not show.
        for id in mentioned_tables(sql, session) {
            let id = previous.key(&id).into_owned();
            if !self.records.published.contains(&id)
                && self.records.common.requests.is_withheld(&id.to_string())
            {
                changed.entry(id).or_default();
            }
        }

        if !self.settings.server.logs_cascades {
            self.records
                .cascades
                .follow_statement(sql, session, self.settings);
        }

        let mut changed: Vec<_> = changed.into_iter().collect();
        changed.retain(|(id, _)| {
            let table = definition(self.catalog, id).or_else(|| definition(previous, id));
            self.settings
                .backfills_automatically(table.map_or(id, |table| &table.id))
        });
        // Sort the published tables first, so that in a swap the table that consumers already use is read before its
        // predecessor.
        changed.sort_by_key(|(id, _)| !self.records.published.contains(id));
        for (id, changes) in &changed {
            self.follow_table(id, definition(previous, id), changes, batch)?;
            for column in definition(self.catalog, id)
                .iter()
                .flat_map(|table| &table.columns)
            {
                self.records.published.revive_column(id, &column.name);
            }
        }

        if !changed.is_empty() {
            self.report_tables();
            self.records.published.refresh();
        }
        Ok(())
    }

    fn follow_table(
        &mut self,
        id: &TableId,
        old: Option<&Arc<TableDef>>,
        changes: &[Unlogged],
        batch: &mut Batch,
    ) -> Result<()> {
        let new = definition(self.catalog, id);
        for column in old.iter().flat_map(|old| &old.columns) {
            if !new.is_some_and(|new| has_column(new, &column.name)) {
                self.records.published.retire_column(id, &column.name);
            }
        }

        let is_created = changes.contains(&Unlogged::Created);
        if new.is_none() || is_created {
            self.records.common.requests.forget(&id.to_string());
        }
        // If the table still exists, it is reloaded when its definition has been read from the server.
        self.records.lacks_definitions |= new.is_none() && changes.last() != Some(&Unlogged::Removed);

        let Some((table, shape, previous)) = self.publish(id) else {
            return Ok(());
        };
        if is_created {
            // Emit only a truncate event. A copy can still have the rows of an earlier table with this name, but the
            // new table's rows are all in the binlog.
            return self.records.emit(&table, Change::Truncate, batch);
        }

        let need = match old.filter(|_| previous.is_some_and(|previous| previous.key == shape.key)) {
            Some(old) => {
                let needs = changes.iter().map(|change| need_for_rows(&table, change));
                needs.fold(self.need_for_fields(id, old, &table), Need::max)
            }
            None => Need::Reload,
        };
        self.request(id, need, "a statement has changed its rows without logging them");
        Ok(())
    }

    fn need_for_fields(&self, id: &TableId, old: &Arc<TableDef>, table: &Captured) -> Need {
        if old.columns == table.definition.columns {
            return Need::Nothing;
        }
        let Ok(old) = self.describe(old) else {
            return Need::Backfill;
        };
        let is_stale = table.table.columns.iter().any(|column| {
            match old.table.columns.iter().find(|old| old.name == column.name) {
                Some(old) => field_type(old) != field_type(column),
                // A new column is stale if it reuses a dropped column's name, because a copy keeps a dropped column
                // with its values and its type.
                None => self.records.published.is_retired(id, &column.name),
            }
        });
        if is_stale { Need::Backfill } else { Need::OneRow }
    }
}

fn need_for_rows(table: &Captured, change: &Unlogged) -> Need {
    let is_key = |name: &str| {
        let index = table.table.columns.iter().position(|column| column.name == name);
        index.is_some_and(|index| table.layout.is_key_column(index))
    };
    match change {
        Unlogged::Created | Unlogged::Removed | Unlogged::Replaced => Need::Reload,
        Unlogged::Rewritten(name) if is_key(name) => Need::Reload,
        Unlogged::Rewritten(_) | Unlogged::Retyped | Unlogged::Extended => Need::Backfill,
    }
}
