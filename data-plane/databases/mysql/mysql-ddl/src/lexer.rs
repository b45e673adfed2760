//! Splits a statement into tokens, without comments.

use crate::dialect::Dialect;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A keyword, or an identifier without quotes.
    Word,
    QuotedName,
    String,
    /// `N'text'`.
    NationalString,
    Number,
    /// `x'41'` or `0x41`.
    Hex,
    /// `b'01'` or `0b01`.
    Bits,
    Symbol,
    /// The rest of the input, after a quote or a comment that is not closed.
    Unclosed,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Token<'a> {
    pub(crate) kind: Kind,
    pub(crate) text: &'a str,
    pub(crate) start: usize,
    /// Whether the token is inside a comment that the server executes, such as `/*!50100 ... */`.
    pub(crate) is_versioned: bool,
}

impl Token<'_> {
    pub(crate) fn end(&self) -> usize {
        self.start + self.text.len()
    }

    /// Whether this is the given keyword or symbol. The text of other tokens has quotes or digits.
    pub(crate) fn is(&self, word: &str) -> bool {
        self.text.eq_ignore_ascii_case(word)
    }

    /// The value of an identifier.
    pub(crate) fn name(&self) -> Option<String> {
        match self.kind {
            Kind::Word => Some(self.text.to_owned()),
            Kind::QuotedName => Some(unescape(self.text, false)),
            _ => None,
        }
    }

    pub(crate) fn is_any(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.is(word))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Lexer<'a> {
    sql: &'a str,
    at: usize,
    dialect: Dialect,
    is_versioned: bool,
    /// The end of the last identifier. A dot there separates names, even if digits follow.
    name_end: Option<usize>,
    /// The end of the last dot that separated names.
    separator_end: Option<usize>,
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
}

fn count(bytes: &[u8], from: usize, matches: fn(u8) -> bool) -> usize {
    bytes.iter().skip(from).take_while(|byte| matches(**byte)).count()
}

fn digits(bytes: &[u8], from: usize) -> usize {
    count(bytes, from, |byte| byte.is_ascii_digit())
}

impl<'a> Lexer<'a> {
    pub(crate) fn new(sql: &'a str, dialect: Dialect) -> Self {
        Self {
            sql,
            at: 0,
            dialect,
            is_versioned: false,
            name_end: None,
            separator_end: None,
        }
    }

    fn rest(&self) -> &'a [u8] {
        self.sql.as_bytes().get(self.at..).unwrap_or_default()
    }

    /// Returns the length of the opening of a versioned comment that the server executes. Only versions that no server
    /// executes are rejected, because a server that skips a versioned comment logs it as a plain one.
    fn versioned_opening(&self, rest: &[u8]) -> Option<usize> {
        let marker = match rest {
            [b'/', b'*', b'!', ..] => 3,
            [b'/', b'*', b'M', b'!', ..] if self.dialect.is_mariadb => 4,
            _ => return None,
        };
        let length = match digits(rest, marker) {
            0..5 => return Some(marker),
            5 => 5,
            _ => 6,
        };
        let version = rest.get(marker..marker + length)?;
        (!version.starts_with(b"99999")).then_some(marker + length)
    }

    /// Skips whitespace and comments, up to a token or an unclosed comment. The starts and ends of versioned comments
    /// need not be balanced, because Debezium's history cuts statements at their first and last tokens.
    fn skip_space(&mut self) {
        loop {
            let rest = self.rest();
            let line = || count(rest, 0, |byte| byte != b'\n');
            self.at += match rest {
                [b' ' | b'\t'..=b'\r' | 0, ..] => 1,
                [b'#', ..] | [b'-', b'-'] | [b'-', b'-', 0..=b' ', ..] => line(),
                [b'*', b'/', after @ ..] if self.is_versioned || after.first() != Some(&b'*') => {
                    self.is_versioned = false;
                    2
                }
                [b'/', b'*', body @ ..] => {
                    if let Some(length) = self.versioned_opening(rest) {
                        self.is_versioned = true;
                        length
                    } else if let Some(length) = body.windows(2).position(|pair| pair == b"*/") {
                        length + 4
                    } else {
                        return;
                    }
                }
                _ => return,
            };
        }
    }

    /// The token whose opening quote is at `rest[open]`.
    fn quoted_token(&self, rest: &[u8], open: usize, kind: Kind) -> (Kind, usize) {
        let has_escapes = kind != Kind::QuotedName && self.dialect.has_backslash_escapes();
        let quote = rest.get(open);
        let mut at = open + 1;
        while let Some(byte) = rest.get(at) {
            let is_quote = Some(byte) == quote;
            if is_quote && rest.get(at + 1) != quote {
                return (kind, at + 1);
            }
            at += if is_quote || (has_escapes && *byte == b'\\') {
                2
            } else {
                1
            };
        }
        (Kind::Unclosed, rest.len())
    }

    fn recognize(&self, rest: &[u8]) -> Option<(Kind, usize)> {
        let word = || (Kind::Word, count(rest, 0, is_word_byte));
        Some(match rest {
            [] => return None,
            [b'/', b'*', ..] => (Kind::Unclosed, rest.len()),
            [b'`', ..] => self.quoted_token(rest, 0, Kind::QuotedName),
            [b'"', ..] if self.dialect.has_ansi_quotes() => self.quoted_token(rest, 0, Kind::QuotedName),
            [b'"' | b'\'', ..] => self.quoted_token(rest, 0, Kind::String),
            [b'n' | b'N', b'\'', ..] => self.quoted_token(rest, 1, Kind::NationalString),
            [b'x' | b'X', b'\'', ..] => self.quoted_token(rest, 1, Kind::Hex),
            [b'b' | b'B', b'\'', ..] => self.quoted_token(rest, 1, Kind::Bits),
            [b'0'..=b'9', ..] if self.separator_end != Some(self.at) => number(rest).unwrap_or_else(word),
            [b'.', b'0'..=b'9', ..] if self.name_end != Some(self.at) => {
                number(rest).unwrap_or((Kind::Symbol, 1))
            }
            [first, ..] if is_word_byte(*first) => word(),
            _ => (Kind::Symbol, 1),
        })
    }
}

