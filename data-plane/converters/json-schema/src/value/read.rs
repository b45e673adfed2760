//! Parses JSON into values of a Connect schema in a single pass. As in Confluent's converter, unknown properties are
//! ignored, and a missing property leaves its field null even if it is required. A value of the wrong type is rejected.

use std::borrow::Cow;

use bytestring::ByteString;
use towpath_connect::data::{java_text, validate};
use towpath_connect::{ConnectorError, Field, Map, NullDefaults, Schema, SchemaRef, Struct, Type, Value};
use towpath_json::{Cursor, Kind, ReadError, read_scalar};
use towpath_schema_registry::recursion;

use super::choice;
use crate::convert_error::{ConvertError, FieldPath};
use crate::names;
use crate::variant;

type Read<T> = Result<T, ReadError>;

/// Parses a complete JSON document.
///
/// # Errors
/// Fails if the text is not valid JSON or does not match the schema.
pub(crate) fn read(
    text: &ByteString,
    schema: &SchemaRef,
    null_defaults: NullDefaults,
) -> Result<Value, ConvertError> {
    read_as(text, schema, WrongType::Refused, null_defaults)
}

/// Parses a schema's default value. Wrong types are tolerated, so a sloppy default does not make the schema's messages
/// unreadable.
///
/// # Errors
/// See [`read`].
pub(crate) fn read_default(text: &ByteString, schema: &SchemaRef) -> Result<Value, ConvertError> {
    read_as(text, schema, WrongType::Replaced, NullDefaults::All)
}

/// How to handle a value whose type differs from its schema's.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WrongType {
    Refused,
    /// Replace it with 0, false, null or an empty array, as Confluent's converter does.
    Replaced,
}

fn read_as(
    text: &ByteString,
    schema: &SchemaRef,
    wrong_type: WrongType,
    null_defaults: NullDefaults,
) -> Result<Value, ConvertError> {
    let mut cursor = Cursor::with_non_finite_numbers(text);
    let mut reader = ValueReader {
        cursor: &mut cursor,
        path: FieldPath::default(),
        wrong_type,
        null_defaults,
        unexpected_nulls: 0,
    };
    let value = reader.root(schema);
    let path = reader.path;
    value.map_err(|error| match error {
        ReadError::Syntax(error) => ConvertError::Text(ConnectorError::data(error.to_string())),
        ReadError::Data(error) => ConvertError::Conversion(path.locate(error)),
    })
}

struct ValueReader<'c, 'a> {
    cursor: &'c mut Cursor<'a>,
    path: FieldPath,
    wrong_type: WrongType,
    null_defaults: NullDefaults,
    /// The number of string values that became null because the JSON had a different type.
    unexpected_nulls: usize,
}

impl ValueReader<'_, '_> {
    fn root(&mut self, schema: &SchemaRef) -> Read<Value> {
        let kind = if self.cursor.is_blank() {
            Kind::Missing
        } else {
            self.cursor.kind()?
        };
        let value = self.value_of_kind(schema, kind)?;
        self.cursor.check_root_ended(kind)?;
        Ok(value)
    }

    fn value(&mut self, schema: &SchemaRef) -> Read<Value> {
        let kind = self.cursor.kind()?;
        self.value_of_kind(schema, kind)
    }

    fn value_of_kind(&mut self, schema: &SchemaRef, kind: Kind) -> Read<Value> {
        if kind == Kind::Null {
            self.cursor.null()?;
            return self.null(schema);
        }
        if !is_expected(schema.kind(), kind)
            && let Some(value) = self.read_mismatched_type(schema, kind)?
        {
            return Ok(value);
        }

        let start = self.cursor.position();
        if let Some(value) = read_scalar(self.cursor, schema, kind)? {
            if value.as_integer().is_some()
                && self.wrong_type == WrongType::Refused
                && has_fraction(self.cursor.since(start))
            {
                return Err(wrong_type("a number with a fraction", schema));
            }
            self.unexpected_nulls += usize::from(value.is_null());
            if value.is_null() && schema.kind() == Type::Bytes && kind != Kind::Missing {
                return Err(data(format!(
                    "Invalid bytes field: it is a JSON {}, not Base64 text",
                    kind.name()
                )));
            }
            return Ok(value);
        }

        match schema.kind() {
            Type::Array => self.array(schema, kind),
            Type::Map if names::is_object_map(schema) => self.object(schema, kind),
            Type::Map => self.entries(schema, kind),
            _ if names::is_union(schema) => self.choice(schema, kind),
            _ if variant::is_variant(schema) => variant::read(self.cursor, schema),
            _ => self.structure(schema, kind),
        }
    }

