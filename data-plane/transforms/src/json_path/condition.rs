//! Evaluates JSONPath filter conditions such as `[?(@.a == 'x' && @.b > 1)]`, with Jayway's equality rules.

use std::cmp::Ordering;

use towpath_connect::data::java_text;
use towpath_connect::{Pattern, Value};

use super::JsonPath;

#[derive(Debug)]
pub(super) enum Condition {
    Or(Vec<Condition>),
    And(Vec<Condition>),
    Not(Box<Condition>),
    /// The path exists, even if the value there is null.
    Exists(Operand),
    Compare(Operand, Operator, Operand),
    Matches(Operand, Pattern),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    In,
    NotIn,
    Contains,
    Size,
    Empty,
    AnyOf,
    NoneOf,
    SubsetOf,
}

/// One side of a comparison.
#[derive(Debug)]
pub(super) enum Operand {
    /// A path relative to the value being filtered (`@`).
    Here(JsonPath),
    /// A path relative to the root value (`$`).
    Root(JsonPath),
    Literal(Value),
}

impl Condition {
    pub(super) fn holds(&self, here: &Value, root: &Value) -> bool {
        match self {
            Self::Or(conditions) => conditions.iter().any(|condition| condition.holds(here, root)),
            Self::And(conditions) => conditions.iter().all(|condition| condition.holds(here, root)),
            Self::Not(condition) => !condition.holds(here, root),
            Self::Exists(operand) => operand.value(here, root).is_some(),
            Self::Compare(left, operator, right) => {
                operator.compare(left.value(here, root), right.value(here, root))
            }
            Self::Matches(operand, pattern) => {
                let text = operand.value(here, root).and_then(text).unwrap_or_default();
                pattern.is_full_match(&text)
            }
        }
    }

    /// Like [`Condition::holds`], with SQL's three-valued logic: returns `None` if the result depends on a missing or
    /// null field. Existence tests and comparisons with `null` always have a result.
    pub(super) fn verdict(&self, here: &Value, root: &Value) -> Option<bool> {
        let is_absent = |operand: &Operand| operand.value(here, root).is_none_or(Value::is_null);
        let join = |conditions: &[Self], decisive: bool| {
            let mut joined = Some(!decisive);
            for condition in conditions {
                match condition.verdict(here, root) {
                    Some(verdict) if verdict == decisive => return Some(decisive),
                    Some(_) => {}
                    None => joined = None,
                }
            }
            joined
        };

        let is_unknown = match self {
            Self::Or(conditions) => return join(conditions, true),
            Self::And(conditions) => return join(conditions, false),
            Self::Not(condition) => return condition.verdict(here, root).map(|verdict| !verdict),
            Self::Exists(_) => false,
            Self::Compare(left, _, right) => {
                (is_absent(left) || is_absent(right)) && !left.mentions_null() && !right.mentions_null()
            }
            Self::Matches(operand, _) => is_absent(operand),
        };
        (!is_unknown).then(|| self.holds(here, root))
    }
}

impl Operand {
    fn mentions_null(&self) -> bool {
        match self {
            Self::Literal(Value::Array(elements)) => elements.iter().any(Value::is_null),
            Self::Literal(value) => value.is_null(),
            Self::Here(_) | Self::Root(_) => false,
        }
    }

    fn value<'v>(&'v self, here: &'v Value, root: &'v Value) -> Option<&'v Value> {
        match self {
            Self::Here(path) => path.value(here),
            Self::Root(path) => path.value(root),
            Self::Literal(value) => Some(value),
        }
    }
}

