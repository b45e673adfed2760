//! Converts a Connect schema to an Avro schema, as Confluent's converter does.

use std::sync::Arc;

use bytestring::ByteString;
use towpath_connect::data::logical;
use towpath_connect::{ConnectorError, Result, Schema, SchemaRef, Type};

use crate::connect_names::{
    self, DEFAULT_PRECISION, DEFAULT_RECORD, KEY, MAP_ENTRY, MAP_ENTRY_TYPE, VALUE, parameter, property,
};
use crate::default_value;
use crate::names;
use crate::schema::{AvroSchema, Field, Json, Kind, Named, Node, Primitive, Properties, Shape, Types};
use crate::settings::{Dialect, Settings};

/// The maximum schema nesting depth. It also bounds the recursion when values are written and read.
const MAX_DEPTH: usize = 200;

/// Converts `schema` to an Avro schema.
///
/// # Errors
/// `Data` if that is impossible, for example because of an invalid Avro name or a non-numeric size or precision.
pub(crate) fn avro_schema(schema: &Schema, settings: &Settings) -> Result<AvroSchema> {
    let mut builder = Builder {
        settings,
        types: Types::new(),
        unnamed: Vec::new(),
        unnamed_count: 0,
        depth: 0,
    };
    let is_record = schema.kind() == Type::Struct && !connect_names::is_union(schema);
    let root = match is_record && settings.dialect == Dialect::Apicurio2 {
        true => builder.non_optional_type(schema)?,
        false => builder.node(schema)?,
    };
    Ok(AvroSchema {
        root,
        types: builder.types,
    })
}

struct Builder<'s> {
    settings: &'s Settings,
    types: Types,
    /// Unnamed structs and their indexes in `types`. Equal structs share one record.
    unnamed: Vec<(&'s Schema, usize)>,
    unnamed_count: usize,
    depth: usize,
}

impl<'s> Builder<'s> {
    fn node(&mut self, schema: &'s Schema) -> Result<Node> {
        let mut node = self.non_optional_type(schema)?;
        if !schema.is_optional() {
            return Ok(node);
        }
        if let Kind::Union(types) = &mut node.kind {
            types.insert(0, Primitive::Null.into());
            return Ok(node);
        }
        // Avro requires a union's default to match its first branch.
        let default_first = schema.default_value().is_some() && schema.kind() != Type::Struct;
        let mut types = vec![Primitive::Null.into(), node];
        if default_first {
            types.reverse();
        }
        Ok(Kind::Union(types).plain())
    }

