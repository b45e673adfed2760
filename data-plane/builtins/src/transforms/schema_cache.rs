//! Caches the result that a transform derives from each input schema, such as the output schema.

use std::sync::Arc;

use towpath_connect::{Result, SchemaRef};

/// The number of cached schemas, which is the same as in Kafka Connect's transforms.
const LIMIT: usize = 16;

/// A least-recently-used cache of results by schema. It is small enough for a linear scan.
#[derive(Debug)]
pub struct SchemaCache<T> {
    entries: Vec<(SchemaRef, T)>,
}

impl<T: Clone> SchemaCache<T> {
    /// An empty cache.
    pub fn new() -> Self {
        Self {
            entries: Vec::with_capacity(LIMIT),
        }
    }

    /// Returns the result for `schema`, calling `make` if it is not cached. Equal schemas at different addresses share
    /// one result, so later transforms and the converter also get one shared output schema.
    ///
    /// # Errors
    /// Any error from `make`.
    #[inline]
    pub fn get_or_make(
        &mut self,
        schema: &SchemaRef,
        make: impl FnOnce(&SchemaRef) -> Result<T>,
    ) -> Result<&T> {
        // Consecutive records almost always share a schema.
        if !self
            .entries
            .first()
            .is_some_and(|(key, _)| Arc::ptr_eq(key, schema))
        {
            self.move_to_front(schema, make)?;
        }
        Ok(&self.entries[0].1)
    }

    #[cold]
    fn move_to_front(
        &mut self,
        schema: &SchemaRef,
        make: impl FnOnce(&SchemaRef) -> Result<T>,
    ) -> Result<()> {
        if let Some(index) = self.entries.iter().position(|(key, _)| Arc::ptr_eq(key, schema)) {
            self.entries[..=index].rotate_right(1);
            return Ok(());
        }
        let result = match self.entries.iter().find(|(key, _)| key == schema) {
            Some((_, result)) => result.clone(),
            None => make(schema)?,
        };
        self.entries.truncate(LIMIT - 1);
        self.entries.insert(0, (Arc::clone(schema), result));
        Ok(())
    }
}

impl<T: Clone> Default for SchemaCache<T> {
    fn default() -> Self {
        Self::new()
    }
}
