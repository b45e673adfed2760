//! A streaming JSON parser that accepts the same input as Kafka Connect's parser: standard JSON, plus numbers with
//! leading zeros.

mod plain;

use std::borrow::Cow;

use crate::kind::{Kind, SyntaxError};
use crate::number::Number;
use crate::scan::{Ends, run_length};
use crate::unescape::{escaped_length, unescape};
use bytestring::ByteString;
use towpath_connect::Value;

/// The maximum nesting depth of arrays and objects.
const MAX_DEPTH: usize = 1000;
/// The maximum number of values that missing fields and defaults may add to a document. That many values take 160 MB.
/// Without a limit, a few malicious bytes could expand to any size.
const MAX_ADDED_VALUES: usize = 4_000_000;
/// The maximum length of a number literal.
const MAX_NUMBER_BYTES: usize = 1000;

/// A position in a JSON document.
#[derive(Clone, Debug)]
pub struct Cursor<'a> {
    text: &'a ByteString,
    bytes: &'a [u8],
    at: usize,
    /// Whether `NaN` and `Infinity` are numbers.
    non_finite: bool,
    /// The number of values that may still be allocated. See [`MAX_ADDED_VALUES`].
    room: usize,
}

impl<'a> Cursor<'a> {
    /// Creates a cursor at the start of `text`, skipping any byte order mark.
    #[inline]
    pub fn new(text: &'a ByteString) -> Self {
        let bytes = text.as_bytes();
        let at = if text.starts_with('\u{feff}') { 3 } else { 0 };
        Self {
            text,
            bytes,
            at,
            non_finite: false,
            room: bytes.len().saturating_add(MAX_ADDED_VALUES),
        }
    }

    /// Like [`Cursor::new`], but also accepts `NaN`, `Infinity` and `-Infinity` as numbers.
    pub fn with_non_finite_numbers(text: &'a ByteString) -> Self {
        Self {
            non_finite: true,
            ..Self::new(text)
        }
    }

    /// Returns a cursor at byte offset `at` in the same text.
    pub fn at(&self, at: usize) -> Self {
        Self { at, ..*self }
    }

    /// Sets the allocation limit to `room` values. Use a small limit for parts of a document that are parsed
    /// separately, such as each default in a schema.
    pub fn with_room(self, room: usize) -> Self {
        Self { room, ..self }
    }

    /// Charges `values` against the allocation limit. Call this with a struct's field count before allocating its
    /// values.
    pub fn make_room(&mut self, values: usize) -> Result<(), SyntaxError> {
        match self.room.checked_sub(values) {
            Some(room) => self.room = room,
            None => return Err(self.error("too many fields of structs have no value in the text")),
        }
        Ok(())
    }

    /// Clones a default value and charges it against the allocation limit.
    pub fn copy(&mut self, default: &Value) -> Result<Value, SyntaxError> {
        self.make_room(default.count())?;
        Ok(default.clone())
    }

    /// The current byte offset.
    pub fn position(&self) -> usize {
        self.at
    }

    /// Creates a syntax error at the current position.
    pub fn error(&self, problem: &'static str) -> SyntaxError {
        SyntaxError { at: self.at, problem }
    }

    /// Whether only whitespace remains.
    pub fn is_blank(&self) -> bool {
        self.bytes[self.at..].iter().all(|&byte| is_blank(byte))
    }

