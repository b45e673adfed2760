//! Finds the captured table for a table map, and checks that the two agree.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;

use towpath_cdc::TableId;
use towpath_cdc::modes::FailureMode;
use towpath_cdc::validation::listed;
use towpath_connect::{ConnectorError, Finding, FindingKind, Result, SchemaRef, Severity};
use towpath_mysql_ddl::{Catalog, Known, Session, mentioned_tables};
use towpath_mysql_history::Schemas;
use towpath_mysql_wire::column_type::{LONGLONG, TINY};
use towpath_mysql_wire::{Connection, Flavor, TableMap};

use super::lookups;
use crate::debezium::captured::Captured;
use crate::server::binlog::table_id;
use crate::settings::Settings;

/// The maximum number of table maps that are remembered. The server assigns a new id whenever it reopens a table.
const MAX_MAPS: usize = 1 << 15;
/// The maximum number of names of dropped or renamed tables that are remembered.
const MAX_REMOVED: usize = 1000;

#[derive(Clone)]
pub(super) enum Found {
    Captured(Arc<Captured>),
    Skipped,
    /// The table is captured, but its definition is missing.
    Unknown(TableId),
    /// `auto.backfill` applies to the table, and its rows differ from its definition in this way.
    Unfit(Arc<Captured>, String),
}

/// The tables that the stream has seen. Each is described when its first row arrives, so that a start with many tables
/// is quick.
pub(crate) struct Tables {
    settings: Arc<Settings>,
    source: SchemaRef,
    described: HashMap<TableId, Arc<Captured>>,
    by_map: HashMap<u64, (Arc<TableMap>, Found)>,
    /// Sequences, and the tables that `inconsistent.schema.handling.mode` skips, until a statement mentions them.
    abandoned: HashSet<TableId>,
    /// The tables whose rows `inconsistent.schema.handling.mode` has skipped since a statement last mentioned them.
    inconsistent: BTreeSet<TableId>,
    /// The unknown table that was found last, if its rows look like those of a sequence.
    possible_sequence: Option<TableId>,
    /// The captured names that had a definition until a statement dropped or renamed their table, the latest first.
    removed: VecDeque<TableId>,
}

impl Tables {
    pub(crate) fn new(settings: &Arc<Settings>, source: &SchemaRef) -> Self {
        Self {
            settings: Arc::clone(settings),
            source: source.clone(),
            described: HashMap::new(),
            by_map: HashMap::new(),
            abandoned: HashSet::new(),
            inconsistent: BTreeSet::new(),
            possible_sequence: None,
            removed: VecDeque::new(),
        }
    }

    /// Call this whenever the definitions have changed.
    pub(crate) fn refresh(&mut self, schemas: &Schemas) {
        self.by_map.clear();
        self.described.retain(|id, captured| {
            matches!(schemas.get(id), Some(Known::Table(table)) if Arc::ptr_eq(table, &captured.definition))
        });
    }

    pub(super) fn note_removed(
        &mut self,
        mentioned: Vec<TableId>,
        previous: Option<&Catalog>,
        schemas: &Schemas,
    ) {
        for id in mentioned {
            let was_defined = matches!(
                previous.and_then(|catalog| catalog.get(&id)),
                Some(Known::Table(_))
            );
            if was_defined && schemas.get(&id).is_none() && self.settings.captures(&id) {
                self.removed.push_front(id);
            }
        }
        self.removed.truncate(MAX_REMOVED);
    }

    /// Whether the stream followed a table with this name until it was dropped or renamed, as happens to gh-ost's
    /// helper tables.
    pub(crate) fn was_removed(&self, id: &TableId) -> bool {
        self.removed.contains(id)
    }

    /// Applies `inconsistent.schema.handling.mode` to a table whose definition could not be found.
    pub(crate) fn abandon(&mut self, id: TableId, error: ConnectorError) -> Result<()> {
        self.tolerate(&id, error)?;
        self.abandoned.insert(id);
        Ok(())
    }

    pub(crate) fn finding(&self) -> Option<Finding> {
        (!self.inconsistent.is_empty()).then(|| {
            let names: Vec<_> = self.inconsistent.iter().map(TableId::to_string).collect();
            let message = format!(
                "the changes of {} are skipped, because the schema history has no matching definition",
                listed(&names)
            );
            let fix =
                "set a new history topic to read the definitions from the server, and backfill the tables";
            Finding::new(FindingKind::Setting, Severity::Degraded, message, fix)
                .with_key("inconsistent.schema.handling.mode")
        })
    }

