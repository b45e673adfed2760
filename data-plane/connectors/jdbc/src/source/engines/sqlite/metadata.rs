//! SQLite table and column metadata. Result column types are derived from their declarations.

use rusqlite::types::Type;
use rusqlite::{Connection as Db, Row, Statement};
use towpath_sql_client::table::TableId;

use crate::source::session::{ColumnFacts, FoundTable};
use crate::source::types::{Column, Digits, SqlType};

/// Lists tables and views, excluding SQLite's internal ones.
pub(super) fn tables(db: &Db) -> rusqlite::Result<Vec<FoundTable>> {
    let mut statement = db.prepare(
        "SELECT name, upper(type) FROM sqlite_master WHERE type IN ('table', 'view') \
         AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\'",
    )?;
    let rows = statement.query_map([], |row| {
        Ok(FoundTable {
            table: TableId {
                container: None,
                name: row.get(0)?,
            },
            kind: row.get(1)?,
        })
    })?;
    rows.collect()
}

/// Lists a table's columns. A rowid alias counts as auto-increment.
pub(super) fn table_columns(db: &Db, table: &str) -> rusqlite::Result<Vec<ColumnFacts>> {
    let mut statement = db.prepare(
        "SELECT name, \"notnull\", pk, upper(type) = 'INTEGER' AND pk = 1 \
         AND (SELECT count(*) FROM pragma_table_info(?1) WHERE pk > 0) = 1 \
         FROM pragma_table_xinfo(?1) WHERE hidden <> 1 ORDER BY cid",
    )?;
    let rows = statement.query_map([table], |row| {
        let not_null: bool = row.get(1)?;
        let key: i64 = row.get(2)?;
        Ok(ColumnFacts {
            name: row.get(0)?,
            nullable: !not_null && key == 0,
            auto_increment: row.get(3)?,
        })
    })?;
    rows.collect()
}

/// Describes the columns of a result. If a column has no declared type, as for an expression, the type of its value in
/// the first row is used.
pub(super) fn columns(first: &Row<'_>) -> Vec<Column> {
    let statement: &Statement<'_> = first.as_ref();
    let described = statement.columns().enumerate().map(|(index, column)| {
        let value = first.get_ref(index).map_or(Type::Null, |value| value.data_type());
        let sql_type = match column.decl_type() {
            Some(declaration) => {
                type_from_declaration(declaration).unwrap_or_else(|| infer_type(declaration, value))
            }
            None => stored(value),
        };
        let origin = statement.column_metadata(index).ok().flatten();
        Column {
            name: column.name().to_owned(),
            sql_type,
            dimensions: 0,
            optional: !origin.is_some_and(|(.., not_null, _, _)| not_null),
            grows: sql_type == SqlType::Integer { unsigned: false },
        }
    });
    described.collect()
}

/// Maps a declared SQL type. Small integer types other than INTEGER map to the next wider Connect type, because the
/// Java driver reports them as unsigned.
fn type_from_declaration(declaration: &str) -> Option<SqlType> {
    let (name, size) = declaration.split_once('(').unwrap_or((declaration, ""));
    Some(match name.trim().to_ascii_uppercase().as_str() {
        "BOOLEAN" => SqlType::Boolean,
        "TINYINT" => SqlType::TinyInt { unsigned: true },
        "SMALLINT" | "INT2" => SqlType::SmallInt { unsigned: true },
        "INTEGER" => SqlType::Integer { unsigned: false },
        "INT" | "MEDIUMINT" => SqlType::Integer { unsigned: true },
        "BIGINT" | "INT8" | "UNSIGNED BIG INT" => SqlType::BigInt,
        "REAL" => SqlType::Real,
        "FLOAT" | "DOUBLE" | "DOUBLE PRECISION" => SqlType::Double,
        "DECIMAL" => SqlType::Decimal(digits(size)),
        "NUMERIC" => SqlType::Numeric(digits(size)),
        "CHAR" | "CHARACTER" | "NCHAR" | "NATIVE CHARACTER" | "VARCHAR" | "VARYING CHARACTER"
        | "NVARCHAR" | "TEXT" | "CLOB" => SqlType::Text,
        "BLOB" | "BINARY" | "VARBINARY" => SqlType::Binary,
        "DATE" => SqlType::Date,
        // Map DATETIME to a timestamp, unlike the Java driver, which treats it as a date and loses the time.
        "DATETIME" | "TIMESTAMP" => SqlType::Timestamp,
        _ => return None,
    })
}

/// Infers the type of a column with an unknown declaration, such as JSON, from its first value. If that value is null,
/// uses the declaration's SQLite type affinity, or else text, which can hold any later value.
fn infer_type(declaration: &str, first: Type) -> SqlType {
    let name = declaration.to_ascii_uppercase();
    let has = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
    match first {
        Type::Null if has(&["INT"]) => SqlType::BigInt,
        Type::Null if has(&["CHAR", "CLOB", "TEXT"]) => SqlType::Text,
        Type::Null if has(&["BLOB"]) => SqlType::Binary,
        Type::Null if has(&["REAL", "FLOA", "DOUB"]) => SqlType::Double,
        Type::Null => SqlType::Text,
        value => stored(value),
    }
}

fn stored(value: Type) -> SqlType {
    match value {
        Type::Integer => SqlType::Integer { unsigned: false },
        Type::Real => SqlType::Double,
        Type::Text => SqlType::Text,
        Type::Blob => SqlType::Binary,
        Type::Null => SqlType::Numeric(digits("")),
    }
}

/// Parses the text after the opening parenthesis: `10,2)`, `10)` or an empty string.
fn digits(size: &str) -> Digits {
    let size = size.trim_end().trim_end_matches(')');
    let mut parts = size.split(',').map(str::trim);
    Digits::Fixed {
        precision: parts
            .next()
            .and_then(|part| part.parse().ok())
            .unwrap_or_default(),
        scale: parts
            .next()
            .and_then(|part| part.parse().ok())
            .unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declared_column_types_are_mapped_as_in_the_jdbc_driver() {
        let fixed = |precision, scale| Digits::Fixed { precision, scale };
        for (declaration, expected) in [
            ("tinyint(1)", SqlType::TinyInt { unsigned: true }),
            ("INT2", SqlType::SmallInt { unsigned: true }),
            ("Integer", SqlType::Integer { unsigned: false }),
            ("INT", SqlType::Integer { unsigned: true }),
            ("bigint", SqlType::BigInt),
            ("varchar (20)", SqlType::Text),
            ("DOUBLE PRECISION", SqlType::Double),
            ("decimal(10, 2)", SqlType::Decimal(fixed(10, 2))),
            ("NUMERIC", SqlType::Numeric(fixed(0, 0))),
            ("datetime", SqlType::Timestamp),
        ] {
            assert_eq!(
                type_from_declaration(declaration),
                Some(expected),
                "{declaration}"
            );
        }

        assert_eq!(type_from_declaration("TIME"), None);
        assert_eq!(stored(Type::Real), SqlType::Double);
        for (declaration, first, expected) in [
            ("JSON", Type::Null, SqlType::Text),
            ("JSON", Type::Integer, SqlType::Integer { unsigned: false }),
            ("INT UNSIGNED", Type::Null, SqlType::BigInt),
            ("LONGBLOB", Type::Null, SqlType::Binary),
        ] {
            assert_eq!(infer_type(declaration, first), expected, "{declaration}");
        }
    }
}
