//! The queries of PostgreSQL's system catalogs.

use std::collections::{BTreeSet, HashMap};
use std::str::FromStr;

use towpath_cdc::TableId;
use towpath_postgres_wire::{Connection, Error, Relation, Tuple, quote_literal};

/// A table that logical replication or a snapshot can read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedTable {
    pub oid: u32,
    pub id: TableId,
    pub is_partitioned: bool,
    pub is_partition: bool,
    /// The planner's estimate, or 0 if the table was never analyzed.
    pub estimated_rows: i64,
    /// The size without indexes and TOAST data, as of the last VACUUM or ANALYZE.
    pub bytes: i64,
}

#[derive(Debug)]
pub(crate) struct TypeRow {
    pub(crate) name: String,
    pub(crate) hidden_in: Option<String>,
    /// The value of `pg_type.typtype`.
    pub(crate) kind: u8,
    /// The base type of a domain, or 0.
    pub(crate) base: u32,
    pub(crate) modifier: i32,
    /// The element type of an array, or 0.
    pub(crate) element: u32,
    pub(crate) delimiter: u8,
    /// The dimensions that a domain over an array declares.
    pub(crate) dimensions: u16,
}

/// Why several rows can have the same values in the index that serves as a table's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyFlaw {
    /// The index has a `WHERE` clause.
    Partial,
    /// Uniqueness is checked only at the end of a statement or transaction.
    Deferrable,
}

/// Which unique index is the key of a table without a primary key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyChoice {
    /// As in Debezium: the clustered one, or else the first by name. An index with an expression is skipped.
    FirstIndex,
    /// The replica identity's index, or else the first.
    Identity,
}

/// A column as `pg_attribute` has it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Attribute {
    /// The OID of the table, and the number of the column. Neither changes in a rename.
    pub(crate) id: (u32, i16),
    pub(crate) name: String,
    pub(crate) type_oid: u32,
    pub(crate) modifier: i32,
    /// The dimensions that an array column declares. The server does not enforce them.
    pub(crate) dimensions: u16,
    /// The most dimensions that any column of the table declares, including the dropped ones.
    pub(crate) most_dimensions: u16,
    pub(crate) is_required: bool,
    pub(crate) is_generated: bool,
    /// The expression of the default or of the generated value.
    pub(crate) default: Option<String>,
    /// The position in the table's key.
    pub(crate) key_position: Option<u32>,
    /// The flaw of the table's key. It is the same for all columns of a table.
    pub(crate) key_flaw: Option<KeyFlaw>,
}

/// Lists the ordinary, unlogged and partitioned tables outside the system schemas, ordered by schema and name.
///
/// # Errors
/// If the query fails.
pub async fn list_tables(connection: &Connection) -> Result<Vec<ListedTable>, Error> {
    // Use `relpages` for the size, because `pg_relation_size` would lock every table, and wait for DDL on tables that
    // are not captured.
    let sql = "SELECT c.oid, n.nspname, c.relname, c.relkind = 'p', c.relispartition, \
               greatest(c.reltuples, 0)::int8, greatest(c.relpages, 0) * current_setting('block_size')::int8 \
               FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
               WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' \
               AND n.nspname !~ '^pg_' AND n.nspname <> 'information_schema' ORDER BY 2, 3";
    let table = |row: &Tuple| ListedTable {
        oid: number(row, 0),
        id: TableId {
            namespace: text(row, 1),
            name: text(row, 2),
        },
        is_partitioned: letter(row, 3) == b't',
        is_partition: letter(row, 4) == b't',
        estimated_rows: number(row, 5),
        bytes: number(row, 6),
    };
    Ok(connection.pipelined(sql).await?.iter().map(table).collect())
}

/// Returns the tables whose key columns, or their order, depend on the [`KeyChoice`].
///
/// # Errors
/// If a query fails.
pub async fn tables_with_two_keys(
    connection: &mut Connection,
    tables: &[u32],
) -> Result<BTreeSet<u32>, Error> {
    let first = attributes(connection, tables, KeyChoice::FirstIndex).await?;
    let identity = attributes(connection, tables, KeyChoice::Identity).await?;
    let key = |columns: &Vec<Attribute>| {
        columns
            .iter()
            .map(|column| column.key_position)
            .collect::<Vec<_>>()
    };
    let differs = |oid: &u32| first.get(oid).map(key) != identity.get(oid).map(key);
    Ok(tables.iter().copied().filter(differs).collect())
}

