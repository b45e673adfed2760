//! The functions with regular expressions. As CEL specifies, they have RE2's syntax, and take linear time.

use std::fmt::Write as _;

use regex::{Regex, RegexBuilder};

use super::{Call, Function};
use crate::fault::Problem;
use crate::val::Val;

const MAX_COMPILED_BYTES: usize = 4 << 20;

fn compile(call: &Call<'_>) -> Result<Regex, String> {
    let pattern = RegexBuilder::new(&with_ascii_classes(call.literal(1, "pattern")?))
        .size_limit(MAX_COMPILED_BYTES)
        .build();
    pattern.map_err(|error| {
        let message = error.to_string();
        let cause = message
            .lines()
            .last()
            .unwrap_or_default()
            .trim_start_matches("error: ");
        format!("the pattern of `{}` is invalid: {cause}", call.name)
    })
}

/// In RE2 and Java, the classes such as `\d` and `\w` have only ASCII characters.
fn with_ascii_classes(pattern: &str) -> String {
    let mut rewritten = String::new();
    let mut chars = pattern.chars();
    while let Some(next) = chars.next() {
        let escaped = (next == '\\').then(|| chars.next()).flatten();
        match escaped {
            Some('d') => rewritten += "[0-9]",
            Some('D') => rewritten += "[^0-9]",
            Some('s') => rewritten += r"[\t\n\f\r\x20]",
            Some('S') => rewritten += r"[^\t\n\f\r\x20]",
            Some('w') => rewritten += "[0-9A-Za-z_]",
            Some('W') => rewritten += "[^0-9A-Za-z_]",
            Some('b') => rewritten += r"(?-u:\b)",
            _ => rewritten.extend([Some(next), escaped].into_iter().flatten()),
        }
    }
    rewritten
}

pub(super) fn matcher(call: &Call<'_>) -> Result<Function, String> {
    let pattern = compile(call)?;
    Ok(Function::new(move |values, _| match &values[0] {
        Val::String(text) => Ok(Val::Bool(pattern.is_match(text))),
        _ => Err(Problem::types(values)),
    }))
}

pub(super) fn replacer(call: &Call<'_>) -> Result<Function, String> {
    let pattern = compile(call)?;
    let replacement = with_braces(call.literal(2, "replacement")?, pattern.captures_len())?;
    let references = replacement.matches("${").count();
    Ok(Function::new(move |values, context| {
        let Val::String(text) = &values[0] else {
            return Err(Problem::types(values));
        };
        // Count an upper bound first, because the result can be far larger than the text.
        context.count_bytes(text.len().saturating_mul(references + 1))?;
        if !replacement.is_empty() {
            context.count_bytes(pattern.find_iter(text).count().saturating_mul(replacement.len()))?;
        }
        Ok(Val::string(pattern.replace_all(text, &replacement).into_owned()))
    }))
}

/// Rewrites `$1` as `${1}`. The `regex` crate would take `$1st` for a group that does not exist, and insert nothing.
fn with_braces(replacement: &str, groups: usize) -> Result<String, String> {
    let mut rewritten = String::new();
    let mut chars = replacement.chars();
    while let Some(next) = chars.next() {
        rewritten.push(next);
        if next != '$' {
            continue;
        }
        match chars.next().map(|next| (next, next.to_digit(10))) {
            Some(('$', _)) => rewritten.push('$'),
            Some((_, Some(group))) if (group as usize) < groups => drop(write!(rewritten, "{{{group}}}")),
            _ => {
                return Err(
                    "in the replacement, `$` must be followed by the number of a group, or by `$`".to_owned(),
                );
            }
        }
    }
    Ok(rewritten)
}
