//! A captured table: converts the cells of its rows to record values.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use towpath_cdc::modes::FailureMode;
use towpath_cdc::{Layout, Row, Table, TableId, intern};
use towpath_connect::{ConnectorError, Result, SchemaRef, Value};
use towpath_mysql_ddl::{Catalog, Known, TableDef};
use towpath_mysql_types::{Converter, Described, ValueError, describe, describe_mariadb};
use towpath_mysql_wire::column_type::{BLOB, BLOB_COMPRESSED, GEOMETRY, JSON, LONGLONG, TIMESTAMP2};
use towpath_mysql_wire::{Cell, Image, LoggedColumn, TableMap};

use crate::keys::Class;
use crate::server::reselect::Current;
use crate::server::sql::quoted;
use crate::settings::Settings;

/// Whether `binlog_row_image=NOBLOB` omits the column. `BLOB` includes `TEXT`.
pub(crate) fn is_large(logged: LoggedColumn) -> bool {
    [BLOB, BLOB_COMPRESSED, GEOMETRY, JSON].contains(&logged.kind)
}

pub(crate) fn versioning_problem(id: &TableId) -> String {
    format!(
        "it has system versioning, which is not supported; exclude the table, or, if nothing needs its history, run \
         `ALTER TABLE {} DROP SYSTEM VERSIONING;`",
        quoted(id)
    )
}

/// Returns the advice to add a key column. The suggested column is invisible, so the application's `SELECT *` and
/// `INSERT` without a column list keep working.
pub(crate) fn add_key_advice(id: &TableId) -> String {
    format!(
        "to add a primary key that applications do not see, run `ALTER TABLE {} ADD towpath_row_id BIGINT NOT NULL \
         AUTO_INCREMENT INVISIBLE PRIMARY KEY;`",
        quoted(id)
    )
}

pub(crate) struct Captured {
    pub(crate) definition: Arc<TableDef>,
    pub(crate) table: Table,
    pub(crate) layout: Layout,
    /// The values of `source.db` and `source.table`.
    pub(crate) names: [ByteString; 2],
    /// Whether its inserted rows are signals.
    pub(crate) has_signals: bool,
    /// Its [`Settings::state_name`], if `auto.backfill` applies to it.
    pub(crate) state_name: Option<String>,
    pub(crate) converters: Vec<Converter>,
    /// The nullable columns of a key that an older schema history has taken from a unique index.
    nullable_key: Vec<usize>,
    is_mariadb: bool,
    on_failure: FailureMode,
}

impl Captured {
    pub(crate) fn new(definition: Arc<TableDef>, settings: &Settings, source: &SchemaRef) -> Result<Self> {
        let Described {
            mut table,
            converters,
        } = match settings.class {
            Class::MySql => describe(&definition, &settings.types)?,
            Class::MariaDb => describe_mariadb(&definition, &settings.types)?,
        };
        table.id = settings.server_name(&definition.id).into_owned();

        let common = &settings.common;
        let has_own_key =
            (table.columns.iter()).any(|column| common.filters.has_key_column(&table.id, &column.name));
        let mut nullable_key = table.key.clone();
        nullable_key.retain(|&index| !has_own_key && definition.columns[index].is_optional);

        Ok(Self {
            definition,
            nullable_key,
            layout: Layout::new(&table, common, source)?,
            names: [intern(&table.id.namespace), intern(&table.id.name)],
            has_signals: common.signals.listens_to(&table.id),
            state_name: settings
                .backfills_automatically(&table.id)
                .then(|| settings.state_name(&table.id)),
            converters,
            table,
            is_mariadb: settings.class == Class::MariaDb,
            on_failure: common.modes.on_conversion_failure,
        })
    }

    /// Why a sink could not identify the rows, or a backfill could not read them, with the fix.
    pub(crate) fn key_problem(&self, settings: &Settings) -> Option<String> {
        let key = settings.common.filters.key_of(&self.table);
        let problem = match key.first() {
            None => format!("it has no key; {}", add_key_advice(&self.table.id)),
            Some(&first) if self.converters[first].can_be_range_key() => return None,
            Some(&first) => format!(
                "it cannot be read in ranges of its first key column `{}`, which has the type {}; give it a \
                 primary key that starts with an integer, a `VARCHAR` or a time",
                self.table.columns[first].name, self.table.columns[first].type_name
            ),
        };
        Some(format!(
            "{problem}, or name the `NOT NULL` columns of a unique index in `message.key.columns`, or exclude the table"
        ))
    }

