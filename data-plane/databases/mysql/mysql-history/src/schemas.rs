//! Keeps the catalog and its history in step.

use std::fmt;
use std::sync::Arc;

use towpath_cdc::{CommonSettings, TableId};
use towpath_connect::topic_log::TopicLogs;
use towpath_connect::{ConnectRecord, ConnectorError, OffsetMap, Result, SchemaRef, Value};
use towpath_mysql_ddl::{Catalog, Effect, Known, Options, Session, TableDef, may_have_password};
use towpath_mysql_wire::{Connection, Flavor, Settings, Start};
use tracing::{info, warn};

use crate::changes::{Entry, Outcome, Policy, Statement};
use crate::event::Events;
use crate::format::{Record, SNAPSHOT_START};
use crate::recovery::{Recovery, Replay};
use crate::server::{self, Definition};
use crate::store::Store;
use crate::{HistorySettings, SchemaChange, order, scan};

/// The number of records that are encoded and appended at once.
const APPEND_BATCH: usize = 1024;

/// The connector that a history belongs to.
#[derive(Clone)]
pub struct Scope {
    /// The dialect of GTIDs.
    pub flavor: Flavor,
    pub common: CommonSettings,
    pub options: Options,
    pub source_schema: SchemaRef,
    pub captures: Arc<dyn Fn(&TableId) -> bool + Send + Sync>,
    pub captures_database: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    pub admits_gtid_source: Arc<dyn Fn(&str) -> bool + Send + Sync>,
}

impl fmt::Debug for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scope")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

/// The statements that recreate a server's databases and tables.
#[derive(Debug)]
pub struct Definitions(Vec<Definition>);

/// The result of a statement.
#[derive(Debug, Default)]
pub struct Applied {
    /// The events that Debezium publishes.
    pub changes: Vec<SchemaChange>,
    /// The captured tables that were truncated.
    pub truncated: Vec<TableId>,
    pub has_changed_tables: bool,
    /// The catalog before the statement, unless the statement was ignored.
    pub previous: Option<Catalog>,
}

/// Which connectors have stored snapshots with this `topic.prefix`. If several variants apply, the one declared later
/// takes precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Writers {
    None,
    /// This connector stored them.
    Own,
    /// Debezium or an earlier Towpath release stored them. Neither stores the connector's name.
    Unnamed,
    Other,
}

/// The catalog at the connector's position, and its history.
pub struct Schemas {
    settings: HistorySettings,
    scope: Scope,
    store: Store,
    events: Events,
    catalog: Catalog,
    /// The records that the stream may deliver again. Set by a recovery, and cleared by the next statement.
    replay: Option<Replay>,
    connector: Option<String>,
}

impl fmt::Debug for Schemas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Schemas")
            .field("history", &self.settings.location)
            .finish_non_exhaustive()
    }
}

impl Schemas {
    /// Opens the history, and creates its topic or file if necessary. The catalog is empty.
    ///
    /// # Errors
    /// If the store is unusable.
    pub async fn open(
        settings: &HistorySettings,
        mut scope: Scope,
        logs: Option<&Arc<dyn TopicLogs>>,
    ) -> Result<Self> {
        if scope.options.is_mariadb {
            // Debezium's MariaDB connector reads `include.schema.changes` here instead of `include.schema.comments`, so
            // do the same.
            scope.options.keeps_comments = settings.publishes_changes;
        }
        Ok(Self {
            store: Store::open(&settings.location, logs).await?,
            events: Events::new(&scope)?,
            catalog: Catalog::new(scope.options.clone()),
            replay: None,
            connector: None,
            settings: settings.clone(),
            scope,
        })
    }

    /// Sets the name that is stored with each snapshot.
    pub fn set_connector(&mut self, name: &str) {
        self.connector = Some(name.to_owned());
    }

