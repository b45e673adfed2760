//! Applies `keep.if`. For change events, it keeps a copy of the table equal to the rows that match:
//!
//! - An update that takes a row out of the filter becomes a delete. Otherwise the copy would keep its last version.
//! - A delete passes a condition that is only about the new row.

use std::sync::Arc;

use towpath_connect::data::logical;
use towpath_connect::{ConnectorError, Decimal, Map, Result, SchemaRef, Struct, Type, Value};

use super::edit;
use crate::context::Context;
use crate::expression::Expression;
use crate::path::{Input, Side};

#[derive(Debug)]
pub(super) struct Filter {
    pub(super) condition: Expression,
    /// Whether the condition reads columns of `after`, and leaves deletes to this filter.
    passes_deletes: bool,
    deletes_updates: bool,
}

pub(super) enum Verdict {
    Keep,
    Drop,
    /// Keep the record with this value.
    Replace(Value),
}

/// A change event that the condition is asked about in several versions.
struct Event<'a> {
    filter: &'a Filter,
    input: Input<'a>,
    context: &'a Context<'a>,
}

impl Filter {
    pub(super) fn new(condition: Expression, may_delete_updates: bool) -> Self {
        let reads = &condition.reads;
        let reads_column = reads
            .paths
            .iter()
            .any(|path| path.includes_field("after") && path.names.len() > 1);
        Self {
            passes_deletes: reads_column && !reads.has_field("op") && !reads.has_field("before"),
            deletes_updates: may_delete_updates && reads.has_field("after"),
            condition,
        }
    }

    #[inline]
    pub(super) fn decide(&self, input: Input<'_>, context: &Context<'_>) -> Result<Verdict> {
        let event = Event {
            filter: self,
            input,
            context,
        };
        let is = |operation| input.field("op", context).and_then(Value::as_str) == Some(operation);
        if self.passes_deletes && is("d") {
            return event.delete();
        }

        match self.condition.test(input, context)? {
            true => Ok(Verdict::Keep),
            false if self.deletes_updates && is("u") => event.rejected_update(),
            false => Ok(Verdict::Drop),
        }
    }
}

impl Event<'_> {
    fn row(&self, name: &str) -> Option<&Value> {
        self.input.field(name, self.context).filter(|row| !row.is_null())
    }

    fn with(&self, operation: &str, before: Value, after: Value) -> Value {
        let mut event = self.input.value.clone();
        for (name, value) in [("op", operation.into()), ("before", before), ("after", after)] {
            edit::set(&mut event, &[name.into()], None, Some(value));
        }
        event
    }

    fn keeps(&self, value: &Value) -> Option<bool> {
        self.filter
            .condition
            .test(Input { value, ..self.input }, self.context)
            .ok()
    }

    /// Asks about the row as an insert, because the condition may reject updates as such.
    fn matches(&self, row: &Value) -> Option<bool> {
        self.keeps(&self.with("c", Value::Null, row.clone()))
    }

    /// A row that does not match may still be in the copy, because a source can fill `before` with zeros.
    fn delete(&self) -> Result<Verdict> {
        match self.row("before") {
            Some(before) if self.matches(before) != Some(true) => self.delete_by_key(before),
            _ => Ok(Verdict::Keep),
        }
    }

    fn rejected_update(&self) -> Result<Verdict> {
        let before = self.row("before");
        let is_rejected = |row: &&Value| self.matches(row) == Some(false);
        let Some(after) = self.row("after").filter(is_rejected) else {
            return Ok(Verdict::Drop);
        };
        if before.as_ref().is_some_and(is_rejected) {
            return Ok(Verdict::Drop);
        }

        let known = before
            .cloned()
            .or_else(|| key_only(after, self.input, self.context));
        let has_row = known.is_some();
        let delete = self.with("d", known.unwrap_or_default(), Value::Null);
        match self.filter.passes_deletes || self.keeps(&delete) == Some(true) {
            true if has_row => Ok(Verdict::Replace(delete)),
            true => self.without_key(),
            false => Ok(Verdict::Drop),
        }
    }

    fn delete_by_key(&self, row: &Value) -> Result<Verdict> {
        match key_only(row, self.input, self.context) {
            Some(row) => Ok(Verdict::Replace(self.with("d", row, Value::Null))),
            None => self.without_key(),
        }
    }

    /// A table without a key sends whole rows, so there the condition has already decided.
    fn without_key(&self) -> Result<Verdict> {
        if self.input.record.key.is_null() {
            return Ok(Verdict::Drop);
        }
        Err(ConnectorError::data(
            "`keep.if` must delete a row that no longer matches, but the record's key does not have the row's key \
             columns; put `Compute` before the transforms that change the key",
        ))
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
