//! Reads the rows of a table by their record keys, for verifications and repairs.

use bytes::Bytes;
use towpath_cdc::auto_backfill::Extent;
use towpath_cdc::requests::{Chunk, Collection};
use towpath_cdc::verify::{
    FIRST_SCAN_ROWS, KeyedTable, Literal, MAX_SCAN_ROWS, Wanted, check_keys, incomparable, rejected_key,
    unique_index,
};
use towpath_cdc::{Column, Table, TableId};
use towpath_connect::sql::mysql::quote_identifier;
use towpath_connect::verify::RowKey;
use towpath_connect::{ConnectorError, Result, SchemaRef, Value};
use towpath_mysql_ddl::Options;
use towpath_mysql_wire::{Connection, TextRow};

use super::{ReadError, Reader, begin, query_chunk};
use crate::debezium::captured::Captured;
use crate::debezium::live_table::{Declared, LiveTable, describe};
use crate::debezium::range_key::{RangeKey, from_text, select_all_sql, to_text};
use crate::server::codes::{LOCK_WAIT_TIMEOUT, is_table_missing};
use crate::server::database::Database;
use crate::server::sql::lock_definition;
use crate::settings::Settings;

/// The error codes for a literal that is not a valid value of its column, or that the column's character set cannot
/// represent. Most of these errors quote the literal.
const INVALID_LITERALS: [u16; 11] = [1064, 1267, 1270, 1271, 1292, 1300, 1366, 1411, 1525, 3854, 3988];

/// Describes a table, unless another session has locked it.
pub(crate) async fn describe_unlocked(
    connection: &mut Connection,
    options: &Options,
    id: &TableId,
) -> Result<Option<LiveTable>> {
    match connection.query(&lock_definition(id)).await {
        Err(error) if error.code() == Some(LOCK_WAIT_TIMEOUT) => return Ok(None),
        Err(error) if error.is_transient() => return Err(error.into()),
        Err(error) if !is_table_missing(&error) => {
            return Err(ConnectorError::external(format!(
                "the table {id} cannot be read: {error}"
            )));
        }
        _ => {}
    }

    match describe(connection, options, std::slice::from_ref(id))
        .await?
        .pop()
    {
        None => Err(ConnectorError::external(format!(
            "the table {id} no longer exists"
        ))),
        live => Ok(live),
    }
}

impl KeyedTable<TextRow> for Reader {
    fn table(&self) -> &Table {
        &self.captured.table
    }

    fn cell(&self, row: &TextRow, column: usize) -> Option<String> {
        row.cells().nth(column)?.map(to_text)
    }

    fn value(&self, column: usize, text: Option<&str>) -> Option<Value> {
        let cell = match text {
            Some(text) => Some(Bytes::from(from_text(text)?)),
            None => None,
        };
        let buffer = cell.clone().unwrap_or_default();
        self.captured.converters[column]
            .from_text(cell.as_deref(), &buffer)
            .ok()
    }

    fn zero(&self, column: usize) -> Value {
        self.captured.converters[column].zero()
    }

    fn spell(&self, column: usize, literal: Literal) -> String {
        let is_unsigned = self.captured.converters[column].is_unsigned() == Some(true);
        match literal {
            Literal::Text(text) => match text.parse::<i64>() {
                // Events show the upper half of `BIGINT UNSIGNED` as negative numbers.
                Ok(number) if is_unsigned => number.cast_unsigned().to_string(),
                _ => to_text(text.as_bytes()),
            },
            Literal::Bytes(bytes) => to_text(&bytes),
            Literal::Boolean(flag) => u8::from(flag).to_string(),
        }
    }
}

impl Reader {
    /// Fails unless the record key identifies a row. The reader scans large chunks, in the order of a unique index.
    pub(crate) fn for_keys(
        live: LiveTable,
        declared: &Declared,
        settings: &Settings,
        source: &SchemaRef,
    ) -> Result<Self> {
        let captured = Captured::new(declared.definition(&live.definition), settings, source)?;
        let table = &captured.table;
        let request = Collection::automatic(&table.id.to_string(), Extent::Table);
        let key = request.key_of(table, &settings.common.filters);
        let key = key.map_err(|unreadable| unreadable.error)?;

        let is_nullable = |column: &Column| live.columns.get(&column.name).is_none_or(|one| one.is_nullable);
        let index = unique_index(table, &captured.layout, &live.unique_indexes, &is_nullable)?;
        let is_searchable = key
            .iter()
            .all(|&column| captured.converters[column].can_be_range_key());
        let Some(range) = RangeKey::new(index, &captured, &live).filter(|_| is_searchable) else {
            let reason = "a column of its key has a type that cannot be searched exactly, such as `FLOAT`, `SET` or \
                          `TEXT`; name other unique columns in `message.key.columns`";
            return Err(incomparable(&table.id, reason));
        };

        Ok(Self {
            size: FIRST_SCAN_ROWS,
            ..Self::with_key(live, captured, range, &request, MAX_SCAN_ROWS)
        })
    }

    pub(crate) async fn fetch(
        &self,
        database: &mut Database,
        options: &Options,
        wanted: Wanted<'_>,
    ) -> Result<Chunk<Vec<TextRow>>> {
        let select = select_all_sql(&self.captured, None);
        let sql = match wanted {
            Wanted::AnyRow => format!("{select} LIMIT 1"),
            Wanted::Keys(keys) => format!("{select} WHERE {}", self.key_condition(keys)?),
        };
        begin(&mut database.connection).await?;
        let outcome = self.try_fetch(database, options, &sql).await;
        self.end_transaction(database, outcome).await
    }

    async fn try_fetch(
        &self,
        database: &mut Database,
        options: &Options,
        sql: &str,
    ) -> Result<Chunk<Vec<TextRow>>, ReadError> {
        if !self.lock_if_unchanged(&mut database.connection, options).await? {
            return Ok(Chunk::Altered);
        }
        match query_chunk(database, sql).await {
            Ok(received) if received.is_cut => Ok(Chunk::TooLarge),
            Ok(received) => Ok(Chunk::Rows(received.rows)),
            Err(ReadError::Statement(error)) => {
                match error.code().filter(|code| INVALID_LITERALS.contains(code)) {
                    Some(code) => Err(rejected_key(&self.captured.table.id, &code.to_string()).into()),
                    None => Err(error.into()),
                }
            }
            Err(error) => Err(error),
        }
    }

    /// Builds the condition that selects `keys`. The comparisons are spelled out, so that every server uses the index.
    /// A key that has no SQL literal, such as an unknown `ENUM` label, matches no row.
    fn key_condition(&self, keys: &[RowKey]) -> Result<String> {
        let captured = &self.captured;
        check_keys(&captured.layout, keys)?;
        let equality = |(&index, text): (&usize, &String)| {
            let name = quote_identifier(&captured.table.columns[index].name);
            captured.converters[index].key_condition(&name, "=", &from_text(text)?)
        };
        let mut conditions = vec!["FALSE".to_owned()];
        for key in keys {
            let parts: Option<Vec<String>> = captured
                .layout
                .key_columns()
                .iter()
                .zip(key)
                .map(equality)
                .collect();
            conditions.extend(parts.map(|parts| format!("({})", parts.join(" AND "))));
        }
        Ok(conditions.join(" OR "))
    }
}