    /// The remaining text.
    pub fn rest(&self) -> &'a str {
        self.text.get(self.at..).unwrap_or_default()
    }

    /// The text from `start` to the current position.
    pub fn since(&self, start: usize) -> &'a str {
        self.text.get(start..self.at).unwrap_or_default()
    }

    /// Advances by `bytes`, which must not exceed the length of [`Cursor::rest`].
    pub fn advance(&mut self, bytes: usize) {
        self.at += bytes;
    }

    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    /// Skips whitespace.
    pub fn skip_blanks(&mut self) {
        while self.peek().is_some_and(is_blank) {
            self.at += 1;
        }
    }

    /// Skips whitespace, then consumes `byte` if it comes next.
    pub fn eat(&mut self, byte: u8) -> bool {
        self.skip_blanks();
        let found = self.peek() == Some(byte);
        self.at += usize::from(found);
        found
    }

    /// Skips whitespace and returns the kind of the next value without consuming it.
    pub fn kind(&mut self) -> Result<Kind, SyntaxError> {
        self.skip_blanks();
        match self.peek() {
            Some(b'{') => Ok(Kind::Object),
            Some(b'[') => Ok(Kind::Array),
            Some(b'"') => Ok(Kind::String),
            Some(b'-' | b'0'..=b'9') => Ok(Kind::Number),
            Some(b't' | b'f') => Ok(Kind::Boolean),
            Some(b'n') => Ok(Kind::Null),
            Some(b'N' | b'I') if self.non_finite => Ok(Kind::Number),
            Some(_) => Err(self.error("expected a value")),
            None => Err(self.error("a value is missing")),
        }
    }

    /// Consumes `null`.
    pub fn null(&mut self) -> Result<(), SyntaxError> {
        self.word("null")
    }

    /// Reads `true` or `false`.
    pub fn boolean(&mut self) -> Result<bool, SyntaxError> {
        let value = self.peek() == Some(b't');
        self.word(if value { "true" } else { "false" })?;
        Ok(value)
    }

    fn word(&mut self, word: &'static str) -> Result<(), SyntaxError> {
        let Some(rest) = self.bytes[self.at..].strip_prefix(word.as_bytes()) else {
            return Err(self.error("expected null, true or false"));
        };
        let continues_word =
            |&byte: &u8| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'$' || byte >= 0x80;
        if rest.first().is_some_and(continues_word) {
            return Err(self.error("expected null, true or false"));
        }
        self.at += word.len();
        Ok(())
    }

    /// Reads a number of at most `MAX_NUMBER_BYTES` bytes.
    pub fn number(&mut self) -> Result<Number<'a>, SyntaxError> {
        let start = self.at;
        self.at += usize::from(self.peek() == Some(b'-'));
        if self.non_finite && matches!(self.peek(), Some(b'N' | b'I')) {
            let is_nan = self.peek() == Some(b'N');
            self.word(if is_nan { "NaN" } else { "Infinity" })?;
            return Ok(Number::new(self.since(start), false));
        }

        self.digits()?;
        let mut integral = true;
        if self.peek() == Some(b'.') {
            integral = false;
            self.at += 1;
            self.digits()?;
        }
        if matches!(self.peek(), Some(b'e' | b'E')) {
            integral = false;
            self.at += 1;
            self.at += usize::from(matches!(self.peek(), Some(b'+' | b'-')));
            self.digits()?;
        }

        match self.peek() {
            Some(byte) if !is_blank(byte) && !matches!(byte, b',' | b']' | b'}') => {
                Err(self.error("unexpected character after a number"))
            }
            _ if self.at - start > MAX_NUMBER_BYTES => Err(self.error("a number is too long")),
            _ => Ok(Number::new(self.since(start), integral)),
        }
    }

    fn digits(&mut self) -> Result<(), SyntaxError> {
        let count = self.bytes[self.at..]
            .iter()
            .take_while(|byte| byte.is_ascii_digit())
            .count();
        if count == 0 {
            return Err(self.error("a digit is missing"));
        }
        self.at += count;
        Ok(())
    }

    /// Reads a string as a [`ByteString`], without copying unless it contains escapes.
    pub fn string(&mut self) -> Result<ByteString, SyntaxError> {
        Ok(match self.text()? {
            Cow::Borrowed(text) => self.text.slice_ref(text),
            Cow::Owned(text) => text.into(),
        })
    }

    /// Reads a string, borrowing it unless it contains escapes.
    pub fn text(&mut self) -> Result<Cow<'a, str>, SyntaxError> {
        let start = self.at + 1;
        if self.skip_string()? {
            return unescape(self.text.get(start..self.at - 1).unwrap_or_default())
                .map(Cow::Owned)
                .ok_or_else(|| self.at(start).error("invalid escape sequence in a string"));
        }
        Ok(Cow::Borrowed(
            self.text.get(start..self.at - 1).unwrap_or_default(),
        ))
    }

    /// Consumes a string and returns whether it contains escapes.
    fn skip_string(&mut self) -> Result<bool, SyntaxError> {
        let mut escaped = false;
        self.at += 1;
        loop {
            self.at += run_length(&self.bytes[self.at..], Ends::InJson);
            match self.peek() {
                Some(b'"') => {
                    self.at += 1;
                    return Ok(escaped);
                }
                Some(b'\\') => {
                    escaped = true;
                    self.at += escaped_length(&self.bytes[self.at..]).max(2);
                }
                Some(_) => return Err(self.error("a string has a control character in it")),
                None => return Err(self.error("unterminated string")),
            }
            if self.at > self.bytes.len() {
                self.at = self.bytes.len();
            }
        }
    }

    /// Reads an object, calling `member` with each member name. The callback must consume the value.
    pub fn object<E: From<SyntaxError>>(
        &mut self,
        mut member: impl FnMut(&mut Self, Cow<'a, str>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.at += 1;
        if self.eat(b'}') {
            return Ok(());
        }
        loop {
            let name = self.member_name()?;
            member(self, name)?;
            if self.closed(b'}')? {
                return Ok(());
            }
        }
    }

    /// Reads an array, calling `element` for each element. The callback must consume the element.
    pub fn array<E: From<SyntaxError>>(
        &mut self,
        mut element: impl FnMut(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        self.at += 1;
        if self.eat(b']') {
            return Ok(());
        }
        loop {
            element(self)?;
            if self.closed(b']')? {
                return Ok(());
            }
        }
    }

    /// Reads a member name and the colon after it.
    pub fn member_name(&mut self) -> Result<Cow<'a, str>, SyntaxError> {
        self.name(Self::text)
    }

    /// Consumes `"name":` if it appears next verbatim. Faster than [`Cursor::member_name`], which also handles escapes
    /// and whitespace.
    #[inline]
    pub fn eat_member_name(&mut self, name: &str) -> bool {
        self.skip_blanks();
        let start = self.at + 1;
        let end = self.at + 1 + name.len();
        let found = self.peek() == Some(b'"')
            && self.bytes.get(start..end) == Some(name.as_bytes())
            && self.bytes.get(end..end + 2) == Some(b"\":")
            // A name that needs escaping cannot appear verbatim.
            && run_length(name.as_bytes(), Ends::InJson) == name.len();
        if found {
            self.at = end + 2;
        }
        found
    }

    /// Like [`Cursor::member_name`], but returns a shared slice of the text.
    pub fn member_name_slice(&mut self) -> Result<ByteString, SyntaxError> {
        self.name(Self::string)
    }

    fn name<T>(&mut self, read: fn(&mut Self) -> Result<T, SyntaxError>) -> Result<T, SyntaxError> {
        self.skip_blanks();
        if self.peek() != Some(b'"') {
            return Err(self.error("the name of a member is missing"));
        }
        let name = read(self)?;
        if !self.eat(b':') {
            return Err(self.error("a colon is missing"));
        }
        Ok(name)
    }

    /// Consumes the comma or closing bracket after an element or member. Returns true if it was the closing bracket.
    pub fn closed(&mut self, bracket: u8) -> Result<bool, SyntaxError> {
        if self.eat(b',') {
            Ok(false)
        } else if self.eat(bracket) {
            Ok(true)
        } else {
            Err(self.error("a comma or a closing bracket is missing"))
        }
    }

    /// Consumes `[` or `{`. If the closing `bracket` follows directly, consumes it too and returns true.
    pub fn open(&mut self, bracket: u8, depth: usize) -> Result<bool, SyntaxError> {
        if depth >= MAX_DEPTH {
            return Err(self.error("arrays and objects are nested too deep"));
        }
        self.at += 1;
        Ok(self.eat(bracket))
    }

    /// Skips the next value, checking that it is valid JSON.
    pub fn skip(&mut self) -> Result<(), SyntaxError> {
        let mut open: Vec<u8> = Vec::new();
        loop {
            let container = match self.kind()? {
                Kind::Object => Some(b'}'),
                Kind::Array => Some(b']'),
                Kind::String => {
                    self.text()?;
                    None
                }
                Kind::Number => {
                    self.number()?;
                    None
                }
                Kind::Boolean => {
                    self.boolean()?;
                    None
                }
                Kind::Null | Kind::Missing => {
                    self.null()?;
                    None
                }
            };

            if let Some(bracket) = container
                && !self.open(bracket, open.len())?
            {
                open.push(bracket);
                self.skip_name(bracket)?;
                continue;
            }

            loop {
                let Some(&bracket) = open.last() else {
                    return Ok(());
                };
                if !self.closed(bracket)? {
                    self.skip_name(bracket)?;
                    break;
                }
                open.pop();
            }
        }
    }

    fn skip_name(&mut self, bracket: u8) -> Result<(), SyntaxError> {
        if bracket == b'}' {
            self.member_name()?;
        }
        Ok(())
    }

    /// Checks the end of the top-level value. Trailing content is ignored, but a number must be followed by whitespace
    /// or the end of the input.
    pub fn check_root_ended(&self, kind: Kind) -> Result<(), SyntaxError> {
        match self.peek() {
            Some(byte) if kind == Kind::Number && !is_blank(byte) => {
                Err(self.error("unexpected character after a number"))
            }
            _ => Ok(()),
        }
    }
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}
