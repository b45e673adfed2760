//! Reads tokens in order. Here and in the parsers, `None` means that the statement is not understood.

use towpath_cdc::TableId;

use crate::dialect::Dialect;
use crate::lexer::{Kind, Token, unescape};

/// A position in one statement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor<'a> {
    tokens: &'a [Token<'a>],
    /// The index of the next token.
    pub(crate) at: usize,
    /// The database of names without one.
    pub(crate) database: &'a str,
    pub(crate) dialect: Dialect,
}

impl<'a> Cursor<'a> {
    pub(crate) fn new(tokens: &'a [Token<'a>], database: &'a str, dialect: Dialect) -> Self {
        Self {
            tokens,
            at: 0,
            database,
            dialect,
        }
    }

    pub(crate) fn rest(&self) -> &'a [Token<'a>] {
        self.tokens.get(self.at..).unwrap_or_default()
    }

    /// The tokens that were read since the position `start`.
    pub(crate) fn since(&self, start: usize) -> &'a [Token<'a>] {
        self.tokens.get(start..self.at).unwrap_or_default()
    }

    pub(crate) fn peek(&self) -> Option<&'a Token<'a>> {
        self.rest().first()
    }

    pub(crate) fn advance(&mut self) -> Option<&'a Token<'a>> {
        let token = self.peek()?;
        self.at += 1;
        Some(token)
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.rest().is_empty()
    }

    /// Whether the next tokens are the keywords and symbols of `phrase`, which spaces separate.
    pub(crate) fn is_at(&self, phrase: &str) -> bool {
        let mut rest = self.rest().iter();
        phrase
            .split(' ')
            .all(|word| rest.next().is_some_and(|token| token.is(word)))
    }

    pub(crate) fn is_at_any(&self, phrases: &[&str]) -> bool {
        phrases.iter().any(|phrase| self.is_at(phrase))
    }

    /// Reads `phrase` if it is next.
    pub(crate) fn eat(&mut self, phrase: &str) -> bool {
        let is_next = self.is_at(phrase);
        if is_next {
            self.at += phrase.split(' ').count();
        }
        is_next
    }

    pub(crate) fn eat_any(&mut self, phrases: &[&str]) -> bool {
        phrases.iter().any(|phrase| self.eat(phrase))
    }

    pub(crate) fn expect(&mut self, phrase: &str) -> Option<()> {
        self.eat(phrase).then_some(())
    }

    /// Reads the next token if it has one of the kinds.
    pub(crate) fn take(&mut self, kinds: &[Kind]) -> Option<&'a Token<'a>> {
        self.peek().filter(|token| kinds.contains(&token.kind))?;
        self.advance()
    }

    pub(crate) fn name(&mut self) -> Option<String> {
        self.take(&[Kind::Word, Kind::QuotedName])?.name()
    }

    /// Reads a name that may also be written as a string, like that of a character set.
    pub(crate) fn name_or_string(&mut self) -> Option<String> {
        self.name()
            .or_else(|| Some(unescape(self.take(&[Kind::String])?.text, false)))
    }

    /// Reads a column's name. Older servers allow a table and a database before it.
    pub(crate) fn column_name(&mut self) -> Option<String> {
        self.eat(".");
        let mut name = self.name()?;
        while self.eat(".") {
            name = self.name()?;
        }
        Some(name)
    }

    pub(crate) fn table(&mut self) -> Option<TableId> {
        self.eat(".");
        // Accept a string as a name, because the statement may come from a schema history, which does not record that
        // `ANSI_QUOTES` was set.
        let first = self.name_or_string()?;
        Some(if self.eat(".") {
            TableId {
                namespace: first,
                name: self.name_or_string()?,
            }
        } else {
            TableId {
                namespace: self.database.to_owned(),
                name: first,
            }
        })
    }

    /// Skips a parenthesized group, up to and including the matching `)`.
    pub(crate) fn skip_parentheses(&mut self) -> Option<()> {
        self.expect("(")?;
        let mut depth = 1_usize;
        while depth > 0 {
            match self.advance()?.text {
                "(" => depth += 1,
                ")" => depth -= 1,
                _ => {}
            }
        }
        Some(())
    }

    /// Skips the value of an option, and the optional `=` before it.
    pub(crate) fn skip_value(&mut self) -> Option<()> {
        self.eat("=");
        self.take(&[
            Kind::Word,
            Kind::QuotedName,
            Kind::String,
            Kind::Number,
            Kind::Hex,
        ])?;
        Some(())
    }

    /// Skips `name = value` if it is next. MariaDB's storage engines define such options.
    pub(crate) fn eat_assignment(&mut self) -> bool {
        let mut ahead = *self;
        let is_next = ahead.take(&[Kind::Word, Kind::QuotedName]).is_some()
            && ahead.is_at("=")
            && ahead.skip_value().is_some();
        if is_next {
            *self = ahead;
        }
        is_next
    }

    /// Skips MariaDB's `WAIT n` or `NOWAIT`.
    pub(crate) fn skip_wait(&mut self) {
        if self.eat("WAIT") {
            self.take(&[Kind::Number]);
        } else {
            self.eat("NOWAIT");
        }
    }

    pub(crate) fn eat_charset_keyword(&mut self) -> bool {
        self.eat_any(&["CHARSET", "CHARACTER SET", "CHAR SET"])
    }
}
