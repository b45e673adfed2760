//! Encodes columns of cells in the binary array format.

use std::error::Error;
use std::ops::Range;

use bytes::{BufMut, BytesMut};
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};
use towpath_java_time::moment::Moment;

use crate::sink::cell::{Cell, Kind};
use crate::sink::store::{Step, TargetColumn};
use crate::sink::text;

use crate::engines::postgres::{EPOCH_DAYS, EPOCH_SECONDS};

/// The format in which a column's values are sent to the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wire {
    Bool,
    Int8,
    Float4,
    Float8,
    Text,
    Bytea,
    Date,
    Timestamp,
    TimestampTz,
    /// Text that is cast to `numeric`. An integer column rejects the text `12.00` but accepts the numeric value.
    Numeric,
    /// A boolean that is cast to `bit(1)`.
    Bit,
    /// Text that is cast to the column's type.
    Cast,
}

pub(super) fn is_integer(sql_type: &str) -> bool {
    matches!(sql_type, "smallint" | "integer" | "bigint")
}

impl Wire {
    pub(super) fn for_column(column: &TargetColumn) -> Self {
        let sql_type = column.sql_type.as_str();
        let is_text = matches!(sql_type, "text" | "character varying" | "bpchar" | "name");
        let is_number = is_integer(sql_type) || matches!(sql_type, "numeric" | "real" | "double precision");

        match &column.field_type.kind {
            Kind::Boolean if sql_type == "boolean" => Self::Bool,
            Kind::Int8 | Kind::Int16 | Kind::Int32 | Kind::Int64 if is_number => Self::Int8,
            Kind::Boolean if matches!(sql_type, "\"bit\"" | "bit varying") => Self::Bit,
            // Send `money` as `numeric` too, because the text of an amount would be read in the server's `lc_monetary`.
            Kind::Decimal(_) if is_integer(sql_type) || sql_type == "money" => Self::Numeric,
            // Send a checked float as text, because a cast from float to `numeric` keeps only 6 or 15 digits, which
            // would defeat the check.
            Kind::Float32 | Kind::Float64 if sql_type == "numeric" && column.check.is_some() => Self::Cast,
            Kind::Float32 if is_number => Self::Float4,
            Kind::Float64 if is_number => Self::Float8,
            Kind::Date if sql_type == "date" => Self::Date,
            Kind::Timestamp { .. } | Kind::Instant if sql_type == "timestamp without time zone" => {
                Self::Timestamp
            }
            Kind::Timestamp { .. } | Kind::Instant if sql_type == "timestamp with time zone" => {
                Self::TimestampTz
            }
            Kind::Bytes if sql_type == "bytea" => Self::Bytea,
            _ if is_text => Self::Text,
            _ => Self::Cast,
        }
    }

    /// The expression that converts column `index` of the relation `r` for a column of `sql_type`.
    pub(super) fn expression(self, index: usize, sql_type: &str) -> String {
        match self {
            Self::Cast => format!("r.c{index}::{sql_type}"),
            Self::Numeric => format!("r.c{index}::numeric"),
            Self::Bit => format!("r.c{index}::int::bit(1)"),
            _ => format!("r.c{index}"),
        }
    }

    fn array(self) -> Type {
        match self {
            Self::Bool | Self::Bit => Type::BOOL_ARRAY,
            Self::Int8 => Type::INT8_ARRAY,
            Self::Float4 => Type::FLOAT4_ARRAY,
            Self::Float8 => Type::FLOAT8_ARRAY,
            Self::Text | Self::Numeric | Self::Cast => Type::TEXT_ARRAY,
            Self::Bytea => Type::BYTEA_ARRAY,
            Self::Date => Type::DATE_ARRAY,
            Self::Timestamp => Type::TIMESTAMP_ARRAY,
            Self::TimestampTz => Type::TIMESTAMPTZ_ARRAY,
        }
    }

    fn element(self) -> Type {
        match self {
            Self::Bool | Self::Bit => Type::BOOL,
            Self::Int8 => Type::INT8,
            Self::Float4 => Type::FLOAT4,
            Self::Float8 => Type::FLOAT8,
            Self::Text | Self::Numeric | Self::Cast => Type::TEXT,
            Self::Bytea => Type::BYTEA,
            Self::Date => Type::DATE,
            Self::Timestamp => Type::TIMESTAMP,
            Self::TimestampTz => Type::TIMESTAMPTZ,
        }
    }
}

