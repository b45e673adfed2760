//! Decides which tables a snapshot reads, in which order and with which statements.

use std::collections::HashMap;

use towpath_cdc::snapshot::{Progress, Range, TablePlan, select_tables};
use towpath_cdc::{Row, TableId};
use towpath_connect::sql::postgres::quote_identifier;
use towpath_connect::{ConnectorError, Result, SchemaRef};
use towpath_postgres_types::ListedTable;
use towpath_postgres_wire::{Cell, Tuple, quote_literal};

use crate::debezium::captured::Captured;
use crate::debezium::row_filters::row_filters;
use crate::server::database::{Database, LIMIT_UNREAD, joined, parsed, quoted, rows_of};

/// The smallest table that is split among several connections.
const MIN_SPLIT_BYTES: i64 = 1 << 20;
/// The amount of a table that is sampled for each of its ranges.
const SAMPLE_BYTES: i64 = 128 << 10;

/// The primary keys by which a table can be read in ranges: those whose comparison operators are certain to agree with
/// `ORDER BY`. Rows of inheriting tables can repeat a key, so their parents are excluded.
const RANGE_KEYS: &str = "SELECT i.indrelid, a.attname, pg_catalog.format('%s:%s', a.atttypid, a.attcollation), \
     t.typtype = 'e' OR COALESCE(b.typnamespace, t.typnamespace) = 'pg_catalog'::regnamespace \
     FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class c ON c.oid = i.indrelid \
     CROSS JOIN LATERAL pg_catalog.unnest(i.indkey::int2[]) WITH ORDINALITY k (number, place) \
     JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid AND a.attnum = k.number \
     JOIN pg_catalog.pg_type t ON t.oid = a.atttypid LEFT JOIN pg_catalog.pg_type b ON b.oid = t.typbasetype \
     WHERE i.indisprimary AND i.indisvalid AND k.place <= i.indnkeyatts AND (c.relkind = 'p' OR NOT c.relhassubclass) \
     AND c.relnamespace <> 'pg_catalog'::regnamespace ORDER BY i.indrelid, k.place";

/// How one table is read.
pub(super) struct TableRead {
    oid: u32,
    /// The `FROM` clause.
    rows: String,
    pub(super) captured: Captured,
    /// `None` if the table is read as a whole.
    pub(super) key: Option<RangeKey>,
    /// The statement of `snapshot.select.statement.overrides`, whose columns are matched by name.
    custom_statement: Option<String>,
    /// False if the role has no privilege on the table, which a custom statement that reads a view does not need.
    is_readable: bool,
    /// For a custom statement, the index in its result of each of the table's columns.
    cells: Option<Vec<Option<usize>>>,
    row_filter: Option<String>,
}

#[derive(Default)]
pub(super) struct RangeKey {
    /// The names and types of the columns.
    signature: String,
    names: Vec<String>,
    /// The columns' indexes in a row.
    indexes: Vec<usize>,
}

impl RangeKey {
    pub(super) fn of(&self, row: &Tuple) -> Option<Vec<String>> {
        self.indexes
            .iter()
            .map(|&index| row.text(index).map(str::to_owned))
            .collect()
    }

    fn columns(&self) -> String {
        joined(self.names.iter().map(|name| quote_identifier(name)))
    }
}

impl TableRead {
    pub(super) fn has_custom_statement(&self) -> bool {
        self.custom_statement.is_some()
    }

    /// Notes the names in the statement's result.
    #[inline]
    pub(super) fn match_columns(&mut self, names: &[String]) {
        if self.cells.is_none() && self.custom_statement.is_some() {
            self.cells = Some(self.captured.table.positions_in(names));
        }
    }

    #[inline]
    pub(super) fn convert(&self, row: &Tuple) -> Result<Row> {
        let Some(indexes) = &self.cells else {
            return self.captured.row(row);
        };
        let cells: Vec<_> = row.cells().collect();
        let cell = |index: &Option<usize>| {
            index
                .and_then(|index| cells.get(index).copied())
                .unwrap_or(Cell::Null)
        };
        self.captured
            .row_of(&mut indexes.iter().map(|index| (cell(index), row.buffer())))
    }

