//! Compares text as the source does, in a column whose collation equates different texts.
//!
//! Only the source knows all rules of a collation. If the bytes of a value do not decide a test, the source is asked,
//! with a query that reads no table. Its answers are cached, so a column with few distinct values costs few queries.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::Conditions;
use super::filter::{Filter, ToSql};

/// The size at which a test's cached answers are discarded.
const MAX_CACHED_BYTES: usize = 1 << 20;
/// The estimated size of a cached answer, without its value.
const ANSWER_BYTES: usize = 64;
/// The longest value that is sent to the source. A longer one could exceed the server's limit for a statement.
const MAX_VALUE_BYTES: usize = 1 << 20;

/// How a column compares text, if different texts can be equal.
#[derive(Clone, Debug)]
pub struct Collation {
    /// The SQL before and after a column or a constant that makes it compare in this collation.
    pub sql: [String; 2],
    /// Whether no printable ASCII character is ignored or equals another, apart from letter case and trailing spaces.
    /// That is not so in the collations of many languages.
    pub distinguishes_ascii: bool,
}

/// The collation of a test, and the source's answers. Clones share the answers.
#[derive(Clone, Debug)]
pub(super) struct Collated {
    pub(super) collation: Collation,
    answers: Arc<Mutex<Answers>>,
}

#[derive(Debug, Default)]
struct Answers {
    /// Whether each value equals one of the test's constants.
    by_value: HashMap<String, bool>,
    bytes: usize,
}

/// Collects the values of some rows that only the source can test.
#[derive(Debug)]
pub struct Questions<'a> {
    filter: &'a Filter,
    /// Each value with the index of its test.
    values: BTreeSet<(usize, String)>,
}

/// A query that returns one boolean.
#[derive(Debug)]
pub struct Question {
    pub sql: String,
    value: String,
    collated: Collated,
}

impl Collation {
    /// Returns the SQL that compares a quoted column or constant with a list of texts.
    pub(super) fn compare(
        &self,
        operand: &str,
        operator: &str,
        texts: &BTreeSet<String>,
        quote_literal: ToSql,
    ) -> String {
        let [before, after] = &self.sql;
        let constants = texts
            .iter()
            .map(|text| format!("{before}{}{after}", quote_literal(text)));
        format!(
            "{before}{operand}{after} {operator} ({})",
            Vec::from_iter(constants).join(", ")
        )
    }
}

impl Collated {
    pub(super) fn new(collation: Collation) -> Self {
        Self {
            collation,
            answers: Arc::default(),
        }
    }

    /// Whether `value` equals one of the constants. Returns `None` until the source has been asked.
    pub(super) fn is_among(&self, value: &str, constants: &BTreeSet<String>) -> Option<bool> {
        if constants.contains(value) {
            return Some(true);
        }
        if self.collation.distinguishes_ascii && constants.iter().all(|other| differs_in_ascii(value, other))
        {
            return Some(false);
        }
        self.answers().by_value.get(value).copied()
    }

    fn answers(&self) -> MutexGuard<'_, Answers> {
        self.answers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Conditions {
    /// Returns the rules with the collations of a table's columns. `collation` gets a column's name, and returns `None`
    /// if only identical texts are equal.
    pub fn with_collations(
        &self,
        table: &str,
        collation: impl Fn(&str) -> Option<Collation>,
    ) -> Cow<'_, Self> {
        let mut conditions = Cow::Borrowed(self);
        for index in (0..self.rules.len()).filter(|index| self.rules[*index].table == table) {
            for comparison in &mut conditions.to_mut().rules[index].comparisons {
                comparison.collation = collation(&comparison.column);
            }
        }
        conditions
    }
}

impl Filter {
    /// Returns `None` if no test has a collation. Earlier answers stay cached only until the next call.
    pub fn questions(&self) -> Option<Questions<'_>> {
        let mut has_collation = false;
        for collated in self.tests().iter().filter_map(|test| test.collated.as_ref()) {
            has_collation = true;
            let mut answers = collated.answers();
            if answers.bytes > MAX_CACHED_BYTES {
                *answers = Answers::default();
            }
        }

        has_collation.then(|| Questions {
            filter: self,
            values: BTreeSet::new(),
        })
    }
}

impl Questions<'_> {
    /// Adds a value of the test with this index in [`Filter::tests`], unless its outcome is known.
    pub fn add(&mut self, index: usize, value: &[u8]) {
        let test = &self.filter.tests()[index];
        if value.len() <= MAX_VALUE_BYTES
            && test.accepts(Some(value)).is_none()
            && let Ok(text) = str::from_utf8(value)
        {
            self.values.insert((index, test.significant(text).to_owned()));
        }
    }

    pub fn finish(self, quote_literal: ToSql) -> Vec<Question> {
        let question = |(index, value): (usize, String)| {
            let test = &self.filter.tests()[index];
            let collated = test.collated.clone()?;
            Some(Question {
                sql: format!(
                    "SELECT {}",
                    collated
                        .collation
                        .compare(&quote_literal(&value), "IN", &test.values, quote_literal)
                ),
                value,
                collated,
            })
        };
        self.values.into_iter().filter_map(question).collect()
    }
}

impl Question {
    /// Caches the query's result, so that [`Test::accepts`](super::Test::accepts) can test the value.
    pub fn answer(self, is_true: bool) {
        let mut answers = self.collated.answers();
        answers.bytes += self.value.len() + ANSWER_BYTES;
        answers.by_value.insert(self.value, is_true);
    }
}

/// Whether two texts differ in every collation that [distinguishes ASCII](Collation::distinguishes_ascii). Any other
/// character may be ignored or equal to several, so only a difference before the first such character counts.
fn differs_in_ascii(one: &str, other: &str) -> bool {
    let is_printable = |byte: &u8| matches!(byte, b' '..=b'~');
    let pairs = one.bytes().zip(other.bytes());
    let common = pairs
        .take_while(|(one, other)| is_printable(one) && one.eq_ignore_ascii_case(other))
        .count();

    match [one, other].map(|text| &text.as_bytes()[common..]) {
        [[one, ..], [other, ..]] => is_printable(one) && is_printable(other),
        [rest, []] | [[], rest] => rest.iter().any(u8::is_ascii_graphic),
    }
}
