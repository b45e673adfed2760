//! Globs for table names, their regular expressions, and how two of them relate.

mod column;

use std::fmt;

pub(crate) use self::column::ColumnGlob;
use crate::error::{Field, RequestError};
use crate::tables::Table;

/// The maximum number of globs, which bounds the cost of comparing each glob with all others.
pub(crate) const MAX_GLOBS: usize = 5_000;
pub(crate) const MAX_LENGTH: usize = 128;

const ANY_TEXT: &str = ".*";
/// The expression for a wildcard in the schema. It excludes dots, so that it cannot match a part of a table name that
/// has a dot.
const ANY_SCHEMA: &str = "[^.]*";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Glob {
    schema: Vec<Token>,
    table: Vec<Token>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Token {
    Literal(char),
    /// `?`
    One,
    /// `*`
    Any,
}

impl Glob {
    pub(crate) fn whole_schema(schema: &str) -> Self {
        Self {
            schema: literal(schema),
            table: vec![Token::Any],
        }
    }

    pub(crate) fn from_table(table: &Table) -> Self {
        Self {
            schema: literal(&table.schema),
            table: literal(&table.name),
        }
    }

    /// The inverse of [`Self::expression`].
    pub(crate) fn from_expression(expression: &str) -> Option<Self> {
        let (schema, table) = expression.split_once(r"\.")?;
        Some(Self {
            schema: read(schema, ANY_SCHEMA)?,
            table: read(table, ANY_TEXT)?,
        })
    }

    pub(crate) fn expression(&self) -> String {
        format!(
            r"{}\.{}",
            write(&self.schema, ANY_SCHEMA),
            write(&self.table, ANY_TEXT)
        )
    }

    pub(crate) fn table_starts_with(&self, character: char) -> bool {
        self.table.first() == Some(&Token::Literal(character))
    }

    /// Whether the glob has no wildcard, and so cannot be meant for tables that will be created later.
    pub(crate) fn is_name(&self) -> bool {
        is_name(&self.schema) && is_name(&self.table)
    }

    /// The text that [`parse_lists`] reads as this glob.
    pub(crate) fn escaped(&self) -> String {
        format!("{}.{}", escaped(&self.schema), escaped(&self.table))
    }

    /// The schema, unless it has a wildcard.
    pub(crate) fn literal_schema(&self) -> Option<String> {
        without_wildcards(&self.schema)
    }

    /// The table, unless the glob has a wildcard.
    pub(crate) fn literal_table(&self) -> Option<Table> {
        Some(Table {
            schema: self.literal_schema()?,
            name: without_wildcards(&self.table)?,
        })
    }

    /// Whether this glob certainly matches all that `other` does. Exact if `other` has no wildcard.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        covers(&self.table, &other.table) && covers(&self.schema, &other.schema)
    }

    /// False only if no name matches both.
    pub(crate) fn may_overlap(&self, other: &Self) -> bool {
        may_overlap(&self.table, &other.table) && may_overlap(&self.schema, &other.schema)
    }
}

impl fmt::Display for Glob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let character = |token: &Token| match token {
            Token::Literal(character) => *character,
            Token::One => '?',
            Token::Any => '*',
        };
        let [schema, table] =
            [&self.schema, &self.table].map(|part| part.iter().map(character).collect::<String>());
        write!(f, "{schema}.{table}")
    }
}

/// Parses comma-separated globs. A backslash makes the next character literal.
pub(crate) fn parse_lists(
    lists: &[String],
    default_schema: Option<&str>,
    field: Field,
) -> Result<Vec<Glob>, RequestError> {
    let mut globs = Vec::new();
    for list in lists {
        let mut characters = trim(list).chars().chain([',']).peekable();
        let mut schema = None;
        let mut part = Vec::new();
        while let Some(character) = characters.next() {
            match character {
                ',' => {
                    let schema = schema.take().or_else(|| default_schema.map(literal));
                    let schema = schema.ok_or(RequestError::Unqualified(field))?;
                    let table = std::mem::take(&mut part);
                    if schema.is_empty() || table.is_empty() {
                        return Err(RequestError::Glob(field));
                    }
                    if globs.len() == MAX_GLOBS || schema.len().max(table.len()) > MAX_LENGTH {
                        return Err(RequestError::LongGlobs(field));
                    }
                    globs.push(Glob { schema, table });
                    while characters.next_if_eq(&' ').is_some() {}
                }
                '.' if schema.is_none() => schema = Some(std::mem::take(&mut part)),
                '*' => part.push(Token::Any),
                '?' => part.push(Token::One),
                '\\' => part.extend(characters.next().map(Token::Literal)),
                other => part.push(Token::Literal(other)),
            }
        }

        // Reject leftover text, which means that a trailing backslash has escaped the terminating comma.
        if !part.is_empty() {
            return Err(RequestError::Glob(field));
        }
    }
    Ok(globs)
}

