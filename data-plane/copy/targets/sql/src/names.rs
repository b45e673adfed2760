//! Builds names that all engines accept.

use std::borrow::Borrow;

use towpath_copy::messages::Name;

/// The prefix of the sink's internal and temporary object names.
pub const PREFIX: &str = "_towpath_";
/// The longest name. PostgreSQL silently truncates longer names.
pub const MAX_NAME_BYTES: usize = 63;

pub fn joined<T: Borrow<str>>(items: impl IntoIterator<Item = T>, separator: &str) -> String {
    Vec::from_iter(items).join(separator)
}

/// Appends a suffix, and shortens the name to make room for it.
pub fn suffixed(name: &str, suffix: &str) -> String {
    let (start, _) = name.split_at(name.floor_char_boundary(MAX_NAME_BYTES - suffix.len()));
    format!("{start}{suffix}")
}

/// Unwraps an optional name, defaulting to an empty one. Required names were validated when the stream was read.
pub fn present(name: &Option<Name>) -> &Name {
    static EMPTY: Name = Name {
        schema: String::new(),
        name: String::new(),
    };
    name.as_ref().unwrap_or(&EMPTY)
}

/// Returns a hash of eight hexadecimal digits, used to keep shortened or derived names unique.
pub fn digest(text: &str) -> String {
    format!("{:08x}", crc32fast::hash(text.as_bytes()))
}