/// Reads the columns of the tables with these OIDs. A table that does not exist has no entry.
pub(crate) async fn attributes(
    connection: &mut Connection,
    tables: &[u32],
    choice: KeyChoice,
) -> Result<HashMap<u32, Vec<Attribute>>, Error> {
    let sql = select_attributes(
        connection,
        &format!("c.oid = ANY ({})", oid_array(tables)),
        choice,
    );
    Ok(attributes_by_table(&connection.query(&sql).await?))
}

/// Reads the current columns of a relation, or of the table that has replaced it under the same name.
pub(crate) async fn attributes_of_relation(
    connection: &mut Connection,
    relation: &Relation,
    choice: KeyChoice,
) -> Result<Vec<Attribute>, Error> {
    // Prepare the query, because a stream runs it for each table, and planning it takes longer than running it.
    let sql = select_attributes(connection, "c.oid = $1", choice);
    let rows = connection.query_prepared(&sql, &relation.oid.to_string()).await?;
    if let Some(found) = attributes_by_table(&rows).remove(&relation.oid) {
        return Ok(found);
    }

    let condition = format!(
        "c.relname = {} AND c.relnamespace = (SELECT oid FROM pg_catalog.pg_namespace WHERE nspname = {})",
        quote_literal(&relation.name),
        quote_literal(&relation.schema)
    );
    let sql = select_attributes(connection, &condition, choice);
    let found = attributes_by_table(&connection.query(&sql).await?);
    Ok(found.into_values().next().unwrap_or_default())
}

/// Returns a query for the columns of the tables that match `condition`. See [`attributes_by_table`].
fn select_attributes(connection: &Connection, condition: &str, choice: KeyChoice) -> String {
    // Debezium counts the INCLUDE columns of a unique index, but not those of a primary key.
    let is_identity = match choice {
        KeyChoice::FirstIndex => "i.indisprimary",
        KeyChoice::Identity => "(i.indisprimary OR i.indisreplident)",
    };
    let is_generated = match connection.server_version() {
        ..120_000 => "false",
        120_000.. => "a.attgenerated <> ''",
    };

    // Ignore a `NOT VALID` constraint, which allows existing nulls but also sets `attnotnull` from PostgreSQL 18 on.
    format!(
        "SELECT c.oid, a.attname, a.atttypid, a.atttypmod, \
         a.attnotnull AND NOT EXISTS (SELECT FROM pg_catalog.pg_constraint n WHERE n.conrelid = a.attrelid \
           AND n.contype = 'n' AND NOT n.convalidated AND n.conkey = ARRAY[a.attnum]) \
           OR (t.typtype = 'd' AND t.typnotnull), \
         pg_catalog.pg_get_expr(d.adbin, d.adrelid), pg_catalog.array_position(k.columns, a.attnum), k.flaw, \
         a.attndims, (SELECT max(attndims) FROM pg_catalog.pg_attribute WHERE attrelid = c.oid), {is_generated}, a.attnum \
         FROM pg_catalog.pg_class c \
         LEFT JOIN LATERAL (SELECT (i.indkey::int2[])[0:CASE WHEN {is_identity} THEN i.indnkeyatts ELSE i.indnatts END - 1] \
           AS columns, CASE WHEN i.indpred IS NOT NULL THEN 'p' WHEN NOT i.indimmediate THEN 'd' END AS flaw \
           FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class x ON x.oid = i.indexrelid \
           WHERE i.indrelid = c.oid AND i.indisunique AND i.indexprs IS NULL \
           ORDER BY i.indisprimary DESC, {is_identity} DESC, i.indisclustered DESC, x.relname LIMIT 1) k ON true \
         LEFT JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped \
         LEFT JOIN pg_catalog.pg_type t ON t.oid = a.atttypid \
         LEFT JOIN pg_catalog.pg_attrdef d ON d.adrelid = c.oid AND d.adnum = a.attnum \
         WHERE c.relkind IN ('r', 'p') AND {condition} ORDER BY c.oid, a.attnum"
    )
}

fn attributes_by_table(rows: &[Tuple]) -> HashMap<u32, Vec<Attribute>> {
    let mut tables: HashMap<u32, Vec<Attribute>> = HashMap::new();
    for row in rows {
        let attributes = tables.entry(number(row, 0)).or_default();
        // A table without columns has one row of nulls.
        attributes.extend(row.text(1).map(|name| Attribute {
            id: (number(row, 0), number(row, 11)),
            name: name.to_owned(),
            type_oid: number(row, 2),
            modifier: number(row, 3),
            dimensions: number(row, 8),
            most_dimensions: number(row, 9),
            is_required: letter(row, 4) == b't',
            is_generated: letter(row, 10) == b't',
            default: row.text(5).map(str::to_owned),
            key_position: row.text(6).map(|_| number(row, 6)),
            key_flaw: match letter(row, 7) {
                b'p' => Some(KeyFlaw::Partial),
                b'd' => Some(KeyFlaw::Deferrable),
                _ => None,
            },
        }));
    }
    tables
}

