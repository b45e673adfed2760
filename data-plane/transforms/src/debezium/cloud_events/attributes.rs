//! The attributes of an event other than its data: their schema, and their values for one change.

use towpath_builtins::transforms::SchemaCache;
use towpath_connect::data::java_text;
use towpath_connect::{ConnectorError, Result, Schema, SchemaBuilder, SchemaRef, Struct, Type, Value};
use towpath_java_time::date_format::DateFormat;

use super::DATA;
use super::config::Settings;
use super::metadata::{ID, Metadata, TRACEPARENT, TYPE};
use crate::debezium::envelope::{AFTER, BEFORE, OPERATION, SOURCE, TIMESTAMP};

const TRANSACTION_FIELDS: [&str; 3] = ["id", "total_order", "data_collection_order"];
/// The capacity reserved for an `id`. It fits the longest kind, a PostgreSQL event's `id` with its `sequence`.
const USUAL_ID_BYTES: usize = 96;

/// The properties in which the events of Debezium's connectors differ.
#[derive(Debug)]
pub(super) struct Connector {
    /// The value of `source.connector`.
    name: &'static str,
    event_type: &'static str,
    pub(super) data_name: &'static str,
    /// The fields of `source` that make up a generated `id`.
    id_fields: &'static [&'static str],
    /// The fields of a change event that become the data. `None` means all fields.
    pub(super) data_fields: Option<[&'static str; 2]>,
}

const CONNECTORS: &[Connector] = &[
    Connector {
        name: "postgresql",
        event_type: "io.debezium.connector.postgresql.DataChangeEvent",
        data_name: "io.debezium.connector.postgresql.Data",
        id_fields: &["name", "lsn", "txId", "sequence"],
        data_fields: Some([BEFORE, AFTER]),
    },
    Connector {
        name: "mysql",
        event_type: "io.debezium.connector.mysql.DataChangeEvent",
        data_name: "io.debezium.connector.mysql.Data",
        id_fields: &["name", "file", "pos"],
        data_fields: Some([BEFORE, AFTER]),
    },
    Connector {
        name: "mariadb",
        event_type: "io.debezium.connector.mariadb.DataChangeEvent",
        data_name: "io.debezium.connector.mariadb.Data",
        id_fields: &["name", "file", "pos"],
        data_fields: None,
    },
];

impl Connector {
    pub(super) fn from_source(source: &Struct) -> Result<&'static Self> {
        let name = source.get("connector")?.as_str();
        // The kind is `Config`, because `errors.tolerance` would otherwise skip every record.
        CONNECTORS.iter().find(|known| Some(known.name) == name).ok_or_else(|| {
            ConnectorError::config(
                "the native CloudEventsConverter writes only changes from PostgreSQL, MySQL and MariaDB; for another \
                 database, install its Debezium connector, and remove `value.converter.java.host` if it is set",
            )
        })
    }

    fn id(&self, source: &Struct) -> Result<Value> {
        let mut id = String::with_capacity(USUAL_ID_BYTES);
        for field in self.id_fields {
            if !id.is_empty() {
                id.push(';');
            }
            id.push_str(field);
            id.push(':');
            java_text::append(&mut id, source.get(field)?);
        }
        Ok(Value::string(id))
    }
}

/// An event's data in Avro, which is written as one of the attributes. JSON data is appended to the serialized
/// attributes instead.
#[derive(Debug)]
pub(super) struct AvroData {
    pub(super) schema_uri: String,
    pub(super) bytes: Value,
}

#[derive(Debug)]
pub(super) struct Attributes {
    /// The schema of the attributes, by the schema of `source`.
    schemas: SchemaCache<SchemaRef>,
    time: DateFormat,
}

impl Attributes {
    pub(super) fn new() -> Self {
        Self {
            schemas: SchemaCache::new(),
            time: DateFormat::new("yyyy-MM-dd'T'HH:mm:ss.SSS'Z'").expect("the pattern is valid"),
        }
    }

    /// Returns the unnamed schema of the attributes.
    pub(super) fn schema(&mut self, settings: &Settings, source: &Struct) -> Result<SchemaRef> {
        let make = |source: &SchemaRef| attributes_schema(settings, source);
        self.schemas.get_or_make(source.schema(), make).cloned()
    }

