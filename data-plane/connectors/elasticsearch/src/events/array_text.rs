//! Parses PostgreSQL's text of an array, such as `{{1.5,NULL},{"a b",2}}`. Sources send some arrays in this form with
//! `lossy.type.handling.mode=string`.

use std::iter::Peekable;
use std::str::Chars;

use towpath_connect::Value;

/// The maximum number of dimensions, which is PostgreSQL's own limit.
const MAX_DIMENSIONS: usize = 6;

/// Whether the text starts with bounds, as in `[0:1]={1,2}`. PostgreSQL omits them if each lower bound is 1.
pub(super) fn has_bounds(text: &str) -> bool {
    text.starts_with('[')
}

/// Returns nested arrays of strings and nulls, without the bounds, or `None` if the text is malformed.
pub(super) fn parse(text: &str) -> Option<Value> {
    let elements = if has_bounds(text) {
        text.split_once('=')?.1
    } else {
        text
    };
    let mut chars = elements.chars().peekable();
    array(&mut chars, 1).filter(|_| chars.next().is_none())
}

fn array(chars: &mut Peekable<Chars<'_>>, dimension: usize) -> Option<Value> {
    chars.next_if_eq(&'{').filter(|_| dimension <= MAX_DIMENSIONS)?;
    let mut elements = Vec::new();
    while chars.next_if_eq(&'}').is_none() {
        if !elements.is_empty() {
            chars.next_if_eq(&',')?;
        }
        elements.push(match *chars.peek()? {
            '{' => array(chars, dimension + 1)?,
            '"' => quoted(chars)?,
            _ => unquoted(chars),
        });
    }
    Some(Value::Array(elements))
}

fn quoted(chars: &mut Peekable<Chars<'_>>) -> Option<Value> {
    chars.next();
    let mut text = String::new();
    loop {
        match chars.next()? {
            '"' => return Some(Value::string(text)),
            '\\' => text.push(chars.next()?),
            other => text.push(other),
        }
    }
}

fn unquoted(chars: &mut Peekable<Chars<'_>>) -> Value {
    let text: String = std::iter::from_fn(|| chars.next_if(|c| !matches!(c, ',' | '}'))).collect();
    if text == "NULL" {
        Value::Null
    } else {
        Value::string(text)
    }
}
