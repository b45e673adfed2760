//! A parser for Java properties files, the format of existing worker configurations, connector configurations and
//! secrets files.

pub use towpath_config_files::properties::PropertiesError;
pub use towpath_config_files::text::decode;

use crate::config::ConfigMap;

/// Parses the contents of a properties file. Java assumes Latin-1, but most files today are UTF-8, so Latin-1 is used
/// only if [`decode`] fails.
///
/// # Errors
/// See [`parse`].
pub fn parse_bytes(bytes: &[u8]) -> Result<ConfigMap, PropertiesError> {
    match decode(bytes) {
        Some(text) => parse(&text),
        None => parse(&bytes.iter().map(|byte| char::from(*byte)).collect::<String>()),
    }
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
