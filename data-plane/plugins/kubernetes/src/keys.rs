//! Selects an object's values by key, or by a pattern in Java's glob syntax.

use towpath_connect::{ConnectorError, Pattern, Result};

use crate::object::Data;

/// Returns the values whose keys match `key`, in the order of their keys.
pub(crate) fn select<'d>(data: &'d Data, key: &str) -> Result<Vec<&'d str>> {
    if !key.contains(['*', '?', '[', '\\']) {
        return Ok(data.get(key).map(String::as_str).into_iter().collect());
    }
    let pattern = to_regex(key).and_then(|regex| Pattern::compile(&regex).ok());
    let pattern = pattern
        .ok_or_else(|| ConnectorError::config(format!("the key `{key}` is not a valid glob pattern")))?;
    let matching = data.iter().filter(|(name, _)| pattern.is_full_match(name));
    Ok(matching.map(|(_, value)| value.as_str()).collect())
}

/// Translates a glob, or returns `None` if it is incomplete. `{a,b}` is not supported, because `}` ends a reference.
fn to_regex(glob: &str) -> Option<String> {
    let literal = |c: char| format!("\\x{{{:x}}}", u32::from(c));
    let mut regex = String::new();
    let mut chars = glob.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '*' => regex.push_str(".*"),
            '?' => regex.push('.'),
            '\\' => regex.push_str(&literal(chars.next()?)),
            '[' => {
                regex.push_str(if chars.next_if_eq(&'!').is_some() {
                    "[^"
                } else {
                    "["
                });
                loop {
                    match chars.next()? {
                        ']' => break,
                        '-' => regex.push('-'),
                        member => regex.push_str(&literal(member)),
                    }
                }
                regex.push(']');
            }
            other => regex.push_str(&literal(other)),
        }
    }
    Some(regex)
}
