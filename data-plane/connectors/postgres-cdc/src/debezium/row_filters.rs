//! Reads the publication's row filters, for the queries of snapshots, repairs and verifications.

use std::collections::HashMap;

use towpath_connect::Result;
use towpath_postgres_wire::quote_literal;

use crate::catalog::partitions::Partitions;
use crate::server::database::{Database, joined, parsed};

/// The conditions that select the published rows, by table OID. Without them, a snapshot would publish rows that the
/// stream never updates. A filter also applies when the rows are read through a partition or a parent of its table.
pub(super) async fn row_filters(database: &mut Database) -> Result<HashMap<u32, String>> {
    if database.connection.server_version() < 150_000 {
        return Ok(HashMap::new());
    }

    // Check first whether there is any row filter, because the view below can wait for a lock on any published table.
    let sql = format!(
        "SELECT FROM pg_catalog.pg_publication_rel r JOIN pg_catalog.pg_publication p ON p.oid = r.prpubid \
         WHERE p.pubname = {} AND r.prqual IS NOT NULL LIMIT 1",
        quote_literal(&database.settings.publication.name)
    );
    if database.connection.query(&sql).await?.is_empty() {
        return Ok(HashMap::new());
    }

    let sql = format!(
        "SELECT c.oid, t.rowfilter FROM pg_catalog.pg_publication_tables t \
         JOIN pg_catalog.pg_namespace n ON n.nspname = t.schemaname \
         JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename \
         WHERE t.pubname = {} AND t.rowfilter IS NOT NULL",
        quote_literal(&database.settings.publication.name)
    );
    let rows = database.connection.query(&sql).await?;
    if rows.is_empty() {
        return Ok(HashMap::new());
    }

    let partitions = Partitions::read(&database.connection).await?;
    let mut conditions: HashMap<u32, Vec<String>> = HashMap::new();
    for (table, filter) in rows.iter().filter_map(|row| parsed(row, 0).zip(row.text(1))) {
        for member in partitions.tree(table) {
            conditions.entry(member).or_default().push(format!("({filter})"));
        }
        for ancestor in partitions.ancestors(table) {
            let members = joined(partitions.tree(table).map(|oid| oid.to_string()));
            let condition = format!("(tableoid <> ALL ('{{{members}}}') OR ({filter}))");
            conditions.entry(ancestor).or_default().push(condition);
        }
    }

    let conditions = conditions.into_iter();
    Ok(conditions
        .map(|(table, all)| (table, all.join(" AND ")))
        .collect())
}
