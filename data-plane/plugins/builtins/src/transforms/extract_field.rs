//! ExtractField: replaces a struct or map with one of its fields.

mod path;

use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConnectRecord, ConnectorError, NullDefaults, Result, SchemaRef, Type,
    Value,
};
use towpath_connector_kit::key::{DefineAll, choice};

use super::side::{Side, require_map, require_struct};

const FIELD: &str = "field";
const SYNTAX: &str = "field.syntax.version";
const PURPOSE: &str = "field extraction";
const NESTED_PURPOSE: &str = "nested field access";

#[derive(Debug)]
pub(super) struct ExtractField {
    side: Side,
    /// The `field` setting as written, for error messages.
    field: String,
    /// The path of field names, outermost first. Never empty.
    steps: Vec<String>,
    null_defaults: NullDefaults,
}

pub(super) fn config_def() -> ConfigDef {
    ConfigDef::new().define_all([
        ConfigKey::string(FIELD).doc("The field to extract."),
        NullDefaults::replace_key(),
        choice(SYNTAX, &["V1", "V2"]).high().doc(
            "The syntax of `field`: V1 is a plain name, and V2 is a dot-separated path. In V2, put backticks \
             around a name that contains dots.",
        ),
    ])
}

impl ExtractField {
    pub(super) fn new(side: Side, config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        let field = parsed
            .optional_string(FIELD)
            .ok_or_else(|| ConnectorError::config("`field` is null; it has to name the field to extract"))?
            .to_owned();
        let steps = if parsed.string(SYNTAX).eq_ignore_ascii_case("V2") {
            path::parse(&field)?
        } else {
            vec![field.clone()]
        };
        Ok(Self {
            side,
            field,
            steps,
            null_defaults: NullDefaults::from_replace_key(&parsed),
        })
    }

    fn schemaless(&self, value: Value) -> Result<Value> {
        let mut value = value;
        let mut purpose = PURPOSE;
        for step in &self.steps {
            if value.is_null() {
                return Ok(value);
            }
            value = require_map(value, purpose)?.remove(step).unwrap_or_default();
            purpose = NESTED_PURPOSE;
        }
        Ok(value)
    }

    fn with_schema(&self, schema: SchemaRef, value: Value) -> Result<(Option<SchemaRef>, Value)> {
        let mut value = match value {
            Value::Null => Value::Null,
            other => Value::Struct(require_struct(other, PURPOSE)?),
        };

        let mut schema = schema;
        for (index, step) in self.steps.iter().enumerate() {
            if schema.kind() != Type::Struct {
                return Err(ConnectorError::data("Cannot look up fields on non-struct type"));
            }
            let field = schema
                .field(step)
                .ok_or_else(|| ConnectorError::data(format!("Unknown field: {}", self.field)))?;

            if let Value::Struct(parent) = value {
                value = parent.into_values().swap_remove(field.index);
                let is_last = index + 1 == self.steps.len();
                // A null in an intermediate step is always replaced by its default.
                let null_defaults = if is_last {
                    self.null_defaults
                } else {
                    NullDefaults::All
                };
                if value.is_null()
                    && let Some(default) = null_defaults.replacement(&field.schema)
                {
                    value = default.clone();
                }
            }
            schema = SchemaRef::clone(&field.schema);
        }
        Ok((Some(schema), value))
    }
}

impl Transform for ExtractField {
    fn apply(&mut self, mut record: ConnectRecord, origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        let is_kept = self.apply_in_place(&mut record, origin)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_in_place(&mut self, record: &mut ConnectRecord, _origin: RecordOrigin) -> Result<bool> {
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

#[cfg(test)]
mod tests;
