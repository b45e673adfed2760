//! Derives the index and the columns of a change event from its schemas, and caches them for each partition.

use std::collections::HashMap;
use std::sync::{Arc, Once};

use towpath_connect::{
    ConnectRecord, ConnectorError, Result, Schema, SchemaRef, SinkRecord, Topic, TopicPartition, Type,
};
use towpath_connector_kit::change_events::{self, MERGED_TABLE_FIELD, SourceTable};
use towpath_search_client::names::{RESERVED_NAMES, valid_index_name};

use super::form::Form;
use super::{RECOVERY_ADVICE, partition_of};
use crate::config::events::{INDEX_FORMAT, TOPIC_PLACEHOLDER};

#[derive(Debug)]
pub(super) struct Column {
    /// The name of the document's field.
    pub(super) name: Arc<str>,
    pub(super) form: Form,
    /// Limits the log to one warning about incomplete values.
    pub(super) warning: Once,
}

/// What the events of one table with the same schemas have in common.
#[derive(Debug, Default)]
pub(super) struct Layout {
    pub(super) index: Arc<str>,
    /// The source's topic prefix, and the parts of the table's name. Empty for a tombstone.
    pub(super) table: Vec<String>,
    pub(super) envelope: Option<String>,
    /// Whether the configuration sends several tables to this index on purpose.
    pub(super) may_share_index: bool,
    /// Empty for a truncation.
    pub(super) key: Vec<Column>,
    /// The name and [`Form::id_type`] of each key column.
    pub(super) key_types: Vec<String>,
    /// Empty for a tombstone or a truncation.
    pub(super) columns: Vec<Column>,
    /// Whether the events are from a snapshot other than a backfill. Such a snapshot can mean that the source has lost
    /// its state.
    pub(super) is_snapshot: bool,
}

impl Layout {
    /// Whether the key says that the source merges several tables.
    pub(super) fn has_merged_key(&self) -> bool {
        self.key.iter().any(|column| *column.name == *MERGED_TABLE_FIELD)
    }
}

/// A layout and the parts of the record from which it was derived.
#[derive(Debug)]
struct Cached {
    topic: Topic,
    key_schema: Option<SchemaRef>,
    value_schema: Option<SchemaRef>,
    layout: Arc<Layout>,
}

impl Cached {
    fn applies_to(&self, record: &ConnectRecord) -> bool {
        self.topic == record.topic
            && Schema::same_option(self.key_schema.as_ref(), record.key_schema.as_ref())
            && Schema::same_option(self.value_schema.as_ref(), record.value_schema.as_ref())
            && table_parts(record).eq(self.layout.table.iter().map(String::as_str))
            && is_snapshot(record) == self.layout.is_snapshot
    }
}

/// The layouts of a partition's latest records. Deletes and tombstones alternate, so each has its own.
#[derive(Debug, Default)]
struct Latest {
    event: Option<Cached>,
    tombstone: Option<Cached>,
}

#[derive(Debug)]
pub(super) struct Layouts {
    format: String,
    latest: HashMap<TopicPartition, Latest>,
}

impl Layouts {
    pub(super) fn new(format: String) -> Self {
        Self {
            format,
            latest: HashMap::new(),
        }
    }

    pub(super) fn remove(&mut self, partition: &TopicPartition) {
        self.latest.remove(partition);
    }

    pub(super) fn for_truncation(&self, record: &SinkRecord) -> Result<Arc<Layout>> {
        let index = index_name(&self.format, &record.record)?;
        Ok(Arc::new(without_columns(&self.format, &record.record, index)))
    }

    /// Returns the layout of a change event or tombstone. Returns `None` for a tombstone whose index is unknown because
    /// an earlier task applied its delete event.
    pub(super) fn for_change(&mut self, record: &SinkRecord) -> Result<Option<Arc<Layout>>> {
        let Latest { event, tombstone } = self.latest.entry(partition_of(record)).or_default();
        let record = &record.record;
        let format = &self.format;
        let is_tombstone = record.value.is_null();
        let cached = if is_tombstone { &*tombstone } else { &*event };
        if let Some(cached) = cached.as_ref().filter(|cached| cached.applies_to(record)) {
            return Ok(Some(Arc::clone(&cached.layout)));
        }

        // Use the index of the preceding delete event for a tombstone, which does not name its table.
        let index = match (is_tombstone && change_events::uses_source(format), &*event) {
            (true, Some(event)) => Arc::clone(&event.layout.index),
            (true, None) => return Ok(None),
            (false, _) => index_name(format, record)?,
        };
        let layout = Arc::new(with_columns(without_columns(format, record, index), record)?);

        let cached = Some(Cached {
            topic: Arc::clone(&record.topic),
            key_schema: record.key_schema.clone(),
            value_schema: record.value_schema.clone(),
            layout: Arc::clone(&layout),
        });
        if is_tombstone {
            *tombstone = cached;
        } else {
            *event = cached;
            *tombstone = None;
        }
        Ok(Some(layout))
    }
}

