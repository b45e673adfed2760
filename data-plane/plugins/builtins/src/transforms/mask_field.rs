//! MaskField: replaces fields with the empty value of their type, or with a configured replacement.

use std::sync::Arc;

use bytestring::ByteString;
use towpath_connect::config_def::Validator;
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConnectRecord, ConnectorError, Decimal, Map, NullDefaults, Result,
    SchemaRef, Struct, Value,
};
use towpath_connector_kit::key::{DefineAll, optional};
use towpath_json::big_integer;

use super::schema_cache::SchemaCache;
use super::side::{Side, require_map, require_struct};

const FIELDS: &str = "fields";
const REPLACEMENT: &str = "replacement";
const PURPOSE: &str = "mask fields";

#[derive(Debug)]
pub(super) struct MaskField {
    side: Side,
    /// The field names, as string values.
    fields: Vec<Value>,
    mask: Mask,
    null_defaults: NullDefaults,
    /// The indexes of the masked fields, cached per schema.
    indexes: SchemaCache<Arc<[usize]>>,
}

#[derive(Debug)]
enum Mask {
    Empty,
    Replacement(Replacement),
}

/// The configured replacement for string and numeric fields.
#[derive(Debug)]
struct Replacement {
    text: ByteString,
    /// The replacement parsed as a number, or `None` if it is not numeric.
    number: Option<Number>,
}

#[derive(Debug)]
struct Number {
    decimal: Decimal,
    /// The low 64 bits of the integer part.
    integer: i64,
    float: f64,
}

pub(super) fn config_def() -> ConfigDef {
    ConfigDef::new().define_all([
        ConfigKey::list(FIELDS)
            .valid(Validator::SomeUniqueItems)
            .high()
            .doc("The fields to mask."),
        optional(REPLACEMENT)
            .valid(Validator::NonEmptyString)
            .low()
            .doc(
                "The replacement value, which works only for string and numeric fields. If not set, each field gets \
                 the empty value of its type.",
            ),
        NullDefaults::replace_key(),
    ])
}

impl MaskField {
    pub(super) fn new(side: Side, config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        Ok(Self {
            side,
            fields: parsed
                .list(FIELDS)
                .iter()
                .map(|field| field.as_str().into())
                .collect(),
            mask: match parsed.optional_string(REPLACEMENT) {
                None => Mask::Empty,
                Some(text) => Mask::Replacement(Replacement::new(text)),
            },
            null_defaults: NullDefaults::from_replace_key(&parsed),
            indexes: SchemaCache::new(),
        })
    }

    fn with_schema(&mut self, schema: &SchemaRef, value: Value) -> Result<Value> {
        let mut values = require_struct(value, PURPOSE)?.into_values();
        super::resolve_nulls(schema.fields(), &mut values, self.null_defaults)?;
        let fields = &self.fields;
        let indexes = self.indexes.get_or_make(schema, |schema| {
            let index = |field: &Value| Some(schema.field(field.as_str()?)?.index);
            Ok(fields.iter().filter_map(index).collect())
        })?;
        for &index in indexes.iter() {
            values[index] = self.mask.hide(&values[index])?;
        }
        Ok(Value::Struct(Struct::of(SchemaRef::clone(schema), values)?))
    }

    fn schemaless(&self, value: Value) -> Result<Value> {
        let mut map = require_map(value, PURPOSE)?;
        for field in &self.fields {
            let before = field
                .as_str()
                .and_then(|name| map.get(name))
                .unwrap_or(&Value::Null);
            let masked = match big_integer(before) {
                Some(_) => self.mask.hide(&Value::Int64(0))?,
                None => self.mask.hide(before)?,
            };
            map.insert(field.clone(), masked);
        }
        Ok(Value::Map(map))
    }
}

impl Transform for MaskField {
    fn apply(&mut self, mut record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        let (schema, value) = self.side.take(&mut record);
        let value = match &schema {
            None => self.schemaless(value)?,
            Some(schema) => self.with_schema(schema, value)?,
        };
        self.side.put(&mut record, schema, value);
        Ok(Some(record))
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

impl Mask {
    /// Returns the masked value. Null stays null.
    fn hide(&self, value: &Value) -> Result<Value> {
        match self {
            _ if value.is_null() => Ok(Value::Null),
            Self::Empty => empty(value),
            Self::Replacement(replacement) => replacement.with_type_of(value),
        }
    }
}

fn empty(value: &Value) -> Result<Value> {
    Ok(match value {
        Value::Null => Value::Null,
        Value::Int8(_) => Value::Int8(0),
        Value::Int16(_) => Value::Int16(0),
        Value::Int32(_) => Value::Int32(0),
        Value::Int64(_) => Value::Int64(0),
        Value::Float32(_) => Value::Float32(0.0),
        Value::Float64(_) => Value::Float64(0.0),
        Value::Boolean(_) => Value::Boolean(false),
        Value::String(_) => Value::String(ByteString::new()),
        Value::Array(_) => Value::Array(Vec::new()),
        Value::Map(_) => Value::Map(Map::new()),
        Value::Decimal(_) => Value::Decimal(Decimal::new(0, 0)),
        Value::Instant(_) => Value::Instant(0),
        Value::Bytes(_) | Value::Struct(_) => {
            return Err(ConnectorError::data(format!(
                "Cannot mask value of type: class {}",
                value.java_class()
            )));
        }
    })
}

impl Replacement {
    fn new(text: &str) -> Self {
        Self {
            text: text.into(),
            number: text.parse().ok().map(|decimal: Decimal| Number {
                integer: decimal.low_bits(),
                float: decimal.to_f64(),
                decimal,
            }),
        }
    }

    /// Converts the replacement to the type of `value`.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "Java narrows by dropping the high bits"
    )]
    fn with_type_of(&self, value: &Value) -> Result<Value> {
        let number = |what| {
            self.number.as_ref().ok_or_else(|| {
                ConnectorError::data(format!(
                    "Unable to convert {} (class java.lang.String) to {what}",
                    self.text
                ))
            })
        };
        let a_number = || number("a number");

        Ok(match value {
            Value::String(_) => Value::String(self.text.clone()),
            Value::Int8(_) => Value::Int8(a_number()?.integer as i8),
            Value::Int16(_) => Value::Int16(a_number()?.integer as i16),
            Value::Int32(_) => Value::Int32(a_number()?.integer as i32),
            Value::Int64(_) => Value::Int64(a_number()?.integer),
            Value::Float32(_) => Value::Float32(a_number()?.float as f32),
            Value::Float64(_) => Value::Float64(a_number()?.float),
            Value::Decimal(_) => Value::Decimal(number("number")?.decimal.clone()),
            _ => {
                return Err(ConnectorError::data(format!(
                    "Cannot mask value of type class {} with custom replacement.",
                    value.java_class()
                )));
            }
        })
    }
}
