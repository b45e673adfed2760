//! Tables and columns, with the fields of Debezium's model.

use std::sync::Arc;

use towpath_cdc::{Release, TableId};

use crate::lexer::unescape;

/// The values of `java.sql.Types` that [`ColumnDef::jdbc_type`] can have.
pub mod jdbc {
    pub const NCHAR: i32 = -15;
    pub const NVARCHAR: i32 = -9;
    pub const BIT: i32 = -7;
    pub const TINYINT: i32 = -6;
    pub const BIGINT: i32 = -5;
    pub const VARBINARY: i32 = -3;
    pub const BINARY: i32 = -2;
    pub const CHAR: i32 = 1;
    pub const NUMERIC: i32 = 2;
    pub const DECIMAL: i32 = 3;
    pub const INTEGER: i32 = 4;
    pub const SMALLINT: i32 = 5;
    pub const FLOAT: i32 = 6;
    pub const REAL: i32 = 7;
    pub const DOUBLE: i32 = 8;
    pub const VARCHAR: i32 = 12;
    pub const BOOLEAN: i32 = 16;
    pub const DATE: i32 = 91;
    pub const TIME: i32 = 92;
    pub const TIMESTAMP: i32 = 93;
    pub const OTHER: i32 = 1111;
    pub const BLOB: i32 = 2004;
    pub(crate) const TIMESTAMP_WITH_TIMEZONE: i32 = 2014;
}

/// A table. Debezium's `attributes` are always empty for these databases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableDef {
    pub id: TableId,
    /// The default for columns that are added later, in the letter case of the statement.
    pub charset: Option<String>,
    pub columns: Vec<ColumnDef>,
    /// The primary key, or else a unique index without nullable columns.
    pub primary_key: Vec<String>,
    pub comment: Option<String>,
    /// The indexes that are or can become the key. Empty if the table has a real primary key. Debezium lacks this.
    pub unique_indexes: Vec<UniqueIndex>,
    /// Whether the first column is MySQL's generated invisible primary key. Debezium lacks this.
    pub has_invisible_key: bool,
}

impl TableDef {
    /// Whether the first column has all attributes of a generated invisible primary key, except perhaps invisibility.
    pub fn starts_with_row_id(&self) -> bool {
        self.columns.first().is_some_and(|column| {
            column.name.eq_ignore_ascii_case("my_row_id")
                && column.type_name == "BIGINT UNSIGNED"
                && column.is_auto_incremented
                && self.primary_key == [column.name.as_str()]
                && self.unique_indexes.is_empty()
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UniqueIndex {
    pub name: String,
    pub columns: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColumnDef {
    pub name: String,
    pub jdbc_type: i32,
    /// The declared words in upper case, without dimensions: `INT UNSIGNED`, `CHARACTER VARYING`.
    pub type_name: String,
    pub type_expression: String,
    /// The character set, in the letter case of the statement.
    pub charset: Option<String>,
    pub length: Option<i32>,
    pub scale: Option<i32>,
    pub is_optional: bool,
    /// As in Debezium, `ON UPDATE` can set this and `is_generated`.
    pub is_auto_incremented: bool,
    /// As in Debezium, this is not set for a column with `AS (expression)`.
    pub is_generated: bool,
    pub comment: Option<String>,
    pub has_default: bool,
    /// A literal without its quotes but with its escapes. `None` for `NULL` and for a computed default.
    pub default_expression: Option<String>,
    /// The literals of an `ENUM` or a `SET`, with their quotes.
    pub enum_values: Vec<String>,
}

impl ColumnDef {
    /// The labels of an `ENUM` or a `SET` as the server stores them.
    pub fn labels(&self) -> Vec<String> {
        let keeps_spaces = self.has_binary_charset();
        let label = |literal: &String| {
            let mut label = decode_label(literal).unwrap_or_else(|| literal.clone());
            if !keeps_spaces {
                label.truncate(label.trim_end_matches(' ').len());
            }
            label
        };
        self.enum_values.iter().map(label).collect()
    }

    pub(crate) fn is_text(&self) -> bool {
        matches!(
            self.jdbc_type,
            jdbc::CHAR | jdbc::VARCHAR | jdbc::NCHAR | jdbc::NVARCHAR
        )
    }

    /// `AUTO_INCREMENT` implies `NOT NULL`, although Debezium's model does not show that.
    pub(crate) fn can_be_null(&self) -> bool {
        let is_temporal = matches!(self.jdbc_type, jdbc::TIMESTAMP | jdbc::TIMESTAMP_WITH_TIMEZONE);
        self.is_optional && (is_temporal || !self.is_auto_incremented)
    }

    pub(crate) fn has_binary_charset(&self) -> bool {
        self.charset
            .as_ref()
            .is_some_and(|name| name.eq_ignore_ascii_case("binary"))
    }
}

/// Decodes `'a'`, `"a"`, `x'61'`, `0x61`, `b'1100001'` or `0b1100001`.
fn decode_label(literal: &str) -> Option<String> {
    let (radix, width) = match literal.as_bytes() {
        [b'\'' | b'"', ..] => return Some(unescape(literal, true)),
        [b'x' | b'X', b'\'', ..] | [b'0', b'x', ..] => (16, 2),
        [b'b' | b'B', b'\'', ..] | [b'0', b'b', ..] => (2, 8),
        _ => return None,
    };
    let digits = literal.get(2..)?.trim_end_matches('\'').as_bytes();
    let byte = |digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, radix).ok();
    let bytes: Option<Vec<u8>> = digits.rchunks(width).rev().map(byte).collect();
    Some(String::from_utf8_lossy(&bytes?).into_owned())
}

#[derive(Clone, Debug)]
pub struct Options {
    /// Whether to follow Debezium's MariaDB connector, and to execute MariaDB's `/*M!` comments.
    pub is_mariadb: bool,
    pub release: Release,
    /// Whether `lower_case_table_names` is not 0.
    pub ignores_case: bool,
    pub keeps_comments: bool,
}

/// The state of the session that ran a statement.
#[derive(Clone, Copy, Debug, Default)]
pub struct Session<'a> {
    pub database: &'a str,
    /// The bit set of the binlog's query event.
    pub sql_mode: u64,
    /// If `None`, the value of the last `SET character_set_server` applies.
    pub server_charset: Option<&'a str>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Known {
    Table(Arc<TableDef>),
    /// The table's definition is unknown. The text is the reason, usually the statement that was not understood.
    Unknown(Arc<str>),
}
