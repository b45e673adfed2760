//! Determines a statement's result columns before running it. The statement can then be unnamed, as poolers such as
//! PgBouncer require, and columns of types that the client cannot decode can be cast to text.

use std::time::Duration;

use tokio_postgres::types::{Kind as TypeKind, Type};
use tokio_postgres::{Column as Prepared, Row};
use towpath_sql_client::error::DbError;

use crate::source::statement::Bind;
use crate::source::types::{Column, Digits, SqlType};

/// Lists a table's columns and types. Parameter: the table name as written in the statement. Domain columns are
/// described by their base type, as in query results.
pub(super) const OF_TABLE: &str = "WITH RECURSIVE described AS (\
     SELECT attnum, attname, attnotnull, attndims::int4, atttypid, atttypmod FROM pg_catalog.pg_attribute \
     WHERE attrelid = $1::text::regclass AND attnum > 0 AND NOT attisdropped \
     UNION ALL \
     SELECT d.attnum, d.attname, d.attnotnull, GREATEST(d.attndims, t.typndims), t.typbasetype, t.typtypmod \
     FROM described d JOIN pg_catalog.pg_type t ON t.oid = d.atttypid WHERE t.typtype = 'd') \
     SELECT d.attname::text, d.atttypid::oid, t.typname::text, t.typcategory = 'A', d.atttypmod::int4, d.attnotnull, \
     d.attndims::int4 FROM described d JOIN pg_catalog.pg_type t ON t.oid = d.atttypid \
     WHERE t.typtype <> 'd' ORDER BY d.attnum";

/// Lists the nullability and array dimensions of table columns. Parameter: an array of table OIDs.
pub(super) const ORIGINS: &str = "SELECT attrelid, attnum, attnotnull, attndims::int4 FROM pg_catalog.pg_attribute \
     WHERE attrelid = ANY($1) AND attnum > 0";

/// PostgreSQL's limit on array dimensions.
const MAX_DIMENSIONS: i32 = 6;
/// PostgreSQL's timestamps have microseconds.
const MAX_FRACTION_DIGITS: u32 = 6;

/// How to decode a value or an array element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Bool,
    /// A bit string of this length.
    Bits(u32),
    Int2,
    Int4,
    Int8,
    Oid,
    Float4,
    Float8,
    Numeric,
    Text,
    Jsonb,
    Uuid,
    Bytea,
    Date,
    Time,
    TimeTz,
    Timestamp,
    TimestampTz,
}

/// A column as the server describes it.
#[derive(Clone, Debug)]
pub(super) struct Described {
    name: String,
    type_id: u32,
    type_name: String,
    is_array: bool,
    modifier: i32,
    not_null: bool,
    dimensions: i32,
}

/// Catalog information for a result column that comes directly from a table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    table: u32,
    column: i16,
    not_null: bool,
    dimensions: i32,
}

impl Described {
    /// Parses a row of [`OF_TABLE`].
    pub(super) fn from_row(row: &Row) -> Result<Self, tokio_postgres::Error> {
        Ok(Self {
            name: row.try_get(0)?,
            type_id: row.try_get(1)?,
            type_name: row.try_get(2)?,
            is_array: row.try_get(3)?,
            modifier: row.try_get(4)?,
            not_null: row.try_get(5)?,
            dimensions: row.try_get(6)?,
        })
    }

    /// Describes a column of a prepared statement. A column that does not come from a table is nullable.
    pub(super) fn from_prepared(column: &Prepared, origins: &[Origin]) -> Self {
        let origin = column.table_oid().zip(column.column_id());
        let origin = origins
            .iter()
            .find(|known| Some((known.table, known.column)) == origin);
        Self {
            name: column.name().to_owned(),
            type_id: column.type_().oid(),
            type_name: column.type_().name().to_owned(),
            is_array: matches!(column.type_().kind(), TypeKind::Array(_)),
            modifier: column.type_modifier(),
            not_null: origin.is_some_and(|origin| origin.not_null),
            dimensions: origin.map_or(0, |origin| origin.dimensions),
        }
    }
}

impl Origin {
    /// Parses a row of [`ORIGINS`].
    pub(super) fn from_row(row: &Row) -> Result<Self, tokio_postgres::Error> {
        Ok(Self {
            table: row.try_get(0)?,
            column: row.try_get(1)?,
            not_null: row.try_get(2)?,
            dimensions: row.try_get(3)?,
        })
    }
}

