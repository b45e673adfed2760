//! Finds the tables that a write may have changed indirectly, if it was logged as a statement.
//!
//! Triggers and the definitions of views and functions are hidden from a user who can only read, so every table in the
//! database of a written table counts.

use towpath_cdc::TableId;
use towpath_connect::Result;
use towpath_mysql_ddl::{Session, emptied_table, mentioned_tables};
use towpath_mysql_wire::quote_identifier;

use crate::debezium::stream::lookups;
use crate::settings::Settings;

/// Returns those of `tables` that the statement may have changed.
pub(crate) async fn reached_tables(
    settings: &Settings,
    sql: &str,
    session: Session<'_>,
    mut tables: Vec<TableId>,
) -> Result<Vec<TableId>> {
    let written = mentioned_tables(sql, session);
    tables.retain(|table| match &written[..] {
        // A function that writes is logged as a `SELECT`, with its database.
        [] => session.database == table.namespace || sql.contains(&quote_identifier(&table.namespace)),
        written => written
            .iter()
            .any(|id| id.namespace.eq_ignore_ascii_case(&table.namespace)),
    });

    // Older servers log a `DELETE` for each `MEMORY` table after a restart.
    if !tables.is_empty()
        && let Some(emptied) = emptied_table(sql, session)
        && lookups::is_memory_table(settings, &emptied).await?
    {
        tables.clear();
    }
    Ok(tables)
}