fn index_name(format: &str, record: &ConnectRecord) -> Result<Arc<str>> {
    let source = SourceTable::from_record(record).unwrap_or(SourceTable {
        db: None,
        schema: None,
        table: None,
    });
    let name = source.expand(&format.replace(TOPIC_PLACEHOLDER, &record.topic));
    let name = name.map_err(|placeholder| {
        ConnectorError::config(format!(
            "the change event has no value for `{placeholder}`; remove that from `{INDEX_FORMAT}`"
        ))
    })?;
    Ok(valid_index_name(&name).into())
}

fn without_columns(format: &str, record: &ConnectRecord, index: Arc<str>) -> Layout {
    let envelope = record.value_schema.as_ref().filter(|_| !record.value.is_null());
    Layout {
        index,
        table: table_parts(record).map(str::to_owned).collect(),
        envelope: envelope.and_then(|schema| schema.name()).map(str::to_owned),
        may_share_index: !format.contains("${"),
        is_snapshot: is_snapshot(record),
        ..Layout::default()
    }
}

fn with_columns(mut layout: Layout, record: &ConnectRecord) -> Result<Layout> {
    layout.key = record.key_schema.as_deref().map(columns).unwrap_or_default();
    let id_type = |column: &Column| format!("{} {}", column.name, column.form.id_type());
    layout.key_types = layout.key.iter().map(id_type).collect();
    layout.may_share_index |= layout.has_merged_key();
    let envelope = record.value_schema.as_ref().filter(|_| !record.value.is_null());
    if let Some(row) = envelope.and_then(change_events::row_schema) {
        layout.columns = columns(row);
    }
    for column in &layout.columns {
        if let Some(problem) = name_problem(&column.name, &layout.columns) {
            return Err(ConnectorError::config(format!(
                "column \"{}\" of table \"{}\" cannot be a field of index \"{}\", because {problem}; rename the \
                 column, or exclude it with the source's `column.exclude.list`. {RECOVERY_ADVICE}",
                column.name,
                layout.table.join("."),
                layout.index
            )));
        }
    }
    Ok(layout)
}

/// Returns the columns of a key or row. A key that a transform has reduced to one value is a single column.
fn columns(schema: &Schema) -> Vec<Column> {
    let column = |name, schema| Column {
        name,
        form: Form::from_schema(schema),
        warning: Once::new(),
    };
    if schema.kind() != Type::Struct {
        return vec![column("key".into(), schema)];
    }
    let fields = schema.fields().iter();
    fields
        .map(|field| column(field_name(&field.name), &field.schema))
        .collect()
}

/// Returns a column's field name. Appends `_` to a reserved name, including one that precedes a dot.
fn field_name(column: &Arc<str>) -> Arc<str> {
    let (first, rest) = column.split_at(column.find('.').unwrap_or(column.len()));
    if RESERVED_NAMES.contains(&first) {
        return format!("{first}_{rest}").into();
    }
    Arc::clone(column)
}

/// Returns why a field name is unusable, if it is. The search engines read a name with dots as a path through objects.
fn name_problem(name: &str, columns: &[Column]) -> Option<String> {
    if columns.iter().filter(|other| *other.name == *name).count() > 1 {
        return Some("a column with a reserved name is also written to that field".to_owned());
    }
    if name.split('.').any(|part| part.trim().is_empty()) {
        return Some("its name is blank, or is blank before or after a dot".to_owned());
    }
    let is_parent = |other: &&Column| {
        name.strip_prefix(&*other.name)
            .is_some_and(|rest| rest.starts_with('.'))
    };
    let parent = columns.iter().find(is_parent)?;
    Some(format!(
        "its dot would make it a member of column \"{}\"",
        parent.name
    ))
}

fn table_parts(record: &ConnectRecord) -> impl Iterator<Item = &str> {
    let source = SourceTable::from_record(record);
    let parts = source.into_iter().flat_map(|source| source.parts()).flatten();
    source_field(record, "name").into_iter().chain(parts)
}

fn is_snapshot(record: &ConnectRecord) -> bool {
    source_field(record, "snapshot").is_some_and(|marker| !matches!(marker, "false" | "incremental"))
}

fn source_field<'r>(record: &'r ConnectRecord, name: &str) -> Option<&'r str> {
    let source = record.value.as_struct()?.get("source").ok()?.as_struct()?;
    source.get(name).ok()?.as_str()
}
