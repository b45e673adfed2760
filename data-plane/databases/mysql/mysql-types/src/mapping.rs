//! Chooses the representation of a column's values, from its type and the settings.

use bytestring::ByteString;
use towpath_cdc::modes::{BinaryMode, DecimalMode};
use towpath_cdc::temporal::Unit;
use towpath_mysql_ddl::{ColumnDef, TableDef, jdbc};

use crate::TypeOptions;
use crate::storage::Storage;
use crate::string::Encoding;

/// A type together with its representation. It decides both the schema and the conversion.
#[derive(Clone, Debug)]
pub(crate) enum Kind {
    Integer {
        target: Target,
        is_unsigned: bool,
    },
    Year {
        /// Whether the type is MariaDB's `YEAR(2)`.
        is_short: bool,
    },
    Float32,
    Float64,
    Decimal(DecimalFormat),
    Bit,
    Bits {
        length: u8,
    },
    Text(Encoding),
    /// A binary string. Values are padded to `width`, because the binlog omits the trailing zeros of a `BINARY`.
    Binary {
        mode: BinaryMode,
        width: u8,
    },
    Json,
    Enum(Vec<ByteString>),
    Set(Vec<ByteString>),
    Date(Unit),
    Time(Unit),
    /// A `TIME`, represented as the server's text because its value need not be a time of day.
    TimeText {
        digits: u8,
    },
    DateTime(Unit),
    /// A `DATE`, `DATETIME` or `TIMESTAMP`, represented as the server's text because it can be a zero date. A `DATE`
    /// has no `digits`.
    DateText {
        digits: Option<u8>,
    },
    Timestamp {
        digits: u8,
        /// Whether the zero value in the log is 1970-01-01, as it is before Debezium 3.6.
        zero_is_epoch: bool,
    },
    Point,
    Geometry,
    Vector,
    Uuid,
    Inet4,
    Inet6,
    /// A column that is omitted from records.
    Unmapped,
}

/// The Connect type that an integer column is converted to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// Every number except 0 is true.
    Boolean,
    /// Only 0 and 1 can be converted.
    ExactBoolean,
    Int8,
    Int16,
    Int32,
    /// The upper half of `BIGINT UNSIGNED` becomes negative.
    Int64,
    /// The upper half of `BIGINT UNSIGNED` cannot be converted.
    ExactInt64,
    /// Only for `BIGINT UNSIGNED`.
    Decimal,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DecimalFormat {
    pub(crate) mode: DecimalMode,
    pub(crate) precision: u8,
    pub(crate) scale: u8,
}

/// Splits a type's name in upper case into its first word and its attributes, such as `INT` and `UNSIGNED`.
pub(crate) fn split_name(type_name: &str) -> (&str, &str) {
    type_name.split_once([' ', '(']).unwrap_or((type_name, ""))
}

pub(crate) fn is_character(column: &ColumnDef) -> bool {
    matches!(
        column.jdbc_type,
        jdbc::CHAR | jdbc::VARCHAR | jdbc::NCHAR | jdbc::NVARCHAR
    )
}

fn small(number: Option<i32>) -> Option<u8> {
    u8::try_from(number?).ok()
}

/// Returns a column's representation, and how the server stores it.
pub(crate) fn map(table: &TableDef, column: &ColumnDef, options: &TypeOptions) -> (Kind, Storage) {
    let (kind, storage) = map_as_debezium(table, column, options);
    if options.modes.keeps_lossy_as_text {
        (lossless(kind, storage, options), storage)
    } else {
        (kind, storage)
    }
}

