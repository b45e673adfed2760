//! The columns of Debezium's sink class: which fields are written, in which order and under which names.

use std::sync::Arc;

use towpath_connect::{ParsedConfig, Type};
use towpath_sql_client::database::Database;

use super::types::{self, Column};
use crate::sink::keys::debezium as keys;
use crate::sink::layout::{Layout, Origin, Shapes};
use crate::sink::rounding::Rounding;
use crate::sink::settings::{Fields, KeyMode, SinkSettings, trimmed};

/// The schema parameter with the name that a column has in the source, before the field's name was sanitized.
const SOURCE_NAME: &str = "__debezium.source.column.name";

/// The settings that Confluent's class has no equivalent for.
#[derive(Clone, Debug)]
pub(crate) struct Columns {
    /// Entries of the form `FIELD` or `TOPIC:FIELD`. Empty means all fields.
    included: Vec<String>,
    excluded: Vec<String>,
    keeps_case: bool,
    postgis_schema: String,
}

impl Columns {
    pub(super) fn from_config(parsed: &ParsedConfig) -> Self {
        Self {
            included: trimmed(parsed, keys::INCLUDED_FIELDS),
            excluded: trimmed(parsed, keys::EXCLUDED_FIELDS),
            keeps_case: parsed.boolean(keys::QUOTE_IDENTIFIERS),
            postgis_schema: parsed.string(keys::POSTGIS_SCHEMA).to_owned(),
        }
    }

    fn includes(&self, topic: &str, field: &str) -> bool {
        let matches = |entry: &String| match entry.split_once(':') {
            Some((of_topic, name)) => of_topic.trim() == topic && name.trim() == field,
            None => entry == field,
        };
        (self.included.is_empty() || self.included.iter().any(matches)) && !self.excluded.iter().any(matches)
    }

    /// Returns the columns for a topic's records, with those of the key first. A flattened record counts as the row of a
    /// change event, because it has the same types.
    ///
    /// # Errors
    /// Explains why these records cannot be mapped to columns, and how to fix it.
    pub(crate) fn layout(
        &self,
        topic: &str,
        settings: &SinkSettings,
        shapes: Shapes<'_>,
    ) -> Result<Layout, String> {
        let name = shapes.row.and_then(|row| row.name()).unwrap_or_default();
        if name.contains("SchemaChangeValue") {
            return Err(
                "is a schema change event, not a row; exclude its topic from `topics` or `topics.regex`"
                    .to_owned(),
            );
        }

        let fields = Fields {
            keys: self.key_names(topic, &settings.fields, shapes)?,
            ..settings.fields.clone()
        };
        let mut layout = Layout::new(
            &fields,
            Shapes {
                is_event: true,
                ..shapes
            },
        )?;

        let others = (0..layout.fields.len())
            .filter(|index| !layout.is_key(*index) && self.includes(topic, &layout.fields[*index].name));
        let order = layout.keys.iter().copied().chain(others);
        layout.fields = order.map(|index| layout.fields[index].clone()).collect();
        layout.keys = (0..layout.keys.len()).collect();
        if layout.fields.is_empty() {
            return Err(
                "has no field to write; check `field.include.list` and `field.exclude.list`".to_owned(),
            );
        }

        for (index, field) in layout.fields.iter_mut().enumerate() {
            if matches!(field.origin, Origin::Topic | Origin::Partition | Origin::Offset) {
                continue;
            }

            let schema = Arc::clone(&field.schema);
            let name = schema.parameter(SOURCE_NAME).unwrap_or(&field.name);
            field.name = if self.keeps_case {
                name.to_owned()
            } else {
                name.to_lowercase()
            };
            if !settings.events.keeps_source_types {
                let column = Column {
                    schema: &schema,
                    is_key: index < layout.keys.len(),
                    may_round: settings.events.rounding == Rounding::Allow,
                    postgis_schema: &self.postgis_schema,
                };
                column.apply(field, settings.database());
            }
        }

        if settings.database() == Database::MySql && !settings.events.keeps_source_types {
            types::fit_mysql_key(&mut layout.fields[..layout.keys.len()]);
        }
        Ok(layout)
    }

    /// Returns the key's fields in the order of their schema. `primary.key.fields` may also list the key fields of
    /// other topics.
    fn key_names(&self, topic: &str, fields: &Fields, shapes: Shapes<'_>) -> Result<Vec<String>, String> {
        let schema = match fields.key_mode {
            KeyMode::RecordKey => shapes.key,
            KeyMode::RecordValue => shapes.row,
            KeyMode::None | KeyMode::Kafka => None,
        };
        let Some(schema) = schema.filter(|schema| schema.kind() == Type::Struct) else {
            return Ok(fields.keys.clone());
        };
        let names = schema.fields().iter().map(|field| field.name.to_string());
        let is_listed = |name: &String| fields.keys.is_empty() || fields.keys.contains(name);
        let names: Vec<String> = names
            .filter(|name| is_listed(name) && self.includes(topic, name))
            .collect();
        if names.is_empty() {
            return Err(
                "has no field for the primary key; check `primary.key.fields`, `field.include.list` and \
                        `field.exclude.list`, or set `primary.key.mode` to `none`"
                    .to_owned(),
            );
        }
        Ok(names)
    }
}
