//! Converts database numbers to the schema's scale or numeric type.

use num_bigint::BigInt;
use num_traits::ToPrimitive;
use towpath_connect::{Decimal, Value};
use towpath_sql_client::error::FieldError;

use super::types::Target;

/// Converts a decimal to the target type.
pub(crate) fn encode(number: Decimal, target: &Target) -> Result<Value, FieldError> {
    match target {
        Target::Decimal { scale, .. } => rescaled(number, *scale).map(Value::Decimal),
        Target::Float64 => Ok(Value::Float64(number.to_f64())),
        _ => integer(whole(number)?, target),
    }
}

/// Converts an integer to the target type.
pub(crate) fn integer(number: i64, target: &Target) -> Result<Value, FieldError> {
    let too_wide = |_| FieldError::TooWide;
    Ok(match target {
        Target::Int8 => Value::Int8(number.try_into().map_err(too_wide)?),
        Target::Int16 => Value::Int16(number.try_into().map_err(too_wide)?),
        Target::Int32 => Value::Int32(number.try_into().map_err(too_wide)?),
        Target::Int64 => Value::Int64(number),
        Target::Boolean => Value::Boolean(number != 0),
        Target::Decimal { scale, .. } => Value::Decimal(rescaled(Decimal::new(number, 0), *scale)?),
        #[expect(
            clippy::cast_precision_loss,
            reason = "what a floating-point column is asked for"
        )]
        Target::Float64 => Value::Float64(number as f64),
        #[expect(
            clippy::cast_precision_loss,
            reason = "what a floating-point column is asked for"
        )]
        Target::Float32 => Value::Float32(number as f32),
        Target::Text | Target::Bytes | Target::Date | Target::Time | Target::Timestamp | Target::Array(_) => {
            return Err(FieldError::Unfit("a number"));
        }
    })
}

fn whole(number: Decimal) -> Result<i64, FieldError> {
    let number = rescaled(number, 0)?;
    number.unscaled().to_i64().ok_or(FieldError::TooWide)
}

/// Changes the scale of a number. Fails if that would drop a nonzero digit.
pub(crate) fn rescaled(number: Decimal, scale: i32) -> Result<Decimal, FieldError> {
    if number.scale() == scale {
        return Ok(number);
    }
    let difference = i64::from(scale) - i64::from(number.scale());
    let power =
        BigInt::from(10u8).pow(u32::try_from(difference.unsigned_abs()).map_err(|_| FieldError::TooWide)?);
    if difference > 0 {
        return Ok(Decimal::new(number.unscaled() * power, scale));
    }
    let quotient = number.unscaled() / &power;
    if &quotient * &power != *number.unscaled() {
        return Err(FieldError::Unfit(
            "a number with more digits after the point than the column declares",
        ));
    }
    Ok(Decimal::new(quotient, scale))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decimal(text: &str) -> Decimal {
        text.parse().unwrap()
    }

    #[test]
    fn decimal_is_rescaled_only_without_losing_digits() {
        assert_eq!(rescaled(decimal("1.5"), 3).unwrap(), decimal("1.500"));
        assert_eq!(rescaled(decimal("1.500"), 1).unwrap(), decimal("1.5"));
        assert_eq!(rescaled(decimal("7"), 127).unwrap().scale(), 127);
        assert!(rescaled(decimal("1.25"), 1).is_err());
    }

    #[test]
    fn numbers_convert_to_the_target_type_only_if_they_fit() {
        let value = |text: &str, target| encode(decimal(text), &target);
        assert_eq!(value("120.00", Target::Int8).unwrap(), Value::Int8(120));
        assert_eq!(value("1E+3", Target::Int16).unwrap(), Value::Int16(1000));
        assert_eq!(value("19.99", Target::Float64).unwrap(), Value::Float64(19.99));
        assert!(matches!(value("200", Target::Int8), Err(FieldError::TooWide)));
        assert!(matches!(value("1.5", Target::Int64), Err(FieldError::Unfit(_))));
        assert!(matches!(integer(1, &Target::Text), Err(FieldError::Unfit(_))));
    }
}
