//! A cache of parsed schemas, keyed by their JSON text.

use std::collections::HashMap;

use towpath_connect::SchemaRef;

#[derive(Debug)]
pub(super) struct SchemaCache {
    limit: usize,
    /// The most recently used entry. Consecutive records almost always share a schema.
    last: Option<(Box<str>, SchemaRef)>,
    by_text: HashMap<Box<str>, SchemaRef>,
}

impl SchemaCache {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            last: None,
            by_text: HashMap::new(),
        }
    }

    /// If `rest` starts with the text of the previous record's schema, returns the length of that text and the schema.
    pub(super) fn last_in(&self, rest: &str) -> Option<(usize, SchemaRef)> {
        let (text, schema) = self.last.as_ref()?;
        rest.starts_with(text.as_ref())
            .then(|| (text.len(), SchemaRef::clone(schema)))
    }

    pub(super) fn get(&mut self, text: &str) -> Option<SchemaRef> {
        let schema = self.by_text.get(text)?;
        let schema = SchemaRef::clone(schema);
        self.last = Some((text.into(), SchemaRef::clone(&schema)));
        Some(schema)
    }

    /// Caches a schema. `text` must be a complete JSON object, so that it cannot be a prefix of a different schema's
    /// text.
    pub(super) fn put(&mut self, text: &str, schema: &SchemaRef) {
        if self.by_text.len() >= self.limit {
            self.by_text.clear();
        }
        self.by_text.insert(text.into(), SchemaRef::clone(schema));
        self.last = Some((text.into(), SchemaRef::clone(schema)));
    }
}
