//! Decides what is published and what is stored for a statement.

use std::sync::Arc;

use towpath_cdc::{Operation, TableId};
use towpath_connector_kit::java_order;
use towpath_mysql_ddl::{Catalog, Effect, Event, Known, Session, TableDef};

use crate::format::{Kind, Record, TableChange};
use crate::{HistorySettings, Scope};

/// One of Debezium's schema change events.
#[derive(Clone, Debug)]
pub struct SchemaChange {
    pub database: String,
    /// The statement's tables in this database, in the order of `source.table`.
    pub tables: Vec<TableId>,
    pub ddl: String,
    /// Whether Debezium's parser has no event for the statement. `source.table` is then empty rather than null.
    pub is_raw: bool,
    pub(crate) change: Option<Change>,
}

/// The entry of `tableChanges`.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) kind: Kind,
    pub(crate) id: TableId,
    pub(crate) table: Option<Arc<TableDef>>,
    /// The table's previous name, which appears only in the history. Debezium omits it for `ALTER TABLE ... RENAME`, so
    /// after a recovery Debezium has the table under both names.
    previous: Option<TableId>,
}

/// A history record before it is encoded. It shares its definition with the catalog.
pub(crate) struct Entry {
    event: SchemaChange,
    /// The tables whose state must be stored along with the event.
    states: Vec<TableId>,
    /// The database whose character set must be stored along with the event.
    database: Option<String>,
}

impl Entry {
    /// Encodes the entry. `catalog` is the state after the statement.
    pub(crate) fn to_record(&self, catalog: &Catalog) -> Record {
        let encode = |change: &Change| {
            TableChange::new(
                change.kind,
                &change.id,
                change.table.as_deref(),
                change.previous.as_ref(),
            )
        };
        Record {
            database_name: Some(self.event.database.clone()),
            ddl: Some(self.event.ddl.clone()),
            table_changes: Some(self.event.change.iter().map(encode).collect()),
            towpath_tables: self
                .states
                .iter()
                .map(|id| TableChange::from_catalog(catalog, id))
                .collect(),
            towpath_charset: self
                .database
                .as_ref()
                .and_then(|name| Some((name.clone(), catalog.database_charset(name)?.to_owned()))),
            ..Record::default()
        }
    }

    /// Creates the entry for a table whose definition is unknown. Debezium reads it as a dropped table, and Towpath
    /// also gets the reason why the definition is unknown.
    pub(crate) fn unknown(id: &TableId) -> Self {
        let ddl = format!("DROP TABLE IF EXISTS {}", crate::server::qualified(id));
        Self {
            event: SchemaChange {
                change: Some(Change::dropped(id)),
                ..SchemaChange::plain(&id.namespace, &ddl)
            },
            states: vec![id.clone()],
            database: None,
        }
    }

    pub(crate) fn created(table: &Arc<TableDef>, ddl: &str) -> Self {
        let change = Change {
            kind: Kind::Create,
            table: Some(Arc::clone(table)),
            ..Change::dropped(&table.id)
        };
        Self::from_event(SchemaChange {
            change: Some(change),
            ..SchemaChange::plain(&table.id.namespace, ddl)
        })
    }

    fn from_event(event: SchemaChange) -> Self {
        Self {
            event,
            states: Vec::new(),
            database: None,
        }
    }
}

impl SchemaChange {
    fn plain(database: &str, ddl: &str) -> Self {
        Self {
            database: database.to_owned(),
            tables: Vec::new(),
            ddl: ddl.to_owned(),
            is_raw: true,
            change: None,
        }
    }
}

impl Change {
    fn dropped(id: &TableId) -> Self {
        Self {
            kind: Kind::Drop,
            id: id.clone(),
            table: None,
            previous: None,
        }
    }

    /// Builds the change for an event. As in Debezium, it holds the definition that the table name has after the whole
    /// statement.
    fn from_event(event: &Event, catalog: &Catalog) -> Option<Self> {
        let (kind, id, previous) = match &event.effect {
            Effect::Dropped(id) => return Some(Self::dropped(id)),
            Effect::Created(table) => (Kind::Create, &table.id, None),
            Effect::Indexed(table) => (Kind::Alter, &table.id, None),
            Effect::Altered { table, previous } => (Kind::Alter, &table.id, previous.clone()),
            _ => return None,
        };
        let Known::Table(table) = catalog.get(id)? else {
            return None;
        };
        Some(Self {
            kind,
            id: table.id.clone(),
            table: Some(Arc::clone(table)),
            previous,
        })
    }
}

/// A statement that has been applied.
pub(crate) struct Statement<'a> {
    pub(crate) sql: &'a str,
    pub(crate) session: Session<'a>,
    pub(crate) events: &'a [Event],
    /// The catalog after the statement.
    pub(crate) catalog: &'a Catalog,
}

#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) published: Vec<SchemaChange>,
    pub(crate) stored: Vec<Entry>,
}

/// The filters and the `store.only.captured.*` settings.
#[derive(Clone, Copy)]
pub(crate) struct Policy<'a> {
    pub(crate) settings: &'a HistorySettings,
    pub(crate) scope: &'a Scope,
}

