//! Reads the descriptions of sink tables from `information_schema`, for each batch.
//!
//! `information_schema` hides triggers and referencing foreign keys from users who lack privileges. A table is
//! therefore never assumed to be `Coupling::Independent`, and rows are always written in record order.

use std::collections::{HashMap, HashSet};

use mysql_async::Row;
use towpath_sql_client::error::DbError;

use super::super::MySqlClient;
use super::super::metadata::text;
use crate::sink::store::{Coupling, Descriptions, Fallback, TableColumn, TableFacts, UniqueKey};
use crate::table::TableId;

/// Lists a table's columns. The caller appends a comparison for the table name. Parameter: database. The query has no
/// join, because that would make MariaDB open every table on the server.
const COLUMNS: &str = "SELECT column_name, data_type, is_nullable, CASE WHEN extra LIKE '% GENERATED%' THEN 'generated' \
     WHEN extra LIKE '%auto_increment%' THEN 'sequence' WHEN column_default IS NULL THEN 'null' ELSE 'constant' END, \
     column_type, collation_name, table_name FROM information_schema.columns \
     WHERE table_schema = COALESCE(?, DATABASE()) AND table_name";

/// Reads a table's type and engine, and whether it has triggers. Parameters: database, table, database, table.
const BEHAVIOR: &str = "SELECT table_type, engine, IF(EXISTS (SELECT 1 FROM information_schema.triggers \
     WHERE event_object_schema = COALESCE(?, DATABASE()) AND event_object_table = ?), 'YES', 'NO') \
     FROM information_schema.tables WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ?";

/// Lists the columns of a table's unique indexes, except the one that MariaDB appends for system versioning.
/// Parameters: database, table, database, table.
const UNIQUE_KEYS: &str = "SELECT index_name, column_name FROM information_schema.statistics \
     WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? AND non_unique = 0 \
     AND column_name NOT IN (SELECT column_name FROM information_schema.columns \
     WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? AND generation_expression = 'ROW END') \
     ORDER BY index_name, seq_in_index";

/// `TABLES` and `TRIGGERS` are the two parts of [`BEHAVIOR`]. As with [`COLUMNS`], the caller appends a comparison for
/// the table name.
const TABLES: &str = "SELECT table_type, engine, table_name FROM information_schema.tables \
     WHERE table_schema = COALESCE(?, DATABASE()) AND table_name";
const TRIGGERS: &str = "SELECT event_object_table FROM information_schema.triggers \
     WHERE event_object_schema = COALESCE(?, DATABASE()) AND event_object_table";

/// The minimum number of tables to describe in one query. Fewer tables are faster to describe separately, because a
/// list of names makes MariaDB search the database's folder.
const MIN_LISTED_TABLES: usize = 8;
const MAX_LISTED_TABLES: usize = 512;

const ENGINES_WITHOUT_ROLLBACK: [&str; 6] = ["MyISAM", "MRG_MyISAM", "Aria", "MEMORY", "CSV", "ARCHIVE"];

pub(super) async fn unique_keys(
    session: &mut MySqlClient,
    table: &TableId,
) -> Result<Vec<UniqueKey>, DbError> {
    let binds: Vec<mysql_async::Value> = vec![table.container.as_deref().into(), table.name.as_str().into()];
    let rows = session
        .rows(UNIQUE_KEYS, [&binds[..], &binds[..]].concat())
        .await?;
    Ok(UniqueKey::merge(rows.iter().map(|row| {
        let [name, column] = [0, 1].map(|index| text(row, index).unwrap_or_default());
        UniqueKey {
            is_primary: name == "PRIMARY",
            name,
            columns: vec![column],
        }
    })))
}

pub(super) async fn describe(
    session: &mut MySqlClient,
    table: &TableId,
) -> Result<Option<TableFacts>, DbError> {
    let binds: Vec<mysql_async::Value> = vec![table.container.as_deref().into(), table.name.as_str().into()];
    let behavior = session.rows(BEHAVIOR, [&binds[..], &binds[..]].concat()).await?;
    let Some(behavior) = behavior.first() else {
        return Ok(None);
    };
    let has_triggers = text(behavior, 2).as_deref() == Some("YES");
    let rows = session
        .rows(&format!("{COLUMNS} = ? ORDER BY ordinal_position"), binds)
        .await?;
    Ok(Some(facts(
        behavior,
        has_triggers,
        rows.iter().filter_map(column).collect(),
    )))
}

/// Describes several tables. The results have the server's spelling of the names, which differs if it converts them
/// to lower case.
pub(super) async fn describe_many(
    session: &mut MySqlClient,
    tables: &[&TableId],
) -> Result<Descriptions, DbError> {
    let mut lists = Vec::new();
    for database in tables.chunk_by(|one, other| one.container == other.container) {
        lists.extend(
            database
                .chunks(MAX_LISTED_TABLES)
                .filter(|list| list.len() >= MIN_LISTED_TABLES),
        );
    }

    let mut described = Descriptions::new();
    for list in lists {
        // Pad the list to a power of two by repeating names, to limit the number of different prepared statements.
        let container = &list[0].container;
        let count = list.len().next_power_of_two();
        let mut binds = vec![mysql_async::Value::from(container.as_deref())];
        binds.extend(
            list.iter()
                .cycle()
                .take(count)
                .map(|table| table.name.as_str().into()),
        );
        let names = format!("IN ({}?)", "?,".repeat(count - 1));

        let triggers = session
            .rows(&format!("{TRIGGERS} {names}"), binds.clone())
            .await?;
        let triggered: HashSet<_> = triggers.iter().map(|row| text(row, 0)).collect();

        let mut columns: HashMap<_, Vec<_>> = HashMap::new();
        for row in session
            .rows(
                &format!("{COLUMNS} {names} ORDER BY ordinal_position"),
                binds.clone(),
            )
            .await?
        {
            columns.entry(text(&row, 6)).or_default().extend(column(&row));
        }

        for row in session.rows(&format!("{TABLES} {names}"), binds).await? {
            let name = text(&row, 2);
            let facts = facts(
                &row,
                triggered.contains(&name),
                columns.remove(&name).unwrap_or_default(),
            );
            let container = container.clone();
            let name = name.unwrap_or_default();
            described.insert(TableId { container, name }, facts);
        }
    }
    Ok(described)
}

/// Builds a table's description. The row `table` begins with the table's type and engine.
fn facts(table: &Row, has_triggers: bool, columns: Vec<TableColumn>) -> TableFacts {
    let [kind, engine] = [0, 1].map(|index| text(table, index).unwrap_or_default());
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
    }
}

fn column(row: &Row) -> Option<TableColumn> {
    Some(TableColumn {
        name: text(row, 0)?,
        sql_type: text(row, 1)?.to_ascii_lowercase(),
        declared: text(row, 4).unwrap_or_default(),
        compares_bytes: text(row, 5).is_some_and(|collation| collation.ends_with("_bin")),
        is_nullable: text(row, 2)? == "YES",
        fallback: match text(row, 3)?.as_str() {
            "null" => Fallback::Null,
            "sequence" => Fallback::Sequence,
            "generated" => Fallback::Generated,
            _ => Fallback::Constant,
        },
    })
}
