//! Determines the operation for a record. Debezium change events state it explicitly; other records are writes, or
//! deletes if they are tombstones.

use towpath_connect::{ConnectRecord, SchemaRef, Struct, Type, Value};

use super::cell::Cell;
use super::settings::Fields;

/// The schema name suffix that identifies a change event.
const ENVELOPE: &str = ".Envelope";
/// Debezium's placeholder for a large (TOAST) PostgreSQL value that an update did not change.
const UNCHANGED: &str = "__debezium_unavailable_value";
/// The placeholder in an array of UUIDs: the name-based UUID of [`UNCHANGED`].
const UNCHANGED_UUID: &str = "b68a35a7-17ad-35b3-af2a-ae46edb4545a";
/// The placeholder for an `hstore` that is represented as JSON.
const UNCHANGED_JSON: &str = r#"{"__debezium_unavailable_value":"__debezium_unavailable_value"}"#;

/// The operation to apply to the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Write,
    Delete,
    /// Delete all rows of the table.
    Truncate,
    /// The event does not affect any row.
    Nothing,
}

/// The operation and the row of one record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change<'r> {
    pub(crate) operation: Operation,
    /// The row after the change, or before it for a delete. `None` for a tombstone.
    pub(crate) row: Option<&'r Value>,
}

/// Returns the row schema if `schema` is a change event envelope.
fn schema_in_event(schema: &SchemaRef) -> Option<&SchemaRef> {
    let is_event =
        schema.kind() == Type::Struct && schema.name().is_some_and(|name| name.ends_with(ENVELOPE));
    let row = schema.field("after").filter(|_| is_event)?;
    schema.field("op").map(|_| &row.schema)
}

/// Returns the row schema if `schema` is a change event that should be applied to its table. An event is written as an
/// ordinary record if `fields.whitelist` selects envelope fields, such as `op`, rather than row fields.
pub(crate) fn row_to_unwrap<'s>(schema: &'s SchemaRef, fields: &Fields) -> Option<&'s SchemaRef> {
    let row = schema_in_event(schema).filter(|_| fields.unwraps_events)?;
    let has_all = |schema: &SchemaRef| fields.wanted.iter().all(|name| schema.field(name).is_some());
    (has_all(row) || !has_all(schema)).then_some(row)
}

/// Whether `schema` is the envelope of a MySQL or MariaDB source.
pub(crate) fn is_from_mysql(schema: &SchemaRef) -> bool {
    let name = schema.field("source").and_then(|source| source.schema.name());
    matches!(
        name,
        Some("io.debezium.connector.mysql.Source" | "io.debezium.connector.mariadb.Source")
    )
}

/// Returns the record's change. `is_event` says whether the record has a change event schema.
pub(crate) fn from_record(record: &ConnectRecord, is_event: bool) -> Change<'_> {
    let event = record.value.as_struct().filter(|_| is_event);
    match (event, &record.value) {
        (Some(event), _) => from_event(event),
        (None, Value::Null) => Change {
            operation: Operation::Delete,
            row: None,
        },
        (None, value) => Change {
            operation: Operation::Write,
            row: Some(value),
        },
    }
}

/// Whether the record is a truncate event. Unlike other change events, these have no key.
pub(crate) fn is_truncation(record: &ConnectRecord) -> bool {
    record.key.is_null()
        && record.value_schema.as_ref().and_then(schema_in_event).is_some()
        && from_record(record, true).operation == Operation::Truncate
}

/// Returns the `op` of a change event.
pub(crate) fn operation_code(record: &ConnectRecord) -> Option<&str> {
    record.value.as_struct()?.get("op").ok()?.as_str()
}

/// Returns the unqualified name of a change event's source table.
pub(crate) fn source_table(record: &ConnectRecord) -> Option<&str> {
    let source = record.value.as_struct()?.get("source").ok()?;
    source.as_struct()?.get("table").ok()?.as_str()
}

/// Whether a value of a change event is one of Debezium's placeholders for an unchanged large value.
pub(crate) fn is_placeholder(value: &Value) -> bool {
    match value {
        Value::String(text) => text == UNCHANGED || text == UNCHANGED_JSON,
        Value::Bytes(bytes) => bytes == UNCHANGED,
        Value::Map(map) => map.len() == 1 && map.get(UNCHANGED).is_some_and(is_placeholder),
        Value::Array(elements) => match &elements[..] {
            [only] => is_placeholder(only) || only.as_str() == Some(UNCHANGED_UUID),
            // An array of integers or dates has the placeholder's bytes.
            numbers => {
                let bytes = UNCHANGED.bytes().map(|byte| Some(i64::from(byte)));
                numbers.iter().map(Value::as_integer).eq(bytes)
            }
        },
        _ => false,
    }
}

/// Whether a cell of a record that was already unwrapped, as by `ExtractNewRecordState`, is the placeholder.
pub(crate) fn is_unchanged(cell: &Cell) -> bool {
    match cell {
        Cell::Text(text) => text == UNCHANGED,
        Cell::Bytes(bytes) => bytes == UNCHANGED,
        Cell::Array(cells) => matches!(&cells[..], [only] if is_unchanged(only)),
        _ => false,
    }
}

fn from_event(event: &Struct) -> Change<'_> {
    let field = |name| event.get(name).ok().filter(|value| !value.is_null());
    let operation = field("op").and_then(Value::as_str);
    let (operation, row) = match operation {
        Some("d") => (Operation::Delete, field("before")),
        Some("t") => (Operation::Truncate, None),
        _ => match field("after") {
            Some(row) => (Operation::Write, Some(row)),
            None => (Operation::Nothing, None),
        },
    };
    Change { operation, row }
}
