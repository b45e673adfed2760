//! Checks JSON against a target's limits, and converts arrays to JSON.

use std::mem::take;

use serde_json::Value;

use super::spelling::{decimal, float};
use super::values::{Converted, REPLACEMENT};
use crate::messages::{Conversion, TypeKind};

/// Formats a JSON document with sorted keys, canonical numbers and no spaces.
pub(super) fn canonical(text: &[u8]) -> Option<String> {
    let mut document: Value = serde_json::from_slice(text).ok()?;
    document.sort_all_objects();
    visit(&mut document, 0, &mut |value, _| {
        if let Value::Number(number) = value
            && let Some(respelled) = decimal(number.as_str()).and_then(|text| text.parse().ok())
        {
            *number = respelled;
        }
    });
    Some(document.to_string())
}

pub(super) fn fit<'a>(conversion: &Conversion, text: &'a [u8]) -> Converted<'a> {
    let Ok(mut document) = serde_json::from_slice::<Value>(text) else {
        return Converted::Rejected;
    };

    let mut fits = true;
    let mut is_changed = false;
    let is_unfit = |text: &String| !conversion.holds_nul && text.contains('\0');
    visit(&mut document, 1, &mut |value, depth| {
        fits &= depth <= conversion.json_depth;
        match value {
            Value::String(text) if is_unfit(text) => {
                *text = text.replace('\0', REPLACEMENT);
                is_changed = true;
            }
            Value::Object(members) if members.keys().any(is_unfit) => {
                is_changed = true;
                for (key, member) in take(members) {
                    fits &= members.insert(key.replace('\0', REPLACEMENT), member).is_none();
                }
            }
            Value::Number(number)
                if !conversion.has_exact_json_numbers && !number.is_i64() && !number.is_u64() =>
            {
                let rounded = float(TypeKind::Float64, number.as_str());
                fits &= rounded.is_some_and(|rounded| decimal(&rounded) == decimal(number.as_str()));
            }
            _ => {}
        }
    });

    match (fits, is_changed) {
        (false, _) => Converted::Rejected,
        (true, false) => Converted::Exact(text.into()),
        (true, true) => Converted::Changed(Some(document.to_string().into_bytes())),
    }
}

/// Calls `action` on every nested value. The parser's depth limit bounds the recursion.
fn visit(value: &mut Value, depth: u64, action: &mut impl FnMut(&mut Value, u64)) {
    action(value, depth);
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| visit(item, depth + 1, action)),
        Value::Object(members) => members
            .values_mut()
            .for_each(|member| visit(member, depth + 1, action)),
        _ => {}
    }
}

/// Converts a PostgreSQL array such as `{{1,NULL},{"a b",c}}` to JSON. Skips leading bounds such as `[0:1]=`.
pub(super) fn from_array(kind: TypeKind, text: &str) -> Option<String> {
    let mut characters = text.chars().skip_while(|character| *character != '{').peekable();
    let mut json = String::with_capacity(text.len());

    while let Some(first) = characters.next() {
        let mut element = String::new();
        match first {
            '{' => json.push('['),
            '}' => json.push(']'),
            ',' => json.push(','),
            '"' => {
                while let character = characters.next()?
                    && character != '"'
                {
                    element.push(if character == '\\' {
                        characters.next()?
                    } else {
                        character
                    });
                }
                json += &from_element(kind, element);
            }
            _ => {
                element.push(first);
                element.extend(std::iter::from_fn(|| {
                    characters.next_if(|next| !matches!(next, ',' | '}'))
                }));
                json += &if element == "NULL" {
                    "null".to_owned()
                } else {
                    from_element(kind, element)
                };
            }
        }
    }
    Some(json)
}

fn from_element(kind: TypeKind, text: String) -> String {
    match kind {
        TypeKind::Boolean => (text == "t").to_string(),
        TypeKind::Json => text,
        TypeKind::Int64 | TypeKind::Decimal | TypeKind::Float32 | TypeKind::Float64
            if decimal(&text).is_some() =>
        {
            text
        }
        _ => Value::String(text).to_string(),
    }
}
