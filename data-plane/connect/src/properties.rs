//! A parser for Java properties files, the format of existing worker configurations, connector configurations and
//! secrets files.

pub use towpath_config_files::properties::PropertiesError;

use crate::config::ConfigMap;

/// Parses the contents of a properties file, in UTF-8, in UTF-16 with a byte order mark, or else in Latin-1.
///
/// # Errors
/// If the bytes are not text, or an escape sequence is malformed.
pub fn parse_bytes(bytes: &[u8]) -> Result<ConfigMap, PropertiesError> {
    parse(&towpath_config_files::properties::decode(bytes)?)
}

/// Parses properties text. If a key is repeated, the last value wins.
///
/// # Errors
/// If an escape sequence is malformed.
pub fn parse(text: &str) -> Result<ConfigMap, PropertiesError> {
    let mut config = ConfigMap::new();
    for (key, value) in towpath_config_files::properties::parse(text)? {
        config.insert(key, value);
    }
    Ok(config)
}