    /// Returns who has stored snapshots in the history. Call this before anything is stored.
    ///
    /// # Errors
    /// If the store cannot be read to its end.
    pub async fn writers(&mut self) -> Result<Writers> {
        let mut writers = Writers::None;
        let prefix = self.scope.common.naming.prefix.as_str();
        let mut take = |json: &[u8]| {
            if let Ok(record) = serde_json::from_slice::<Record>(json)
                && order::text(&record.source, "server") == Some(prefix)
                && record.ddl().starts_with(SNAPSHOT_START)
            {
                writers = writers.max(match record.towpath_connector {
                    None => Writers::Unnamed,
                    name if name == self.connector => Writers::Own,
                    Some(_) => Writers::Other,
                });
            }
        };
        if !matches!(self.store, Store::Kafka { is_new: true, .. }) {
            self.store.read(&mut take).await?;
        }
        Ok(writers)
    }

    /// Replaces the catalog with the history up to the offset. Returns `false`, and changes nothing, if the history is
    /// missing or incomplete.
    ///
    /// # Errors
    /// If the store cannot be read to its end, or cannot be written.
    pub async fn recover(&mut self, offset: &OffsetMap) -> Result<bool> {
        let mut recovery = Recovery::new(&self.scope, offset);
        self.store.read(&mut |json| recovery.take(json)).await?;
        let mut stale = std::mem::take(&mut recovery.later_tables);
        let Some((mut catalog, replay)) = recovery.finish() else {
            return Ok(false);
        };

        // Mark the tables that the history no longer tracks as unknown. The history must record this, in case they are
        // captured again.
        stale.extend(catalog.tables().map(|(id, _)| id.clone()));
        stale.retain(|id| !self.policy().keeps_table(id));
        let mut entries = Vec::new();
        for id in &stale {
            if !matches!(catalog.get(id), Some(Known::Unknown(_))) {
                catalog.lose(id.clone(), "it was not captured for a while");
                entries.push(Entry::unknown(id));
            }
        }

        self.append(&entries, &catalog, &order::of_definitions(offset), None)
            .await?;
        for id in &stale {
            catalog.remove(id);
        }

        info!(tables = catalog.tables().count(), "recovered the schema history");
        self.catalog = catalog;
        self.replay = replay;
        Ok(true)
    }

    /// Reads the server's definitions without storing them. It runs under a snapshot's lock, so it must not wait for
    /// the history's store.
    ///
    /// # Errors
    /// If a captured table cannot be read.
    pub async fn show_server(&self, connection: &mut Connection) -> Result<Definitions> {
        server::read_all(connection, self.policy()).await.map(Definitions)
    }

    /// Replaces the catalog with the server's definitions, stores them at `position`, and returns Debezium's events.
    ///
    /// # Errors
    /// If the history cannot be stored.
    pub async fn store_server(
        &mut self,
        definitions: &Definitions,
        position: &OffsetMap,
    ) -> Result<Vec<SchemaChange>> {
        let (catalog, outcome) = self.parse(&definitions.0);
        self.replace(catalog, &outcome.stored, position).await?;
        Ok(outcome.published)
    }

    /// Returns Debezium's events for a blocking snapshot of these tables. The catalog and the history do not change,
    /// because the server's definitions can be newer than the connector's position.
    ///
    /// # Errors
    /// If a table cannot be read.
    pub async fn show_tables(
        &self,
        connection: &mut Connection,
        tables: &[TableId],
    ) -> Result<Vec<SchemaChange>> {
        let shown = server::show_tables(connection, tables, &|_| true).await?;
        let dropped = tables.iter().map(|id| {
            Definition::new(
                &id.namespace,
                format!("DROP TABLE IF EXISTS {}", server::qualified(id)),
            )
        });
        let definitions: Vec<_> = dropped.chain(shown.into_iter().flatten()).collect();
        Ok(self.parse(&definitions).1.published)
    }

    /// The options with which the catalog parses statements.
    pub fn options(&self) -> &Options {
        &self.scope.options
    }

    /// Replaces a lost history with the server's definitions. Every table that a statement after `start` mentions
    /// becomes unknown. The binlog is read with `server_id`.
    ///
    /// # Errors
    /// If the definitions or the binlog cannot be read, or the history cannot be stored.
    pub async fn rebuild(
        &mut self,
        server: &Settings,
        server_id: u32,
        start: Start,
        offset: &OffsetMap,
    ) -> Result<()> {
        let mut connection = Connection::open(server).await?;
        let definitions = server::read_all(&mut connection, self.policy()).await?;
        let changed = scan::changed_tables(connection, server_id, start).await?;
        let (mut catalog, mut outcome) = self.parse(&definitions);
        for (id, reason) in changed {
            catalog.lose(id.clone(), &reason);
            outcome
                .stored
                .extend(self.policy().keeps_table(&id).then(|| Entry::unknown(&id)));
        }
        self.replace(catalog, &outcome.stored, offset).await
    }

