//! Turns the update that takes a row out of a filter into a delete. If it were only dropped, a copy of the table would
//! keep the row's last version forever.

use std::sync::Arc;

use towpath_connect::data::logical;
use towpath_connect::{ConnectorError, Decimal, Map, Result, SchemaRef, Struct, Type, Value};

use super::edit;
use crate::context::Context;
use crate::expression::Expression;
use crate::path::{Input, Side};

/// Returns the delete event for a change event that `keep` has rejected, if it needs one.
pub(super) fn as_delete(keep: &Expression, input: Input<'_>, context: &Context<'_>) -> Result<Option<Value>> {
    let field = |name| {
        input
            .side(Side::Value)
            .child(name, context)
            .ok()
            .map(|stored| stored.value)
    };
    let (Some("u"), Some(after)) = (field("op").and_then(Value::as_str), field("after")) else {
        return Ok(None);
    };
    let before = field("before").filter(|before| !before.is_null());

    let event = |operation: &str, before: Value, after: Value| {
        let mut event = input.value.clone();
        for (name, value) in [("op", operation.into()), ("before", before), ("after", after)] {
            edit::set(&mut event, &[name.into()], None, Some(value));
        }
        event
    };
    let keeps = |value: &Value| keep.test(Input { value, ..input }, context).ok();

    // Ask whether the filter would reject each version as an insert, because it may reject updates as such.
    let is_rejected = |row: &Value| keeps(&event("c", Value::Null, row.clone())) == Some(false);
    if !is_rejected(after) || before.is_some_and(is_rejected) {
        return Ok(None);
    }

    let before = before.cloned().or_else(|| key_only(after, input, context));
    let has_row = before.is_some();
    let delete = event("d", before.unwrap_or_default(), Value::Null);
    match keeps(&delete) {
        Some(true) if has_row => Ok(Some(delete)),
        Some(true) => Err(ConnectorError::data(
            "`keep.if` has rejected an update, which must delete the row, but the record's key does not have the row's \
             key columns; put `Compute` before the transforms that change the key, or set `filtered.updates=drop`",
        )),
        _ => Ok(None),
    }
}

/// Builds the row of a delete event as PostgreSQL's source does. Its other columns were filtered out, and must not leak.
fn key_only(row: &Value, input: Input<'_>, context: &Context<'_>) -> Option<Value> {
    let is_key = |name: &str| input.side(Side::Key).child(name, context).is_ok();
    match row {
        Value::Struct(row) if row.schema().fields().iter().any(|field| is_key(&field.name)) => {
            let values = row.schema().fields().iter().zip(row.values());
            let values = values.map(|(field, value)| {
                if is_key(&field.name) {
                    value.clone()
                } else {
                    filler(Some(&field.schema))
                }
            });
            Struct::of(Arc::clone(row.schema()), values.collect())
                .ok()
                .map(Value::Struct)
        }
        Value::Map(row) if row.iter().any(|(name, _)| name.as_str().is_some_and(is_key)) => {
            let kept = |name: &Value, value: &Value| {
                if name.as_str().is_some_and(is_key) {
                    value.clone()
                } else {
                    Value::Null
                }
            };
            Some(Value::Map(Map::of_distinct(
                row.iter()
                    .map(|(name, value)| (name.clone(), kept(name, value)))
                    .collect(),
            )))
        }
        _ => None,
    }
}

/// Returns what stands for an unknown value in `before`: null, or else the zero of the type.
pub(super) fn filler(schema: Option<&SchemaRef>) -> Value {
    let Some(schema) = schema.filter(|schema| !schema.is_optional()) else {
        return Value::Null;
    };
    match (schema.name(), schema.kind()) {
        (Some(logical::DECIMAL), _) => Value::Decimal(Decimal::new(
            0,
            logical::decimal_scale(schema).unwrap_or_default(),
        )),
        (Some(logical::DATE | logical::TIME | logical::TIMESTAMP), _) => Value::Instant(0),
        (Some("io.debezium.time.ZonedTimestamp" | "io.debezium.time.IsoTimestamp"), _) => {
            "1970-01-01T00:00:00Z".into()
        }
        (Some("io.debezium.time.ZonedTime" | "io.debezium.time.IsoTime"), _) => "00:00:00Z".into(),
        (Some("io.debezium.time.IsoDate"), _) => "1970-01-01Z".into(),
        (_, Type::Int8) => Value::Int8(0),
        (_, Type::Int16) => Value::Int16(0),
        (_, Type::Int32) => Value::Int32(0),
        (_, Type::Int64) => Value::Int64(0),
        (_, Type::Float32) => Value::Float32(0.0),
        (_, Type::Float64) => Value::Float64(0.0),
        (_, Type::Boolean) => Value::Boolean(false),
        (_, Type::String) => "".into(),
        (_, Type::Bytes) => Value::Bytes(vec![0].into()),
        (_, Type::Array) => Value::Array(Vec::new()),
        (_, Type::Map) => Value::Map(Map::new()),
        (_, Type::Struct) => {
            let values = schema.fields().iter().map(|field| filler(Some(&field.schema)));
            Struct::of(Arc::clone(schema), values.collect()).map_or(Value::Null, Value::Struct)
        }
    }
}
