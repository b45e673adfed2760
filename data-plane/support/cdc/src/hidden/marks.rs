//! Decides when a column of an ordered copy stops being hidden. Rules match names, so the source keeps a *mark* with
//! each hidden column, which follows the column's values to other names.
//!
//! Removing a rule reveals only the columns that still have the name which the rule matched. Every other marked column
//! is *exposed* until a rule hides it under its current name, or allows it.

use serde::{Deserialize, Serialize};

use crate::{TableId, TextMask};

/// The key of the expressions for the columns that may be copied although they can have hidden values.
pub const ALLOW_KEY: &str = "column.mask.none";

/// How much of a column's values is hidden.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Hiding {
    #[default]
    Nothing,
    /// The values are truncated.
    Part,
    /// The values are excluded, hashed or replaced.
    Whole,
}

/// Says that a column has hidden values. Offsets store it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Mark {
    /// The qualified name under which the values were hidden, or empty if it is unknown.
    pub name: String,
    pub hiding: Hiding,
    /// See [`Ruling::is_derived`].
    pub is_derived: bool,
}

/// What the current rules do to a column.
#[derive(Clone, Debug, Default)]
pub struct Ruling {
    /// The column's qualified name.
    pub name: String,
    pub hiding: Hiding,
    pub is_allowed: bool,
    pub is_generated: bool,
    /// Whether the column is omitted only because it is computed from a hidden one.
    pub is_derived: bool,
}

impl Hiding {
    pub fn from_mask(mask: Option<&TextMask>) -> Self {
        match mask {
            None => Self::Nothing,
            Some(TextMask::Truncate(_)) => Self::Part,
            Some(TextMask::Asterisks(_) | TextMask::Hash(_)) => Self::Whole,
        }
    }
}

impl Mark {
    pub fn new(name: String, hiding: Hiding) -> Self {
        Self {
            name,
            hiding,
            is_derived: false,
        }
    }

    /// The mark of every column of a table that can have the rows of an excluded one.
    pub fn from_excluded_table(table: &TableId) -> Self {
        Self::new(format!("{table}.*"), Hiding::Whole)
    }

    pub fn is_from_excluded_table(&self) -> bool {
        self.name.ends_with(".*")
    }
}

impl Ruling {
    /// Omits a generated column if it would show more than its most hidden input. Returns whether it does so.
    pub fn derive(&mut self, input: Hiding) -> bool {
        self.is_derived = input > self.hiding && !self.is_allowed;
        if self.is_derived {
            self.hiding = Hiding::Whole;
        }
        self.is_derived
    }

    fn exposes(&self, mark: &Mark) -> bool {
        let is_ended = if mark.is_derived {
            self.is_generated
        } else {
            mark.name == self.name
        };
        mark.hiding > self.hiding && !is_ended && !self.is_allowed
    }
}

/// Updates the marks of a table's columns, and returns the indexes of the exposed columns.
pub fn update_marks(rulings: &[Ruling], marks: &mut [Option<Mark>]) -> Vec<usize> {
    let is_exposed = |index: &usize| {
        let mark = marks[*index].as_ref();
        mark.is_some_and(|mark| rulings[*index].exposes(mark))
    };
    let exposed: Vec<_> = (0..marks.len()).filter(is_exposed).collect();

    for (index, (ruling, mark)) in rulings.iter().zip(marks).enumerate() {
        // No rule matches a renamed input, but its generated columns still have its values.
        let may_have_exposed_input = !exposed.is_empty() && mark.as_ref().is_some_and(|mark| mark.is_derived);
        if !exposed.contains(&index) && !may_have_exposed_input {
            *mark = (ruling.hiding != Hiding::Nothing).then(|| Mark {
                name: ruling.name.clone(),
                hiding: ruling.hiding,
                is_derived: ruling.is_derived,
            });
        }
    }
    exposed
}

#[cfg(test)]
mod tests {
    use super::Hiding::{Nothing, Part, Whole};
    use super::*;

    fn ruling(name: &str, hiding: Hiding) -> Ruling {
        Ruling {
            name: name.to_owned(),
            hiding,
            ..Ruling::default()
        }
    }

    #[test]
    fn only_a_rule_for_the_current_name_reveals_a_column() {
        let allowed = Ruling {
            is_allowed: true,
            ..ruling("b", Nothing)
        };
        for (first, second, is_exposed) in [
            (Whole, ruling("a", Nothing), false),
            (Whole, ruling("a", Part), false),
            (Whole, ruling("b", Nothing), true),
            (Whole, ruling("b", Part), true),
            (Whole, ruling("b", Whole), false),
            (Whole, allowed, false),
            (Part, ruling("b", Nothing), true),
            (Part, ruling("b", Part), false),
            (Nothing, ruling("b", Nothing), false),
        ] {
            let marks = &mut [None];
            update_marks(&[ruling("a", first)], marks);
            for _ in 0..2 {
                let exposed = update_marks(std::slice::from_ref(&second), marks);
                assert_eq!(!exposed.is_empty(), is_exposed, "{first:?}, then {second:?}");
            }
        }
    }

    #[test]
    fn derived_column_is_revealed_with_its_input_but_not_by_losing_its_expression() {
        for is_generated in [true, false] {
            let mut login = ruling("login", Nothing);
            assert!(login.derive(Part));
            let marks = &mut [None, None];
            update_marks(&[ruling("email", Part), login], marks);

            let login = Ruling {
                is_generated,
                ..ruling("login", Nothing)
            };
            let exposed = update_marks(&[ruling("email", Nothing), login], marks);
            assert_eq!(exposed.is_empty(), is_generated);
        }
    }
}