    /// Takes a missing or unknown definition from the server, and stores it. The binlog is read with `server_id`.
    ///
    /// # Errors
    /// `External` if the table was changed or dropped after `start`. Otherwise as [`Self::rebuild`].
    pub async fn adopt(
        &mut self,
        server: &Settings,
        server_id: u32,
        start: Start,
        offset: &OffsetMap,
        id: &TableId,
    ) -> Result<Arc<TableDef>> {
        let mut connection = Connection::open(server).await?;
        let shown = server::show_tables(&mut connection, std::slice::from_ref(id), &|_| true).await?;
        let changed = scan::changed_tables(connection, server_id, start).await?;

        let key = |id: &TableId| {
            let name = server::qualified(id);
            if self.scope.options.ignores_case {
                name.to_lowercase()
            } else {
                name
            }
        };
        let change = changed.iter().find(|(changed, _)| key(changed) == key(id));
        let definition = match (change, shown.into_iter().flatten().next()) {
            (Some((_, reason)), _) => return Err(self.unknown_table(id, reason)),
            (None, None) => return Err(self.unknown_table(id, "the table no longer exists")),
            (None, Some(definition)) => definition,
        };

        let table = definition.parse(&self.scope.options, id)?;
        let mut catalog = self.catalog.clone();
        catalog.insert(TableDef::clone(&table));
        let entry = Entry::created(&table, &definition.sql);
        self.append(&[entry], &catalog, &order::of_definitions(offset), None)
            .await?;

        info!(table = %id, "read a table's definition from the server");
        self.catalog = catalog;
        self.replay = None;
        Ok(table)
    }

    /// Applies a statement from the binlog, and returns once the history is stored. `is_atomic_ddl` comes from the
    /// statement's binlog event.
    ///
    /// # Errors
    /// If the history cannot be stored. The catalog is then unchanged.
    pub async fn apply(
        &mut self,
        sql: &str,
        session: Session<'_>,
        is_atomic_ddl: Option<bool>,
        position: &OffsetMap,
    ) -> Result<Applied> {
        let sql = sql.trim();
        // Always ignore a statement that may contain a password, regardless of the filter and of `debezium.version`.
        if self.settings.filter.ignores(sql) || may_have_password(sql, session) {
            return Ok(Applied::default());
        }

        let replay = self.replay.as_ref();
        let undone = replay.and_then(|replay| replay.undo(sql, position, &self.scope.options));
        let mut applied = Applied {
            has_changed_tables: undone.is_some(),
            ..Applied::default()
        };
        let mut catalog = undone.as_ref().unwrap_or(&self.catalog).clone();

        let events = match scan::existing_table(sql, session, is_atomic_ddl) {
            // The table already existed, so ignore the statement, whose definition can be outdated. If the catalog
            // lacks the table, its definition is read from the server.
            Some(id) if self.policy().keeps_table(&id) => Vec::new(),
            _ => catalog.apply_with_text(sql, session),
        };
        for event in &events {
            // Clear the key that a unique index gave to an uncaptured table, because Debezium ignores that index and
            // the history does not store it.
            if let Effect::Indexed(table) = &event.effect
                && !(self.scope.captures)(&table.id)
            {
                catalog.insert(TableDef {
                    primary_key: Vec::new(),
                    ..TableDef::clone(table)
                });
            }
        }

        let statement = Statement {
            sql,
            session,
            events: &events,
            catalog: &catalog,
        };
        let mut outcome = Outcome::default();
        self.policy().add(&statement, &mut outcome);
        self.append(&outcome.stored, &catalog, &order::of_statement(position), None)
            .await?;

        applied.previous = Some(undone.unwrap_or(std::mem::replace(&mut self.catalog, catalog)));
        self.replay = None;
        applied.changes = outcome.published;

        for event in events {
            match event.effect {
                Effect::Truncated(id) => applied.truncated.extend(self.captured_spelling(id)),
                Effect::Used(_) | Effect::Set => {}
                Effect::Lost { table, reason } if (self.scope.captures)(&table) => {
                    warn!(%table, %reason, "a table's definition is unknown, and will be read from the server");
                    applied.has_changed_tables = true;
                }
                _ => applied.has_changed_tables = true,
            }
        }
        Ok(applied)
    }

