//! JSONPath over Connect values, as the Java library of Jayway reads it: names, indexes, `[*]`, `..` and conditions. What
//! it has beyond that (slices, several names at once, functions) is refused by name.

mod condition;
mod parse;

use towpath_connect::{ConnectorError, Result, Value};

use self::condition::Condition;

/// A path that was read.
#[derive(Debug)]
pub(crate) struct JsonPath {
    steps: Vec<Step>,
}

#[derive(Debug)]
enum Step {
    Name(String),
    /// From the end if negative.
    Index(i64),
    /// Every member or element.
    Every,
    /// The value and everything in it.
    Descend,
    /// The elements of an array, or an object itself, if the condition holds.
    Filter(Condition),
}

/// What a path leads to.
#[derive(Debug, PartialEq)]
pub(crate) enum Found<'v> {
    /// Nothing: a field or element on the way is not there, or null where a condition is put to it.
    Missing,
    /// One value, perhaps null.
    One(&'v Value),
    /// As many values as there are, perhaps none: the path may lead to several.
    Several(Vec<&'v Value>),
}

impl JsonPath {
    /// Reads a path; `$` at the beginning may be left out.
    pub(crate) fn parse(text: &str) -> std::result::Result<Self, String> {
        parse::path(text)
    }

    /// Whether it leads to one place at most.
    pub(crate) fn is_definite(&self) -> bool {
        let leads_to_one = |step: &Step| matches!(step, Step::Name(_) | Step::Index(_));
        self.steps.iter().all(leads_to_one)
    }

    /// What it leads to in a value.
    ///
    /// # Errors
    /// `Data` when a condition is put to a value that is neither an object nor an array.
    pub(crate) fn find<'v>(&self, root: &'v Value) -> Result<Found<'v>> {
        self.walk(root, |_, _| false)
    }

    /// As [`JsonPath::find`], but [`Found::Missing`] also if a condition can be decided for none of the values that it is
    /// applied to, because their fields are missing or null.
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

    /// The value at a path that leads to one place.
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
                        "a condition `[?(…)]` can be put to an object or an array, but found: {}",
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
