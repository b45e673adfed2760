//! Decides which records are applied as change events. `towpath_connector_kit::change_events` reads the events.

use towpath_connect::{ConnectRecord, SchemaRef};
use towpath_connector_kit::change_events;

use super::settings::Fields;

/// The header that marks a create event as the result of a key update.
const OLD_KEY_HEADER: &str = "__debezium.oldkey";

/// Returns the row schema if `schema` is a change event. Debezium's class accepts any name that contains `Envelope`.
pub(crate) fn row_schema<'s>(schema: &'s SchemaRef, fields: &Fields) -> Option<&'s SchemaRef> {
    if fields.debezium.is_none() {
        return change_events::row_schema(schema);
    }
    change_events::row_schema_by_fields(schema)
        .filter(|_| schema.name().is_some_and(|name| name.contains("Envelope")))
}

/// Returns the `op` of a change event. A flattened record has none, but its headers still identify a changed key.
pub(crate) fn operation_code(record: &ConnectRecord, is_event: bool) -> Option<&str> {
    if is_event {
        change_events::operation_code(record)
    } else {
        record.headers.last_with_name(OLD_KEY_HEADER).map(|_| "c")
    }
}

/// Returns the row schema if `schema` is a change event that should be applied to its table. An event is written as an
/// ordinary record if `fields.whitelist` selects envelope fields, such as `op`, rather than row fields.
pub(crate) fn row_to_unwrap<'s>(schema: &'s SchemaRef, fields: &Fields) -> Option<&'s SchemaRef> {
    let row = row_schema(schema, fields).filter(|_| fields.unwraps_events)?;
    let has_all = |schema: &SchemaRef| fields.wanted.iter().all(|name| schema.field(name).is_some());
    (has_all(row) || !has_all(schema)).then_some(row)
}

/// Whether the record is a flattened change event, or a tombstone of a change event. Flattening keeps the name of the row's schema.
pub(crate) fn is_from_source_table(record: &ConnectRecord) -> bool {
    let (schema, name) = match &record.value_schema {
        Some(schema) => (Some(schema), "Value"),
        None => (record.key_schema.as_ref(), "Key"),
    };
    schema.and_then(|schema| schema.name()?.rsplit('.').next()) == Some(name)
}
