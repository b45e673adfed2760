//! Reads one returned JSON value, guided by the value that was sent in its place and by its output schema. Unlike
//! JsonConverter, it refuses a value that does not fit instead of coercing it. Errors never quote a value.

use std::cell::OnceCell;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value as Json;
use towpath_connect::data::logical;
use towpath_connect::{
    ConnectRecord, ConnectorError, Header, Map, Result, Schema, SchemaRef, Struct, Type, Value,
};
use towpath_connector_kit::change_events::Placeholder;

use super::precision::{self, Handling, Precision};
use crate::records::number::{self, Exact};
use crate::records::plain;

type Members = serde_json::Map<String, Json>;

static NULL: Value = Value::Null;

/// A value that was sent to the transform. Null stands in where the transform has added a value.
#[derive(Clone, Copy)]
pub(super) struct Sent<'a> {
    pub(super) schema: Option<&'a SchemaRef>,
    pub(super) value: &'a Value,
}

impl<'a> Sent<'a> {
    pub(super) fn key(record: &'a ConnectRecord) -> Self {
        Self::new(record.key_schema.as_ref(), Some(&record.key))
    }

    pub(super) fn value(record: &'a ConnectRecord) -> Self {
        Self::new(record.value_schema.as_ref(), Some(&record.value))
    }

    pub(super) fn header(header: &'a Header) -> Self {
        Self::new(header.schema.as_ref(), Some(&header.value))
    }

    pub(super) fn new(schema: Option<&'a SchemaRef>, value: Option<&'a Value>) -> Self {
        Self {
            schema,
            value: value.unwrap_or(&NULL),
        }
    }

    /// Returns an element of this array, or a value of this map.
    fn inner(self, value: Option<&'a Value>) -> Self {
        Self::new(self.schema.and_then(|schema| schema.value_schema()), value)
    }

    fn element(self, index: usize) -> Self {
        match self.value {
            Value::Array(elements) => self.inner(elements.get(index)),
            _ => Self::new(None, None),
        }
    }

    fn entry(self, index: usize) -> (Self, Self) {
        let (key, value) = self.value.as_map().and_then(|map| map.iter().nth(index)).unzip();
        let key_schema = self.schema.and_then(|schema| schema.key_schema());
        (Self::new(key_schema, key), self.inner(value))
    }

    fn member(self, name: &str) -> Self {
        if let Some(map) = self.value.as_map() {
            return self.inner(map.get(name));
        }
        let parent = self.value.as_struct();
        let field = parent
            .map(Struct::schema)
            .or(self.schema)
            .and_then(|schema| schema.field(name));
        let value = parent
            .zip(field)
            .and_then(|(parent, field)| parent.values().get(field.index));
        Self::new(field.map(|field| &field.schema), value)
    }
}

