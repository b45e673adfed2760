//! The topic and the schemas of a table's records, after filters and masks.

use std::mem;
use std::sync::Arc;

use towpath_connect::{ConnectorError, Result, Schema, SchemaBuilder, SchemaRef, Struct, Topic, Type, Value};

use crate::masks::{Mask, Rule, blank};
use crate::{CommonSettings, Table, transactions};

#[derive(Debug)]
pub struct Layout {
    /// The table's qualified name.
    pub name: Arc<str>,
    pub(crate) topic: Topic,
    pub(crate) key_schema: Option<SchemaRef>,
    pub(crate) envelope_schema: SchemaRef,
    row_schema: SchemaRef,
    key_columns: Vec<usize>,
    /// The position and the hash of each masked field of the key.
    key_masks: Vec<(usize, Mask)>,
    has_private_key: bool,
    /// The value of the key's last field, if the naming strategy adds one.
    table_identifier: Option<Value>,
    /// The column and the mask of each field of a row.
    fields: Vec<(usize, Option<Mask>)>,
    /// Whether every column is a field without a mask.
    is_complete: bool,
    is_used: Vec<bool>,
}

/// A row as it appears in records.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    /// Null if the table has no key.
    pub key: Value,
    pub value: Value,
}

impl Layout {
    /// # Errors
    /// `Config` if the columns do not give valid schemas, for example if two names are adjusted to the same one.
    pub fn new(table: &Table, settings: &CommonSettings, source: &SchemaRef) -> Result<Self> {
        if let Some(problem) = masked_key(table, settings) {
            return Err(ConnectorError::config(problem));
        }

        let unnamed =
            |error| ConnectorError::config(format!("cannot apply `topic.naming.strategy`: {error}"));
        let topic = settings.naming.try_topic(&table.id).map_err(unnamed)?;
        let key_field = settings.naming.key_field(&table.id).map_err(unnamed)?;
        Self::build(table, settings, source, &topic, key_field.as_ref()).map_err(|error| {
            let advice = "rename the column, or exclude it with `column.exclude.list`";
            let id = &table.id;
            ConnectorError::config(format!(
                "the columns of the table {id} do not form a valid schema; {advice}"
            ))
            .with_source(error)
        })
    }

    fn build(
        table: &Table,
        settings: &CommonSettings,
        source: &SchemaRef,
        topic: &str,
        key_field: Option<&(&str, String)>,
    ) -> Result<Self> {
        let naming = &settings.naming;
        let named =
            |suffix| SchemaBuilder::new_struct().name(naming.schemas.adjust(&format!("{topic}.{suffix}")));
        let mut is_used = vec![false; table.columns.len()];

        let mut key = named("Key");
        let mut key_columns = Vec::new();
        for index in settings.filters.key_of(table) {
            let column = &table.columns[index];
            let Some(schema) = &column.schema else {
                return Err(ConnectorError::config(format!(
                    "the key column `{}` has the unsupported type `{}`; set `include.unknown.datatypes=true` or \
                     `message.key.columns`",
                    column.name, column.type_name
                )));
            };
            key = key.field(naming.fields.adjust_field(&column.name), schema.clone());
            key_columns.push(index);
            is_used[index] = true;
        }
        if let Some((name, _)) = key_field {
            key = key.field(*name, Schema::required(Type::String));
        }
        let has_key = !key_columns.is_empty() || key_field.is_some();

        let mut row = named("Value").optional();
        let mut fields = Vec::new();
        for (index, column) in table.columns.iter().enumerate() {
            if !settings.filters.admits_column(&table.id, &column.name) {
                continue;
            }
            let Some(schema) = &column.schema else {
                tracing::warn!(table = %table.id, column = column.name, r#type = column.type_name,
                    "the column's type is not supported, so it is omitted; set `include.unknown.datatypes=true` to get its bytes");
                continue;
            };
            let (schema, mask) = match settings.rule(&table.id, column) {
                Some(rule) => {
                    let (schema, mask) = rule.apply(column, SchemaBuilder::like(schema));
                    let schema = schema.build()?;
                    let mask = match mask {
                        None if rule.is_mask() => Some(Mask::Replace(blank(&schema))),
                        _ if schema.kind() == Type::Struct => Some(Mask::Schema(schema.clone())),
                        mask => mask,
                    };
                    (schema, mask)
                }
                None => (schema.clone(), None),
            };
            row = row.field(naming.fields.adjust_field(&column.name), schema);
            fields.push((index, mask));
            is_used[index] = true;
        }

        let row_schema = row.build()?;
        Ok(Self {
            name: table.id.to_string().into(),
            key_schema: has_key.then(|| key.build()).transpose()?,
            envelope_schema: envelope(named("Envelope"), &row_schema, source)?,
            topic: topic.into(),
            row_schema,
            key_masks: key_masks(table, &key_columns, settings),
            has_private_key: key_columns
                .iter()
                .chain(&table.key)
                .any(|&index| mask_of(table, index, settings).is_some()),
            key_columns,
            table_identifier: key_field.map(|(_, value)| value.as_str().into()),
            is_complete: fields.len() == is_used.len() && fields.iter().all(|(_, mask)| mask.is_none()),
            fields,
            is_used,
        })
    }

