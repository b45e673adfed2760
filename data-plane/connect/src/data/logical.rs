//! The logical types Decimal, Date, Time and Timestamp: their names, schemas and encodings.

use smallvec::SmallVec;

use crate::data::{Decimal, Schema, SchemaBuilder, Type};
use crate::error::{ConnectorError, Result};

/// Name of the logical type Decimal: BYTES, parameter `scale`.
pub const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";
/// Name of the logical type Date: INT32, days since the epoch in UTC.
pub const DATE: &str = "org.apache.kafka.connect.data.Date";
/// Name of the logical type Time: INT32, milliseconds since midnight.
pub const TIME: &str = "org.apache.kafka.connect.data.Time";
/// Name of the logical type Timestamp: INT64, milliseconds since the epoch.
pub const TIMESTAMP: &str = "org.apache.kafka.connect.data.Timestamp";
/// The Decimal schema parameter that holds the scale.
pub const SCALE: &str = "scale";
/// The maximum size of an encoded Decimal, equivalent to 9,864 digits.
const MAX_DECIMAL_BYTES: usize = 4096;
/// The number of milliseconds in a day.
pub const MILLIS_PER_DAY: i64 = 86_400_000;

/// Returns a schema builder for a Decimal with this scale.
pub fn decimal(scale: i32) -> SchemaBuilder {
    SchemaBuilder::new(Type::Bytes)
        .name(DECIMAL)
        .parameter(SCALE, scale.to_string())
        .version(1)
}

/// Returns a schema builder for a Date.
pub fn date() -> SchemaBuilder {
    SchemaBuilder::new(Type::Int32).name(DATE).version(1)
}

/// Returns a schema builder for a Time.
pub fn time() -> SchemaBuilder {
    SchemaBuilder::new(Type::Int32).name(TIME).version(1)
}

/// Returns a schema builder for a Timestamp.
pub fn timestamp() -> SchemaBuilder {
    SchemaBuilder::new(Type::Int64).name(TIMESTAMP).version(1)
}

/// Returns the scale of a Decimal schema.
///
/// # Errors
/// `Data` if the `scale` parameter is missing or is not an integer.
pub fn decimal_scale(schema: &Schema) -> Result<i32> {
    if let Some(scale) = schema.scale() {
        return Ok(scale);
    }
    let text = schema
        .parameter(SCALE)
        .ok_or_else(|| ConnectorError::data("Invalid Decimal schema: scale parameter not found."))?;
    text.parse().map_err(|cause| {
        ConnectorError::data("Invalid scale parameter found in Decimal schema: ").with_source(cause)
    })
}

/// Encodes a Decimal as the big-endian two's complement bytes of its unscaled value.
///
/// # Errors
/// `Data` if the value's scale differs from the schema's.
pub fn decimal_to_bytes(schema: &Schema, value: &Decimal) -> Result<SmallVec<u8, 16>> {
    let scale = decimal_scale(schema)?;
    if value.scale() != scale {
        return Err(ConnectorError::data(format!(
            "Decimal value has mismatching scale for given Decimal schema. Schema has scale {scale}, value has scale {}.",
            value.scale()
        )));
    }
    Ok(value.unscaled_bytes())
}

/// Decodes a Decimal. The inverse of [`decimal_to_bytes`].
///
/// # Errors
/// `Data` if there are more than 4,096 bytes. The limit exists because formatting a number takes superlinear time in
/// its length.
pub fn decimal_from_bytes(bytes: &[u8], scale: i32) -> Result<Decimal> {
    if bytes.len() > MAX_DECIMAL_BYTES {
        return Err(ConnectorError::data(format!(
            "a decimal has {} bytes, but only numbers of up to {MAX_DECIMAL_BYTES} bytes are read",
            bytes.len()
        )));
    }
    Ok(Decimal::from_bytes(bytes, scale))
}

/// Encodes a Date: converts milliseconds since the epoch to days since the epoch.
///
/// # Errors
/// `Data` if the instant is not midnight UTC.
pub fn date_to_days(millis: i64) -> Result<i32> {
    if millis.rem_euclid(MILLIS_PER_DAY) != 0 {
        return Err(ConnectorError::data(
            "Kafka Connect Date type should not have any time fields set to non-zero values.",
        ));
    }
    i32::try_from(millis.div_euclid(MILLIS_PER_DAY)).map_err(|cause| {
        ConnectorError::data("the date is out of range for the Date type").with_source(cause)
    })
}

/// Encodes a Time: converts an instant to milliseconds since midnight.
///
/// # Errors
/// `Data` if the instant is not on 1970-01-01.
pub fn time_to_millis(millis: i64) -> Result<i32> {
    if !(0..=MILLIS_PER_DAY).contains(&millis) {
        return Err(ConnectorError::data(
            "Kafka Connect Time type should not have any date fields set to non-zero values.",
        ));
    }
    i32::try_from(millis).map_err(|cause| {
        ConnectorError::data("the time is out of range for the Time type").with_source(cause)
    })
}

/// Decodes a Date: converts days since the epoch to milliseconds since the epoch.
pub fn days_to_date(days: i32) -> i64 {
    i64::from(days) * MILLIS_PER_DAY
}

/// Decodes a Time: converts milliseconds since midnight to an instant on 1970-01-01.
///
/// # Errors
/// `Data` if `millis` is negative or more than one day.
pub fn millis_to_time(millis: i32) -> Result<i64> {
    let millis = i64::from(millis);
    if !(0..=MILLIS_PER_DAY).contains(&millis) {
        return Err(ConnectorError::data(
            "Time values must use number of milliseconds greater than 0 and less than 86400000",
        ));
    }
    Ok(millis)
}

#[cfg(test)]
mod tests;
