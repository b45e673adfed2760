//! A condition that is bound to a table's columns. Each literal becomes the text that the source prints for that value,
//! so testing a row only compares texts. [`Test::accepts`] and [`Filter::sql`] must agree on every row.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use super::collations::Collated;
use super::logic::Logic;
use super::syntax::{Comparison, Literal, Rule};
use super::{Mark, checksum, order};
use crate::keys::WHERE;
use crate::messages::Problem;

/// The maximum number of columns or labels that a message suggests.
const MAX_CHOICES: usize = 30;

/// A column of the source's table, before masks and column filters.
#[derive(Clone, Debug)]
pub struct Operand<'a> {
    pub id: u32,
    pub name: &'a str,
    pub r#type: OperandType,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperandType {
    Integer,
    /// An integer that also stands for a boolean, as MySQL's `TINYINT` does.
    Flag,
    Decimal,
    Date,
    /// A date and a time without a zone.
    Timestamp,
    /// A timestamp that is printed in UTC, followed by `+00`.
    Instant,
    /// Printed as `t` or `f`.
    Boolean,
    Uuid,
    Text,
    /// Text whose trailing spaces do not count.
    PaddedText,
    Labels(Vec<String>),
    /// Can only be tested for null.
    Other,
    /// Cannot be tested, because the log lacks its values.
    Generated,
}

/// Rewrites a name, a constant or an expression as SQL.
pub type ToSql = fn(&str) -> String;

/// An engine's SQL.
#[derive(Debug)]
pub struct Dialect {
    pub quote_identifier: ToSql,
    pub quote_literal: ToSql,
    /// Turns a quoted column into text that compares byte for byte.
    pub exact_text: ToSql,
    /// The SQL that follows a quoted column to test it for null. It is true for no other value.
    pub is_null: &'static str,
    /// Turns a quoted date or timestamp column, and a constant of its type, into operands that compare exactly.
    pub exact_times: (ToSql, ToSql),
    /// Whether the engine's own SQL reads two backslashes in a string as one.
    pub has_backslash_escapes: bool,
}

#[derive(Clone, Debug)]
pub struct Filter {
    /// The checksums of the table's schema and name.
    name: [u32; 2],
    tests: Result<Vec<Test>, Problem>,
    logic: Logic,
}

/// The comparison of one column.
#[derive(Clone, Debug)]
pub struct Test {
    /// The [`Operand::id`].
    pub column: u32,
    /// The column's index among the operands.
    pub position: usize,
    pub(super) name: String,
    pub(super) r#type: OperandType,
    /// How a value must compare with one of `values`. A range has one value, and `>=` is a negated `<`.
    pub(super) order: Ordering,
    pub(super) is_negated: bool,
    /// Empty for `IS NULL`.
    pub(super) values: BTreeSet<String>,
    pub(super) collated: Option<Collated>,
}

