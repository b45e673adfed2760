//! The storage types of columns. The types in a binlog table map must agree with them.

use towpath_mysql_wire::LoggedColumn;
use towpath_mysql_wire::column_type::{
    BIT, BLOB, BLOB_COMPRESSED, DATE, DATETIME, DATETIME2, DOUBLE, ENUM, FLOAT, GEOMETRY, INT24, JSON, LONG,
    LONGLONG, NEWDATE, NEWDECIMAL, SET, SHORT, STRING, TIME, TIME2, TIMESTAMP, TIMESTAMP2, TINY, VAR_STRING,
    VARCHAR, VARCHAR_COMPRESSED, VECTOR, YEAR,
};

/// A storage type. The temporal variants hold the number of digits after the seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Storage {
    /// An integer with this many bytes.
    Integer(u8),
    Float,
    Double,
    /// A double, or a float if the table was created with `REAL_AS_FLOAT` in `sql_mode`.
    Real,
    Decimal {
        precision: u8,
        scale: u8,
    },
    Bit,
    /// Any text or binary string. The server changes between these types implicitly, for example when it converts a
    /// table to a wider character set.
    String,
    Json,
    Enum,
    Set,
    Year,
    Date,
    Time(u8),
    DateTime(u8),
    Timestamp(u8),
    Geometry,
    Vector,
    Unknown,
}

impl Storage {
    pub(crate) fn fits(self, logged: LoggedColumn) -> bool {
        match (self, logged.kind) {
            (Self::Decimal { precision, scale }, NEWDECIMAL) => {
                logged.metadata.to_be_bytes() == [precision, scale]
            }
            (Self::Time(digits), TIME2)
            | (Self::DateTime(digits), DATETIME2)
            | (Self::Timestamp(digits), TIMESTAMP2) => logged.metadata == u16::from(digits),
            (Self::Integer(1), TINY)
            | (Self::Integer(2), SHORT)
            | (Self::Integer(3), INT24)
            | (Self::Integer(4), LONG)
            | (Self::Integer(8), LONGLONG)
            | (Self::Float | Self::Real, FLOAT)
            | (Self::Double | Self::Real, DOUBLE)
            | (Self::Bit, BIT)
            | (Self::String, STRING | VARCHAR | VAR_STRING | VARCHAR_COMPRESSED)
            | (Self::String | Self::Json, BLOB | BLOB_COMPRESSED)
            | (Self::Json, JSON)
            | (Self::Enum, ENUM)
            | (Self::Set, SET)
            | (Self::Year, YEAR)
            | (Self::Date, DATE | NEWDATE)
            | (Self::Time(0), TIME)
            | (Self::DateTime(0), DATETIME)
            | (Self::Timestamp(0), TIMESTAMP)
            | (Self::Geometry, GEOMETRY)
            | (Self::Vector, VECTOR | VARCHAR)
            | (Self::Unknown, _) => true,
            _ => false,
        }
    }
}
