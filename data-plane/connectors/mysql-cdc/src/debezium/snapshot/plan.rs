//! Decides which tables a snapshot reads, in which order and with which statements.

use std::sync::Arc;

use towpath_cdc::snapshot::{Progress, Range, TablePlan, select_tables};
use towpath_cdc::{Row, TableId};
use towpath_connect::{Result, SchemaRef};
use towpath_mysql_ddl::{Options, TableDef};
use towpath_mysql_history::Renames;
use towpath_mysql_wire::{Flavor, TextRow};

use super::changed;
use crate::catalog::tables::{captured_tables, list_tables};
use crate::debezium::captured::Captured;
use crate::debezium::live_table::{Declared, describe};
use crate::debezium::range_key::{RangeKey, select_all_sql};
use crate::hash::stable_hash;
use crate::server::database::Database;
use crate::server::sql::{limit_statements, quoted};

/// The smallest table that is split among several connections.
const MIN_SPLIT_ROWS: i64 = 2000;
/// An integer key is split by arithmetic if its span is at most this multiple of the number of rows.
const MAX_SPARSENESS: i128 = 4;

pub(super) struct ListedTable {
    pub(super) id: TableId,
    progress_id: u64,
    pub(super) estimated_rows: i64,
}

/// How one table is read.
pub(super) struct TableRead {
    pub(super) captured: Captured,
    /// The server's definition when the snapshot started.
    pub(super) live: Arc<TableDef>,
    /// The table's creation time before the snapshot began. `None` if it did not exist.
    pub(super) created: Option<i64>,
    /// `None` if the table is read as a whole.
    pub(super) key: Option<RangeKey>,
    /// The statement of `snapshot.select.statement.overrides`, whose columns are matched by name.
    custom_statement: Option<String>,
    /// For a custom statement, the index in its result of each of the table's columns.
    cells: Option<Vec<Option<usize>>>,
}

impl TableRead {
    pub(super) fn is_custom(&self) -> bool {
        self.custom_statement.is_some()
    }

    /// Notes the names in the statement's result, whose letter case is that of the statement.
    #[inline]
    pub(super) fn match_columns(&mut self, names: &[String]) {
        if self.cells.is_none() && self.is_custom() {
            let position = |wanted: String| names.iter().position(|name| name.to_lowercase() == wanted);
            let columns = self.captured.table.columns.iter();
            self.cells = Some(
                columns
                    .map(|column| position(column.name.to_lowercase()))
                    .collect(),
            );
        }
    }

    #[inline]
    pub(super) fn convert(&self, row: &TextRow) -> Result<Row> {
        let Some(indexes) = &self.cells else {
            return self.captured.row_from_text(row.cells(), row.buffer());
        };
        let cells: Vec<_> = row.cells().collect();
        let cell = |index: &Option<usize>| *cells.get((*index)?)?;
        self.captured
            .row_from_text(indexes.iter().map(cell), row.buffer())
    }

    pub(super) fn statement(&self, range: &Range) -> Result<String> {
        if let Some(statement) = &self.custom_statement {
            return Ok(statement.clone());
        }
        let select = select_all_sql(&self.captured, self.key.as_ref());
        let Some(key) = &self.key else { return Ok(select) };
        let condition = key.between(&self.captured, range.after.as_deref(), range.through.as_deref())?;
        // Force the primary index, to avoid a sort of the whole table before the first row.
        Ok(format!(
            "{select} FORCE INDEX (PRIMARY) WHERE {condition} ORDER BY {}",
            key.list()
        ))
    }
}

/// Returns the number that identifies a table in the stored progress. Storing the names of thousands of tables would
/// make every offset large.
///
/// A table that has taken over another table's name gets a different ID, so that it is read from its start.
fn progress_id(id: &TableId, renames: &Renames) -> u64 {
    let count = renames.count(id);
    let suffix = (count > 0).then(|| count.to_string());
    stable_hash([&*id.namespace, &*id.name].into_iter().chain(suffix.as_deref()))
}

/// The tables that the snapshot still has to read, in order.
pub(super) async fn list(
    database: &mut Database,
    progress: &Progress,
    renames: &Renames,
) -> Result<Vec<ListedTable>> {
    let connection = &mut database.connection;
    if connection.flavor() == Flavor::MySql && connection.server_version() >= 80_003 {
        // Bypass the cached row estimates, which can be a day old.
        connection
            .query("SET SESSION information_schema_stats_expiry = 0")
            .await?;
    }

    let listed = list_tables(database, "table_rows").await?.into_iter();
    let listed = listed.map(|(id, estimated_rows)| ListedTable {
        progress_id: progress_id(&id, renames),
        id,
        estimated_rows,
    });

    let mut tables = listed
        .filter(|table| !progress.is_done(table.progress_id))
        .collect();
    select_tables(&mut tables, &database.settings.common, |table| {
        (&table.id, table.estimated_rows)
    });
    Ok(tables)
}

