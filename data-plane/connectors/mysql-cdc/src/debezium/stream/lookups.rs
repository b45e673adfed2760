//! Asks the server for what a stream needs and the binlog does not have. The answers describe the present, which can be
//! later than the stream's position.

use towpath_cdc::{Column, Table, TableId};
use towpath_connect::Result;
use towpath_mysql_ddl::{Catalog, Session, mentioned_tables};
use towpath_mysql_wire::{Connection, quote_literal};

use crate::server::database::query_once;
use crate::settings::Settings;

/// The character set of the database of a statement's captured table, if the catalog lacks it. That happens if the database
/// was not captured or not visible at the time of the snapshot.
pub(super) async fn missing_charset(
    settings: &Settings,
    catalog: &Catalog,
    sql: &str,
    session: Session<'_>,
) -> Result<Option<String>> {
    let is_missing =
        |id: &TableId| settings.captures(id) && catalog.database_charset(&id.namespace).is_none();
    let Some(id) = mentioned_tables(sql, session).into_iter().find(is_missing) else {
        return Ok(None);
    };
    let sql = format!(
        "SELECT default_character_set_name FROM information_schema.schemata WHERE schema_name = {}",
        quote_literal(&id.namespace)
    );
    query_once(settings, &sql).await
}

/// For each column of a MariaDB table, whether it is generated, or `None` if the server does not show it.
pub(super) async fn generated_columns(
    connection: &mut Connection,
    table: &Table,
) -> Result<Vec<Option<bool>>> {
    let sql = format!(
        "SELECT column_name, extra LIKE '%GENERATED%' FROM information_schema.columns \
         WHERE table_schema = {} AND table_name = {}",
        quote_literal(&table.id.namespace),
        quote_literal(&table.id.name)
    );
    let rows = connection.query(&sql).await?;

    let is_generated = |column: &Column| {
        let name = column.name.to_lowercase();
        let row = rows
            .iter()
            .find(|row| row.text(0).is_some_and(|shown| shown.to_lowercase() == name))?;
        Some(row.text(1) == Some("1"))
    };
    Ok(table.columns.iter().map(is_generated).collect())
}

/// The tables, views and sequences of a database that the user can see, each with whether it is a sequence.
pub(super) async fn list_objects(
    connection: &mut Connection,
    database: &str,
) -> Result<Vec<(TableId, bool)>> {
    let sql = format!(
        "SELECT table_name, table_type FROM information_schema.tables WHERE table_schema = {}",
        quote_literal(database)
    );
    let rows = connection.query(&sql).await?;
    let objects = rows.iter().map(|row| {
        let id = TableId {
            namespace: database.to_owned(),
            name: row.text(0).unwrap_or_default().to_owned(),
        };
        (id, row.text(1) == Some("SEQUENCE"))
    });
    Ok(objects.collect())
}
