//! The functions that convert between types.

use num_traits::ToPrimitive as _;

use super::times;
use crate::context::Context;
use crate::fault::Problem;
use crate::val::{NANOS_PER_SECOND, Outcome, Val};
use crate::{decimals, operators};

const NO_NUMBER: Problem = Problem::Invalid("got text that is no number of that type");

pub(super) fn bool<'a>(values: &[Val<'a>], _: &Context<'_>) -> Outcome<'a> {
    match values {
        [Val::Bool(value)] => Ok(Val::Bool(*value)),
        [Val::String(text)] => match &**text {
            "1" | "t" | "true" | "True" | "TRUE" => Ok(Val::Bool(true)),
            "0" | "f" | "false" | "False" | "FALSE" => Ok(Val::Bool(false)),
            _ => Err(Problem::Invalid("got text that is neither true nor false")),
        },
        _ => Err(Problem::types(values)),
    }
}

pub(super) fn bytes<'a>(values: &[Val<'a>], context: &Context<'_>) -> Outcome<'a> {
    match values {
        [bytes @ Val::Bytes(_)] => bytes.copied(context),
        [Val::String(text)] => context
            .count_bytes(text.len())
            .map(|()| Val::Bytes(text.as_bytes().to_vec().into())),
        _ => Err(Problem::types(values)),
    }
}

pub(super) fn decimal<'a>(values: &[Val<'a>], _: &Context<'_>) -> Outcome<'a> {
    match (&values[0], decimals::from_number(&values[0])) {
        (Val::String(text), _) => decimals::parse(text).map(Val::decimal),
        (_, Some(number)) => Ok(Val::decimal(number?.into_owned())),
        _ => Err(Problem::types(values)),
    }
}

pub(super) fn double<'a>(values: &[Val<'a>], _: &Context<'_>) -> Outcome<'a> {
    Ok(Val::Double(match &values[0] {
        Val::Double(number) => *number,
        Val::Decimal(number) => number.to_f64(),
        Val::String(text) => text.parse().map_err(|_| NO_NUMBER)?,
        other => operators::integer(other)
            .and_then(|number| number.to_f64())
            .ok_or(Problem::types(values))?,
    }))
}

/// Drops the fraction of a number.
fn truncate(value: &Val<'_>) -> Result<i128, Problem> {
    match value {
        Val::Double(number) => number.to_i128().ok_or(Problem::OUT_OF_RANGE),
        Val::Decimal(_) if let Some(number) = decimals::from_number(value) => {
            number?.truncated().to_i128().ok_or(Problem::OUT_OF_RANGE)
        }
        Val::String(text) => text.parse().map_err(|_| NO_NUMBER),
        other => operators::integer(other).ok_or(Problem::types([other])),
    }
}

pub(super) fn int<'a>(values: &[Val<'a>], _: &Context<'_>) -> Outcome<'a> {
    let number = match &values[0] {
        Val::Timestamp(nanos) => nanos.div_euclid(NANOS_PER_SECOND),
        // This double also stands for smaller numbers.
        Val::Double(number) if number.to_i64() == Some(i64::MIN) => return Err(Problem::OUT_OF_RANGE),
        other => truncate(other)?,
    };
    number.to_i64().map(Val::Int).ok_or(Problem::OUT_OF_RANGE)
}

pub(super) fn uint<'a>(values: &[Val<'a>], _: &Context<'_>) -> Outcome<'a> {
    truncate(&values[0])?
        .to_u64()
        .map(Val::Uint)
        .ok_or(Problem::OUT_OF_RANGE)
}

pub(super) fn string<'a>(values: &[Val<'a>], context: &Context<'_>) -> Outcome<'a> {
    match &values[0] {
        text @ Val::String(_) => text.copied(context),
        other => to_text(other, context).map(Val::string),
    }
}

pub(super) fn to_text(value: &Val<'_>, context: &Context<'_>) -> Result<String, Problem> {
    let text = match value {
        Val::String(text) => text.clone().into_owned(),
        Val::Bool(value) => value.to_string(),
        Val::Int(number) => number.to_string(),
        Val::Uint(number) => number.to_string(),
        Val::Double(number) => number.to_string(),
        Val::Decimal(number) => decimals::to_text(number)?,
        Val::Bytes(bytes) => {
            String::from_utf8(bytes.to_vec()).map_err(|_| Problem::Invalid("got bytes that are not UTF-8"))?
        }
        Val::Timestamp(nanos) => times::timestamp_text(*nanos)?,
        Val::Duration(nanos) => times::duration_text(*nanos),
        Val::Null | Val::List(_) | Val::Map(_) | Val::Type(_) => return Err(Problem::types([value])),
    };
    context.count_bytes(text.len()).map(|()| text)
}
