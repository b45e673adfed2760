//! Converts a JSON Schema to a Connect schema.

use bytestring::ByteString;
use serde_json::Value as Json;
use towpath_connect::data::logical;
use towpath_connect::{ConnectorError, Decimal, Result, Schema, SchemaBuilder, SchemaRef, Type, Value};
use towpath_schema_registry::recursion::{self, MAX_RECURSION};

use super::document::{Documents, Subschema};
use super::keywords::{self, Criterion, Dialect, Loaded, Node, Object};
use crate::convert_error::{ConvertError, FieldPath};
use crate::names;
use crate::settings::Settings;
use crate::value::read::read_default;
use crate::variant;

/// The maximum schema nesting depth, including references. It also bounds the recursion when values are read.
const MAX_DEPTH: usize = 100;
/// The maximum number of subschemas. The limit is needed because references let a short schema expand to any size.
const MAX_SCHEMAS: usize = 100_000;
/// The maximum number of zeros appended to a decimal default. It is the largest scale that PostgreSQL allows.
const MAX_PADDING: i32 = 1000;

/// Converts a JSON Schema to a Connect schema. `version` is the registry version. A `connect.version` in the JSON
/// Schema takes precedence over it.
///
/// # Errors
/// `Data`, with the field and the reason, if Connect cannot represent the schema.
pub(crate) fn read(documents: &Documents, version: Option<i32>, settings: &Settings) -> Result<SchemaRef> {
    let root = documents.root();
    let mut max_recursion = MAX_RECURSION;
    loop {
        let mut reader = SchemaReader {
            documents,
            settings,
            dialect: Dialect::detect(root.json, settings.ignore_modern_dialects),
            open: Vec::new(),
            schemas: 0,
            unions: 0,
            path: FieldPath::default(),
            max_recursion,
            is_recursive: false,
            is_too_big: false,
        };
        match reader.subschema(&root, Use::with_version(version)) {
            Err(_) if reader.is_too_big && reader.is_recursive && max_recursion > 0 => max_recursion /= 2,
            Ok(schema) if recursion::is_placeholder(&schema) => {
                return Err(ConnectorError::data(
                    "the JSON Schema is only a reference to itself",
                ));
            }
            outcome => return outcome.map_err(|error| reader.path.locate(error)),
        }
    }
}

pub(super) struct SchemaReader<'d> {
    pub(super) documents: &'d Documents,
    pub(super) settings: &'d Settings,
    pub(super) dialect: Dialect,
    /// The memory addresses of the enclosing schemas, used to detect recursion.
    open: Vec<usize>,
    schemas: usize,
    unions: usize,
    path: FieldPath,
    /// The maximum number of times that a recursive schema is expanded within itself.
    max_recursion: usize,
    is_recursive: bool,
    is_too_big: bool,
}

/// Attributes that a schema inherits from the context where it is used.
#[derive(Clone, Copy, Default)]
pub(super) struct Use {
    pub(super) version: Option<i32>,
    pub(super) optional: bool,
    /// Whether the schema is a union branch.
    in_union: bool,
}

impl Use {
    fn with_version(version: Option<i32>) -> Self {
        Self {
            version,
            ..Self::default()
        }
    }

    pub(super) fn optional(optional: bool) -> Self {
        Self {
            optional,
            ..Self::default()
        }
    }
}

impl<'d> SchemaReader<'d> {
    pub(super) fn subschema(&mut self, subschema: &Subschema<'d>, used: Use) -> Result<SchemaRef> {
        let address = std::ptr::from_ref(subschema.json).addr();
        let recursions = self.open.iter().filter(|open| **open == address).count();
        self.is_recursive |= recursions > 0;
        if recursions > self.max_recursion {
            return recursion::placeholder(used.optional);
        }
        self.schemas += 1;
        if self.open.len() >= MAX_DEPTH || self.schemas > MAX_SCHEMAS {
            self.is_too_big = true;
            return Err(ConnectorError::data(format!(
                "the JSON Schema is too big: more than {MAX_DEPTH} levels or {MAX_SCHEMAS} schemas, references included"
            )));
        }
        self.open.push(address);
        let loaded = keywords::load(self.documents, self.dialect, subschema)?;
        let schema = self.loaded(&loaded, used)?;
        self.open.pop();
        Ok(schema)
    }

