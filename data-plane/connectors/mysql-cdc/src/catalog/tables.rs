//! The captured tables as they are on the server now, which can differ from their definitions at the stream's position.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_cdc::TableId;
use towpath_connect::Result;
use towpath_mysql_ddl::{Known, Options, TableDef};
use towpath_mysql_history::{Schemas, read_tables};
use towpath_mysql_wire::{Connection, Error, TextRow, quote_identifier, quote_literal};

use crate::server::database::Database;

/// The server's error for a table that was created or rebuilt after the transaction began.
pub(crate) const TABLE_DEFINITION_CHANGED: u16 = 1412;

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

pub(crate) fn quoted(id: &TableId) -> String {
    format!(
        "{}.{}",
        quote_identifier(&id.namespace),
        quote_identifier(&id.name)
    )
}

/// Whether the table is known to have no rows, or not to exist. A table that is locked or unreadable may have some.
pub(crate) async fn is_known_empty(connection: &mut Connection, id: &TableId) -> bool {
    let statements = [
        "SET lock_wait_timeout = 1".to_owned(),
        format!("SELECT 1 FROM {} LIMIT 1", quoted(id)),
    ];
    let outcome = connection.query_all(&statements).await;
    outcome.is_ok_and(|outcomes| {
        outcomes
            .last()
            .is_some_and(|rows| rows.as_ref().map_or_else(is_table_missing, Vec::is_empty))
    })
}

/// A statement that blocks DDL on the table until the transaction ends.
pub(crate) fn lock_definition(id: &TableId) -> String {
    format!("SELECT 1 FROM {} LIMIT 0", quoted(id))
}

pub(crate) fn is_table_missing(error: &Error) -> bool {
    const UNKNOWN_DATABASE: u16 = 1049;
    const NO_SUCH_TABLE: u16 = 1146;
    matches!(error.code(), Some(UNKNOWN_DATABASE | NO_SUCH_TABLE))
}

/// The captured tables, including signal tables, by name.
pub(crate) async fn captured_tables(database: &mut Database) -> Result<Vec<TableId>> {
    Ok(list_tables(database, "0")
        .await?
        .into_iter()
        .map(|(id, _)| id)
        .collect())
}

/// A SQL expression for the time at which a table was created or last altered, in seconds. It distinguishes a table
/// from another one that has taken its name.
pub(crate) const CREATION_TIME: &str = "CAST(UNIX_TIMESTAMP(create_time) AS SIGNED)";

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
    let row = rows.iter().find(|row| cell(row, 1) == id.name);
    Ok(row.and_then(|row| cell(row, 0).parse().ok()).unwrap_or_default())
}

/// The captured tables by name, each with the value of an expression on `information_schema.tables`.
pub(crate) async fn list_tables(database: &mut Database, expression: &str) -> Result<Vec<(TableId, i64)>> {
    let settings = &database.settings;
    let connection = &mut database.connection;
    let databases = connection.query("SHOW DATABASES").await?;
    let is_wanted =
        |name: &&str| settings.captures_database(name) || settings.common.signals.has_table_in(name);

    // Name the databases in the query, because the server opens every table of each database that is not excluded by
    // name.
    let query = |name| {
        format!(
            "SELECT table_schema, table_name, {expression} FROM information_schema.tables WHERE table_schema = {} AND \
             table_type IN ('BASE TABLE', 'SYSTEM VERSIONED')",
            quote_literal(name)
        )
    };
    let queries: Vec<_> = databases
        .iter()
        .filter_map(|row| row.text(0))
        .filter(is_wanted)
        .map(query)
        .collect();

    let mut tables = Vec::new();
    for rows in connection.query_all(&queries).await? {
        for row in rows? {
            let id = TableId {
                namespace: cell(&row, 0).to_owned(),
                name: cell(&row, 1).to_owned(),
            };
            if settings.captures(&id) {
                tables.push((id, cell(&row, 2).parse().unwrap_or_default()));
            }
        }
    }

    tables.sort();
    tables.dedup_by(|a, b| a.0 == b.0);
    Ok(tables)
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
        key.retain(|part| cell(part, 1) == "0");
        let names = |parts: &[TextRow]| {
            parts
                .iter()
                .map(|part| cell(part, 4).to_owned())
                .collect::<Vec<_>>()
        };
        let unique_indexes = key.chunk_by(|a, b| cell(a, 2) == cell(b, 2)).map(names).collect();

        key.retain(|part| cell(part, 2) == "PRIMARY");
        if key
            .iter()
            .any(|part| cell(part, 5) != "A" || !cell(part, 7).is_empty())
        {
            key.clear();
        }

        let column = |row: &TextRow| {
            let kind = format!("{} {}", cell(row, 1), cell(row, 2));
            (
                cell(row, 0).to_owned(),
                LiveColumn {
                    kind,
                    is_nullable: cell(row, 3) == "YES",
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

fn cell(row: &TextRow, index: usize) -> &str {
    row.text(index).unwrap_or_default()
}
