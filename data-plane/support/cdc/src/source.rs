//! The `source` block of an envelope: the fields that every database has.

use bytestring::ByteString;
use towpath_connect::{Result, Schema, SchemaBuilder, SchemaRef, Struct, Type, Value};

use crate::{CommonSettings, intern};

/// The value of `source.snapshot`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marker {
    /// The record comes from the log.
    Streamed,
    Snapshot,
    First,
    FirstInTable,
    LastInTable,
    Last,
    Incremental,
}

impl Marker {
    fn value(self) -> Value {
        Value::String(ByteString::from_static(match self {
            // Use null, which stands for the schema's default of `false`.
            Self::Streamed => return Value::Null,
            Self::Snapshot => "true",
            Self::First => "first",
            Self::FirstInTable => "first_in_data_collection",
            Self::LastInTable => "last_in_data_collection",
            Self::Last => "last",
            Self::Incremental => "incremental",
        }))
    }
}

#[derive(Clone, Debug)]
pub struct SourceBlock {
    schema: SchemaRef,
    version: ByteString,
    connector: &'static str,
    name: ByteString,
}

impl SourceBlock {
    /// Creates the block. `connector` is Debezium's name for the database, and `fields` are the fields that follow the
    /// common ones.
    ///
    /// # Errors
    /// If `fields` repeats a name.
    pub fn new(
        settings: &CommonSettings,
        connector: &'static str,
        fields: &[(&str, SchemaRef)],
    ) -> Result<Self> {
        let release = settings.modes.release;
        let markers = if release.is_at_least(3, 0) {
            "true,first,first_in_data_collection,last_in_data_collection,last,false,incremental"
        } else {
            "true,last,false,incremental"
        };
        let marker = SchemaBuilder::new(Type::String)
            .name("io.debezium.data.Enum")
            .version(1)
            .parameter("allowed", markers)
            .default_value("false".into())
            .optional();

        let mut schema = SchemaBuilder::new_struct()
            .name(format!("io.debezium.connector.{connector}.Source"))
            .field("version", Schema::required(Type::String))
            .field("connector", Schema::required(Type::String))
            .field("name", Schema::required(Type::String))
            .field("ts_ms", Schema::required(Type::Int64))
            .field("snapshot", marker.build()?)
            .field("db", Schema::required(Type::String))
            .field("sequence", Schema::optional(Type::String))
            .field("ts_us", Schema::optional(Type::Int64))
            .field("ts_ns", Schema::optional(Type::Int64));
        if release.is_at_least(3, 1) {
            schema = schema.version(1);
        }
        for (name, field) in fields {
            schema = schema.field(*name, field.clone());
        }

        Ok(Self {
            schema: schema.build()?,
            version: intern(&settings.version),
            connector,
            name: intern(&settings.naming.prefix),
        })
    }

    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    pub(crate) fn connector(&self) -> &'static str {
        self.connector
    }

    /// Returns the values of the common fields. Append the database's own values, and pass them all to
    /// [`Self::finish`].
    #[inline]
    pub fn begin(&self, database: ByteString, time_us: i64, marker: Marker, sequence: Value) -> Vec<Value> {
        let mut values = Vec::with_capacity(self.schema.fields().len());
        values.extend([
            Value::String(self.version.clone()),
            Value::String(ByteString::from_static(self.connector)),
            Value::String(self.name.clone()),
            Value::Int64(time_us.div_euclid(1000)),
            marker.value(),
            Value::String(database),
            sequence,
            Value::Int64(time_us),
            Value::Int64(time_us.saturating_mul(1000)),
        ]);
        values
    }

    /// # Errors
    /// `Bug` if a value is missing.
    #[inline]
    pub fn finish(&self, values: Vec<Value>) -> Result<Value> {
        Struct::of(self.schema.clone(), values).map(Value::Struct)
    }
}
