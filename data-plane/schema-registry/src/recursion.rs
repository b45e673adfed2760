//! Recursive schemas. A Connect schema is a finite tree, so a type that contains itself is expanded a limited number of
//! times, and a placeholder stands where the expansion ends.

use towpath_connect::{Result, Schema, SchemaBuilder, SchemaRef, Type};

/// How often a type is expanded within itself, unless the schema would become too big.
pub const MAX_RECURSION: usize = 8;

/// The error for a value in the place of a [`placeholder`].
pub const TOO_DEEP: &str = "the value is nested deeper than its recursive schema can be expanded; \
    `org.apache.kafka.connect.converters.ByteArrayConverter` passes such messages on unchanged";

const MARKER: &str = "towpath.recursion.limit";

/// The schema where an expansion ends. It never has a value. It is a string because every sink has a type for that, which
/// is not true of a struct without fields.
///
/// # Errors
/// Those of [`SchemaBuilder::build`].
pub fn placeholder(is_optional: bool) -> Result<SchemaRef> {
    let builder = SchemaBuilder::new(Type::String).parameter(MARKER, "true");
    builder.with_optional(is_optional).build()
}

/// Whether a schema came from [`placeholder`].
pub fn is_placeholder(schema: &Schema) -> bool {
    schema.parameter(MARKER).is_some()
}