impl Policy<'_> {
    pub(crate) fn keeps_table(self, id: &TableId) -> bool {
        let is_restricted = self.settings.only_captured_tables
            || (self.settings.only_captured_databases && !(self.scope.captures_database)(&id.namespace));
        !is_restricted || (self.scope.captures)(id)
    }

    pub(crate) fn keeps_database(self, name: &str) -> bool {
        let is_restricted = self.settings.only_captured_tables || self.settings.only_captured_databases;
        !is_restricted || name.is_empty() || (self.scope.captures_database)(name)
    }

    /// Adds the statement's events and records to `outcome`. Every published event is stored, except a truncation.
    pub(crate) fn add(self, statement: &Statement<'_>, outcome: &mut Outcome) {
        let first = outcome.stored.len();
        for (event, is_stored) in self.events(statement) {
            outcome
                .stored
                .extend(is_stored.then(|| Entry::from_event(event.clone())));
            outcome.published.push(event);
        }

        let states = self.states(statement, outcome.stored.len() - first);
        let database = statement.events.iter().find_map(|event| match &event.effect {
            Effect::Database(name) if self.keeps_database(name) => Some(name),
            _ => None,
        });
        if outcome.stored.len() == first && (database.is_some() || !states.is_empty()) {
            outcome.stored.push(Entry::from_event(SchemaChange::plain(
                statement.session.database,
                statement.sql,
            )));
        }

        if let Some(last) = outcome.stored[first..].last_mut() {
            last.states = states;
            last.database = database
                .filter(|_| statement.session.server_charset.is_some())
                .cloned();
        }
    }

    /// The tables whose new state the `stored` records of the statement may not reproduce.
    fn states(self, statement: &Statement<'_>, stored: usize) -> Vec<TableId> {
        let is_plain = |event: &Event| match &event.effect {
            Effect::Altered { previous, .. } => previous.is_none(),
            Effect::Lost { .. } | Effect::Undefined { .. } => false,
            _ => true,
        };

        let mut tables = Vec::new();
        if stored == statement.events.len()
            && statement
                .events
                .iter()
                .all(|it| is_plain(it) && it.text.is_some())
        {
            return tables;
        }

        for effect in statement.events.iter().map(|event| &event.effect) {
            match effect {
                Effect::Truncated(_) => continue,
                Effect::Altered { previous, .. } | Effect::Undefined { previous, .. } => {
                    tables.extend(previous.clone());
                }
                _ => {}
            }
            tables.extend(table_of(effect).cloned());
        }

        tables.sort();
        tables.dedup();
        tables.retain(|id| self.keeps_table(id));
        tables
    }

    /// Returns Debezium's events for the statement, each with a flag that says whether it is stored in the history.
    fn events(self, statement: &Statement<'_>) -> Vec<(SchemaChange, bool)> {
        let only_tables = self.settings.only_captured_tables;
        let is_reported = |event: &&Event| match &event.effect {
            _ if event.text.is_none() => false,
            Effect::Indexed(table) => (self.scope.captures)(&table.id),
            _ => true,
        };
        let reported: Vec<&Event> = statement.events.iter().filter(is_reported).collect();
        if reported.is_empty() {
            let is_published = !only_tables && self.keeps_database(statement.session.database);
            return Vec::from_iter(is_published.then(|| {
                (
                    SchemaChange::plain(statement.session.database, statement.sql),
                    true,
                )
            }));
        }

        let is_captured = |event: &&Event| match &event.effect {
            Effect::Indexed(_) => false,
            effect => table_of(effect).is_none_or(|id| (self.scope.captures)(id)),
        };
        let mut events = Vec::new();
        if only_tables && !reported.iter().any(is_captured) {
            return events;
        }

        let database = |event: &Event| {
            database_of(&event.effect)
                .unwrap_or(statement.session.database)
                .to_owned()
        };
        for group in reported.chunk_by(|first, second| database(first) == database(second)) {
            let tables = source_tables(group);
            for event in group {
                let is_truncation = matches!(event.effect, Effect::Truncated(_));
                if !self.keeps_database(&database(event))
                    || table_of(&event.effect).is_some_and(|id| !self.keeps_table(id))
                    || (is_truncation && !self.publishes_truncations())
                {
                    continue;
                }
                let change = SchemaChange {
                    database: database(event),
                    tables: tables.clone(),
                    ddl: event.text.clone().unwrap_or_default(),
                    is_raw: false,
                    change: Change::from_event(event, statement.catalog),
                };
                events.push((change, !is_truncation));
            }
        }
        events
    }

    /// Whether the imitated release also reports a truncation as a schema change.
    fn publishes_truncations(self) -> bool {
        let common = &self.scope.common;
        let release = common.modes.release;
        !release.is_at_least(3, 1)
            || (!release.is_at_least(3, 2) && common.skipped_operations.contains(&Operation::Truncate))
    }
}

/// Returns the distinct tables of the events in the iteration order of a Java `HashSet`, because Debezium collects them
/// in one.
fn source_tables(events: &[&Event]) -> Vec<TableId> {
    let mut tables: Vec<(String, &TableId)> = Vec::new();
    for id in events.iter().filter_map(|event| table_of(&event.effect)) {
        if !tables.iter().any(|(_, known)| *known == id) {
            tables.push((id.to_string(), id));
        }
    }
    let capacity = java_order::grown(tables.len());
    java_order::sort(&mut tables, capacity, |(name, _)| name);
    tables.into_iter().map(|(_, id)| id.clone()).collect()
}

fn table_of(effect: &Effect) -> Option<&TableId> {
    match effect {
        Effect::Created(table) | Effect::Indexed(table) | Effect::Altered { table, .. } => Some(&table.id),
        Effect::Dropped(table)
        | Effect::Truncated(table)
        | Effect::Lost { table, .. }
        | Effect::Undefined { table, .. } => Some(table),
        Effect::Database(_) | Effect::Used(_) | Effect::Set => None,
    }
}

fn database_of(effect: &Effect) -> Option<&str> {
    match effect {
        Effect::Database(name) | Effect::Used(name) => Some(name),
        effect => table_of(effect).map(|id| id.namespace.as_str()),
    }
}
