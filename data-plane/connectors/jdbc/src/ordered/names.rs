//! Builds names that all engines accept.

use std::borrow::Borrow;

use towpath_copy::messages::Name;

/// Begins the names of the sinks' own objects, and temporary names.
pub(super) const PREFIX: &str = "_towpath_";
/// PostgreSQL silently truncates longer names.
pub(super) const MAX_NAME_BYTES: usize = 63;

pub(super) fn joined<T: Borrow<str>>(items: impl IntoIterator<Item = T>, separator: &str) -> String {
    Vec::from_iter(items).join(separator)
}

/// Appends a suffix, and shortens the name to make room for it.
pub(super) fn suffixed(name: &str, suffix: &str) -> String {
    let (start, _) = name.split_at(name.floor_char_boundary(MAX_NAME_BYTES - suffix.len()));
    format!("{start}{suffix}")
}

/// Returns a name whose presence the stream's reader has checked.
pub(super) fn present(name: &Option<Name>) -> &Name {
    static EMPTY: Name = Name {
        schema: String::new(),
        name: String::new(),
    };
    name.as_ref().unwrap_or(&EMPTY)
}

/// Returns eight hexadecimal digits that keep shortened or derived names apart.
pub(super) fn digest(text: &str) -> String {
    format!("{:08x}", crc32fast::hash(text.as_bytes()))
}