impl Operator {
    fn compare(self, left: Option<&Value>, right: Option<&Value>) -> bool {
        if self == Self::NotEqual {
            return !Self::Equal.compare(left, right);
        }
        if self == Self::NotIn {
            return !Self::In.compare(left, right);
        }

        // A missing value is not equal to, less than or greater than anything.
        let (Some(left), Some(right)) = (left, right) else {
            return false;
        };
        match self {
            Self::Equal | Self::NotEqual => are_equal(left, right),
            Self::Less => order(left, right).is_some_and(Ordering::is_lt),
            Self::LessOrEqual => order(left, right).is_some_and(Ordering::is_le),
            Self::Greater => order(left, right).is_some_and(Ordering::is_gt),
            Self::GreaterOrEqual => order(left, right).is_some_and(Ordering::is_ge),
            Self::In | Self::NotIn => match right {
                Value::Array(elements) => elements.iter().any(|element| are_equal(left, element)),
                _ => false,
            },
            Self::Contains => match (left, right) {
                (Value::String(text), Value::String(part)) => text.contains(part.as_ref() as &str),
                (Value::Array(elements), right) => elements.iter().any(|element| are_equal(right, element)),
                _ => false,
            },
            Self::AnyOf => memberships(left, right).is_some_and(|mut found| found.any(|is_in| is_in)),
            Self::NoneOf => memberships(left, right).is_some_and(|mut found| !found.any(|is_in| is_in)),
            Self::SubsetOf => memberships(left, right).is_some_and(|mut found| found.all(|is_in| is_in)),
            Self::Size => size(left).is_some_and(|size| number(right) == Some(size as f64)),
            Self::Empty => size(left).is_some_and(|size| Value::Boolean(size == 0) == *right),
        }
    }
}

/// Returns, for each element of `left`, whether `right` contains it. `None` unless both are arrays.
fn memberships(left: &Value, right: &Value) -> Option<impl Iterator<Item = bool>> {
    let (Value::Array(left), Value::Array(right)) = (left, right) else {
        return None;
    };
    Some(
        left.iter()
            .map(move |element| right.iter().any(|other| are_equal(element, other))),
    )
}

/// Whether two values are equal. A number equals a string that contains the same number.
fn are_equal(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Null, Value::Null) => true,
        (Value::Boolean(left), Value::Boolean(right)) => left == right,
        (Value::String(left), Value::String(right)) => left == right,
        (Value::String(left), right) => {
            number(right).is_some() && text(right).is_some_and(|right| *left == right)
        }
        (left, Value::String(right)) => {
            number(left).is_some_and(|left| java_text::parse_float64(right) == Some(left))
        }
        (Value::Array(left), Value::Array(right)) => {
            left.len() == right.len() && left.iter().zip(right).all(|(left, right)| are_equal(left, right))
        }
        _ => order(left, right).is_some_and(Ordering::is_eq),
    }
}

fn order(left: &Value, right: &Value) -> Option<Ordering> {
    match (left, right) {
        (Value::String(left), Value::String(right)) => Some(left.cmp(right)),
        _ => match (left.as_integer(), right.as_integer()) {
            (Some(left), Some(right)) => Some(left.cmp(&right)),
            _ => number(left)?.partial_cmp(&number(right)?),
        },
    }
}

fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Float32(n) => Some(f64::from(*n)),
        Value::Float64(n) => Some(*n),
        Value::Decimal(n) => Some(n.to_f64()),
        Value::Instant(millis) => Some(*millis as f64),
        other => other.as_integer().map(|n| n as f64),
    }
}

/// Returns the text of a scalar value, for regex matching.
fn text(value: &Value) -> Option<String> {
    match value {
        Value::Null | Value::Bytes(_) | Value::Array(_) | Value::Map(_) | Value::Struct(_) => None,
        Value::Instant(millis) => Some(millis.to_string()),
        other => Some(java_text::to_string(other)),
    }
}

fn size(value: &Value) -> Option<usize> {
    match value {
        Value::String(text) => Some(text.encode_utf16().count()),
        Value::Array(elements) => Some(elements.len()),
        Value::Map(map) => Some(map.len()),
        Value::Struct(inner) => Some(inner.values().len()),
        _ => None,
    }
}