    /// Skips an unknown table if it is one of MariaDB's sequences, which are not captured. Returns whether it is.
    pub(crate) async fn skip_if_sequence(
        &mut self,
        id: &TableId,
        connection: &mut Connection,
    ) -> Result<bool> {
        if self.possible_sequence.as_ref() != Some(id) || connection.flavor() != Flavor::MariaDb {
            return Ok(false);
        }
        let objects = lookups::list_objects(connection, &id.namespace).await?;
        if !objects.iter().any(|(listed, _)| listed == id) {
            tracing::warn!(table = %id, "skipping rows that look like a sequence's, because the server no longer shows their table");
            self.abandoned.insert(id.clone());
        }
        let sequences = objects.into_iter().filter(|(_, is_sequence)| *is_sequence);
        self.abandoned.extend(sequences.map(|(id, _)| id));
        Ok(self.abandoned.contains(id))
    }

    /// Stops skipping the tables that a statement mentions. After the last statement that mentions a table, the
    /// server's current definition applies.
    pub(super) fn reconsider(&mut self, sql: &str, session: Session<'_>) {
        if self.abandoned.is_empty() && self.inconsistent.is_empty() {
            return;
        }
        let mentioned = mentioned_tables(sql, session);
        let is_mentioned = |id: &TableId| {
            mentioned
                .iter()
                .any(|other| other.name.eq_ignore_ascii_case(&id.name))
        };
        self.abandoned.retain(|id| !is_mentioned(id));
        self.inconsistent.retain(|id| !is_mentioned(id));
        self.by_map.clear();
    }

    fn tolerate(&mut self, id: &TableId, error: ConnectorError) -> Result<()> {
        match self.settings.on_unknown_table {
            FailureMode::Fail => return Err(error),
            FailureMode::Warn => tracing::warn!(%error, "skipping the changes of a table"),
            FailureMode::Skip => {}
        }
        self.inconsistent.insert(id.clone());
        Ok(())
    }

    pub(super) fn of_map(&mut self, map: &Arc<TableMap>, schemas: &Schemas) -> Result<Found> {
        if let Some((known, found)) = self.by_map.get(&map.id)
            && Arc::ptr_eq(known, map)
        {
            return Ok(found.clone());
        }

        let found = match self.of_id(table_id(map), schemas)? {
            Found::Unknown(id) => {
                self.possible_sequence =
                    (schemas.get(&id).is_none() && is_like_sequence(map)).then(|| id.clone());
                return Ok(Found::Unknown(id));
            }
            Found::Captured(table) => match table.difference(map) {
                None => Found::Captured(self.with_logged_charsets(table, map)?),
                Some(difference) if table.state_name.is_some() => return Ok(Found::Unfit(table, difference)),
                Some(difference) => {
                    self.tolerate(&table.table.id, mismatch(&table.table.id, &difference))?;
                    Found::Skipped
                }
            },
            other => other,
        };

        if self.by_map.len() >= MAX_MAPS {
            self.by_map.clear();
        }
        self.by_map.insert(map.id, (Arc::clone(map), found.clone()));
        Ok(found)
    }

    /// Returns the table with the binlog's character sets, which take precedence over the definition's because they
    /// describe the logged bytes.
    fn with_logged_charsets(&mut self, table: Arc<Captured>, map: &TableMap) -> Result<Arc<Captured>> {
        let Some(definition) = table.corrected_charsets(map) else {
            return Ok(table);
        };
        let id = definition.id.clone();
        tracing::warn!(table = %id, "the schema history has other character sets than the binlog; using the binlog's");
        let corrected = Arc::new(Captured::new(Arc::new(definition), &self.settings, &self.source)?);
        self.described.insert(id, Arc::clone(&corrected));
        Ok(corrected)
    }

    pub(super) fn of_id(&mut self, id: TableId, schemas: &Schemas) -> Result<Found> {
        if let Some(captured) = self.described.get(&id) {
            return Ok(Found::Captured(Arc::clone(captured)));
        }
        Ok(match schemas.get(&id) {
            _ if !self.settings.captures(&id) => Found::Skipped,
            Some(Known::Table(definition)) => {
                let captured = Arc::new(Captured::new(
                    Arc::clone(definition),
                    &self.settings,
                    &self.source,
                )?);
                self.described.insert(id, Arc::clone(&captured));
                Found::Captured(captured)
            }
            _ if self.abandoned.contains(&id) => Found::Skipped,
            _ => Found::Unknown(id),
        })
    }
}

/// Whether the map has the column types with which MariaDB logs the state of a sequence.
fn is_like_sequence(map: &TableMap) -> bool {
    let kinds = map.columns.iter().map(|column| (column.kind, column.is_nullable));
    kinds.eq([LONGLONG; 6]
        .into_iter()
        .chain([TINY, LONGLONG])
        .map(|kind| (kind, false)))
}

fn mismatch(id: &TableId, difference: &str) -> ConnectorError {
    ConnectorError::external(format!(
        "the rows of the table {id} do not fit its definition in the schema history: {difference}. If the table was \
         altered with `sql_log_bin=0` and has not changed since, set a new `schema.history.internal.kafka.topic`, and \
         the definitions are read from the server; otherwise take a new snapshot"
    ))
}
