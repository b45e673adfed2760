//! Translates character classes. Java and the regex engine both support intersections, unions and ranges, but Java has
//! neither set differences (`--`, `~~`) nor `[:name:]` classes.

use super::escape;
use super::translate::{Source, SyntaxError};

/// Translates a character class whose opening `[` has been consumed.
pub(super) fn translate(source: &mut Source, out: &mut String) -> Result<(), SyntaxError> {
    out.push('[');
    if source.eat('^') {
        out.push('^');
    }
    if source.eat(']') {
        out.push_str("\\]");
    }

    // `last` is the previous literal character. `range_start` is the character before a `-` that starts a range.
    let mut last = None;
    let mut range_start = None;
    let mut is_empty = true;
    while let Some(c) = source.next() {
        let start = range_start.take();
        match c {
            ']' => {
                out.push(']');
                return Ok(());
            }
            '[' => translate(source, out)?,
            '\\' if source.peek().is_none() => return Err(source.problem("Unclosed character class")),
            '\\' => escape::translate(source, out, escape::Where::InClass)?,
            // The regex engine would read `--` or `~~` as an operator.
            '-' | '~' if last == Some(c) => {
                out.push('\\');
                out.push(c);
            }
            // Drop a leading `&&`, which has no effect before the first member of the class.
            '&' if source.eat('&') => out.push_str(if is_empty { "" } else { "&&" }),
            '&' => out.push_str("\\&"),
            // The regex engine would read `[:` as the start of a named class, even if escaped, so a one-character
            // range comes first. The last `:` can start a range of its own.
            ':' if is_empty => out.push_str(":-::"),
            '-' => {
                range_start = last;
                out.push('-');
            }
            _ if start.is_some_and(|start| c < start) => {
                return Err(SyntaxError {
                    text: "Illegal character range".to_owned(),
                    index: source.position() - 1,
                });
            }
            other => out.push(other),
        }

        is_empty = false;
        // The end of one range cannot start another.
        last = Some(c).filter(|c| start.is_none() && !matches!(c, '[' | '\\' | '&'));
    }

    Err(SyntaxError {
        text: "Unclosed character class".to_owned(),
        index: source.position().saturating_sub(1),
    })
}
