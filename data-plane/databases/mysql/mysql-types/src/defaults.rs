//! Converts the defaults of columns as Debezium does. A default that Debezium cannot read is omitted from the schema.

use bytes::Bytes;
use num_bigint::{BigInt, Sign};
use num_traits::AsPrimitive;
use towpath_cdc::temporal::{DAY, SECOND};
use towpath_connect::data::java_text::parse_float64;
use towpath_connect::{Decimal, SchemaRef, Value};
use towpath_mysql_ddl::ColumnDef;

use crate::mapping::{Kind, Target};
use crate::temporal::{self, Civil};
use crate::{Parsed, TypeOptions, binary, number};

/// The default value that the column model holds in place of `CURRENT_TIMESTAMP`.
const EPOCH: &str = "1970-01-01 00:00:00";
/// More digits than any decimal column has on either side of the point.
const MAX_SCALE: u32 = 400;

pub(crate) fn parse(kind: &Kind, column: &ColumnDef, options: &TypeOptions) -> Option<Value> {
    let expression = column
        .default_expression
        .as_deref()
        .filter(|_| column.has_default)?;
    let literal = without_introducer(expression).unwrap_or(expression);
    let text = literal.trim();
    let number = match text.to_ascii_lowercase().as_str() {
        "true" => "1",
        "false" => "0",
        _ => text,
    };

    match kind {
        Kind::Text(_) | Kind::Json | Kind::Enum(_) | Kind::Set(_) | Kind::Inet4 | Kind::Inet6 => {
            Some(literal.into())
        }
        Kind::Binary { mode, .. } => Some(mode.encode(Bytes::copy_from_slice(literal.as_bytes()))),
        Kind::Integer {
            target: Target::Decimal,
            ..
        } => Some(Value::Decimal(Decimal::new(rounded(number, 0)?, 0))),
        Kind::Integer {
            target: Target::ExactBoolean,
            ..
        } => Some(Value::Boolean(round_half_up(parse_float64(number)?) != 0)),
        // Parse the number as a double, as Debezium does, so an integer beyond 2^53 is rounded.
        Kind::Integer { target, .. } => number::integer(*target, round_half_up(parse_float64(number)?)).ok(),
        Kind::Year { .. } => temporal::year(temporal::four_digit_year(number.parse().ok()?)).ok(),
        Kind::Float32 => parse_float64(number).map(number::float32),
        Kind::Float64 => parse_float64(number).map(Value::Float64),
        Kind::Decimal(format) => {
            let text = plain_text(&rounded(number, format.scale)?, format.scale.into());
            number::parse_decimal(*format, text.as_bytes(), &Bytes::new()).ok()
        }
        Kind::Bit => Some(Value::Boolean(number.parse::<i16>().is_ok_and(|bit| bit != 0))),
        Kind::Bits { length } => {
            let byte = |digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 2).ok();
            let bytes: Option<Vec<u8>> = text.as_bytes().rchunks(8).rev().map(byte).collect();
            Some(binary::bits(&bytes?, *length))
        }
        Kind::Date(_) | Kind::DateTime(_) => {
            let civil = Civil::parse(text.as_bytes()).filter(|civil| civil.year != 0);
            match civil.and_then(|civil| Some((civil.days(options.adjusts_years).ok()??, civil.micros))) {
                Some((days, micros)) => temporal::on_day(kind, days, micros).ok(),
                None if column.is_optional => None,
                None => temporal::on_day(kind, 0, 0).ok(),
            }
        }
        Kind::Time(unit) => {
            let time = text
                .split_once(' ')
                .filter(|(date, _)| date.matches('-').count() == 2);
            let micros = temporal::parse_time(time.map_or(text, |(_, time)| time).as_bytes())?;
            unit.time(micros)
        }
        Kind::Timestamp { digits, .. } if !is_zero_timestamp(text) => timestamp(text, *digits, options),
        Kind::Timestamp { .. } => (!column.is_optional).then(|| temporal::zoned(0, 0)),
        Kind::TimeText { .. }
        | Kind::DateText { .. }
        | Kind::Point
        | Kind::Geometry
        | Kind::Vector
        | Kind::Uuid
        | Kind::Unmapped => None,
    }
}

/// Returns the content of a literal such as `_utf8mb4'text'`.
fn without_introducer(expression: &str) -> Option<&str> {
    let (charset, content) = expression
        .strip_prefix('_')?
        .strip_suffix('\'')?
        .split_once('\'')?;
    (!charset.is_empty() && charset.bytes().all(|byte| byte.is_ascii_alphanumeric())).then_some(content)
}