/// The values of one column for several rows. They are encoded as an array directly into the request.
#[derive(Debug)]
pub(super) struct Column<'s> {
    pub(super) step: &'s Step,
    pub(super) index: usize,
    pub(super) wire: Wire,
    pub(super) rows: Range<usize>,
}

impl Column<'_> {
    pub(super) fn array_type(&self) -> Type {
        self.wire.array()
    }

    fn encode(&self, out: &mut BytesMut) {
        let cells = self.rows.clone().map(|row| &self.step.row(row)[self.index]);
        // Reserve the space at once. Otherwise a long column would be copied again each time the buffer grows.
        let bytes: usize = cells.clone().map(estimated_length).sum();
        // The extra eighth is for the header and for the short columns that follow.
        out.reserve(bytes + bytes / 8);
        // Array header: one dimension, may contain nulls.
        out.put_i32(1);
        out.put_i32(1);
        out.put_u32(self.wire.element().oid());
        out.put_i32(i32::try_from(self.rows.len()).unwrap_or(i32::MAX));
        out.put_i32(1);
        cells.for_each(|cell| self.push(cell, out));
    }

    fn push(&self, cell: &Cell, out: &mut BytesMut) {
        match (self.wire, cell) {
            (_, Cell::Null) => out.put_i32(-1),
            (Wire::Bool | Wire::Bit, Cell::Boolean(value)) => {
                out.put_i32(1);
                out.put_u8(u8::from(*value));
            }
            (Wire::Int8, Cell::Integer(number)) => {
                out.put_i32(8);
                out.put_i64(*number);
            }
            (Wire::Float4, Cell::Float32(number)) => {
                out.put_i32(4);
                out.put_f32(*number);
            }
            (Wire::Float8, Cell::Float64(number)) => {
                out.put_i32(8);
                out.put_f64(*number);
            }
            (Wire::Date, Cell::Date(days)) => {
                out.put_i32(4);
                let beyond = if *days < 0 { i32::MIN } else { i32::MAX };
                out.put_i32(i32::try_from(days - EPOCH_DAYS).unwrap_or(beyond));
            }
            (Wire::Date, Cell::Text(infinity)) => {
                out.put_i32(4);
                out.put_i32(if infinity.starts_with('-') {
                    i32::MIN
                } else {
                    i32::MAX
                });
            }
            (Wire::Timestamp, Cell::Moment(_, wall)) => moment(out, wall.0),
            (Wire::TimestampTz, Cell::Moment(at, _)) => moment(out, *at),
            (Wire::Timestamp | Wire::TimestampTz, Cell::Text(infinity)) => {
                out.put_i32(8);
                out.put_i64(if infinity.starts_with('-') {
                    i64::MIN
                } else {
                    i64::MAX
                });
            }
            (Wire::Bytea, Cell::Bytes(bytes)) => sized(out, bytes),
            (_, Cell::Text(text)) => sized(out, text.as_bytes()),
            (_, Cell::Decimal(number)) => match text::short_decimal(number, &mut Default::default()) {
                Some(text) => sized(out, text),
                None => sized(out, text::decimal(number).as_bytes()),
            },
            (_, other) => match text::format_cell(other) {
                Some(text) => sized(out, text.as_bytes()),
                None => out.put_i32(-1),
            },
        }
    }
}

/// Estimates the encoded length of an array element.
pub(super) fn estimated_length(cell: &Cell) -> usize {
    match cell {
        Cell::Text(text) => 4 + text.len(),
        Cell::Bytes(bytes) => 4 + bytes.len(),
        _ => 12,
    }
}

fn moment(out: &mut BytesMut, moment: Moment) {
    out.put_i32(8);
    out.put_i64(moment.micros().saturating_sub(EPOCH_SECONDS * 1_000_000));
}

fn sized(out: &mut BytesMut, bytes: &[u8]) {
    // Saturating the length is harmless, because the server rejects values larger than 1 GB anyway.
    out.put_i32(i32::try_from(bytes.len()).unwrap_or(i32::MAX));
    out.put_slice(bytes);
}

impl ToSql for Column<'_> {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        self.encode(out);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    to_sql_checked!();
}
