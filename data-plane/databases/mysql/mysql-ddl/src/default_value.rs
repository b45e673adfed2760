//! The value after `DEFAULT`, in the form that Debezium records.

use crate::cursor::Cursor;
use crate::dialect::Dialect;
use crate::lexer::{Kind, Token, unescape, without_quotes};
use crate::text;

/// Debezium's default for a column whose default is the current time.
const EPOCH: &str = "1970-01-01 00:00:00";

#[derive(Clone, Debug)]
pub(crate) enum DefaultValue {
    Null,
    Literal(String),
    /// An expression, whose value Debezium does not record.
    Computed,
    /// A value that the legacy parser treats as if there were no default.
    Ignored,
}

impl DefaultValue {
    pub(crate) fn into_expression(self) -> Option<String> {
        match self {
            Self::Literal(text) => Some(text),
            _ => None,
        }
    }
}

/// A literal with the value that the server gives it.
#[derive(Clone, Debug)]
pub(crate) enum Constant {
    Number(String),
    Text(String),
}

impl Constant {
    pub(crate) fn from_tokens(tokens: &[Token<'_>], dialect: Dialect) -> Option<Self> {
        match tokens {
            [text] if text.kind == Kind::String && !dialect.has_null_for_empty_string() => {
                Some(Self::Text(unescape(text.text, dialect.has_backslash_escapes())))
            }
            [word] if word.is_any(&["TRUE", "FALSE"]) => {
                Some(Self::Number(u8::from(word.is("TRUE")).to_string()))
            }
            [.., last] if last.kind == Kind::Number => Some(Self::Number(joined(tokens))),
            _ => None,
        }
    }
}

fn joined(tokens: &[Token<'_>]) -> String {
    tokens.iter().map(|token| token.text).collect()
}

/// Reads a string with its optional character set, and the strings that are concatenated to it.
fn string(cursor: &mut Cursor<'_>, introducer: &str) -> DefaultValue {
    let dialect = cursor.dialect;
    let mut value = String::new();
    while let Some(token) = cursor.take(&[Kind::String, Kind::NationalString]) {
        value.push_str(&text::literal(token, dialect));
    }
    if dialect.is_legacy && !cursor.is_at("COLLATE") {
        value.insert_str(0, introducer);
    }
    let is_quoted = ['\'', '"']
        .into_iter()
        .any(|quote| value.starts_with(quote) && value.ends_with(quote));
    DefaultValue::Literal(if is_quoted {
        without_quotes(&value).to_owned()
    } else {
        value
    })
}

/// Converts a hex or bit literal. Debezium cuts two characters from the start and one from the end, even of `0x41`
/// and `0b01`.
fn binary(token: &Token<'_>, is_legacy: bool) -> DefaultValue {
    match token.kind {
        Kind::Hex if is_legacy => DefaultValue::Ignored,
        _ if is_legacy && token.text.starts_with('0') => DefaultValue::Computed,
        _ => DefaultValue::Literal(without_quotes(token.text.get(1..).unwrap_or_default()).to_owned()),
    }
}

/// Reads a value that starts with a word: a keyword, a typed literal, a function call or a column.
fn word(cursor: &mut Cursor<'_>) -> Option<DefaultValue> {
    let start = cursor.at;
    let is_legacy = cursor.dialect.is_legacy;
    if cursor.eat_any(&["NEXT VALUE FOR", "PREVIOUS VALUE FOR"]) {
        cursor.table()?;
        return Some(DefaultValue::Computed);
    }

    let word = cursor.take(&[Kind::Word, Kind::QuotedName])?;
    let next = cursor.peek().map(|token| token.kind);
    if word.kind == Kind::QuotedName && is_legacy && !cursor.is_at_any(&[".", "("]) {
        // The legacy parser treats the name of a column as a string literal.
        return Some(DefaultValue::Literal(word.text.to_owned()));
    } else if word.is("NULL") {
        return Some(DefaultValue::Null);
    } else if word.is_any(&["TRUE", "FALSE"]) {
        return Some(DefaultValue::Literal(word.text.to_owned()));
    } else if word.text.starts_with('_') && next == Some(Kind::String) {
        return Some(string(cursor, word.text));
    } else if word.text.starts_with('_') && matches!(next, Some(Kind::Hex | Kind::Bits)) {
        return Some(binary(cursor.advance()?, is_legacy));
    } else if word.is_any(&["DATE", "TIME", "TIMESTAMP"]) && next == Some(Kind::String) {
        let value = format!("{}{}", word.text, text::single_quoted(cursor.advance()?.text));
        return Some(if is_legacy {
            DefaultValue::Computed
        } else {
            DefaultValue::Literal(value)
        });
    }

    while cursor.eat(".") {
        cursor.name()?;
    }
    if cursor.is_at("(") {
        cursor.skip_parentheses()?;
    }

    let is_local_time = word.is_any(&["LOCALTIME", "LOCALTIMESTAMP"]);
    Some(
        if word.is_any(&["CURRENT_TIMESTAMP", "NOW"]) || (is_local_time && !is_legacy) {
            DefaultValue::Literal(EPOCH.to_owned())
        } else if is_local_time || word.is_any(&["CURDATE", "CURTIME"]) {
            DefaultValue::Literal(joined(cursor.since(start)))
        } else if word.is_any(&["NEXTVAL", "LASTVAL"]) {
            DefaultValue::Ignored
        } else {
            DefaultValue::Computed
        },
    )
}

pub(crate) fn parse(cursor: &mut Cursor<'_>) -> Option<DefaultValue> {
    let start = cursor.at;
    let is_signed = cursor.eat_any(&["-", "+"]);
    let token = cursor.peek()?;
    let value = match token.kind {
        Kind::Number => {
            cursor.advance();
            return Some(DefaultValue::Literal(joined(cursor.since(start))));
        }
        Kind::String | Kind::NationalString => string(cursor, ""),
        Kind::Hex | Kind::Bits => binary(cursor.advance()?, cursor.dialect.is_legacy),
        Kind::Symbol if cursor.eat_any(&["@ @", "@"]) => {
            cursor.column_name()?;
            DefaultValue::Computed
        }
        Kind::Symbol => {
            let is_sequence = cursor.is_at_any(&["( NEXT VALUE", "( PREVIOUS VALUE"]);
            cursor.skip_parentheses()?;
            if is_sequence {
                DefaultValue::Ignored
            } else {
                DefaultValue::Computed
            }
        }
        _ => word(cursor)?,
    };
    Some(if is_signed { DefaultValue::Computed } else { value })
}
