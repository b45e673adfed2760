//! The type of a column: its name, dimensions, labels and character set.

use crate::cursor::Cursor;
use crate::dialect::Dialect;
use crate::lexer::{Kind, Token, unescape};
use crate::text::{self, is_listed};
use crate::{ColumnDef, jdbc};

/// The first words of types, by JDBC type.
const TYPES: [(i32, &str); 23] = [
    (jdbc::INTEGER, "INT INTEGER INT3 INT4 MEDIUMINT MIDDLEINT YEAR"),
    (
        jdbc::VARCHAR,
        "VARCHAR VARCHARACTER TINYTEXT TEXT MEDIUMTEXT LONGTEXT LONG",
    ),
    (jdbc::BIGINT, "BIGINT INT8 SERIAL"),
    (jdbc::TINYINT, "TINYINT INT1"),
    (jdbc::SMALLINT, "SMALLINT INT2"),
    (jdbc::CHAR, "CHAR CHARACTER ENUM SET"),
    (jdbc::TIMESTAMP, "DATETIME"),
    (jdbc::TIMESTAMP_WITH_TIMEZONE, "TIMESTAMP"),
    (jdbc::DATE, "DATE"),
    (jdbc::TIME, "TIME"),
    (jdbc::DECIMAL, "DECIMAL DEC FIXED"),
    (jdbc::NUMERIC, "NUMERIC"),
    (jdbc::FLOAT, "FLOAT FLOAT4"),
    (jdbc::DOUBLE, "DOUBLE FLOAT8"),
    (jdbc::REAL, "REAL"),
    (jdbc::BIT, "BIT"),
    (jdbc::BOOLEAN, "BOOL BOOLEAN"),
    (jdbc::BINARY, "BINARY"),
    (jdbc::VARBINARY, "VARBINARY"),
    (jdbc::BLOB, "TINYBLOB BLOB MEDIUMBLOB LONGBLOB"),
    (jdbc::NCHAR, "NCHAR NATIONAL"),
    (jdbc::NVARCHAR, "NVARCHAR"),
    (
        jdbc::OTHER,
        "JSON VECTOR UUID INET4 INET6 GEOMETRY POINT LINESTRING POLYGON MULTIPOINT MULTILINESTRING MULTIPOLYGON \
         GEOMETRYCOLLECTION GEOMCOLLECTION",
    ),
];

fn jdbc_type(word: &str) -> Option<i32> {
    TYPES
        .iter()
        .find(|(_, words)| is_listed(words, word))
        .map(|(jdbc_type, _)| *jdbc_type)
}

pub(crate) fn is_type(word: &str) -> bool {
    jdbc_type(word).is_some()
}

/// Reads the first word of a type, and replaces the types that depend on `sql_mode`.
fn first_word(cursor: &mut Cursor<'_>) -> Option<String> {
    let mut is_oracle = cursor.dialect.has_oracle_types();
    let mut is_maxdb = cursor.dialect.has_maxdb_types();
    let mut word = cursor.take(&[Kind::Word])?;
    if cursor.eat(".") {
        word.is_any(&["mariadb_schema", "oracle_schema", "maxdb_schema"])
            .then_some(())?;
        is_oracle = word.is("oracle_schema");
        is_maxdb = word.is("maxdb_schema");
        word = cursor.take(&[Kind::Word])?;
    }

    let word = word.text.to_ascii_uppercase();
    let replacement = match word.as_str() {
        // Use `DOUBLE` when the server does. Debezium always treats `REAL` as 32 bits, and so rounds the values.
        "REAL" if !cursor.dialect.real_is_float() => "DOUBLE",
        "DATE" if is_oracle => "DATETIME",
        "TIMESTAMP" if is_maxdb => "DATETIME",
        "VARCHAR2" if is_oracle => "VARCHAR",
        "RAW" if is_oracle => "VARBINARY",
        "CLOB" if is_oracle => "LONGTEXT",
        "BLOB" if is_oracle && !cursor.is_at("(") => "LONGBLOB",
        "NUMBER" if is_oracle && cursor.is_at("(") => "DECIMAL",
        "NUMBER" if is_oracle => "DOUBLE",
        _ => return Some(word),
    };
    Some(replacement.to_owned())
}

