//! Serializes and deserializes values as JSON according to their Connect schema.

mod choice;
pub(crate) mod indent;
pub(crate) mod read;
pub(crate) mod write;
