//! Reads the descriptions of sink tables from `information_schema`, for each batch.
//!
//! `information_schema` hides triggers and referencing foreign keys from users who lack privileges. A table is
//! therefore never assumed to be `Coupling::Independent`, and rows are always written in record order.

use std::collections::HashMap;

use mysql_async::Row;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::mysql::MySqlClient;
use towpath_sql_client::table::TableId;

use crate::engines::mysql::text;
use crate::sink::store::{Coupling, Descriptions, Fallback, TableColumn, TableFacts, UniqueKey};

/// A query of `information_schema`. Its first result column is the table's name. It has no join, because that would make
/// MariaDB open every table on the server.
struct Query {
    select: &'static str,
    /// The columns with the names of the database and the table.
    names: [&'static str; 2],
    /// The text after the conditions for those columns.
    end: &'static str,
}

const TABLE_NAMES: [&str; 2] = ["table_schema", "table_name"];

const TABLES: Query = Query {
    select: "SELECT table_name, table_type, engine FROM information_schema.tables",
    names: TABLE_NAMES,
    end: "",
};

const TRIGGERS: Query = Query {
    select: "SELECT event_object_table FROM information_schema.triggers",
    names: ["event_object_schema", "event_object_table"],
    end: "",
};

const COLUMNS: Query = Query {
    select: "SELECT table_name, column_name, data_type, is_nullable, CASE WHEN extra LIKE '% GENERATED%' THEN 'generated' \
         WHEN extra LIKE '%auto_increment%' THEN 'sequence' WHEN column_default IS NULL THEN 'null' ELSE 'constant' END, \
         column_type, collation_name FROM information_schema.columns",
    names: TABLE_NAMES,
    end: "ORDER BY ordinal_position",
};

/// Lists the columns of unique indexes.
const UNIQUE_KEYS: Query = Query {
    select: "SELECT table_name, index_name, column_name, index_comment FROM information_schema.statistics",
    names: TABLE_NAMES,
    end: "AND non_unique = 0 ORDER BY index_name, seq_in_index",
};

/// Finds the column that MariaDB appends to the keys of a system-versioned table.
const ROW_ENDS: Query = Query {
    select: "SELECT table_name, column_name FROM information_schema.columns",
    names: TABLE_NAMES,
    end: "AND generation_expression = 'ROW END'",
};

/// The minimum number of tables to describe in one query. Fewer tables are faster to describe separately, because a
/// list of names makes MariaDB search the database's folder.
const MIN_LISTED_TABLES: usize = 8;
const MAX_LISTED_TABLES: usize = 512;

const ENGINES_WITHOUT_ROLLBACK: [&str; 6] = ["MyISAM", "MRG_MyISAM", "Aria", "MEMORY", "CSV", "ARCHIVE"];

/// Runs the queries for all tables in one request. Returns each table's rows from each query.
///
/// Rows of a list are assigned by the table's name, so a listed table has none if the server spells that name
/// differently, as when it converts names to lower case.
async fn read<const N: usize>(
    session: &mut MySqlClient,
    queries: &[Query; N],
    tables: &[&TableId],
) -> Result<Vec<[Vec<Row>; N]>, DbError> {
    let databases = tables.chunk_by(|one, other| one.container == other.container);
    let lists: Vec<_> = databases
        .flat_map(|tables| tables.chunks(MAX_LISTED_TABLES))
        .flat_map(|list| {
            list.chunks(if list.len() < MIN_LISTED_TABLES {
                1
            } else {
                list.len()
            })
        })
        .collect();
    let statements = lists
        .iter()
        .flat_map(|list| queries.iter().map(|query| query.sql(list)));
    let mut results = session
        .result_sets(&statements.collect::<Vec<_>>().join(";"))
        .await?
        .into_iter();

    let mut found = Vec::with_capacity(tables.len());
    for list in lists {
        let name = |row: &Row| text(row, 0).filter(|_| list.len() > 1);
        let mut by_name: HashMap<_, [Vec<Row>; N]> = HashMap::new();
        for (index, rows) in results.by_ref().take(N).enumerate() {
            for row in rows {
                by_name.entry(name(&row)).or_insert_with(no_rows)[index].push(row);
            }
        }

        let names = list
            .iter()
            .map(|table| (list.len() > 1).then(|| table.name.clone()));
        found.extend(names.map(|name| by_name.remove(&name).unwrap_or_else(no_rows)));
    }
    Ok(found)
}

fn no_rows<const N: usize>() -> [Vec<Row>; N] {
    std::array::from_fn(|_| Vec::new())
}

impl Query {
    /// `tables` must be in one database.
    fn sql(&self, tables: &[&TableId]) -> String {
        let literal = |name: &str| Database::MySql.literal(name);
        let database = tables[0]
            .container
            .as_deref()
            .map_or("DATABASE()".to_owned(), literal);
        let names: Vec<_> = tables.iter().map(|table| literal(&table.name)).collect();
        let comparison = match &names[..] {
            [name] => format!("= {name}"),
            _ => format!("IN ({})", names.join(",")),
        };

        let Self {
            select,
            names: [schema, table],
            end,
        } = self;
        format!("{select} WHERE {schema} = {database} AND {table} {comparison} {end}")
    }
}

pub(super) async fn unique_keys(
    session: &mut MySqlClient,
    tables: &[&TableId],
) -> Result<Vec<Vec<UniqueKey>>, DbError> {
    let found = read(session, &[UNIQUE_KEYS, ROW_ENDS], tables).await?;
    let keys = found.iter().map(|[parts, row_ends]| {
        // A part that is an expression has no column.
        let parts = parts.iter().filter_map(|row| {
            let name = text(row, 1)?;
            let column = text(row, 2);
            let is_row_end = row_ends.iter().any(|end| text(end, 1) == column);
            let is_primary = name == "PRIMARY";
            (!is_row_end).then(|| UniqueKey {
                name,
                is_primary,
                has_comment: is_primary && text(row, 3).is_some_and(|comment| !comment.is_empty()),
                columns: vec![column.unwrap_or_default()],
            })
        });
        UniqueKey::merge(parts)
    });
    Ok(keys.collect())
}

/// Describes the tables. Of several tables, it omits those whose names the server spells differently.
pub(super) async fn describe(
    session: &mut MySqlClient,
    tables: &[&TableId],
) -> Result<Descriptions, DbError> {
    let found = read(session, &[TABLES, TRIGGERS, COLUMNS], tables).await?;
    let described = tables
        .iter()
        .zip(found)
        .filter_map(|(table, [kinds, triggers, columns])| {
            let columns = columns.iter().filter_map(column).collect();
            Some((
                (*table).clone(),
                facts(kinds.first()?, !triggers.is_empty(), columns),
            ))
        });
    Ok(described.collect())
}

/// Builds a table's description. The row `table` is from [`TABLES`].
fn facts(table: &Row, has_triggers: bool, columns: Vec<TableColumn>) -> TableFacts {
    let [kind, engine] = [1, 2].map(|index| text(table, index).unwrap_or_default());
    let coupling = if ENGINES_WITHOUT_ROLLBACK
        .iter()
        .any(|name| name.eq_ignore_ascii_case(&engine))
    {
        Coupling::NoRollback
    } else if kind != "BASE TABLE" || has_triggers {
        // Write one record per statement. The rows of a statement share a timestamp, so a system-versioned table would
        // merge their versions.
        Coupling::PerRecord
    } else {
        Coupling::Referenced
    };
    TableFacts {
        kind: match kind.as_str() {
            "BASE TABLE" | "SYSTEM VERSIONED" => "TABLE".to_owned(),
            _ => kind,
        },
        columns,
        coupling,
        has_single_key: false,
        fingerprint: None,
    }
}

fn column(row: &Row) -> Option<TableColumn> {
    Some(TableColumn {
        name: text(row, 1)?,
        sql_type: text(row, 2)?.to_ascii_lowercase(),
        declared: text(row, 5).unwrap_or_default(),
        compares_bytes: text(row, 6).is_some_and(|collation| collation.ends_with("_bin")),
        is_nullable: text(row, 3)? == "YES",
        fallback: match text(row, 4)?.as_str() {
            "null" => Fallback::Null,
            "sequence" => Fallback::Sequence,
            "generated" => Fallback::Generated,
            _ => Fallback::Constant,
        },
    })
}