    /// Returns the Avro type of `schema`, ignoring whether it is optional.
    fn non_optional_type(&mut self, schema: &'s Schema) -> Result<Node> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(ConnectorError::data(format!(
                "the schema is nested deeper than {MAX_DEPTH} levels"
            )));
        }
        let node = self.required_within_depth(schema)?;
        self.depth -= 1;
        Ok(node)
    }

    fn required_within_depth(&mut self, schema: &'s Schema) -> Result<Node> {
        let kind = match schema.kind() {
            Type::Int8 | Type::Int16 | Type::Int32 => Kind::Primitive(Primitive::Int),
            Type::Int64 => Kind::Primitive(Primitive::Long),
            Type::Float32 => Kind::Primitive(Primitive::Float),
            Type::Float64 => Kind::Primitive(Primitive::Double),
            Type::Boolean => Kind::Primitive(Primitive::Boolean),
            Type::String => match connect_names::enum_parameter(schema, self.settings) {
                Some(parameter) => return self.enumeration(schema, parameter),
                None => Kind::Primitive(Primitive::String),
            },
            Type::Bytes => match connect_names::fixed_size(schema) {
                Some(size) => return self.fixed(schema, size),
                None => Kind::Primitive(Primitive::Bytes),
            },
            Type::Array => Kind::Array(Box::new(self.part(schema.value_schema())?)),
            Type::Map if connect_names::has_text_keys(schema, self.settings) => {
                Kind::Map(Box::new(self.part(schema.value_schema())?))
            }
            Type::Map => Kind::Array(Box::new(self.map_entry(schema)?)),
            Type::Struct if connect_names::is_union(schema) => return self.union(schema),
            Type::Struct => return self.record(schema),
        };

        Ok(Node {
            kind,
            properties: self.properties(schema)?,
        })
    }

    fn part(&mut self, schema: Option<&'s SchemaRef>) -> Result<Node> {
        match schema {
            Some(schema) => self.node(schema),
            None => Err(ConnectorError::data(
                "the elements of an array or map have no schema, and Avro needs one",
            )),
        }
    }

    /// Returns the full name of a schema's type, and its index in `types` if it is already defined.
    fn name(&mut self, schema: &Schema) -> Result<(Arc<str>, Option<usize>)> {
        let Some(name) = schema.name() else {
            self.unnamed_count += 1;
            let name = match self.unnamed_count {
                1 => DEFAULT_RECORD.into(),
                count => format!("{DEFAULT_RECORD}{count}").into(),
            };
            return Ok((name, None));
        };
        let name = names::of_schema(name, self.settings.scrub_names);
        names::check_full(&name)?;
        Ok((name.as_ref().into(), self.types.get_index_of(&*name)))
    }

    fn define(&mut self, name: Arc<str>, shape: Shape, doc: Option<&str>) -> usize {
        let named = Named {
            name: Arc::clone(&name),
            shape,
            doc: doc.map(str::to_owned),
            properties: Properties::new(),
        };
        self.types.insert_full(name, named).0
    }

    fn record(&mut self, schema: &'s Schema) -> Result<Node> {
        let equal = |(other, _): &&(&Schema, usize)| same_but_for_optional(schema, other);
        if schema.name().is_none()
            && let Some((_, index)) = self.unnamed.iter().find(equal)
        {
            return Ok(Kind::Named(*index).plain());
        }
        let (name, known) = self.name(schema)?;
        if let Some(index) = known {
            return Ok(Kind::Named(index).plain());
        }

        let doc = if self.settings.discard_docs {
            parameter::OLD_RECORD_DOC
        } else {
            parameter::RECORD_DOC
        };
        let index = self.define(name, Shape::Record(Vec::new()), schema.parameter(doc));
        let mut fields = Vec::with_capacity(schema.fields().len());
        for field in schema.fields() {
            let doc = schema.parameter(&format!("{}{}", parameter::FIELD_DOC, field.name));
            fields.push(self.field(&field.name, &field.schema, doc)?);
        }

        if schema.name().is_none() {
            self.unnamed.push((schema, index));
        }
        self.complete(index, Shape::Record(fields), schema)
    }

    fn complete(&mut self, index: usize, shape: Shape, schema: &Schema) -> Result<Node> {
        let properties = self.properties(schema)?;
        let named = &mut self.types[index];
        named.shape = shape;
        named.properties.extend(properties);
        Ok(Kind::Named(index).plain())
    }

    fn field(&mut self, name: &str, schema: &'s Schema, doc: Option<&str>) -> Result<Field> {
        let name = names::of_field(name, self.settings.scrub_names);
        names::check(&name)?;
        let node = self.node(schema)?;
        let default = match schema.default_value() {
            Some(value) => default_value::of_field(schema, value, self.settings)?,
            None => schema.is_optional().then_some(Json::Null),
        };
        let doc = if self.settings.discard_docs {
            schema.doc()
        } else {
            doc
        };
        Ok(Field {
            name: name.as_ref().into(),
            node,
            doc: doc.map(str::to_owned),
            default,
            aliases: Vec::new(),
            properties: Properties::new(),
        })
    }

    fn map_entry(&mut self, schema: &'s Schema) -> Result<Node> {
        let (name, known) = match schema.name() {
            Some(_) => self.name(schema)?,
            None => (MAP_ENTRY.into(), self.types.get_index_of(MAP_ENTRY)),
        };
        if let Some(index) = known {
            return Ok(Kind::Named(index).plain());
        }
        let index = self.define(name, Shape::Record(Vec::new()), None);
        let mut fields = Vec::with_capacity(2);
        for (name, part) in [(KEY, schema.key_schema()), (VALUE, schema.value_schema())] {
            let part = part.ok_or_else(|| ConnectorError::data("a map has no schema for its entries"))?;
            fields.push(self.field(name, part, None)?);
        }
        let named = &mut self.types[index];
        named.shape = Shape::Record(fields);
        if schema.name().is_some() {
            named
                .properties
                .insert(property::INTERNAL_TYPE.to_owned(), MAP_ENTRY_TYPE.into());
        }
        Ok(Kind::Named(index).plain())
    }

    fn enumeration(&mut self, schema: &Schema, prefix: &str) -> Result<Node> {
        let own = names::parts(&self.name(schema)?.0).1.to_owned();
        let name = schema.parameter(prefix).unwrap_or_default();
        names::check_full(name)?;
        if let Some(index) = self.types.get_index_of(name) {
            return Ok(Kind::Named(index).plain());
        }

        let symbol = |key: &Arc<str>| Some(ByteString::from(key.strip_prefix(prefix)?.strip_prefix('.')?));
        let symbols: Vec<ByteString> = schema.parameters().keys().filter_map(symbol).collect();
        symbols.iter().try_for_each(|symbol| names::check(symbol))?;
        let (doc, default) = if self.settings.discard_docs {
            (schema.parameter(parameter::OLD_ENUM_DOC), None)
        } else {
            (
                schema.parameter(&format!("{}{own}", parameter::ENUM_DOC)),
                schema.parameter(&format!("{}{own}", parameter::ENUM_DEFAULT)),
            )
        };

        let shape = Shape::Enum {
            symbols,
            default: default.map(ByteString::from),
        };
        let index = self.define(name.into(), shape.clone(), doc);
        self.complete(index, shape, schema)
    }

    fn fixed(&mut self, schema: &Schema, size: &str) -> Result<Node> {
        let (name, known) = self.name(schema)?;
        if let Some(index) = known {
            // All decimals have the same Avro name, which can be defined only once. So a decimal with a different size
            // or scale than the first one is written as `bytes`.
            let first = &self.types[index];
            let properties = self.properties(schema)?;
            let is_same = matches!(first.shape, Shape::Fixed(bytes) if size.parse() == Ok(bytes))
                && first.properties.get(property::SCALE) == properties.get(property::SCALE);
            if !is_same && schema.name() == Some(logical::DECIMAL) {
                let kind = Kind::Primitive(Primitive::Bytes);
                return Ok(Node { kind, properties });
            }
            return Ok(Kind::Named(index).plain());
        }

        let size = size.parse().map_err(|cause| {
            ConnectorError::data(format!(
                "`{}` of {name} is `{size}`, which is not a valid size",
                parameter::FIXED_SIZE
            ))
            .with_source(cause)
        })?;
        let index = self.define(name, Shape::Fixed(size), None);
        if schema.name() == Some(logical::DECIMAL) {
            check_precision(precision(schema)?, size)?;
        }
        self.complete(index, Shape::Fixed(size), schema)
    }

    fn union(&mut self, schema: &'s Schema) -> Result<Node> {
        let mut types: Vec<Node> = Vec::with_capacity(schema.fields().len() + 1);
        for field in schema.fields() {
            let node = self.non_optional_type(&field.schema)?;
            if matches!(node.kind, Kind::Union(_)) {
                return Err(ConnectorError::data(format!("Nested union: {}", field.name)));
            }
            if types.iter().any(|other| same_in_union(other, &node)) {
                return Err(ConnectorError::data(format!("Duplicate in union:{}", field.name)));
            }
            types.push(node);
        }
        Ok(Kind::Union(types).plain())
    }

    /// Returns the type's non-standard properties, in the order that Confluent's converter writes them.
    fn properties(&self, schema: &Schema) -> Result<Properties> {
        let mut properties = Properties::new();
        let mut add = |name: &str, value: Json| {
            properties.insert(name.to_owned(), value);
        };
        if schema.name() == Some(logical::DECIMAL) {
            add(property::SCALE, logical::decimal_scale(schema)?.into());
            add(property::PRECISION, precision(schema)?.into());
        }
        if self.settings.meta_data {
            self.meta_data(schema, &mut add)?;
        }
        if let Some(logical_type) = schema.name().and_then(logical_type) {
            add(property::LOGICAL_TYPE, logical_type.into());
        }
        for (name, value) in schema.parameters() {
            if name.starts_with(property::AVRO_PREFIX) {
                add(name, value.as_ref().into());
            }
        }
        Ok(properties)
    }

    fn meta_data(&self, schema: &Schema, add: &mut impl FnMut(&str, Json)) -> Result<()> {
        let discard = self.settings.discard_docs;
        if let Some(doc) = schema.doc() {
            add(property::DOC, doc.into());
        }
        if let Some(version) = schema.version() {
            add(property::VERSION, version.into());
        }

        let parameters: Properties = schema
            .parameters()
            .iter()
            .filter(|(name, _)| discard || name.as_ref() != parameter::DEFAULT_OF_FIELD)
            .map(|(name, value)| (name.as_ref().to_owned(), value.as_ref().into()))
            .collect();
        if !parameters.is_empty() {
            add(property::PARAMETERS, parameters.into());
        }

        if let Some(default) = schema.default_value()
            && (discard || schema.parameter(parameter::DEFAULT_OF_FIELD).is_none())
        {
            add(
                property::DEFAULT,
                default_value::to_json(schema, default, self.settings)?,
            );
        }
        if let Some(name) = schema.name() {
            add(property::NAME, name.into());
        }
        match schema.kind() {
            Type::Int8 => add(property::TYPE, "int8".into()),
            Type::Int16 => add(property::TYPE, "int16".into()),
            _ => {}
        }
        Ok(())
    }
}

