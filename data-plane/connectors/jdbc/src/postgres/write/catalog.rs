//! Reads a sink table's description from the PostgreSQL catalog, once per table and batch.

use tokio_postgres::Row;
use tokio_postgres::types::{ToSql, Type};

use super::super::PostgresSession;
use crate::database::Database;
use crate::error::DbError;
use crate::sink::store::{Coupling, Fallback, TableColumn, TableFacts, UniqueKey};
use crate::table::TableId;

/// The query that lists a table's columns. `$1` is the quoted table name.
///
/// The sink casts each value to the type name in the second result column. That name omits the length, because a cast
/// to `varchar(n)` would silently truncate text. For a domain, it names the base type; PostgreSQL still checks the
/// domain's constraints when it assigns the value to the column.
const COLUMNS: &str = "WITH RECURSIVE described AS (\
     SELECT a.attnum, a.attname, a.atttypid, a.atttypmod, a.attcollation, a.attnotnull, CASE \
     WHEN a.attidentity = 'a' THEN 'identity' WHEN a.attidentity <> '' THEN 'sequence' \
     WHEN NOT a.atthasdef THEN 'null' \
     WHEN to_jsonb(a)->>'attgenerated' <> '' THEN 'generated' \
     WHEN (SELECT pg_get_expr(f.adbin, f.adrelid) FROM pg_catalog.pg_attrdef f \
     WHERE f.adrelid = a.attrelid AND f.adnum = a.attnum) ~ '^(?!now[(][)]$).*[(]' THEN 'sequence' \
     ELSE 'constant' END AS fallback \
     FROM pg_catalog.pg_attribute a WHERE a.attrelid = to_regclass($1) AND a.attnum > 0 AND NOT a.attisdropped \
     UNION ALL SELECT d.attnum, d.attname, t.typbasetype, t.typtypmod, d.attcollation, d.attnotnull, d.fallback \
     FROM described d JOIN pg_catalog.pg_type t ON t.oid = d.atttypid WHERE t.typtype = 'd') \
     SELECT d.attname::text, format_type(d.atttypid, -1), format_type(d.atttypid, d.atttypmod), \
     COALESCE((SELECT (to_jsonb(l)->>'collisdeterministic')::boolean FROM pg_catalog.pg_collation l \
     WHERE l.oid = d.attcollation), true), NOT d.attnotnull, d.fallback \
     FROM described d JOIN pg_catalog.pg_type t ON t.oid = d.atttypid WHERE t.typtype <> 'd' ORDER BY d.attnum";

/// Reads the table properties that determine its [`Coupling`], including partitions and child tables. Parameter: the
/// quoted table name. Foreign keys are found through their internal triggers (`tgtype & 8` is DELETE), because
/// `pg_constraint` has no index on the referenced table. If the database has any publication, the table is assumed to
/// be published, because listing published tables for each batch is too slow.
const BEHAVIOR: &str = "WITH RECURSIVE tree AS (SELECT to_regclass($1)::oid AS id \
     UNION SELECT i.inhrelid FROM tree JOIN pg_catalog.pg_inherits i ON i.inhparent = tree.id) \
     SELECT (SELECT c.relkind::text FROM pg_catalog.pg_class c WHERE c.oid = to_regclass($1)) AS kind, \
     EXISTS (SELECT FROM pg_catalog.pg_class c WHERE c.oid = ANY(ids) \
     AND (c.relhasrules OR c.relrowsecurity OR c.relkind NOT IN ('r', 'p'))) AS is_rewritten, \
     EXISTS (SELECT FROM pg_catalog.pg_class c WHERE c.oid = ANY(ids) AND c.relchecks > 0) \
     OR EXISTS (SELECT FROM pg_catalog.pg_publication) AS observes_rows, g.*, x.* \
     FROM (SELECT array_agg(id) AS ids FROM tree) family, \
     LATERAL (SELECT count(*) > 0 AS has_triggers, count(*) FILTER (WHERE tgtype & 8 <> 0) > 0 AS is_referenced, \
     count(*) FILTER (WHERE NOT tgisinternal OR tgconstraint = 0 OR tgconstrrelid = 0 OR tgconstrrelid = ANY(ids)) > 0 \
     AS observes_statements FROM pg_catalog.pg_trigger WHERE tgrelid = ANY(ids)) g, \
     LATERAL (SELECT count(*) = count(DISTINCT indrelid) AS has_single_key FROM pg_catalog.pg_index \
     WHERE indrelid = ANY(ids) AND (indisunique OR indisexclusion)) x";