pub(crate) async fn types(connection: &mut Connection, oids: &[u32]) -> Result<Vec<(u32, TypeRow)>, Error> {
    if oids.is_empty() {
        return Ok(Vec::new());
    }
    let sql = format!(
        "SELECT t.oid, t.typname, CASE WHEN n.nspname <> ALL (pg_catalog.current_schemas(true)) THEN n.nspname END, \
         t.typtype, t.typbasetype, t.typtypmod, CASE WHEN t.typcategory = 'A' THEN t.typelem END, t.typdelim, \
         t.typndims \
         FROM pg_catalog.pg_type t JOIN pg_catalog.pg_namespace n ON n.oid = t.typnamespace WHERE t.oid = ANY ({})",
        oid_array(oids)
    );

    let entry = |row: &Tuple| {
        let type_row = TypeRow {
            name: text(row, 1),
            hidden_in: row.text(2).map(str::to_owned),
            kind: letter(row, 3),
            base: number(row, 4),
            modifier: number(row, 5),
            element: number(row, 6),
            delimiter: letter(row, 7),
            dimensions: number(row, 8),
        };
        (number(row, 0), type_row)
    };
    Ok(connection.query(&sql).await?.iter().map(entry).collect())
}

/// Spells pairs of a type's OID and a modifier as DDL does. Omits the schema, which can differ between databases.
pub(crate) async fn spellings(
    connection: &mut Connection,
    types: &BTreeSet<(u32, i32)>,
) -> Result<Vec<((u32, i32), String)>, Error> {
    if types.is_empty() {
        return Ok(Vec::new());
    }
    let pairs = types
        .iter()
        .map(|(oid, modifier)| format!("({oid}::oid, {modifier})"));
    let sql = format!(
        "SELECT t.oid, w.modifier, pg_catalog.format_type(t.oid, w.modifier), pg_catalog.quote_ident(n.nspname) || '.' \
         FROM (VALUES {}) w (id, modifier) JOIN pg_catalog.pg_type t ON t.oid = w.id \
         JOIN pg_catalog.pg_namespace n ON n.oid = t.typnamespace",
        pairs.collect::<Vec<_>>().join(", ")
    );
    let entry = |row: &Tuple| {
        let qualified = text(row, 2);
        let spelling = qualified.strip_prefix(&text(row, 3)).unwrap_or(&qualified);
        ((number(row, 0), number(row, 1)), spelling.to_owned())
    };
    Ok(connection.query(&sql).await?.iter().map(entry).collect())
}

/// Lists the types, from the OID `first` on, that the columns of tables have.
pub(crate) async fn column_types(connection: &mut Connection, first: u32) -> Result<BTreeSet<u32>, Error> {
    let sql = format!("SELECT DISTINCT atttypid FROM pg_catalog.pg_attribute WHERE atttypid >= {first}");
    Ok(connection
        .query(&sql)
        .await?
        .iter()
        .map(|row| number(row, 0))
        .collect())
}

/// Reads the labels of enums, in their sort order or else in the order in which they are stored.
pub(crate) async fn labels(
    connection: &mut Connection,
    enums: &[u32],
    is_sorted: bool,
) -> Result<HashMap<u32, Vec<String>>, Error> {
    let mut labels: HashMap<u32, Vec<String>> = HashMap::new();
    if enums.is_empty() {
        return Ok(labels);
    }
    let sql = format!(
        "SELECT enumtypid, enumlabel FROM pg_catalog.pg_enum WHERE enumtypid = ANY ({}) ORDER BY {}",
        oid_array(enums),
        if is_sorted { "enumsortorder" } else { "ctid" }
    );
    for row in &connection.query(&sql).await? {
        labels.entry(number(row, 0)).or_default().push(text(row, 1));
    }
    Ok(labels)
}

fn oid_array(oids: &[u32]) -> String {
    let oids: Vec<String> = oids.iter().map(u32::to_string).collect();
    format!("'{{{}}}'::oid[]", oids.join(","))
}

fn text(row: &Tuple, index: usize) -> String {
    row.text(index).unwrap_or_default().to_owned()
}

fn letter(row: &Tuple, index: usize) -> u8 {
    row.text(index).and_then(|text| text.bytes().next()).unwrap_or(0)
}

fn number<T: FromStr + Default>(row: &Tuple, index: usize) -> T {
    let parsed = row.text(index).and_then(|text| text.parse().ok());
    parsed.unwrap_or_default()
}
