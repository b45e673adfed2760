//! The values of expressions. They borrow from the record, and logical types become decimals, timestamps and durations.

use std::borrow::Cow;
use std::sync::Arc;

use towpath_connect::data::logical::MILLIS_PER_DAY;
use towpath_connect::{Decimal, Headers, Map, Schema, SchemaRef, Struct, Value};
use towpath_connector_kit::times::{Temporal, Time};

use crate::context::Context;
use crate::fault::Problem;
use crate::operators;

pub(crate) const NANOS_PER_MILLI: i128 = 1_000_000;
pub(crate) const NANOS_PER_SECOND: i128 = 1_000_000_000;
pub(crate) const NANOS_PER_DAY: i128 = MILLIS_PER_DAY as i128 * NANOS_PER_MILLI;
/// Debezium's struct for a decimal without a fixed scale. Its fields are `scale` and `value`.
pub(crate) const VARIABLE_SCALE_DECIMAL: &str = "io.debezium.data.VariableScaleDecimal";

pub(crate) type Outcome<'a> = Result<Val<'a>, Problem>;

#[derive(Clone, Debug, Default)]
pub(crate) enum Val<'a> {
    #[default]
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    Decimal(Cow<'a, Decimal>),
    String(Cow<'a, str>),
    Bytes(Cow<'a, [u8]>),
    /// Nanoseconds since 1970.
    Timestamp(i128),
    /// Nanoseconds.
    Duration(i128),
    List(List<'a>),
    Map(Entries<'a>),
    Type(Kind),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Null,
    Bool,
    Int,
    Uint,
    Double,
    Decimal,
    String,
    Bytes,
    Timestamp,
    Duration,
    List,
    Map,
    Type,
}

#[derive(Clone, Debug)]
pub(crate) enum List<'a> {
    /// An array of the record, with the schema of its elements.
    Stored(&'a [Value], Option<&'a SchemaRef>),
    Built(Arc<[Val<'a>]>),
}

/// The entries of a map, or the fields of a struct.
#[derive(Clone, Debug)]
pub(crate) enum Entries<'a> {
    Struct(&'a Struct),
    Stored(&'a Map, Option<&'a Schema>),
    Headers(&'a Headers),
    Built(Arc<[(Val<'a>, Val<'a>)]>),
}

/// A value of the record, with its schema.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stored<'a> {
    pub(crate) value: &'a Value,
    pub(crate) schema: Option<&'a SchemaRef>,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::Decimal => "decimal",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Timestamp => "timestamp",
            Self::Duration => "duration",
            Self::List => "list",
            Self::Map => "map",
            Self::Type => "type",
        }
    }

    /// Looks up the name with which an expression denotes a type.
    pub(crate) fn from_identifier(name: &str) -> Option<Self> {
        let plain = [
            Self::Bool,
            Self::Int,
            Self::Uint,
            Self::Double,
            Self::Decimal,
            Self::String,
            Self::Bytes,
            Self::List,
            Self::Map,
            Self::Type,
        ];
        match name {
            "null_type" => Some(Self::Null),
            "google.protobuf.Timestamp" => Some(Self::Timestamp),
            "google.protobuf.Duration" => Some(Self::Duration),
            _ => plain.into_iter().find(|kind| kind.name() == name),
        }
    }
}

impl<'a> Val<'a> {
    pub(crate) fn string(text: impl Into<Cow<'a, str>>) -> Self {
        Self::String(text.into())
    }

    pub(crate) fn decimal(decimal: Decimal) -> Self {
        Self::Decimal(Cow::Owned(decimal))
    }

    pub(crate) fn from_millis(millis: i64) -> Self {
        Self::Timestamp(i128::from(millis) * NANOS_PER_MILLI)
    }

    pub(crate) fn kind(&self) -> Kind {
        match self {
            Self::Null => Kind::Null,
            Self::Bool(_) => Kind::Bool,
            Self::Int(_) => Kind::Int,
            Self::Uint(_) => Kind::Uint,
            Self::Double(_) => Kind::Double,
            Self::Decimal(_) => Kind::Decimal,
            Self::String(_) => Kind::String,
            Self::Bytes(_) => Kind::Bytes,
            Self::Timestamp(_) => Kind::Timestamp,
            Self::Duration(_) => Kind::Duration,
            Self::List(_) => Kind::List,
            Self::Map(_) => Kind::Map,
            Self::Type(_) => Kind::Type,
        }
    }

    /// Like `clone`, but copies no text.
    #[inline]
    pub(crate) fn borrowed(&'a self) -> Self {
        match self {
            Self::Decimal(decimal) => Self::Decimal(Cow::Borrowed(decimal)),
            Self::String(text) => Self::String(Cow::Borrowed(text)),
            Self::Bytes(bytes) => Self::Bytes(Cow::Borrowed(bytes)),
            other => other.clone(),
        }
    }

    /// Like `clone`, but counts the text that it copies.
    pub(crate) fn copied(&self, context: &Context<'_>) -> Outcome<'a> {
        match self {
            Self::String(Cow::Owned(text)) => context.count_bytes(text.len())?,
            Self::Bytes(Cow::Owned(bytes)) => context.count_bytes(bytes.len())?,
            _ => {}
        }
        Ok(self.clone())
    }
}

impl<'a> Stored<'a> {
    /// Reads the stored value, and never the schema's default.
    #[inline]
    pub(crate) fn read(self, context: &Context<'_>) -> Outcome<'a> {
        let Self { value, schema } = self;
        if context.is_placeholder(value) {
            return Err(Problem::UnchangedPart);
        }
        if let Some(temporal) = schema.and_then(|schema| Temporal::from_schema(schema))
            && temporal != Temporal::Other
            && !value.is_null()
        {
            return read_time(temporal, value);
        }

        Ok(match value {
            Value::Null => Val::Null,
            Value::Boolean(value) => Val::Bool(*value),
            Value::Int8(_) | Value::Int16(_) | Value::Int32(_) | Value::Int64(_) => {
                Val::Int(value.as_integer().unwrap_or_default())
            }
            Value::Float32(number) => Val::Double(widen(*number)),
            Value::Float64(number) => Val::Double(*number),
            Value::Decimal(decimal) => Val::Decimal(Cow::Borrowed(decimal)),
            Value::String(text) => Val::String(Cow::Borrowed(text)),
            Value::Bytes(bytes) => Val::Bytes(Cow::Borrowed(bytes)),
            Value::Instant(millis) => Val::from_millis(*millis),
            Value::Array(elements) => {
                Val::List(List::Stored(elements, schema.and_then(|own| own.value_schema())))
            }
            Value::Map(map) => Val::Map(Entries::Stored(map, schema.map(|own| &**own))),
            Value::Struct(fields) => read_struct(fields),
        })
    }

    /// Returns a field of a struct, or an entry of a map.
    #[inline]
    pub(crate) fn child(self, name: &str, context: &Context<'_>) -> Result<Self, Problem> {
        match self.value {
            Value::Struct(fields) => field(fields, name).ok_or(Problem::MissingField),
            Value::Null => Err(Problem::NullParent),
            Value::Map(map) if let Some(value) = map.get(name) => Ok(Self {
                value,
                schema: self.schema.and_then(|own| own.value_schema()),
            }),
            value if context.is_placeholder(value) => Err(Problem::Unchanged),
            Value::Map(_) => Err(Problem::MissingKey),
            _ => Err(Problem::NoFields(self.read(context)?.kind())),
        }
    }
}

#[inline]
fn field<'a>(fields: &'a Struct, name: &str) -> Option<Stored<'a>> {
    let field = fields.schema().field(name)?;
    Some(Stored {
        value: &fields.values()[field.index],
        schema: Some(&field.schema),
    })
}

pub(crate) fn header<'a>(headers: &'a Headers, name: &str) -> Option<Stored<'a>> {
    let header = headers.last_with_name(name)?;
    Some(Stored {
        value: &header.value,
        schema: header.schema.as_ref(),
    })
}

/// Converts through the shortest text, so that a stored 0.1 equals the literal 0.1.
pub(crate) fn widen(number: f32) -> f64 {
    number.to_string().parse().unwrap_or(number.into())
}

fn read_time(temporal: Temporal, value: &Value) -> Outcome<'static> {
    // PostgreSQL's infinities keep their text in a zoned timestamp, but must still compare.
    match value.as_str() {
        Some("infinity") => return Ok(Val::from_millis(i64::MAX)),
        Some("-infinity") => return Ok(Val::from_millis(i64::MIN)),
        _ => {}
    }

    let time = temporal.read(value);
    Ok(match time.ok_or(Problem::Invalid("is no valid date or time"))? {
        Time::Date(days) => Val::Timestamp(i128::from(days) * NANOS_PER_DAY),
        Time::OfDay(nanos) => Val::Duration(nanos.into()),
        Time::Local(wall) => Val::Timestamp(wall.0.total_nanos()),
        Time::Instant(moment) => Val::Timestamp(moment.total_nanos()),
    })
}

