//! Normalizes the strings that MySQL's snapshots and its binlog write differently. Without `change.events.unwrap`, a
//! document has the spelling of the record that wrote it, whereas the expected row always has that of a snapshot.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_connect::verify::TargetRow;
use towpath_connect::{Schema, Value};

use crate::events::temporal::without_trailing_zeros;

type Normalizer = fn(&str) -> String;

/// The top-level fields of each index that need normalization.
#[derive(Debug, Default)]
pub(super) struct Spellings(HashMap<Arc<str>, HashMap<Arc<str>, Normalizer>>);

impl Spellings {
    /// Adds the fields of a record's value schema.
    pub(super) fn add_schema(&mut self, index: &Arc<str>, schema: &Schema) {
        for field in schema.fields() {
            let normalizer: Normalizer = match field.schema.name() {
                Some("io.debezium.data.Json") => compact_json,
                Some("io.debezium.time.ZonedTimestamp") => without_trailing_zeros,
                _ => continue,
            };
            let fields = self.0.entry(Arc::clone(index)).or_default();
            fields.insert(Arc::clone(&field.name), normalizer);
        }
    }

    pub(super) fn normalize(&self, index: &str, row: &mut TargetRow) {
        let Some(fields) = self.0.get(index) else {
            return;
        };
        for (name, cell) in &mut row.cells {
            if let Some(Value::String(text)) = cell
                && let Some(normalizer) = fields.get(&**name)
            {
                *text = normalizer(text).into();
            }
        }
    }
}

/// Removes the white space outside of strings.
fn compact_json(text: &str) -> String {
    let (mut is_in_string, mut is_escaped) = (false, false);
    let is_kept = |letter: &char| {
        is_in_string ^= *letter == '"' && !is_escaped;
        is_escaped = *letter == '\\' && !is_escaped;
        is_in_string || !letter.is_ascii_whitespace()
    };
    text.chars().filter(is_kept).collect()
}