/// Whether two struct schemas map to the same Avro record, which ignores whether they are optional.
fn same_but_for_optional(one: &Schema, other: &Schema) -> bool {
    one.name() == other.name()
        && one.fields() == other.fields()
        && one.version() == other.version()
        && one.doc() == other.doc()
        && one.parameters() == other.parameters()
        && one.default_value() == other.default_value()
}

/// Whether two types would be duplicates in a union, which allows each unnamed type and each name only once.
fn same_in_union(one: &Node, other: &Node) -> bool {
    match (&one.kind, &other.kind) {
        (Kind::Primitive(one), Kind::Primitive(other)) => one == other,
        (Kind::Named(one), Kind::Named(other)) => one == other,
        (Kind::Array(_), Kind::Array(_)) | (Kind::Map(_), Kind::Map(_)) => true,
        _ => false,
    }
}

fn logical_type(name: &str) -> Option<&'static str> {
    Some(match name {
        logical::DECIMAL => "decimal",
        logical::DATE => "date",
        logical::TIME => "time-millis",
        logical::TIMESTAMP => "timestamp-millis",
        _ => return None,
    })
}

fn precision(schema: &Schema) -> Result<i64> {
    match schema.parameter(parameter::PRECISION) {
        None => Ok(DEFAULT_PRECISION),
        Some(text) => text.parse().map_err(|cause| {
            ConnectorError::data(format!(
                "`{}` is `{text}`, which is not a number",
                parameter::PRECISION
            ))
            .with_source(cause)
        }),
    }
}

/// Checks that a `fixed` of `size` bytes can hold every number with this precision.
fn check_precision(precision: i64, size: usize) -> Result<()> {
    let bits = u32::try_from(size.saturating_mul(8))
        .unwrap_or(u32::MAX)
        .saturating_sub(1);
    let most = (f64::from(bits) * std::f64::consts::LOG10_2).floor();
    #[expect(clippy::cast_precision_loss, reason = "precisions are small")]
    if precision as f64 > most {
        return Err(ConnectorError::data(format!(
            "fixed({size}) cannot store {precision} digits (max {most}); `{}` sets the precision",
            parameter::PRECISION
        )));
    }
    Ok(())
}
