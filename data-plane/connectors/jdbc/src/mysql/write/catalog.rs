//! Reads a sink table's description from `information_schema`, once per table and batch.
//!
//! `information_schema` hides triggers and referencing foreign keys from users who lack privileges. A table is
//! therefore never assumed to be `Coupling::Independent`, and rows are always written in record order.

use mysql_async::Row;

use super::super::MySqlSession;
use super::super::metadata::text;
use crate::error::DbError;
use crate::sink::store::{Coupling, Fallback, TableColumn, TableFacts, UniqueKey};
use crate::table::TableId;

/// Lists a table's columns. Parameters: database, table. A join would make MariaDB open every table on the server.
const COLUMNS: &str = "SELECT column_name, data_type, is_nullable, CASE WHEN extra LIKE '% GENERATED%' THEN 'generated' \
     WHEN extra LIKE '%auto_increment%' THEN 'sequence' WHEN column_default IS NULL THEN 'null' ELSE 'constant' END, \
     column_type, collation_name FROM information_schema.columns \
     WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? ORDER BY ordinal_position";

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

const ENGINES_WITHOUT_ROLLBACK: [&str; 6] = ["MyISAM", "MRG_MyISAM", "Aria", "MEMORY", "CSV", "ARCHIVE"];

pub(super) async fn unique_keys(
    session: &mut MySqlSession,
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
    session: &mut MySqlSession,
    table: &TableId,
) -> Result<Option<TableFacts>, DbError> {
    let binds: Vec<mysql_async::Value> = vec![table.container.as_deref().into(), table.name.as_str().into()];
    let behavior = session.rows(BEHAVIOR, [&binds[..], &binds[..]].concat()).await?;
    let Some(behavior) = behavior.first() else {
        return Ok(None);
    };
    let [kind, engine, has_triggers] = [0, 1, 2].map(|index| text(behavior, index).unwrap_or_default());
    let coupling = if ENGINES_WITHOUT_ROLLBACK
        .iter()
        .any(|name| name.eq_ignore_ascii_case(&engine))
    {
        Coupling::NoRollback
    } else if kind != "BASE TABLE" || has_triggers == "YES" {
        // The rows of one statement share a timestamp, so a system-versioned table would merge their versions.
        Coupling::PerRecord
    } else {
        Coupling::Referenced
    };
    let columns = session.rows(COLUMNS, binds).await?;
    Ok(Some(TableFacts {
        kind: match kind.as_str() {
            "BASE TABLE" | "SYSTEM VERSIONED" => "TABLE".to_owned(),
            _ => kind,
        },
        columns: columns.iter().filter_map(column).collect(),
        coupling,
        has_single_key: false,
    }))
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
