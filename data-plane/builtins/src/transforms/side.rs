//! Selects the key or the value of a record for a transform to operate on.

use towpath_connect::{ConnectRecord, ConnectorError, Map, Result, SchemaRef, Struct, Value};

/// Whether a transform operates on the record's key or its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as the variants of the Java classes")]
pub enum Side {
    Key,
    Value,
}

impl Side {
    /// Moves the key or value out of the record, leaving null until `put` is called.
    pub(super) fn take(self, record: &mut ConnectRecord) -> (Option<SchemaRef>, Value) {
        match self {
            Self::Key => (record.key_schema.take(), std::mem::take(&mut record.key)),
            Self::Value => (record.value_schema.take(), std::mem::take(&mut record.value)),
        }
    }

    pub(super) fn put(self, record: &mut ConnectRecord, schema: Option<SchemaRef>, value: Value) {
        match self {
            Self::Key => {
                record.key_schema = schema;
                record.key = value;
            }
            Self::Value => {
                record.value_schema = schema;
                record.value = value;
            }
        }
    }

    pub(super) fn is_null(self, record: &ConnectRecord) -> bool {
        match self {
            Self::Key => record.key.is_null(),
            Self::Value => record.value.is_null(),
        }
    }
}

/// Returns the value as a map, which a schemaless value must be.
pub(super) fn require_map(value: Value, purpose: &str) -> Result<Map> {
    match value {
        Value::Map(map) => Ok(map),
        other => Err(ConnectorError::data(format!(
            "Only Map objects supported in absence of schema for [{purpose}], found: {}",
            other.java_class()
        ))),
    }
}

/// Returns the value as a struct, which a value with a schema must be.
pub(super) fn require_struct(value: Value, purpose: &str) -> Result<Struct> {
    match value {
        Value::Struct(value) => Ok(value),
        other => Err(ConnectorError::data(format!(
            "Only Struct objects supported for [{purpose}], found: {}",
            other.java_class()
        ))),
    }
}

/// Returns a schemaless map's key as a field name. The key must be a string.
pub(super) fn require_name<'k>(key: &'k Value, purpose: &str) -> Result<&'k str> {
    key.as_str().ok_or_else(|| {
        ConnectorError::data(format!(
            "Only Map objects with String keys supported in absence of schema for [{purpose}], found: {}",
            key.java_class()
        ))
    })
}