/// Like Java's `Math.round`.
fn round_half_up(number: f64) -> i64 {
    let floor = number.floor();
    (if number - floor >= 0.5 { floor + 1.0 } else { floor }).as_()
}

/// Rounds a number half away from zero, and returns its unscaled value.
fn rounded(text: &str, scale: u8) -> Option<BigInt> {
    let number: Decimal = text.parse().ok()?;
    let distance = Some(number.scale().abs_diff(scale.into())).filter(|&digits| digits <= MAX_SCALE)?;
    let unscaled = number.unscaled();
    let power = BigInt::from(10).pow(distance);
    Some(match unscaled.sign() {
        _ if number.scale() <= scale.into() => unscaled * power,
        Sign::Minus => (unscaled - &power / 2) / power,
        _ => (unscaled + &power / 2) / power,
    })
}

fn plain_text(unscaled: &BigInt, scale: usize) -> String {
    let sign = if unscaled.sign() == Sign::Minus { "-" } else { "" };
    let digits = format!("{:0>1$}", unscaled.magnitude().to_string(), scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    format!("{sign}{whole}.{fraction}")
}

fn is_zero_timestamp(text: &str) -> bool {
    let civil = Civil::parse(text.as_bytes()).filter(|civil| civil.micros == 0 && text.contains(' '));
    matches!(text, "0" | EPOCH) || civil.is_some_and(|civil| civil.year * civil.month * civil.day == 0)
}

/// Reads a timestamp with any separators, and labels it as UTC, as Debezium does in a JVM with that time zone.
fn timestamp(text: &str, digits: u8, options: &TypeOptions) -> Option<Value> {
    let mut parts = text
        .split(|character: char| !character.is_ascii_digit())
        .filter(|part| !part.is_empty());
    let mut next = || {
        parts
            .next()
            .map_or(Some(0), |part| part.parse::<u16>().ok())
            .map(i64::from)
    };

    let year = next()?;
    let month = next()?;
    let day = next()?;
    let seconds = next()? * 3600 + next()? * 60 + next()?;
    let fraction: i64 = format!("{:0<6.6}", parts.next().unwrap_or("")).parse().ok()?;
    let micros = seconds * SECOND + fraction;

    let days = Civil {
        year,
        month,
        day,
        micros,
    }
    .days(options.adjusts_years)
    .ok()??;
    Some(temporal::zoned(days * DAY + micros, digits))
}

/// The value for NULL in a required column without a default.
pub(crate) fn zero(kind: &Kind, schema: &SchemaRef) -> Parsed {
    // An SRID of zero, then little-endian WKB of a geometry type with only zeros as its content.
    let geometry = |geometry_type: u8, zeros: usize| {
        [&[0, 0, 0, 0, 1, geometry_type, 0, 0, 0], &vec![0; zeros][..]].concat()
    };
    let empty = Bytes::new();

    match kind {
        Kind::Integer { target, .. } => number::integer(*target, 0),
        Kind::Year { .. } => Ok(Value::Int32(0)),
        Kind::Float32 => Ok(Value::Float32(0.0)),
        Kind::Float64 => Ok(Value::Float64(0.0)),
        Kind::Decimal(format) => number::parse_decimal(*format, b"0", &empty),
        Kind::Bit => Ok(Value::Boolean(false)),
        Kind::Bits { .. } => Ok(Value::Bytes(empty)),
        Kind::Binary { mode, .. } => Ok(mode.encode(empty)),
        Kind::Json => Ok("{}".into()),
        Kind::Text(_) | Kind::Enum(_) | Kind::Set(_) | Kind::Uuid | Kind::Inet4 | Kind::Inet6 => {
            Ok("".into())
        }
        Kind::Date(_) | Kind::DateTime(_) | Kind::Timestamp { .. } => temporal::on_day(kind, 0, 0),
        Kind::Time(unit) => temporal::time(*unit, 0),
        Kind::TimeText { digits } => Ok(temporal::time_text(0, *digits)),
        Kind::DateText { digits } => Ok(Civil::unpack(0, 0).text(*digits)),
        Kind::Point => binary::point(schema, &geometry(1, 16), &empty),
        Kind::Geometry => binary::geometry(schema, &geometry(7, 4), &empty),
        Kind::Vector => Ok(Value::Array(Vec::new())),
        Kind::Unmapped => Ok(Value::Null),
    }
}