/// The representation with `lossy.type.handling.mode=string`. It depends on the storage, not on how DDL spells the type.
fn lossless(kind: Kind, storage: Storage, options: &TypeOptions) -> Kind {
    match (kind, storage) {
        (Kind::Integer { target, is_unsigned }, Storage::Integer(width)) => {
            let target = match (width, is_unsigned) {
                _ if target == Target::Boolean => Target::Boolean,
                (1, false) => Target::Int8,
                (1, true) | (2, false) => Target::Int16,
                (2 | 3, _) | (4, false) => Target::Int32,
                (8, true) => Target::Decimal,
                _ => Target::Int64,
            };
            Kind::Integer { target, is_unsigned }
        }
        (_, Storage::Float) => Kind::Float32,
        (_, Storage::Real) => Kind::Float64,
        (_, Storage::Time(digits)) => Kind::TimeText { digits },
        (_, Storage::Date) => Kind::DateText { digits: None },
        (_, Storage::DateTime(digits) | Storage::Timestamp(digits)) => {
            Kind::DateText { digits: Some(digits) }
        }
        (_, Storage::Unknown) => Kind::Binary {
            mode: options.modes.binary,
            width: 0,
        },
        (kind, _) => kind,
    }
}

fn map_as_debezium(table: &TableDef, column: &ColumnDef, options: &TypeOptions) -> (Kind, Storage) {
    let name = column.type_name.to_ascii_uppercase();
    let (base, attributes) = split_name(&name);
    let integer = |width| {
        let target = if is_selected_as_boolean(table, column, &name, options) {
            Target::Boolean
        } else {
            integer_target(width, column, &name, options)
        };
        let is_unsigned =
            base == "SERIAL" || attributes.contains("UNSIGNED") || attributes.contains("ZEROFILL");
        (Kind::Integer { target, is_unsigned }, Storage::Integer(width))
    };

    match base {
        "TINYINT" | "INT1" | "BOOL" | "BOOLEAN" => integer(1),
        "SMALLINT" | "INT2" => integer(2),
        "MEDIUMINT" | "INT3" | "MIDDLEINT" => integer(3),
        "INT" | "INTEGER" | "INT4" => integer(4),
        "BIGINT" | "INT8" | "SERIAL" => integer(8),
        "FLOAT" | "FLOAT4" if column.scale.is_none() && column.length > Some(24) => {
            (Kind::Float64, Storage::Double)
        }
        "FLOAT" if column.scale.is_none() && matches!(attributes, "" | "UNSIGNED" | "UNSIGNED ZEROFILL") => {
            (Kind::Float32, Storage::Float)
        }
        "FLOAT" | "FLOAT4" => (Kind::Float64, Storage::Float),
        "REAL" => (Kind::Float32, Storage::Real),
        "DOUBLE" | "FLOAT8" => (Kind::Float64, Storage::Double),
        "DECIMAL" | "DEC" | "NUMERIC" | "FIXED" => {
            // The server reads a precision of zero as the default.
            let precision = small(column.length).filter(|&digits| digits > 0).unwrap_or(10);
            let mode = options.modes.decimal;
            let scale = small(column.scale).unwrap_or(0);
            let format = DecimalFormat {
                mode,
                precision,
                scale,
            };
            (Kind::Decimal(format), Storage::Decimal { precision, scale })
        }
        "BIT" => match small(column.length) {
            Some(length @ 2..) => (Kind::Bits { length }, Storage::Bit),
            _ => (Kind::Bit, Storage::Bit),
        },
        _ => temporal(base, column, options).unwrap_or_else(|| other(base, table, column, options)),
    }
}

fn is_selected_as_boolean(table: &TableDef, column: &ColumnDef, name: &str, options: &TypeOptions) -> bool {
    let selector = options.tiny_int_one_is_boolean.as_ref();
    (matches!(name, "BOOL" | "BOOLEAN")
        || (matches!(name, "TINYINT" | "TINYINT UNSIGNED") && column.length == Some(1)))
        && selector
            .is_some_and(|names| names.is_empty() || names.matches(&format!("{}.{}", table.id, column.name)))
}

