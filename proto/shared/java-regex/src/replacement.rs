//! Replacement strings, with the syntax and the error messages of Java's `Matcher#appendReplacement`.

use fancy_regex::{Captures, Regex};

use crate::PatternError;

/// A parsed replacement string.
#[derive(Clone, Debug)]
pub struct Replacement(Vec<Piece>);

#[derive(Clone, Debug)]
enum Piece {
    Char(char),
    Group(usize),
    Variable(String),
}

type Rest<'r> = std::iter::Peekable<std::str::Chars<'r>>;

impl Replacement {
    pub(crate) fn parse(text: &str, pattern: &Regex, variables: &[&str]) -> Result<Self, PatternError> {
        let mut pieces = Vec::with_capacity(text.len());
        let mut rest = text.chars().peekable();
        while let Some(c) = rest.next() {
            pieces.push(match c {
                '\\' => Piece::Char(
                    rest.next()
                        .ok_or_else(|| problem("character to be escaped is missing"))?,
                ),
                '$' if rest.next_if_eq(&'{').is_some() => parse_group_name(&mut rest, pattern, variables)?,
                '$' => parse_group_number(&mut rest, pattern.captures_len())?,
                other => Piece::Char(other),
            });
        }
        Ok(Self(pieces))
    }

    /// A group that did not participate in the match expands to an empty string.
    pub(crate) fn expand(&self, captures: &Captures<'_, str>, variable: impl Fn(&str) -> String) -> String {
        let mut out = String::new();
        for piece in &self.0 {
            match piece {
                Piece::Char(c) => out.push(*c),
                Piece::Group(index) => out.extend(captures.get(*index).map(|group| group.as_str())),
                Piece::Variable(name) => out.push_str(&variable(name)),
            }
        }
        out
    }
}

/// Parses the group number that follows a `$`.
fn parse_group_number(rest: &mut Rest<'_>, group_count: usize) -> Result<Piece, PatternError> {
    let digit = |c: &char| usize::try_from(c.to_digit(10)?).ok();
    let first = rest
        .next()
        .ok_or_else(|| problem("Illegal group reference: group index is missing"))?;
    let mut number = digit(&first).ok_or_else(|| problem("Illegal group reference"))?;
    if number >= group_count {
        return Err(PatternError(format!("No group {number}")));
    }
    // Java consumes more digits as long as they form the number of an existing group.
    while let Some(next) = rest.peek().and_then(digit)
        && number * 10 + next < group_count
    {
        number = number * 10 + next;
        rest.next();
    }
    Ok(Piece::Group(number))
}

/// Parses the name that follows `${`.
fn parse_group_name(rest: &mut Rest<'_>, pattern: &Regex, variables: &[&str]) -> Result<Piece, PatternError> {
    // The group names of a leniently compiled pattern can have other characters, such as `_`.
    let is_in_name = |c: &char| {
        c.is_ascii_alphanumeric() || pattern.capture_names().flatten().any(|name| name.contains(*c))
    };
    let name: String = std::iter::from_fn(|| rest.next_if(is_in_name)).collect();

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

    if variables.contains(&name.as_str()) {
        return Ok(Piece::Variable(name));
    }
    let index = pattern
        .capture_names()
        .position(|known| known == Some(name.as_str()));
    index
        .map(Piece::Group)
        .ok_or_else(|| PatternError(format!("No group with name {{{name}}}")))
}

fn problem(text: &str) -> PatternError {
    PatternError(text.to_owned())
}