/// Lists the columns of a table's unique indexes. `indoption` has no entries for the columns of an `INCLUDE` clause.
const UNIQUE_KEYS: &str = "SELECT c.relname::text, i.indisprimary, a.attname::text FROM pg_catalog.pg_index i \
     JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid \
     JOIN LATERAL unnest(i.indkey::int2[], i.indoption::int2[]) WITH ORDINALITY k(place, flags, n) \
     ON k.flags IS NOT NULL \
     JOIN pg_catalog.pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.place \
     WHERE i.indrelid = to_regclass($1) AND i.indisunique AND i.indpred IS NULL AND i.indexprs IS NULL ORDER BY 1, k.n";

pub(super) async fn unique_keys(
    session: &PostgresSession,
    table: &TableId,
) -> Result<Vec<UniqueKey>, DbError> {
    let name = table.quoted(Database::Postgres);
    let binds: [(&(dyn ToSql + Sync), Type); 1] = [(&name, Type::TEXT)];
    let rows = session.rows(UNIQUE_KEYS, &binds).await?;
    Ok(UniqueKey::merge(rows.iter().map(|row| UniqueKey {
        name: row.get(0),
        is_primary: row.get(1),
        columns: vec![row.get(2)],
    })))
}

pub(super) async fn describe(
    session: &PostgresSession,
    table: &TableId,
) -> Result<Option<TableFacts>, DbError> {
    let name = table.quoted(Database::Postgres);
    let binds: [(&(dyn ToSql + Sync), Type); 1] = [(&name, Type::TEXT)];
    let columns = session.rows(COLUMNS, &binds).await?;
    let behavior = session.rows(BEHAVIOR, &binds).await?;
    let Some(behavior) = behavior.first().filter(|_| !columns.is_empty()) else {
        return Ok(None);
    };
    let kind = match behavior.get::<_, Option<&str>>("kind") {
        None => return Ok(None),
        Some("p") => "PARTITIONED TABLE",
        Some("v") => "VIEW",
        Some("m") => "MATERIALIZED VIEW",
        Some(_) => "TABLE",
    };
    Ok(Some(TableFacts {
        kind: kind.to_owned(),
        columns: columns.iter().map(column).collect(),
        coupling: coupling(behavior),
        has_single_key: behavior.get("has_single_key"),
    }))
}

fn column(row: &Row) -> TableColumn {
    TableColumn {
        name: row.get(0),
        sql_type: row.get(1),
        declared: row.get(2),
        compares_bytes: row.get(3),
        is_nullable: row.get(4),
        fallback: match row.get::<_, &str>(5) {
            "null" => Fallback::Null,
            "sequence" => Fallback::Sequence,
            "identity" => Fallback::Identity,
            "generated" => Fallback::Generated,
            _ => Fallback::Constant,
        },
    }
}

fn coupling(behavior: &Row) -> Coupling {
    let flag = |name: &str| behavior.get::<_, bool>(name);
    // With a second unique index, an upsert can change a referenced value. Cascades run only at the end of a statement,
    // so each record then needs its own.
    let updates_cascade = flag("is_referenced") && !flag("has_single_key");
    if flag("is_rewritten") || flag("observes_statements") || updates_cascade {
        Coupling::PerRecord
    } else if flag("is_referenced") {
        Coupling::Referenced
    } else if flag("has_triggers") || flag("observes_rows") {
        Coupling::Ordered
    } else {
        Coupling::Independent
    }
}
