//! The text of statements and literals as Debezium shows it.

use towpath_cdc::TableId;
use towpath_connect::sql::mysql::quote_identifier;

use crate::dialect::Dialect;
use crate::lexer::{Kind, Token, without_quotes};

/// Words that Debezium's MySQL parser puts in backticks when it treats them as names.
const QUOTED_WORDS: &str = "AUTO CUME_DIST DENSE_RANK FIRST_VALUE JSON_TABLE LAG LAST_VALUE LEAD MANUAL NTH_VALUE NTILE \
    OFFLINE ONLINE PARALLEL PERCENT_RANK QUALIFY RANK ROW_NUMBER TABLESAMPLE URL VECTOR";
/// Debezium's parser treats [`QUOTED_WORDS`] as names when they follow one of these words, or precede a type.
const WORDS_BEFORE_NAMES: &str = "ADD AFTER ALTER CHANGE CHECK COLUMN CONSTRAINT DATABASE DROP EVENT EXISTS FROM FUNCTION \
    INDEX INTO JOIN KEY LIKE MODIFY ON PARTITION PROCEDURE REFERENCES SCHEMA TABLE TO TRIGGER TRUNCATE USE VIEW";

pub(crate) fn is_listed(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed.eq_ignore_ascii_case(word))
}

/// Rewrites a string literal to use single quotes.
pub(crate) fn single_quoted(literal: &str) -> String {
    if literal.starts_with('"') {
        format!("'{}'", without_quotes(literal).replace('\'', "''"))
    } else {
        literal.to_owned()
    }
}

/// Returns the text of a literal as Debezium shows it. Except in the legacy parser, Debezium sees only single quotes.
pub(crate) fn literal(token: &Token<'_>, dialect: Dialect) -> String {
    if dialect.is_legacy {
        token.text.to_owned()
    } else {
        single_quoted(token.text)
    }
}

/// Returns the value of a `COMMENT`, if comments are kept. Escape sequences are not resolved.
pub(crate) fn comment(token: &Token<'_>, dialect: Dialect) -> Option<String> {
    let text = literal(token, dialect);
    let has_prefix = token.kind != Kind::String;
    dialect
        .keeps_comments
        .then(|| if has_prefix { &text } else { without_quotes(&text) }.to_owned())
}

pub(crate) fn quoted_table(id: &TableId) -> String {
    if id.namespace.is_empty() {
        quote_identifier(&id.name)
    } else {
        format!(
            "{}.{}",
            quote_identifier(&id.namespace),
            quote_identifier(&id.name)
        )
    }
}

/// The source of one statement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Source<'a> {
    pub(crate) sql: &'a str,
    pub(crate) tokens: &'a [Token<'a>],
    pub(crate) dialect: Dialect,
}

impl Source<'_> {
    fn between(&self, start: usize, end: usize) -> &str {
        self.sql.get(start..end).unwrap_or_default()
    }

    /// Whether Debezium's parser sees the token. The legacy parser skips versioned comments.
    pub(crate) fn is_visible(&self, token: &Token<'_>) -> bool {
        !(self.dialect.is_legacy && token.is_versioned)
    }

    /// The text from the first to the last visible token, or `None` if no token is visible.
    pub(crate) fn visible(&self, tokens: &[Token<'_>]) -> Option<String> {
        let first = tokens.iter().position(|token| self.is_visible(token))?;
        let last = tokens.iter().rposition(|token| self.is_visible(token))?;
        Some(self.show(tokens.get(first..=last)?))
    }

    /// Returns the visible text of the statement. If Debezium sees none of the statement, returns all of it, including
    /// the enclosing versioned comment.
    pub(crate) fn whole(&self) -> String {
        self.visible(self.tokens).unwrap_or_else(|| self.complete())
    }

    /// The text of the statement with all its versioned comments.
    pub(crate) fn complete(&self) -> String {
        let opening = if self.tokens.first().is_some_and(|token| token.is_versioned) {
            "/*!"
        } else {
            ""
        };
        let closing = if self.tokens.last().is_some_and(|token| token.is_versioned) {
            " */"
        } else {
            ""
        };
        format!("{opening}{}{closing}", self.show(self.tokens))
    }

    /// The text before the token at `index`, with the space that precedes it.
    pub(crate) fn before(&self, index: usize) -> String {
        let (Some(tokens), Some(next)) = (self.tokens.get(..index), self.tokens.get(index)) else {
            return String::new();
        };
        let mut text = self.show(tokens);
        text.push_str(self.between(tokens.last().map_or(next.start, Token::end), next.start));
        text
    }

    pub(crate) fn show(&self, tokens: &[Token<'_>]) -> String {
        let mut text = String::new();
        let mut previous: Option<&Token<'_>> = None;
        for (index, token) in tokens.iter().enumerate() {
            text.push_str(self.between(previous.map_or(token.start, Token::end), token.start));
            if self.dialect.is_legacy {
                text.push_str(token.text);
            } else if token.kind == Kind::String {
                text.push_str(&single_quoted(token.text));
            } else if is_quoted_word(previous, token, tokens.get(index + 1)) {
                text.extend(["`", token.text, "`"]);
            } else {
                text.push_str(token.text);
            }
            previous = Some(token);
        }
        text
    }
}

fn is_quoted_word(previous: Option<&Token<'_>>, token: &Token<'_>, next: Option<&Token<'_>>) -> bool {
    token.kind == Kind::Word
        && is_listed(QUOTED_WORDS, token.text)
        && (previous.is_some_and(|word| is_listed(WORDS_BEFORE_NAMES, word.text))
            || next.is_some_and(|word| crate::data_type::is_type(word.text)))
}
