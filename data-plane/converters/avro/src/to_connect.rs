//! Converts an Avro schema to a Connect schema, as Confluent's converter does.

use std::sync::Arc;

use towpath_connect::data::logical;
use towpath_connect::{ConnectorError, Result, Schema, SchemaBuilder, SchemaRef, Type};
use towpath_schema_registry::recursion::{self, MAX_RECURSION};

use crate::connect_names::{
    DEFAULT_PRECISION, DEFAULT_RECORD, KEY, MAP_ENTRY, MAP_ENTRY_TYPE, UNION, VALUE, parameter, property,
};
use crate::default_value;
use crate::names;
use crate::schema::{AvroSchema, Field, Json, Kind, Named, Node, Primitive, Properties, Shape};
use crate::settings::Settings;

/// The maximum nesting depth of types. It also bounds the recursion when values are read.
const MAX_DEPTH: usize = 200;
/// The maximum number of types in a schema, counting every use of a named type. A short schema can expand to a huge
/// number of types.
const MAX_TYPES: usize = 100_000;

/// Converts `avro` to a Connect schema. `version` is the registry version.
///
/// # Errors
/// `Data` if Connect cannot represent the schema, because it is too large or has a null outside a union.
pub(crate) fn connect_schema(
    avro: &AvroSchema,
    version: Option<i32>,
    settings: &Settings,
) -> Result<SchemaRef> {
    let inherited = InheritedAttributes {
        version,
        ..InheritedAttributes::default()
    };
    let mut max_recursion = MAX_RECURSION;
    loop {
        let mut builder = Builder {
            avro,
            settings,
            open: Vec::new(),
            count: 0,
            unions: 0,
            max_recursion,
            is_recursive: false,
        };
        match builder.schema(&avro.root, &inherited) {
            Err(_) if builder.is_too_big() && builder.is_recursive && max_recursion > 0 => max_recursion /= 2,
            outcome => return outcome,
        }
    }
}

/// The Connect representation of an Avro union.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Union {
    /// A union with a single branch becomes that branch's type, if `flatten_singletons` is set.
    Only,
    /// A union of null and one other type becomes an optional schema. Holds the index of the non-null branch.
    Optional(usize),
    /// Any other union becomes a struct with one field per non-null branch.
    Struct,
}

pub(crate) fn union_form(types: &[Node], settings: &Settings) -> Union {
    let is_null = |node: &Node| node.is(Primitive::Null);
    match types {
        [_] if settings.flatten_singletons => Union::Only,
        [null, _] if is_null(null) => Union::Optional(1),
        [_, null] if is_null(null) => Union::Optional(0),
        _ => Union::Struct,
    }
}

/// Returns the key and value fields if `items` is a map entry record.
///
/// # Errors
/// `Data` if the record is marked as a map entry but has different fields.
pub(crate) fn map_entry<'a>(avro: &'a AvroSchema, items: &Node) -> Result<Option<(&'a Field, &'a Field)>> {
    let Kind::Named(index) = items.kind else {
        return Ok(None);
    };
    let named = &avro.types[index];
    let Shape::Record(fields) = &named.shape else {
        return Ok(None);
    };
    let marked = named
        .properties
        .get(property::INTERNAL_TYPE)
        .and_then(Json::as_str)
        == Some(MAP_ENTRY_TYPE);
    if named.name.as_ref() != MAP_ENTRY && !marked {
        return Ok(None);
    }
    match fields.as_slice() {
        [key, value] if key.name.as_ref() == KEY && value.name.as_ref() == VALUE => Ok(Some((key, value))),
        _ => Err(ConnectorError::data(
            "Found map encoded as array of key-value pairs, but array elements do not match the expected format.",
        )),
    }
}

/// Attributes that a type's Connect schema inherits from its context.
#[derive(Clone, Copy, Debug, Default)]
struct InheritedAttributes<'a> {
    optional: bool,
    /// The default of the enclosing field.
    default: Option<&'a Json>,
    doc: Option<&'a str>,
    /// The registry version. Set only for the root type.
    version: Option<i32>,
}

/// A partially built schema. Logical types already have their name and version 1.
struct PartialSchema {
    builder: SchemaBuilder,
    logical: Option<&'static str>,
}