impl Filter {
    pub(super) fn bind(rule: &Rule, schema: &str, columns: &[Operand<'_>]) -> Self {
        let bind = |comparison: &Comparison| {
            Test::bind(comparison, columns).map_err(|reason| {
                Problem::new(
                    format!(
                        "its row condition tests column \"{}\", which {reason}",
                        comparison.column
                    ),
                    format!("correct its rule in `{WHERE}`"),
                )
            })
        };
        Self {
            name: [checksum(schema), checksum(&rule.table)],
            tests: rule.comparisons.iter().map(bind).collect(),
            logic: rule.logic.clone(),
        }
    }

    /// Refuses `IS NULL` on a date or timestamp column for whose position `is_required` is true. MySQL matches the zero
    /// dates of such a column in some queries and not in others, so the condition has no one right answer.
    #[must_use]
    pub fn refusing_zero_dates(mut self, is_required: impl Fn(usize) -> bool) -> Self {
        let is_ambiguous = |test: &&Test| {
            let has_date = matches!(test.r#type, OperandType::Date | OperandType::Timestamp);
            has_date && test.is_null_test() && !test.is_negated && is_required(test.position)
        };
        if let Some(Test { name, .. }) = self.tests().iter().find(is_ambiguous) {
            self.tests = Err(Problem::new(
                format!(
                    "its row condition tests the `NOT NULL` column \"{name}\" with `IS NULL`, which matches zero dates \
                     in only some of the source's queries"
                ),
                format!(
                    "in `{WHERE}`, write `{name} < '0001-01-01'` to select the zero dates, or remove the test"
                ),
            ));
        }
        self
    }

    /// Refuses a text constant with a character for which `can_encode` is false, given the column's position. MySQL
    /// rejects such a comparison, and converting the constant would make it match question marks.
    #[must_use]
    pub fn refusing_foreign_characters(mut self, can_encode: impl Fn(usize, char) -> bool) -> Self {
        let is_text = |test: &&Test| matches!(test.r#type, OperandType::Text | OperandType::PaddedText);
        let is_foreign = |test: &&Test| {
            let mut characters = test.values.iter().flat_map(|value| value.chars());
            characters.any(|character| !can_encode(test.position, character))
        };
        if let Some(Test { name, .. }) = self.tests().iter().filter(is_text).find(is_foreign) {
            self.tests = Err(Problem::new(
                format!(
                    "its row condition compares column \"{name}\" with a constant that the column's character set \
                     cannot hold"
                ),
                format!("in `{WHERE}`, remove that constant"),
            ));
        }
        self
    }

    /// Why the condition does not fit the table, which the source must then withhold.
    pub fn problem(&self) -> Option<&Problem> {
        self.tests.as_ref().err()
    }

    /// The condition's tests. Empty if there is a [`Self::problem`].
    pub fn tests(&self) -> &[Test] {
        self.tests.as_deref().unwrap_or_default()
    }

    pub fn tests_column(&self, id: u32) -> bool {
        self.tests().iter().any(|test| test.column == id)
    }

    /// Whether a row matches. `outcome` gets a test and its index in [`Self::tests`], and returns `None` if it lacks the
    /// value. The result is `None` if it depends on such a test.
    #[inline]
    pub fn matches(&self, mut outcome: impl FnMut(usize, &Test) -> Option<bool>) -> Option<bool> {
        match &self.tests {
            Ok(tests) => self.logic.evaluate(&mut |index| outcome(index, &tests[index])),
            Err(_) => Some(false),
        }
    }

    /// Returns the condition for a `WHERE` clause. It can be combined with `AND` without parentheses.
    pub fn sql(&self, dialect: &Dialect) -> String {
        match &self.tests {
            Ok(tests) => self.logic.sql(&|index| tests[index].sql(dialect)),
            Err(_) => "FALSE".to_owned(),
        }
    }

    /// Returns the filter's mark. Offsets store it, so a change to this function reloads all filtered tables.
    pub fn mark(&self) -> Mark {
        let describe = |test: &Test| {
            let values: String = test.values.iter().flat_map(|value| [value, "\0"]).collect();
            let order = match test.order {
                Ordering::Less => "<",
                Ordering::Equal => "",
                Ordering::Greater => ">",
            };
            let collation = test.collated.as_ref().map(|own| own.collation.sql.concat());
            format!(
                "{}{order}{} {} {} {values}",
                collation.unwrap_or_default(),
                test.column,
                test.is_negated,
                test.values.len()
            )
        };
        let text = match &self.tests {
            Ok(tests) => self.logic.describe(&|index| describe(&tests[index])),
            Err(_) => String::new(),
        };
        [self.name[0], self.name[1], checksum(&text)]
    }

    /// The value of `Table.condition`, which is never 0.
    pub fn id(&self) -> u32 {
        crc32fast::hash(self.mark().map(u32::to_le_bytes).as_flattened()).max(1)
    }
}

impl Test {
    /// Binds a comparison to its column. The error text completes a sentence that starts with "the column".
    fn bind(comparison: &Comparison, columns: &[Operand<'_>]) -> Result<Self, String> {
        let Some(position) = columns.iter().position(|column| column.name == comparison.column) else {
            let names = choices(columns.iter().map(|column| column.name));
            return Err(format!("does not exist (its columns are {names})"));
        };

        let Operand { id, r#type, .. } = &columns[position];
        if *r#type == OperandType::Generated {
            return Err("is generated, so the log lacks its values".to_owned());
        }

        if comparison.order.is_ne() && r#type.comparator().is_none() {
            return Err(
                "allows no range, because it is not an integer, decimal, date or timestamp".to_owned(),
            );
        }

        let values = comparison.literals.iter().map(|literal| r#type.print(literal));
        let compares_text =
            matches!(r#type, OperandType::Text | OperandType::PaddedText) && !comparison.literals.is_empty();
        Ok(Self {
            column: *id,
            position,
            name: comparison.column.clone(),
            r#type: r#type.clone(),
            order: comparison.order,
            is_negated: comparison.is_negated,
            values: values.collect::<Result<_, _>>()?,
            collated: comparison
                .collation
                .clone()
                .filter(|_| compares_text)
                .map(Collated::new),
        })
    }

    /// Whether [`Self::accepts`] ignores the content of a value.
    pub fn is_null_test(&self) -> bool {
        self.values.is_empty()
    }

    /// Whether [`Self::accepts`] can need the source's answer. See [`Filter::questions`].
    pub fn has_collation(&self) -> bool {
        self.collated.is_some()
    }

    /// Tests a value as the source prints it. Returns `None` if only the source can tell, and has not answered.
    pub fn accepts(&self, value: Option<&[u8]>) -> Option<bool> {
        if self.is_null_test() {
            return Some(value.is_none() != self.is_negated);
        }
        let Some(text) = value.and_then(|value| str::from_utf8(value).ok()) else {
            return Some(false);
        };
        if let Some(compare) = self.r#type.comparator() {
            let is_met = match self.r#type {
                // Look integers up, because lists of them can be long.
                OperandType::Integer | OperandType::Flag if self.order.is_eq() => self.values.contains(text),
                _ => self
                    .values
                    .iter()
                    .any(|constant| compare(text, constant) == self.order),
            };
            return Some(is_met != self.is_negated);
        }

        let text = self.significant(text);
        // Reject an unknown label in a negated test, because it can be the new name of an excluded label.
        if let OperandType::Labels(labels) = &self.r#type
            && self.is_negated
            && !labels.iter().any(|label| label == text)
        {
            return Some(false);
        }
        let is_listed = match &self.collated {
            Some(collated) => collated.is_among(text, &self.values)?,
            None => self.values.contains(text),
        };
        Some(is_listed != self.is_negated)
    }

    /// Returns a value without its padding.
    pub(super) fn significant<'a>(&self, text: &'a str) -> &'a str {
        if self.r#type == OperandType::PaddedText {
            text.trim_end_matches(' ')
        } else {
            text
        }
    }