    pub(super) fn loaded(&mut self, loaded: &Loaded<'d>, used: Use) -> Result<SchemaRef> {
        let connect_type = loaded.text(names::TYPE);
        let builder = match &loaded.node {
            Node::Boolean => SchemaBuilder::new(Type::Boolean),
            Node::Integer => SchemaBuilder::new(number_type(connect_type, Type::Int64)?),
            Node::Number => SchemaBuilder::new(number_type(connect_type, Type::Float64)?),
            Node::String if connect_type == Some("bytes") => SchemaBuilder::new(Type::Bytes),
            Node::String => SchemaBuilder::new(Type::String),
            Node::Const(value) => self.enumeration(&[value]),
            Node::Enum(values) => self.enumeration(values),
            Node::Combined(_, parts) if parts.len() == 1 && self.settings.flatten_singleton_unions => {
                return self.loaded(&parts[0], Use::default());
            }
            Node::Combined(Criterion::All | Criterion::Keywords, parts) => return self.all_of(parts, used),
            Node::Combined(Criterion::Choice, parts) => match parts.as_slice() {
                [Loaded { node: Node::Null, .. }, only] | [only, Loaded { node: Node::Null, .. }] => {
                    let used = Use {
                        optional: true,
                        ..used
                    };
                    return self.loaded(only, used);
                }
                parts => self.union(parts)?,
            },
            Node::Array(items) => self.array(items.as_ref(), connect_type)?,
            Node::Object(object) if connect_type == Some("map") => {
                let values = object.additional().ok_or_else(|| null_part("value"))?;
                SchemaBuilder::map(
                    Schema::required(Type::String),
                    self.subschema(&values, Use::default())?,
                )
            }
            Node::Object(object) => match self.dictionary(object, used)? {
                Some(map) => map,
                None => self.structure(object)?,
            },
            Node::Reference(subschema) => return self.subschema(subschema, used),
            Node::Anything => variant::builder(),
            Node::Null => return Err(unsupported("a schema that allows only null")),
            Node::Unusable(keyword) => return Err(unsupported(&format!("`{keyword}` without a type"))),
        };
        finish(builder, loaded, used)
    }

    fn enumeration(&self, values: &[&Json]) -> SchemaBuilder {
        let general = self.settings.general_sum_types;
        let name = if general { names::GENERAL_ENUM } else { names::ENUM };
        let mut builder = SchemaBuilder::new(Type::String).parameter(name, "");
        for (index, value) in values.iter().enumerate() {
            let symbol = match value {
                Json::Null => names::NULL.to_owned(),
                Json::String(text) => text.clone(),
                other => other.to_string(),
            };
            let key = format!("{name}.{symbol}");
            builder = builder.parameter(key, if general { index.to_string() } else { symbol });
        }
        builder
    }

