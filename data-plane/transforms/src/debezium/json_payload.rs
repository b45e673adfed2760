//! Expands a JSON string payload into a value with an inferred schema. The schema is Debezium's, unless Debezium would
//! lose a value or fail to expand the payload. All elements of an array must agree on the type of each field.

use std::collections::HashMap;
use std::sync::Arc;

use indexmap::IndexMap;
use serde_json::{Number, Value as Json};
use towpath_connect::{ConfigKey, Schema, SchemaBuilder, SchemaRef, Struct, Type, Value};
use towpath_connector_kit::key::flag;

pub(super) const OPTIONAL_ELEMENTS: &str = "json.array.elements.optional";

/// The reason that a payload could not be expanded.
type ExpandError = String;

/// How schemas are inferred.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Options {
    /// Whether null fields are kept, as optional BYTES fields.
    pub(super) keeps_nulls: bool,
    /// Whether empty arrays are kept, as arrays of strings.
    pub(super) keeps_empty_arrays: bool,
    /// Whether the objects in an array are optional even if they differ.
    pub(super) has_optional_elements: bool,
}

pub(super) fn optional_elements_key() -> ConfigKey {
    flag(OPTIONAL_ELEMENTS, false).low().doc(
        "Whether the objects in a JSON array always get an optional schema. Otherwise it is required if the objects \
         differ, as in Debezium, and a schema registry may reject that change. Towpath only.",
    )
}

/// Parses a payload as a JSON object.
pub(super) fn read(text: &str) -> Result<Json, ExpandError> {
    // Reject anything but an object, because Debezium does not expand top-level arrays either.
    if !text.starts_with('{') {
        return Err("it is not a JSON object".to_owned());
    }
    // serde_json rejects documents nested more than 128 levels deep.
    serde_json::from_str(text).map_err(|_| "it is not valid JSON".to_owned())
}

/// Infers the schema of a document. `name`, if any, is the name of the outermost struct and the prefix for the names
/// of nested structs.
pub(super) fn schema(
    name: Option<&str>,
    document: &Json,
    options: Options,
) -> Result<SchemaRef, ExpandError> {
    let mut inference = Inference {
        options,
        differing: HashMap::new(),
    };
    let schema = inference.schema(name, &[document])?;
    schema.ok_or_else(|| "it has no schema".to_owned())
}

/// Converts a document to a value of the inferred schema.
pub(super) fn value(json: &Json, schema: &SchemaRef) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Boolean(*value),
        Json::String(text) => Value::string(text.as_str()),
        Json::Number(number) => match (schema.kind(), integer(number)) {
            (Type::Int32, Some(n)) => Value::Int32(i32::try_from(n).unwrap_or_default()),
            (Type::Int64, Some(n)) => Value::Int64(n),
            _ => Value::Float64(number.as_str().parse().unwrap_or(f64::NAN)),
        },
        Json::Array(elements) => {
            let of = schema.value_schema().unwrap_or(schema);
            Value::Array(elements.iter().map(|element| value(element, of)).collect())
        }
        Json::Object(members) => {
            let fields = schema.fields().iter();
            let values = fields.map(|field| {
                let member = members.get(field.name.as_ref());
                member.map_or(Value::Null, |member| value(member, &field.schema))
            });
            Struct::of(Arc::clone(schema), values.collect()).map_or(Value::Null, Value::Struct)
        }
    }
}

/// The inference of one document's schema.
struct Inference {
    options: Options,
    /// The results of [`Self::objects_differ`], by the address of the array. Without them, each level of nested arrays
    /// would double the work.
    differing: HashMap<*const Json, bool>,
}

impl Inference {
    /// Infers one schema for all values at the same position. Returns `None` if the field is omitted, because they are
    /// all null or empty arrays.
    fn schema(&mut self, name: Option<&str>, samples: &[&Json]) -> Result<Option<SchemaRef>, ExpandError> {
        let mut samples = samples.to_vec();
        samples.retain(|sample| !sample.is_null());

        match common_kind(&samples)? {
            None => Ok(self.options.keeps_nulls.then(|| Schema::optional(Type::Bytes))),
            Some(Type::Array) => self.array(name, &samples),
            Some(Type::Struct) => built(self.object(name, &samples)?.optional()).map(Some),
            Some(primitive) => Ok(Some(Schema::optional(primitive))),
        }
    }

