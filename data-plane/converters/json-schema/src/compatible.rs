//! Checks whether the records of a Connect schema satisfy a registered JSON Schema, for `latest.compatibility.strict`
//! and `id.compatibility.strict`. The two schemas are compared once. Individual records are validated only if the
//! result depends on their values.

use serde_json::Value as Json;
use towpath_connect::data::logical;
use towpath_connect::{ConnectorError, Result, Schema, Type};
use towpath_json::DecimalFormat;

use crate::names;
use crate::schema::document::{Documents, Subschema};
use crate::settings::Settings;
use crate::variant;

/// Limits on the comparison's depth and total work, because `$ref`s can form cycles or expand exponentially.
const MAX_DEPTH: usize = 100;
const MAX_STEPS: usize = 100_000;

/// Keywords that the comparison checks or that constrain nothing. With any other keyword, each record is validated.
const COVERED: [&str; 18] = [
    "type",
    "properties",
    "required",
    "additionalProperties",
    "items",
    "oneOf",
    "anyOf",
    "$ref",
    "$schema",
    "$id",
    "id",
    "$defs",
    "definitions",
    "$comment",
    "title",
    "description",
    "default",
    "examples",
];

/// Whether the values of a Connect schema satisfy a JSON Schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fit {
    /// The result depends on the value or cannot be determined from the schemas.
    Sometimes,
    Always,
}

/// The result of a comparison. The error explains why no value can satisfy the JSON Schema.
type Outcome = std::result::Result<Fit, String>;

/// Checks whether values of the Connect schema `own` always, or only sometimes, satisfy the JSON Schema `registered`.
///
/// # Errors
/// Returns a `Data` error that names the incompatible field if no value of `own` can satisfy `registered`.
pub(crate) fn fit(own: &Schema, registered: &Documents, settings: &Settings) -> Result<Fit> {
    let mut comparison = Comparison {
        registered,
        settings,
        depth: 0,
        steps: 0,
    };
    comparison.nullable(own, &registered.root()).map_err(|reason| {
        ConnectorError::data(format!(
            "Incompatible schema of type 'JSON'. Set latest.compatibility.strict=false (id.compatibility.strict for \
             `use.schema.id`) to disable this check. The records do not satisfy the registered schema: {reason}"
        ))
    })
}

struct Comparison<'d> {
    registered: &'d Documents,
    settings: &'d Settings,
    depth: usize,
    steps: usize,
}

impl<'d> Comparison<'d> {
    fn nullable(&mut self, own: &Schema, subschema: &Subschema<'d>) -> Outcome {
        let fit = self.value(Some(own), subschema)?;
        let has_default = self.settings.null_defaults.replacement(own).is_some();
        if !own.is_optional() || has_default {
            return Ok(fit);
        }
        Ok(fit.min(self.value(None, subschema).unwrap_or(Fit::Sometimes)))
    }

    /// Checks the non-null values of `own` against the JSON Schema at `subschema`. If `own` is `None`, checks null instead.
    fn value(&mut self, own: Option<&Schema>, subschema: &Subschema<'d>) -> Outcome {
        self.steps += 1;
        let has_any_type = own.is_some_and(|own| names::is_union(own) || variant::is_variant(own));
        let keywords = match subschema.json {
            Json::Bool(true) => return Ok(Fit::Always),
            Json::Bool(false) => return Err("it allows no such member".to_owned()),
            Json::Object(keywords) if !has_any_type && self.depth < MAX_DEPTH && self.steps < MAX_STEPS => {
                keywords
            }
            _ => return Ok(Fit::Sometimes),
        };
        let is_covered = |name: &String| COVERED.contains(&name.as_str()) || name.starts_with("connect.");
        let fit = if keywords.keys().all(is_covered) {
            Fit::Always
        } else {
            Fit::Sometimes
        };
        self.depth += 1;
        let outcome = self.keywords(own, subschema);
        self.depth -= 1;
        Ok(fit.min(outcome?))
    }

