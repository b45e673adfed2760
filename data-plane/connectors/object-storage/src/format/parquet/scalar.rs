//! The Parquet type of each primitive or logical Connect type, and the bytes of its values.

use parquet::basic::{LogicalType, TimeUnit, Type as Physical};
use parquet::schema::types::PrimitiveTypeBuilder;
use towpath_connect::data::logical;
use towpath_connect::{ConnectorError, Result, Schema, Type, Value};

const PRECISION: &str = "connect.decimal.precision";
/// The precision that Confluent's sink assumes.
const WIDE_PRECISION: i32 = 64;

#[derive(Clone, Copy)]
pub(super) enum Scalar {
    Plain(Type),
    Decimal {
        scale: i32,
        precision: i32,
    },
    /// A decimal written as raw unscaled bytes, because no Parquet reader's decimal type can hold its scale.
    Unscaled {
        scale: i32,
    },
    Date,
    Time,
    Timestamp,
}

impl Scalar {
    pub(super) fn from_schema(schema: &Schema, default_precision: i32) -> Result<Self> {
        Ok(match schema.name() {
            Some(logical::DECIMAL) => {
                let scale = logical::decimal_scale(schema)?;
                let declared = schema
                    .parameter(PRECISION)
                    .and_then(|text| text.parse::<i32>().ok());
                let precision = match declared.filter(|digits| *digits > 0) {
                    Some(digits) => (scale <= digits.max(WIDE_PRECISION)).then_some(digits.max(scale)),
                    // The schema has no precision, so choose one that leaves digits before the decimal point.
                    None => [default_precision, WIDE_PRECISION]
                        .into_iter()
                        .find(|digits| *digits > scale),
                };
                match precision {
                    Some(precision) if scale >= 0 => Self::Decimal { scale, precision },
                    _ => Self::Unscaled { scale },
                }
            }
            Some(logical::DATE) => Self::Date,
            Some(logical::TIME) => Self::Time,
            Some(logical::TIMESTAMP) => Self::Timestamp,
            _ => Self::Plain(schema.kind()),
        })
    }

    pub(super) fn column(self, name: &str) -> PrimitiveTypeBuilder<'_> {
        let builder =
            |physical, logical| PrimitiveTypeBuilder::new(name, physical).with_logical_type(logical);
        match self {
            Self::Plain(Type::Boolean) => builder(Physical::BOOLEAN, None),
            Self::Plain(Type::Int8 | Type::Int16 | Type::Int32) => builder(Physical::INT32, None),
            Self::Plain(Type::Int64) => builder(Physical::INT64, None),
            Self::Plain(Type::Float32) => builder(Physical::FLOAT, None),
            Self::Plain(Type::Float64) => builder(Physical::DOUBLE, None),
            Self::Plain(Type::String) => builder(Physical::BYTE_ARRAY, Some(LogicalType::String)),
            Self::Plain(_) | Self::Unscaled { .. } => builder(Physical::BYTE_ARRAY, None),
            Self::Decimal { scale, precision } => {
                builder(Physical::BYTE_ARRAY, Some(LogicalType::decimal(scale, precision)))
                    .with_scale(scale)
                    .with_precision(precision)
            }
            Self::Date => builder(Physical::INT32, Some(LogicalType::Date)),
            Self::Time => builder(Physical::INT32, Some(LogicalType::time(true, TimeUnit::MILLIS))),
            Self::Timestamp => builder(
                Physical::INT64,
                Some(LogicalType::timestamp(true, TimeUnit::MILLIS)),
            ),
        }
    }

    pub(super) fn write(self, value: &Value, out: &mut Vec<u8>) -> Result<()> {
        match (self, value) {
            (Self::Plain(Type::Boolean), Value::Boolean(value)) => out.push((*value).into()),
            (Self::Plain(Type::Int8), Value::Int8(n)) => out.extend(i32::from(*n).to_le_bytes()),
            (Self::Plain(Type::Int16), Value::Int16(n)) => out.extend(i32::from(*n).to_le_bytes()),
            (Self::Plain(Type::Int32), Value::Int32(n)) => out.extend(n.to_le_bytes()),
            (Self::Plain(Type::Int64), Value::Int64(n)) | (Self::Timestamp, Value::Instant(n)) => {
                out.extend(n.to_le_bytes());
            }
            (Self::Plain(Type::Float32), Value::Float32(n)) => out.extend(n.to_le_bytes()),
            (Self::Plain(Type::Float64), Value::Float64(n)) => out.extend(n.to_le_bytes()),
            (Self::Plain(Type::String), Value::String(text)) => out.extend_from_slice(text.as_bytes()),
            (Self::Plain(Type::Bytes), Value::Bytes(bytes)) => out.extend_from_slice(bytes),
            (Self::Date, Value::Instant(ms)) => out.extend(logical::date_to_days(*ms)?.to_le_bytes()),
            (Self::Time, Value::Instant(ms)) => out.extend(logical::time_to_millis(*ms)?.to_le_bytes()),
            (Self::Decimal { scale, precision }, Value::Decimal(n)) => {
                let digits = n.unscaled().magnitude().to_string().len();
                if n.scale() != scale || digits > usize::try_from(precision).unwrap_or_default() {
                    return Err(ConnectorError::data(format!(
                        "the decimal must have scale {scale} and at most {precision} digits (set by its schema, or else \
                         by `parquet.decimal.precision`)"
                    )));
                }
                out.extend_from_slice(&n.unscaled_bytes());
            }
            (Self::Unscaled { scale }, Value::Decimal(n)) => {
                if n.scale() != scale {
                    return Err(ConnectorError::data(format!(
                        "the decimal must have scale {scale}"
                    )));
                }
                out.extend_from_slice(&n.unscaled_bytes());
            }
            _ => return Err(mismatch(value)),
        }
        Ok(())
    }
}

pub(super) fn mismatch(value: &Value) -> ConnectorError {
    let found = if value.is_null() {
        "null"
    } else {
        value.java_class()
    };
    ConnectorError::data(format!("its schema does not allow {found}"))
}