/// The number at the start, or `None` for an identifier that begins with digits.
fn number(rest: &[u8]) -> Option<(Kind, usize)> {
    let ends_word = |length: usize| !rest.get(length).is_some_and(|byte| is_word_byte(*byte));
    let prefixed = match rest {
        [b'0', b'x', ..] => Some((Kind::Hex, count(rest, 2, |byte| byte.is_ascii_hexdigit()))),
        [b'0', b'b', ..] => Some((Kind::Bits, count(rest, 2, |byte| matches!(byte, b'0' | b'1')))),
        _ => None,
    };
    if let Some((kind, length)) = prefixed {
        return (length > 0 && ends_word(length + 2)).then_some((kind, length + 2));
    }
    let whole = digits(rest, 0);
    let mut length = whole;
    if rest.get(length) == Some(&b'.') {
        length += 1 + digits(rest, length + 1);
    }
    if matches!(rest.get(length), Some(b'e' | b'E')) {
        let start = length + 1 + usize::from(matches!(rest.get(length + 1), Some(b'+' | b'-')));
        if let exponent @ 1.. = digits(rest, start) {
            length = start + exponent;
        }
    }
    (length > whole || ends_word(length)).then_some((Kind::Number, length))
}

impl<'a> Iterator for Lexer<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        self.skip_space();
        let (kind, length) = self.recognize(self.rest())?;
        let start = self.at;
        self.at += length;
        let text = self.sql.get(start..self.at)?;
        if matches!(kind, Kind::Word | Kind::QuotedName) {
            self.name_end = Some(self.at);
        } else if text == "." {
            self.separator_end = Some(self.at);
        }
        Some(Token {
            kind,
            text,
            start,
            is_versioned: self.is_versioned,
        })
    }
}

/// The text between the first and the last character of a quoted token.
pub(crate) fn without_quotes(text: &str) -> &str {
    let mut chars = text.chars();
    chars.next();
    chars.next_back();
    chars.as_str()
}

/// The value of a quoted string or identifier.
pub(crate) fn unescape(quoted: &str, has_backslash_escapes: bool) -> String {
    let quote = quoted.chars().next();
    let mut value = String::with_capacity(quoted.len());
    let mut chars = without_quotes(quoted).chars().peekable();
    while let Some(char) = chars.next() {
        if char != '\\' || !has_backslash_escapes {
            chars.next_if(|next| *next == char && Some(char) == quote);
            value.push(char);
            continue;
        }
        match chars.next() {
            Some('0') => value.push('\0'),
            Some('b') => value.push('\x08'),
            Some('n') => value.push('\n'),
            Some('r') => value.push('\r'),
            Some('t') => value.push('\t'),
            Some('Z') => value.push('\x1a'),
            Some(wildcard @ ('%' | '_')) => value.extend(['\\', wildcard]),
            other => value.push(other.unwrap_or('\\')),
        }
    }
    value
}
