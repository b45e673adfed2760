//! JSONPath over Connect values, compatible with the Jayway Java library. Supports names, indexes, `[*]`, `..` and
//! filter conditions. Slices, multiple names and functions are rejected with an error that names the feature.

mod condition;
mod parse;

use towpath_connect::{ConnectorError, Result, Value};

use self::condition::Condition;

#[derive(Debug)]
pub(crate) struct JsonPath {
    steps: Vec<Step>,
}

#[derive(Debug)]
enum Step {
    Name(String),
    /// An array index. A negative index counts from the end.
    Index(i64),
    /// Every member or element.
    Every,
    /// The value and all of its descendants.
    Descend,
    /// The array elements, or the object itself, that satisfy the condition.
    Filter(Condition),
}

/// The result of evaluating a path.
#[derive(Debug, PartialEq)]
pub(crate) enum Found<'v> {
    /// A field or element along the path does not exist, or a filter was applied to null.
    Missing,
    /// A single value, which may be null.
    One(&'v Value),
    /// Zero or more matches of a path with a wildcard, `..` or a filter.
    Several(Vec<&'v Value>),
}

impl JsonPath {
    /// Parses a path. The leading `$` is optional.
    pub(crate) fn parse(text: &str) -> std::result::Result<Self, String> {
        parse::path(text)
    }

    /// Whether the path can match at most one value.
    pub(crate) fn is_definite(&self) -> bool {
        let leads_to_one = |step: &Step| matches!(step, Step::Name(_) | Step::Index(_));
        self.steps.iter().all(leads_to_one)
    }

    /// Evaluates the path against `root`.
    ///
    /// # Errors
    /// `Data` if a filter is applied to a value that is neither an object nor an array.
    pub(crate) fn find<'v>(&self, root: &'v Value) -> Result<Found<'v>> {
        self.walk(root, |_, _| false)
    }

    /// Like [`JsonPath::find`], but also returns [`Found::Missing`] if every candidate of a filter has a missing or
    /// null field that leaves the condition undecided.
    pub(crate) fn find_requiring_fields<'v>(&self, root: &'v Value) -> Result<Found<'v>> {
        self.walk(root, |condition, values| {
            let candidates = values.iter().flat_map(|value| match value {
                Value::Array(elements) => &elements[..],
                Value::Struct(_) | Value::Map(_) => std::slice::from_ref(*value),
                _ => &[],
            });
            let mut verdicts = candidates.map(|candidate| condition.verdict(candidate, root));
            verdicts.next() == Some(None) && verdicts.all(|verdict| verdict.is_none())
        })
    }

    fn walk<'v>(
        &self,
        root: &'v Value,
        lacks_fields: impl Fn(&Condition, &[&Value]) -> bool,
    ) -> Result<Found<'v>> {
        let mut found = vec![root];
        let mut is_definite = true;
        for step in &self.steps {
            if is_definite && matches!((step, &found[..]), (Step::Filter(_), [Value::Null])) {
                return Ok(Found::Missing);
            }
            if matches!(step, Step::Filter(condition) if lacks_fields(condition, &found)) {
                return Ok(Found::Missing);
            }

            let mut next = Vec::new();
            for value in found {
                step.follow(value, root, is_definite, &mut next)?;
            }
            found = next;
            if is_definite && found.is_empty() && matches!(step, Step::Name(_) | Step::Index(_)) {
                return Ok(Found::Missing);
            }
            is_definite &= matches!(step, Step::Name(_) | Step::Index(_));
        }

        match found[..] {
            [one] if is_definite => Ok(Found::One(one)),
            _ => Ok(Found::Several(found)),
        }
    }

    /// Returns the value at a definite path.
    fn value<'v>(&self, root: &'v Value) -> Option<&'v Value> {
        self.steps.iter().try_fold(root, |value, step| match step {
            Step::Name(name) => member(value, name),
            Step::Index(index) => element(value, *index),
            Step::Every | Step::Descend | Step::Filter(_) => None,
        })
    }
}

impl Step {
    fn follow<'v>(
        &self,
        value: &'v Value,
        root: &'v Value,
        is_definite: bool,
        next: &mut Vec<&'v Value>,
    ) -> Result<()> {
        match self {
            Self::Name(name) => next.extend(member(value, name)),
            Self::Index(index) => next.extend(element(value, *index)),
            Self::Every => next.extend(children(value)),
            Self::Descend => {
                let mut open = vec![value];
                while let Some(value) = open.pop() {
                    next.push(value);
                    open.extend(children(value));
                }
            }
            Self::Filter(condition) => match value {
                Value::Array(elements) => {
                    next.extend(elements.iter().filter(|element| condition.holds(element, root)));
                }
                Value::Struct(_) | Value::Map(_) => {
                    next.extend(condition.holds(value, root).then_some(value));
                }
                _ if !is_definite => {}
                other => {
                    return Err(ConnectorError::data(format!(
                        "a condition `[?(…)]` requires an object or an array, but found: {}",
                        other.java_class()
                    )));
                }
            },
        }
        Ok(())
    }
}

fn member<'v>(value: &'v Value, name: &str) -> Option<&'v Value> {
    match value {
        Value::Struct(inner) => inner.schema().field(name).map(|field| inner.get_at(field.index)),
        Value::Map(map) => map.get(name),
        _ => None,
    }
}

fn element(value: &Value, index: i64) -> Option<&Value> {
    let Value::Array(elements) = value else {
        return None;
    };
    let from_end = usize::try_from(index.unsigned_abs()).ok()?;
    if index < 0 {
        elements.get(elements.len().checked_sub(from_end)?)
    } else {
        elements.get(from_end)
    }
}

fn children(value: &Value) -> Vec<&Value> {
    match value {
        Value::Struct(inner) => (0..inner.values().len())
            .map(|index| inner.get_at(index))
            .collect(),
        Value::Map(map) => map.iter().map(|(_, value)| value).collect(),
        Value::Array(elements) => elements.iter().collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests;