    /// The name under which the filters admit a table. If the server ignores case, a statement can spell it differently.
    fn captured_spelling(&self, id: TableId) -> Option<TableId> {
        let defined = match self.catalog.get(&id) {
            Some(Known::Table(table)) => Some(table.id.clone()),
            _ => None,
        };
        [id].into_iter()
            .chain(defined)
            .find(|id| (self.scope.captures)(id))
    }

    /// Marks a table's definition as unknown, so that [`Self::adopt`] can read it from the server again. This is not
    /// recorded in the history.
    pub fn distrust(&mut self, id: TableId, reason: &str) {
        self.catalog.lose(id, reason);
    }

    pub fn get(&self, id: &TableId) -> Option<&Known> {
        self.catalog.get(id)
    }

    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Returns the event's record, without headers, or `None` if `include.schema.changes` is off.
    ///
    /// # Errors
    /// `Bug` if a value does not fit its schema.
    pub fn record(&self, change: &SchemaChange, source: Value) -> Result<Option<ConnectRecord>> {
        self.settings
            .publishes_changes
            .then(|| self.events.record(change, source))
            .transpose()
    }

    fn policy(&self) -> Policy<'_> {
        Policy {
            settings: &self.settings,
            scope: &self.scope,
        }
    }

    fn parse(&self, definitions: &[Definition]) -> (Catalog, Outcome) {
        let mut catalog = Catalog::new(self.scope.options.clone());
        let mut outcome = Outcome::default();
        for definition in definitions {
            let events = catalog.apply_with_text(&definition.sql, definition.session());
            let statement = Statement {
                sql: &definition.sql,
                session: definition.session(),
                events: &events,
                catalog: &catalog,
            };
            let published = outcome.published.len();
            self.policy().add(&statement, &mut outcome);
            if !definition.is_published {
                outcome.published.truncate(published);
            }
        }
        (catalog, outcome)
    }

    async fn replace(&mut self, catalog: Catalog, entries: &[Entry], offset: &OffsetMap) -> Result<()> {
        let following = entries.len().checked_sub(1);
        self.append(entries, &catalog, &order::of_definitions(offset), following)
            .await?;
        self.catalog = catalog;
        self.replay = None;
        Ok(())
    }

    /// Appends the entries to the history. `following`, the number of further records in a snapshot, is written into
    /// the first record.
    async fn append(
        &mut self,
        entries: &[Entry],
        catalog: &Catalog,
        position: &OffsetMap,
        mut following: Option<usize>,
    ) -> Result<()> {
        let source = OffsetMap::new().with("server", self.scope.common.naming.prefix.as_str());
        for batch in entries.chunks(APPEND_BATCH) {
            let encode = |entry: &Entry| {
                let record = Record {
                    source: source.clone(),
                    position: position.clone(),
                    time_ms: towpath_clock::now_ms(),
                    towpath_connector: following.and_then(|_| self.connector.clone()),
                    towpath_following: following.take(),
                    ..entry.to_record(catalog)
                };
                record.to_bytes()
            };
            let values = batch.iter().map(encode).collect::<Result<_>>()?;
            self.store.append(values).await?;
        }
        Ok(())
    }

    fn unknown_table(&self, id: &TableId, later: &str) -> ConnectorError {
        let cause = match self.catalog.get(id) {
            Some(Known::Unknown(reason)) if **reason != *later => format!("{reason}, and {later}"),
            _ => format!("the schema history does not have it, and {later}"),
        };
        ConnectorError::external(format!(
            "the definition of the table {id} at the connector's position is unknown: {cause}; set \
             `inconsistent.schema.handling.mode=warn` to skip these changes and then backfill the table, or reset the \
             connector's offsets for a new snapshot"
        ))
    }
}
