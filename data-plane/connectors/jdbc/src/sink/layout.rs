//! Maps a record schema to columns: their names, order and source fields, and the primary key.

use std::sync::Arc;

use towpath_connect::{NullDefaults, Schema, SchemaRef, SinkRecord, Struct, Type, Value};

use super::cell::{Cell, Kind};
use super::reading::{Clocks, FieldType, Reading};
use super::settings::{Fields, KeyMode};
use super::source_types::{self, CopiedType};
use super::sqlite_dates::DateClass;
use super::store::{TableColumn, TableFacts};

const KAFKA_COLUMNS: [&str; 3] = ["__connect_topic", "__connect_partition", "__connect_offset"];

/// Where a column's value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Topic,
    Partition,
    Offset,
    /// The whole key or value, when it is not a struct.
    Key,
    Value,
    /// The field with this index.
    KeyField(usize),
    ValueField(usize),
}

/// A column derived from the record schema.
#[derive(Clone, Debug)]
pub(crate) struct Field {
    pub(crate) name: String,
    /// The original name, if `name` was shortened for PostgreSQL.
    pub(crate) long_name: Option<String>,
    pub(crate) origin: Origin,
    pub(crate) schema: SchemaRef,
    pub(crate) field_type: FieldType,
    /// The field's Debezium semantic type, used if the column can hold it.
    pub(crate) semantic: Option<FieldType>,
    pub(crate) is_optional: bool,
    pub(crate) default: Option<Value>,
    /// Whether the source column has a default that the change event does not state correctly.
    pub(crate) has_unknown_default: bool,
    /// Whether the field's schema has a name. The schema of plain text has none.
    pub(crate) has_logical_type: bool,
    /// The source's own spelling of the column's type. It is unchecked text.
    pub(crate) source_type: Option<String>,
    /// The column type under `change.events.source.types`. It takes precedence over the type of `field_type`.
    pub(crate) copied: Option<CopiedType>,
    /// The column type in Debezium's class, if it is not that of `field_type`.
    pub(crate) debezium_type: Option<String>,
}

/// The columns for one record schema, in the order that `CREATE TABLE` would list them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Layout {
    pub(crate) fields: Vec<Field>,
    /// Indexes of the key's columns, in the order of the key.
    pub(crate) keys: Vec<usize>,
    /// Whether these are the complete rows of change events.
    pub(crate) is_event: bool,
    /// See [`super::store::Target::has_source_rows`].
    pub(crate) has_source_rows: bool,
    /// Whether a column whose name differs only in case belongs to another field.
    pub(crate) has_exact_names: bool,
}

/// The record schemas that columns are derived from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shapes<'s> {
    pub(crate) key: Option<&'s SchemaRef>,
    /// The schema of the row, or `None` for a record without a value.
    pub(crate) row: Option<&'s SchemaRef>,
    pub(crate) is_event: bool,
    pub(crate) is_from_mysql: bool,
}

impl Field {
    pub(crate) fn new(name: &str, origin: Origin, schema: &SchemaRef) -> Self {
        Self {
            name: name.to_owned(),
            long_name: None,
            origin,
            schema: Arc::clone(schema),
            field_type: FieldType::from_schema(schema),
            semantic: FieldType::from_debezium(schema),
            is_optional: schema.is_optional(),
            default: schema.default_value().cloned(),
            has_unknown_default: false,
            has_logical_type: schema.name().is_some(),
            source_type: schema.parameter(source_types::PARAMETER).map(str::to_owned),
            copied: None,
            debezium_type: None,
        }
    }

    /// Whether the default of a change event's field is unusable. Debezium replaces functions such as `now()` with the
    /// type's zero value, and leaves the escapes in MySQL's literals. Zero numbers, `false` and empty values are
    /// accepted, because they are nearly always the actual default.
    fn has_unusable_default(&self, is_from_mysql: bool) -> bool {
        const ZEROS: [&str; 3] = ["1970-01-01", "00:00:00", "00000000-0000-0000-0000-000000000000"];
        let is_temporal = matches!(
            self.field_type.kind,
            Kind::Date | Kind::Time | Kind::Timestamp { .. } | Kind::Instant
        );
        match &self.default {
            Some(Value::String(text)) => {
                (is_from_mysql && (text.contains("''") || text.contains('\\')))
                    || (self.has_logical_type && ZEROS.iter().any(|zero| text.starts_with(zero)))
            }
            Some(Value::Int32(0) | Value::Int64(0) | Value::Instant(0)) => is_temporal,
            _ => false,
        }
    }
}