    /// Builds a struct with one field per union branch.
    fn union(&mut self, parts: &[Loaded<'d>]) -> Result<SchemaBuilder> {
        let mut builder = SchemaBuilder::new_struct();
        let prefix = if self.settings.general_sum_types {
            let name = format!("{}{}", names::GENERAL_UNION_PREFIX, self.unions);
            self.unions += 1;
            builder = builder
                .name(name.as_str())
                .parameter(names::GENERAL_UNION, name.as_str());
            format!("{}field_", names::GENERAL_UNION_PREFIX)
        } else {
            builder = builder.name(names::ONE_OF);
            format!("{}.field.", names::ONE_OF)
        };

        let mut index = 0;
        for part in parts {
            if matches!(part.node, Node::Null) {
                builder = builder.optional();
                continue;
            }
            builder = builder.field(
                format!("{prefix}{index}"),
                self.loaded(
                    part,
                    Use {
                        in_union: true,
                        ..Use::optional(true)
                    },
                )?,
            );
            index += 1;
        }
        Ok(builder)
    }

    fn array(&mut self, items: Option<&Subschema<'d>>, connect_type: Option<&str>) -> Result<SchemaBuilder> {
        let items =
            items.ok_or_else(|| ConnectorError::data("Array schema did not specify the items type"))?;
        if connect_type == Some("map")
            && let Node::Object(entry) = keywords::load(self.documents, self.dialect, items)?.node
        {
            let key = entry.property(names::KEY).ok_or_else(|| null_part("key"))?;
            let value = entry.property(names::VALUE).ok_or_else(|| null_part("value"))?;
            let key = self.subschema(&key, Use::default())?;
            return Ok(SchemaBuilder::map(key, self.subschema(&value, Use::default())?));
        }
        Ok(SchemaBuilder::array(self.subschema(items, Use::default())?))
    }

    /// Converts an object with only `additionalProperties` to a map, because a struct would have no fields. Returns
    /// `None` inside a union, where a map would also match the objects of the other branches.
    fn dictionary(&mut self, object: &Object<'d>, used: Use) -> Result<Option<SchemaBuilder>> {
        let values = object.additional().filter(|_| object.has_no_named_members());
        let Some(values) = values.filter(|_| !used.in_union && !self.settings.preserve_additional_properties)
        else {
            return Ok(None);
        };
        let depth = self.open.len();
        match self.subschema(&values, Use::default()) {
            Ok(values) if variant::is_variant(&values) => Ok(None),
            Ok(values) => Ok(Some(SchemaBuilder::map(Schema::required(Type::String), values))),
            Err(error) if self.is_too_big => Err(error),
            // Connect has no type for the values. Fall back to a struct, so the rest of the message stays readable.
            Err(_) => {
                self.open.truncate(depth);
                self.path = FieldPath::default();
                Ok(None)
            }
        }
    }

    fn structure(&mut self, object: &Object<'d>) -> Result<SchemaBuilder> {
        let mut properties: Vec<_> = object.properties().enumerate().collect();
        properties.sort_by_key(|(position, (_, subschema))| {
            let index = subschema.json.get(names::INDEX).and_then(Json::as_u64);
            index
                .and_then(|index| usize::try_from(index).ok())
                .unwrap_or(*position)
        });
        let mut builder = SchemaBuilder::new_struct();
        for (_, (name, subschema)) in properties {
            let schema = self.property(name, &subschema, object.requires(name))?;
            builder = builder.field(name, schema);
        }
        if self.settings.preserve_additional_properties && object.allows_others() {
            if object.property(variant::ADDITIONAL).is_some() {
                return Err(variant::name_is_taken("JSON Schema property name"));
            }
            builder = builder.field(variant::ADDITIONAL, variant::additional_schema()?);
        }
        Ok(builder)
    }

    pub(super) fn property(
        &mut self,
        name: &str,
        subschema: &Subschema<'d>,
        is_required: bool,
    ) -> Result<SchemaRef> {
        // A property with `connect.index` was written by a Kafka Connect converter. Such schemas have no `required`
        // list and mark optional fields as nullable instead, so a separate setting applies.
        let optional = !is_required
            && match subschema.json.get(names::INDEX) {
                Some(_) => self.settings.optional_in_connect_schemas,
                None => self.settings.optional_for_nonrequired,
            };
        let schema = self.subschema(subschema, Use::optional(optional));
        schema.inspect_err(|_| self.path.push(name))
    }
}

/// Adds the schema's name, version, doc, parameters, default and optionality.
fn finish(mut builder: SchemaBuilder, loaded: &Loaded<'_>, used: Use) -> Result<SchemaRef> {
    let has_name = matches!(loaded.node, Node::Combined(..) | Node::Anything);
    if let Some(title) = loaded.text("title").filter(|_| !has_name) {
        builder = builder.name(title);
    }
    let own_version = loaded.attribute(names::VERSION).and_then(Json::as_i64);
    let own_version = own_version.and_then(|version| i32::try_from(version).ok());
    if let Some(version) = own_version.or(used.version) {
        builder = builder.version(version);
    }
    if let Some(description) = loaded.text("description") {
        builder = builder.doc(description);
    }
    let parameters = loaded.attribute(names::PARAMETERS).and_then(Json::as_object);
    for (name, value) in parameters.into_iter().flatten() {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        builder = builder.parameter(name.as_str(), value);
    }

    let schema = builder.build()?;
    let can_be =
        |default: &&Json| !default.is_null() && (schema.kind() != Type::String || default.is_string());
    let default = loaded.attribute("default").filter(can_be);
    if default.is_none() && !used.optional {
        return Ok(schema);
    }

    let mut builder = SchemaBuilder::like(&schema);
    if let Some(default) = default {
        let text = ByteString::from(default.to_string());
        let value = read_default(&text, &schema).map_err(|failure| match failure {
            ConvertError::Text(cause) => ConnectorError::data("Invalid default value").with_source(cause),
            ConvertError::Conversion(error) => error,
        })?;
        builder = builder.default_value(with_scale(value, &schema));
    }
    if used.optional {
        builder = builder.optional();
    }
    builder.build()
}

/// Pads a decimal default with zeros to the scale of its schema, because defaults are registered without trailing
/// zeros.
fn with_scale(value: Value, schema: &Schema) -> Value {
    let (Value::Decimal(number), Ok(scale)) = (&value, logical::decimal_scale(schema)) else {
        return value;
    };
    match scale.saturating_sub(number.scale()) {
        zeros @ 1..=MAX_PADDING => {
            let unscaled = (0..zeros).fold(number.unscaled().clone(), |unscaled, _| unscaled * 10);
            Value::Decimal(Decimal::new(unscaled, scale))
        }
        _ => value,
    }
}

fn number_type(connect_type: Option<&str>, otherwise: Type) -> Result<Type> {
    Ok(match connect_type {
        None => otherwise,
        Some("int8") => Type::Int8,
        Some("int16") => Type::Int16,
        Some("int32") => Type::Int32,
        Some("int64") => Type::Int64,
        Some("float32") => Type::Float32,
        Some("float64") => Type::Float64,
        // Decimals written as JSON numbers have the Connect type `bytes`.
        Some("bytes") => Type::Bytes,
        Some(other) => return Err(ConnectorError::data(format!("Unsupported type {other}"))),
    })
}

fn null_part(which: &str) -> ConnectorError {
    ConnectorError::data(format!("{which}Schema cannot be null."))
}

fn unsupported(what: &str) -> ConnectorError {
    ConnectorError::data(format!(
        "Unsupported schema type: {what} cannot be represented in Kafka Connect"
    ))
}
