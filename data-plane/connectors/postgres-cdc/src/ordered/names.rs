//! Ties a query to a table's OID. SQL can only name a table, and `ALTER SCHEMA … RENAME` gives the name to another
//! table without waiting for the locks of the first.

use towpath_postgres_wire::quote_literal;

/// Returns a condition that fails its query unless the quoted `name` refers to the table `oid`. The server evaluates it
/// while planning, directly after it has resolved the `FROM` clause, so it costs nothing for each row. Unlike a test
/// of `tableoid`, it needs no privilege on the whole table.
pub(super) fn name_check(name: &str, oid: u64) -> String {
    format!(
        "(CASE WHEN {}::pg_catalog.regclass::pg_catalog.oid = '{oid}' THEN 'true' \
         ELSE 'another table has taken the name of this one' END)::pg_catalog.bool",
        quote_literal(name)
    )
}