fn read_struct(fields: &Struct) -> Val<'_> {
    match fields.values() {
        [Value::Int32(scale), Value::Bytes(unscaled)]
            if fields.schema().name() == Some(VARIABLE_SCALE_DECIMAL) =>
        {
            Val::decimal(Decimal::from_bytes(unscaled, *scale))
        }
        _ => Val::Map(Entries::Struct(fields)),
    }
}

impl<'a> List<'a> {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Stored(elements, _) => elements.len(),
            Self::Built(elements) => elements.len(),
        }
    }

    /// # Panics
    /// If the index is out of bounds.
    pub(crate) fn at(&self, index: usize, context: &Context<'_>) -> Outcome<'a> {
        context.count_elements(1)?;
        match *self {
            Self::Stored(elements, schema) => Stored {
                value: &elements[index],
                schema,
            }
            .read(context),
            Self::Built(ref elements) => elements[index].copied(context),
        }
    }

    pub(crate) fn iter(&self, context: &Context<'_>) -> impl Iterator<Item = Outcome<'a>> {
        (0..self.len()).map(|index| self.at(index, context))
    }
}

impl<'a> Entries<'a> {
    pub(crate) fn keys(&self, context: &Context<'_>) -> Result<Vec<Val<'a>>, Problem> {
        let keys: Vec<Val<'a>> = match *self {
            Self::Struct(fields) => Vec::from_iter(
                fields
                    .schema()
                    .fields()
                    .iter()
                    .map(|field| Val::string(&*field.name)),
            ),
            Self::Stored(map, own) => {
                let schema = own.and_then(Schema::key_schema);
                let keys = map
                    .iter()
                    .map(|(value, _)| Stored { value, schema }.read(context));
                keys.collect::<Result<_, _>>()?
            }
            Self::Headers(headers) => {
                let names = std::collections::BTreeSet::from_iter(headers.iter().map(|header| &*header.key));
                Vec::from_iter(names.into_iter().map(Val::string))
            }
            Self::Built(ref entries) => entries
                .iter()
                .map(|(key, _)| key.copied(context))
                .collect::<Result<_, _>>()?,
        };
        context.count_elements(keys.len())?;
        Ok(keys)
    }

    pub(crate) fn entries(&self, context: &Context<'_>) -> Result<Vec<(Val<'a>, Val<'a>)>, Problem> {
        let keys = self.keys(context)?;
        let values: Result<Vec<Val<'a>>, Problem> = match *self {
            Self::Stored(map, own) => {
                let schema = own.and_then(Schema::value_schema);
                map.iter()
                    .map(|(_, value)| Stored { value, schema }.read(context))
                    .collect()
            }
            Self::Built(ref entries) => entries.iter().map(|(_, value)| value.copied(context)).collect(),
            Self::Struct(_) | Self::Headers(_) => keys.iter().map(|key| self.get(key, context)).collect(),
        };
        Ok(keys.into_iter().zip(values?).collect())
    }

    pub(crate) fn get(&self, key: &Val<'_>, context: &Context<'_>) -> Outcome<'a> {
        match (self, key) {
            (&Self::Struct(fields), Val::String(name)) => {
                field(fields, name).ok_or(Problem::MissingField)?.read(context)
            }
            (&Self::Headers(headers), Val::String(name)) => {
                header(headers, name).ok_or(Problem::MissingKey)?.read(context)
            }
            (Self::Struct(_) | Self::Headers(_), _) | (_, Val::Null) => {
                Err(Problem::types([&Val::Map(self.clone()), key]))
            }
            (&Self::Stored(map, own), _) => {
                let schema = own.and_then(Schema::key_schema);
                let keys = map
                    .iter()
                    .map(|(value, _)| Stored { value, schema }.read(context));
                let found = operators::position(keys, key, context)?.and_then(|index| map.iter().nth(index));
                let (_, value) = found.ok_or(Problem::MissingKey)?;
                let schema = own.and_then(Schema::value_schema);
                Stored { value, schema }.read(context)
            }
            (Self::Built(entries), _) => {
                let keys = entries.iter().map(|(key, _)| Ok(key.borrowed()));
                let index = operators::position(keys, key, context)?.ok_or(Problem::MissingKey)?;
                entries[index].1.copied(context)
            }
        }
    }
}
