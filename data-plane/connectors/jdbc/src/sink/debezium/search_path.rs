//! Debezium's JAR looks for an unqualified PostgreSQL table in every schema, whereas the sink follows `search_path`.

use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::table::TableId;

use crate::sink::store::Store;

/// Builds the query that lists the schemas with a writable table of this name, and whether `search_path` resolves to
/// each. The order is that of the JDBC driver: by the name of the table type, and then by schema.
fn query(name: &str) -> String {
    format!(
        "SELECT n.nspname::text, pg_table_is_visible(c.oid)::text FROM pg_catalog.pg_class c \
         JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
         WHERE c.relname = {} AND c.relkind IN ('f', 'm', 'p', 'r', 'v') AND n.nspname !~ '^(pg_|information_schema$)' \
         AND has_any_column_privilege(c.oid, 'INSERT, UPDATE') ORDER BY c.relkind, n.nspname",
        Database::Postgres.literal(name)
    )
}

/// # Errors
/// Fails if the JAR would write to another table, because a switch to the native connector would then split the copy.
pub(crate) async fn check(store: &mut dyn Store, database: Database, table: &TableId) -> Result<(), DbError> {
    if database != Database::Postgres || table.container.is_some() {
        return Ok(());
    }
    let rows = store.read(&query(&table.name)).await?;
    let is_visible = |row: &&Vec<String>| row.last().is_some_and(|flag| flag == "true");
    let Some(schema) = rows
        .first()
        .filter(|row| !is_visible(row))
        .and_then(|row| row.first())
    else {
        return Ok(());
    };
    let resolved = match rows.iter().find(is_visible).and_then(|row| row.first()) {
        Some(other) => format!("selects \"{other}.{table}\""),
        None => "does not select it".to_owned(),
    };
    Err(DbError::Setting(format!(
        "table \"{table}\" is ambiguous: Debezium's JAR writes to \"{schema}.{table}\", but `search_path` {resolved}; add \
         the schema to `collection.name.format`, as in `SCHEMA.TABLE`"
    )))
}
