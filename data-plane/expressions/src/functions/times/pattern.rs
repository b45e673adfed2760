//! Translates date patterns in Java's notation for `chrono`. The format of `TimestampConverter` is not used, because it
//! has only milliseconds, and accepts a 13th month.

use chrono::format::{Item, StrftimeItems};

const LETTERS: [(&str, &str); 24] = [
    ("yyyy", "%Y"),
    ("yy", "%y"),
    ("MMMM", "%B"),
    ("MMM", "%b"),
    ("MM", "%m"),
    ("M", "%-m"),
    ("dd", "%d"),
    ("d", "%-d"),
    ("DDD", "%j"),
    ("EEEE", "%A"),
    ("EEE", "%a"),
    ("HH", "%H"),
    ("H", "%-H"),
    ("hh", "%I"),
    ("h", "%-I"),
    ("a", "%p"),
    ("mm", "%M"),
    ("ss", "%S"),
    ("SSS", "%3f"),
    ("SSSSSS", "%6f"),
    ("SSSSSSSSS", "%9f"),
    ("XXX", "%:z"),
    ("XX", "%z"),
    ("Z", "%z"),
];

pub(super) fn for_formatting(pattern: &str) -> Result<Vec<Item<'static>>, String> {
    translate(pattern, |specifier| specifier)
}

pub(super) fn for_parsing(pattern: &str) -> Result<Vec<Item<'static>>, String> {
    // This specifier also accepts `Z`.
    translate(pattern, |specifier| {
        if specifier.ends_with('z') {
            "%#z"
        } else {
            specifier
        }
    })
}

fn translate(pattern: &str, adapt: fn(&'static str) -> &'static str) -> Result<Vec<Item<'static>>, String> {
    let mut items = Vec::new();
    let mut rest = pattern;
    let mut is_quoted = false;
    while let Some(first) = rest.chars().next() {
        let is_letter = first.is_ascii_alphabetic() && !is_quoted;
        let length = match first {
            _ if is_letter => rest.len() - rest.trim_start_matches(first).len(),
            '\'' if rest.starts_with("''") => 2,
            _ => first.len_utf8(),
        };
        let (token, tail) = rest.split_at(length);
        rest = tail;

        match token {
            "'" => is_quoted = !is_quoted,
            _ if is_letter => {
                let (_, specifier) = LETTERS
                    .iter()
                    .find(|(letters, _)| *letters == token)
                    .ok_or_else(|| unknown(token))?;
                items.extend(StrftimeItems::new(adapt(specifier)));
            }
            _ => items.push(Item::OwnedLiteral(first.to_string().into())),
        }
    }
    if is_quoted {
        return Err("the date pattern lacks a closing quote".to_owned());
    }
    Ok(items)
}

fn unknown(token: &str) -> String {
    let known = LETTERS.map(|(letters, _)| letters).join(", ");
    format!("the date pattern has `{token}`, which is not one of {known}; put other letters in single quotes")
}
