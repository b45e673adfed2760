//! Arithmetic, comparisons, `in` and indexing. Numbers of all types mix. Any other mismatch of types is an error, also
//! for `==`.

use std::cmp::Ordering;

use num_traits::ToPrimitive as _;
use towpath_connect::Decimal;

use crate::context::Context;
use crate::decimals;
use crate::fault::Problem;
use crate::functions::times::{duration, timestamp};
use crate::val::{Entries, List, Outcome, Val};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Binary {
    Arithmetic(Arithmetic),
    /// Arithmetic that takes every number as a decimal.
    Decimal(Arithmetic),
    Equal,
    NotEqual,
    /// Holds for the orderings that the function accepts.
    Order(fn(Ordering) -> bool),
    In,
    Index,
}

impl Binary {
    /// Looks up the parser's name of an operator, and also returns its symbol.
    pub(crate) fn find(name: &str) -> Option<(Self, &'static str)> {
        Some(match name {
            "_+_" => (Self::Arithmetic(Arithmetic::Add), "+"),
            "_-_" => (Self::Arithmetic(Arithmetic::Subtract), "-"),
            "_*_" => (Self::Arithmetic(Arithmetic::Multiply), "*"),
            "_/_" => (Self::Arithmetic(Arithmetic::Divide), "/"),
            "_%_" => (Self::Arithmetic(Arithmetic::Remainder), "%"),
            "_==_" => (Self::Equal, "=="),
            "_!=_" => (Self::NotEqual, "!="),
            "_<_" => (Self::Order(Ordering::is_lt), "<"),
            "_<=_" => (Self::Order(Ordering::is_le), "<="),
            "_>_" => (Self::Order(Ordering::is_gt), ">"),
            "_>=_" => (Self::Order(Ordering::is_ge), ">="),
            "@in" => (Self::In, "in"),
            "_[_]" => (Self::Index, "[]"),
            _ => return None,
        })
    }

    #[inline]
    pub(crate) fn apply<'a>(self, left: &Val<'a>, right: &Val<'a>, context: &Context<'_>) -> Outcome<'a> {
        match self {
            Self::Arithmetic(operator) => calculate(operator, left, right, context),
            Self::Decimal(operator) => calculate_decimals(operator, left, right)
                .unwrap_or_else(|| calculate(operator, left, right, context)),
            Self::Equal => equals(left, right, context).map(Val::Bool),
            Self::NotEqual => equals(left, right, context).map(|is_equal| Val::Bool(!is_equal)),
            Self::Order(accepts) => Ok(Val::Bool(compare(left, right)?.is_some_and(accepts))),
            Self::In => contains(right, left, context).map(Val::Bool),
            Self::Index => index(left, right, context),
        }
    }
}

pub(crate) fn integer(number: &Val<'_>) -> Option<i128> {
    match number {
        Val::Int(number) => Some((*number).into()),
        Val::Uint(number) => Some((*number).into()),
        _ => None,
    }
}

fn double(number: &Val<'_>) -> Option<f64> {
    match number {
        Val::Double(number) => Some(*number),
        other => integer(other)?.to_f64(),
    }
}

/// Returns `None` if an operand is NaN.
#[inline]
fn compare(left: &Val<'_>, right: &Val<'_>) -> Result<Option<Ordering>, Problem> {
    Ok(Some(match (left, right) {
        (Val::Int(left), Val::Int(right)) => left.cmp(right),
        (Val::String(left), Val::String(right)) => left.cmp(right),
        (Val::Bool(left), Val::Bool(right)) => left.cmp(right),
        (Val::Bytes(left), Val::Bytes(right)) => left.cmp(right),
        (Val::Timestamp(left), Val::Timestamp(right)) | (Val::Duration(left), Val::Duration(right)) => {
            left.cmp(right)
        }
        _ => return compare_numbers(left, right),
    }))
}

