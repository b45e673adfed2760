//! Changes fields of a record in place. Each struct on the path takes its schema from the plan.

use std::sync::Arc;

use towpath_connect::{ConnectRecord, ConnectorError, Map, Result, SchemaRef, Struct, Type, Value};

use crate::path::{Side, schema_at};
use crate::val::Stored;

pub(super) fn is_container(schema: &SchemaRef) -> bool {
    matches!(schema.kind(), Type::Struct | Type::Map)
}

/// Whether assigning a field creates the key, because records of this kind have none.
pub(super) fn starts_key(side: Side, whole: Stored<'_>) -> bool {
    side == Side::Key && whole.value.is_null() && !whole.schema.is_some_and(is_container)
}

fn parts(record: &mut ConnectRecord, side: Side) -> (&mut Value, &mut Option<SchemaRef>) {
    match side {
        Side::Key => (&mut record.key, &mut record.key_schema),
        Side::Value => (&mut record.value, &mut record.value_schema),
    }
}

/// Writes `new`, if any. `schema` is that of the whole side after all assignments.
pub(super) fn assign(
    record: &mut ConnectRecord,
    side: Side,
    names: &[Arc<str>],
    schema: Option<&SchemaRef>,
    new: Option<Value>,
) {
    let (whole, own_schema) = parts(record, side);
    if !names.is_empty()
        && starts_key(
            side,
            Stored {
                value: whole,
                schema: own_schema.as_ref(),
            },
        )
    {
        let fields = schema.and_then(|schema| Struct::new(Arc::clone(schema)).ok());
        *whole = fields.map_or_else(|| Value::Map(Map::new()), Value::Struct);
    }

    set(whole, names, schema, new);
    *own_schema = schema.filter(|_| !names.is_empty() || !whole.is_null()).cloned();
}

/// The new schema has the old fields in their places, and possibly more after them.
pub(super) fn set(value: &mut Value, names: &[Arc<str>], schema: Option<&SchemaRef>, new: Option<Value>) {
    let Some((name, rest)) = names.split_first() else {
        if let Some(new) = new {
            *value = new;
        }
        return;
    };
    let inner = schema.and_then(|schema| schema_at(schema, &names[..1]));

    *value = match std::mem::take(value) {
        Value::Struct(fields) => {
            let schema = Arc::clone(schema.unwrap_or(fields.schema()));
            let mut values = fields.into_values();
            values.resize(schema.fields().len(), Value::Null);
            if let Some(field) = schema.field(name) {
                set(&mut values[field.index], rest, Some(&field.schema), new);
            }
            Value::Struct(Struct::of(schema, values).expect("it was resized"))
        }
        Value::Map(mut map) if rest.is_empty() => {
            if let Some(new) = new {
                map.insert((**name).into(), new);
            }
            Value::Map(map)
        }
        Value::Map(map) => {
            let mut entries = Vec::from_iter(map);
            if let Some((_, child)) = entries.iter_mut().find(|(key, _)| key.as_str() == Some(name)) {
                set(child, rest, inner, new);
            }
            Value::Map(Map::of_distinct(entries))
        }
        other => other,
    };
}

/// `schema` is that of the whole side without the field.
pub(super) fn remove(
    record: &mut ConnectRecord,
    side: Side,
    names: &[Arc<str>],
    schema: Option<&SchemaRef>,
) -> Result<()> {
    let (whole, own_schema) = parts(record, side);
    // An assignment may have made a tombstone, which has no schema.
    *own_schema = own_schema.as_ref().and(schema).cloned();
    unset(whole, names, schema)
}

fn unset(value: &mut Value, names: &[Arc<str>], schema: Option<&SchemaRef>) -> Result<()> {
    let Some((name, rest)) = names.split_first() else {
        return Ok(());
    };
    let inner = schema.and_then(|schema| schema_at(schema, &names[..1]));

    *value = match std::mem::take(value) {
        Value::Struct(fields) => {
            let index = fields.schema().field(name).map(|field| field.index);
            let schema = Arc::clone(schema.unwrap_or(fields.schema()));
            let mut values = fields.into_values();
            match index {
                Some(index) if rest.is_empty() => drop(values.remove(index)),
                Some(index) => unset(&mut values[index], rest, inner)?,
                None => {}
            }
            Value::Struct(Struct::of(schema, values)?)
        }
        Value::Map(map) => {
            let mut entries = Vec::from_iter(map);
            match entries.iter().position(|(key, _)| key.as_str() == Some(name)) {
                Some(index) if rest.is_empty() => drop(entries.remove(index)),
                Some(index) => unset(&mut entries[index].1, rest, inner)?,
                None => {}
            }
            Value::Map(Map::of_distinct(entries))
        }
        Value::Null => Value::Null,
        // Fail, because a list or JSON text could contain the field.
        _ => {
            return Err(ConnectorError::data(format!(
                "`remove` cannot remove `{name}`, because its parent is no struct or map; remove the parent, or assign it"
            )));
        }
    };
    Ok(())
}
