//! Lists the captured tables that the server has now.

use towpath_cdc::TableId;
use towpath_connect::Result;
use towpath_mysql_wire::{Connection, TextRow, quote_literal};

use crate::server::codes::is_table_missing;
use crate::server::database::Database;
use crate::server::sql::{quoted, text};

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
            let id = table_id(&row);
            if settings.captures(&id) {
                tables.push((id, text(&row, 2).parse().unwrap_or_default()));
            }
        }
    }

    tables.sort();
    tables.dedup_by(|a, b| a.0 == b.0);
    Ok(tables)
}

/// The table that a row's first two cells name.
pub(crate) fn table_id(row: &TextRow) -> TableId {
    TableId {
        namespace: text(row, 0).to_owned(),
        name: text(row, 1).to_owned(),
    }
}
