//! Reads text and properties files that users write.

pub mod properties;
pub mod text;
