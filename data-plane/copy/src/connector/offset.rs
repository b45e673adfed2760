//! The fields that the offsets of all ordered sources have.

use std::sync::Arc;

use serde_json::Value as Json;
use towpath_connect::{ConnectorError, OffsetMap, OffsetValue, Result};

pub const VERSION_KEY: &str = "towpath_ordered";
pub const VERSION: i64 = 1;

/// A request of `kcctl resync`, which the leader has added to the offset.
#[derive(Debug)]
pub struct Resync {
    pub id: u64,
    /// The tables to reload. Empty means all tables.
    pub tables: Vec<String>,
}

impl Resync {
    /// Parses the resync requests in the offset's field `key`, which holds a JSON array of signals.
    pub fn parse_all(offset: &OffsetMap, key: &str) -> Result<Vec<Self>> {
        let Some(json) = text(offset, key) else {
            return Ok(Vec::new());
        };
        let signals: Vec<Json> = serde_json::from_str(&json).map_err(|_| invalid(key))?;
        let parse = |signal: &Json| {
            Some(Self {
                id: signal["data"]["request"].as_u64()?,
                tables: serde_json::from_value(signal["data"]["tables"].clone()).ok()?,
            })
        };
        let requests = signals.iter().filter(|signal| signal["type"] == "resync");
        requests
            .map(|signal| parse(signal).ok_or_else(|| invalid(key)))
            .collect()
    }

    /// Returns the offset's newest resync request, if that request names tables.
    /// Fails for a topic-per-table offset without requests.
    pub fn with_tables(offset: &OffsetMap, key: &str) -> Result<Option<Self>> {
        let request = Self::parse_all(offset, key)?.pop();
        if request.is_none() && !is_readable(offset)? {
            return Err(invalid(VERSION_KEY));
        }
        Ok(request.filter(|request| !request.tables.is_empty()))
    }
}

/// Whether this is an ordered copy's offset, rather than a topic-per-table one. Fails if a later release wrote it.
pub fn is_readable(offset: &OffsetMap) -> Result<bool> {
    match offset.get(VERSION_KEY) {
        None => Ok(false),
        Some(OffsetValue::Long(VERSION)) => Ok(true),
        Some(_) => Err(ConnectorError::config(format!(
            "`{VERSION_KEY}` in the offset is not {VERSION}, so a later release wrote it; upgrade Towpath"
        ))),
    }
}

pub fn number(offset: &OffsetMap, key: &str) -> Result<u64> {
    offset
        .get_long(key)
        .map(i64::cast_unsigned)
        .ok_or_else(|| invalid(key))
}

pub fn not_copied(table: &str) -> ConnectorError {
    ConnectorError::config(format!(
        "table \"{table}\" is not copied; name it as `schema.table`, and check `table.include.list`"
    ))
}

pub fn text(offset: &OffsetMap, key: &str) -> Option<Arc<str>> {
    match offset.get(key)? {
        OffsetValue::String(text) => Some(Arc::clone(text)),
        _ => None,
    }
}

pub fn invalid(key: &str) -> ConnectorError {
    ConnectorError::config(format!(
        "`{key}` in the offset of this ordered copy is missing or malformed; stop the connector and reset its offsets, \
         which reloads all tables"
    ))
}
