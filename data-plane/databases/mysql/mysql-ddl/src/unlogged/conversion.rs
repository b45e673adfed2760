//! Whether the values of a column survive a change of its type.

use crate::{ColumnDef, jdbc};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Conversion {
    /// The type is the same, is a string type whose length has grown, or has labels appended.
    Unchanged,
    Lossless,
    Lossy,
}

/// A normalized column type, which is the same for all spellings of the type.
#[derive(PartialEq)]
enum Type<'a> {
    Integer {
        bytes: u8,
        is_unsigned: bool,
    },
    /// A string that is read without padding. `capacity` is comparable only within a family.
    String {
        family: &'static str,
        capacity: i32,
    },
    Labels(&'a str, Vec<String>),
    Other {
        name: &'a str,
        length: Option<i32>,
        scale: Option<i32>,
        is_unsigned: bool,
    },
}

impl<'a> Type<'a> {
    fn from_column(column: &'a ColumnDef) -> Self {
        let name = column.type_name.split(' ').next().unwrap_or_default();
        let is_unsigned = column.type_name.contains("UNSIGNED");
        let integer = |bytes| Self::Integer { bytes, is_unsigned };
        let string = |family, capacity| Self::String { family, capacity };
        let large = |rank| string(if column.is_text() { "TEXT" } else { "BLOB" }, rank);
        let other = |name, length| Self::Other {
            name,
            length,
            scale: column.scale,
            is_unsigned,
        };

        match (name, column.jdbc_type, column.length) {
            ("TINYINT" | "INT1" | "BOOL" | "BOOLEAN", ..) => integer(1),
            ("SMALLINT" | "INT2", ..) => integer(2),
            ("MEDIUMINT" | "MIDDLEINT" | "INT3", ..) => integer(3),
            ("INT" | "INTEGER" | "INT4", ..) => integer(4),
            ("BIGINT" | "INT8", ..) => integer(8),
            ("ENUM" | "SET", ..) => Self::Labels(name, column.labels()),
            ("TINYTEXT" | "TINYBLOB", ..) => large(1),
            ("TEXT" | "BLOB", _, None) => large(2),
            ("MEDIUMTEXT" | "MEDIUMBLOB" | "LONG", ..) => large(3),
            ("LONGTEXT" | "LONGBLOB", ..) => large(4),
            ("TEXT", _, length) => other(name, length),
            (_, jdbc::CHAR | jdbc::NCHAR, length) => string("CHAR", length.unwrap_or(1)),
            (_, jdbc::VARCHAR | jdbc::NVARCHAR, Some(length)) => string("VARCHAR", length),
            (_, jdbc::VARBINARY, Some(length)) => string("VARBINARY", length),
            (_, jdbc::DECIMAL | jdbc::NUMERIC, length) => other("DECIMAL", length),
            ("TIME" | "DATETIME" | "TIMESTAMP", _, Some(0)) | ("YEAR", _, Some(4)) => other(name, None),
            (_, _, length) => other(name, length),
        }
    }
}

impl Conversion {
    /// Classifies a change of a column. In strict mode, the server rejects the statement if an integer does not fit its
    /// new type.
    pub(super) fn between(old: &ColumnDef, new: &ColumnDef, is_strict: bool) -> Self {
        let of_type = match (Type::from_column(old), Type::from_column(new)) {
            (from, to) if from == to => Self::Unchanged,
            (
                Type::String { family, capacity },
                Type::String {
                    family: new_family,
                    capacity: new_capacity,
                },
            ) if family == new_family && capacity < new_capacity => Self::Unchanged,
            (
                Type::Integer { bytes, is_unsigned },
                Type::Integer {
                    bytes: new_bytes,
                    is_unsigned: stays_unsigned,
                },
            ) if bytes < new_bytes && (is_strict || is_unsigned || !stays_unsigned) => Self::Lossless,
            (Type::Labels(name, labels), Type::Labels(new_name, new_labels))
                if name == new_name && new_labels.starts_with(&labels) =>
            {
                Self::Unchanged
            }
            _ => Self::Lossy,
        };

        let of_charset = match (charset(old), charset(new)) {
            (from, to) if from == to => Self::Unchanged,
            (_, Some(to)) if to == "utf8mb4" => Self::Lossless,
            _ => Self::Lossy,
        };
        of_type.max(of_charset)
    }
}

fn charset(column: &ColumnDef) -> Option<String> {
    Some(column.charset.as_ref()?.to_ascii_lowercase().replace("mb3", ""))
}