    /// Locks the table, and returns a row if the snapshot would miss rows of it: `ALTER TABLE` or `TRUNCATE` has replaced
    /// its storage since the snapshot began, a partition has been attached, or another table has taken its name. Queries
    /// see the catalog of the snapshot, while the catalog functions see the current one.
    pub(super) fn rewrite_check(&self) -> String {
        let oid = self.oid;
        let table = quoted(&self.captured.table.id);
        let storage = format!(
            "WITH RECURSIVE known (member) AS (SELECT {oid}::oid UNION \
               SELECT inhrelid FROM pg_catalog.pg_inherits JOIN known ON inhparent = member) \
             SELECT oid FROM pg_catalog.pg_class WHERE oid = ANY (ARRAY(TABLE known)) AND relfilenode <> 0 \
               AND relfilenode <> pg_catalog.pg_relation_filenode(oid) \
             UNION ALL SELECT relid::oid FROM pg_catalog.pg_partition_tree({oid}::oid) WHERE relid::oid NOT IN (TABLE known)"
        );
        if !self.is_readable {
            return storage;
        }
        format!(
            "SELECT FROM {table} LIMIT 0; {storage}; SELECT 1 WHERE {}::regclass::oid <> {oid}::oid",
            quote_literal(&table)
        )
    }

    pub(super) fn statement(&self, range: &Range) -> String {
        if let Some(statement) = &self.custom_statement {
            return format!("SET LOCAL enable_sort = on; {statement}");
        }

        let table = &self.captured.table;
        let is_key = |index| self.key.as_ref().is_some_and(|key| key.indexes.contains(&index));
        let used = self.captured.layout.used_columns();
        // Select `NULL` for an excluded column, because the role may have no right to read it.
        let columns = table.columns.iter().enumerate().map(|(index, column)| {
            if used[index] || is_key(index) {
                quote_identifier(&column.name)
            } else {
                "NULL".to_owned()
            }
        });

        let mut conditions: Vec<_> = self
            .row_filter
            .iter()
            .map(|filter| format!("({filter})"))
            .collect();
        let mut order = String::new();
        if let Some(key) = &self.key {
            for (bound, operator) in [(&range.after, ">"), (&range.through, "<=")] {
                let Some(values) = bound else { continue };
                let values = joined(values.iter().map(|value| quote_literal(value)));
                conditions.push(format!("({}) {operator} ({values})", key.columns()));
            }
            order = format!(" ORDER BY {}", key.columns());
        }
        let filter = if conditions.is_empty() {
            "true".to_owned()
        } else {
            conditions.join(" AND ")
        };

        // Reading the index avoids a sort of the whole table before the first row.
        format!(
            "SET LOCAL enable_sort = off; SELECT {} FROM {} WHERE {filter}{order}",
            joined(columns),
            self.rows
        )
    }
}

/// The captured tables that the initial snapshot still has to read, in order.
pub(crate) async fn initial_tables(database: &mut Database, progress: &Progress) -> Result<Vec<ListedTable>> {
    let mut tables = database.captured_tables().await?;
    tables.retain(|table| !progress.is_done(table.oid.into()));
    select_tables(&mut tables, &database.settings.common, |table| {
        (&table.id, table.estimated_rows)
    });
    Ok(tables)
}

