//! HeaderFrom: moves or copies fields into headers.

use std::sync::Arc;

use towpath_connect::config_def::Validator;
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConnectRecord, ConnectorError, Headers, NullDefaults, Result,
    SchemaBuilder, SchemaRef, Struct, Value,
};
use towpath_connector_kit::key::DefineAll;

use super::schema_cache::SchemaCache;
use super::side::{Side, require_map, require_struct};

const FIELDS: &str = "fields";
const HEADERS: &str = "headers";
const OPERATION: &str = "operation";

#[derive(Debug)]
pub(super) struct HeaderFrom {
    side: Side,
    sources: Vec<Source>,
    operation: Operation,
    null_defaults: NullDefaults,
    plans: SchemaCache<Arc<Plan>>,
}

/// A field and the header that it is written to.
#[derive(Debug)]
struct Source {
    field: String,
    header: Arc<str>,
    /// Whether a later header uses the same field. If so, the value is cloned instead of moved.
    is_needed_again: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Move,
    Copy,
}

/// The precomputed changes for structs of one schema.
#[derive(Debug)]
struct Plan {
    /// The index of the source field for each header.
    sources: Vec<usize>,
    /// The struct's schema after the moved fields are removed.
    schema: SchemaRef,
    /// The original index of each remaining field.
    kept: Vec<usize>,
}

pub(super) fn config_def() -> ConfigDef {
    ConfigDef::new().define_all([
        ConfigKey::list(FIELDS)
            .valid(Validator::NonEmptyList)
            .high()
            .doc("The fields whose values become headers."),
        ConfigKey::list(HEADERS)
            .valid(Validator::NonEmptyList)
            .high()
            .doc("The names of the headers: one for each field, in the order of `fields`."),
        ConfigKey::string(OPERATION)
            .valid(Validator::OneOf(&["move", "copy"]))
            .high()
            .doc("`move` takes the fields out of the key or value, `copy` leaves them there."),
        NullDefaults::replace_key(),
    ])
}

impl HeaderFrom {
    pub(super) fn new(side: Side, config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        let fields = parsed.list(FIELDS);
        let headers = parsed.list(HEADERS);
        if fields.len() != headers.len() {
            return Err(ConnectorError::config(
                "'fields' config must have the same number of elements as 'headers' config.",
            ));
        }

        let sources = fields
            .iter()
            .zip(headers)
            .enumerate()
            .map(|(index, (field, header))| Source {
                field: field.clone(),
                header: header.as_str().into(),
                is_needed_again: fields[index + 1..].contains(field),
            })
            .collect();

        Ok(Self {
            side,
            sources,
            operation: match parsed.string(OPERATION) {
                "move" => Operation::Move,
                _ => Operation::Copy,
            },
            null_defaults: NullDefaults::from_replace_key(&parsed),
            plans: SchemaCache::new(),
        })
    }

    fn with_schema(
        &mut self,
        schema: SchemaRef,
        value: Value,
        headers: &mut Headers,
    ) -> Result<(Option<SchemaRef>, Value)> {
        let value = require_struct(value, self.operation.purpose())?;
        let sources = &self.sources;
        let plan = self.plans.get_or_make(&schema, |schema| plan(schema, sources))?;

        let mut values = value.into_values();
        for (source, &index) in sources.iter().zip(&plan.sources) {
            let field_schema = &schema.fields()[index].schema;
            let content = match self.null_defaults.replacement(field_schema) {
                Some(default) if values[index].is_null() => default.clone(),
                _ => self.operation.take(source, &mut values[index]),
            };
            let field_schema = SchemaRef::clone(field_schema);
            headers.add_checked(Arc::clone(&source.header), Some(field_schema), content)?;
        }

        if self.operation == Operation::Copy {
            let value = Struct::of(SchemaRef::clone(&schema), values)?;
            return Ok((Some(schema), Value::Struct(value)));
        }

        let mut values = plan
            .kept
            .iter()
            .map(|&index| std::mem::take(&mut values[index]))
            .collect::<Vec<Value>>();
        super::resolve_nulls(plan.schema.fields(), &mut values, self.null_defaults)?;
        let value = Struct::of(SchemaRef::clone(&plan.schema), values)?;
        Ok((Some(SchemaRef::clone(&plan.schema)), Value::Struct(value)))
    }

    fn schemaless(&self, value: Value, headers: &mut Headers) -> Result<Value> {
        let mut map = require_map(value, self.operation.purpose())?;
        for source in &self.sources {
            let content = if self.operation == Operation::Copy || source.is_needed_again {
                map.get(&source.field).cloned()
            } else {
                map.remove(&source.field)
            };
            headers.add(Arc::clone(&source.header), None, content.unwrap_or_default());
        }
        Ok(Value::Map(map))
    }
}

impl Transform for HeaderFrom {
    fn apply(&mut self, mut record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        let (schema, value) = self.side.take(&mut record);
        let (schema, value) = match schema {
            None => (None, self.schemaless(value, &mut record.headers)?),
            Some(schema) => self.with_schema(schema, value, &mut record.headers)?,
        };
        self.side.put(&mut record, schema, value);
        Ok(Some(record))
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

impl Operation {
    fn purpose(self) -> &'static str {
        match self {
            Self::Move => "header move",
            Self::Copy => "header copy",
        }
    }

    fn take(self, source: &Source, value: &mut Value) -> Value {
        if self == Self::Copy || source.is_needed_again {
            value.clone()
        } else {
            std::mem::take(value)
        }
    }
}

fn plan(schema: &SchemaRef, sources: &[Source]) -> Result<Arc<Plan>> {
    let index = |source: &Source| match schema.field(&source.field) {
        Some(field) => Ok(field.index),
        None => Err(ConnectorError::data(format!(
            "Field does not exist: {}",
            source.field
        ))),
    };
    let sources = sources.iter().map(index).collect::<Result<Vec<usize>>>()?;

    let mut builder = SchemaBuilder::copy_basics(schema, SchemaBuilder::new_struct());
    let mut kept = Vec::new();
    for field in schema
        .fields()
        .iter()
        .filter(|field| !sources.contains(&field.index))
    {
        builder = builder.field(Arc::clone(&field.name), SchemaRef::clone(&field.schema));
        kept.push(field.index);
    }

    Ok(Arc::new(Plan {
        sources,
        schema: builder.build()?,
        kept,
    }))
}
