//! Debezium's change event envelope, which holds the row before and after the change, the source metadata and the
//! operation.

use towpath_connect::{ConnectRecord, Result, Struct, Type, Value};
use towpath_connector_kit::change_events::row_schema;

pub(super) const BEFORE: &str = "before";
pub(super) const AFTER: &str = "after";
pub(super) const SOURCE: &str = "source";
pub(super) const TRANSACTION: &str = "transaction";
pub(super) const OPERATION: &str = "op";
pub(super) const TIMESTAMP: &str = "ts_ms";
/// The value of `op` for a row that was deleted.
pub(super) const DELETE: &str = "d";
/// The value of `op` for a row that was changed.
pub(super) const UPDATE: &str = "u";
/// The suffix that identifies the name of an envelope schema.
pub(super) const SUFFIX: &str = ".Envelope";

/// Whether the record's value is a change event. Heartbeats, schema change events and schemaless records are not.
pub(super) fn is_change_event(record: &ConnectRecord) -> bool {
    record.value_schema.as_ref().is_some_and(|schema| {
        schema.name().is_some_and(|name| name.ends_with(SUFFIX)) || row_schema(schema).is_some()
    })
}

/// Whether the value looks like a change event but has no schema, in which case it cannot be transformed.
pub(super) fn lacks_its_schema(record: &ConnectRecord) -> bool {
    let Some(value) = record.value.as_map().filter(|_| record.value_schema.is_none()) else {
        return false;
    };
    // With `schemas.enable=false`, a `schema`/`payload` message is read as a plain map, so look under `payload` too.
    let payload = value.get("payload").and_then(Value::as_map);
    let event = payload.unwrap_or(value);
    event.get(OPERATION).is_some() && (event.get(AFTER).is_some() || event.get(BEFORE).is_some())
}

/// Returns the stored value of a field that must be a STRING, or `None` if it is null.
pub(super) fn text<'v>(row: &'v Struct, field: &str) -> Result<Option<&'v str>> {
    row.get_of_type(field, Type::String)?;
    Ok(row.get_without_default(field)?.as_str())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::tests::Text;

    #[test]
    fn schemaless_change_events_are_detected() {
        let mut text = Text::new(Json::Null);
        let mut lacks = |value: Json| lacks_its_schema(&text.record(&json!({ "value": [null, value] })));
        let event = json!({ "before": { "id": 1 }, "after": null, "op": "d" });
        assert!(lacks(event.clone()));
        assert!(lacks(json!({ "schema": {}, "payload": event })));
        assert!(!lacks(json!({ "op": "d", "id": 1 })));
        assert!(!lacks(json!("d")));
    }
}