    fn object(&mut self, name: Option<&str>, objects: &[&Json]) -> Result<SchemaBuilder, ExpandError> {
        let mut fields: IndexMap<&str, Vec<&Json>> = IndexMap::new();
        for (field, value) in objects.iter().filter_map(|object| object.as_object()).flatten() {
            fields.entry(field).or_default().push(value);
        }

        let mut builder = SchemaBuilder::new_struct();
        if let Some(name) = name {
            builder = builder.name(name);
        }
        for (field, samples) in fields {
            let inner = name.map_or_else(|| field.to_owned(), |name| format!("{name}.{field}"));
            if let Some(schema) = self.schema(Some(&inner), &samples)? {
                builder = builder.field(field, schema);
            }
        }
        Ok(builder)
    }

    fn array(&mut self, name: Option<&str>, arrays: &[&Json]) -> Result<Option<SchemaRef>, ExpandError> {
        let mut arrays: Vec<&Vec<Json>> = arrays.iter().filter_map(|array| array.as_array()).collect();
        arrays.retain(|array| !array.is_empty());
        let elements: Vec<&Json> = arrays.iter().copied().flatten().collect();

        let element = match arrays.first() {
            None if self.options.keeps_empty_arrays => Schema::optional(Type::String),
            None => return Ok(None),
            // Debezium takes the element schema from the first array. A null among the elements needs an optional one.
            Some(first)
                if elements.iter().all(|element| element.is_object()) && self.objects_differ(first) =>
            {
                built(self.object(name, &elements)?)?
            }
            Some(_) => {
                // Pass the field's name on to the element schema only if the elements are objects.
                let name = name.filter(|_| elements.iter().any(|element| element.is_object()));
                let element = self.schema(name, &elements)?;
                element.ok_or_else(|| "the element type of an array cannot be inferred".to_owned())?
            }
        };
        built(SchemaBuilder::array(element).optional()).map(Some)
    }

    /// Whether the objects of an array have different schemas. Debezium merges those into a schema that is not optional.
    fn objects_differ(&mut self, objects: &[Json]) -> bool {
        if self.options.has_optional_elements || objects.len() < 2 {
            return false;
        }
        if let Some(known) = self.differing.get(&objects.as_ptr()) {
            return *known;
        }

        let mut schemas = objects.iter().map(|object| self.schema(None, &[object]));
        let first = schemas.next();
        let differ = schemas.any(|schema| Some(schema) != first);
        self.differing.insert(objects.as_ptr(), differ);
        differ
    }
}

fn built(builder: SchemaBuilder) -> Result<SchemaRef, ExpandError> {
    builder.build().map_err(|error| error.message().to_owned())
}

/// Returns the type that holds all the values exactly, or `None` if there are no values.
fn common_kind(samples: &[&Json]) -> Result<Option<Type>, ExpandError> {
    let Some(first) = samples.first() else {
        return Ok(None);
    };

    let mut kind = kind(first)?;
    for sample in samples {
        kind = common(kind, self::kind(sample)?)
            .ok_or_else(|| "elements of an array are of different types".to_owned())?;
    }

    let is_inexact = |number: i64| number.unsigned_abs() > 1 << f64::MANTISSA_DIGITS;
    let mut integers = samples.iter().filter_map(|sample| integer(sample.as_number()?));
    if kind == Type::Float64 && integers.any(is_inexact) {
        return Err("an array has fractions and an integer that is too large for a double".to_owned());
    }
    Ok(Some(kind))
}

fn kind(json: &Json) -> Result<Type, ExpandError> {
    Ok(match json {
        Json::Null => Type::Bytes,
        Json::Bool(_) => Type::Boolean,
        Json::String(_) => Type::String,
        Json::Array(_) => Type::Array,
        Json::Object(_) => Type::Struct,
        Json::Number(number) => match integer(number) {
            Some(n) if i32::try_from(n).is_ok() => Type::Int32,
            Some(_) => Type::Int64,
            None if is_fraction(number) => Type::Float64,
            None => return Err("an integer in it is longer than 64 bits".to_owned()),
        },
    })
}

/// Returns a type that can hold values of both types.
fn common(one: Type, other: Type) -> Option<Type> {
    match (one, other) {
        _ if one == other => Some(one),
        (Type::Int32, Type::Int64) | (Type::Int64, Type::Int32) => Some(Type::Int64),
        (Type::Int32 | Type::Int64, Type::Float64) | (Type::Float64, Type::Int32 | Type::Int64) => {
            Some(Type::Float64)
        }
        _ => None,
    }
}

fn integer(number: &Number) -> Option<i64> {
    // Parse the text, so that `-0` counts as an integer. serde_json treats it as a float.
    number.as_str().parse().ok()
}

fn is_fraction(number: &Number) -> bool {
    number.as_str().contains(['.', 'e', 'E'])
}
