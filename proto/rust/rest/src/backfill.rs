//! A backfill request, and the signal that carries it to a CDC connector in its offset.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use towpath_types::ConnectorConfig;

/// A key that only the native CDC connectors define.
pub const NATIVE_KEY: &str = "debezium.version";
/// The offset field with the signals that the task has yet to carry out, as the text of a JSON array.
pub const SIGNALS: &str = "towpath_signals";
/// The most bytes that a request may add to an offset, which is limited to 1 MiB and is attached to every record.
const MAX_REQUEST_BYTES: usize = 256 * 1024;

/// Why a connector cannot backfill. Each reason completes "connector NAME cannot backfill: ".
pub mod reasons {
    pub const NOT_NATIVE: &str = "it is not a native CDC connector; if it is Debezium running in Java, send it an `execute-snapshot` signal";
    pub const ORDERED: &str = "it belongs to an ordered copy; use `kcctl resync` instead";
    pub const DROPS_SLOT: &str = "stopping it drops its slot and loses changes, because `slot.drop.on.stop` is true; send it an `execute-snapshot` signal";
    pub const TOO_LARGE: &str = "the table names, with the condition for each, exceed 256 KiB; shorten the condition, or name fewer tables";
    pub const NO_OFFSET: &str = "it has no offset yet; let it run first";
    pub const INVALID_SIGNALS: &str =
        "`towpath_signals` in its offset is invalid; remove it with `kcctl patch offsets`";
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackfillRequest {
    /// Captured tables, each as `schema.table`, or as `database.table` for MySQL and MariaDB.
    #[serde(default)]
    pub tables: Vec<String>,
    /// An SQL condition that selects the rows of each table.
    pub condition: Option<String>,
    /// Cancel the unfinished backfills of the tables, or of all tables if none is named.
    #[serde(default)]
    pub cancel: bool,
}

impl BackfillRequest {
    /// Whether the request would not fit into an offset, in which the task repeats the condition for each table.
    pub fn is_too_large(&self) -> bool {
        let condition = json!(self.condition).to_string().len();
        let conditions = condition.saturating_mul(self.tables.len());
        json!(self.tables).to_string().len().saturating_add(conditions) > MAX_REQUEST_BYTES
    }

    /// Appends the request to the signals in `offset`.
    ///
    /// # Errors
    /// Returns one of the [`reasons`] if the stored signals are invalid.
    pub fn add_to(&self, offset: &mut Map<String, Value>) -> Result<(), &'static str> {
        let kind = if self.cancel {
            "cancel-backfill"
        } else {
            "backfill"
        };
        let data = json!({"tables": self.tables, "condition": self.condition});
        add_signal(offset, json!({"id": "backfill", "type": kind, "data": data}))
    }

    /// Like [`Self::add_to`], for the source of an ordered copy. `id` identifies the request.
    ///
    /// # Errors
    /// The same as [`Self::add_to`].
    pub fn add_as_resync_to(&self, offset: &mut Map<String, Value>, id: u64) -> Result<(), &'static str> {
        let data = json!({"tables": self.tables, "request": id});
        add_signal(offset, json!({"id": "resync", "type": "resync", "data": data}))
    }
}

fn add_signal(offset: &mut Map<String, Value>, signal: Value) -> Result<(), &'static str> {
    let stored = offset.get(SIGNALS).and_then(Value::as_str).unwrap_or("[]");
    let mut signals: Vec<Value> = serde_json::from_str(stored).map_err(|_| reasons::INVALID_SIGNALS)?;
    // Do not add the same signal twice. An interrupted request is repeated, and may already have stored its signal.
    if signals.last() != Some(&signal) {
        signals.push(signal);
    }
    offset.insert(SIGNALS.to_owned(), Value::from(signals).to_string().into());
    Ok(())
}

/// Whether stopping the connector drops its replication slot.
pub fn drops_slot_on_stop(config: &ConnectorConfig) -> bool {
    let value = config.get("slot.drop.on.stop");
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Removes the offsets that an earlier `topic.prefix` has left behind. `server` returns that field of an entry's
/// partition.
pub fn retain_current<T>(
    offsets: &mut Vec<T>,
    config: &ConnectorConfig,
    server: impl Fn(&T) -> Option<&str>,
) {
    let prefix = config.get("topic.prefix");
    // Keep a single offset if the prefix is a `${...}` reference, because only the worker can resolve it.
    if offsets.len() > 1 || prefix.is_some_and(|prefix| !prefix.contains("${")) {
        offsets.retain(|entry| server(entry) == prefix.map(str::trim));
    }
}
