//! Reads the descriptions of sink tables from the PostgreSQL catalog. Each query covers any number of tables.

use tokio_postgres::Row;
use tokio_postgres::types::Type;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::postgres::PostgresClient;
use towpath_sql_client::table::TableId;

use crate::sink::store::{Coupling, Descriptions, Fallback, Fingerprint, TableColumn, TableFacts, UniqueKey};

/// Lists the columns of the table `w.id`.
///
/// The sink casts each value to the type name in the second result column. That name omits the length, because a cast
/// to `varchar(n)` would silently truncate text. For a domain, it names the base type; PostgreSQL still checks the
/// domain's constraints when it assigns the value to the column. An array of a domain keeps its own name there, because
/// it cannot be compared with an array of the base type. The third result column names the base type of its elements.
///
/// The two inner `LIMIT`s keep the planner from scanning `pg_type`, which has two rows for each table of the database.
const COLUMNS: &str = "SELECT a.attname::text, format_type(COALESCE(base.array_id, base.id), -1), \
     format_type(base.id, base.modifier) || CASE WHEN base.array_id IS NULL THEN '' ELSE '[]' END, \
     COALESCE((SELECT (to_jsonb(l)->>'collisdeterministic')::boolean FROM pg_catalog.pg_collation l \
     WHERE l.oid = a.attcollation), true), NOT a.attnotnull, CASE \
     WHEN a.attidentity = 'a' THEN 'identity' WHEN a.attidentity <> '' THEN 'sequence' \
     WHEN NOT a.atthasdef THEN 'null' \
     WHEN to_jsonb(a)->>'attgenerated' <> '' THEN 'generated' \
     WHEN (SELECT pg_get_expr(f.adbin, f.adrelid) FROM pg_catalog.pg_attrdef f \
     WHERE f.adrelid = a.attrelid AND f.adnum = a.attnum) ~ '^(?!now[(][)]$).*[(]' THEN 'sequence' \
     ELSE 'constant' END \
     FROM pg_catalog.pg_attribute a, LATERAL (WITH RECURSIVE chain (id, modifier, array_id, depth) AS (\
     SELECT a.atttypid, a.atttypmod, NULL::oid, 0 UNION ALL SELECT t.*, d.depth + 1 FROM (SELECT * FROM chain LIMIT 1) d, \
     LATERAL (SELECT CASE p.typtype WHEN 'd' THEN p.typbasetype ELSE p.typelem END, p.typtypmod, \
     COALESCE(d.array_id, CASE WHEN p.typtype <> 'd' THEN p.oid END) FROM pg_catalog.pg_type p WHERE p.oid = d.id \
     AND (p.typtype = 'd' OR p.typelem <> 0 AND (SELECT typtype FROM pg_catalog.pg_type WHERE oid = p.typelem) = 'd') \
     LIMIT 1) t) \
     SELECT * FROM chain ORDER BY depth DESC LIMIT 1) base \
     WHERE a.attrelid = w.id AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum";

/// Reads the properties that determine the [`Coupling`] of the table `w.id`, including its partitions and child
/// tables. Foreign keys are found through their internal triggers (`tgtype & 8` is DELETE), because
/// `pg_constraint` has no index on the referenced table. If the database has any publication, the table is assumed to
/// be published, because listing published tables for each batch is too slow.
const BEHAVIOR: &str = "WITH RECURSIVE tree AS (SELECT w.id \
     UNION SELECT i.inhrelid FROM tree JOIN pg_catalog.pg_inherits i ON i.inhparent = tree.id) \
     SELECT (SELECT c.relkind::text FROM pg_catalog.pg_class c WHERE c.oid = w.id) AS kind, \
     r.is_rewritten, r.has_checks OR EXISTS (SELECT FROM pg_catalog.pg_publication) AS observes_rows, g.*, x.* \
     FROM (SELECT array_agg(id) AS ids FROM tree) family, \
     LATERAL (SELECT bool_or(relhasrules OR relrowsecurity OR relkind NOT IN ('r', 'p')) AS is_rewritten, \
     bool_or(relchecks > 0) AS has_checks \
     FROM unnest(ids) m (id), LATERAL (SELECT * FROM pg_catalog.pg_class WHERE oid = m.id LIMIT 1) c) r, \
     LATERAL (SELECT count(*) > 0 AS has_triggers, count(*) FILTER (WHERE tgtype & 8 <> 0) > 0 AS is_referenced, \
     count(*) FILTER (WHERE NOT tgisinternal OR tgconstraint = 0 OR tgconstrrelid = 0 OR tgconstrrelid = ANY(ids)) > 0 \
     AS observes_statements FROM pg_catalog.pg_trigger WHERE tgrelid = ANY(ids)) g, \
     LATERAL (SELECT count(*) = count(DISTINCT indrelid) AS has_single_key FROM pg_catalog.pg_index \
     WHERE indrelid = ANY(ids) AND (indisunique OR indisexclusion)) x";

