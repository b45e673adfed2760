//! Read access to the key or the value of a record.

use towpath_builtins::transforms::Side;
use towpath_connect::{ConnectRecord, SchemaRef, Value};

/// Returns the schema and contents of the record's key or value.
pub(crate) fn get(record: &ConnectRecord, side: Side) -> (Option<&SchemaRef>, &Value) {
    match side {
        Side::Key => (record.key_schema.as_ref(), &record.key),
        Side::Value => (record.value_schema.as_ref(), &record.value),
    }
}
