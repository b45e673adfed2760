//! The search engines' rules for index names, field names and document IDs.

use sha2::{Digest, Sha256};

const MAX_BYTES: usize = 255;
const FORBIDDEN: [char; 12] = ['\\', '/', '*', '?', '"', '<', '>', '|', ' ', ',', '#', ':'];
/// Characters that an index name must not start with. A leading dot is reserved for hidden and system indexes.
const FORBIDDEN_FIRST: [char; 4] = ['_', '-', '+', '.'];
/// The maximum document ID length that Elasticsearch and OpenSearch accept.
pub const MAX_ID_BYTES: usize = 512;
/// The prefix of a hashed document ID, which is used when the key is not a valid ID.
const HASHED: &str = "sha256:";
/// The metadata fields that Elasticsearch or OpenSearch does not accept in a document.
pub const RESERVED_NAMES: [&str; 15] = [
    "_data_stream_timestamp",
    "_doc_count",
    "_feature",
    "_field_names",
    "_id",
    "_ignored",
    "_ignored_source",
    "_index",
    "_nested_path",
    "_primary_term",
    "_routing",
    "_seq_no",
    "_source",
    "_tier",
    "_version",
];

/// Converts a topic or table name to a valid index name. Callers must detect two names that give the same result.
pub fn valid_index_name(name: &str) -> String {
    let name = name.to_lowercase();
    let name = name.replace(|c: char| c.is_control() || FORBIDDEN.contains(&c), "_");
    let mut name = name.trim_start_matches(FORBIDDEN_FIRST).to_owned();
    name.truncate(name.floor_char_boundary(MAX_BYTES));
    if name.is_empty() {
        name.push_str("index");
    }
    name
}

pub fn usable_id(text: String) -> String {
    if text.is_empty() || text.len() > MAX_ID_BYTES || text.starts_with(HASHED) {
        return format!("{HASHED}{}", hex::encode(Sha256::digest(text)));
    }
    text
}