/// Reads the values of one returned record.
pub(super) struct Reader<'a> {
    record: &'a ConnectRecord,
    precision: Precision,
    placeholder: Option<&'a Placeholder>,
    /// The numbers in the sent record that a double may not preserve. They are collected on first use.
    long_numbers: OnceCell<Vec<String>>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        record: &'a ConnectRecord,
        precision: Precision,
        placeholder: Option<&'a Placeholder>,
    ) -> Self {
        Self {
            record,
            precision,
            placeholder,
            long_numbers: OnceCell::new(),
        }
    }

    pub(super) fn is_unchanged(&self, sent: Sent<'_>, returned: &Json) -> bool {
        plain::json(sent.schema, sent.value).is_ok_and(|sent| self.precision.is_unchanged(&sent, returned))
    }

    pub(super) fn read(
        &self,
        path: &str,
        sent: Sent<'_>,
        schema: Option<&SchemaRef>,
        json: &Json,
    ) -> Result<Value> {
        if (schema.is_none() || Schema::same_option(sent.schema, schema)) && self.is_unchanged(sent, json) {
            return Ok(sent.value.clone());
        }
        // An edit of the placeholder is not an edit of the real value, and a sink would write it over that value.
        if let Some(placeholder) = self
            .placeholder
            .filter(|placeholder| placeholder.matches(sent.value))
        {
            return keep_placeholder(placeholder, path, sent, schema);
        }

        let Some(schema) = schema else {
            return match json {
                Json::Array(pairs) if is_pair_map(sent.value) && pairs.iter().all(is_pair) => {
                    self.pairs(path, sent, None, pairs)
                }
                Json::Array(elements) => self.array(path, sent, None, elements),
                Json::Object(members) => self.map(path, sent, None, members),
                scalar => self.scalar(path, sent, None, scalar),
            };
        };

        let has_string_keys = || schema.key_schema().is_none_or(|keys| keys.kind() == Type::String);
        match (schema.kind(), json) {
            (_, Json::Null) if schema.is_optional() => Ok(Value::Null),
            (Type::Struct, Json::Object(members)) => self.structure(path, sent, schema, members),
            (Type::Array, Json::Array(elements)) => self.array(path, sent, schema.value_schema(), elements),
            (Type::Map, Json::Object(members)) if has_string_keys() => {
                self.map(path, sent, schema.value_schema(), members)
            }
            (Type::Map, Json::Array(pairs)) if pairs.iter().all(is_pair) => {
                self.pairs(path, sent, Some(schema), pairs)
            }
            _ => self.scalar(path, sent, Some(schema), json),
        }
    }

    fn structure(&self, path: &str, sent: Sent<'_>, schema: &SchemaRef, members: &Members) -> Result<Value> {
        // These are configuration errors, because they tend to affect every record, and skipping would lose them all.
        if let Some(name) = members.keys().find(|name| schema.field(name).is_none()) {
            return Err(ConnectorError::config(format!(
                "the transform returned the field `{path}.{name}`, which the record's schema lacks; declare it in the \
                 `schemas` of the `started` message, for example as \"{path}.{name}\": {{\"type\": \"string\"}}"
            )));
        }

        let mut values = Vec::with_capacity(schema.fields().len());
        for field in schema.fields() {
            let path = format!("{path}.{}", field.name);
            let sent = sent.member(&field.name);
            values.push(match members.get(&*field.name) {
                Some(json) => self.read(&path, sent, Some(&field.schema), json)?,
                None if sent.schema.is_none() => self.read(&path, sent, Some(&field.schema), &Json::Null)?,
                None => {
                    return Err(ConnectorError::config(format!(
                        "the transform did not return the field `{path}`; to remove it from the schema, declare \
                         \"{path}\": null in the `schemas` of the `started` message"
                    )));
                }
            });
        }
        Struct::of(schema.clone(), values).map(Value::Struct)
    }

    fn array(
        &self,
        path: &str,
        sent: Sent<'_>,
        items: Option<&SchemaRef>,
        elements: &[Json],
    ) -> Result<Value> {
        let path = format!("{path}[]");
        let read = |(index, json)| self.read(&path, sent.element(index), items, json);
        let elements = elements.iter().enumerate().map(read);
        elements.collect::<Result<_>>().map(Value::Array)
    }

    fn map(
        &self,
        path: &str,
        sent: Sent<'_>,
        values: Option<&SchemaRef>,
        members: &Members,
    ) -> Result<Value> {
        let path = format!("{path}[]");
        let mut entries = Vec::with_capacity(members.len());
        for (name, json) in members {
            let value = self.read(&path, sent.member(name), values, json)?;
            entries.push((Value::from(name.as_str()), value));
        }
        Ok(Value::Map(Map::of_distinct(entries)))
    }

    fn pairs(&self, path: &str, sent: Sent<'_>, schema: Option<&Schema>, pairs: &[Json]) -> Result<Value> {
        let path = format!("{path}[]");
        let mut entries = Vec::with_capacity(pairs.len());
        for (index, pair) in pairs.iter().enumerate() {
            let (sent_key, sent_value) = sent.entry(index);
            let key = self.read(&path, sent_key, schema.and_then(Schema::key_schema), &pair[0])?;
            let value = self.read(&path, sent_value, schema.and_then(Schema::value_schema), &pair[1])?;
            entries.push((key, value));
        }
        Ok(Value::Map(Map::from_entries(entries)))
    }

    fn scalar(&self, path: &str, sent: Sent<'_>, schema: Option<&Schema>, json: &Json) -> Result<Value> {
        // A field that only gets another schema must not lose digits in the plugin's JSON parser either.
        let original = plain::json(sent.schema, sent.value).ok();
        let unchanged = original
            .as_ref()
            .filter(|original| self.precision.is_unchanged(original, json));
        let json = unchanged.unwrap_or(json);

        let value = match schema {
            Some(schema) => convert(schema, json).ok_or_else(|| mismatch(path, schema, json))?,
            None => plain::value(path, json.clone())?,
        };
        let Some(returned) = json.as_number().filter(|_| unchanged.is_none()) else {
            return Ok(value);
        };
        let returned = returned.as_str();

        if let Some(Json::Number(original)) = &original
            && !is_float(sent.value)
            && self.precision.handling(original.as_str()) == Handling::Unknown
            && number::is_rounding(original.as_str(), returned)
        {
            // This is a configuration error, because a field such as `ts_ns` is in every record.
            return Err(ConnectorError::config(format!(
                "cannot tell whether the transform changed `{path}` or its JSON library rounded it; copy the member \
                 `{}` of the request's record to the record that the transform returns",
                precision::MEMBER
            )));
        }
        if !is_float(&value) && self.may_be_rounded(returned) {
            return Err(ConnectorError::data(format!(
                "the transform returned a number as `{path}` that had more than 15 digits, which floating-point \
                 arithmetic may have rounded; round it, or return its exact digits as a string"
            )));
        }
        Ok(value)
    }

    /// Whether a new number may be a rounded result, or the rounded copy of a number elsewhere in the record.
    fn may_be_rounded(&self, returned: &str) -> bool {
        let is_inexact = |text: &str| self.precision.handling(text) != Handling::Exact;
        if !is_inexact(returned) {
            return false;
        }

        let mut numbers = self.long_numbers().iter();
        if numbers
            .clone()
            .any(|sent| is_inexact(sent) && number::is_rounding(sent, returned))
        {
            return true;
        }
        is_long(returned) && !numbers.any(|sent| number::is_equal(sent, returned))
    }

    fn long_numbers(&self) -> &[String] {
        self.long_numbers.get_or_init(|| {
            let headers = self.record.headers.iter().map(Sent::header);
            let parts = [Sent::key(self.record), Sent::value(self.record)]
                .into_iter()
                .chain(headers);
            let mut waiting: Vec<_> = parts
                .filter_map(|part| plain::json(part.schema, part.value).ok())
                .collect();

            let mut numbers = Vec::new();
            while let Some(json) = waiting.pop() {
                match json {
                    Json::Number(number) if is_long(number.as_str()) => numbers.push(number.to_string()),
                    Json::Array(elements) => waiting.extend(elements),
                    Json::Object(members) => waiting.extend(members.into_values()),
                    Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {}
                }
            }
            numbers
        })
    }
}

