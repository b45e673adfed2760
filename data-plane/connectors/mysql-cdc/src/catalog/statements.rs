//! Finds the tables that a write may have changed indirectly, if it was logged as a statement.
//!
//! Triggers and the definitions of views and functions are hidden from a user who can only read, so every table in the
//! database of a written table counts.

use towpath_cdc::TableId;
use towpath_connect::Result;
use towpath_connect::sql::mysql::quote_identifier;
use towpath_mysql_ddl::{Session, emptied_table, mentioned_tables};
use towpath_mysql_wire::quote_literal;

use crate::server::database::query_once;
use crate::settings::Settings;

/// The offset field that lists the tables which such a write may have changed.
pub(crate) const STATEMENT_FIELD: &str = "towpath_statement_tables";
pub(crate) const STATEMENT_REASON: &str = "a session logged a statement instead of rows, so the binlog lacks what it \
    changed in its database through triggers, views or functions";
pub(crate) const STATEMENT_ADVICE: &str = "set `binlog_format=ROW` for every session";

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
        && is_memory_table(settings, &emptied).await?
    {
        tables.clear();
    }
    Ok(tables)
}

pub(crate) async fn is_memory_table(settings: &Settings, id: &TableId) -> Result<bool> {
    let sql = format!(
        "SELECT engine FROM information_schema.tables WHERE table_schema = {} AND table_name = {}",
        quote_literal(&id.namespace),
        quote_literal(&id.name)
    );
    Ok(query_once(settings, &sql).await?.as_deref() == Some("MEMORY"))
}
