//! TimestampConverter: converts between strings, Unix times and the logical types Date, Time and Timestamp.

mod instant;

use std::sync::Arc;

use towpath_connect::config_def::Validator;
use towpath_connect::data::validate;
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConnectRecord, ConnectorError, NullDefaults, ParsedConfig, Result,
    SchemaBuilder, SchemaRef, Struct, Type, Value,
};
use towpath_connector_kit::key::{DefineAll, text};
use towpath_java_time::date_format::DateFormat;

use self::instant::{Conversion, Form, Precision, TargetSchemas};
use super::schema_cache::SchemaCache;
use super::side::{Side, require_map, require_struct};
use super::timestamp_router::week_year_warning;

const FIELD: &str = "field";
const TARGET_TYPE: &str = "target.type";
const FORMAT: &str = "format";
const UNIX_PRECISION: &str = "unix.precision";
const PURPOSE: &str = "converting timestamp formats";

/// Converts one field or the whole value.
#[derive(Debug)]
pub(super) struct TimestampConverter {
    side: Side,
    /// The field to convert, or `None` to convert the whole value.
    field: Option<String>,
    conversion: Conversion,
    null_defaults: NullDefaults,
    plans: SchemaCache<Arc<Plan>>,
}

/// The precomputed changes for structs of one schema.
#[derive(Debug)]
struct Plan {
    schema: SchemaRef,
    /// The index of the field to be converted.
    converted: Option<usize>,
}

pub(super) fn config_def() -> ConfigDef {
    let def = ConfigDef::new().warn_with(|config| week_year_warning(config, FORMAT));
    def.define_all([
        text(FIELD, "")
            .high()
            .doc("The field to be converted; empty for the whole value."),
        ConfigKey::string(TARGET_TYPE)
            .valid(Validator::OneOf(&["string", "unix", "Date", "Time", "Timestamp"]))
            .high()
            .doc("The representation to convert to."),
        text(FORMAT, "")
            .doc("A Java `SimpleDateFormat` pattern, applied in UTC. Required to parse or produce strings."),
        text(UNIX_PRECISION, "milliseconds")
            .valid(Validator::OneOf(&[
                "nanoseconds",
                "microseconds",
                "milliseconds",
                "seconds",
            ]))
            .low()
            .doc("The unit of Unix timestamps that are read or written."),
        NullDefaults::replace_key(),
    ])
}

impl TimestampConverter {
    pub(super) fn new(side: Side, config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        let field = parsed.string(FIELD);
        Ok(Self {
            side,
            field: Some(field.to_owned()).filter(|field| !field.is_empty()),
            conversion: conversion(&parsed)?,
            null_defaults: NullDefaults::from_replace_key(&parsed),
            plans: SchemaCache::new(),
        })
    }

    fn with_schema(&mut self, schema: SchemaRef, value: Value) -> Result<(Option<SchemaRef>, Value)> {
        let Some(field) = &self.field else {
            let form = Form::from_schema(&schema)?;
            let converted = self.conversion.convert(form, value)?;
            return Ok((Some(self.conversion.schemas.get(schema.is_optional())), converted));
        };

        let value = match value {
            Value::Null => None,
            other => Some(require_struct(other, PURPOSE)?),
        };
        let conversion = &mut self.conversion;
        let plan = self
            .plans
            .get_or_make(&schema, |schema| plan(schema, field, conversion))?;
        let Some(value) = value else {
            return Ok((Some(SchemaRef::clone(&plan.schema)), Value::Null));
        };

        let mut values = value.into_values();
        self.null_defaults.replace(schema.fields(), &mut values);
        if let Some(index) = plan.converted {
            let form = Form::from_schema(&schema.fields()[index].schema)?;
            let converted = conversion.convert(form, std::mem::take(&mut values[index]))?;
            let field = &plan.schema.fields()[index];
            validate::named(&validate::Place::Field(&field.name), &field.schema, &converted)?;
            values[index] = converted;
        }

        super::check_required(plan.schema.fields(), &values)?;
        let value = Struct::of(SchemaRef::clone(&plan.schema), values)?;
        Ok((Some(SchemaRef::clone(&plan.schema)), Value::Struct(value)))
    }

    fn schemaless(&mut self, value: Value) -> Result<Value> {
        let Some(field) = &self.field else {
            return self.conversion.convert_any(value);
        };
        if value.is_null() {
            return Ok(value);
        }
        let mut map = require_map(value, PURPOSE)?;
        let before = map.get(field).cloned().unwrap_or_default();
        let converted = self.conversion.convert_any(before)?;
        map.insert(Value::from(field.as_str()), converted);
        Ok(Value::Map(map))
    }
}

impl Transform for TimestampConverter {
    fn apply(&mut self, mut record: ConnectRecord, origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        let is_kept = self.apply_in_place(&mut record, origin)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_in_place(&mut self, record: &mut ConnectRecord, _origin: RecordOrigin) -> Result<bool> {
        let (schema, value) = self.side.take(record);
        let (schema, value) = match schema {
            Some(schema) => self.with_schema(schema, value)?,
            None => (None, self.schemaless(value)?),
        };
        self.side.put(record, schema, value);
        Ok(true)
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

fn conversion(parsed: &ParsedConfig) -> Result<Conversion> {
    let target = Form::from_name(parsed.string(TARGET_TYPE));
    let pattern = parsed.string(FORMAT);
    if target == Form::String && pattern.is_empty() {
        return Err(ConnectorError::config(
            "TimestampConverter requires format option to be specified when using string timestamps",
        ));
    }

    let format = if pattern.is_empty() {
        None
    } else {
        Some(DateFormat::new(pattern).map_err(|problem| {
            ConnectorError::config(format!(
                "Invalid value java.lang.IllegalArgumentException: {problem} for configuration TimestampConverter \
                 requires a SimpleDateFormat-compatible pattern for string timestamps: {pattern}"
            ))
        })?)
    };

    Ok(Conversion {
        target,
        pattern: pattern.to_owned(),
        format,
        precision: Precision::from_name(parsed.string(UNIX_PRECISION)),
        schemas: TargetSchemas::new(target)?,
        last_text: None,
    })
}

/// Computes the output schema. Only the converted field's schema changes.
fn plan(schema: &SchemaRef, name: &str, conversion: &Conversion) -> Result<Arc<Plan>> {
    if schema.kind() != Type::Struct {
        return Err(ConnectorError::data("Cannot list fields on non-struct type"));
    }
    let mut builder =
        SchemaBuilder::copy_basics(schema, SchemaBuilder::new_struct()).with_optional(schema.is_optional());
    let mut converted = None;
    for field in schema.fields() {
        let field_schema = if field.name.as_ref() == name {
            converted = Some(field.index);
            conversion.schemas.get(field.schema.is_optional())
        } else {
            SchemaRef::clone(&field.schema)
        };
        builder = builder.field(Arc::clone(&field.name), field_schema);
    }
    Ok(Arc::new(Plan {
        schema: builder.build()?,
        converted,
    }))
}

#[cfg(test)]
mod tests;