    pub(super) fn sql(&self, dialect: &Dialect) -> String {
        let column = (dialect.quote_identifier)(&self.name);
        let not = if self.is_negated { "NOT " } else { "" };
        if self.is_null_test() {
            return format!("{not}({column} {})", dialect.is_null);
        }

        let values = self.values.iter().map(String::as_str);
        let list = |print: fn(&str) -> String| values.map(print).collect::<Vec<_>>().join(", ");
        let operator = match (self.order, self.is_negated) {
            (Ordering::Equal, false) => "IN",
            (Ordering::Equal, true) => "NOT IN",
            (Ordering::Less, false) => "<",
            (Ordering::Less, true) => ">=",
            (Ordering::Greater, false) => ">",
            (Ordering::Greater, true) => "<=",
        };
        match &self.r#type {
            OperandType::Integer | OperandType::Flag | OperandType::Decimal => {
                format!("{column} {operator} ({})", list(str::to_owned))
            }
            OperandType::Date | OperandType::Timestamp | OperandType::Instant => {
                let (operand, constant) = dialect.exact_times;
                format!("{} {operator} ({})", operand(&column), list(constant))
            }
            OperandType::Boolean => format!("{column} {not}IN ({})", list(dialect.quote_literal)),
            // List the accepted labels instead of the excluded ones, because no lock keeps a label from being renamed
            // during a load.
            OperandType::Labels(labels) if self.is_negated => {
                let accepted = labels.iter().filter(|label| !self.values.contains(*label));
                let list: String = accepted
                    .map(|label| (dialect.quote_literal)(label) + ", ")
                    .collect();
                format!("{} IN ({list}NULL)", (dialect.exact_text)(&column))
            }
            _ => match &self.collated {
                Some(own) => own
                    .collation
                    .compare(&column, operator, &self.values, dialect.quote_literal),
                None => format!(
                    "{} {operator} ({})",
                    (dialect.exact_text)(&column),
                    list(dialect.quote_literal)
                ),
            },
        }
    }
}