impl Layout {
    /// # Errors
    /// Explains why these records cannot be mapped to columns, and how to fix it.
    pub(crate) fn new(settings: &Fields, shapes: Shapes<'_>) -> Result<Self, String> {
        let keys = key_fields(settings, shapes)?;
        let values = value_fields(settings, shapes.row)?;
        let is_key = |field: &Field| keys.iter().find(|key| key.name == field.name);

        let mut fields = Vec::new();
        if settings.key_mode == KeyMode::Kafka {
            fields.extend(keys.iter().cloned());
        }
        for field in values {
            match is_key(&field) {
                // The Kafka coordinate takes precedence over a value field with the same name.
                Some(_) if settings.key_mode == KeyMode::Kafka => {}
                Some(key) => fields.push(key.clone()),
                None if settings.wanted.is_empty() || settings.wanted.contains(&field.name) => {
                    fields.push(field);
                }
                None => {}
            }
        }

        let mut of_key_only: Vec<&Field> = keys
            .iter()
            .filter(|key| !fields.iter().any(|field| field.name == key.name))
            .collect();
        of_key_only.sort_by(|one, other| one.name.cmp(&other.name));
        let of_key_only: Vec<Field> = of_key_only.into_iter().cloned().collect();
        fields.extend(of_key_only);
        if fields.is_empty() {
            return Err("has no field to write; check `fields.whitelist` and `pk.mode`".to_owned());
        }

        let place = |key: &Field| fields.iter().position(|field| field.name == key.name);
        let keys = keys.iter().filter_map(place).collect();
        let mut layout = Self {
            fields,
            keys,
            is_event: shapes.is_event && shapes.row.is_some(),
            has_source_rows: false,
            has_exact_names: false,
        };

        if shapes.is_event {
            layout.choose_types();
            for field in layout
                .fields
                .iter_mut()
                .filter(|field| field.has_unusable_default(shapes.is_from_mysql))
            {
                field.default = None;
                field.has_unknown_default = true;
            }
        }
        Ok(layout)
    }

    /// Switches fields to their Debezium semantic types. Used only for change events, because other records may target
    /// tables in which the Java connector stored these fields as plain numbers.
    fn choose_types(&mut self) {
        for field in &mut self.fields {
            // The tables that the sink creates store durations as numbers, bits as bytes, and ISO times as text.
            let semantic = field.semantic.take_if(|semantic| {
                !matches!(semantic.reading, Reading::Duration | Reading::Bits)
                    && !semantic.reading.is_iso_text()
            });
            if let Some(semantic) = semantic {
                field.field_type = semantic;
            }
        }
    }

    /// Returns a layout with only the key columns, for deletes.
    pub(crate) fn only_keys(&self) -> Self {
        Self {
            fields: self.keys.iter().map(|key| self.fields[*key].clone()).collect(),
            keys: (0..self.keys.len()).collect(),
            is_event: false,
            has_source_rows: self.has_source_rows,
            has_exact_names: self.has_exact_names,
        }
    }

    /// Finds the column for a field's name.
    pub(crate) fn column<'f>(&self, facts: &'f TableFacts, name: &str) -> Option<&'f TableColumn> {
        facts
            .column(name)
            .filter(|column| !self.has_exact_names || column.name == name)
    }

    /// Removes the columns' defaults. Otherwise existing rows would show the defaults until a backfill brings their
    /// actual values.
    pub(crate) fn remove_defaults(&mut self) {
        for field in &mut self.fields {
            field.default = None;
            field.has_unknown_default = false;
        }
    }

    /// Returns a copy whose columns take less of MySQL's limited row size.
    pub(crate) fn with_short_rows(&self) -> Self {
        let mut layout = self.clone();
        let copied = layout.fields.iter_mut().filter_map(|field| field.copied.as_mut());
        copied.for_each(CopiedType::move_off_row);
        layout
    }

    pub(crate) fn key_names(&self) -> impl Iterator<Item = &str> {
        self.keys.iter().map(|key| self.fields[*key].name.as_str())
    }

    /// Lowercases the names, as PostgreSQL does for unquoted identifiers.
    pub(crate) fn fold_names(&mut self) {
        for field in &mut self.fields {
            field.name = field.name.to_lowercase();
        }
    }

    /// Writes arrays as JSON, for databases without array types.
    pub(crate) fn write_arrays_as_json(&mut self) {
        for field in &mut self.fields {
            if matches!(field.field_type.kind, Kind::Array(_)) {
                field.field_type = FieldType::json();
            }
        }
    }

    /// Writes Date and Time fields as instants, ignoring time zone and calendar, as SQLite's Java driver does. Dates
    /// that are stored as text are exempt, so that `db.timezone` cannot shift them to another day.
    pub(crate) fn write_times_as_instants(&mut self, class: DateClass) {
        for field in &mut self.fields {
            let reading = &mut field.field_type.reading;
            if *reading == Reading::Time || (*reading == Reading::Date && class != DateClass::Text) {
                *reading = Reading::Timestamp;
            }
        }
    }

    pub(crate) fn is_key(&self, index: usize) -> bool {
        self.keys.contains(&index)
    }
}