impl From<SchemaBuilder> for PartialSchema {
    fn from(builder: SchemaBuilder) -> Self {
        Self {
            builder,
            logical: None,
        }
    }
}

impl PartialSchema {
    fn logical(name: &'static str, builder: SchemaBuilder) -> Self {
        Self {
            builder,
            logical: Some(name),
        }
    }
}

struct Builder<'a> {
    avro: &'a AvroSchema,
    settings: &'a Settings,
    /// The stack of enclosing named types, with `None` for arrays and maps.
    open: Vec<Option<usize>>,
    count: usize,
    unions: usize,
    /// The maximum number of times that a recursive type is expanded within itself.
    max_recursion: usize,
    is_recursive: bool,
}

impl<'a> Builder<'a> {
    fn is_too_big(&self) -> bool {
        self.open.len() > MAX_DEPTH || self.count > MAX_TYPES
    }

    fn schema(&mut self, node: &'a Node, inherited: &InheritedAttributes<'a>) -> Result<SchemaRef> {
        self.count += 1;
        if self.is_too_big() {
            return Err(ConnectorError::data(format!(
                "the Avro schema is too big: nested deeper than {MAX_DEPTH} levels, or more than {MAX_TYPES} types"
            )));
        }

        let within = match &node.kind {
            Kind::Union(types) => {
                let (index, optional) = match union_form(types, self.settings) {
                    Union::Only => (0, inherited.optional),
                    Union::Optional(index) => (index, true),
                    Union::Struct => return self.union(types, inherited),
                };
                let inherited = InheritedAttributes {
                    optional,
                    doc: inherited.doc,
                    ..InheritedAttributes::default()
                };
                return self.schema(&types[index], &inherited);
            }
            Kind::Named(index) => Some(*index),
            Kind::Primitive(_) | Kind::Array(_) | Kind::Map(_) => None,
        };

        if within.is_some() {
            let recursions = self.open.iter().filter(|open| **open == within).count();
            self.is_recursive |= recursions > 0;
            if recursions > self.max_recursion {
                return recursion::placeholder(inherited.optional);
            }
        }

        self.open.push(within);
        let partial = self.begin(node)?;
        self.open.pop();
        self.complete(partial, node, inherited)
    }

    fn begin(&mut self, node: &'a Node) -> Result<PartialSchema> {
        let logical_type = node.text_property(property::LOGICAL_TYPE);
        let is = |name: &str| logical_type.is_some_and(|found| found.eq_ignore_ascii_case(name));
        let primitive = match &node.kind {
            Kind::Named(index) => return self.named(&self.avro.types[*index]),
            Kind::Array(items) => {
                return Ok(match map_entry(self.avro, items)? {
                    Some((key, value)) => {
                        SchemaBuilder::map(self.plain(&key.node)?, self.plain(&value.node)?)
                    }
                    None => SchemaBuilder::array(self.plain(items)?),
                }
                .into());
            }
            Kind::Map(values) => {
                return Ok(SchemaBuilder::map(Schema::required(Type::String), self.plain(values)?).into());
            }
            Kind::Union(_) => return Err(ConnectorError::bug("a union is taken for another type")),
            Kind::Primitive(primitive) => *primitive,
        };

        Ok(match primitive {
            Primitive::Null => {
                return Err(ConnectorError::data(
                    "Standalone null schemas are not supported by this converter",
                ));
            }
            Primitive::Boolean => SchemaBuilder::new(Type::Boolean).into(),
            Primitive::Int if is("date") => PartialSchema::logical(logical::DATE, logical::date()),
            Primitive::Int if is("time-millis") => PartialSchema::logical(logical::TIME, logical::time()),
            Primitive::Int if logical_type.is_some() => SchemaBuilder::new(Type::Int32).into(),
            Primitive::Int => SchemaBuilder::new(int_type(node)?).into(),
            Primitive::Long if is("timestamp-millis") => {
                PartialSchema::logical(logical::TIMESTAMP, logical::timestamp())
            }
            Primitive::Long => SchemaBuilder::new(Type::Int64).into(),
            Primitive::Float => SchemaBuilder::new(Type::Float32).into(),
            Primitive::Double => SchemaBuilder::new(Type::Float64).into(),
            Primitive::Bytes => bytes(&node.properties)?,
            Primitive::String => SchemaBuilder::new(Type::String).into(),
        })
    }

