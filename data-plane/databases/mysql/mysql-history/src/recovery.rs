//! Builds the catalog at an offset from the records of a history.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use towpath_cdc::TableId;
use towpath_connect::OffsetMap;
use towpath_mysql_ddl::{Catalog, Known, Options, Session, TableDef, conditional_creation, indexed_table};
use tracing::warn;

use crate::Scope;
use crate::format::{Record, SNAPSHOT_START, TableChange};
use crate::order::{self, Position, RecordOrder};

pub(crate) struct Recovery<'a> {
    scope: &'a Scope,
    offset: Position<'a>,
    catalog: Catalog,
    /// The records at the offset. They are applied last, so that they can be undone.
    at_offset: Vec<Record>,
    /// The position of the previous record, which all records of a snapshot share, and its order relative to the offset.
    previous: Option<(OffsetMap, RecordOrder)>,
    /// The number of records that the last snapshot still lacks. `None` until a snapshot starts.
    missing: Option<usize>,
    /// Why a record after the last snapshot could not be read.
    damage: Option<String>,
    has_records: bool,
    /// The tables of the records after the offset.
    pub(crate) later_tables: BTreeSet<TableId>,
}

impl<'a> Recovery<'a> {
    pub(crate) fn new(scope: &'a Scope, offset: &'a OffsetMap) -> Self {
        Self {
            scope,
            offset: Position::new(offset, scope),
            catalog: Catalog::new(scope.options.clone()),
            at_offset: Vec::new(),
            previous: None,
            missing: None,
            damage: None,
            has_records: false,
            later_tables: BTreeSet::new(),
        }
    }

    pub(crate) fn take(&mut self, json: &[u8]) {
        // Skip records that are not JSON objects, as Debezium does, because tools sometimes write to the wrong topic.
        if !json.trim_ascii_start().starts_with(b"{") {
            return;
        }

        let record: Record = match serde_json::from_slice(json) {
            Ok(record) => record,
            Err(error) => {
                self.damage = Some(error.to_string());
                return;
            }
        };
        if order::text(&record.source, "server") != Some(&self.scope.common.naming.prefix) {
            return;
        }

        self.has_records = true;
        match self.order(&record.position) {
            RecordOrder::After => self.later_tables.extend(record.changes().map(TableChange::id)),
            RecordOrder::AtOffset => self.at_offset.push(record),
            RecordOrder::Before => {
                if record.database().is_empty() && record.ddl().starts_with(SNAPSHOT_START) {
                    self.catalog = Catalog::new(self.scope.options.clone());
                    self.at_offset.clear();
                    self.missing = Some(record.towpath_following.unwrap_or_default());
                    self.damage = None;
                } else if order::is_snapshot(&record.position) {
                    self.missing = self.missing.map(|count| count.saturating_sub(1));
                }
                apply(&record, &mut self.catalog, &self.scope.options);
            }
        }
    }

    fn order(&mut self, position: &OffsetMap) -> RecordOrder {
        if let Some((_, order)) = self
            .previous
            .as_ref()
            .filter(|(previous, _)| previous == position)
        {
            return *order;
        }
        let order = Position::new(position, self.scope).order(&self.offset);
        self.previous = Some((position.clone(), order));
        order
    }

    /// Returns the recovered catalog, or `None` unless the history has a whole snapshot and everything after it.
    /// Retention and compaction remove the oldest records first, so the start of the snapshot is the first thing to be
    /// lost.
    pub(crate) fn finish(mut self) -> Option<(Catalog, Option<Replay>)> {
        let reason = match (self.damage, self.missing) {
            (Some(error), _) => format!("a record is damaged ({error})"),
            (None, None) if !self.has_records => return None,
            (None, None) => {
                "it has no snapshot at or before the offset; its topic needs unlimited retention and \
                             `cleanup.policy=delete`"
                    .to_owned()
            }
            (None, Some(1..)) => "its last snapshot was not written completely".to_owned(),
            (None, Some(0)) if self.at_offset.is_empty() => return Some((self.catalog, None)),
            (None, Some(0)) => {
                let before = self.catalog.clone();
                for record in &self.at_offset {
                    apply(record, &mut self.catalog, &self.scope.options);
                }
                let records = self.at_offset;
                return Some((self.catalog, Some(Replay { before, records })));
            }
        };
        warn!("the schema history cannot be used, because {reason}");
        None
    }
}

/// The records whose statements the stream may deliver again. They must be undone before such a replay: applying
/// `RENAME TABLE` twice could swap two tables back.
pub(crate) struct Replay {
    before: Catalog,
    records: Vec<Record>,
}

