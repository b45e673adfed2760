//! Builds the Connect schema of a result, and keeps schema state between reads of a table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use towpath_connect::data::logical;
use towpath_connect::{Result, Schema, SchemaBuilder, SchemaRef, Type};
use towpath_sql_client::error::FieldError;

use super::keys::choices::Granularity;
use super::types::{Column, Target, TypeMapping};

/// The decimal schema parameter that holds the precision.
const PRECISION: &str = "connect.decimal.precision";

/// A column that becomes a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Field {
    /// Index of the column in the result.
    pub(crate) column: usize,
    pub(crate) name: String,
    pub(crate) target: Target,
    pub(crate) optional: bool,
    pub(crate) grows: bool,
}

/// Schema state that persists between reads of a table.
#[derive(Debug, Default)]
pub(crate) struct SchemaMemory {
    schema: Option<SchemaRef>,
    /// The fields that were widened from `INT32` to `INT64`. They are never narrowed again, so that the schema stays
    /// stable.
    grown: BTreeSet<String>,
    /// Whether the warning about unmapped DECIMAL columns was logged.
    pub(crate) has_warned_of_decimals: bool,
    /// The dimensions of the last value of each array that has differed from its declaration, which PostgreSQL does not
    /// enforce.
    dimensions: BTreeMap<String, u8>,
}

impl SchemaMemory {
    /// Maps result columns to fields.
    pub(crate) fn fields(&self, columns: &[Column], mapping: &TypeMapping) -> Vec<Field> {
        let field = |(index, column): (usize, &Column)| {
            let has_grown = column.grows && self.grown.contains(&column.name);
            let target = match self.dimensions.get(&column.name) {
                _ if has_grown => Target::Int64,
                Some(dimensions) if column.dimensions > 0 => {
                    with_dimensions(&mapping.target_of(column), *dimensions)
                }
                _ => mapping.target_of(column),
            };

            Field {
                column: index,
                name: column.name.clone(),
                target,
                // Registered schemas have optional array fields, even for `NOT NULL` columns.
                optional: column.optional || column.dimensions > 0,
                grows: column.grows && !has_grown,
            }
        };
        columns.iter().enumerate().map(field).collect()
    }

    /// Changes a field for a value that it cannot hold, and returns whether that was possible. An `INT32` becomes an
    /// `INT64` for good, and an array gets the `dimensions` of the value.
    pub(crate) fn adapt(&mut self, field: &mut Field, problem: &FieldError, dimensions: Option<u8>) -> bool {
        if field.grows && *problem == FieldError::TooWide {
            self.grown.insert(field.name.clone());
            field.target = Target::Int64;
            field.grows = false;
            return true;
        }

        let (Target::Array(_), Some(dimensions @ 1..)) = (&field.target, dimensions) else {
            return false;
        };
        self.dimensions.insert(field.name.clone(), dimensions);
        field.target = with_dimensions(&field.target, dimensions);
        true
    }

    /// Builds the schema for these fields. If it is unchanged since the last read, the same `Arc` is returned.
    pub(crate) fn schema(
        &mut self,
        name: Option<&Arc<str>>,
        fields: &[Field],
        mapping: &TypeMapping,
    ) -> Result<SchemaRef> {
        let mut builder = SchemaBuilder::new_struct();
        if let Some(name) = name {
            builder = builder.name(Arc::clone(name));
        }
        for field in fields {
            builder = builder.field(
                field.name.as_str(),
                schema_of(&field.target, field.optional, mapping)?,
            );
        }
        let schema = builder.build()?;

        if let Some(known) = &self.schema
            && Schema::same(known, &schema)
        {
            return Ok(Arc::clone(known));
        }
        self.schema = Some(Arc::clone(&schema));
        Ok(schema)
    }
}

fn with_dimensions(target: &Target, dimensions: u8) -> Target {
    match target {
        Target::Array(element) => with_dimensions(element, dimensions),
        element => (0..dimensions).fold(element.clone(), |inner, _| Target::Array(Box::new(inner))),
    }
}

