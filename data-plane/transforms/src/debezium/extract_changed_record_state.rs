//! ExtractChangedRecordState: adds headers that list the columns that an update changed and did not change.

use std::sync::Arc;

use towpath_builtins::transforms::{SchemaCache, not_a_struct};
use towpath_connect::config_def::ConfigWarning;
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigDef, ConfigMap, ConnectRecord, Result, Schema, SchemaBuilder, SchemaRef, Struct, Type, Value,
};
use towpath_connector_kit::key::{DefineAll, optional};

use super::envelope::{self, AFTER, BEFORE};
use super::release;

const CHANGED: &str = "header.changed.name";
const UNCHANGED: &str = "header.unchanged.name";

#[derive(Debug)]
pub(super) struct ExtractChangedRecordState {
    /// The name and schema of two headers: the one that lists changed columns, then the one that lists unchanged
    /// columns.
    headers: [Option<(Arc<str>, SchemaRef)>; 2],
    /// Whether events that lack the `before` or `after` row get no headers, as before Debezium 3.1.
    needs_both_rows: bool,
    /// Whether a null equals its column's default, as before Debezium 3.0.8.
    replaces_nulls: bool,
    /// The column names as values, so that headers share their text.
    names: SchemaCache<Vec<Value>>,
}

pub(super) fn config_def() -> ConfigDef {
    let keys = [
        optional(CHANGED).low().doc(
            "The name of a header that lists the changed columns. The list is empty unless the event has both \
             `before` and `after`.",
        ),
        optional(UNCHANGED)
            .low()
            .doc("The name of a header that lists the unchanged columns."),
    ];
    ConfigDef::new().define_all(keys).warn_with(|config| {
        let is_unset = |key| config.get(key).is_none_or(|name| name.trim().is_empty());
        let message = format!("the transform has no effect; set this key or `{UNCHANGED}`");
        Vec::from_iter(
            (is_unset(CHANGED) && is_unset(UNCHANGED)).then(|| ConfigWarning::new(CHANGED, message)),
        )
    })
}

impl ExtractChangedRecordState {
    pub(super) fn new(config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        let header = |key| -> Result<Option<(Arc<str>, SchemaRef)>> {
            let name = parsed.string(key);
            if name.is_empty() {
                return Ok(None);
            }
            let schema = SchemaBuilder::array(Schema::optional(Type::String));
            Ok(Some((name.into(), schema.optional().name(name).build()?)))
        };
        Ok(Self {
            headers: [header(CHANGED)?, header(UNCHANGED)?],
            needs_both_rows: release::is_before(config, 3, 1) == Some(true),
            replaces_nulls: release::is_before_patch(config, (3, 0, 8)),
            names: SchemaCache::new(),
        })
    }

    /// Returns the names of the changed columns and of the unchanged columns. A list stays empty if its header is not
    /// configured.
    fn compare(&mut self, before: &Struct, after: &Struct) -> Result<[Vec<Value>; 2]> {
        let names = self.names.get_or_make(after.schema(), |schema| {
            Ok(schema
                .fields()
                .iter()
                .map(|field| Value::from(&*field.name))
                .collect())
        })?;

        let has_same_schema = Arc::ptr_eq(before.schema(), after.schema());
        let mut lists = [Vec::new(), Vec::new()];
        for (field, name) in after.schema().fields().iter().zip(names) {
            let old = if has_same_schema {
                Some(field)
            } else {
                before.schema().field(&field.name)
            };
            let is_unchanged = old.is_some_and(|old| {
                if self.replaces_nulls {
                    is_equal(before.get_at(old.index), after.get_at(field.index))
                } else {
                    is_equal(&before.values()[old.index], &after.values()[field.index])
                }
            });

            let list = usize::from(is_unchanged);
            if self.headers[list].is_some() {
                lists[list].push(name.clone());
            }
        }

        if !has_same_schema {
            let old = before.schema().fields().iter();
            let dropped = old.filter(|field| after.schema().field(&field.name).is_none());
            lists[0].extend(dropped.map(|field| Value::from(&*field.name)));
        }
        Ok(lists)
    }
}

/// Compares as Java does: NaN equals itself, and zero differs from negative zero.
fn is_equal(one: &Value, other: &Value) -> bool {
    let are_equal = |one: &[Value], other: &[Value]| {
        one.len() == other.len() && one.iter().zip(other).all(|(one, other)| is_equal(one, other))
    };
    match (one, other) {
        (Value::Float32(one), Value::Float32(other)) => {
            one.to_bits() == other.to_bits() || (one.is_nan() && other.is_nan())
        }
        (Value::Float64(one), Value::Float64(other)) => {
            one.to_bits() == other.to_bits() || (one.is_nan() && other.is_nan())
        }
        (Value::Array(one), Value::Array(other)) => are_equal(one, other),
        (Value::Struct(one), Value::Struct(other)) => {
            Schema::same(one.schema(), other.schema()) && are_equal(one.values(), other.values())
        }
        _ => one == other,
    }
}

fn as_struct(value: &Value) -> Result<&Struct> {
    value
        .as_struct()
        .ok_or_else(|| not_a_struct(value, "Finding the changed columns"))
}

impl Transform for ExtractChangedRecordState {
    fn apply(&mut self, mut record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        if record.value.is_null() || !envelope::is_change_event(&record) {
            return Ok(Some(record));
        }

        let event = as_struct(&record.value)?;
        let after = event.get(AFTER)?;
        let before = event.get(BEFORE)?;
        let lists = if !after.is_null() && !before.is_null() {
            self.compare(as_struct(before)?, as_struct(after)?)?
        } else if self.needs_both_rows {
            return Ok(Some(record));
        } else {
            [Vec::new(), Vec::new()]
        };

        for (header, list) in self.headers.iter().zip(lists) {
            if let Some((name, schema)) = header {
                record
                    .headers
                    .add(Arc::clone(name), Some(Arc::clone(schema)), Value::Array(list));
            }
        }
        Ok(Some(record))
    }
}