pub(super) async fn plan(
    database: &mut Database,
    tables: &[ListedTable],
    progress: &Progress,
    source: &SchemaRef,
) -> Result<Vec<(TablePlan, TableRead)>> {
    let settings = database.settings.clone();
    let snapshot = &settings.common.snapshot;
    let described = database
        .catalog
        .describe_tables(&mut database.connection, tables)
        .await?;
    let mut described: HashMap<TableId, _> = described
        .into_iter()
        .map(|one| (one.table.id.clone(), one))
        .collect();

    let mut keys = if snapshot.uses_key_ranges {
        range_keys(database).await?
    } else {
        HashMap::new()
    };
    let mut row_filters = row_filters(database).await?;

    let mut reads = Vec::new();
    for listed in tables {
        let Some(described) = described.remove(&listed.id) else {
            continue;
        };
        let captured = Captured::new(described, &settings, source)?;
        let custom_statement = snapshot.overrides.get(&listed.id.to_string()).cloned();

        let key = keys
            .remove(&listed.oid)
            .flatten()
            .filter(|_| custom_statement.is_none() && !captured.layout.has_private_key())
            .and_then(|mut key| {
                let index = |name: &String| {
                    captured
                        .table
                        .columns
                        .iter()
                        .position(|column| column.name == *name)
                };
                key.indexes = key.names.iter().map(index).collect::<Option<_>>()?;
                Some(key)
            });

        let signature = key.as_ref().map(|key| key.signature.clone());
        let left = signature
            .as_ref()
            .and_then(|key| progress.ranges_left(listed.oid.into(), key));
        let ranges = match (left, &key) {
            (Some(left), _) => left.to_vec(),
            (None, Some(key)) if snapshot.connections > 1 && listed.bytes >= MIN_SPLIT_BYTES => {
                split(database, listed, key).await?
            }
            _ => vec![Range::default()],
        };

        let plan = TablePlan {
            id: listed.oid.into(),
            name: captured.layout.name.clone(),
            key: signature,
            ranges,
        };
        let read = TableRead {
            oid: listed.oid,
            rows: rows_of(listed, &settings),
            is_readable: custom_statement.is_none() || is_readable(database, listed.oid).await?,
            row_filter: row_filters.remove(&listed.oid),
            captured,
            key,
            custom_statement,
            cells: None,
        };
        reads.push((plan, read));
    }
    Ok(reads)
}

/// The keys by table OID. The value is `None` if a column's type is not suitable.
async fn range_keys(database: &mut Database) -> Result<HashMap<u32, Option<RangeKey>>> {
    let mut keys = HashMap::new();
    for row in database.connection.query(RANGE_KEYS).await? {
        let (Some(oid), Some(name), Some(kind)) = (parsed(&row, 0), row.text(1), row.text(2)) else {
            return Err(ConnectorError::external(
                "the server's description of a primary key is incomplete",
            ));
        };
        let entry = keys.entry(oid).or_insert_with(|| Some(RangeKey::default()));
        match entry {
            Some(key) if row.text(3) == Some("t") => {
                key.names.push(name.to_owned());
                key.signature.extend([name, ":", kind, ";"]);
            }
            _ => *entry = None,
        }
    }
    Ok(keys)
}

async fn is_readable(database: &mut Database, table: u32) -> Result<bool> {
    let sql = format!(
        "SELECT FROM pg_catalog.pg_class WHERE oid = {table} AND pg_catalog.has_schema_privilege(relnamespace, 'USAGE') \
         AND pg_catalog.has_any_column_privilege(oid, 'SELECT')"
    );
    Ok(!database.connection.query(&sql).await?.is_empty())
}

/// Splits a table into one range for each connection, at the quantiles of a sample.
async fn split(database: &mut Database, table: &ListedTable, key: &RangeKey) -> Result<Vec<Range>> {
    let count = database.settings.common.snapshot.connections;
    let sample_bytes = SAMPLE_BYTES.saturating_mul(i64::try_from(count).unwrap_or(1));
    // The rollback releases the table's lock.
    let sql = format!(
        "SAVEPOINT sample; {LIMIT_UNREAD}; \
         SELECT {columns} FROM {} TABLESAMPLE SYSTEM (LEAST(100, 100.0 * {sample_bytes} / {})) ORDER BY {columns}; \
         ROLLBACK TO sample; RELEASE sample",
        quoted(&table.id),
        table.bytes,
        columns = key.columns()
    );
    let sample = database.connection.query(&sql).await?;
    let bound = |part: usize| {
        let row = sample.get(sample.len() * part / count)?;
        (0..key.names.len())
            .map(|index| parsed(row, index))
            .collect::<Option<Vec<String>>>()
    };
    Ok(Range::between((1..count).filter_map(bound).collect()))
}
