//! The string functions. Their indexes count code points.

use crate::context::Context;
use crate::fault::Problem;
use crate::val::{List, Outcome, Val};

const BAD_INDEX: Problem = Problem::Invalid("has an index outside the text; check its `size()`");

fn count<'a>(number: usize) -> Val<'a> {
    Val::Int(number.try_into().unwrap_or(i64::MAX))
}

/// Splits text before the code point at `index`, which may be its size.
fn split_at(text: &str, index: i64) -> Result<(&str, &str), Problem> {
    let mut boundaries = text.char_indices().map(|(at, _)| at).chain([text.len()]);
    let at = usize::try_from(index)
        .ok()
        .and_then(|index| boundaries.nth(index));
    Ok(text.split_at(at.ok_or(BAD_INDEX)?))
}

/// A negative limit is none.
fn limit(number: i64) -> usize {
    number.try_into().unwrap_or(usize::MAX)
}

fn copy<'a>(text: &str, context: &Context<'_>) -> Outcome<'a> {
    context
        .count_bytes(text.len())
        .map(|()| Val::string(text.to_owned()))
}

pub(super) fn size<'a>(values: &[Val<'a>], context: &Context<'_>) -> Outcome<'a> {
    Ok(count(match values {
        [Val::String(text)] => text.chars().count(),
        [Val::Bytes(bytes)] => bytes.len(),
        [Val::List(list)] => list.len(),
        [Val::Map(map)] => map.keys(context)?.len(),
        _ => return Err(Problem::types(values)),
    }))
}

pub(super) fn test<'a>(values: &[Val<'a>], holds: fn(&str, &str) -> bool) -> Outcome<'a> {
    match values {
        [Val::String(text), Val::String(part)] => Ok(Val::Bool(holds(text, part))),
        _ => Err(Problem::types(values)),
    }
}

/// Applies a function whose result is no longer than its argument.
pub(super) fn map<'a>(values: &[Val<'a>], context: &Context<'_>, change: fn(&str) -> String) -> Outcome<'a> {
    match values {
        [Val::String(text)] => context
            .count_bytes(text.len())
            .map(|()| Val::string(change(text))),
        _ => Err(Problem::types(values)),
    }
}

pub(super) fn char_at<'a>(values: &[Val<'a>], _: &Context<'_>) -> Outcome<'a> {
    match values {
        [Val::String(text), Val::Int(index)] => Ok(Val::string(String::from_iter(
            split_at(text, *index)?.1.chars().next(),
        ))),
        _ => Err(Problem::types(values)),
    }
}

pub(super) fn substring<'a>(values: &[Val<'a>], context: &Context<'_>) -> Outcome<'a> {
    let (text, start) = match values {
        [Val::String(text), Val::Int(start)] => (&**text, start),
        [Val::String(text), Val::Int(start), Val::Int(end)] => (split_at(text, *end)?.0, start),
        _ => return Err(Problem::types(values)),
    };
    copy(split_at(text, *start)?.1, context)
}

/// Converts the byte offset of a match, or -1 if there is none.
fn found_index<'a>(text: &str, found: Option<usize>) -> Val<'a> {
    found.map_or(Val::Int(-1), |at| count(text.split_at(at).0.chars().count()))
}

pub(super) fn index_of<'a>(values: &[Val<'a>], _: &Context<'_>) -> Outcome<'a> {
    let (text, part, start) = match values {
        [Val::String(text), Val::String(part)] => (text, part, 0),
        [Val::String(text), Val::String(part), Val::Int(start)] => (text, part, *start),
        _ => return Err(Problem::types(values)),
    };
    let (skipped, rest) = split_at(text, start)?;
    Ok(found_index(text, rest.find(&**part).map(|at| skipped.len() + at)))
}

pub(super) fn last_index_of<'a>(values: &[Val<'a>], _: &Context<'_>) -> Outcome<'a> {
    let (text, part, last_start) = match values {
        [Val::String(text), Val::String(part)] => (text, part, text.len()),
        [Val::String(text), Val::String(part), Val::Int(start)] => {
            (text, part, split_at(text, *start)?.0.len())
        }
        _ => return Err(Problem::types(values)),
    };
    let (searched, _) = text.split_at(text.floor_char_boundary(last_start + part.len()));
    Ok(found_index(text, searched.rfind(&**part)))
}

pub(super) fn replace<'a>(values: &[Val<'a>], context: &Context<'_>) -> Outcome<'a> {
    let (text, old, new, most) = match values {
        [Val::String(text), Val::String(old), Val::String(new)] => (text, old, new, usize::MAX),
        [
            Val::String(text),
            Val::String(old),
            Val::String(new),
            Val::Int(most),
        ] => (text, old, new, limit(*most)),
        _ => return Err(Problem::types(values)),
    };
    let matches = text.matches(&**old).take(most).count();
    context.count_bytes(text.len().saturating_add(matches.saturating_mul(new.len())))?;
    Ok(Val::string(text.replacen(&**old, new, most)))
}

pub(super) fn split<'a>(values: &[Val<'a>], context: &Context<'_>) -> Outcome<'a> {
    let (text, separator, most) = match values {
        [Val::String(text), Val::String(separator)] => (text, separator, usize::MAX),
        [Val::String(text), Val::String(separator), Val::Int(most)] => (text, separator, limit(*most)),
        _ => return Err(Problem::types(values)),
    };

    // An empty separator also matches at both ends, which CEL does not count.
    let ends = usize::from(separator.is_empty());
    let parts = text.splitn(most.saturating_add(ends), &**separator).skip(ends);
    let parts = parts.filter(|part| ends == 0 || !part.is_empty());
    let parts: Result<_, _> = parts
        .map(|part| context.count_elements(1).and_then(|()| copy(part, context)))
        .collect();
    Ok(Val::List(List::Built(parts?)))
}

pub(super) fn join<'a>(values: &[Val<'a>], context: &Context<'_>) -> Outcome<'a> {
    let (list, separator) = match values {
        [Val::List(list)] => (list, ""),
        [Val::List(list), Val::String(separator)] => (list, &**separator),
        _ => return Err(Problem::types(values)),
    };

    let mut joined = String::new();
    for (index, element) in list.iter(context).enumerate() {
        let element = element?;
        let Val::String(text) = &element else {
            return Err(Problem::types([&element]));
        };
        context.count_bytes(separator.len() + text.len())?;
        joined.extend([if index == 0 { "" } else { separator }, text]);
    }
    Ok(Val::string(joined))
}
