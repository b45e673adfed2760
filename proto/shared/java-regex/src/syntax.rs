//! Produces Java's messages for the most common regex syntax errors, because users search for these messages and
//! clients receive them in responses. This is not a validator: it runs only on patterns that the regex engine has
//! rejected.

use std::iter::Peekable;
use std::str::Chars;

/// Returns Java's error message if the pattern has one of the recognized syntax errors.
pub(super) fn java_message(pattern: &str) -> Option<String> {
    let end = pattern.chars().count();
    let (problem, index) = match scan(pattern)? {
        Mistake::UnclosedClass => ("Unclosed character class".to_owned(), end.saturating_sub(1)),
        Mistake::UnclosedGroup => ("Unclosed group".to_owned(), end),
        Mistake::Unmatched(index) => ("Unmatched closing ')'".to_owned(), index.saturating_sub(1)),
        Mistake::Dangling(c, index) => (format!("Dangling meta character '{c}'"), index),
    };
    Some(located(&problem, pattern, index))
}

/// Formats an error as Java does: the message, the pattern, and a caret under the character at `index`.
pub(super) fn located(problem: &str, pattern: &str, index: usize) -> String {
    let caret = if index < pattern.chars().count() {
        format!("\n{}^", " ".repeat(index))
    } else {
        String::new()
    };
    format!("{problem} near index {index}\n{pattern}{caret}")
}

enum Mistake {
    UnclosedClass,
    UnclosedGroup,
    Unmatched(usize),
    Dangling(char, usize),
}

/// The token that precedes a `*`, `+` or `?`.
#[derive(Clone, Copy, PartialEq)]
enum Before {
    Nothing,
    Atom,
    /// A quantifier. A following `?` or `+` makes it reluctant or possessive.
    Quantifier,
}

fn scan(pattern: &str) -> Option<Mistake> {
    let mut rest = Scanner {
        chars: pattern.chars().peekable(),
        index: 0,
    };
    let mut groups = 0_usize;
    let mut before = Before::Nothing;

    while let Some((index, c)) = rest.next() {
        before = match (c, before) {
            ('\\', _) => rest.skip_escaped(),
            ('[', _) if !rest.skip_class() => return Some(Mistake::UnclosedClass),
            ('[', _) => Before::Atom,
            ('(', _) => {
                groups += 1;
                rest.skip_if('?');
                Before::Nothing
            }
            (')', _) if groups == 0 => return Some(Mistake::Unmatched(index)),
            (')', _) => {
                groups -= 1;
                Before::Atom
            }
            ('|', _) => Before::Nothing,
            ('*' | '+' | '?', Before::Atom) => Before::Quantifier,
            ('+' | '?', Before::Quantifier) => Before::Nothing,
            ('*' | '+' | '?', _) => return Some(Mistake::Dangling(c, index)),
            _ => Before::Atom,
        };
    }

    (groups > 0).then_some(Mistake::UnclosedGroup)
}

struct Scanner<'p> {
    chars: Peekable<Chars<'p>>,
    index: usize,
}

impl Scanner<'_> {
    fn next(&mut self) -> Option<(usize, char)> {
        let c = self.chars.next()?;
        self.index += 1;
        Some((self.index - 1, c))
    }

    fn skip_if(&mut self, wanted: char) {
        if self.chars.peek() == Some(&wanted) {
            self.next();
        }
    }

    /// Skips the character after a backslash. After `\Q`, skips everything up to `\E`.
    fn skip_escaped(&mut self) -> Before {
        if self.next().is_some_and(|(_, c)| c == 'Q') {
            let mut last = ' ';
            while let Some((_, c)) = self.next() {
                if (last, c) == ('\\', 'E') {
                    break;
                }
                last = c;
            }
        }
        Before::Atom
    }

    /// Skips to the end of a character class whose `[` has been consumed. Returns false if the class is not closed. A
    /// leading `]` is a literal.
    fn skip_class(&mut self) -> bool {
        let mut depth = 1_usize;
        self.skip_if('^');
        self.skip_if(']');
        while let Some((_, c)) = self.next() {
            match c {
                '\\' => {
                    self.skip_escaped();
                }
                '[' => {
                    depth += 1;
                    self.skip_if('^');
                    self.skip_if(']');
                }
                ']' if depth == 1 => return true,
                ']' => depth -= 1,
                _ => {}
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_regex_syntax_errors_have_java_messages() {
        for (pattern, message) in [
            ("[", "Unclosed character class near index 0\n[\n^"),
            ("[a", "Unclosed character class near index 1\n[a\n ^"),
            ("x[", "Unclosed character class near index 1\nx[\n ^"),
            ("[]", "Unclosed character class near index 1\n[]\n ^"),
            ("[[a]", "Unclosed character class near index 3\n[[a]\n   ^"),
            ("(", "Unclosed group near index 1\n("),
            ("((a)", "Unclosed group near index 4\n((a)"),
            ("a)", "Unmatched closing ')' near index 0\na)\n^"),
            ("*a", "Dangling meta character '*' near index 0\n*a\n^"),
            ("+", "Dangling meta character '+' near index 0\n+\n^"),
            ("a|*", "Dangling meta character '*' near index 2\na|*\n  ^"),
            ("a**", "Dangling meta character '*' near index 2\na**\n  ^"),
        ] {
            assert_eq!(java_message(pattern).as_deref(), Some(message));
        }
    }

    #[test]
    fn patterns_without_common_syntax_errors_have_no_java_message() {
        for pattern in [
            "a*?b++",
            r"\[\(",
            r"\Q[(\E",
            "[]a]",
            "[^]a]",
            "(?:a|b)+",
            "(?<name>x)?",
            r"[\]]",
            "{",
            r"\",
        ] {
            assert_eq!(java_message(pattern), None, "{pattern}");
        }
    }
}
