//! Reads the rows of a table by their record keys, for verifications and repairs.

use bytes::Bytes;
use tokio::time::Instant;
use towpath_cdc::auto_backfill::Extent;
use towpath_cdc::modes::hex;
use towpath_cdc::requests::{Chunk, Collection};
use towpath_cdc::verify::{
    FIRST_SCAN_ROWS, KeyedTable, Literal, MAX_SCAN_ROWS, Wanted, check_keys, incomparable, rejected_key,
    unique_index,
};
use towpath_cdc::{Column, Table};
use towpath_connect::sql::postgres::quote_identifier;
use towpath_connect::verify::RowKey;
use towpath_connect::{Result, SchemaRef, Value};
use towpath_postgres_types::ListedTable;
use towpath_postgres_wire::{Cell, Tuple, quote_literal};

use super::Reader;
use crate::server::database::{Database, joined, parsed};
use crate::server::visibility::Horizon;

/// The class of the SQLSTATEs for invalid values. Their messages quote the value.
const DATA_EXCEPTION: &str = "22";
/// Makes the planner read in index order. Without statistics, it assumes that a key range has 0.5 % of the rows, which
/// is less than a large chunk. It would then read and sort the rest of the table for every chunk.
const FORCE_INDEX_ORDER: &str = "SET LOCAL enable_sort = off; ";

impl KeyedTable<Tuple> for Reader {
    fn table(&self) -> &Table {
        &self.captured.table
    }

    fn cell(&self, row: &Tuple, column: usize) -> Option<String> {
        row.text(column).map(str::to_owned)
    }

    fn value(&self, column: usize, text: Option<&str>) -> Option<Value> {
        let cell = match text {
            Some(text) if text.contains('\0') => return None,
            Some(text) => Cell::Text(text.as_bytes()),
            None => Cell::Null,
        };
        self.captured.converters[column].convert(cell, &Bytes::new()).ok()
    }

    fn zero(&self, column: usize) -> Value {
        self.captured.converters[column].zero()
    }

    fn spell(&self, _column: usize, literal: Literal) -> String {
        match literal {
            Literal::Text(text) => text,
            Literal::Bytes(bytes) => format!("\\x{}", hex(&bytes)),
            Literal::Boolean(flag) => String::from(if flag { "t" } else { "f" }),
        }
    }
}

impl Reader {
    /// Opens a reader that scans large chunks, in the order of a unique index. Fails unless the record key identifies a
    /// row.
    pub(crate) async fn for_keys(
        database: &mut Database,
        listed: ListedTable,
        row_filter: Option<String>,
        source: &SchemaRef,
    ) -> Result<Self> {
        let oid = listed.oid;
        let id = &listed.id;
        let children = format!("SELECT FROM pg_catalog.pg_inherits WHERE inhparent = {oid} LIMIT 1");
        let reads_children = !listed.is_partitioned && database.settings.common.auto_backfill.is_none();
        if reads_children && !database.connection.query(&children).await?.is_empty() {
            let reason = "its snapshot has the rows of inheriting tables, whose changes go to other topics; set \
                          `auto.backfill=true`, or name the other tables";
            return Err(incomparable(id, reason));
        }

        let request = Collection::automatic(&id.to_string(), Extent::Table);
        let reader = Self::describe(database, listed, row_filter, &request, source).await;
        let reader = reader.map_err(|unreadable| unreadable.error)?;

        let indexes = unique_indexes(database, oid).await?;
        // Ask the catalog for the `NOT NULL` columns, because with `lossy.type.handling.mode=string` their schemas can
        // be optional.
        let sql =
            format!("SELECT attname FROM pg_catalog.pg_attribute WHERE attrelid = {oid} AND attnotnull");
        let required = database.connection.query(&sql).await?;
        let is_nullable = |column: &Column| {
            column.schema.as_ref().is_none_or(|schema| schema.is_optional())
                && required
                    .iter()
                    .all(|row| row.text(0) != Some(column.name.as_str()))
        };
        let key = unique_index(
            &reader.captured.table,
            &reader.captured.layout,
            &indexes,
            &is_nullable,
        )?;

        Ok(Self {
            key,
            java_types: None,
            size: FIRST_SCAN_ROWS,
            max_size: MAX_SCAN_ROWS,
            preamble: FORCE_INDEX_ORDER,
            ..reader
        })
    }

    /// Reads the wanted rows, and also returns the transactions that the query saw.
    pub(crate) async fn fetch(
        &self,
        database: &mut Database,
        wanted: Wanted<'_>,
    ) -> Result<Chunk<(Vec<Tuple>, Horizon)>> {
        let sql = match wanted {
            Wanted::AnyRow => format!("{} LIMIT 1", self.select_all_sql()),
            Wanted::Keys(keys) => format!("{} AND {}", self.select_all_sql(), self.key_condition(keys)?),
        };

        let began = Instant::now();
        let error = match self.query_rows(database, &sql).await {
            Ok(found) => {
                return Ok(match found? {
                    Some((received, _)) if received.is_cut => Chunk::TooLarge,
                    Some((received, horizon)) => Chunk::Rows((received.rows, horizon)),
                    None => Chunk::Altered,
                });
            }
            Err(error) => error,
        };

        if let Some(code) = error.code().filter(|code| code.starts_with(DATA_EXCEPTION)) {
            return Err(rejected_key(&self.captured.table.id, code));
        }
        self.classify(database, error, began).await
    }

    /// Builds the condition that selects these keys. The literals have no type, so the server reads them as values of
    /// the columns, and can use the index.
    fn key_condition(&self, keys: &[RowKey]) -> Result<String> {
        let table = &self.captured.table;
        let layout = &self.captured.layout;
        check_keys(layout, keys)?;
        if keys.is_empty() {
            return Ok("false".to_owned());
        }
        let names = layout
            .key_columns()
            .iter()
            .map(|&index| quote_identifier(&table.columns[index].name));
        let row = |key: &RowKey| format!("({})", joined(key.iter().map(|text| quote_literal(text))));
        Ok(format!(
            "({}) IN ({})",
            joined(names),
            joined(keys.iter().map(row))
        ))
    }
}

/// The columns of each index that makes whole rows unique, starting with the primary key.
async fn unique_indexes(database: &mut Database, table: u32) -> Result<Vec<Vec<String>>> {
    let sql = format!(
        "SELECT i.indexrelid, a.attname FROM pg_catalog.pg_index i \
         CROSS JOIN LATERAL pg_catalog.unnest(i.indkey::int2[]) WITH ORDINALITY k (number, place) \
         JOIN pg_catalog.pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.number \
         WHERE i.indrelid = {table} AND i.indisunique AND i.indisvalid AND i.indpred IS NULL AND i.indexprs IS NULL \
         AND k.place <= i.indnkeyatts ORDER BY i.indisprimary DESC, i.indexrelid, k.place"
    );
    let rows = database.connection.query(&sql).await?;
    let names = |parts: &[Tuple]| {
        parts
            .iter()
            .filter_map(|row| parsed::<String>(row, 1))
            .collect::<Vec<_>>()
    };
    Ok(rows.chunk_by(|a, b| a.text(0) == b.text(0)).map(names).collect())
}