    fn keywords(&mut self, own: Option<&Schema>, subschema: &Subschema<'d>) -> Outcome {
        self.check_type(own, subschema.json)?;
        let mut fit = Fit::Always;
        if let Some(reference) = subschema.json.get("$ref").and_then(Json::as_str) {
            let registered = self.registered;
            fit = match registered.resolve(subschema, reference) {
                Ok(referred) => self.value(own, &referred)?,
                Err(error) => return Err(error.to_string()),
            };
        }
        for keyword in ["oneOf", "anyOf"] {
            if let Some(choices) = subschema.json.get(keyword).and_then(Json::as_array) {
                fit = fit.min(self.choice(own, subschema, choices)?);
            }
        }
        Ok(fit.min(match own {
            Some(own) if own.kind() == Type::Struct => self.structure(own, subschema)?,
            Some(own) if matches!(own.kind(), Type::Array | Type::Map) => self.collection(own, subschema)?,
            _ => Fit::Always,
        }))
    }

    fn check_type(&self, own: Option<&Schema>, json: &Json) -> std::result::Result<(), String> {
        let Some(allowed) = json.get("type") else {
            return Ok(());
        };
        let written = own.map_or("null", |own| self.json_type(own));
        let takes = |name: &Json| name == written || (name == "number" && written == "integer");
        // Accept `connect.type: bytes`, because Confluent's converter before 8.1 registered Base64 decimals as numbers.
        let is_bytes = own.is_some_and(|own| own.kind() == Type::Bytes) && json[names::TYPE] == "bytes";
        if is_bytes || takes(allowed) || allowed.as_array().is_some_and(|names| names.iter().any(takes)) {
            return Ok(());
        }
        Err(format!(
            "it has the type {allowed} where the records have \"{written}\""
        ))
    }

    fn json_type(&self, own: &Schema) -> &'static str {
        let is_numeric = self.settings.decimal_format == DecimalFormat::Numeric;
        match own.kind() {
            Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64 => "integer",
            Type::Float32 | Type::Float64 => "number",
            Type::Bytes if is_numeric && own.name() == Some(logical::DECIMAL) => "number",
            Type::Boolean => "boolean",
            Type::String | Type::Bytes => "string",
            Type::Map if names::is_object_map(own) => "object",
            Type::Struct => "object",
            Type::Array | Type::Map => "array",
        }
    }

    fn choice(&mut self, own: Option<&Schema>, subschema: &Subschema<'d>, choices: &'d [Json]) -> Outcome {
        let mut fits = Vec::new();
        let mut reason = None;
        for choice in choices {
            match self.value(own, &subschema.part(choice)) {
                Ok(fit) => fits.push(fit),
                Err(found) if choice["type"] != "null" => reason = reason.or(Some(found)),
                Err(_) => {}
            }
        }
        match fits.as_slice() {
            [] => Err(reason.unwrap_or_else(|| "it allows only null".to_owned())),
            [only] => Ok(*only),
            _ => Ok(Fit::Sometimes),
        }
    }

    fn structure(&mut self, own: &Schema, subschema: &Subschema<'d>) -> Outcome {
        let json = subschema.json;
        // Validate each record if there are additional or pattern properties, whose names are known only from the
        // record.
        if own.fields().iter().any(variant::is_additional) || json.get("patternProperties").is_some() {
            return Ok(Fit::Sometimes);
        }

        let mut required = json["required"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Json::as_str);
        if let Some(name) = required.find(|name| own.field(name).is_none()) {
            return Err(format!(
                "it requires the member `{name}`, which the records do not have"
            ));
        }

        let mut fit = Fit::Always;
        for field in own.fields() {
            let property = json["properties"].get(&*field.name);
            if let Some(property) = property.or(json.get("additionalProperties")) {
                let outcome = self.nullable(&field.schema, &subschema.part(property));
                fit = fit.min(outcome.map_err(|reason| format!("field `{}`: {reason}", field.name))?);
            }
        }
        Ok(fit)
    }

    fn collection(&mut self, own: &Schema, subschema: &Subschema<'d>) -> Outcome {
        let json = subschema.json;
        let is_object = names::is_object_map(own);
        if is_object
            && ["properties", "required"]
                .iter()
                .any(|keyword| json.get(keyword).is_some())
        {
            return Ok(Fit::Sometimes);
        }
        let elements = json.get(if is_object {
            "additionalProperties"
        } else {
            "items"
        });
        match (elements, own.value_schema()) {
            (None, _) => Ok(Fit::Always),
            (Some(elements), Some(values)) if is_object || own.kind() == Type::Array => {
                self.nullable(values, &subschema.part(elements))
            }
            (Some(_), _) => Ok(Fit::Sometimes),
        }
    }
}
