//! MySQL and MariaDB table and column metadata. Result column types are mapped as the Java driver reports them.

use mysql_async::consts::{ColumnFlags, ColumnType};
use mysql_async::{Row, Value};
use towpath_sql_client::mysql::options::Behaviour;
use towpath_sql_client::table::TableId;

use super::clocks;
use crate::engines::mysql::text;
use crate::source::session::{ColumnFacts, FoundTable};
use crate::source::settings::Selection;
use crate::source::types::{Column, Digits, SqlType};

/// The ID of the `binary` character set, which marks non-text columns.
const BINARY_CHARSET: u16 = 63;

const SYSTEM_DATABASES: [&str; 4] = ["mysql", "information_schema", "performance_schema", "sys"];

/// Lists a table's columns. Parameters: database, table.
pub(super) const COLUMNS: &str = "SELECT column_name, is_nullable, extra FROM information_schema.columns \
     WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? ORDER BY ordinal_position";

/// Extra information needed to interpret a value's wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wire {
    Plain,
    /// Big-endian bits in bytes.
    Bits,
    /// The number of a year.
    Year,
    /// A date and time in UTC.
    Moment,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Kind {
    pub(super) sql_type: SqlType,
    pub(super) wire: Wire,
}

/// Builds the query that lists tables. Without a pattern, it covers only the URL's database and the databases that the
/// filter names literally.
pub(super) fn tables_query(
    selection: &Selection,
    current: Option<&str>,
    behaviour: &Behaviour,
) -> (String, Vec<Value>) {
    let mut sql = "SELECT table_schema, table_name, table_type FROM information_schema.tables".to_owned();
    let mut binds: Vec<Value> = Vec::new();
    if let Some(pattern) = &selection.catalog_pattern {
        sql.push_str(" WHERE table_schema LIKE ?");
        binds.push(pattern.as_str().into());
    } else if let Some(current) = current.filter(|_| behaviour.only_current_database) {
        binds.push(current.into());
        let named = selection
            .filter
            .containers(towpath_sql_client::database::Database::MySql);
        binds.extend(named.into_iter().map(Value::from));
        let places = vec!["?"; binds.len()].join(", ");
        sql.push_str(&format!(" WHERE table_schema IN ({places})"));
    }
    (sql, binds)
}

/// Parses a row of [`tables_query`].
pub(super) fn found_table(row: Row) -> Option<FoundTable> {
    let database = text(&row, 0)?;
    let name = text(&row, 1)?;
    let kind = text(&row, 2)?;
    let is_system = SYSTEM_DATABASES
        .iter()
        .any(|system| system.eq_ignore_ascii_case(&database));

    let kind = match (kind.as_str(), is_system) {
        ("BASE TABLE" | "SYSTEM VERSIONED", false) => "TABLE",
        ("BASE TABLE" | "SYSTEM VERSIONED", true) => "SYSTEM TABLE",
        ("VIEW", true) => "SYSTEM VIEW",
        ("TEMPORARY", _) => "LOCAL TEMPORARY",
        (other, _) => other,
    };
    Some(FoundTable {
        kind: kind.to_owned(),
        table: TableId {
            container: Some(database),
            name,
        },
    })
}

/// Parses a row of [`COLUMNS`].
pub(super) fn column_facts(row: Row) -> Option<ColumnFacts> {
    Some(ColumnFacts {
        name: text(&row, 0)?,
        nullable: !text(&row, 1)?.eq_ignore_ascii_case("NO"),
        auto_increment: text(&row, 2)?.to_ascii_lowercase().contains("auto_increment"),
    })
}

pub(super) fn kinds(columns: &[mysql_async::Column], behaviour: &Behaviour, in_utc: bool) -> Vec<Kind> {
    let kinds = columns.iter().map(|column| {
        let kind = kind(column, behaviour);
        let wire = if in_utc && clocks::is_moment(column) {
            Wire::Moment
        } else {
            kind.wire
        };
        Kind { wire, ..kind }
    });
    kinds.collect()
}

