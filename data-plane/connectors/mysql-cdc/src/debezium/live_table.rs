//! A table as it is on the server now, which can differ from its definition at the stream's position.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_cdc::TableId;
use towpath_connect::Result;
use towpath_mysql_ddl::{Known, Options, TableDef};
use towpath_mysql_history::{Schemas, read_tables};
use towpath_mysql_wire::{Connection, TextRow, quote_literal};

use crate::server::codes::is_table_missing;
use crate::server::sql::{quoted, text};

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct LiveTable {
    pub(crate) definition: Arc<TableDef>,
    /// The columns of the primary key. Empty unless its index returns whole values in ascending order.
    pub(crate) primary_key: Vec<String>,
    /// The columns of each unique index, starting with the primary key. An expression has an empty name.
    pub(crate) unique_indexes: Vec<Vec<String>>,
    pub(crate) columns: HashMap<String, LiveColumn>,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct LiveColumn {
    /// The type and the collation, which together decide the order of values.
    pub(crate) kind: String,
    pub(crate) is_nullable: bool,
}

impl LiveColumn {
    /// Whether an index can order the values differently than a comparison. MariaDB indexes a `CHAR` with its padding,
    /// but a no-pad collation compares it without. The orders differ for characters below the space, such as a tab.
    pub(crate) fn has_padded_index(&self) -> bool {
        self.kind.starts_with("char(") && self.kind.contains("_nopad_")
    }
}

/// The stream's definitions of tables that have not changed since.
///
/// The server shows a column that was declared as `BOOLEAN` as `tinyint(1)`, for example, which gives another schema. A
/// requested snapshot uses the stream's definition, so that the schema of a topic does not alternate.
#[derive(Default)]
pub(crate) struct Declared(HashMap<TableId, (Arc<TableDef>, Arc<TableDef>)>);

impl Declared {
    /// Pairs each live definition with the stream's, if their column names match. The stream must have reached the
    /// position at which the binlog ended after `live` was read.
    pub(crate) fn new(live: &[LiveTable], schemas: &Schemas) -> Self {
        let entry = |LiveTable { definition: live, .. }: &LiveTable| {
            let Known::Table(declared) = schemas.get(&live.id)? else {
                return None;
            };
            let [own, other] = [live, declared].map(|table| table.columns.iter().map(|column| &column.name));
            own.eq(other)
                .then(|| (live.id.clone(), (Arc::clone(live), Arc::clone(declared))))
        };
        Self(live.iter().filter_map(entry).collect())
    }

    /// The definition with which a table's rows are converted.
    pub(crate) fn definition(&self, live: &Arc<TableDef>) -> Arc<TableDef> {
        let found = self.0.get(&live.id).filter(|(then, _)| then == live);
        Arc::clone(found.map_or(live, |(_, declared)| declared))
    }
}

/// The value of an expression on the table's row in `information_schema.tables`, or 0.
pub(crate) async fn table_property(
    connection: &mut Connection,
    id: &TableId,
    expression: &str,
) -> Result<i64> {
    let sql = format!(
        "SELECT {expression}, table_name FROM information_schema.tables WHERE table_schema = {} AND table_name = {}",
        quote_literal(&id.namespace),
        quote_literal(&id.name)
    );
    let rows = connection.query(&sql).await?;
    let row = rows.iter().find(|row| text(row, 1) == id.name);
    Ok(row.and_then(|row| text(row, 0).parse().ok()).unwrap_or_default())
}

/// Describes the tables, omitting those that do not exist.
pub(crate) async fn describe(
    connection: &mut Connection,
    options: &Options,
    ids: &[TableId],
) -> Result<Vec<LiveTable>> {
    let definitions = read_tables(connection, options, ids).await?;
    let queries = |table: &Arc<TableDef>| {
        ["INDEX", "FULL COLUMNS"].map(|what| format!("SHOW {what} FROM {}", quoted(&table.id)))
    };
    let queries: Vec<_> = definitions.iter().flat_map(queries).collect();
    let mut results = connection.query_all(&queries).await?.into_iter();
    let mut next = || match results.next() {
        Some(Err(error)) if is_table_missing(&error) => Ok(Vec::new()),
        result => result.unwrap_or(Ok(Vec::new())),
    };

    let mut tables = Vec::new();
    for definition in definitions {
        let mut key = next()?;
        let columns = next()?;
        key.retain(|part| text(part, 1) == "0");
        let names = |parts: &[TextRow]| {
            parts
                .iter()
                .map(|part| text(part, 4).to_owned())
                .collect::<Vec<_>>()
        };
        let unique_indexes = key.chunk_by(|a, b| text(a, 2) == text(b, 2)).map(names).collect();

        key.retain(|part| text(part, 2) == "PRIMARY");
        if key
            .iter()
            .any(|part| text(part, 5) != "A" || !text(part, 7).is_empty())
        {
            key.clear();
        }

        let column = |row: &TextRow| {
            let kind = format!("{} {}", text(row, 1), text(row, 2));
            (
                text(row, 0).to_owned(),
                LiveColumn {
                    kind,
                    is_nullable: text(row, 3) == "YES",
                },
            )
        };
        tables.push(LiveTable {
            definition,
            primary_key: names(&key),
            unique_indexes,
            columns: columns.iter().map(column).collect(),
        });
    }
    Ok(tables)
}