    /// Handles a value whose JSON type differs from its schema's. Returns `None`, without consuming the value, if it
    /// should be replaced.
    #[cold]
    fn read_mismatched_type(&mut self, schema: &Schema, kind: Kind) -> Read<Option<Value>> {
        if recursion::is_placeholder(schema) {
            return Err(data(recursion::TOO_DEEP.to_owned()));
        }

        // Read a number or boolean as its text instead of losing it. Such a value comes from a numeric enum, or from a
        // producer that ignored its schema.
        if schema.kind() == Type::String && matches!(kind, Kind::Number | Kind::Boolean) {
            let start = self.cursor.position();
            self.cursor.skip()?;
            return Ok(Some(Value::string(self.cursor.since(start))));
        }
        if self.wrong_type == WrongType::Replaced {
            return Ok(None);
        }

        // JSON cannot express NaN or infinity, so converters write them as strings.
        let text = (kind == Kind::String).then(|| self.cursor.text()).transpose()?;
        let text = text.filter(|text| matches!(&**text, "NaN" | "Infinity" | "-Infinity"));
        let number = text.and_then(|text| match schema.kind() {
            Type::Float32 => java_text::parse_float32(&text).map(Value::Float32),
            Type::Float64 => java_text::parse_float64(&text).map(Value::Float64),
            _ => None,
        });
        number
            .map(Some)
            .ok_or_else(|| wrong_type(&format!("a JSON {}", kind.name()), schema))
    }

    fn array(&mut self, schema: &Schema, kind: Kind) -> Read<Value> {
        let element_schema = schema.value_schema().ok_or_else(untyped)?;
        let mut elements = Vec::new();
        match kind {
            Kind::Array => {
                if self.cursor.open(b']', 0)? {
                    return Ok(Value::Array(elements));
                }
                loop {
                    elements.push(self.value(element_schema)?);
                    if self.cursor.closed(b']')? {
                        break;
                    }
                }
            }
            // An object's values are treated as array elements.
            Kind::Object => {
                if self.cursor.open(b'}', 0)? {
                    return Ok(Value::Array(elements));
                }
                loop {
                    self.cursor.member_name()?;
                    elements.push(self.value(element_schema)?);
                    if self.cursor.closed(b'}')? {
                        break;
                    }
                }
            }
            Kind::Missing => {}
            Kind::String | Kind::Number | Kind::Boolean | Kind::Null => self.cursor.skip()?,
        }
        Ok(Value::Array(elements))
    }

    fn object(&mut self, schema: &Schema, kind: Kind) -> Read<Value> {
        if kind != Kind::Object {
            return Err(data(format!(
                "Maps with string fields should be encoded as JSON objects, but found {}",
                kind.name()
            )));
        }
        let value_schema = schema.value_schema().ok_or_else(untyped)?;
        let mut entries = Vec::new();
        if !self.cursor.open(b'}', 0)? {
            loop {
                let name = self.cursor.member_name_slice()?;
                entries.push((Value::String(name), self.value(value_schema)?));
                if self.cursor.closed(b'}')? {
                    break;
                }
            }
        }
        Ok(Value::Map(Map::from_entries(entries)))
    }

    fn entries(&mut self, schema: &Schema, kind: Kind) -> Read<Value> {
        if kind != Kind::Array {
            return Err(data(format!(
                "Maps with non-string fields should be encoded as JSON array of objects, but found {}",
                kind.name()
            )));
        }
        let mut entries = Vec::new();
        if !self.cursor.open(b']', 0)? {
            loop {
                entries.push(self.entry(schema)?);
                if self.cursor.closed(b']')? {
                    break;
                }
            }
        }
        Ok(Value::Map(Map::from_entries(entries)))
    }

    fn entry(&mut self, schema: &Schema) -> Read<(Value, Value)> {
        let kind = self.cursor.kind()?;
        if kind != Kind::Object {
            return Err(data(format!(
                "Found invalid map entry instead of object: {}",
                kind.name()
            )));
        }

        let key_schema = schema.key_schema().ok_or_else(untyped)?;
        let value_schema = schema.value_schema().ok_or_else(untyped)?;
        let mut key = None;
        let mut value = None;
        let mut length = 0;
        if !self.cursor.open(b'}', 0)? {
            loop {
                length += 1;
                match self.cursor.member_name()?.as_ref() {
                    names::KEY => key = Some(self.value(key_schema)?),
                    names::VALUE => value = Some(self.value(value_schema)?),
                    _ => self.cursor.skip()?,
                }
                if self.cursor.closed(b'}')? {
                    break;
                }
            }
        }

        if length != 2 {
            return Err(data(format!(
                "Found invalid map entry, expected length 2 but found :{length}"
            )));
        }
        Ok((
            key.map_or_else(|| self.missing(key_schema), Ok)?,
            value.map_or_else(|| self.missing(value_schema), Ok)?,
        ))
    }

    fn choice(&mut self, schema: &SchemaRef, kind: Kind) -> Read<Value> {
        let chosen = choice::field(schema, self.cursor, kind)?;
        let field = chosen.ok_or_else(|| {
            data(format!(
                "Did not find matching oneof field for data: it is a JSON {}",
                kind.name()
            ))
        })?;
        self.cursor.make_room(schema.fields().len())?;
        let mut values = vec![Value::Null; schema.fields().len()];
        values[field.index] = self.value_of_kind(&field.schema, kind)?;
        Ok(Value::Struct(Struct::of(SchemaRef::clone(schema), values)?))
    }

