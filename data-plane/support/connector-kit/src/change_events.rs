//! What sinks need to apply Debezium change events. An event states its operation explicitly; other records are writes,
//! or deletes if they are tombstones.

mod beginning;
mod gaps;
mod names;
mod placeholder;
mod sources;

use towpath_connect::{ConnectRecord, SchemaRef, Struct, Type, Value};

pub use beginning::{may_seek_beginning, seek_beginning};
pub use gaps::TopicGaps;
pub use names::{SOURCE_PLACEHOLDERS, SourceTable, uses_source};
pub use placeholder::{Placeholder, UNCHANGED, is_placeholder};
pub use sources::{MERGED_TABLE_FIELD, Routing, Sources};

/// The last part of a change event's schema name. By default, the Protobuf converter reads only this part.
const ENVELOPE: &str = "Envelope";

/// The operation to apply to the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Write,
    Delete,
    /// Delete all rows of the table.
    Truncate,
    /// The event does not affect any row.
    Nothing,
}

/// The operation and the row of one record.
#[derive(Clone, Copy, Debug)]
pub struct Change<'r> {
    pub operation: Operation,
    /// The row after the change, or before it for a delete. `None` for a tombstone.
    pub row: Option<&'r Value>,
}

/// Returns the row schema if `schema` is a change event envelope.
#[inline]
pub fn row_schema(schema: &SchemaRef) -> Option<&SchemaRef> {
    row_schema_by_fields(schema)
        .filter(|_| schema.name().and_then(|name| name.rsplit('.').next()) == Some(ENVELOPE))
}

/// Like [`row_schema`], but leaves it to the caller to check the schema's name.
#[inline]
pub fn row_schema_by_fields(schema: &SchemaRef) -> Option<&SchemaRef> {
    let row = schema.field("after").filter(|_| schema.kind() == Type::Struct)?;
    schema.field("op").map(|_| &row.schema)
}

/// Whether a value's schema name is that of Debezium's heartbeats, transaction records, schema changes or notifications.
#[inline]
pub fn is_bookkeeping(schema_name: &str) -> bool {
    const ENDS: [&str; 4] = [
        ".Heartbeat",
        ".TransactionMetadataValue",
        ".SchemaChangeValue",
        ".Notification",
    ];
    schema_name.starts_with("io.debezium.") && ENDS.iter().any(|end| schema_name.ends_with(end))
}

/// Whether `schema` is the envelope of a MySQL or MariaDB source.
pub fn is_from_mysql(schema: &SchemaRef) -> bool {
    let name = schema.field("source").and_then(|source| source.schema.name());
    matches!(
        name,
        Some("io.debezium.connector.mysql.Source" | "io.debezium.connector.mariadb.Source")
    )
}

/// Returns the record's change. `is_event` says whether the record has a change event schema.
#[inline]
pub fn from_record(record: &ConnectRecord, is_event: bool) -> Change<'_> {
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

/// Whether the record is a truncate event, regardless of its schema's name. Unlike other change events, these have no key.
#[inline]
pub fn is_truncation(record: &ConnectRecord) -> bool {
    record.key.is_null()
        && record
            .value_schema
            .as_ref()
            .and_then(row_schema_by_fields)
            .is_some()
        && from_record(record, true).operation == Operation::Truncate
}

/// Returns the `op` of a change event.
#[inline]
pub fn operation_code(record: &ConnectRecord) -> Option<&str> {
    record.value.as_struct()?.get("op").ok()?.as_str()
}

#[inline]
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