fn schema_of(target: &Target, optional: bool, mapping: &TypeMapping) -> Result<SchemaRef> {
    let plain = |kind| {
        if optional {
            Schema::optional(kind)
        } else {
            Schema::required(kind)
        }
    };
    let built = |builder: SchemaBuilder| builder.with_optional(optional).build();

    Ok(match target {
        Target::Boolean => plain(Type::Boolean),
        Target::Int8 => plain(Type::Int8),
        Target::Int16 => plain(Type::Int16),
        Target::Int32 => plain(Type::Int32),
        Target::Int64 => plain(Type::Int64),
        Target::Float32 => plain(Type::Float32),
        Target::Float64 => plain(Type::Float64),
        Target::Text => plain(Type::String),
        Target::Bytes => plain(Type::Bytes),
        Target::Array(element) => built(SchemaBuilder::array(schema_of(element, true, mapping)?))?,
        Target::Date => built(logical::date())?,
        Target::Time => built(logical::time())?,
        Target::Decimal { scale, precision } => {
            let decimal = logical::decimal(*scale);
            built(if mapping.precision_parameter {
                decimal.parameter(PRECISION, precision.to_string())
            } else {
                decimal
            })?
        }
        Target::Timestamp => match mapping.granularity {
            Granularity::ConnectLogical => built(logical::timestamp())?,
            Granularity::MicrosLong | Granularity::NanosLong => plain(Type::Int64),
            Granularity::MicrosString
            | Granularity::MicrosIso
            | Granularity::NanosString
            | Granularity::NanosIso => plain(Type::String),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::keys::choices::NumericMapping;
    use crate::source::types::{Digits, SqlType};

    const MAPPING: TypeMapping = TypeMapping {
        numeric: NumericMapping::None,
        decimal_like_numeric: false,
        granularity: Granularity::ConnectLogical,
        precision_parameter: true,
    };

    fn column(name: &str, sql_type: SqlType, optional: bool) -> Column {
        Column {
            name: name.to_owned(),
            sql_type,
            dimensions: 0,
            optional,
            grows: true,
        }
    }

    fn schema(memory: &mut SchemaMemory, columns: &[Column]) -> SchemaRef {
        let fields = memory.fields(columns, &MAPPING);
        memory.schema(Some(&Arc::from("t")), &fields, &MAPPING).unwrap()
    }

    #[test]
    fn unchanged_columns_reuse_the_cached_schema() {
        let mut memory = SchemaMemory::default();
        let columns = [
            column("id", SqlType::BigInt, false),
            column("at", SqlType::Timestamp, true),
        ];
        let first = schema(&mut memory, &columns);
        assert!(Arc::ptr_eq(&first, &schema(&mut memory, &columns)));
        assert_eq!(first.name(), Some("t"));
        assert!(!first.field("id").unwrap().schema.is_optional());
        assert!(first.field("at").unwrap().schema.is_optional());
        let other = schema(&mut memory, &columns[..1]);
        assert_eq!(other.fields().len(), 1);
    }

    #[test]
    fn array_schema_has_optional_elements() {
        let mut memory = SchemaMemory::default();
        let mut tags = column("tags", SqlType::Text, false);
        tags.dimensions = 2;
        let schema = schema(&mut memory, &[tags]);
        let tags = &schema.fields()[0].schema;
        let rows = tags.value_schema().unwrap();
        let element = rows.value_schema().unwrap();
        assert_eq!(
            [tags, rows, element].map(|schema| (schema.kind(), schema.is_optional())),
            [(Type::Array, true), (Type::Array, true), (Type::String, true)]
        );
    }

    #[test]
    fn decimal_schema_has_scale_and_precision_parameters() {
        let digits = Digits::Fixed {
            precision: 10,
            scale: 2,
        };
        let mut memory = SchemaMemory::default();
        let price = column("price", SqlType::Decimal(digits), true);
        let schema = schema(&mut memory, &[price]);
        let parameters: Vec<_> = schema.fields()[0].schema.parameters().iter().collect();
        let expected = [("scale", "2"), ("connect.decimal.precision", "10")];
        assert_eq!(parameters.len(), 2);
        for ((key, value), expected) in parameters.into_iter().zip(expected) {
            assert_eq!((key.as_ref(), value.as_ref()), expected);
        }
    }

    #[test]
    fn widened_field_keeps_its_type_on_later_reads() {
        let mut memory = SchemaMemory::default();
        let columns = [column("n", SqlType::Integer { unsigned: false }, true)];
        let mut fields = memory.fields(&columns, &MAPPING);
        assert_eq!(fields[0].target, Target::Int32);
        assert!(memory.adapt(&mut fields[0], &FieldError::TooWide, None));
        let again = memory.fields(&columns, &MAPPING);
        assert_eq!((&again[0].target, again[0].grows), (&Target::Int64, false));
    }

    #[test]
    fn duplicate_column_names_are_an_error() {
        let mut memory = SchemaMemory::default();
        let columns = [
            column("id", SqlType::BigInt, false),
            column("id", SqlType::BigInt, false),
        ];
        let fields = memory.fields(&columns, &MAPPING);
        assert!(memory.schema(None, &fields, &MAPPING).is_err());
    }
}
