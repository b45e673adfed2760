//! Flatten: moves the fields of nested structs or maps to the top level and names them after their paths.

use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConnectRecord, ConnectorError, Map, NullDefaults, Result, Schema,
    SchemaBuilder, SchemaRef, Struct, Type, Value,
};
use towpath_json::big_integer;

use super::schema_cache::SchemaCache;
use super::side::{Side, require_map, require_name, require_struct};

const DELIMITER: &str = "delimiter";
const PURPOSE: &str = "flattening";

#[derive(Debug)]
pub(super) struct Flatten {
    side: Side,
    names: Names,
    null_defaults: NullDefaults,
    schemas: SchemaCache<SchemaRef>,
}

#[derive(Debug)]
struct Names {
    delimiter: String,
}

pub(super) fn config_def() -> ConfigDef {
    ConfigDef::new()
        .define(
            ConfigKey::string(DELIMITER)
                .default(".")
                .doc("The separator between parent and child field names in a flattened name."),
        )
        // Kafka Connect's Flatten has no such key, so the REST API does not list it.
        .define(NullDefaults::replace_key().internal())
}

impl Flatten {
    pub(super) fn new(side: Side, config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        Ok(Self {
            side,
            names: Names {
                delimiter: parsed.string(DELIMITER).to_owned(),
            },
            null_defaults: NullDefaults::from_replace_key(&parsed),
            schemas: SchemaCache::new(),
        })
    }

    fn with_schema(&mut self, schema: &SchemaRef, value: Value) -> Result<(Option<SchemaRef>, Value)> {
        let value = require_struct(value, PURPOSE)?;
        let names = &self.names;
        let after = self.schemas.get_or_make(schema, |schema| {
            let builder = SchemaBuilder::copy_basics(schema, SchemaBuilder::new_struct());
            names
                .add_fields(builder, schema, "", schema.is_optional())?
                .build()
        })?;
        let mut values = Vec::with_capacity(after.fields().len());
        flatten_struct(schema, Some(value), self.null_defaults, &mut values)?;
        let value = Struct::of(SchemaRef::clone(after), values)?;
        Ok((Some(SchemaRef::clone(after)), Value::Struct(value)))
    }

    fn schemaless(&self, value: Value) -> Result<Value> {
        let map = require_map(value, PURPOSE)?;
        let mut entries = Vec::with_capacity(map.len());
        self.names.flatten_map(map, "", &mut entries)?;
        Ok(Value::Map(Map::from_entries(entries)))
    }
}

impl Transform for Flatten {
    fn apply(&mut self, mut record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        if self.side.is_null(&record) {
            return Ok(Some(record));
        }
        let (schema, value) = self.side.take(&mut record);
        let (schema, value) = match schema {
            None => (None, self.schemaless(value)?),
            Some(schema) => self.with_schema(&schema, value)?,
        };
        self.side.put(&mut record, schema, value);
        Ok(Some(record))
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

impl Names {
    fn join(&self, prefix: &str, name: &str) -> String {
        if prefix.is_empty() {
            name.to_owned()
        } else {
            [prefix, &self.delimiter, name].concat()
        }
    }

    /// Adds the flattened fields of `schema`. A field inside an optional struct becomes optional, because it is null
    /// whenever the struct is.
    fn add_fields(
        &self,
        mut builder: SchemaBuilder,
        schema: &Schema,
        prefix: &str,
        optional: bool,
    ) -> Result<SchemaBuilder> {
        for field in schema.fields() {
            let name = self.join(prefix, &field.name);
            let optional = optional || field.schema.is_optional();
            builder = match field.schema.kind() {
                Type::Struct => self.add_fields(builder, &field.schema, &name, optional)?,
                Type::Map => {
                    return Err(ConnectorError::data(format!(
                        "Flatten transformation does not support MAP for record with schemas (for field {name})."
                    )));
                }
                _ if optional == field.schema.is_optional() => {
                    builder.field(name, SchemaRef::clone(&field.schema))
                }
                _ => builder.field(name, SchemaBuilder::like(&field.schema).optional().build()?),
            };
        }
        Ok(builder)
    }

    fn flatten_map(&self, map: Map, prefix: &str, entries: &mut Vec<(Value, Value)>) -> Result<()> {
        for (key, value) in map {
            let name = require_name(&key, PURPOSE)?;
            let unsupported = match &value {
                Value::Map(_) => {
                    let name = self.join(prefix, name);
                    self.flatten_map(require_map(value, PURPOSE)?, &name, entries)?;
                    continue;
                }
                Value::Struct(_) => Some(format!(
                    "Flatten transformation does not support class {} for record without schemas (for field {}).",
                    value.java_class(),
                    self.join(prefix, name)
                )),
                Value::Decimal(_) | Value::Instant(_) if big_integer(&value).is_none() => Some(format!(
                    "Flatten transformation was passed a value of type class {} which is not supported by Connect's \
                     data API",
                    value.java_class()
                )),
                _ => None,
            };
            if let Some(problem) = unsupported {
                return Err(ConnectorError::data(problem));
            }

            let key = if prefix.is_empty() {
                key
            } else {
                Value::string(self.join(prefix, name))
            };
            entries.push((key, value));
        }
        Ok(())
    }
}

/// Appends the values of a struct and its nested structs. A missing struct yields null for every field.
fn flatten_struct(
    schema: &Schema,
    value: Option<Struct>,
    null_defaults: NullDefaults,
    flat: &mut Vec<Value>,
) -> Result<()> {
    let mut values = match value {
        Some(value) => {
            let mut values = value.into_values();
            super::resolve_nulls(schema.fields(), &mut values, null_defaults)?;
            values.into_iter()
        }
        None => Vec::new().into_iter(),
    };
    for field in schema.fields() {
        match (field.schema.kind(), values.next().unwrap_or_default()) {
            (Type::Struct, Value::Struct(inner)) => {
                flatten_struct(&field.schema, Some(inner), null_defaults, flat)?;
            }
            (Type::Struct, _) => flatten_struct(&field.schema, None, null_defaults, flat)?,
            (_, value) => flat.push(value),
        }
    }
    Ok(())
}
