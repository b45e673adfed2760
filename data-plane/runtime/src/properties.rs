//! Parses Java properties files, the usual format of worker and connector configurations.

pub use towpath_connect::properties::{PropertiesError, decode, parse, parse_bytes};