    /// Whether a table map has the hidden columns of MariaDB's system versioning.
    pub(crate) fn is_versioned(&self, map: &TableMap) -> bool {
        let extra = map.columns.get(self.converters.len()..).unwrap_or_default();
        self.is_mariadb
            && matches!(extra, [start, end, ..] if start.kind == TIMESTAMP2 && *start == *end && start.metadata == 6)
    }

    /// Describes the first difference between a table map and the definition.
    pub(crate) fn difference(&self, map: &TableMap) -> Option<String> {
        let names = map.names.as_deref().unwrap_or_default();
        let known = self.converters.len();
        let extra = map.columns.get(known..).unwrap_or_default();
        if self.is_versioned(map) {
            return Some("the binlog has the hidden columns of system versioning, which is not supported; exclude the table".to_owned());
        }

        // Tolerate the hidden hash column that MariaDB logs for each unique index on a long value. By default MariaDB
        // logs no column names, so the name may be missing.
        let is_hash = |(index, column): &(usize, &LoggedColumn)| {
            let is_named = names
                .get(known + index)
                .is_none_or(|name| name.starts_with("DB_ROW_HASH_"));
            self.is_mariadb && column.kind == LONGLONG && is_named
        };
        let logged = map.columns.len() - extra.iter().enumerate().filter(is_hash).count();
        if logged != known {
            return Some(format!(
                "the binlog has {logged} columns, and the definition {known}"
            ));
        }

        self.table.columns.iter().enumerate().find_map(|(index, column)| {
            let name = &column.name;
            let kind = &column.type_name;
            let signs = self.converters[index]
                .is_unsigned()
                .zip(map.attributes[index].is_unsigned);
            let has_same_sign = signs.is_none_or(|(defined, logged)| defined == logged);
            match names.get(index) {
                Some(logged) if logged.to_lowercase() != name.to_lowercase() => Some(format!(
                    "the binlog has the column `{logged}` in place of `{name}`"
                )),
                _ if has_same_sign && self.converters[index].fits(map.columns[index]) => None,
                _ => Some(format!(
                    "the binlog has another type than {kind} for the column `{name}`"
                )),
            }
        })
    }

    /// Returns the definition with the table map's character sets, if any of them differs. A logged `binary` is ignored,
    /// because it does not say how text is encoded.
    pub(crate) fn corrected_charsets(&self, map: &TableMap) -> Option<TableDef> {
        let family = |name: &str| name.to_ascii_lowercase().replace("mb3", "").replace("mb4", "");
        let mut corrected: Option<TableDef> = None;
        for (index, (column, logged)) in self.definition.columns.iter().zip(&map.attributes).enumerate() {
            let defined = column.charset.as_deref().or(self.definition.charset.as_deref());
            if let Some(logged) = logged.charset.filter(|_| self.table.columns[index].is_character)
                && logged != "binary"
                && family(logged) != family(defined.unwrap_or("utf8"))
            {
                let table = corrected.get_or_insert_with(|| TableDef::clone(&self.definition));
                table.columns[index].charset = Some(logged.to_owned());
            }
        }
        corrected
    }

    /// Converts a row image. For the new row of an update, `old` supplies what the image leaves out. `current` has
    /// the generated columns that both lack.
    pub(crate) fn row(
        &self,
        logged: &[LoggedColumn],
        image: &Image,
        old: Option<&Image>,
        current: Current<'_>,
    ) -> Result<Row> {
        let is_null = |index: &&usize| matches!(image.cells().nth(**index), Some(Cell::Null));
        if let Some(&index) = self.nullable_key.iter().find(is_null) {
            return Err(self.null_in_key(index));
        }
        let mut values = Vec::with_capacity(self.converters.len());
        let columns = self.converters.iter().zip(self.layout.used_columns()).zip(logged);
        for (((converter, &is_used), &logged), cell) in columns.zip(image.cells()) {
            let index = values.len();
            values.push(match cell {
                _ if !is_used => Value::Null,
                Cell::Absent if current.covers(index) => self.reselected(index, current)?,
                Cell::Absent | Cell::JsonDiff(_) => self.complete(index, logged, cell, image, old)?,
                _ => match converter.from_log(logged, cell, image.buffer()) {
                    Ok(value) => value,
                    Err(error) => self.replace(index, &error)?,
                },
            });
        }
        self.layout.row(values)
    }