/// Trims a list, but keeps an escaped space at the end.
fn trim(list: &str) -> &str {
    let backslashes = list
        .trim()
        .chars()
        .rev()
        .take_while(|character| *character == '\\');
    if backslashes.count() % 2 == 1 {
        list.trim_start()
    } else {
        list.trim()
    }
}

fn literal(text: &str) -> Vec<Token> {
    text.chars().map(Token::Literal).collect()
}

fn without_wildcards(tokens: &[Token]) -> Option<String> {
    let character = |token: &Token| match token {
        Token::Literal(character) => Some(*character),
        Token::One | Token::Any => None,
    };
    tokens.iter().map(character).collect()
}

fn is_name(tokens: &[Token]) -> bool {
    tokens.iter().all(|token| matches!(token, Token::Literal(_)))
}

fn escaped(tokens: &[Token]) -> String {
    let text = |token: &Token| match *token {
        Token::Literal(character) if r"*?,.=\ ".contains(character) => format!(r"\{character}"),
        Token::Literal(character) => character.to_string(),
        Token::One => "?".to_owned(),
        Token::Any => "*".to_owned(),
    };
    tokens.iter().map(text).collect()
}

fn is_plain(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '_' | '-')
}

fn write(tokens: &[Token], any: &str) -> String {
    let text = |token: &Token| match *token {
        Token::Literal(character) if is_plain(character) => character.to_string(),
        // Write other characters as code point escapes, which have no special meaning in a regular expression, in a
        // comma-separated list, or for config providers.
        Token::Literal(character) => format!(r"\x{{{:x}}}", u32::from(character)),
        Token::One => ".".to_owned(),
        Token::Any => any.to_owned(),
    };
    tokens.iter().map(text).collect()
}

fn read(mut text: &str, any: &str) -> Option<Vec<Token>> {
    let mut tokens = Vec::new();
    while let Some(first) = text.chars().next() {
        let (token, rest) = if let Some(rest) = text.strip_prefix(any) {
            (Token::Any, rest)
        } else if let Some(rest) = text.strip_prefix('.') {
            (Token::One, rest)
        } else if let Some(rest) = text.strip_prefix(is_plain) {
            (Token::Literal(first), rest)
        } else {
            let (digits, rest) = text.strip_prefix(r"\x{")?.split_once('}')?;
            (
                Token::Literal(char::from_u32(u32::from_str_radix(digits, 16).ok()?)?),
                rest,
            )
        };
        tokens.push(token);
        text = rest;
    }
    Some(tokens)
}

/// Matches `narrow` as if it were a name, in which only `*` can match a `*`.
fn covers(mut wide: &[Token], mut narrow: &[Token]) -> bool {
    // Where to continue if the last `*` has to match one more token.
    let mut retry = None;
    while let Some((next, after)) = narrow.split_first() {
        match wide.split_first() {
            Some((Token::Any, rest)) => {
                retry = Some((wide, after));
                wide = rest;
            }
            Some((own, rest)) if own == next || (*own == Token::One && *next != Token::Any) => {
                (wide, narrow) = (rest, after);
            }
            _ => match retry {
                Some(position) => (wide, narrow) = position,
                None => return false,
            },
        }
    }
    wide.iter().all(|token| *token == Token::Any)
}

fn may_overlap(one: &[Token], other: &[Token]) -> bool {
    let is_fixed = |(one, other): &(&Token, &Token)| **one != Token::Any && **other != Token::Any;
    let agree = |(one, other): (&Token, &Token)| one == other || *one == Token::One || *other == Token::One;
    one.iter()
        .rev()
        .zip(other.iter().rev())
        .take_while(is_fixed)
        .all(agree)
        && one.iter().zip(other).take_while(is_fixed).all(agree)
        && (!is_name(other) || covers(one, other))
        && (!is_name(one) || covers(other, one))
}
