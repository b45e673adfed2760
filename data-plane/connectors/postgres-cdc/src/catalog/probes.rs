//! Queries of a table itself, which give no answer if the table is locked.

use towpath_connect::Result;
use towpath_postgres_wire::Tuple;

use super::fingerprint::Storage;
use crate::server::database::{Database, is_true};

/// Runs a query for one row. Returns `None` if the server rejects the query, for example because the table is locked.
pub(crate) async fn probe(database: &mut Database, sql: &str) -> Result<Option<Tuple>> {
    match database.connection.query(sql).await {
        Ok(mut rows) => Ok(rows.pop()),
        Err(error) if error.code().is_some() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns whether a table's file is empty, or `None` if it cannot be measured.
pub(crate) async fn is_file_empty(database: &mut Database, storage: Storage) -> Result<Option<bool>> {
    let Storage { oid, file, .. } = storage;
    // A truncation after the survey must not count, so the file is compared after it is measured.
    let sql = format!(
        "SET LOCAL lock_timeout = 10; SELECT size = 0 FROM pg_catalog.pg_relation_size({oid}) size \
         WHERE CASE WHEN size >= 0 THEN pg_catalog.pg_relation_filenode({oid}) = {file} END"
    );
    Ok(probe(database, &sql).await?.map(|row| is_true(&row, 0)))
}
