//! The form of the connector's own state in an offset.

use towpath_connect::{ConnectorError, OffsetMap, OffsetValue, Result};

/// Parses a text field. Returns `None` if the offset lacks it.
pub(crate) fn parse<T>(
    offset: &OffsetMap,
    key: &str,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Result<Option<T>> {
    let parsed = match offset.get(key) {
        None => return Ok(None),
        Some(OffsetValue::String(text)) => parse(text),
        Some(_) => None,
    };
    let invalid = || {
        ConnectorError::config(format!(
            "`{key}` in the offset is invalid; remove it with `kcctl patch offsets`"
        ))
    };
    parsed.map(Some).ok_or_else(invalid)
}