    fn plain(&mut self, node: &'a Node) -> Result<SchemaRef> {
        self.schema(node, &InheritedAttributes::default())
    }

    fn named(&mut self, named: &'a Named) -> Result<PartialSchema> {
        match &named.shape {
            Shape::Record(fields) => self.record(named, fields).map(PartialSchema::from),
            Shape::Enum { symbols, default } => {
                let (_, name) = names::parts(&named.name);
                let mut builder = SchemaBuilder::new(Type::String);
                if self.settings.meta_data {
                    let discard = self.settings.discard_docs;
                    if let Some(doc) = &named.doc {
                        let parameter = match discard {
                            true => parameter::OLD_ENUM_DOC.to_owned(),
                            false => format!("{}{name}", parameter::ENUM_DOC),
                        };
                        builder = builder.parameter(parameter, doc.as_str());
                    }
                    if let Some(default) = default.as_deref().filter(|_| !discard) {
                        builder = builder.parameter(format!("{}{name}", parameter::ENUM_DEFAULT), default);
                    }
                }

                let general = self.settings.generalized;
                let prefix = if general {
                    parameter::GENERAL_ENUM
                } else {
                    parameter::ENUM
                };
                builder = builder.parameter(prefix, named.name.as_ref());
                for (ordinal, symbol) in symbols.iter().enumerate() {
                    let value = if general {
                        ordinal.to_string()
                    } else {
                        symbol.to_string()
                    };
                    builder = builder.parameter(format!("{prefix}.{symbol}"), value);
                }
                Ok(builder.into())
            }
            Shape::Fixed(size) => {
                let mut partial = bytes(&named.properties)?;
                partial.builder = partial.builder.parameter(parameter::FIXED_SIZE, size.to_string());
                Ok(partial)
            }
        }
    }

    fn record(&mut self, named: &'a Named, fields: &'a [Field]) -> Result<SchemaBuilder> {
        let with_docs = self.settings.meta_data && !self.settings.discard_docs;
        let mut builder = SchemaBuilder::new_struct();
        if let Some(doc) = named.doc.as_deref().filter(|_| with_docs) {
            builder = builder.parameter(parameter::RECORD_DOC, doc);
        }

        for field in fields {
            if let Some(doc) = field.doc.as_deref().filter(|_| with_docs) {
                builder = builder.parameter(format!("{}{}", parameter::FIELD_DOC, field.name), doc);
            }

            let inherited = InheritedAttributes {
                default: field.default.as_ref(),
                doc: field.doc.as_deref(),
                ..InheritedAttributes::default()
            };
            let mut schema = self.schema(&field.node, &inherited)?;
            if let Some(Json::Object(parameters)) = field.properties.get(property::PARAMETERS)
                && self.settings.meta_data
            {
                schema = with_parameters(&schema, parameters)?;
            }
            builder = builder.field(Arc::clone(&field.name), schema);
        }
        Ok(builder)
    }

    fn union(&mut self, types: &'a [Node], inherited: &InheritedAttributes<'a>) -> Result<SchemaRef> {
        let general = self.settings.generalized;
        let mut builder = SchemaBuilder::new_struct();
        if general {
            let name = format!("connect_union_{}", self.unions);
            self.unions += 1;
            builder = builder
                .name(name.as_str())
                .parameter(parameter::GENERAL_UNION, name);
        } else {
            builder = builder.name(UNION);
        }

        let mut names: Vec<String> = Vec::with_capacity(types.len());
        for (index, node) in types.iter().enumerate() {
            if node.is(Primitive::Null) {
                continue;
            }
            let full = self.avro.type_name(node);
            let name = match general {
                true => format!("connect_union_field_{index}"),
                false if self.settings.enhanced => full.to_owned(),
                false => names::parts(full).1.to_owned(),
            };
            if names.contains(&name) {
                return Err(ConnectorError::data(
                    "Multiple union schemas map to the Connect union field name",
                ));
            }

            let optional = InheritedAttributes {
                optional: true,
                ..InheritedAttributes::default()
            };
            builder = builder.field(name.as_str(), self.schema(node, &optional)?);
            names.push(name);
        }

        if let Some(version) = inherited.version {
            builder = builder.version(version);
        }
        if inherited.default.is_some() && self.settings.meta_data && !self.settings.discard_docs {
            builder = builder.parameter(parameter::DEFAULT_OF_FIELD, "true");
        }
        let with_null = types.iter().any(|node| node.is(Primitive::Null));
        builder.with_optional(inherited.optional || with_null).build()
    }