fn integer_target(width: u8, column: &ColumnDef, name: &str, options: &TypeOptions) -> Target {
    let (base, attributes) = split_name(name);
    // `ZEROFILL` without `UNSIGNED` is unsigned too, but Debezium gives it the schema of the signed type.
    let is_widened = match base {
        "BOOL" | "BOOLEAN" if !options.boolean_is_tiny_int => return Target::ExactBoolean,
        "SERIAL" => true,
        "INTEGER" if !options.is_since_3(6) => false,
        _ => matches!(attributes, "UNSIGNED" | "UNSIGNED ZEROFILL"),
    };
    let is_unsigned = base == "SERIAL" || attributes.contains("UNSIGNED") || attributes.contains("ZEROFILL");
    match (width, is_widened) {
        (1, false) if matches!(column.jdbc_type, jdbc::TINYINT | jdbc::BOOLEAN) && options.is_since_3(7) => {
            Target::Int8
        }
        (1, _) | (2, false) => Target::Int16,
        (2 | 3, _) | (4, false) => Target::Int32,
        (8, true) if options.bigint_unsigned_is_precise => Target::Decimal,
        (8, _) if is_unsigned && !options.bigint_unsigned_wraps => Target::ExactInt64,
        _ => Target::Int64,
    }
}

fn temporal(base: &str, column: &ColumnDef, options: &TypeOptions) -> Option<(Kind, Storage)> {
    let mode = options.modes.time;
    let digits = small(column.length).unwrap_or(0);
    let unit = Unit::new(mode, digits.into());
    Some(match base {
        "YEAR" => (
            Kind::Year {
                is_short: digits == 2,
            },
            Storage::Year,
        ),
        "DATE" => (Kind::Date(unit), Storage::Date),
        "TIME" => (
            Kind::Time(Unit::for_time(mode, digits.into())),
            Storage::Time(digits),
        ),
        "DATETIME" => (Kind::DateTime(unit), Storage::DateTime(digits)),
        "TIMESTAMP" => {
            let zero_is_epoch = !options.is_since_3(6);
            (
                Kind::Timestamp {
                    digits,
                    zero_is_epoch,
                },
                Storage::Timestamp(digits),
            )
        }
        _ => return None,
    })
}

fn other(base: &str, table: &TableDef, column: &ColumnDef, options: &TypeOptions) -> (Kind, Storage) {
    let labels = || column.labels().into_iter().map(ByteString::from).collect();
    let since_3 = |minor, kind| {
        if options.is_since_3(minor) || options.includes_unknown || options.modes.keeps_lossy_as_text {
            kind
        } else {
            Kind::Unmapped
        }
    };
    let mode = options.modes.binary;

    match base {
        "ENUM" => (Kind::Enum(labels()), Storage::Enum),
        "SET" => (Kind::Set(labels()), Storage::Set),
        // MariaDB's JSON is another name for LONGTEXT.
        "JSON" => (Kind::Json, Storage::Json),
        "POINT" => (Kind::Point, Storage::Geometry),
        "GEOMETRY" | "LINESTRING" | "POLYGON" | "MULTIPOINT" | "MULTILINESTRING" | "MULTIPOLYGON"
        | "GEOMETRYCOLLECTION" | "GEOMCOLLECTION" => (Kind::Geometry, Storage::Geometry),
        "VECTOR" => (since_3(0, Kind::Vector), Storage::Vector),
        "UUID" => (since_3(2, Kind::Uuid), Storage::String),
        "INET4" => (Kind::Inet4, Storage::String),
        "INET6" => (Kind::Inet6, Storage::String),
        _ if is_character(column) => {
            let charset = column.charset.as_ref().or(table.charset.as_ref());
            (
                Kind::Text(Encoding::new(charset.map(String::as_str))),
                Storage::String,
            )
        }
        _ if column.jdbc_type == jdbc::BINARY => {
            let width = small(column.length).unwrap_or(1);
            (Kind::Binary { mode, width }, Storage::String)
        }
        _ if matches!(column.jdbc_type, jdbc::VARBINARY | jdbc::BLOB) => {
            (Kind::Binary { mode, width: 0 }, Storage::String)
        }
        _ if options.includes_unknown => (Kind::Binary { mode, width: 0 }, Storage::Unknown),
        _ => (Kind::Unmapped, Storage::Unknown),
    }
}
