//! Turns the names of topics and source tables into valid index names.

const MAX_BYTES: usize = 255;
const FORBIDDEN: [char; 12] = ['\\', '/', '*', '?', '"', '<', '>', '|', ' ', ',', '#', ':'];
/// A name that starts with a dot is reserved for hidden and system indexes. The others are rejected.
const FORBIDDEN_FIRST: [char; 4] = ['_', '-', '+', '.'];

/// Different names can have the same result. The index's `_meta` detects that.
pub(crate) fn valid_index_name(name: &str) -> String {
    let name = name.to_lowercase();
    let name = name.replace(|c: char| c.is_control() || FORBIDDEN.contains(&c), "_");
    let mut name = name.trim_start_matches(FORBIDDEN_FIRST).to_owned();
    name.truncate(name.floor_char_boundary(MAX_BYTES));
    if name.is_empty() {
        name.push_str("index");
    }
    name
}