    fn complete(
        &self,
        partial: PartialSchema,
        node: &Node,
        inherited: &InheritedAttributes<'_>,
    ) -> Result<SchemaRef> {
        let properties = self.avro.properties(node);
        let named = match node.kind {
            Kind::Named(index) => Some(&self.avro.types[index]),
            _ => None,
        };
        let PartialSchema { mut builder, logical } = partial;

        builder = self.doc(builder, properties, named, inherited);
        let version = version(properties)?;
        match (logical, version) {
            (None, _) => {
                if let Some(version) = version.or(inherited.version).filter(|&version| version >= 0) {
                    builder = builder.version(version);
                }
            }
            (Some(_), Some(other)) if other != 1 => {
                return Err(ConnectorError::data(format!(
                    "Mismatched versions: version already added to SchemaBuilder (1) differs from version in source \
                     schema ({other})"
                )));
            }
            (Some(_), _) => {}
        }

        builder = self.parameters(builder, properties)?;
        let own_default = properties.get(property::DEFAULT);
        if inherited.default.is_some()
            && own_default.is_none()
            && self.settings.meta_data
            && !self.settings.discard_docs
        {
            builder = builder.parameter(parameter::DEFAULT_OF_FIELD, "true");
        }
        if let Some(name) = name(properties, named, logical)? {
            builder = builder.name(name);
        }

        let schema = builder.with_optional(inherited.optional).build()?;
        match inherited.default.or(own_default) {
            Some(default) => Ok(self.with_default(schema, default)),
            None => Ok(schema),
        }
    }

    fn doc(
        &self,
        builder: SchemaBuilder,
        properties: &Properties,
        named: Option<&Named>,
        inherited: &InheritedAttributes<'_>,
    ) -> SchemaBuilder {
        let connect_doc = properties.get(property::DOC).and_then(Json::as_str);
        let type_doc = named.and_then(|named| named.doc.as_deref());
        if !self.settings.discard_docs {
            return match connect_doc.filter(|_| self.settings.meta_data) {
                Some(doc) => builder.doc(doc),
                None => builder,
            };
        }

        let builder = match inherited.doc.or(type_doc).or(connect_doc) {
            Some(doc) => builder.doc(doc),
            None => builder,
        };
        match type_doc.filter(|_| self.settings.meta_data) {
            Some(doc) => builder.parameter(parameter::OLD_RECORD_DOC, doc),
            None => builder,
        }
    }

    fn parameters(&self, mut builder: SchemaBuilder, properties: &Properties) -> Result<SchemaBuilder> {
        match properties
            .get(property::PARAMETERS)
            .filter(|_| self.settings.meta_data)
        {
            None => {}
            Some(Json::Object(parameters)) => {
                for (name, value) in parameters {
                    let Json::String(value) = value else {
                        return Err(ConnectorError::data(format!(
                            "Expected schema parameter values to be strings but found: {value}"
                        )));
                    };
                    builder = builder.parameter(name.as_str(), value.as_str());
                }
            }
            Some(other) => {
                return Err(ConnectorError::data(format!(
                    "Expected JSON object for schema parameters but found: {}",
                    plain_text(other)
                )));
            }
        }

        for (name, value) in properties {
            if name.starts_with(property::AVRO_PREFIX) {
                builder = builder.parameter(name.as_str(), plain_text(value));
            }
        }
        Ok(builder)
    }