fn compare_numbers(left: &Val<'_>, right: &Val<'_>) -> Result<Option<Ordering>, Problem> {
    if let Some((left, right)) = integer(left).zip(integer(right)) {
        return Ok(Some(left.cmp(&right)));
    }
    if let Some((left, right)) = double(left).zip(double(right)) {
        return Ok(left.partial_cmp(&right));
    }
    match (left, right) {
        (Val::Double(number), Val::Decimal(_)) if !number.is_finite() => Ok(number.partial_cmp(&0.0)),
        (Val::Decimal(_), Val::Double(number)) if !number.is_finite() => Ok(0.0.partial_cmp(number)),
        _ => match decimals::from_number(left).zip(decimals::from_number(right)) {
            Some((left, right)) => Ok(Some(decimals::compare(&*left?, &*right?))),
            None => Err(Problem::types([left, right])),
        },
    }
}

#[inline]
pub(crate) fn equals(left: &Val<'_>, right: &Val<'_>, context: &Context<'_>) -> Result<bool, Problem> {
    match (left, right) {
        (Val::String(left), Val::String(right)) => Ok(left == right),
        (Val::Null, other) | (other, Val::Null) => Ok(matches!(other, Val::Null)),
        (Val::Type(left), Val::Type(right)) => Ok(left == right),
        (Val::List(left), Val::List(right)) => lists_are_equal(left, right, context),
        (Val::Map(left), Val::Map(right)) => maps_are_equal(left, right, context),
        _ => Ok(compare(left, right)? == Some(Ordering::Equal)),
    }
}

fn lists_are_equal(left: &List<'_>, right: &List<'_>, context: &Context<'_>) -> Result<bool, Problem> {
    if left.len() != right.len() {
        return Ok(false);
    }
    let pairs = left.iter(context).zip(right.iter(context));
    let differences = pairs.map(|(left, right)| Ok(!equals(&left?, &right?, context)?));
    Ok(first_true(differences)?.is_none())
}

fn maps_are_equal(left: &Entries<'_>, right: &Entries<'_>, context: &Context<'_>) -> Result<bool, Problem> {
    let entries = left.entries(context)?;
    if entries.len() != right.keys(context)?.len() {
        return Ok(false);
    }
    let differences = entries.iter().map(|(key, value)| match right.get(key, context) {
        Err(Problem::MissingKey | Problem::MissingField) => Ok(true),
        other => Ok(!equals(value, &other?, context)?),
    });
    Ok(first_true(differences)?.is_none())
}

/// Finds the first test that holds. As with `||`, a mismatch of types matters only if none does.
fn first_true(tests: impl Iterator<Item = Result<bool, Problem>>) -> Result<Option<usize>, Problem> {
    let mut mismatch = None;
    for (index, test) in tests.enumerate() {
        match test {
            Ok(true) => return Ok(Some(index)),
            Ok(false) => {}
            Err(problem @ Problem::Types(_)) => mismatch = mismatch.or(Some(problem)),
            Err(problem) => return Err(problem),
        }
    }
    mismatch.map_or(Ok(None), Err)
}

pub(crate) fn position<'a>(
    candidates: impl Iterator<Item = Outcome<'a>>,
    wanted: &Val<'_>,
    context: &Context<'_>,
) -> Result<Option<usize>, Problem> {
    first_true(candidates.map(|candidate| {
        context.count_bytes(1)?;
        equals(wanted, &candidate?, context)
    }))
}

fn contains(container: &Val<'_>, wanted: &Val<'_>, context: &Context<'_>) -> Result<bool, Problem> {
    match container {
        Val::List(List::Built(elements)) => {
            let elements = elements.iter().map(|element| Ok(element.borrowed()));
            Ok(position(elements, wanted, context)?.is_some())
        }
        Val::List(list) => Ok(position(list.iter(context), wanted, context)?.is_some()),
        Val::Map(map) => match map.get(wanted, context) {
            Ok(_) | Err(Problem::UnchangedPart) => Ok(true),
            Err(Problem::MissingKey | Problem::MissingField) => Ok(false),
            Err(problem) => Err(problem),
        },
        _ => Err(Problem::types([wanted, container])),
    }
}