impl Replay {
    /// Returns the catalog as it would be without this statement, or `None` if none of the records belongs to the
    /// statement.
    pub(crate) fn undo(&self, sql: &str, position: &OffsetMap, options: &Options) -> Option<Catalog> {
        let is_repeated = |record: &&Record| {
            // With GTIDs, also match by statement text, because the file position differs between servers. Search for
            // the record's clause, because a record holds only one clause of a `RENAME TABLE`.
            let clause = record
                .ddl()
                .splitn(3, char::is_whitespace)
                .last()
                .unwrap_or_default();
            order::compare_files(&record.position, position) == Some(Ordering::Equal)
                || (record.position.get("gtids").is_some() && sql.contains(clause.trim()))
        };
        self.records.iter().find(is_repeated)?;
        let mut catalog = self.before.clone();
        for record in self.records.iter().filter(|record| !is_repeated(record)) {
            apply(record, &mut catalog, options);
        }
        Some(catalog)
    }
}

fn session(record: &Record) -> Session<'_> {
    Session {
        database: record.database(),
        ..Session::default()
    }
}

/// Parses a record's statement to find the table's unique indexes, which the records of Debezium and of earlier Towpath
/// releases lack. Returns `None` for a table with a primary key, the usual case, which needs no parsing.
fn parse_indexes(record: &Record, catalog: &Catalog, options: &Options) -> Option<TableDef> {
    let ([change], []) = (record.table_changes.as_deref()?, &record.towpath_tables[..]) else {
        return None;
    };
    let id = change.id();
    let mut parsed = Catalog::new(options.clone());
    match catalog.get(&id) {
        Some(Known::Table(old)) if old.primary_key.is_empty() || !old.unique_indexes.is_empty() => {
            parsed.insert(TableDef::clone(old));
        }
        None if !record.ddl().to_ascii_uppercase().contains("PRIMARY KEY") => {}
        _ => return None,
    }
    parsed.apply(record.ddl(), session(record));
    match parsed.get(&id)? {
        Known::Table(table) if !table.unique_indexes.is_empty() => Some(TableDef::clone(table)),
        _ => None,
    }
}

/// Parses a record's statement to find out whether `my_row_id` is visible, which the records of Debezium and of earlier
/// Towpath releases do not say. `catalog` is the state before the record.
fn has_visible_key(record: &Record, id: &TableId, catalog: &Catalog, options: &Options) -> bool {
    let parse = |mut parsed: Catalog| {
        parsed.apply(record.ddl(), session(record));
        match parsed.get(id)? {
            Known::Table(table) => Some(table.starts_with_row_id() && !table.has_invisible_key),
            Known::Unknown(_) => None,
        }
    };
    // Try an empty catalog first, to avoid copying the real one. A snapshot has many statements, and they refer to no
    // other table.
    parse(Catalog::new(options.clone()))
        .or_else(|| parse(catalog.clone()))
        .unwrap_or(false)
}

/// Applies the statement of a record that lists no changes, but keeps the table's existing key. Debezium and earlier
/// Towpath releases kept a key even after its unique index was dropped, and an upgrade must not change the keys of
/// records.
fn apply_statement(record: &Record, catalog: &mut Catalog) {
    let keyed = indexed_table(record.ddl(), session(record)).and_then(|id| match catalog.get(&id)? {
        Known::Table(table) if !table.primary_key.is_empty() => Some(TableDef::clone(table)),
        _ => None,
    });
    catalog.apply(record.ddl(), session(record));
    if let Some(old) = keyed
        && !matches!(catalog.get(&old.id), Some(Known::Table(new)) if new.primary_key == old.primary_key)
    {
        catalog.insert(TableDef {
            unique_indexes: Vec::new(),
            ..old
        });
    }
}

fn apply(record: &Record, catalog: &mut Catalog, options: &Options) {
    // Skip a `CREATE TABLE IF NOT EXISTS` that lists no changes. If it had created its table, the record would list
    // that table.
    let is_void =
        || record.table_changes.is_some() && conditional_creation(record.ddl(), session(record)).is_some();
    if record.changes().next().is_none() && !is_void() {
        apply_statement(record, catalog);
    }

    let parsed = parse_indexes(record, catalog, options);
    let visible: Vec<_> = record
        .changes()
        .filter(|change| change.may_have_invisible_key())
        .map(TableChange::id)
        .filter(|id| has_visible_key(record, id, catalog, options))
        .collect();

    for change in record.changes() {
        change.apply(catalog);
    }
    for id in visible {
        if let Some(Known::Table(stored)) = catalog.get(&id) {
            catalog.insert(TableDef {
                has_invisible_key: false,
                ..TableDef::clone(stored)
            });
        }
    }

    // Keep the stored key, even if parsing the statement now yields a different key.
    if let Some(parsed) = parsed
        && let Some(Known::Table(stored)) = catalog.get(&parsed.id)
        && stored.unique_indexes.is_empty()
        && stored.primary_key == parsed.primary_key
    {
        let table = TableDef {
            unique_indexes: parsed.unique_indexes,
            ..TableDef::clone(stored)
        };
        catalog.insert(table);
    }

    if let Some((database, charset)) = &record.towpath_charset {
        catalog.set_database_charset(database, charset);
    }
}
