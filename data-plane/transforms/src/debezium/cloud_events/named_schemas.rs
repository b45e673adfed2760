//! Caches the named struct schemas that are derived from other schemas. One converter serves every table of a connector,
//! so this cache is much larger than a transform's.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_connect::{Field, Result, SchemaBuilder, SchemaRef};

/// The number of derived schemas at which the cache is cleared. It equals the default size of JsonConverter's cache.
pub(super) const MAX_SCHEMAS: usize = 1000;

#[derive(Debug, Default)]
pub(super) struct NamedSchemas {
    /// The derived schemas, by the address of the input schema. The entry keeps that schema alive, so the address is
    /// not reused.
    by_input: HashMap<usize, (SchemaRef, HashMap<String, SchemaRef>)>,
    count: usize,
}

impl NamedSchemas {
    /// Returns the schema that `derive` makes for this input and name.
    pub(super) fn get(
        &mut self,
        input: &SchemaRef,
        name: &str,
        derive: impl FnOnce() -> Result<SchemaRef>,
    ) -> Result<SchemaRef> {
        let address = Arc::as_ptr(input).addr();
        if let Some(known) = self.by_input.get(&address).and_then(|(_, named)| named.get(name)) {
            return Ok(Arc::clone(known));
        }
        let derived = derive()?;
        if self.count >= MAX_SCHEMAS {
            *self = Self::default();
        }
        self.count += 1;
        let entry = self.by_input.entry(address);
        let (_, named) = entry.or_insert_with(|| (Arc::clone(input), HashMap::new()));
        named.insert(name.to_owned(), Arc::clone(&derived));
        Ok(derived)
    }
}

/// Builds a required struct schema with this name and these fields.
pub(super) fn struct_of<'a>(name: &str, fields: impl IntoIterator<Item = &'a Field>) -> Result<SchemaRef> {
    let mut builder = SchemaBuilder::new_struct().name(name);
    for field in fields {
        builder = builder.field(Arc::clone(&field.name), Arc::clone(&field.schema));
    }
    builder.build()
}