impl OperandType {
    /// Returns the function that compares a printed value with a constant, if the type allows ranges.
    fn comparator(&self) -> Option<fn(&str, &str) -> Ordering> {
        match self {
            Self::Integer | Self::Flag | Self::Decimal => Some(order::compare_numbers),
            Self::Date | Self::Timestamp | Self::Instant => Some(order::compare_times),
            _ => None,
        }
    }

    /// Returns the source's text for the literal. The error text completes a sentence that starts with "the column".
    fn print(&self, literal: &Literal) -> Result<String, String> {
        let needs = |what: &str| Err(format!("must be compared with {what}"));
        let time = |read: fn(&str) -> Option<String>, example: &str| match literal {
            Literal::Text(text) => read(text).map_or_else(|| needs(example), Ok),
            Literal::Integer(_) | Literal::Decimal(_) | Literal::Boolean(_) => needs(example),
        };
        match (self, literal) {
            (Self::Integer | Self::Flag, Literal::Integer(number)) => Ok(number.to_string()),
            (Self::Flag, Literal::Boolean(value)) => Ok(u8::from(*value).to_string()),
            (Self::Integer | Self::Flag, _) => needs("an unquoted integer"),
            (Self::Decimal, Literal::Integer(number)) => Ok(number.to_string()),
            (Self::Decimal, Literal::Decimal(number)) => {
                order::decimal(number).map_or_else(|| needs("at most 35 digits before the point and 30 after it"), Ok)
            }
            (Self::Decimal, _) => needs("an unquoted number"),
            (Self::Date, _) => time(order::date, "a date such as '2026-01-31'"),
            (Self::Timestamp, _) => time(order::timestamp, "a time without a zone, such as '2026-01-31 12:00:00'"),
            (Self::Instant, _) => time(order::instant, "a time with a zone, such as '2026-01-31 12:00:00+00'"),
            (Self::Boolean, Literal::Boolean(value)) => Ok(if *value { "t" } else { "f" }.to_owned()),
            (Self::Boolean, _) => needs("`true` or `false`"),
            (Self::Uuid, Literal::Text(text)) if is_uuid(text) => Ok(text.to_ascii_lowercase()),
            (Self::Uuid, _) => needs("a hyphenated UUID in single quotes"),
            (Self::Text, Literal::Text(text)) => Ok(text.clone()),
            (Self::PaddedText, Literal::Text(text)) => Ok(text.trim_end_matches(' ').to_owned()),
            (Self::Text | Self::PaddedText, _) => needs("text in single quotes"),
            (Self::Labels(labels), Literal::Text(text)) if labels.contains(text) => Ok(text.clone()),
            (Self::Labels(labels), _) => {
                let labels = choices(labels.iter().map(String::as_str));
                needs(&format!("one of its labels ({labels}) in single quotes"))
            }
            (Self::Other | Self::Generated, _) => Err(
                "allows only `IS [NOT] NULL`, because it is not an integer, decimal, date, timestamp, boolean, UUID, \
                 enum or text"
                    .to_owned(),
            ),
        }
    }
}

fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text.chars().all(|c| c == '-' || c.is_ascii_hexdigit())
}

fn choices<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let mut names: Vec<_> = names.filter(|name| !name.is_empty()).collect();
    if names.len() > MAX_CHOICES {
        names.truncate(MAX_CHOICES);
        names.push("…");
    }
    names.join(", ")
}
