//! Java regular expressions on top of `fancy-regex`. Full match and `replaceFirst` behave as in `java.util.regex`.
#![warn(missing_docs)]

mod class;
mod escape;
mod replacement;
mod search;
mod syntax;
mod translate;

use std::fmt;

pub use replacement::Replacement;
pub use search::SearchPattern;

/// The backtracking limit for one match, which takes a few milliseconds to reach: far more than a topic name needs.
/// Without it, lookaround or backreferences with nested repetition could run for hours.
const BACKTRACK_LIMIT: usize = 100_000;

/// A compiled Java regular expression that matches whole texts.
#[derive(Clone, Debug)]
pub struct Pattern {
    text: String,
    full: fancy_regex::Regex,
}

/// The error for an invalid pattern or replacement, or for a match that takes too long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PatternError(String);

impl fmt::Display for PatternError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for PatternError {}

impl Pattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// If the pattern is invalid or unsupported. Common errors are worded as in Java.
    pub fn compile(text: &str) -> Result<Self, PatternError> {
        let full = build(text, r"\A(?:", r")\z", BACKTRACK_LIMIT)?;
        Ok(Self {
            text: text.to_owned(),
            full,
        })
    }

    /// The original pattern text.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether all of `input` matches, like Java's `Matcher#matches`. Returns false if the backtracking limit is
    /// exceeded; use [`Pattern::full_match`] to detect that case.
    pub fn is_full_match(&self, input: &str) -> bool {
        self.full_match(input).unwrap_or(false)
    }

    /// Whether all of `input` matches.
    ///
    /// # Errors
    /// If the backtracking limit is exceeded.
    pub fn full_match(&self, input: &str) -> Result<bool, PatternError> {
        self.full.is_match(input).map_err(|_| self.takes_too_long(input))
    }

    fn takes_too_long(&self, input: &str) -> PatternError {
        PatternError(format!(
            "the pattern `{}` takes too long to match \"{input}\": it has nested repetition; simplify it",
            self.text
        ))
    }

    /// Returns the result of Java's `replaceFirst` if all of `input` matches, otherwise `None`. The replacement uses
    /// Java's syntax: `$1`, `${name}`, and a backslash to escape the next character.
    ///
    /// # Errors
    /// If the replacement refers to a group that does not exist, or ends in `$` or `\`.
    pub fn replace_full_match(&self, input: &str, replacement: &str) -> Result<Option<String>, PatternError> {
        let captures = self
            .full
            .captures(input)
            .map_err(|_| self.takes_too_long(input))?;
        let Some(captures) = captures else {
            return Ok(None);
        };
        let replacement = Replacement::parse(replacement, &self.full, &[])?;
        Ok(Some(replacement.expand(&captures, |_| String::new())))
    }
}

/// Translates `text`, and compiles it between `prefix` and `suffix`.
fn build(
    text: &str,
    prefix: &str,
    suffix: &str,
    backtrack_limit: usize,
) -> Result<fancy_regex::Regex, PatternError> {
    let translated = translate::translate(text)
        .map_err(|problem| PatternError(syntax::located(&problem.text, text, problem.index)))?;
    compile(&format!("{prefix}{translated}{suffix}"), backtrack_limit)
        .map_err(|error| PatternError(syntax::java_message(text).unwrap_or(error)))
}

fn compile(text: &str, backtrack_limit: usize) -> Result<fancy_regex::Regex, String> {
    fancy_regex::RegexBuilder::new(text)
        .backtrack_limit(backtrack_limit)
        .build()
        .map_err(|error| root_cause(&error))
}

/// Returns the innermost message, because the regex engine wraps it in uninformative errors.
fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

#[cfg(test)]
mod tests;
