//! Wraps a payload and additional outbox columns in one struct.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_builtins::transforms::SchemaCache;
use towpath_connect::{ConnectorError, Result, Schema, SchemaBuilder, SchemaRef, Struct, Type, Value};

use super::config::{AdditionalField, Placement, Settings};

const PAYLOAD: &str = "payload";
/// The maximum number of topics whose value schemas are cached.
const LIMIT: usize = 1000;

#[derive(Debug)]
pub(super) struct Wrapping {
    columns: Vec<AdditionalField>,
    ignores_missing: bool,
    version: Option<String>,
    /// Cached schemas, keyed by the value of the routing column and the schema version.
    schemas: HashMap<(String, Option<i32>), TopicSchemas>,
}

/// The cached value schemas for one topic.
#[derive(Debug)]
struct TopicSchemas {
    /// The table schema that the cached schemas were built for.
    row: SchemaRef,
    /// The output schemas, keyed by payload schema.
    values: SchemaCache<SchemaRef>,
}

impl Wrapping {
    /// Returns `None` if no column is placed in the envelope.
    pub(super) fn from_settings(settings: &Settings) -> Option<Self> {
        let fields = settings.additional_fields.iter();
        let columns: Vec<_> = fields
            .filter(|field| field.placement == Placement::Envelope)
            .cloned()
            .collect();
        (!columns.is_empty()).then(|| Self {
            columns,
            ignores_missing: settings.ignores_missing,
            version: settings.columns.schema_version.clone(),
            schemas: HashMap::new(),
        })
    }

    pub(super) fn wrap(
        &mut self,
        schema: &SchemaRef,
        payload: Value,
        row: &Struct,
        topic: &str,
    ) -> Result<Struct> {
        let version = self.version(row)?;
        let mut values = vec![payload];
        for column in &self.columns {
            match row.schema().field(&column.column) {
                Some(field) => values.push(row.get_at(field.index).clone()),
                None if self.ignores_missing => {}
                None => {
                    return Err(ConnectorError::data(format!(
                        "Unable to find field {} in event",
                        column.column
                    )));
                }
            }
        }

        if self.schemas.len() >= LIMIT {
            self.schemas.clear();
        }
        let new = || TopicSchemas {
            row: Arc::clone(row.schema()),
            values: SchemaCache::new(),
        };
        let known = self
            .schemas
            .entry((topic.to_owned(), version))
            .or_insert_with(new);
        if !Schema::same(&known.row, row.schema()) {
            *known = new();
        }

        let columns = &self.columns;
        let make = |payload: &SchemaRef| value_schema(payload, columns, row.schema(), topic, version);
        let schema = known.values.get_or_make(schema, make)?;
        Struct::of(Arc::clone(schema), values)
    }

    fn version(&self, row: &Struct) -> Result<Option<i32>> {
        let Some(column) = &self.version else {
            return Ok(None);
        };
        row.get_of_type(column, Type::Int32)?;
        let version = row.get_without_default(column)?.as_integer();
        Ok(version.and_then(|version| i32::try_from(version).ok()))
    }
}

fn value_schema(
    payload: &SchemaRef,
    columns: &[AdditionalField],
    row: &Schema,
    topic: &str,
    version: Option<i32>,
) -> Result<SchemaRef> {
    // Insert the topic before the last segment of the table's schema name.
    let name = match row.name().map(|name| name.rsplit_once('.').ok_or(name)) {
        Some(Ok((start, last))) => format!("{start}.{topic}.{last}"),
        Some(Err(name)) => format!("{topic}.{name}"),
        None => topic.to_owned(),
    };

    let mut builder = SchemaBuilder::new_struct()
        .name(name)
        .field(PAYLOAD, Arc::clone(payload));
    if let Some(version) = version {
        builder = builder.version(version);
    }
    for column in columns {
        if let Some(field) = row.field(&column.column) {
            builder = builder.field(column.new_name.as_str(), Arc::clone(&field.schema));
        }
    }
    builder.build()
}