    /// For each column, whether a record shows its value. The others need not be read.
    pub fn used_columns(&self) -> &[bool] {
        &self.is_used
    }

    /// The indexes of the record key's columns, in key order.
    pub fn key_columns(&self) -> &[usize] {
        &self.key_columns
    }

    pub fn is_key_column(&self, index: usize) -> bool {
        self.key_columns.contains(&index)
    }

    /// Whether a mask hides a column of the record key or the primary key. Offsets and notifications are written to Kafka
    /// too, so they must not show a position in such a table.
    pub fn has_private_key(&self) -> bool {
        self.has_private_key
    }

    pub(crate) fn has_hashed_key(&self) -> bool {
        !self.key_masks.is_empty()
    }

    /// Builds a row from one value for each of the table's columns.
    ///
    /// # Errors
    /// `Bug` if the number of values is wrong.
    #[inline]
    pub fn row(&self, mut values: Vec<Value>) -> Result<Row> {
        if values.len() != self.is_used.len() {
            let name = &self.name;
            let found = values.len();
            let wanted = self.is_used.len();
            return Err(ConnectorError::bug(format!(
                "a row of {name} has {found} values for {wanted} columns"
            )));
        }

        let key = match &self.key_schema {
            Some(schema) => {
                let key = self.key_columns.iter().map(|&index| values[index].clone());
                let mut key: Vec<_> = key.chain(self.table_identifier.clone()).collect();
                for (position, mask) in &self.key_masks {
                    key[*position] = mask.apply(mem::take(&mut key[*position]));
                }
                Value::Struct(Struct::of(schema.clone(), key)?)
            }
            None => Value::Null,
        };

        if !self.is_complete {
            let field = |(index, mask): &(usize, Option<Mask>)| match (mem::take(&mut values[*index]), mask) {
                (value, Some(mask)) => mask.apply(value),
                (value, None) => value,
            };
            values = self.fields.iter().map(field).collect();
        }
        let value = Value::Struct(Struct::of(self.row_schema.clone(), values)?);
        Ok(Row { key, value })
    }
}

/// The rule that hides a column's whole value.
fn mask_of<'a>(table: &Table, index: usize, settings: &'a CommonSettings) -> Option<&'a Rule> {
    let rule = settings.rule(&table.id, &table.columns[index]);
    rule.filter(|rule| rule.is_mask())
}

fn key_masks(table: &Table, key: &[usize], settings: &CommonSettings) -> Vec<(usize, Mask)> {
    let mask = |(position, &index): (usize, &usize)| {
        let mask = mask_of(table, index, settings)?.key_mask(&table.columns[index])?;
        Some((position, mask))
    };
    key.iter().enumerate().filter_map(mask).collect()
}

/// Describes a mask that would give different rows the same record key, if there is one.
pub(crate) fn masked_key(table: &Table, settings: &CommonSettings) -> Option<String> {
    let is_ambiguous = |index: &usize| {
        mask_of(table, *index, settings).is_some_and(|rule| rule.key_mask(&table.columns[*index]).is_none())
    };
    let index = settings.filters.key_of(table).into_iter().find(is_ambiguous)?;
    Some(format!(
        "the masked column {}.{} is part of the record key, so its mask must be a hash, and the column must be text that \
         is long enough for the whole hash; name other unique columns in `message.key.columns`, or change the mask",
        table.id, table.columns[index].name
    ))
}

fn envelope(schema: SchemaBuilder, row: &SchemaRef, source: &SchemaRef) -> Result<SchemaRef> {
    schema
        .version(2)
        .field("before", row.clone())
        .field("after", row.clone())
        .field("source", source.clone())
        .field("transaction", transactions::block_schema()?)
        .field("op", Schema::required(Type::String))
        .field("ts_ms", Schema::optional(Type::Int64))
        .field("ts_us", Schema::optional(Type::Int64))
        .field("ts_ns", Schema::optional(Type::Int64))
        .build()
}
