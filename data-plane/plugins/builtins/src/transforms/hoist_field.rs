//! HoistField: wraps the whole value into a struct or map with one field.

use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConnectRecord, Map, NullDefaults, Result, SchemaBuilder, SchemaRef,
    Value,
};

use super::schema_cache::SchemaCache;
use super::side::Side;

const FIELD: &str = "field";

/// The initial capacity of the new struct's values. It leaves room for the fields that later transforms usually add.
const RESERVED_FIELDS: usize = 4;

#[derive(Debug)]
pub(super) struct HoistField {
    side: Side,
    /// The field name, as a string value.
    field: Value,
    schemas: SchemaCache<SchemaRef>,
}

pub(super) fn config_def() -> ConfigDef {
    ConfigDef::new()
        .define(ConfigKey::string(FIELD).doc("The name of the single field in the resulting struct or map."))
}

impl HoistField {
    pub(super) fn new(side: Side, config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        Ok(Self {
            side,
            field: parsed.string(FIELD).into(),
            schemas: SchemaCache::new(),
        })
    }
}

impl Transform for HoistField {
    fn apply(&mut self, mut record: ConnectRecord, origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        let is_kept = self.apply_in_place(&mut record, origin)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_in_place(&mut self, record: &mut ConnectRecord, _origin: RecordOrigin) -> Result<bool> {
        let (schema, value) = self.side.take(record);
        let Some(schema) = schema else {
            let entries = vec![(self.field.clone(), value)];
            self.side.put(record, None, Value::Map(Map::of_distinct(entries)));
            return Ok(true);
        };
        let field = self.field.as_str().unwrap_or_default();
        let after = self.schemas.get_or_make(&schema, |schema| {
            SchemaBuilder::new_struct()
                .field(field, SchemaRef::clone(schema))
                .build()
        })?;
        let mut values = Vec::with_capacity(RESERVED_FIELDS);
        values.push(value);
        super::resolve_nulls(after.fields(), &mut values, NullDefaults::Never)?;
        self.side.put_struct(record, after, values)?;
        Ok(true)
    }

    fn is_stateless(&self) -> bool {
        true
    }
}