    fn structure(&mut self, schema: &SchemaRef, kind: Kind) -> Read<Value> {
        if kind != Kind::Object {
            return Err(data(format!(
                "Structs should be encoded as JSON objects, but found {}",
                kind.name()
            )));
        }

        let fields = schema.fields();
        self.cursor.make_room(fields.len())?;
        let mut values = vec![Value::Null; fields.len()];
        let mut others = AdditionalProperties::new(schema);

        // The fields that are present, and were read as null. Unlike missing ones, they must not get their defaults.
        let mut nulls = Vec::new();
        // Properties usually arrive in field order, so try the next field first.
        let mut next = 0;
        if !self.cursor.open(b'}', 0)? {
            loop {
                let name = self.cursor.member_name()?;
                let field = match fields.get(next) {
                    Some(field) if field.name.as_ref() == name => Some(field),
                    _ => schema.field(&name),
                };
                match field {
                    Some(field) => {
                        next = field.index + 1;
                        let value = self.field(field);
                        let value = value.inspect_err(|_| self.path.push(&field.name))?;
                        if value.is_null() && field.schema.default_value().is_some() {
                            nulls.push(field.index);
                        }
                        values[field.index] = value;
                    }
                    None => others.read(self.cursor, name)?,
                }
                if self.cursor.closed(b'}')? {
                    break;
                }
            }
        }

        others.put(&mut values);
        for (value, field) in values.iter_mut().zip(fields) {
            if value.is_null() && !nulls.contains(&field.index) {
                *value = self.missing(&field.schema)?;
            }
        }
        Ok(Value::Struct(Struct::of(SchemaRef::clone(schema), values)?))
    }

    fn field(&mut self, field: &Field) -> Read<Value> {
        let nulls_before = self.unexpected_nulls;
        let value = self.value(&field.schema)?;
        // Kafka Connect accepts null for a required field but not for a required element, so validate collections.
        if self.unexpected_nulls > nulls_before && matches!(value, Value::Array(_) | Value::Map(_)) {
            validate::named(&validate::Place::Field(&field.name), &field.schema, &value)?;
        }
        Ok(value)
    }

    fn null(&mut self, schema: &Schema) -> Read<Value> {
        if schema.default_value().is_none() && !schema.is_optional() {
            return Err(data(format!(
                "Invalid null value for required {} field",
                schema.kind()
            )));
        }
        if schema.is_optional() && self.null_defaults.replacement(schema).is_none() {
            return Ok(Value::Null);
        }
        self.missing(schema)
    }

    /// Returns the value for a missing property.
    fn missing(&mut self, schema: &Schema) -> Read<Value> {
        match schema.default_value() {
            Some(default) => Ok(self.cursor.copy(default)?),
            None => Ok(Value::Null),
        }
    }
}

/// Collects an object's properties that match no field.
struct AdditionalProperties<'s> {
    /// The struct field that stores the additional properties, if the schema has one.
    field: Option<&'s Field>,
    members: Vec<(Value, Value)>,
}

impl<'s> AdditionalProperties<'s> {
    fn new(schema: &'s Schema) -> Self {
        Self {
            field: schema
                .fields()
                .last()
                .filter(|field| variant::is_additional(field)),
            members: Vec::new(),
        }
    }

    fn read(&mut self, cursor: &mut Cursor<'_>, name: Cow<'_, str>) -> Read<()> {
        match self.field.and_then(|field| field.schema.value_schema()) {
            Some(_) if name == variant::ADDITIONAL => {
                return Err(variant::name_is_taken("JSON payload contains a property named").into());
            }
            Some(schema) => {
                let value = variant::read(cursor, schema)?;
                self.members.push((Value::string(name.into_owned()), value));
            }
            None => cursor.skip()?,
        }
        Ok(())
    }

    fn put(self, values: &mut [Value]) {
        if let Some(field) = self.field
            && !self.members.is_empty()
        {
            values[field.index] = Value::Map(Map::from_entries(self.members));
        }
    }
}

/// Whether the JSON type matches the Connect type. Bytes, maps and structs do their own checks.
#[inline]
fn is_expected(wanted: Type, kind: Kind) -> bool {
    let expected = match wanted {
        Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64 | Type::Float32 | Type::Float64 => Kind::Number,
        Type::Boolean => Kind::Boolean,
        Type::String => Kind::String,
        Type::Array => Kind::Array,
        Type::Bytes | Type::Map | Type::Struct => return true,
    };
    kind == expected || kind == Kind::Missing
}

/// Whether a number has a nonzero fraction. JSON Schema treats `1.0` and `1e3` as integers.
fn has_fraction(number: &str) -> bool {
    number.bytes().any(|byte| matches!(byte, b'.' | b'e' | b'E'))
        && number
            .trim()
            .parse::<f64>()
            .is_ok_and(|number| number.fract() != 0.0)
}

#[cold]
fn wrong_type(found: &str, schema: &Schema) -> ReadError {
    data(format!(
        "the message has {found} where its schema has {}",
        schema.kind()
    ))
}

fn untyped() -> ReadError {
    data("the schema of an array or map does not say what its elements are".to_owned())
}

fn data(message: String) -> ReadError {
    ReadError::Data(ConnectorError::data(message))
}
