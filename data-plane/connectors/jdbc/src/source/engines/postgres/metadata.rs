//! PostgreSQL table and column metadata.

use tokio_postgres::Row;
use towpath_sql_client::table::TableId;

use crate::source::session::{ColumnFacts, FoundTable};

/// Lists tables. Parameter: a schema pattern. Temporary tables are excluded, since other sessions cannot read them.
pub(super) const TABLES: &str = "SELECT n.nspname::text, c.relname::text, c.relkind::text FROM pg_catalog.pg_class c \
     JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
     WHERE c.relkind IN ('r', 'p', 'v', 'm', 'f') AND n.nspname LIKE $1::text \
     AND n.nspname NOT LIKE 'pg\\_toast%' AND n.nspname NOT LIKE 'pg\\_temp%'";

/// Lists a table's columns. Parameters: schema, table. Without a schema, the search path resolves the table.
pub(super) const COLUMNS: &str = "SELECT a.attname::text, a.attnotnull, \
     a.attidentity::text <> '' OR COALESCE(pg_get_expr(d.adbin, d.adrelid) LIKE 'nextval(%', false) \
     FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_class c ON c.oid = a.attrelid \
     JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
     LEFT JOIN pg_catalog.pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum \
     WHERE c.relname = $2::text AND a.attnum > 0 AND NOT a.attisdropped \
     AND (n.nspname = $1::text OR ($1::text IS NULL AND pg_table_is_visible(c.oid))) ORDER BY a.attnum";

/// The files of a table and of a column's sequence, and the sequence's type. Parameters: the table name as written in
/// a statement, and the column name.
pub(super) const ID_STORAGE: &str = "SELECT t.relfilenode, c.relfilenode, s.seqtypid FROM pg_catalog.pg_class t, \
     pg_catalog.pg_sequence s JOIN pg_catalog.pg_class c ON c.oid = s.seqrelid \
     WHERE t.oid = $1::text::regclass AND s.seqrelid = pg_catalog.pg_get_serial_sequence($1, $2)::regclass";

/// Parses a row of [`TABLES`].
pub(super) fn found_table(row: &Row) -> Option<FoundTable> {
    let schema: String = row.try_get(0).ok()?;
    let name: String = row.try_get(1).ok()?;
    let kind: String = row.try_get(2).ok()?;
    let is_system = matches!(schema.as_str(), "pg_catalog" | "information_schema");
    let kind = match (kind.as_str(), is_system) {
        ("r", false) => "TABLE",
        ("r", true) => "SYSTEM TABLE",
        ("v", false) => "VIEW",
        ("v", true) => "SYSTEM VIEW",
        ("p", _) => "PARTITIONED TABLE",
        ("m", _) => "MATERIALIZED VIEW",
        ("f", _) => "FOREIGN TABLE",
        (_, _) => return None,
    };
    Some(FoundTable {
        kind: kind.to_owned(),
        table: TableId {
            container: Some(schema),
            name,
        },
    })
}

/// Parses a row of [`COLUMNS`].
pub(super) fn column_facts(row: &Row) -> Option<ColumnFacts> {
    let not_null: bool = row.try_get(1).ok()?;
    Some(ColumnFacts {
        name: row.try_get(0).ok()?,
        nullable: !not_null,
        auto_increment: row.try_get(2).ok()?,
    })
}