fn key_fields(settings: &Fields, shapes: Shapes<'_>) -> Result<Vec<Field>, String> {
    match settings.key_mode {
        KeyMode::None => Ok(Vec::new()),
        KeyMode::Kafka => {
            let origins = [
                (Origin::Topic, Type::String),
                (Origin::Partition, Type::Int32),
                (Origin::Offset, Type::Int64),
            ];
            let name = |index: usize| {
                settings
                    .keys
                    .get(index)
                    .map_or(KAFKA_COLUMNS[index], String::as_str)
            };
            let fields = origins.into_iter().enumerate();
            Ok(fields
                .map(|(index, (origin, kind))| Field::new(name(index), origin, &Schema::required(kind)))
                .collect())
        }
        KeyMode::RecordKey => record_key_fields(settings, shapes.key),
        KeyMode::RecordValue => {
            let Some(schema) = shapes.row else {
                return Err(
                    "has no value, which its key comes from (`pk.mode` is `record_value`)".to_owned(),
                );
            };
            if schema.kind() != Type::Struct {
                return Err(
                    "has a value that is not a struct, so it has no fields for a key; use another `pk.mode`"
                        .to_owned(),
                );
            }
            chosen(settings, schema, Origin::ValueField, "value")
        }
    }
}

fn record_key_fields(settings: &Fields, schema: Option<&SchemaRef>) -> Result<Vec<Field>, String> {
    let Some(schema) = schema else {
        return Err(
            "has no key with a schema, which `pk.mode` `record_key` needs; check `key.converter`, or use `record_value`"
                .to_owned(),
        );
    };
    if schema.kind() == Type::Struct {
        return chosen(settings, schema, Origin::KeyField, "key");
    }
    match &settings.keys[..] {
        [name] if schema.kind().is_primitive() => Ok(vec![Field::new(name, Origin::Key, schema)]),
        _ if !schema.kind().is_primitive() => {
            Err("has a key that is neither a struct nor a single value".to_owned())
        }
        _ => Err(
            "has a key that is a single value, so `pk.fields` must have one name, that of its column"
                .to_owned(),
        ),
    }
}

fn chosen(
    settings: &Fields,
    schema: &SchemaRef,
    origin: impl Fn(usize) -> Origin,
    part: &str,
) -> Result<Vec<Field>, String> {
    let field = |field: &towpath_connect::Field| struct_field(settings, field, origin(field.index));
    if settings.keys.is_empty() {
        return Ok(schema.fields().iter().map(field).collect());
    }
    let named = settings.keys.iter().map(|name| match schema.field(name) {
        Some(found) => Ok(field(found)),
        None => Err(format!(
            "has no field \"{name}\" in its {part}, which `pk.fields` names"
        )),
    });
    named.collect()
}

fn struct_field(settings: &Fields, field: &towpath_connect::Field, origin: Origin) -> Field {
    let mut column = Field::new(&field.name, origin, &field.schema);
    if settings.timestamps.iter().any(|name| **name == *field.name)
        && let Some(time) =
            FieldType::from_epoch_field(&field.schema, settings.timestamp_unit).or(column.semantic.clone())
    {
        column.field_type = time;
    }
    column
}

fn value_fields(settings: &Fields, schema: Option<&SchemaRef>) -> Result<Vec<Field>, String> {
    let Some(schema) = schema else {
        return Ok(Vec::new());
    };
    match (schema.kind(), &settings.text_column) {
        (Type::Struct, _) => {
            let fields = schema
                .fields()
                .iter()
                .map(|field| struct_field(settings, field, Origin::ValueField(field.index)));
            Ok(fields.collect())
        }
        (Type::String, Some(name)) => Ok(vec![Field::new(name, Origin::Value, schema)]),
        _ => Err(format!(
            "has a value of type {}, but only structs with fields can be written; wrap it with the `HoistField` \
             transform",
            schema.kind()
        )),
    }
}

/// A record and its row, from which cell values are read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CellSource<'r> {
    pub(crate) record: &'r SinkRecord,
    pub(crate) row: Option<&'r Value>,
    pub(crate) null_defaults: NullDefaults,
}

impl<'r> CellSource<'r> {
    fn field(&self, inner: &'r Value, index: usize) -> Option<&'r Value> {
        let inner: &Struct = inner.as_struct()?;
        (index < inner.values().len()).then(|| self.null_defaults.field(inner, index))
    }

    /// Returns the value of a field of the row.
    pub(crate) fn row_field(&self, origin: Origin) -> Option<&'r Value> {
        match origin {
            Origin::ValueField(index) => self.field(self.row?, index),
            _ => None,
        }
    }

    /// Returns the cell for a column.
    ///
    /// # Errors
    /// Describes the invalid value, as text that follows the column name in a message.
    pub(crate) fn cell(
        &self,
        origin: Origin,
        field_type: &FieldType,
        clocks: &Clocks,
    ) -> Result<Cell, &'static str> {
        let record = self.record;
        let value = match origin {
            Origin::Topic => return Ok(Cell::Text((*record.record.topic).into())),
            Origin::Partition => return Ok(Cell::Integer(i64::from(record.original_partition()))),
            Origin::Offset => return Ok(Cell::Integer(record.original_offset())),
            Origin::Key => Some(&record.record.key),
            Origin::Value => self.row,
            Origin::KeyField(index) => self.field(&record.record.key, index),
            Origin::ValueField(_) => self.row_field(origin),
        };
        let value = value.ok_or("nothing, since the record lacks that part")?;
        field_type.cell(value, clocks, self.null_defaults)
    }
}