    /// Returns the values for [`Attributes::schema`].
    pub(super) fn values(
        &self,
        settings: &Settings,
        connector: &Connector,
        metadata: Metadata<'_>,
        avro: Option<AvroData>,
    ) -> Result<Vec<Value>> {
        let source = &*metadata.source;
        let server = java_text::to_string(source.get("name")?);
        let time = source.get(TIMESTAMP)?.as_integer().ok_or_else(|| {
            ConnectorError::data("cannot write a CloudEvent: `source.ts_ms` is not an integer")
        })?;
        let content_type = if avro.is_some() {
            "application/avro"
        } else {
            "application/json"
        };

        let mut values = vec![
            metadata.id.map_or_else(|| connector.id(source), Ok)?,
            Value::string(format!("/debezium/{}/{server}", connector.name)),
            constant("1.0"),
            metadata.kind.unwrap_or_else(|| constant(connector.event_type)),
            Value::string(self.time.format(time)),
            constant(content_type),
        ];
        let (schema_uri, data) = avro.map(|avro| (avro.schema_uri, avro.bytes)).unzip();
        values.extend(schema_uri.map(Value::string));
        values.extend(metadata.traceparent);

        if settings.has_extensions {
            values.push(metadata.operation);
            values.extend((0..source.values().len()).map(|index| extension_value(source.get_at(index))));
            for field in TRANSACTION_FIELDS {
                let value = metadata.transaction.as_ref().map(|block| block.get(field));
                values.push(value.transpose()?.map_or(Value::Null, extension_value));
            }
        }
        values.extend(data);
        Ok(values)
    }
}

fn constant(text: &'static str) -> Value {
    Value::String(bytestring::ByteString::from_static(text))
}

fn attributes_schema(settings: &Settings, source: &Schema) -> Result<SchemaRef> {
    let is_avro = settings.avro.is_some();
    let always = [ID, SOURCE, "specversion", TYPE, "time", "datacontenttype"].into_iter();
    let names = always
        .chain(is_avro.then_some("dataschema"))
        .chain(settings.has_traceparent.then_some(TRACEPARENT));
    let mut builder = names.fold(SchemaBuilder::new_struct(), |builder, name| {
        builder.field(name, Schema::required(Type::String))
    });

    if settings.has_extensions {
        builder = builder.field(extension_name("", OPERATION), Schema::required(Type::String));
        for field in source.fields() {
            let schema = SchemaBuilder::new(extension_type(&field.name, field.schema.kind())?);
            let schema = schema.with_optional(field.schema.is_optional()).build()?;
            builder = builder.field(extension_name("", &field.name), schema);
        }
        for field in TRANSACTION_FIELDS {
            builder = builder.field(extension_name("tx", field), Schema::optional(Type::String));
        }
    }

    if is_avro {
        builder = builder.field(DATA, Schema::required(Type::Bytes));
    }
    builder.build()
}

/// Returns the name of the extension attribute for a field. Attribute names may have only letters and digits, so other
/// characters are dropped.
fn extension_name(prefix: &str, field: &str) -> String {
    let mut name = format!("iodebezium{prefix}");
    name.extend(field.chars().filter(char::is_ascii_alphanumeric));
    name
}

/// Returns the type of the extension attribute for a field. CloudEvents has no 64-bit integers, so they become strings.
fn extension_type(field: &str, kind: Type) -> Result<Type> {
    match kind {
        Type::Boolean => Ok(Type::Boolean),
        Type::Int8 | Type::Int16 | Type::Int32 => Ok(Type::Int32),
        Type::Int64 | Type::String => Ok(Type::String),
        Type::Float32 | Type::Float64 | Type::Bytes | Type::Array | Type::Map | Type::Struct => {
            Err(ConnectorError::data(format!(
                "cannot write a CloudEvent: `source.{field}` has the type {kind}, which an attribute cannot have; \
                 set `extension.attributes.enable=false`"
            )))
        }
    }
}

fn extension_value(value: &Value) -> Value {
    match value {
        Value::Int8(number) => Value::Int32(i32::from(*number)),
        Value::Int16(number) => Value::Int32(i32::from(*number)),
        Value::Int64(number) => Value::string(number.to_string()),
        other => other.clone(),
    }
}