fn kind(column: &mysql_async::Column, behaviour: &Behaviour) -> Kind {
    let unsigned = column.flags().contains(ColumnFlags::UNSIGNED_FLAG);
    let wire = match column.column_type() {
        ColumnType::MYSQL_TYPE_BIT => Wire::Bits,
        ColumnType::MYSQL_TYPE_YEAR => Wire::Year,
        _ => Wire::Plain,
    };

    let sql_type = match column.column_type() {
        ColumnType::MYSQL_TYPE_TINY => {
            let is_bit = behaviour.tiny_int_1_is_bit && column.column_length() == 1 && !unsigned;
            match (is_bit, behaviour.transformed_bit_is_boolean) {
                (true, true) => SqlType::Boolean,
                (true, false) => SqlType::Bit,
                (false, _) => SqlType::TinyInt { unsigned },
            }
        }
        ColumnType::MYSQL_TYPE_BIT => bits(column.column_length()),
        ColumnType::MYSQL_TYPE_SHORT => SqlType::SmallInt { unsigned },
        ColumnType::MYSQL_TYPE_INT24 | ColumnType::MYSQL_TYPE_LONG => SqlType::Integer { unsigned },
        ColumnType::MYSQL_TYPE_LONGLONG => SqlType::BigInt,
        ColumnType::MYSQL_TYPE_YEAR if behaviour.year_is_date => SqlType::Date,
        ColumnType::MYSQL_TYPE_YEAR => SqlType::SmallInt { unsigned: true },
        ColumnType::MYSQL_TYPE_FLOAT => SqlType::Real,
        ColumnType::MYSQL_TYPE_DOUBLE => SqlType::Double,
        ColumnType::MYSQL_TYPE_DECIMAL | ColumnType::MYSQL_TYPE_NEWDECIMAL => {
            SqlType::Decimal(digits(column, unsigned))
        }
        ColumnType::MYSQL_TYPE_DATE | ColumnType::MYSQL_TYPE_NEWDATE => SqlType::Date,
        ColumnType::MYSQL_TYPE_TIME | ColumnType::MYSQL_TYPE_TIME2 => SqlType::Time,
        ColumnType::MYSQL_TYPE_DATETIME
        | ColumnType::MYSQL_TYPE_DATETIME2
        | ColumnType::MYSQL_TYPE_TIMESTAMP
        | ColumnType::MYSQL_TYPE_TIMESTAMP2 => SqlType::Timestamp,
        ColumnType::MYSQL_TYPE_JSON | ColumnType::MYSQL_TYPE_ENUM | ColumnType::MYSQL_TYPE_SET => {
            SqlType::Text
        }
        ColumnType::MYSQL_TYPE_GEOMETRY | ColumnType::MYSQL_TYPE_VECTOR => SqlType::Binary,
        ColumnType::MYSQL_TYPE_VARCHAR
        | ColumnType::MYSQL_TYPE_VAR_STRING
        | ColumnType::MYSQL_TYPE_STRING
        | ColumnType::MYSQL_TYPE_TINY_BLOB
        | ColumnType::MYSQL_TYPE_MEDIUM_BLOB
        | ColumnType::MYSQL_TYPE_LONG_BLOB
        | ColumnType::MYSQL_TYPE_BLOB => text_or_bytes(column),
        // A `NULL` literal in a query. The server never sends the other two types.
        ColumnType::MYSQL_TYPE_NULL | ColumnType::MYSQL_TYPE_TYPED_ARRAY | ColumnType::MYSQL_TYPE_UNKNOWN => {
            SqlType::Text
        }
    };
    Kind { sql_type, wire }
}

/// Returns the smallest type that holds `length` bits as a non-negative number. Up to eight bits map to one byte, as in
/// the Java driver.
fn bits(length: u32) -> SqlType {
    match length {
        0..=8 => SqlType::Bit,
        9..=15 => SqlType::SmallInt { unsigned: false },
        16..=31 => SqlType::Integer { unsigned: false },
        32..=63 => SqlType::BigInt,
        _ => SqlType::Binary,
    }
}

fn text_or_bytes(column: &mysql_async::Column) -> SqlType {
    let is_choice = column
        .flags()
        .intersects(ColumnFlags::ENUM_FLAG | ColumnFlags::SET_FLAG);
    if column.character_set() == BINARY_CHARSET && !is_choice {
        SqlType::Binary
    } else {
        SqlType::Text
    }
}

/// Derives the precision from the column length, which includes the sign and any decimal point.
fn digits(column: &mysql_async::Column, unsigned: bool) -> Digits {
    let scale = i32::from(column.decimals());
    let beside_digits = u32::from(scale > 0) + u32::from(!unsigned);
    Digits::Fixed {
        precision: column.column_length().saturating_sub(beside_digits),
        scale,
    }
}

pub(super) fn columns(columns: &[mysql_async::Column], kinds: &[Kind]) -> Vec<Column> {
    let described = columns.iter().zip(kinds).map(|(column, kind)| Column {
        name: column.name_str().into_owned(),
        sql_type: kind.sql_type,
        dimensions: 0,
        optional: !column.flags().contains(ColumnFlags::NOT_NULL_FLAG),
        grows: false,
    });
    described.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bit_column_maps_to_a_type_wide_enough_for_its_length() {
        for (length, expected) in [
            (1, SqlType::Bit),
            (8, SqlType::Bit),
            (12, SqlType::SmallInt { unsigned: false }),
            (31, SqlType::Integer { unsigned: false }),
            (63, SqlType::BigInt),
            (64, SqlType::Binary),
        ] {
            assert_eq!(bits(length), expected, "{length}");
        }
    }
}