/// Summarizes the catalog rows from which [`COLUMNS`] and [`BEHAVIOR`] describe the table `w.id`, without their costly
/// lookups and formatting. A new default has a new OID. The result is null for a table with partitions or child tables.
/// It uses no `xmin`, which servers that are only compatible with PostgreSQL may lack.
const FINGERPRINT: &str = "SELECT concat(c.relkind, c.relhasrules, c.relrowsecurity, c.relchecks > 0, \
     EXISTS (SELECT FROM pg_catalog.pg_publication), \
     (SELECT count(*) FROM pg_catalog.pg_index WHERE indrelid = c.oid AND (indisunique OR indisexclusion)), \
     CASE WHEN c.relhastriggers THEN ARRAY(SELECT DISTINCT \
     concat(tgtype & 8, tgisinternal, tgconstraint = 0, tgconstrrelid IN (0, c.oid)) \
     FROM pg_catalog.pg_trigger WHERE tgrelid = c.oid ORDER BY 1) ELSE '{}' END, \
     ARRAY(SELECT concat_ws(' ', attname, atttypid, atttypmod, attcollation, attnotnull, attidentity, \
     CASE WHEN atthasdef THEN (SELECT oid FROM pg_catalog.pg_attrdef WHERE adrelid = attrelid AND adnum = attnum) END) \
     FROM pg_catalog.pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum)) \
     FROM pg_catalog.pg_class c WHERE c.oid = w.id AND NOT c.relhassubclass";

/// Lists the columns of the unique indexes of the table `w.id`. `indoption` has no entries for the columns of an `INCLUDE`
/// clause.
const UNIQUE_KEYS: &str = "SELECT (SELECT relname::text FROM pg_catalog.pg_class WHERE oid = i.indexrelid) AS name, \
     i.indisprimary, i.indisprimary AND EXISTS (SELECT FROM pg_catalog.pg_constraint \
     WHERE conrelid = w.id AND contype = 'p' AND obj_description(oid, 'pg_constraint') <> '' OFFSET 0), \
     (SELECT attname::text FROM pg_catalog.pg_attribute WHERE attrelid = w.id AND attnum = k.place), k.n \
     FROM pg_catalog.pg_index i, unnest(i.indkey::int2[], i.indoption::int2[]) WITH ORDINALITY k (place, flags, n) \
     WHERE i.indrelid = w.id AND i.indisunique AND i.indpred IS NULL AND i.indexprs IS NULL AND k.flags IS NOT NULL OFFSET 0";

/// The relation `w`, with the OID and the one-based position of each table that `$1` names. The subqueries around `$1`
/// make the planner expect one table. The estimated cost of hundreds would trigger just-in-time compilation, which takes
/// far longer than the query.
const WANTED: &str = "(SELECT place::int, to_regclass(name)::oid AS id \
     FROM unnest((SELECT $1)) WITH ORDINALITY n (name, place) LIMIT (SELECT cardinality($1))) w";

