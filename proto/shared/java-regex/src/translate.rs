//! Translates Java regex syntax to `fancy-regex` syntax. The two differ in the meaning of `\d`, `\w` and `\s` (ASCII
//! only in Java), `\Q…\E` quoting, property names, and details of character classes. Constructs that the regex engine
//! does not support are rejected.

use super::{class, escape};

/// A syntax error and the index of the character where it occurs.
#[derive(Debug)]
pub(super) struct SyntaxError {
    pub(super) text: String,
    pub(super) index: usize,
}

pub(super) fn translate(pattern: &str) -> Result<String, SyntaxError> {
    let mut source = Source::new(pattern);
    let mut out = String::with_capacity(pattern.len());
    let mut enclosing = Vec::new();

    while let Some(c) = source.next() {
        match c {
            '\\' => escape::translate(&mut source, &mut out, escape::Where::Outside)?,
            '[' => class::translate(&mut source, &mut out)?,
            '(' => {
                let outer = source.flags;
                group(&mut source, &mut out)?;
                // Flags without a body, such as `(?x)`, last until the enclosing group ends.
                if !out.ends_with(')') {
                    enclosing.push(outer);
                }
            }
            ')' => {
                source.flags = enclosing.pop().unwrap_or_default();
                out.push(')');
            }
            '#' if source.flags.comments => while source.next().is_some_and(|c| c != '\n') {},
            '{' => translate_counted_repetition(&mut source, &mut out)?,
            other => out.push(other),
        }
    }

    Ok(out)
}

/// A cursor over the characters of a pattern.
pub(super) struct Source {
    chars: Vec<char>,
    at: usize,
    /// The names of the capture groups seen so far.
    names: Vec<String>,
    pub(super) flags: Flags,
}

/// The inline flags that affect the translation.
#[derive(Clone, Copy, Default)]
pub(super) struct Flags {
    /// `x`: whitespace and comments are ignored.
    comments: bool,
    /// `U`: the predefined and POSIX classes are not limited to ASCII.
    pub(super) unicode_classes: bool,
}

impl Source {
    fn new(pattern: &str) -> Self {
        Self {
            chars: pattern.chars().collect(),
            at: 0,
            names: Vec::new(),
            flags: Flags::default(),
        }
    }

    pub(super) fn peek(&self) -> Option<char> {
        self.chars.get(self.at).copied()
    }

    pub(super) fn next(&mut self) -> Option<char> {
        let c = self.peek()?;
        self.at += 1;
        Some(c)
    }

    pub(super) fn eat(&mut self, wanted: char) -> bool {
        let found = self.peek() == Some(wanted);
        self.at += usize::from(found);
        found
    }

    /// Consumes `wanted` if it comes next.
    pub(super) fn eat_all(&mut self, wanted: &str) -> bool {
        let found = self.chars[self.at..]
            .iter()
            .copied()
            .take(wanted.len())
            .eq(wanted.chars());
        if found {
            self.at += wanted.len();
        }
        found
    }

    /// Consumes characters up to and including `end`, and returns those before it. Returns `None` if `end` is not
    /// found.
    pub(super) fn take_until(&mut self, end: char) -> Option<String> {
        let length = self.chars[self.at..].iter().position(|&c| c == end)?;
        let text = self.chars[self.at..self.at + length].iter().collect();
        self.at += length + 1;
        Some(text)
    }

    /// Consumes up to `most` digits in the given base.
    pub(super) fn take_digits(&mut self, base: u32, most: usize) -> Option<u32> {
        let digits: String = self.chars[self.at..]
            .iter()
            .take(most)
            .take_while(|c| c.is_digit(base))
            .collect();
        self.at += digits.len();
        u32::from_str_radix(&digits, base).ok()
    }

    fn skip_ignored_whitespace(&mut self) {
        while self.flags.comments && self.peek().is_some_and(|c| c.is_ascii_whitespace()) {
            self.at += 1;
        }
    }

    pub(super) fn position(&self) -> usize {
        self.at
    }

    pub(super) fn rewind(&mut self, position: usize) {
        self.at = position;
    }

    /// Creates an error located at the next character.
    pub(super) fn problem(&self, text: impl Into<String>) -> SyntaxError {
        SyntaxError {
            text: text.into(),
            index: self.at,
        }
    }
}

