//! Reads the text, properties and JSON files that users write.

pub mod json_comments;
pub mod properties;
pub mod text;
