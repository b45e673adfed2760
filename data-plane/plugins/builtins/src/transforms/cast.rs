//! Cast: converts the whole value, or some of its fields, to other primitive types.

mod convert;
mod spec;

use std::sync::Arc;

use towpath_connect::config_def::Validator;
use towpath_connect::data::validate;
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConnectRecord, ConnectorError, Field, NullDefaults, Result, Schema,
    SchemaBuilder, SchemaRef, Struct, Type, Value,
};

use self::convert::cast;
use self::spec::Spec;
use super::schema_cache::SchemaCache;
use super::side::{Side, require_map, require_struct};

const SPEC: &str = "spec";
const PURPOSE: &str = "cast types";

#[derive(Debug)]
pub(super) struct Cast {
    side: Side,
    spec: Spec,
    null_defaults: NullDefaults,
    plans: SchemaCache<Arc<Plan>>,
    /// A reusable buffer for formatting strings.
    text: String,
}

/// The casts for values of one schema.
#[derive(Debug)]
struct Plan {
    schema: SchemaRef,
    /// The index and target type of each field to cast.
    fields: Vec<(usize, Type)>,
}

pub(super) fn config_def() -> ConfigDef {
    ConfigDef::new()
        .define(
            ConfigKey::list(SPEC)
                .valid(Validator::Custom(spec::check))
                .high()
                .doc(
                    "The casts, each as `field:type`, or one type for the whole value. Types are int8, int16, int32, \
                     int64, float32, float64, boolean and string.",
                ),
        )
        .define(NullDefaults::replace_key())
}

impl Cast {
    pub(super) fn new(side: Side, config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        let spec = Spec::parse(SPEC, parsed.value(SPEC)).map_err(ConnectorError::config)?;
        Ok(Self {
            side,
            spec,
            null_defaults: NullDefaults::from_replace_key(&parsed),
            plans: SchemaCache::new(),
            text: String::new(),
        })
    }

    fn with_schema(&mut self, schema: SchemaRef, value: Value) -> Result<(Option<SchemaRef>, Value)> {
        let spec = &self.spec;
        let plan = self.plans.get_or_make(&schema, |schema| plan(schema, spec))?;
        let after = SchemaRef::clone(&plan.schema);
        if let Spec::Whole(target) = spec {
            return Ok((Some(after), cast(Some(&schema), value, *target, &mut self.text)?));
        }

        let mut values = require_struct(value, PURPOSE)?.into_values();
        self.null_defaults.replace(schema.fields(), &mut values);

        for &(index, target) in &plan.fields {
            let before = std::mem::take(&mut values[index]);
            let value = cast(
                Some(&schema.fields()[index].schema),
                before,
                target,
                &mut self.text,
            )?;
            check(&after.fields()[index], &value)?;
            values[index] = value;
        }

        super::check_required(after.fields(), &values)?;
        let value = Struct::of(SchemaRef::clone(&after), values)?;
        Ok((Some(after), Value::Struct(value)))
    }

    fn schemaless(&mut self, value: Value) -> Result<Value> {
        match &self.spec {
            Spec::Whole(target) => cast(None, value, *target, &mut self.text),
            Spec::Fields(fields) => {
                let mut map = require_map(value, PURPOSE)?;
                for (field, target) in fields {
                    let before = map.get(field).cloned().unwrap_or_default();
                    map.insert(
                        Value::from(field.as_str()),
                        cast(None, before, *target, &mut self.text)?,
                    );
                }
                Ok(Value::Map(map))
            }
        }
    }
}

impl Transform for Cast {
    fn apply(&mut self, mut record: ConnectRecord, origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        let is_kept = self.apply_in_place(&mut record, origin)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_in_place(&mut self, record: &mut ConnectRecord, _origin: RecordOrigin) -> Result<bool> {
        if self.side.is_null(record) {
            return Ok(true);
        }
        let (schema, value) = self.side.take(record);
        let (schema, value) = match schema {
            None => (None, self.schemaless(value)?),
            Some(schema) => self.with_schema(schema, value)?,
        };
        self.side.put(record, schema, value);
        Ok(true)
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

fn check(field: &Field, value: &Value) -> Result<()> {
    validate::named(&validate::Place::Field(&field.name), &field.schema, value)
}

/// Computes the output schema. Casting the whole value keeps all attributes of its schema, whereas casting a field
/// keeps only whether the field is optional. In both cases the default is cast too.
fn plan(schema: &SchemaRef, spec: &Spec) -> Result<Arc<Plan>> {
    let fields = match spec {
        Spec::Whole(target) => {
            let builder = SchemaBuilder::copy_basics(schema, SchemaBuilder::new(*target));
            let schema = cast_rest(schema, builder, *target)?;
            return Ok(Arc::new(Plan {
                schema,
                fields: Vec::new(),
            }));
        }
        Spec::Fields(fields) => fields,
    };
    if schema.kind() != Type::Struct {
        return Err(ConnectorError::data("Cannot list fields on non-struct type"));
    }

    let mut builder =
        SchemaBuilder::copy_basics(schema, SchemaBuilder::new_struct()).with_optional(schema.is_optional());
    let mut targets = Vec::new();
    for field in schema.fields() {
        let field_schema = match fields.get(field.name.as_ref()) {
            Some(&target) => {
                targets.push((field.index, target));
                cast_rest(&field.schema, SchemaBuilder::new(target), target)?
            }
            None => SchemaRef::clone(&field.schema),
        };
        builder = builder.field(Arc::clone(&field.name), field_schema);
    }

    Ok(Arc::new(Plan {
        schema: builder.build()?,
        fields: targets,
    }))
}

fn cast_rest(schema: &Schema, builder: SchemaBuilder, target: Type) -> Result<SchemaRef> {
    let builder = builder.with_optional(schema.is_optional());
    match schema.default_value() {
        Some(default) => builder
            .default_value(cast(Some(schema), default.clone(), target, &mut String::new())?)
            .build(),
        None => builder.build(),
    }
}

#[cfg(test)]
mod tests;
