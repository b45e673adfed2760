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
    /// The schema and the contents of this side of the record.
    pub fn get(self, record: &ConnectRecord) -> (Option<&SchemaRef>, &Value) {
        match self {
            Self::Key => (record.key_schema.as_ref(), &record.key),
            Self::Value => (record.value_schema.as_ref(), &record.value),
        }
    }

    /// Like [`Side::get`], but returns mutable references.
    pub fn get_mut(self, record: &mut ConnectRecord) -> (&mut Option<SchemaRef>, &mut Value) {
        match self {
            Self::Key => (&mut record.key_schema, &mut record.key),
            Self::Value => (&mut record.value_schema, &mut record.value),
        }
    }

    /// Moves the key or value out of the record, leaving null until `put` is called.
    #[inline(always)]
    pub(super) fn take(self, record: &mut ConnectRecord) -> (Option<SchemaRef>, Value) {
        let (schema, value) = self.get_mut(record);
        (schema.take(), std::mem::take(value))
    }

    #[inline(always)]
    pub(super) fn put(self, record: &mut ConnectRecord, schema: Option<SchemaRef>, value: Value) {
        let side = self.get_mut(record);
        *side.0 = schema;
        *side.1 = value;
    }

    /// Sets this side of the record to a struct of `values`, with `schema` as its schema.
    #[inline(always)]
    pub(super) fn put_struct(
        self,
        record: &mut ConnectRecord,
        schema: &SchemaRef,
        values: Vec<Value>,
    ) -> Result<()> {
        let side = self.get_mut(record);
        *side.1 = Value::Struct(Struct::of(SchemaRef::clone(schema), values)?);
        *side.0 = Some(SchemaRef::clone(schema));
        Ok(())
    }

    pub(super) fn is_null(self, record: &ConnectRecord) -> bool {
        self.get(record).1.is_null()
    }
}

/// Returns a schemaless value as a map. Fails for any other type.
pub(super) fn require_map(value: Value, purpose: &str) -> Result<Map> {
    match value {
        Value::Map(map) => Ok(map),
        other => Err(not_a_map(&other, purpose)),
    }
}

pub(super) fn not_a_map(value: &Value, purpose: &str) -> ConnectorError {
    ConnectorError::data(format!(
        "Only Map objects supported in absence of schema for [{purpose}], found: {}",
        value.java_class()
    ))
}

/// Returns a value that has a schema as a struct.
///
/// # Errors
/// [`not_a_struct`] for any other value.
#[inline]
pub fn require_struct(value: Value, purpose: &str) -> Result<Struct> {
    match value {
        Value::Struct(value) => Ok(value),
        other => Err(not_a_struct(&other, purpose)),
    }
}

/// Returns Kafka Connect's `Data` error for a value that is not a struct although the transform requires one.
#[cold]
pub fn not_a_struct(value: &Value, purpose: &str) -> ConnectorError {
    ConnectorError::data(format!(
        "Only Struct objects supported for [{purpose}], found: {}",
        value.java_class()
    ))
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