/// Runs a query that uses [`WANTED`].
async fn query(session: &PostgresClient, sql: &str, tables: &[&TableId]) -> Result<Vec<Row>, DbError> {
    let names: Vec<_> = tables
        .iter()
        .map(|table| table.quoted(Database::Postgres))
        .collect();
    session.rows(sql, &[(&names, Type::TEXT_ARRAY)]).await
}

/// Returns the index of a row's table in the list for [`WANTED`].
fn table_index(row: &Row) -> usize {
    usize::try_from(row.get::<_, i32>("place") - 1).expect("ordinality starts at 1")
}

pub(super) async fn unique_keys(
    session: &PostgresClient,
    tables: &[&TableId],
) -> Result<Vec<Vec<UniqueKey>>, DbError> {
    let sql =
        format!("SELECT u.*, w.place FROM {WANTED}, LATERAL ({UNIQUE_KEYS}) u ORDER BY w.place, u.name, u.n");
    let rows = query(session, &sql, tables).await?;

    let mut keys = vec![Vec::new(); tables.len()];
    for rows in rows.chunk_by(|one, other| table_index(one) == table_index(other)) {
        keys[table_index(&rows[0])] = UniqueKey::merge(rows.iter().map(|row| UniqueKey {
            name: row.get(0),
            is_primary: row.get(1),
            has_comment: row.get(2),
            columns: vec![row.get(3)],
        }));
    }
    Ok(keys)
}

pub(super) async fn fingerprints(
    session: &PostgresClient,
    tables: &[&TableId],
) -> Result<Vec<Option<Fingerprint>>, DbError> {
    let sql = format!("SELECT ({FINGERPRINT}), w.place FROM {WANTED}");
    let mut fingerprints = vec![None; tables.len()];
    for row in query(session, &sql, tables).await? {
        fingerprints[table_index(&row)] = row.get(0);
    }
    Ok(fingerprints)
}

/// Describes the tables, omitting only those that do not exist or have no columns.
pub(super) async fn describe(session: &PostgresClient, tables: &[&TableId]) -> Result<Descriptions, DbError> {
    let sql = format!(
        "SELECT c.*, w.place, b.*, ({FINGERPRINT}) AS fingerprint FROM {WANTED}, LATERAL ({BEHAVIOR}) b, \
         LATERAL (SELECT array_agg(c1), array_agg(c2), array_agg(c3), array_agg(c4), array_agg(c5), array_agg(c6) \
         FROM ({COLUMNS}) listed (c1, c2, c3, c4, c5, c6) HAVING count(*) > 0) c"
    );
    let rows = query(session, &sql, tables).await?;

    let described = rows
        .iter()
        .filter_map(|row| Some((tables[table_index(row)].clone(), facts(row)?)));
    Ok(described.collect())
}

fn facts(row: &Row) -> Option<TableFacts> {
    let kind = match row.get::<_, Option<&str>>("kind")? {
        "p" => "PARTITIONED TABLE",
        "v" => "VIEW",
        "m" => "MATERIALIZED VIEW",
        _ => "TABLE",
    };

    let [names, types, declared, fallbacks] = [0, 1, 2, 5].map(|index| row.get::<usize, Vec<&str>>(index));
    let [compares_bytes, is_nullable] = [3, 4].map(|index| row.get::<usize, Vec<bool>>(index));
    let column = |index: usize| TableColumn {
        name: names[index].to_owned(),
        sql_type: types[index].to_owned(),
        declared: declared[index].to_owned(),
        compares_bytes: compares_bytes[index],
        is_nullable: is_nullable[index],
        fallback: match fallbacks[index] {
            "null" => Fallback::Null,
            "sequence" => Fallback::Sequence,
            "identity" => Fallback::Identity,
            "generated" => Fallback::Generated,
            _ => Fallback::Constant,
        },
    };

    Some(TableFacts {
        kind: kind.to_owned(),
        columns: (0..names.len()).map(column).collect(),
        coupling: coupling(row),
        has_single_key: row.get("has_single_key"),
        fingerprint: row.get("fingerprint"),
    })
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