/// The columns of a result and how to decode them.
#[derive(Debug)]
pub(super) struct Shape {
    pub(super) columns: Vec<Column>,
    pub(super) kinds: Vec<Kind>,
    /// The cast expression that each column needs, if any, with `?` standing for the column name.
    casts: Vec<Option<&'static str>>,
    described: Vec<Described>,
}

impl Shape {
    pub(super) fn new(described: Vec<Described>) -> Self {
        let mut shape = Self {
            columns: Vec::new(),
            kinds: Vec::new(),
            casts: Vec::new(),
            described,
        };
        for column in &shape.described {
            let reading = reading(column);
            let dimensions = column.dimensions.clamp(1, MAX_DIMENSIONS);
            let dimensions = if column.is_array { dimensions } else { 0 };
            shape.columns.push(Column {
                name: column.name.clone(),
                sql_type: reading.sql_type,
                dimensions: u8::try_from(dimensions).unwrap_or_default(),
                optional: !column.not_null,
                grows: false,
            });
            shape.kinds.push(reading.kind);
            shape.casts.push(reading.cast);
        }
        shape
    }

    /// Whether a result of [`Self::statement`] has the columns of this shape.
    pub(super) fn describes(&self, columns: &[tokio_postgres::Column]) -> bool {
        let mut expected = self.described.iter().zip(&self.casts).zip(columns);
        columns.len() == self.described.len()
            && expected.all(|((described, cast), column)| {
                cast.is_some() || described.type_id == column.type_().oid()
            })
    }

    /// Wraps the statement to cast its columns to decodable types. Row order is preserved, because the server sorts in
    /// the inner query and has no reason to reorder afterwards.
    pub(super) fn statement(&self, sql: &str) -> String {
        if self.casts.iter().all(Option::is_none) {
            return sql.to_owned();
        }
        let names: Vec<String> = (0..self.casts.len()).map(|index| format!("c{index}")).collect();
        let cast = |(name, cast): (&String, &Option<&str>)| cast.unwrap_or("?").replace('?', name);
        let selected: Vec<String> = names.iter().zip(&self.casts).map(cast).collect();
        // The newline keeps a trailing line comment from swallowing the parenthesis.
        format!(
            "SELECT {} FROM ({sql}\n) AS cast_rows({})",
            selected.join(", "),
            names.join(", ")
        )
    }

    /// Returns the type of `COALESCE` over these columns, which is the widest of their types.
    pub(super) fn moment_type(&self, columns: &[String]) -> Result<Type, DbError> {
        let names: Vec<&str> = self.described.iter().map(|column| column.name.as_str()).collect();
        let mut widest = 0;
        let ranked = [Type::DATE, Type::TIMESTAMP, Type::TIMESTAMPTZ];
        for name in columns {
            let Some(index) = crate::source::rows::find_name(&names, name) else {
                continue; // `RowSink` reports the missing column with a better message.
            };
            let column = &self.described[index];
            let rank = ranked.iter().position(|kind| kind.oid() == column.type_id);
            widest = widest.max(rank.ok_or_else(|| {
                DbError::Setting(format!(
                    "the timestamp column \"{name}\" is of type `{}`; use one of type `timestamp`, `timestamptz` or `date`",
                    column.type_name
                ))
            })?);
        }
        Ok(ranked[widest].clone())
    }

    /// Rounds the upper time bound down to the precision of the timestamp columns. For example, until the current
    /// second is over, new rows in a `timestamp(0)` column get the same time as earlier rows.
    pub(super) fn with_rounded_end(&self, binds: &[Bind], columns: &[String]) -> Vec<Bind> {
        let names: Vec<&str> = self.described.iter().map(|column| column.name.as_str()).collect();
        let indexes = columns
            .iter()
            .filter_map(|name| crate::source::rows::find_name(&names, name));
        let digits = indexes.filter_map(|index| u32::try_from(self.described[index].modifier).ok());
        let step = 10_i64.pow(MAX_FRACTION_DIGITS - digits.fold(MAX_FRACTION_DIGITS, u32::min));
        let rounded = binds.iter().map(|bind| match *bind {
            Bind::End(end) => {
                let excess = end.micros().rem_euclid(step).unsigned_abs();
                Bind::End(end.minus(Duration::from_micros(excess)))
            }
            other => other,
        });
        rounded.collect()
    }
}

