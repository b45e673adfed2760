//! Finds and replaces matches within a text.

use fancy_regex::{Captures, Regex};

use crate::{PatternError, Replacement, build};

/// The backtracking limit. It is higher than for a full match, because each start position in a text counts as a step.
const BACKTRACK_LIMIT: usize = 1_000_000;

/// A compiled Java regular expression that matches anywhere in a text.
#[derive(Clone, Debug)]
pub struct SearchPattern(Regex);

impl SearchPattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// If the pattern is invalid or unsupported.
    pub fn compile(text: &str) -> Result<Self, PatternError> {
        build(text, "", "", BACKTRACK_LIMIT).map(Self)
    }

    /// Whether `input` contains a match, like Java's `Matcher#find`. False if the backtracking limit is exceeded.
    pub fn is_found_in(&self, input: &str) -> bool {
        self.0.is_match(input).unwrap_or(false)
    }

    /// Parses a replacement in Java's syntax. `${name}` refers to one of `variables`, or else to a named group.
    ///
    /// # Errors
    /// If the replacement refers to a group that does not exist, or ends in `$` or `\`.
    pub fn replacement(&self, text: &str, variables: &[&str]) -> Result<Replacement, PatternError> {
        Replacement::parse(text, &self.0, variables)
    }

    /// Replaces every match, calling `variable` for the values of variables. Unlike Java's `replaceAll`, it skips an
    /// empty match that directly follows another match.
    ///
    /// # Errors
    /// If the backtracking limit is exceeded. The error does not quote `input`, which may be a record's value.
    pub fn replace_all(
        &self,
        input: &str,
        replacement: &Replacement,
        variable: impl Fn(&str) -> String,
    ) -> Result<String, PatternError> {
        let expand = |captures: &Captures<'_, str>| replacement.expand(captures, &variable);
        let replaced = self.0.try_replacen(input, 0, expand);
        replaced
            .map(String::from)
            .map_err(|error| PatternError(error.to_string()))
    }
}
