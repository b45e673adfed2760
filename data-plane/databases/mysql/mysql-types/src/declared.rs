//! Spells a column's type as `information_schema.COLUMNS.COLUMN_TYPE` does, but without display widths. All synonyms
//! give the same text, so a table's DDL and the server's definition of it agree.

use towpath_mysql_ddl::shape::max_character_bytes;
use towpath_mysql_ddl::{ColumnDef, TableDef, jdbc};

use crate::mapping::{Kind, is_character, split_name};
use crate::storage::Storage;

/// The schema parameter that holds the spelling.
pub(crate) const PARAMETER: &str = "__towpath.source.column.type";

/// Returns the normalized spelling of the column's type, or `None` for an unknown type.
pub(crate) fn spell(table: &TableDef, column: &ColumnDef, kind: &Kind, storage: Storage) -> Option<String> {
    let name = column.type_name.to_ascii_lowercase();
    let (base, attributes) = split_name(&name);
    let is_unsigned = base == "serial" || attributes.contains("unsigned") || attributes.contains("zerofill");
    let sign = if is_unsigned { " unsigned" } else { "" };
    // Keep the precision and scale of a float. Unlike a display width, the scale rounds the column's values.
    let float = |name: &str| match column.length.zip(column.scale) {
        Some((precision, scale)) => format!("{name}({precision},{scale}){sign}"),
        None => format!("{name}{sign}"),
    };

    Some(match storage {
        Storage::Integer(1) => format!("tinyint{sign}"),
        Storage::Integer(2) => format!("smallint{sign}"),
        Storage::Integer(3) => format!("mediumint{sign}"),
        Storage::Integer(4) => format!("int{sign}"),
        Storage::Integer(_) => format!("bigint{sign}"),
        Storage::Float => float("float"),
        Storage::Double | Storage::Real => float("double"),
        Storage::Decimal { precision, scale } => format!("decimal({precision},{scale}){sign}"),
        Storage::Bit => format!("bit({})", column.length.unwrap_or(1)),
        Storage::Enum | Storage::Set => {
            let labels: Vec<String> = column.labels().iter().map(|label| quoted(label)).collect();
            format!("{base}({})", labels.join(","))
        }
        Storage::Time(0) | Storage::DateTime(0) | Storage::Timestamp(0) => base.to_owned(),
        Storage::Time(digits) | Storage::DateTime(digits) | Storage::Timestamp(digits) => {
            format!("{base}({digits})")
        }
        // Use the long name, because only MySQL knows `geomcollection`.
        Storage::Geometry if base == "geomcollection" => "geometrycollection".to_owned(),
        Storage::Vector => format!("vector({})", column.length.unwrap_or(2048)),
        Storage::String if matches!(kind, Kind::Text(_) | Kind::Binary { .. }) => string(table, column, base),
        Storage::String | Storage::Json | Storage::Year | Storage::Date | Storage::Geometry => {
            base.to_owned()
        }
        Storage::Unknown => return None,
    })
}

fn string(table: &TableDef, column: &ColumnDef, base: &str) -> String {
    let is_text = is_character(column);
    let (small, large) = if is_text {
        ("char", "text")
    } else {
        ("binary", "blob")
    };
    let length = column.length.unwrap_or(1);

    match base {
        "long" => format!("medium{large}"),
        // For `TEXT(n)` and `BLOB(n)`, the server picks the smallest type that holds n characters.
        "text" | "blob" if column.length.is_some() => {
            let charset = column.charset.as_ref().or(table.charset.as_ref());
            let width = charset
                .filter(|_| is_text)
                .map_or(1, |name| max_character_bytes(name));
            match i64::from(length) * width {
                ..0x100 => format!("tiny{large}"),
                0x100..0x1_0000 => large.to_owned(),
                0x1_0000..0x100_0000 => format!("medium{large}"),
                _ => format!("long{large}"),
            }
        }
        _ if base.ends_with(large) => base.to_owned(),
        _ if matches!(column.jdbc_type, jdbc::CHAR | jdbc::NCHAR | jdbc::BINARY) => {
            format!("{small}({length})")
        }
        _ => format!("var{small}({length})"),
    }
}

fn quoted(label: &str) -> String {
    let mut text = String::from("'");
    for character in label.chars() {
        match character {
            '\'' => text.push_str("''"),
            '\\' => text.push_str("\\\\"),
            '\0' => text.push_str("\\0"),
            '\n' => text.push_str("\\n"),
            '\r' => text.push_str("\\r"),
            _ => text.push(character),
        }
    }
    text + "'"
}