/// Reads the other words of a name such as `NATIONAL CHAR VARYING`.
fn more_words(cursor: &mut Cursor<'_>, column: &mut ColumnDef) {
    let start = cursor.at;
    let varying = ["VARCHAR", "VARCHARACTER", "CHAR VARYING", "CHARACTER VARYING"];
    column.jdbc_type = match column.type_name.as_str() {
        "CHAR" | "CHARACTER" if cursor.eat("VARYING") => jdbc::VARCHAR,
        "NCHAR" if cursor.eat_any(&["VARYING", "VARCHAR", "VARCHARACTER"]) => jdbc::NVARCHAR,
        "NATIONAL" if cursor.eat_any(&varying) => jdbc::NVARCHAR,
        "NATIONAL" if cursor.eat_any(&["CHAR", "CHARACTER"]) => jdbc::NCHAR,
        "LONG" if cursor.eat("VARBINARY") => jdbc::BLOB,
        "LONG" if cursor.eat_any(&varying) => jdbc::VARCHAR,
        "DOUBLE" if cursor.eat("PRECISION") => jdbc::DOUBLE,
        _ => return,
    };
    for word in cursor.since(start) {
        column.type_name.extend([" ", &word.text.to_ascii_uppercase()]);
    }
}

/// Reads a length or scale. The servers drop its fraction, and Debezium caps it, as for `BLOB(4294967295)`.
fn dimension(cursor: &mut Cursor<'_>) -> Option<i32> {
    let whole = cursor.take(&[Kind::Number])?.text.split('.').next()?;
    let value: u64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    Some(i32::try_from(value).unwrap_or(i32::MAX))
}

fn dimensions(cursor: &mut Cursor<'_>, column: &mut ColumnDef) -> Option<()> {
    if cursor.eat("(") {
        column.length = Some(dimension(cursor)?);
        if cursor.eat(",") {
            column.scale = Some(dimension(cursor)?);
        }
        cursor.expect(")")?;
    }

    // A length of 0 is replaced with 10 below, except for these types. `BINARY` keeps 0 because its values are padded
    // to its length.
    let keeps_zero = cursor.dialect.is_legacy
        || matches!(
            column.jdbc_type,
            jdbc::TIME | jdbc::TIMESTAMP | jdbc::TIMESTAMP_WITH_TIMEZONE | jdbc::BINARY
        );
    if column.length == Some(0) && !keeps_zero {
        column.length = Some(10);
    }

    match column.jdbc_type {
        jdbc::DECIMAL | jdbc::NUMERIC => {
            column.length = column.length.or(Some(10));
            column.scale = column.scale.or(Some(0));
        }
        jdbc::BIT | jdbc::NCHAR => column.length = column.length.or(Some(1)),
        _ if column.type_name == "VECTOR" && cursor.dialect.is_legacy => {
            column.length = column.length.or(Some(2048));
        }
        _ => {}
    }
    Some(())
}

/// Returns an `ENUM` or `SET` label as Debezium stores it, or re-escaped if [`ColumnDef::labels`] would decode that
/// form wrongly.
fn label(token: &Token<'_>, dialect: Dialect) -> String {
    let shown = text::literal(token, dialect);
    if token.kind != Kind::String {
        return shown;
    }
    let value = unescape(token.text, dialect.has_backslash_escapes());
    if unescape(&shown, true) == value {
        return shown;
    }
    format!("'{}'", value.replace('\\', "\\\\").replace('\'', "''"))
}

fn labels(cursor: &mut Cursor<'_>, column: &mut ColumnDef) -> Option<()> {
    cursor.expect("(")?;
    loop {
        let token = cursor.take(&[Kind::String, Kind::Hex, Kind::Bits])?;
        column.enum_values.push(label(token, cursor.dialect));
        if !cursor.eat(",") {
            break;
        }
    }
    let length = if column.type_name == "SET" {
        column.enum_values.len() * 2 - 1
    } else {
        1
    };
    column.length = i32::try_from(length).ok();
    cursor.expect(")")
}

