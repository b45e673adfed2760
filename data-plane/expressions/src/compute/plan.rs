//! Derives the output's schemas from the input's schemas and the configuration. It never sees a value.

use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use towpath_builtins::transforms::SchemaCache;
use towpath_connect::data::logical;
use towpath_connect::{
    ConnectRecord, ConnectorError, Result, Schema, SchemaBuilder, SchemaRef, Struct, Type, Value,
};

use super::assignment::Assignment;
use super::edit::{self, is_container};
use super::target::Target;
use crate::expression::{Copied, Metadata};
use crate::path::{Input, Side, schema_at};

/// Stand in the caches for a missing schema, and for a key that is missing along with its schema.
static NO_SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| marker("no schema"));
static NO_KEY: LazyLock<SchemaRef> = LazyLock::new(|| marker("no key"));
static TIMESTAMP: LazyLock<SchemaRef> = LazyLock::new(|| {
    logical::timestamp()
        .optional()
        .build()
        .expect("it has no default")
});

/// The plans for one value schema, by key schema. Equal value schemas share them. A std mutex: never contended.
type ByKey = Arc<Mutex<SchemaCache<Arc<Plan>>>>;

#[derive(Debug, Default)]
pub(super) struct Plans(SchemaCache<ByKey>);

#[derive(Debug)]
pub(super) struct Plan {
    /// One for each assignment.
    pub(super) slots: Vec<Slot>,
    /// The schemas of the key and the value after all assignments.
    assigned: Schemas,
    /// For each removal, the schema of its side afterwards.
    pub(super) after_removals: Vec<Option<SchemaRef>>,
}

/// The type of an assignment's target.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) schema: Option<SchemaRef>,
    /// Whether the record has no schema there, so that `schema` only converts the result.
    pub(super) is_schemaless: bool,
    /// Whether the expression is a path whose stored value fits as it is.
    pub(super) is_copy: bool,
}

/// The schemas of the key and the value, by [`Side`].
type Schemas = [Option<SchemaRef>; 2];

impl Plans {
    pub(super) fn get(
        &mut self,
        record: &ConnectRecord,
        assignments: &[Arc<Assignment>],
        removals: &[Target],
    ) -> Result<Arc<Plan>> {
        let is_keyless = edit::starts_key(Side::Key, Input::new(record, None).side(Side::Key));
        let key = record
            .key_schema
            .as_ref()
            .unwrap_or(if is_keyless { &NO_KEY } else { &NO_SCHEMA });
        let value = record.value_schema.as_ref().unwrap_or(&NO_SCHEMA);

        let by_key = self.0.get_or_make(value, |_| Ok(ByKey::default()))?;
        let mut by_key = by_key.lock().unwrap_or_else(PoisonError::into_inner);
        by_key
            .get_or_make(key, |_| Plan::new(record, assignments, removals).map(Arc::new))
            .cloned()
    }
}

impl Slot {
    pub(super) fn is_optional(&self) -> bool {
        self.schema.as_ref().is_none_or(|schema| schema.is_optional())
    }

    /// A struct carries its schema, which can differ from the target's in whether it is optional.
    pub(super) fn copy(&self, stored: &Value) -> Result<Value> {
        match (stored, &self.schema) {
            (Value::Struct(stored), Some(schema)) if !Schema::same(stored.schema(), schema) => {
                Struct::of(Arc::clone(schema), stored.values().to_vec()).map(Value::Struct)
            }
            _ => Ok(stored.clone()),
        }
    }
}