/// Returns the placeholder that was sent in a field, in the form for the field's output schema.
fn keep_placeholder(
    placeholder: &Placeholder,
    path: &str,
    sent: Sent<'_>,
    schema: Option<&SchemaRef>,
) -> Result<Value> {
    let Some(output) = schema.filter(|_| !Schema::same_option(sent.schema, schema)) else {
        return Ok(sent.value.clone());
    };
    match (output.kind(), output.name()) {
        (Type::String, _) => Ok(placeholder.text().into()),
        (Type::Bytes, None) => Ok(Value::Bytes(placeholder.text().to_owned().into())),
        _ => Err(ConnectorError::data(format!(
            "`{path}` has the placeholder for a large value that the update did not change, and the type that the \
             transform declares cannot hold it; give the table `REPLICA IDENTITY FULL`"
        ))),
    }
}

fn is_long(text: &str) -> bool {
    Exact::parse(text).is_some_and(|exact| exact.exceeds_double())
}

fn is_float(value: &Value) -> bool {
    matches!(value, Value::Float32(_) | Value::Float64(_))
}

fn is_pair(json: &Json) -> bool {
    json.as_array().is_some_and(|pair| pair.len() == 2)
}

/// Whether this schemaless value is a map that was sent as a list of pairs.
fn is_pair_map(value: &Value) -> bool {
    value.as_map().is_some_and(|map| !plain::is_object(None, map))
}

