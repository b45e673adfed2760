//! SetSchemaMetadata: sets the name or version of a struct schema.

use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConnectRecord, ConnectorError, NullDefaults, Result, Schema,
    SchemaBuilder, SchemaRef, Struct, Type, Value,
};
use towpath_connector_kit::key::{DefineAll, optional};

use super::schema_cache::SchemaCache;
use super::side::Side;

const NAME: &str = "schema.name";
const VERSION: &str = "schema.version";

#[derive(Debug)]
pub(super) struct SetSchemaMetadata {
    side: Side,
    metadata: Metadata,
    null_defaults: NullDefaults,
    schemas: SchemaCache<SchemaRef>,
}

/// The new name and version. `None` keeps the schema's existing value.
#[derive(Debug)]
struct Metadata {
    name: Option<String>,
    version: Option<i32>,
}

pub(super) fn config_def() -> ConfigDef {
    ConfigDef::new().define_all([
        optional(NAME)
            .high()
            .doc("The new name of the schema. When it is not set, the name stays."),
        ConfigKey::int(VERSION)
            .default_null()
            .high()
            .doc("The new version of the schema. When it is not set, the version stays."),
        NullDefaults::replace_key(),
    ])
}

impl SetSchemaMetadata {
    pub(super) fn new(side: Side, config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        let metadata = Metadata {
            name: parsed.optional_string(NAME).map(str::to_owned),
            version: parsed
                .optional_long(VERSION)
                .and_then(|version| i32::try_from(version).ok()),
        };
        if metadata.name.is_none() && metadata.version.is_none() {
            return Err(ConnectorError::config(
                "Neither schema name nor version configured",
            ));
        }
        Ok(Self {
            side,
            metadata,
            null_defaults: NullDefaults::from_replace_key(&parsed),
            schemas: SchemaCache::new(),
        })
    }
}

impl Transform for SetSchemaMetadata {
    fn apply(&mut self, mut record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        let (schema, value) = self.side.take(&mut record);
        let Some(schema) = schema else {
            if value.is_null() {
                return Ok(Some(record));
            }
            return Err(ConnectorError::data(
                "Schema required for [updating schema metadata]",
            ));
        };
        let metadata = &self.metadata;
        let after = self.schemas.get_or_make(&schema, |schema| metadata.set(schema))?;
        let value = match value {
            Value::Struct(value) => {
                let mut values = value.into_values();
                super::resolve_nulls(schema.fields(), &mut values, self.null_defaults)?;
                Value::Struct(Struct::of(SchemaRef::clone(after), values)?)
            }
            other => other,
        };
        self.side.put(&mut record, Some(SchemaRef::clone(after)), value);
        Ok(Some(record))
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

impl Metadata {
    fn set(&self, schema: &Schema) -> Result<SchemaRef> {
        if schema.kind() != Type::Struct {
            return Err(ConnectorError::data("Cannot list fields on non-struct type"));
        }
        let mut builder = SchemaBuilder::like(schema);
        if let Some(name) = &self.name {
            builder = builder.name(name.as_str());
        }
        if let Some(version) = self.version {
            builder = builder.version(version);
        }
        builder.build()
    }
}