impl Plan {
    fn new(record: &ConnectRecord, assignments: &[Arc<Assignment>], removals: &[Target]) -> Result<Self> {
        let input = [record.key_schema.clone(), record.value_schema.clone()];
        let mut schemas = [
            starting_key_schema(record, assignments)?,
            record.value_schema.clone(),
        ];

        let mut slots: Vec<Slot> = Vec::new();
        for assignment in assignments {
            let mut slot = slot(assignment, &input, &schemas)?;
            let is_twin = |other: &Arc<Assignment>| {
                assignment.is_mirror && other.expression.key == assignment.expression.key
            };
            if let Some(twin) = assignments
                .iter()
                .position(is_twin)
                .and_then(|index| slots.get(index))
            {
                slot.is_copy &= slot.schema == twin.schema;
                slot.schema.clone_from(&twin.schema);
            }

            if let (Target::Field(side, names), Some(field), false) =
                (&assignment.target, &slot.schema, slot.is_schemaless)
            {
                let whole = &mut schemas[*side as usize];
                *whole = Some(replaced(whole.as_ref().unwrap_or(field), names, Some(field))?);
            }
            slots.push(slot);
        }

        let assigned = schemas.clone();
        let mut after_removals = Vec::new();
        for target in removals {
            after_removals.push(match target {
                Target::Field(side, names) if let Some(whole) = &mut schemas[*side as usize] => {
                    *whole = replaced(whole, names, None)?;
                    Some(Arc::clone(whole))
                }
                _ => None,
            });
        }
        Ok(Self {
            slots,
            assigned,
            after_removals,
        })
    }

    pub(super) fn schema(&self, side: Side) -> Option<&SchemaRef> {
        self.assigned[side as usize].as_ref()
    }
}

fn marker(name: &str) -> SchemaRef {
    SchemaBuilder::new_struct()
        .name(name)
        .build()
        .expect("an empty struct is valid")
}

/// Returns the key's schema before the assignments. A new key has one unless it is made from a schemaless value, so a
/// tombstone gets the same key as its row.
fn starting_key_schema(record: &ConnectRecord, assignments: &[Arc<Assignment>]) -> Result<Option<SchemaRef>> {
    let of_key = assignments.iter().filter(|one| one.target.is_in_key());
    let Some(first) = of_key.clone().next() else {
        return Ok(record.key_schema.clone());
    };

    let is_schemaless = record.value_schema.is_none()
        && of_key
            .clone()
            .any(|one| one.expression.reads.has_side(Side::Value));
    Ok(match &record.key_schema {
        Some(schema) if is_container(schema) || first.target.is_whole() => Some(Arc::clone(schema)),
        None if !record.key.is_null() => None,
        _ if is_schemaless => None,
        _ if first.target.is_whole() => Some(Schema::optional(Type::String)),
        _ => Some(SchemaBuilder::new_struct().build()?),
    })
}

