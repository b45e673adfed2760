//! ValueToKey: builds the record key from fields of the value.

use std::sync::Arc;

use towpath_connect::config_def::Validator;
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConnectRecord, ConnectorError, Map, NullDefaults, Result, SchemaBuilder,
    SchemaRef, Value,
};

use super::schema_cache::SchemaCache;
use super::side::{Side, not_a_map, not_a_struct};

const FIELDS: &str = "fields";
const PURPOSE: &str = "copying fields from value to key";

#[derive(Debug)]
pub(super) struct ValueToKey {
    fields: Vec<String>,
    null_defaults: NullDefaults,
    plans: SchemaCache<Arc<Plan>>,
}

/// The precomputed key layout for values of one schema.
#[derive(Debug)]
struct Plan {
    schema: SchemaRef,
    /// The index of each key field in the value.
    fields: Vec<usize>,
}

pub(super) fn config_def() -> ConfigDef {
    ConfigDef::new()
        .define(
            ConfigKey::list(FIELDS)
                .valid(Validator::SomeUniqueItems)
                .high()
                .doc("The value fields to copy into the key, in order."),
        )
        .define(NullDefaults::replace_key())
}

impl ValueToKey {
    pub(super) fn new(config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        Ok(Self {
            fields: parsed.list(FIELDS).to_vec(),
            null_defaults: NullDefaults::from_replace_key(&parsed),
            plans: SchemaCache::new(),
        })
    }

    /// Returns the schema and the field values of the key.
    #[inline]
    fn key_struct(&mut self, schema: &SchemaRef, value: &Value) -> Result<(&SchemaRef, Vec<Value>)> {
        let value = value.as_struct().ok_or_else(|| not_a_struct(value, PURPOSE))?;
        let fields = &self.fields;
        let plan = self.plans.get_or_make(schema, |schema| plan(schema, fields))?;
        let mut values: Vec<Value> = plan
            .fields
            .iter()
            .map(|&index| value.values()[index].clone())
            .collect();
        super::resolve_nulls(plan.schema.fields(), &mut values, self.null_defaults)?;
        Ok((&plan.schema, values))
    }

    fn key_map(&self, value: &Value) -> Result<Value> {
        let value = value.as_map().ok_or_else(|| not_a_map(value, PURPOSE))?;
        let entry = |name: &String| {
            let field = value.get(name).cloned().unwrap_or_default();
            (Value::from(name.as_str()), field)
        };
        Ok(Value::Map(self.fields.iter().map(entry).collect::<Map>()))
    }
}

fn plan(schema: &SchemaRef, names: &[String]) -> Result<Arc<Plan>> {
    let mut builder = SchemaBuilder::new_struct();
    let mut fields = Vec::with_capacity(names.len());
    for name in names {
        let field = schema
            .field(name)
            .ok_or_else(|| ConnectorError::data(format!("Field does not exist: {name}")))?;
        builder = builder.field(Arc::clone(&field.name), SchemaRef::clone(&field.schema));
        fields.push(field.index);
    }
    Ok(Arc::new(Plan {
        schema: builder.build()?,
        fields,
    }))
}

impl Transform for ValueToKey {
    fn apply(&mut self, mut record: ConnectRecord, origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        let is_kept = self.apply_in_place(&mut record, origin)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_in_place(&mut self, record: &mut ConnectRecord, _origin: RecordOrigin) -> Result<bool> {
        match &record.value_schema {
            Some(schema) => {
                let (schema, values) = self.key_struct(schema, &record.value)?;
                Side::Key.put_struct(record, schema, values)?;
            }
            None => (record.key_schema, record.key) = (None, self.key_map(&record.value)?),
        }
        Ok(true)
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests;
