//! Validates and scrubs Protobuf names, and derives the names of map entry messages.

use std::fmt::Write;

/// The name suffix of map entry messages.
pub(crate) const ENTRY: &str = "Entry";

/// The part after the last dot.
pub(crate) fn unqualified(name: &str) -> &str {
    name.rsplit_once('.').map_or(name, |(_, last)| last)
}

/// Whether the name has only letters, digits and underscores, and does not start with a digit.
pub(crate) fn is_identifier(name: &str) -> bool {
    !name.is_empty() && !name.starts_with(|c: char| c.is_ascii_digit()) && name.bytes().all(is_plain)
}

/// Whether Confluent's parser accepts `part` as one segment of a package name. Unlike protoc, that parser allows
/// hyphens and a leading digit, which Debezium copies from topic prefixes and table names.
pub(crate) fn is_package_part(part: &str) -> bool {
    !part.is_empty() && part.bytes().all(|byte| is_plain(byte) || byte == b'-')
}

/// Converts any name to a valid Protobuf name, as `scrub.invalid.names` specifies. Characters that need URL encoding
/// become their hexadecimal code.
pub(crate) fn scrub(name: &str) -> String {
    let starts_badly = name.starts_with(|c: char| c.is_ascii_digit() || c == '_');
    if name.bytes().all(is_plain) && !starts_badly {
        return name.to_owned();
    }
    let mut out = String::with_capacity(name.len() + 8);
    if starts_badly {
        out.push('x');
    }
    for byte in name.bytes() {
        match byte {
            _ if is_plain(byte) => out.push(char::from(byte)),
            b' ' | b'.' | b'*' | b'-' => out.push('_'),
            _ => {
                let written = write!(out, "_{byte:02X}");
                debug_assert!(written.is_ok(), "writing to a string cannot go wrong");
            }
        }
    }
    out
}

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// Returns the entry message name for a map, such as `MyMapEntry` for `my_map`.
pub(crate) fn entry_of_map(map: &str) -> String {
    if !map.contains('_') {
        return format!("{map}{ENTRY}");
    }
    let mut out = String::with_capacity(map.len() + ENTRY.len());
    for word in map.split('_') {
        let mut letters = word.chars();
        out.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        out.extend(letters.map(|letter| letter.to_ascii_lowercase()));
    }
    out.push_str(ENTRY);
    out
}

/// Returns the map name for an entry message, such as `my_map` for `MyMapEntry`. Packages and outer message names are
/// unchanged.
pub(crate) fn map_of_entry(entry: &str) -> String {
    let (outer, last) = match entry.rsplit_once('.') {
        Some((outer, last)) => (Some(outer), last),
        None => (None, entry),
    };
    let mut out = outer.map_or_else(String::new, |outer| format!("{outer}."));
    let Some(words) = last.strip_suffix(ENTRY) else {
        out.push_str(last);
        return out;
    };
    for (index, letter) in words.chars().enumerate() {
        if index > 0 && letter.is_ascii_uppercase() {
            out.push('_');
        }
        out.push(letter.to_ascii_lowercase());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::{entry_of_map, map_of_entry, scrub};

    #[test]
    fn names_are_scrubbed_as_the_java_converter_does() {
        for (name, scrubbed) in [
            ("plain", "plain"),
            ("my-field", "my_field"),
            ("ü", "_C3_BC"),
            ("_x", "x_x"),
            ("9c d", "x9c_d"),
            ("a b*~", "a_b__7E"),
        ] {
            assert_eq!(scrub(name), scrubbed);
        }
    }

    #[test]
    fn map_field_names_convert_to_and_from_entry_type_names() {
        assert_eq!(entry_of_map("my_map"), "MyMapEntry");
        assert_eq!(entry_of_map("userMap"), "userMapEntry");
        assert_eq!(map_of_entry("MyMapEntry"), "my_map");
        assert_eq!(map_of_entry("com.acme.All.userMapEntry"), "com.acme.All.user_map");
    }
}
