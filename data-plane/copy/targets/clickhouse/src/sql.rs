//! Quotes names and values for ClickHouse's SQL.

use towpath_copy::translation::to_hex;

pub(crate) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\\', r"\\").replace('\'', r"\'"))
}

pub(crate) fn bytes_literal(bytes: &[u8]) -> String {
    format!("x'{}'", to_hex(bytes).trim_start_matches(r"\x"))
}

pub(crate) fn list(items: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(items).join(", ")
}
