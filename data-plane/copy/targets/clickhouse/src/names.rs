//! Derives the names of views, storages and columns from the source's names.

use towpath_copy::messages::Table;

/// The limit for the [`file_name_bytes`] of a database and a table together.
pub(crate) const MAX_NAMES_BYTES: usize = 213;
/// The room that the storage database's name must leave for a [`stem`] and its suffix.
pub(crate) const MIN_TABLE_NAME_BYTES: usize = MAX_STEM_BYTES + 32;
const MAX_STEM_BYTES: usize = 64;
/// Column names that the server stores without their quotes in a key or an index. It then misreads the table, or cannot
/// load it.
const UNQUOTED_KEYWORDS: [&str; 6] = ["false", "inf", "infinity", "nan", "not", "true"];
pub(crate) const HISTORY_SUFFIX: &str = "__history";

pub(crate) fn view_name(table: &Table) -> &str {
    table.name.as_ref().map_or("", |name| &name.name)
}

pub(crate) fn history_view_name(view: &str) -> String {
    format!("{view}{HISTORY_SUFFIX}")
}

/// The length of a name on the server's disk, where special characters are percent-encoded.
pub(crate) fn file_name_bytes(name: &str) -> usize {
    let is_special = |byte: &u8| !byte.is_ascii_alphanumeric() && *byte != b'_';
    name.len() + 2 * name.bytes().filter(is_special).count()
}

/// Derives the name of a storage or its column from the source's name. The result has no leading `_`, which the sink's
/// own names and ClickHouse's virtual columns use, and no `.`, which would denote a subcolumn.
pub(crate) fn stem(name: &str) -> String {
    let mut stem = name.replace(|c: char| !c.is_alphanumeric(), "_");
    if !stem.starts_with(char::is_alphabetic) {
        stem.insert(0, 'x');
    }
    if UNQUOTED_KEYWORDS.contains(&stem.to_ascii_lowercase().as_str()) {
        stem.push('_');
    }
    while file_name_bytes(&stem) > MAX_STEM_BYTES {
        stem.pop();
    }
    stem
}

/// Returns the [`stem`] of `name`, with a number if it is taken.
pub(crate) fn unused_name(name: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let stem = stem(name);
    let numbered = (2..u32::MAX).map(|number| format!("{stem}_{number}"));
    let mut names = std::iter::once(stem.clone()).chain(numbered);
    names.find(|name| !is_taken(name)).expect("few names are taken")
}