/// Translates the start of a group. The `(` has been consumed.
fn group(source: &mut Source, out: &mut String) -> Result<(), SyntaxError> {
    if !source.eat('?') {
        out.push('(');
        return Ok(());
    }

    for kind in [":", "=", "!", ">", "<=", "<!"] {
        if source.eat_all(kind) {
            out.push_str("(?");
            out.push_str(kind);
            return Ok(());
        }
    }

    if source.eat('<') {
        if !source.peek().is_some_and(|c| c.is_ascii_alphabetic()) {
            return Err(source.problem("capturing group name does not start with a Latin letter"));
        }
        let name = group_name(source)?;
        if source.names.contains(&name) {
            return Err(SyntaxError {
                text: format!("Named capturing group <{name}> is already defined"),
                index: source.at - 1,
            });
        }

        out.push_str("(?<");
        out.push_str(&name);
        out.push('>');
        source.names.push(name);
        return Ok(());
    }

    flags(source, out)
}

/// Translates a named backreference. The `\k` has been consumed.
pub(super) fn named_reference(source: &mut Source, out: &mut String) -> Result<(), SyntaxError> {
    if !source.eat('<') {
        return Err(source.problem("\\k is not followed by '<' for named capturing group"));
    }
    let name = group_name(source)?;
    if !source.names.contains(&name) {
        return Err(SyntaxError {
            text: format!("named capturing group <{name}> does not exist"),
            index: source.at - 1,
        });
    }
    out.push_str("\\k<");
    out.push_str(&name);
    out.push('>');
    Ok(())
}

/// Consumes a group name and the closing `>`.
fn group_name(source: &mut Source) -> Result<String, SyntaxError> {
    let mut name = String::new();
    while let Some(c) = source.peek().filter(char::is_ascii_alphanumeric) {
        name.push(c);
        source.at += 1;
    }
    if source.eat('>') {
        return Ok(name);
    }
    Err(source.problem("named capturing group is missing trailing '>'"))
}

/// Translates a counted repetition whose `{` has been consumed. Java allows no other use of an unescaped `{`.
fn translate_counted_repetition(source: &mut Source, out: &mut String) -> Result<(), SyntaxError> {
    let start = source.at - 1;
    if !source.peek().is_some_and(|c| c.is_ascii_digit()) {
        return Err(source.problem("Illegal repetition"));
    }
    let least = count(source)?;
    source.skip_ignored_whitespace();
    let is_range = source.eat(',');
    source.skip_ignored_whitespace();
    if is_range && source.peek().is_some_and(|c| c.is_ascii_digit()) && count(source)? < least {
        return Err(source.problem("Illegal repetition range"));
    }
    source.skip_ignored_whitespace();
    if !source.eat('}') {
        return Err(source.problem("Unclosed counted closure"));
    }
    out.extend(&source.chars[start..source.at]);
    Ok(())
}

fn count(source: &mut Source) -> Result<i32, SyntaxError> {
    let mut count = 0_i32;
    while let Some(digit) = source.peek().and_then(|c| c.to_digit(10)) {
        count = i32::try_from(digit)
            .ok()
            .and_then(|digit| count.checked_mul(10)?.checked_add(digit))
            .ok_or_else(|| source.problem("Illegal repetition range"))?;
        source.at += 1;
    }
    Ok(count)
}

/// Translates inline flags. The regex engine lacks `u` (Unicode case folding) and `d` (only a newline ends a line).
/// Both are dropped, because the engine always behaves that way.
fn flags(source: &mut Source, out: &mut String) -> Result<(), SyntaxError> {
    let mut kept = String::new();
    let end = loop {
        match source.peek() {
            Some(c @ ('i' | 'm' | 's' | '-')) => kept.push(c),
            Some('x') => {
                source.flags.comments = !kept.contains('-');
                kept.push('x');
            }
            Some('U') => source.flags.unicode_classes = !kept.contains('-'),
            Some('u' | 'd') => {}
            Some(c @ (')' | ':')) => break c,
            _ => return Err(source.problem("Unknown inline modifier")),
        }
        source.next();
    };
    source.next();

    let kept = kept.trim_end_matches('-');
    match (kept.is_empty(), end) {
        (true, ':') => out.push_str("(?:"),
        (true, _) => out.push_str("(?:)"),
        (false, end) => {
            out.push_str("(?");
            out.push_str(kept);
            out.push(end);
        }
    }
    Ok(())
}