fn signedness(cursor: &mut Cursor<'_>, column: &mut ColumnDef) {
    let start = cursor.at;
    while cursor.eat_any(&["SIGNED", "UNSIGNED", "ZEROFILL"]) {}
    let has = |word: &str| cursor.since(start).iter().any(|token| token.is(word));
    if has("UNSIGNED") || has("ZEROFILL") {
        column.type_name.push_str(" UNSIGNED");
    } else if has("SIGNED") {
        column.type_name.push_str(" SIGNED");
    }
    if has("ZEROFILL") {
        column.type_name.push_str(" ZEROFILL");
    }
}

/// Skips MariaDB's `COMPRESSED[=method]`.
pub(crate) fn eat_compression(cursor: &mut Cursor<'_>) -> bool {
    cursor.is_at("COMPRESSED") && (cursor.eat_assignment() || cursor.eat("COMPRESSED"))
}

fn charset(cursor: &mut Cursor<'_>, column: &mut ColumnDef) -> Option<()> {
    let mut is_binary = false;
    loop {
        if cursor.eat_charset_keyword() {
            column.charset =
                Some(cursor.name_or_string()?).filter(|name| !name.eq_ignore_ascii_case("default"));
        } else if cursor.eat("ASCII") {
            column.charset = Some("latin1".to_owned());
        } else if cursor.eat("UNICODE") {
            column.charset = Some("ucs2".to_owned());
        } else if cursor.eat("BYTE") {
            column.charset = Some("binary".to_owned());
        } else if cursor.eat("BINARY") {
            is_binary = true;
        } else if !eat_compression(cursor) {
            break;
        }
    }

    // Omit `BINARY` from an enumeration's type name, because Debezium does not recognize `ENUM BINARY` as an
    // enumeration, and publishes numbers instead of labels.
    let omits_binary = !column.enum_values.is_empty()
        || (cursor.dialect.is_legacy
            && (column.type_name.ends_with("VARYING")
                || matches!(column.type_name.as_str(), "CHARACTER" | "LONG" | "LONG VARCHAR")));
    if is_binary && !omits_binary {
        column.type_name.push_str(" BINARY");
    }
    if matches!(column.jdbc_type, jdbc::NCHAR | jdbc::NVARCHAR) {
        column.charset = Some("utf8".to_owned());
    }
    Some(())
}

/// Reads a type, and returns a column in which only the type is set. `SERIAL` keeps its name.
pub(crate) fn parse(cursor: &mut Cursor<'_>) -> Option<ColumnDef> {
    let type_name = first_word(cursor)?;
    let jdbc_type = match jdbc_type(&type_name)? {
        jdbc::TINYINT if !cursor.dialect.has_tinyint => jdbc::SMALLINT,
        other => other,
    };

    let mut column = ColumnDef {
        type_name,
        jdbc_type,
        ..ColumnDef::default()
    };
    more_words(cursor, &mut column);

    match column.type_name.as_str() {
        "ENUM" | "SET" => labels(cursor, &mut column)?,
        "NATIONAL" => return None,
        _ => dimensions(cursor, &mut column)?,
    }
    if column.is_text() {
        charset(cursor, &mut column)?;
    } else {
        signedness(cursor, &mut column);
    }
    Some(column)
}

/// Changes a text column with the character set `binary` to the binary type that the server creates for it.
pub(crate) fn resolve_binary_text(column: &mut ColumnDef) {
    if !column.is_text() || !column.has_binary_charset() {
        return;
    }
    let (jdbc_type, name) = match column.type_name.split(' ').next().unwrap_or_default() {
        "ENUM" | "SET" => return,
        "TINYTEXT" => (jdbc::BLOB, "TINYBLOB"),
        "TEXT" => (jdbc::BLOB, "BLOB"),
        "MEDIUMTEXT" | "LONG" => (jdbc::BLOB, "MEDIUMBLOB"),
        "LONGTEXT" => (jdbc::BLOB, "LONGBLOB"),
        _ if matches!(column.jdbc_type, jdbc::CHAR | jdbc::NCHAR) => (jdbc::BINARY, "BINARY"),
        _ => (jdbc::VARBINARY, "VARBINARY"),
    };
    column.jdbc_type = jdbc_type;
    column.charset = None;
    column.type_name = name.to_owned();
    column.type_expression = name.to_owned();
}
