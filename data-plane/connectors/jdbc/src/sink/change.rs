//! What a record asks for: a row to write or to delete. Debezium's change events say so themselves; of other records the
//! value, or that there is none, tells.

use towpath_connect::{ConnectRecord, SchemaRef, Struct, Type, Value};

use super::cell::Cell;
use super::settings::Fields;

/// How the names of the schemas of change events end, and of no others.
const ENVELOPE: &str = ".Envelope";
/// What Debezium sends for a large value of PostgreSQL that an update has not changed.
const UNCHANGED: &str = "__debezium_unavailable_value";

/// What is to be done to the row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Write,
    Delete,
    /// All rows of the table.
    Truncate,
    /// A message that is about no row.
    Nothing,
}

/// What a record asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change<'r> {
    pub(crate) operation: Operation,
    /// After the change; of a deleted row, before it. `None` for a record without a value.
    pub(crate) row: Option<&'r Value>,
}

/// The schema of a row that is within a change event.
fn schema_in_event(schema: &SchemaRef) -> Option<&SchemaRef> {
    let is_event =
        schema.kind() == Type::Struct && schema.name().is_some_and(|name| name.ends_with(ENVELOPE));
    let row = schema.field("after").filter(|_| is_event)?;
    schema.field("op").map(|_| &row.schema)
}

/// The schema of the row, if `schema` is that of a change event which is to be applied to its table. An event is written as an
/// ordinary record if `fields.whitelist` selects fields of the envelope, such as `op`, and not of the row.
pub(crate) fn row_to_unwrap<'s>(schema: &'s SchemaRef, fields: &Fields) -> Option<&'s SchemaRef> {
    let row = schema_in_event(schema).filter(|_| fields.unwraps_events)?;
    let has_all = |schema: &SchemaRef| fields.wanted.iter().all(|name| schema.field(name).is_some());
    (has_all(row) || !has_all(schema)).then_some(row)
}

/// What the record asks for. `is_event`: its schema is that of a change event.
pub(crate) fn of_record(record: &ConnectRecord, is_event: bool) -> Change<'_> {
    let event = record.value.as_struct().filter(|_| is_event);
    match (event, &record.value) {
        (Some(event), _) => of_event(event),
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

/// Unlike other change events, a truncation has no key.
pub(crate) fn is_truncation(record: &ConnectRecord) -> bool {
    record.key.is_null()
        && record.value_schema.as_ref().and_then(schema_in_event).is_some()
        && of_record(record, true).operation == Operation::Truncate
}

pub(crate) fn is_unchanged(cell: &Cell) -> bool {
    match cell {
        Cell::Text(text) => text == UNCHANGED,
        Cell::Bytes(bytes) => bytes == UNCHANGED,
        Cell::Array(cells) => matches!(&cells[..], [only] if is_unchanged(only)),
        _ => false,
    }
}

fn of_event(event: &Struct) -> Change<'_> {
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
