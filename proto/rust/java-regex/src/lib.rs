//! Java regular expressions on top of `fancy-regex`. Full match and `replaceFirst` behave as in `java.util.regex`.
#![deny(missing_docs)]

mod class;
mod escape;
mod syntax;
mod translate;

use std::fmt;

/// The backtracking limit for one match, which takes a few milliseconds to reach: far more than a topic name needs.
/// Without it, lookaround or backreferences with nested repetition could run for hours.
const BACKTRACK_LIMIT: usize = 100_000;

/// A compiled Java regular expression.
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
        let translated = translate::translate(text)
            .map_err(|problem| PatternError(syntax::located(&problem.text, text, problem.index)))?;
        let full = fancy_regex::RegexBuilder::new(&format!(r"\A(?:{translated})\z"))
            .backtrack_limit(BACKTRACK_LIMIT)
            .build()
            .map_err(|error| {
                PatternError(syntax::java_message(text).unwrap_or_else(|| root_cause(&error)))
            })?;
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
        captures
            .map(|captures| {
                let groups = Groups {
                    captures,
                    pattern: &self.full,
                };
                groups.expand(replacement)
            })
            .transpose()
    }
}

type Rest<'r> = std::iter::Peekable<std::str::Chars<'r>>;

struct Groups<'p, 't> {
    captures: fancy_regex::Captures<'t, str>,
    pattern: &'p fancy_regex::Regex,
}

impl Groups<'_, '_> {
    fn expand(&self, replacement: &str) -> Result<String, PatternError> {
        let mut out = String::new();
        let mut rest = replacement.chars().peekable();
        while let Some(c) = rest.next() {
            match c {
                '\\' => out.push(
                    rest.next()
                        .ok_or_else(|| problem("character to be escaped is missing"))?,
                ),
                '$' => out.push_str(self.reference(&mut rest)?),
                other => out.push(other),
            }
        }
        Ok(out)
    }

    /// Resolves the group reference that follows a `$`. A group that did not participate in the match expands to an
    /// empty string.
    fn reference(&self, rest: &mut Rest<'_>) -> Result<&str, PatternError> {
        if rest.next_if_eq(&'{').is_some() {
            return self.named(rest);
        }
        let digit = match rest.peek() {
            Some(c) => c.to_digit(10),
            None => return Err(problem("Illegal group reference: group index is missing")),
        };
        let Some(first) = digit else {
            return Err(problem("Illegal group reference"));
        };
        rest.next();
        let mut number = usize::try_from(first).unwrap_or_default();
        if number >= self.captures.len() {
            return Err(PatternError(format!("No group {number}")));
        }
        // Java consumes more digits as long as they form the number of an existing group.
        while let Some(digit) = rest.peek().and_then(|c| c.to_digit(10)) {
            let longer = number * 10 + usize::try_from(digit).unwrap_or_default();
            if longer >= self.captures.len() {
                break;
            }
            number = longer;
            rest.next();
        }
        Ok(self.captures.get(number).map_or("", |group| group.as_str()))
    }

    /// Resolves the named group reference that follows `${`.
    fn named(&self, rest: &mut Rest<'_>) -> Result<&str, PatternError> {
        let mut name = String::new();
        while let Some(c) = rest.next_if(char::is_ascii_alphanumeric) {
            name.push(c);
        }
        if name.is_empty() {
            return Err(problem("named capturing group has 0 length name"));
        }
        if rest.next() != Some('}') {
            return Err(problem("named capturing group is missing trailing '}'"));
        }
        if name.starts_with(|c: char| c.is_ascii_digit()) {
            return Err(PatternError(format!(
                "capturing group name {{{name}}} starts with digit character"
            )));
        }
        if !self.pattern.capture_names().flatten().any(|known| known == name) {
            return Err(PatternError(format!("No group with name {{{name}}}")));
        }
        Ok(self.captures.name(&name).map_or("", |group| group.as_str()))
    }
}

/// Returns the innermost message, because the regex engine wraps it in uninformative errors.
fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

fn problem(text: &str) -> PatternError {
    PatternError(text.to_owned())
}

#[cfg(test)]
mod tests;
