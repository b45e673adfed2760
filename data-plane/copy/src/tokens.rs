//! The tokenizer for settings that resemble SQL, such as `copy.where`. It has no reserved words and no comments.
//!
//! Names keep their case, and may be in double quotes or backticks. Strings are in single quotes. A doubled quote
//! stands for itself, and a backslash has no special meaning.

/// The longest setting. Conditions become part of queries, so they must stay far below a server's packet limit.
pub const MAX_BYTES: usize = 64 << 10;
/// How much of the remaining text an error quotes.
const EXCERPT_CHARS: usize = 24;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SyntaxError {
    #[error("the text has {0} bytes, but at most {MAX_BYTES} are allowed")]
    TooLong(usize),
    #[error("expected {expected} at character {position}, but found {found}")]
    Unexpected {
        expected: String,
        /// The position in characters, counted from 1.
        position: usize,
        found: String,
    },
}

/// A cursor over a setting's text. Each method skips leading whitespace, and consumes a token only if it matches.
#[derive(Debug, Clone)]
pub struct Tokens<'a> {
    text: &'a str,
    rest: &'a str,
}

impl<'a> Tokens<'a> {
    pub fn new(text: &'a str) -> Result<Self, SyntaxError> {
        if text.len() > MAX_BYTES {
            return Err(SyntaxError::TooLong(text.len()));
        }
        Ok(Self {
            text,
            rest: text.trim_start(),
        })
    }

    pub fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    /// Consumes punctuation, such as `(` or `<>`.
    pub fn take_symbol(&mut self, symbol: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(symbol) else {
            return false;
        };
        self.rest = rest.trim_start();
        true
    }

    pub fn expect_symbol(&mut self, symbol: &str) -> Result<(), SyntaxError> {
        if self.take_symbol(symbol) {
            return Ok(());
        }
        Err(self.expected(&format!("`{symbol}`")))
    }

    /// Consumes an unquoted word in any letter case.
    pub fn take_keyword(&mut self, keyword: &str) -> bool {
        let (word, rest) = split_word(self.rest);
        let is_match = word.eq_ignore_ascii_case(keyword);
        if is_match {
            self.rest = rest.trim_start();
        }
        is_match
    }

    /// Consumes a plain or quoted name. `what` describes it in the error, such as "a column name".
    pub fn name(&mut self, what: &str) -> Result<String, SyntaxError> {
        let start = self.clone();
        let name = match self.rest.chars().next() {
            Some(quote @ ('"' | '`')) => self.quoted(quote)?,
            _ => {
                let (word, rest) = split_word(self.rest);
                self.rest = rest.trim_start();
                word.to_owned()
            }
        };
        if name.is_empty() {
            return Err(start.expected(what));
        }
        Ok(name)
    }

    /// Consumes a string in single quotes.
    pub fn take_string(&mut self) -> Result<Option<String>, SyntaxError> {
        self.rest.starts_with('\'').then(|| self.quoted('\'')).transpose()
    }

    /// Consumes a decimal integer with an optional minus sign.
    pub fn take_integer(&mut self) -> Option<i128> {
        let unsigned = self.rest.strip_prefix('-');
        let (word, rest) = split_word(unsigned.unwrap_or(self.rest));
        let magnitude = i128::from(word.parse::<u64>().ok().filter(|_| !rest.starts_with('.'))?);
        self.rest = rest.trim_start();
        Some(if unsigned.is_some() { -magnitude } else { magnitude })
    }

    /// Consumes a number of any length, with an optional minus sign and an optional fraction.
    pub fn take_decimal(&mut self) -> Option<&'a str> {
        let is_digits = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit());
        let (whole, rest) = split_word(self.rest.strip_prefix('-').unwrap_or(self.rest));
        let (fraction, rest) = rest.strip_prefix('.').map_or(("0", rest), split_word);
        if !is_digits(whole) || !is_digits(fraction) {
            return None;
        }

        let number = self.rest.strip_suffix(rest)?;
        self.rest = rest.trim_start();
        Some(number)
    }

    /// The error for a next token that is not `what`.
    pub fn expected(&self, what: &str) -> SyntaxError {
        let excerpt: String = self.rest.chars().take(EXCERPT_CHARS).collect();
        SyntaxError::Unexpected {
            expected: what.to_owned(),
            position: self.text.chars().count() - self.rest.chars().count() + 1,
            found: if excerpt.is_empty() {
                "the end".to_owned()
            } else {
                format!("`{}`", excerpt.replace(char::is_control, " "))
            },
        }
    }

    fn quoted(&mut self, quote: char) -> Result<String, SyntaxError> {
        let mut chars = self.rest.chars();
        chars.next();
        let mut content = String::new();
        while let Some(next) = chars.next() {
            if next == '\0' {
                return Err(self.expected("text without a NUL character"));
            }
            if next == quote {
                if !chars.as_str().starts_with(quote) {
                    self.rest = chars.as_str().trim_start();
                    return Ok(content);
                }
                chars.next();
            }
            content.push(next);
        }
        Err(self.expected("text with a closing quote"))
    }
}

fn split_word(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_' && c != '$');
    text.split_at(end.unwrap_or(text.len()))
}