struct Reading {
    sql_type: SqlType,
    kind: Kind,
    cast: Option<&'static str>,
}

fn reading(column: &Described) -> Reading {
    let known = Type::from_oid(column.type_id);
    let single = known.as_ref().map(|known| match known.kind() {
        TypeKind::Array(element) if column.is_array => element,
        _ => known,
    });

    // Have the server cast `money` to `numeric`, because only the server knows its scale.
    if single == Some(&Type::MONEY) {
        return Reading {
            sql_type: SqlType::Double,
            kind: Kind::Numeric,
            cast: Some(if column.is_array {
                "?::numeric[]"
            } else {
                "?::numeric"
            }),
        };
    }

    match single.and_then(|single| types(single, column.modifier)) {
        Some((sql_type, kind)) => Reading {
            sql_type,
            kind,
            cast: None,
        },
        None => Reading {
            sql_type: SqlType::Text,
            kind: Kind::Text,
            cast: Some(as_text(single, column.is_array)),
        },
    }
}

/// Returns the expression that converts a column to its usual text form. For `inet`, a plain cast would append `/32` to
/// a host address.
fn as_text(kind: Option<&Type>, is_array: bool) -> &'static str {
    match (kind == Some(&Type::INET), is_array) {
        (true, false) => "textin(inet_out(?))",
        (true, true) => "?::text::text[]",
        (false, false) => "?::text",
        (false, true) => "?::text[]",
    }
}

/// Maps a PostgreSQL type. Returns `None` if its binary format is not supported.
fn types(kind: &Type, modifier: i32) -> Option<(SqlType, Kind)> {
    Some(match *kind {
        Type::BOOL => (SqlType::Boolean, Kind::Bool),
        Type::BIT => bits(modifier),
        Type::INT2 => (SqlType::SmallInt { unsigned: false }, Kind::Int2),
        Type::INT4 => (SqlType::Integer { unsigned: false }, Kind::Int4),
        Type::INT8 => (SqlType::BigInt, Kind::Int8),
        Type::OID => (SqlType::BigInt, Kind::Oid),
        Type::FLOAT4 => (SqlType::Real, Kind::Float4),
        Type::FLOAT8 => (SqlType::Double, Kind::Float8),
        Type::NUMERIC => (SqlType::Numeric(digits(modifier)), Kind::Numeric),
        Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME | Type::CHAR | Type::JSON | Type::XML => {
            (SqlType::Text, Kind::Text)
        }
        Type::JSONB => (SqlType::Text, Kind::Jsonb),
        Type::UUID => (SqlType::Text, Kind::Uuid),
        Type::BYTEA => (SqlType::Binary, Kind::Bytea),
        Type::DATE => (SqlType::Date, Kind::Date),
        Type::TIME => (SqlType::Time, Kind::Time),
        Type::TIMETZ => (SqlType::Time, Kind::TimeTz),
        Type::TIMESTAMP => (SqlType::Timestamp, Kind::Timestamp),
        Type::TIMESTAMPTZ => (SqlType::Timestamp, Kind::TimestampTz),
        _ => return None,
    })
}

fn bits(modifier: i32) -> (SqlType, Kind) {
    let length = u32::try_from(modifier).unwrap_or(1);
    let sql_type = match length {
        0 | 1 => SqlType::Boolean,
        2..=8 => SqlType::Bit,
        _ => SqlType::Binary,
    };
    (sql_type, Kind::Bits(length))
}

/// Decodes a `numeric` type modifier: precision and scale packed together, plus 4. The scale is a signed 11-bit number.
fn digits(modifier: i32) -> Digits {
    const HEADER: i32 = 4;
    if modifier < HEADER {
        return Digits::Any;
    }
    let packed = modifier - HEADER;
    Digits::Fixed {
        precision: u32::try_from((packed >> 16) & 0xffff).unwrap_or_default(),
        scale: ((packed & 0x7ff) ^ 0x400) - 0x400,
    }
}

#[cfg(test)]
mod tests;