/// Converts a scalar to the schema's type. Returns `None` if it does not fit.
fn convert(schema: &Schema, json: &Json) -> Option<Value> {
    // A string may stand for a number, so that a plugin can return digits that its JSON library would round.
    let text = json.as_number().map(serde_json::Number::as_str).or(json.as_str());
    let exact = || Exact::parse(text?);
    let integer = || exact()?.to_integer();
    let int32 = || i32::try_from(integer()?).ok();
    // Only a string such as "NaN" or "Infinity" may yield a float that is not finite. A number has overflowed.
    let fits = |is_finite: bool| is_finite || exact().is_none();

    Some(match (schema.name(), schema.kind()) {
        (Some(logical::DECIMAL), _) => {
            Value::Decimal(exact()?.to_decimal(logical::decimal_scale(schema).ok()?)?)
        }
        (Some(logical::DATE), _) => Value::Instant(logical::days_to_date(int32()?)),
        (Some(logical::TIME), _) => Value::Instant(logical::millis_to_time(int32()?).ok()?),
        (Some(logical::TIMESTAMP), _) => Value::Instant(integer()?),
        (_, Type::Int8) => Value::Int8(integer()?.try_into().ok()?),
        (_, Type::Int16) => Value::Int16(integer()?.try_into().ok()?),
        (_, Type::Int32) => Value::Int32(int32()?),
        (_, Type::Int64) => Value::Int64(integer()?),
        (_, Type::Float32) => Value::Float32(text?.parse().ok().filter(|n: &f32| fits(n.is_finite()))?),
        (_, Type::Float64) => Value::Float64(text?.parse().ok().filter(|n: &f64| fits(n.is_finite()))?),
        (_, Type::Boolean) => Value::Boolean(json.as_bool()?),
        (_, Type::String) => Value::from(json.as_str()?),
        (_, Type::Bytes) => Value::Bytes(BASE64_STANDARD.decode(json.as_str()?).ok()?.into()),
        (_, Type::Array | Type::Map | Type::Struct) => return None,
    })
}

fn mismatch(path: &str, schema: &Schema, json: &Json) -> ConnectorError {
    let returned = match json {
        Json::Null => "null",
        Json::Bool(_) => "a boolean",
        Json::Number(_) => "a number",
        Json::String(_) => "a string",
        Json::Array(_) => "an array",
        Json::Object(_) => "an object",
    };
    let expected = match (schema.name(), schema.kind()) {
        _ if json.is_null() => "a required field".to_owned(),
        (Some(logical::DECIMAL), _) => {
            let scale = schema.parameter(logical::SCALE).unwrap_or("unknown");
            format!("a decimal with the scale {scale}")
        }
        (Some(logical::DATE), _) => "a date in whole days since 1970".to_owned(),
        (Some(logical::TIME), _) => "a time in whole milliseconds since midnight".to_owned(),
        (Some(logical::TIMESTAMP), _) => "a timestamp in whole milliseconds since 1970".to_owned(),
        (_, Type::Bytes) => "bytes in Base64".to_owned(),
        (_, kind) => format!("the type {kind}"),
    };
    ConnectorError::data(format!(
        "the transform returned {returned} as `{path}`, which does not fit {expected}; return a value that fits, or \
         declare another schema in the `schemas` of the `started` message"
    ))
}