    /// Sets the schema's default. An invalid default is ignored, because the values are still readable.
    fn with_default(&self, schema: SchemaRef, default: &Json) -> SchemaRef {
        let value = default_value::from_json(&schema, default, self.settings);
        let built = value.map(|value| match value.is_null() {
            true => Ok(SchemaRef::clone(&schema)),
            false => SchemaBuilder::like(&schema).default_value(value).build(),
        });
        match built {
            Some(Ok(schema)) => schema,
            Some(Err(_)) | None => {
                tracing::warn!(schema = %schema, "ignoring a default in an Avro schema: it is invalid, or belongs to a record or a union");
                schema
            }
        }
    }
}

fn int_type(node: &Node) -> Result<Type> {
    match node.text_property(property::TYPE) {
        None => Ok(Type::Int32),
        Some("int8") => Ok(Type::Int8),
        Some("int16") => Ok(Type::Int16),
        Some(_) => Err(ConnectorError::data(
            "Connect type annotation for Avro int field is null",
        )),
    }
}

fn bytes(properties: &Properties) -> Result<PartialSchema> {
    let logical_type = properties.get(property::LOGICAL_TYPE).and_then(Json::as_str);
    if !logical_type.is_some_and(|name| name.eq_ignore_ascii_case("decimal")) {
        return Ok(SchemaBuilder::new(Type::Bytes).into());
    }

    let scale = properties.get(property::SCALE).and_then(Json::as_i64);
    let scale = scale
        .and_then(|scale| i32::try_from(scale).ok())
        .unwrap_or_default();
    let mut builder = logical::decimal(scale);
    match properties.get(property::PRECISION) {
        None => {}
        Some(Json::Number(precision)) if precision.as_i64() == Some(DEFAULT_PRECISION) => {}
        Some(Json::Number(precision)) => {
            builder = builder.parameter(parameter::PRECISION, precision.to_string());
        }
        Some(_) => {
            return Err(ConnectorError::data(
                "precision property must be a JSON Integer. https://avro.apache.org/docs/1.9.1/spec.html#Decimal",
            ));
        }
    }
    Ok(PartialSchema::logical(logical::DECIMAL, builder))
}

fn version(properties: &Properties) -> Result<Option<i32>> {
    let Some(version) = properties.get(property::VERSION) else {
        return Ok(None);
    };
    let number = version.as_i64().and_then(|version| i32::try_from(version).ok());
    number.map(Some).ok_or_else(|| {
        ConnectorError::data(format!("Invalid Connect version found: {}", plain_text(version)))
    })
}

/// Returns the name to set on the Connect schema, or `None` if the schema is unnamed or is a logical type.
fn name(properties: &Properties, named: Option<&Named>, logical: Option<&str>) -> Result<Option<String>> {
    let name = match properties.get(property::NAME) {
        Some(Json::String(name)) => Some(name.as_str()),
        Some(other) => {
            return Err(ConnectorError::data(format!(
                "Invalid schema name: {}",
                plain_text(other)
            )));
        }
        None => named
            .map(|named| named.name.as_ref())
            .filter(|_| logical.is_none()),
    };
    let name = name.filter(|name| !name.starts_with(DEFAULT_RECORD));
    match (logical, name) {
        (Some(logical), Some(name)) if logical != name => Err(ConnectorError::data(format!(
            "Mismatched names: name already added to SchemaBuilder ({logical}) differs from name in source schema \
             ({name})"
        ))),
        (Some(_), _) => Ok(None),
        (None, name) => Ok(name.map(str::to_owned)),
    }
}

/// Returns `schema` with the parameters that a field declares added. The field's type may be defined elsewhere.
fn with_parameters(schema: &SchemaRef, parameters: &Properties) -> Result<SchemaRef> {
    let is_new =
        |(name, value): &(&String, &Json)| schema.parameter(name) != Some(plain_text(value).as_str());
    if !parameters.iter().any(|parameter| is_new(&parameter)) {
        return Ok(SchemaRef::clone(schema));
    }
    let add = |builder: SchemaBuilder, (name, value): (&String, &Json)| {
        builder.parameter(name.as_str(), plain_text(value))
    };
    parameters.iter().fold(SchemaBuilder::like(schema), add).build()
}

/// Returns a string unquoted, and any other value as JSON.
fn plain_text(json: &Json) -> String {
    match json {
        Json::String(text) => text.clone(),
        other => other.to_string(),
    }
}