fn index<'a>(container: &Val<'a>, key: &Val<'_>, context: &Context<'_>) -> Outcome<'a> {
    match (container, decimals::from_number(key)) {
        (Val::Map(map), _) => map.get(key, context),
        (Val::List(list), Some(number)) => {
            let index = decimals::with_scale(&*number?, 0).and_then(|whole| whole.unscaled().to_usize());
            let index = index.filter(|index| *index < list.len());
            list.at(
                index.ok_or(Problem::Invalid(
                    "has an index that the list lacks; check its `size()`",
                ))?,
                context,
            )
        }
        _ => Err(Problem::types([container, key])),
    }
}

pub(crate) fn negate<'a>(operand: &Val<'_>) -> Outcome<'a> {
    match operand {
        Val::Int(number) => number.checked_neg().map(Val::Int).ok_or(Problem::OUT_OF_RANGE),
        Val::Double(number) => Ok(Val::Double(-number)),
        Val::Decimal(number) => Ok(Val::decimal(Decimal::new(-number.unscaled(), number.scale()))),
        _ => Err(Problem::types([operand])),
    }
}

fn calculate<'a>(
    operator: Arithmetic,
    left: &Val<'a>,
    right: &Val<'a>,
    context: &Context<'_>,
) -> Outcome<'a> {
    use Arithmetic::{Add, Subtract};
    match (operator, left, right) {
        (Add, Val::String(left), Val::String(right)) => {
            context.count_bytes(left.len() + right.len())?;
            Ok(Val::string([&**left, &**right].concat()))
        }
        (Add, Val::Bytes(left), Val::Bytes(right)) => {
            context.count_bytes(left.len() + right.len())?;
            Ok(Val::Bytes([&**left, &**right].concat().into()))
        }
        (Add, Val::List(left), Val::List(right)) => {
            let elements: Result<_, _> = left.iter(context).chain(right.iter(context)).collect();
            Ok(Val::List(List::Built(elements?)))
        }
        (Add, Val::Timestamp(at), Val::Duration(by)) | (Add, Val::Duration(by), Val::Timestamp(at)) => {
            timestamp(at + by)
        }
        (Add, Val::Duration(left), Val::Duration(right)) => duration(left + right),
        (Subtract, Val::Timestamp(at), Val::Duration(by)) => timestamp(at - by),
        (Subtract, Val::Timestamp(left), Val::Timestamp(right))
        | (Subtract, Val::Duration(left), Val::Duration(right)) => duration(left - right),
        _ => calculate_numbers(operator, left, right),
    }
}

fn calculate_numbers<'a>(operator: Arithmetic, left: &Val<'_>, right: &Val<'_>) -> Outcome<'a> {
    if let Some((one, other)) = integer(left).zip(integer(right)) {
        let result = match operator {
            Arithmetic::Add => one + other,
            Arithmetic::Subtract => one - other,
            Arithmetic::Multiply => one.saturating_mul(other),
            Arithmetic::Divide => one.checked_div(other).ok_or(Problem::DIVISION_BY_ZERO)?,
            Arithmetic::Remainder => one.checked_rem(other).ok_or(Problem::DIVISION_BY_ZERO)?,
        };
        let result = match (left, right) {
            (Val::Uint(_), Val::Uint(_)) => result.to_u64().map(Val::Uint),
            _ => result.to_i64().map(Val::Int),
        };
        return result.ok_or(Problem::OUT_OF_RANGE);
    }

    if let Some((one, other)) = double(left).zip(double(right)) {
        return Ok(Val::Double(match operator {
            Arithmetic::Add => one + other,
            Arithmetic::Subtract => one - other,
            Arithmetic::Multiply => one * other,
            Arithmetic::Divide => one / other,
            Arithmetic::Remainder => return Err(Problem::types([left, right])),
        }));
    }

    calculate_decimals(operator, left, right).unwrap_or_else(|| Err(Problem::types([left, right])))
}

/// Returns `None` unless both operands are numbers.
fn calculate_decimals<'a>(operator: Arithmetic, left: &Val<'_>, right: &Val<'_>) -> Option<Outcome<'a>> {
    let (left, right) = decimals::from_number(left).zip(decimals::from_number(right))?;
    Some(
        left.and_then(|left| decimals::calculate(operator, &left, &*right?))
            .map(Val::decimal),
    )
}