fn slot(assignment: &Assignment, input: &Schemas, output: &Schemas) -> Result<Slot> {
    let fixed = |schema| Slot {
        schema: Some(schema),
        is_schemaless: false,
        is_copy: false,
    };
    let (existing, parent, is_schemaless) = match &assignment.target {
        Target::Topic => return Ok(fixed(Schema::required(Type::String))),
        Target::Partition => return Ok(fixed(Schema::optional(Type::Int32))),
        Target::Timestamp => return Ok(fixed(Arc::clone(&TIMESTAMP))),
        Target::Header(_) => (None, None, input[Side::Value as usize].is_none()),
        Target::Field(side, names) => {
            let whole = output[*side as usize].as_ref();
            let parent = whole
                .zip(names.split_last())
                .and_then(|(whole, (_, parents))| schema_at(whole, parents));
            let existing = whole.and_then(|whole| schema_at(whole, names));
            (existing, parent, whole.is_none())
        }
    };

    let copied = match assignment.expression.copied() {
        Some(Copied::Path(path)) => {
            let whole = path.side().and_then(|side| input[side as usize].as_ref());
            whole.and_then(|whole| schema_at(whole, &path.names)).cloned()
        }
        Some(Copied::Metadata(metadata)) => metadata_schema(metadata),
        None => None,
    };
    if is_schemaless {
        let reads_schemaless = |side: Side| input[side as usize].is_none();
        let path = assignment.expression.copied();
        return Ok(Slot {
            schema: assignment.declared.clone(),
            is_schemaless,
            is_copy: assignment.declared.is_none()
                && matches!(path, Some(Copied::Path(path)) if path.side().is_some_and(reads_schemaless)),
        });
    }

    // All entries of a map have one schema.
    if let Some(entries) = existing.filter(|_| parent.is_some_and(|parent| parent.kind() == Type::Map)) {
        return Ok(fixed(Arc::clone(entries)));
    }
    Ok(match (&assignment.declared, copied, existing) {
        (Some(declared), ..) => fixed(Arc::clone(declared)),
        (None, Some(copied), _) => {
            let is_optional = if assignment.target.is_whole() {
                copied.is_optional()
            } else {
                existing.is_none_or(|own| own.is_optional())
            };
            Slot {
                is_copy: true,
                ..fixed(with_optional(&copied, is_optional)?)
            }
        }
        // A hash is no UUID, JSON or enum label, and is longer than many columns.
        (None, None, Some(existing))
            if assignment.expression.reads.has_hmac && existing.kind() == Type::String =>
        {
            fixed(with_optional(
                &Schema::required(Type::String),
                existing.is_optional(),
            )?)
        }
        (None, None, Some(existing)) => fixed(Arc::clone(existing)),
        (None, None, None) => fixed(Schema::optional(Type::String)),
    })
}

/// The schemas of headers are not copied, because converters infer them from the values.
fn metadata_schema(metadata: Metadata) -> Option<SchemaRef> {
    Some(match metadata {
        Metadata::Topic => Schema::optional(Type::String),
        Metadata::Partition => Schema::optional(Type::Int32),
        Metadata::Offset => Schema::optional(Type::Int64),
        Metadata::Timestamp => Arc::clone(&TIMESTAMP),
        Metadata::Headers => return None,
    })
}

fn with_optional(schema: &SchemaRef, is_optional: bool) -> Result<SchemaRef> {
    if schema.is_optional() == is_optional {
        return Ok(Arc::clone(schema));
    }
    SchemaBuilder::like(schema).with_optional(is_optional).build()
}

/// Returns `schema` with another field at the end of the path, or without that field. A path that leaves the structs
/// changes nothing.
fn replaced(schema: &SchemaRef, names: &[Arc<str>], new: Option<&SchemaRef>) -> Result<SchemaRef> {
    let Some((name, rest)) = names.split_first() else {
        return Ok(Arc::clone(new.unwrap_or(schema)));
    };
    if let Some(entries) = schema
        .value_schema()
        .filter(|_| schema.kind() == Type::Map && !rest.is_empty())
        && !Schema::same(&replaced(entries, rest, new)?, entries)
    {
        return Err(ConnectorError::data(format!(
            "the fields of the entry `{name}` cannot be changed, because all entries of a map have one schema; assign or \
             remove the whole entry"
        )));
    }

    let old = schema.field(name).map(|field| &field.schema);
    let child = match old {
        _ if rest.is_empty() => new.cloned(),
        Some(old) => Some(replaced(old, rest, new)?),
        None => None,
    };
    if schema.kind() != Type::Struct || Schema::same_option(old, child.as_ref()) {
        return Ok(Arc::clone(schema));
    }

    let mut builder =
        SchemaBuilder::copy_basics(schema, SchemaBuilder::new_struct()).with_optional(schema.is_optional());
    let fields = schema.fields().iter().map(|field| {
        (
            &field.name,
            if field.name == *name {
                child.as_ref()
            } else {
                Some(&field.schema)
            },
        )
    });
    for (name, field) in fields.chain(old.is_none().then_some((name, child.as_ref()))) {
        if let Some(field) = field {
            builder = builder.field(Arc::clone(name), Arc::clone(field));
        }
    }
    builder.build()
}
