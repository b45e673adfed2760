//! Why an expression has no result. A fault holds names from the expression and types, but never a record's data. It does
//! not allocate, because `has` and `coalesce` meet faults in normal operation.

use std::fmt;

use crate::val::{Kind, Val};

/// The most arguments of a function, including the receiver.
pub(crate) const MAX_ARGUMENTS: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Problem {
    /// The operands have the wrong types.
    Types(Kinds),
    /// The parent of a field is null.
    NullParent,
    /// The parent of a field is no struct or map.
    NoFields(Kind),
    MissingField,
    MissingKey,
    /// A path of the expression leads to the placeholder for an unchanged value.
    Unchanged,
    /// A struct, map or list contains that placeholder.
    UnchangedPart,
    /// Completes a sentence that begins with the function's name.
    Invalid(&'static str),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Kinds([Option<Kind>; MAX_ARGUMENTS]);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Fault<'a> {
    pub(crate) problem: Problem,
    /// The operator, function or field.
    pub(crate) subject: &'a str,
    /// The byte offset in the expression.
    pub(crate) at: usize,
}

impl Problem {
    pub(crate) const OUT_OF_RANGE: Self = Self::Invalid("has a result that is out of range");
    pub(crate) const DIVISION_BY_ZERO: Self = Self::Invalid("divides by zero");

    pub(crate) fn types<'v, 'a: 'v>(operands: impl IntoIterator<Item = &'v Val<'a>>) -> Self {
        let mut kinds = operands.into_iter().map(Val::kind);
        Self::Types(Kinds(std::array::from_fn(|_| kinds.next())))
    }

    /// Whether a null has caused the problem.
    pub(crate) fn is_null(self) -> bool {
        match self {
            Self::Types(kinds) => kinds.0.contains(&Some(Kind::Null)),
            other => other == Self::NullParent,
        }
    }
}

impl fmt::Display for Fault<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = self.subject;
        match self.problem {
            Problem::Types(kinds) => {
                let names = Vec::from_iter(kinds.0.into_iter().flatten().map(Kind::name));
                write!(f, "`{subject}` cannot be applied to ({}); ", names.join(", "))?;
                f.write_str(if self.problem.is_null() {
                    "test for null with `has()`, or replace it with `coalesce()`"
                } else {
                    "convert an operand, for example with `string()`, `int()`, `decimal()` or `timestamp()`"
                })
            }
            Problem::NullParent => write!(
                f,
                "the parent of `{subject}` is null, as `after` is in a delete event; test the path with `has()`, or give \
                 an alternative with `coalesce()`"
            ),
            Problem::NoFields(kind) => {
                write!(
                    f,
                    "the parent of `{subject}` has the type {}, and so no fields",
                    kind.name()
                )?;
                f.write_str(match kind {
                    Kind::String | Kind::Bytes => {
                        "; only a converter such as `JsonConverter` can parse JSON, and only a whole key or value"
                    }
                    _ => "; correct the path",
                })
            }
            Problem::MissingField | Problem::MissingKey => write!(
                f,
                "the record has no `{subject}` there; correct the path, or test it with `has()`"
            ),
            Problem::Unchanged | Problem::UnchangedPart => write!(
                f,
                "`{subject}` needs a large value that this update did not change, and that PostgreSQL has therefore \
                 not sent; run `ALTER TABLE … REPLICA IDENTITY FULL` in the source, which applies to later updates"
            ),
            Problem::Invalid(problem) => write!(f, "`{subject}` {problem}"),
        }
    }
}
