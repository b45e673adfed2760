//! How a condition joins its tests with `AND` and `OR`.
//!
//! There is no `NOT` above a test. A comparison with null, which SQL calls unknown, can therefore count as false
//! without changing which rows match.

use std::collections::BTreeSet;

#[derive(Clone, Debug)]
pub(super) enum Logic {
    /// The index of a test.
    Test(usize),
    Joined(Connective, Vec<Logic>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Connective {
    And,
    Or,
}

impl Logic {
    /// Joins the parts without redundant levels, so that parentheses do not change a filter's mark.
    pub(super) fn join(connective: Connective, parts: Vec<Self>) -> Self {
        let mut flat = Vec::new();
        for part in parts {
            match part {
                Self::Joined(inner, parts) if inner == connective => flat.extend(parts),
                part @ (Self::Test(_) | Self::Joined(..)) => flat.push(part),
            }
        }

        match <[Self; 1]>::try_from(flat) {
            Ok([only]) => only,
            Err(parts) => Self::Joined(connective, parts),
        }
    }

    /// Returns `None` if the result depends on a test whose outcome is `None`.
    pub(super) fn evaluate(&self, outcome: &mut impl FnMut(usize) -> Option<bool>) -> Option<bool> {
        let (decisive, parts) = match self {
            Self::Test(index) => return outcome(*index),
            Self::Joined(connective, parts) => (*connective == Connective::Or, parts),
        };

        let mut result = Some(!decisive);
        for part in parts {
            match part.evaluate(outcome) {
                Some(value) if value == decisive => return Some(decisive),
                Some(_) => {}
                None => result = None,
            }
        }
        result
    }

    /// Returns SQL that can be combined with `AND` without parentheses.
    pub(super) fn sql(&self, test: &impl Fn(usize) -> String) -> String {
        let each = |parts: &[Self]| parts.iter().map(|part| part.sql(test)).collect::<Vec<_>>();
        match self {
            Self::Test(index) => test(*index),
            Self::Joined(Connective::And, parts) => each(parts).join(" AND "),
            Self::Joined(Connective::Or, parts) => format!("({})", each(parts).join(" OR ")),
        }
    }

    /// Returns a text that does not depend on the order of the parts. Offsets store its checksum.
    pub(super) fn describe(&self, test: &impl Fn(usize) -> String) -> String {
        let each = |parts: &[Self]| {
            parts
                .iter()
                .map(|part| part.describe(test))
                .collect::<BTreeSet<_>>()
        };
        match self {
            Self::Test(index) => test(*index),
            Self::Joined(Connective::And, parts) => each(parts).into_iter().collect(),
            Self::Joined(Connective::Or, parts) => format!("({})", Vec::from_iter(each(parts)).join("|")),
        }
    }
}