    /// Converts the cells of a query's row, one for each column. `buffer` owns them.
    pub(crate) fn row_from_text<'a>(
        &self,
        cells: impl Iterator<Item = Option<&'a [u8]>>,
        buffer: &Bytes,
    ) -> Result<Row> {
        let mut values = Vec::with_capacity(self.converters.len());
        for ((converter, &is_used), cell) in self.converters.iter().zip(self.layout.used_columns()).zip(cells)
        {
            let converted = if is_used {
                converter.from_text(cell, buffer)
            } else {
                Ok(Value::Null)
            };
            values.push(match converted {
                Ok(value) => value,
                Err(error) => self.replace(values.len(), &error)?,
            });
        }
        self.layout.row(values)
    }

    #[cold]
    fn reselected(&self, index: usize, current: Current<'_>) -> Result<Value> {
        let converted = self.converters[index].from_text(current.cell(index), &current.buffer());
        converted.or_else(|error| self.replace(index, &error))
    }

    /// Converts a cell that does not hold its whole value.
    #[cold]
    fn complete(
        &self,
        index: usize,
        logged: LoggedColumn,
        cell: Cell<'_>,
        image: &Image,
        old: Option<&Image>,
    ) -> Result<Value> {
        let converter = &self.converters[index];
        let old = old.and_then(|old| Some((old.cells().nth(index)?, old.buffer())));
        let converted = match (cell, old) {
            (Cell::JsonDiff(diff), Some((Cell::Value(old), _))) => converter.from_json_diff(old, diff),
            (Cell::Absent, Some((kept @ (Cell::Null | Cell::Value(_)), buffer))) => {
                converter.from_log(logged, kept, buffer)
            }
            (Cell::Absent, _) if is_large(logged) && !self.layout.is_key_column(index) => {
                converter.from_log(logged, cell, image.buffer())
            }
            _ => {
                return Err(ConnectorError::data(format!(
                    "the binlog lacks the value of the column {}.{}; set `binlog_row_image=FULL` for every session, \
                     skip the incomplete rows with `event.processing.failure.handling.mode=warn`, and backfill the table",
                    self.table.id, self.table.columns[index].name
                )));
            }
        };
        converted.or_else(|error| self.replace(index, &error))
    }

    #[cold]
    fn null_in_key(&self, index: usize) -> ConnectorError {
        ConnectorError::data(format!(
            "a row has NULL in the column {}.{}, which the schema history has as its key, so different rows would share a \
             key; name unique columns in `message.key.columns`, or set a new `schema.history.internal.kafka.topic` to read \
             the definitions from the server",
            self.table.id, self.table.columns[index].name
        ))
    }

    /// Applies `event.converting.failure.handling.mode` to a value that could not be converted.
    #[cold]
    fn replace(&self, index: usize, error: &ValueError) -> Result<Value> {
        // Always fail on a value that is not a boolean. Replacing a true value with a null or a default would be worse
        // than the `true` that Debezium sends.
        let mode = if *error == ValueError::NotBoolean {
            FailureMode::Fail
        } else {
            self.on_failure
        };
        mode.replace_value(&self.table, &self.layout, index, error)
    }
}

pub(crate) fn definition<'a>(catalog: &'a Catalog, id: &TableId) -> Option<&'a Arc<TableDef>> {
    match catalog.get(id)? {
        Known::Table(table) => Some(table),
        Known::Unknown(_) => None,
    }
}

pub(crate) fn has_column(table: &TableDef, name: &str) -> bool {
    table.columns.iter().any(|column| column.name == name)
}