pub(super) async fn plan(
    database: &mut Database,
    tables: &[ListedTable],
    progress: &Progress,
    declared: &Declared,
    source: &SchemaRef,
    options: &Options,
) -> Result<Vec<(TablePlan, TableRead)>> {
    let settings = Arc::clone(&database.settings);
    let snapshot = &settings.common.snapshot;
    let ids: Vec<_> = tables.iter().map(|table| table.id.clone()).collect();
    limit_statements(&mut database.connection, &settings).await?;

    let mut reads = Vec::new();
    let mut described = describe(&mut database.connection, options, &ids)
        .await?
        .into_iter()
        .peekable();
    for table in tables {
        let folded = |id: &TableId| id.to_string().to_lowercase();
        let Some(live) = described.next_if(|live| folded(&live.definition.id) == folded(&table.id)) else {
            // Skip a table that is still listed, since it has only an orphaned definition. Otherwise fail, because the
            // table may have a new name, under which it would be missed.
            if captured_tables(database).await?.contains(&table.id) {
                continue;
            }
            return Err(changed(&table.id.to_string()));
        };

        let captured = Captured::new(declared.definition(&live.definition), &settings, source)?;
        // Skip a table without a usable key. The stream withholds it on reaching the statement that removed the key.
        if settings.backfills_automatically(&table.id) && captured.key_problem(&settings).is_some() {
            continue;
        }

        let name = &live.definition.id;
        let id = table.progress_id;
        let rows = table.estimated_rows;
        let custom_statement = snapshot.overrides.get(&name.to_string()).cloned();
        let key = RangeKey::primary(&captured, &live)
            .filter(|key| snapshot.uses_key_ranges && key.padded.is_empty() && custom_statement.is_none())
            .filter(|_| !captured.layout.has_private_key());
        let signature = key.as_ref().map(|key| key.signature.clone());
        let ranges = match (
            signature.as_ref().and_then(|key| progress.ranges_left(id, key)),
            &key,
        ) {
            (Some(left), _) => left.to_vec(),
            (None, Some(key)) if snapshot.connections > 1 && rows >= MIN_SPLIT_ROWS => {
                Range::between(bounds(database, &captured, key, rows).await?)
            }
            _ => vec![Range::default()],
        };

        let plan = TablePlan {
            id,
            name: Arc::clone(&captured.layout.name),
            key: signature,
            ranges,
        };
        reads.push((
            plan,
            TableRead {
                captured,
                live: live.definition,
                created: None,
                key,
                custom_statement,
                cells: None,
            },
        ));
    }
    Ok(reads)
}

/// The keys that split a table into one range for each connection.
async fn bounds(
    database: &mut Database,
    captured: &Captured,
    key: &RangeKey,
    rows: i64,
) -> Result<Vec<Vec<String>>> {
    let count = i64::try_from(database.settings.common.snapshot.connections).unwrap_or(1);
    let table = quoted(&captured.table.id);
    let first = &key.names()[0];

    if captured.table.columns[key.indexes[0]].type_name.contains("INT") {
        let span = first_row(
            database,
            &format!("SELECT MIN({first}), MAX({first}) FROM {table}"),
        )
        .await?;
        let end = |index| span.as_ref()?.text(index)?.parse::<i128>().ok();
        if let (Some(low), Some(high)) = (end(0), end(1))
            && (i128::from(count) * MAX_SPARSENESS..=i128::from(rows) * MAX_SPARSENESS)
                .contains(&(high - low))
        {
            let bound = |part| vec![(low + (high - low) * i128::from(part) / i128::from(count)).to_string()];
            return Ok((1..count).map(bound).collect());
        }
    }

    let mut bounds = Vec::<Vec<String>>::new();
    let columns = key.list();
    for _ in 1..count {
        let condition = key.between(captured, bounds.last().map(Vec::as_slice), None)?;
        let sql = format!(
            "SELECT {columns} FROM {table} FORCE INDEX (PRIMARY) WHERE {condition} ORDER BY {columns} LIMIT 1 OFFSET {}",
            rows / count
        );
        match first_row(database, &sql)
            .await?
            .as_ref()
            .and_then(RangeKey::from_cells)
        {
            Some(bound) => bounds.push(bound),
            None => break,
        }
    }
    Ok(bounds)
}

/// Returns a query's row, or `None` if the server rejects the query. Splitting is optional, so the error is handled
/// later, when the table is read.
async fn first_row(database: &mut Database, sql: &str) -> Result<Option<TextRow>> {
    match database.connection.query(sql).await {
        Ok(mut rows) => Ok(rows.pop()),
        Err(error) if error.code().is_some() => Ok(None),
        Err(error) => Err(error.into()),
    }
}
