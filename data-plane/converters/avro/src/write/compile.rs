//! Compiles a write plan for a Connect schema. The Avro schema is either derived from it or selected by the
//! configuration.

use std::collections::HashMap;

use towpath_connect::data::logical;
use towpath_connect::{ConnectorError, Result, Schema, SchemaRef, Type};
use towpath_schema_registry::recursion;

use super::{Choice, Field, Record, Step, Symbols, Union, Writer, matching};
use crate::connect_names::{self, DEFAULT_RECORD, property};
use crate::default_value;
use crate::names;
use crate::output;
use crate::schema::{self, AvroSchema, Json, Kind, Node, Primitive, Shape};
use crate::settings::{Dialect, Settings};
use crate::to_connect;
use crate::value_error::ValueError;

/// How much the Avro schema may differ from the Connect schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fit {
    /// The Avro schema was derived from the Connect schema.
    Own,
    /// A registered Avro schema, which may have wider types. It may lack fields or add fields with defaults, but not
    /// both.
    Other,
}

/// Compiles the writer for values of `connect`.
///
/// # Errors
/// `Data`, naming the field, if the schemas are incompatible.
pub(crate) fn compile(
    connect: &SchemaRef,
    avro: &AvroSchema,
    fit: Fit,
    settings: &Settings,
) -> Result<Writer> {
    let compiler = Compiler { avro, fit, settings };
    let step = compiler.step(connect, &avro.root).map_err(|error| match fit {
        Fit::Other => error,
        Fit::Own => ConnectorError::data(
            "the schema has different types with the same name, which Avro cannot tell apart; give each struct, \
             enum and map with non-string keys a unique name",
        )
        .with_source(error),
    })?;
    Ok(Writer {
        step,
        bare: settings.dialect == Dialect::Confluent && avro.root.is(Primitive::Bytes),
    })
}

struct Compiler<'a> {
    avro: &'a AvroSchema,
    fit: Fit,
    settings: &'a Settings,
}

/// How well a Connect type matches an Avro type, without inspecting nested types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Likeness {
    None,
    /// The Avro type accepts only some values or has a different name. In a union, such a branch is the last resort.
    Convertible,
    /// The Avro type is different but can hold every value.
    Wider,
    Same,
}

impl Compiler<'_> {
    fn step(&self, connect: &SchemaRef, node: &Node) -> Result<Step> {
        let Kind::Union(types) = &node.kind else {
            return self.single(connect, node);
        };

        let null = types.iter().position(|node| node.is(Primitive::Null)).map(place);
        if connect_names::is_union(connect) {
            let member = |field: &towpath_connect::Field| {
                let (index, step) = self.member(&field.schema, types)?;
                Ok((place(index), step))
            };
            return Ok(Step::Union(Box::new(Union {
                schema: SchemaRef::clone(connect),
                null,
                members: connect.fields().iter().map(member).collect::<Result<_>>()?,
                null_defaults: self.settings.null_defaults,
            })));
        }

        let (index, step) = self.member(connect, types)?;
        Ok(Step::Choice(Box::new(Choice {
            null,
            index: place(index),
            step,
        })))
    }

    /// Selects the union branch for values of `connect`.
    fn member(&self, connect: &SchemaRef, types: &[Node]) -> Result<(usize, Step)> {
        let find = |wanted| {
            types
                .iter()
                .position(|node| self.likeness(connect, node) == wanted)
        };
        let index = [Likeness::Same, Likeness::Wider, Likeness::Convertible]
            .into_iter()
            .find_map(find);
        let index = index.ok_or_else(|| {
            let names: Vec<_> = types.iter().map(|node| self.avro.type_name(node)).collect();
            ConnectorError::data(format!(
                "{connect} matches no branch of the Avro union [{}]",
                names.join(", ")
            ))
        })?;
        Ok((index, self.single(connect, &types[index])?))
    }

    fn single(&self, connect: &SchemaRef, node: &Node) -> Result<Step> {
        let fits = match self.likeness(connect, node) {
            Likeness::None => false,
            // Accept a wider type for bytes even with `Fit::Own`: a derived schema uses `bytes` for a fixed decimal
            // whose Avro name is already taken by a decimal with a different size or scale.
            Likeness::Wider if connect.kind() == Type::Bytes => true,
            Likeness::Convertible | Likeness::Wider => self.fit == Fit::Other,
            Likeness::Same => true,
        };
        if !fits {
            return Err(self.mismatch(connect, node));
        }
        if let Some(unit) = other_unit(connect, node) {
            return Err(ConnectorError::data(format!(
                "values of {connect} have another unit and would be misread as the Avro type {unit}"
            )));
        }

        Ok(match (connect.name(), connect.kind()) {
            (Some(logical::DECIMAL), _) => return self.decimal(connect, node),
            (Some(logical::DATE), _) => Step::Date,
            (Some(logical::TIME), _) => Step::Time,
            (Some(logical::TIMESTAMP), _) => Step::Timestamp,
            (_, Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64) if node.is(Primitive::Float) => {
                Step::IntegerAsFloat
            }
            (_, Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64) if node.is(Primitive::Double) => {
                Step::IntegerAsDouble
            }
            (_, Type::Int8) => Step::Int8,
            (_, Type::Int16) => Step::Int16,
            (_, Type::Int32) => Step::Int32,
            (_, Type::Int64) => Step::Int64,
            (_, Type::Float32) if node.is(Primitive::Double) => Step::Float32Wide,
            (_, Type::Float32) => Step::Float32,
            (_, Type::Float64) => Step::Float64,
            (_, Type::Boolean) => Step::Boolean,
            (_, Type::String) if recursion::is_placeholder(connect) => Step::Placeholder,
            (_, Type::String) => self.text(node),
            (_, Type::Bytes) => self.fixed_size(node).map_or(Step::Bytes, Step::Fixed),
            (_, Type::Array | Type::Map) => return self.collection(connect, node),
            (_, Type::Struct) => return self.record(connect, node),
        })
    }

    fn mismatch(&self, connect: &Schema, node: &Node) -> ConnectorError {
        ConnectorError::data(format!(
            "values of {connect} cannot be written as the Avro type {}",
            self.avro.type_name(node)
        ))
    }

    fn shape(&self, node: &Node) -> Option<&Shape> {
        match node.kind {
            Kind::Named(index) => Some(&self.avro.types[index].shape),
            Kind::Primitive(_) | Kind::Array(_) | Kind::Map(_) | Kind::Union(_) => None,
        }
    }

    fn text(&self, node: &Node) -> Step {
        let Some(Shape::Enum { symbols, .. }) = self.shape(node) else {
            return Step::String;
        };
        let list: Vec<&str> = symbols.iter().map(AsRef::as_ref).collect();
        let places = symbols.iter().enumerate();
        Step::Enum(Box::new(Symbols {
            places: places
                .map(|(index, symbol)| (symbol.clone(), place(index)))
                .collect(),
            list: format!("[{}]", list.join(", ")),
        }))
    }

    fn fixed_size(&self, node: &Node) -> Option<usize> {
        match self.shape(node) {
            Some(Shape::Fixed(size)) => Some(*size),
            _ => None,
        }
    }

    fn decimal(&self, connect: &Schema, node: &Node) -> Result<Step> {
        let scale = logical::decimal_scale(connect)?;
        let properties = self.avro.properties(node);
        let written = properties
            .get(property::SCALE)
            .and_then(Json::as_i64)
            .unwrap_or_default();
        if properties.contains_key(property::LOGICAL_TYPE) && written != i64::from(scale) {
            return Err(ConnectorError::data(format!(
                "decimals of scale {scale} cannot be written with an Avro type of scale {written}"
            )));
        }
        Ok(match self.fixed_size(node) {
            Some(size) => Step::FixedDecimal { scale, size },
            None => Step::Decimal(scale),
        })
    }

    fn collection(&self, connect: &Schema, node: &Node) -> Result<Step> {
        let part = |schema: Option<&SchemaRef>, part: &Node| match schema {
            Some(schema) => self.step(schema, part),
            None => Err(self.mismatch(connect, node)),
        };
        match &node.kind {
            Kind::Map(values) => Ok(Step::Map(Box::new(part(connect.value_schema(), values)?))),
            Kind::Array(items) if connect.kind() == Type::Array => {
                Ok(Step::Array(Box::new(part(connect.value_schema(), items)?)))
            }
            Kind::Array(items) => match to_connect::map_entry(self.avro, items)? {
                Some((key, value)) => Ok(Step::Entries(Box::new((
                    part(connect.key_schema(), &key.node)?,
                    part(connect.value_schema(), &value.node)?,
                )))),
                None => Err(self.mismatch(connect, node)),
            },
            _ => Err(self.mismatch(connect, node)),
        }
    }

    fn record(&self, connect: &SchemaRef, node: &Node) -> Result<Step> {
        let Some(Shape::Record(wanted)) = self.shape(node) else {
            return Err(self.mismatch(connect, node));
        };
        let sources = match self.fit {
            Fit::Own => self
                .own_sources(connect, wanted)
                .ok_or_else(|| self.mismatch(connect, node))?,
            Fit::Other => matching::sources(connect.fields(), wanted, self.settings)?,
        };
        let mut fields = Vec::with_capacity(wanted.len());
        for (field, source) in wanted.iter().zip(sources) {
            fields.push(match source {
                Some(own) => self.field(own, &field.node)?,
                None => Field::Constant(self.constant(field)?),
            });
        }
        Ok(Step::Record(Box::new(Record {
            schema: SchemaRef::clone(connect),
            fields,
        })))
    }

    /// Returns the struct field for each record field, or `None` unless both have exactly the same fields, in any
    /// order.
    fn own_sources<'f>(
        &self,
        connect: &'f Schema,
        wanted: &[schema::Field],
    ) -> Option<Vec<Option<&'f towpath_connect::Field>>> {
        let name = |name| names::of_field(name, self.settings.scrub_names);
        let own: HashMap<_, _> = connect
            .fields()
            .iter()
            .map(|field| (name(&field.name), field))
            .collect();
        let sources = wanted
            .iter()
            .map(|field| own.get(field.name.as_ref()).copied().map(Some));
        sources
            .collect::<Option<_>>()
            .filter(|_| own.len() == wanted.len())
    }

    fn field(&self, own: &towpath_connect::Field, node: &Node) -> Result<Field> {
        let step = self.step(&own.schema, node).map_err(|error| {
            ConnectorError::data(format!("field `{}` cannot be written", own.name)).with_source(error)
        })?;
        Ok(Field::Value {
            index: own.index,
            step,
            default: self.settings.null_defaults.replacement(&own.schema).cloned(),
        })
    }

    /// Encodes a field's default.
    fn constant(&self, field: &schema::Field) -> Result<Vec<u8>> {
        let missing = || {
            ConnectorError::data(format!(
                "the Avro schema has a field `{}` without a default, and the values have no such field",
                field.name
            ))
        };
        let default = field.default.as_ref().ok_or_else(missing)?;

        let mut out = Vec::new();
        if let Kind::Union(types) = &field.node.kind
            && default.is_null()
        {
            let null = types.iter().position(|node| node.is(Primitive::Null));
            output::count(&mut out, null.ok_or_else(missing)?);
            return Ok(out);
        }

        let avro = AvroSchema {
            root: field.node.clone(),
            types: self.avro.types.clone(),
        };
        let schema = to_connect::connect_schema(&avro, None, self.settings)?;
        let value = default_value::from_json(&schema, default, self.settings).ok_or_else(missing)?;

        let compiler = Compiler { avro: &avro, ..*self };
        let step = compiler.step(&schema, &avro.root)?;
        step.write(&value, &mut out).map_err(ValueError::into_error)?;
        Ok(out)
    }

    fn likeness(&self, connect: &Schema, node: &Node) -> Likeness {
        let same = match &node.kind {
            Kind::Primitive(primitive) => return self.primitive_likeness(connect, *primitive),
            Kind::Named(index) => return self.named_likeness(connect, *index),
            Kind::Union(_) => false,
            Kind::Array(_) if connect.kind() == Type::Array => true,
            Kind::Array(items) => {
                connect.kind() == Type::Map && matches!(to_connect::map_entry(self.avro, items), Ok(Some(_)))
            }
            Kind::Map(_) => {
                connect.kind() == Type::Map
                    && connect.key_schema().is_some_and(|key| key.kind() == Type::String)
            }
        };
        if same { Likeness::Same } else { Likeness::None }
    }

    fn primitive_likeness(&self, connect: &Schema, primitive: Primitive) -> Likeness {
        let is_time = matches!(
            connect.name(),
            Some(logical::DATE | logical::TIME | logical::TIMESTAMP)
        );
        match (connect.kind(), primitive) {
            // Rank the primitive as `Wider`, so that a union that also has the enum or `fixed` type selects that type.
            (Type::String, Primitive::String)
                if connect_names::enum_parameter(connect, self.settings).is_some() =>
            {
                Likeness::Wider
            }
            (Type::Bytes, Primitive::Bytes) if connect_names::fixed_size(connect).is_some() => {
                Likeness::Wider
            }
            (Type::Int8 | Type::Int16 | Type::Int32, Primitive::Int)
            | (Type::Int64, Primitive::Long)
            | (Type::Float32, Primitive::Float)
            | (Type::Float64, Primitive::Double)
            | (Type::Boolean, Primitive::Boolean)
            | (Type::String, Primitive::String)
            | (Type::Bytes, Primitive::Bytes) => Likeness::Same,
            (Type::Int8 | Type::Int16 | Type::Int32, Primitive::Long)
            | (Type::Float32, Primitive::Double) => Likeness::Wider,
            (Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64, Primitive::Float | Primitive::Double)
                if !is_time =>
            {
                Likeness::Convertible
            }
            _ => Likeness::None,
        }
    }

    fn named_likeness(&self, connect: &Schema, index: usize) -> Likeness {
        let named = &self.avro.types[index];
        if recursion::is_placeholder(connect) && matches!(named.shape, Shape::Record(_)) {
            return Likeness::Same;
        }

        let own_name = match connect_names::enum_parameter(connect, self.settings) {
            Some(parameter) => connect.parameter(parameter).map(Into::into),
            None => connect
                .name()
                .map(|name| names::of_schema(name, self.settings.scrub_names)),
        };
        let same_name = match own_name {
            Some(name) => name == named.name.as_ref(),
            None => named.name.starts_with(DEFAULT_RECORD),
        };

        let fits = match &named.shape {
            Shape::Record(_) => connect.kind() == Type::Struct && !connect_names::is_union(connect),
            Shape::Enum { .. } => connect.kind() == Type::String,
            Shape::Fixed(size) => {
                let own_size = connect_names::fixed_size(connect).and_then(|size| size.parse().ok());
                connect.kind() == Type::Bytes && own_size.is_none_or(|own: usize| own == *size)
            }
        };
        match (fits, same_name) {
            (true, true) => Likeness::Same,
            (true, false) => Likeness::Convertible,
            (false, _) => Likeness::None,
        }
    }
}

/// Returns the node's logical type if its time unit differs from the Connect type's unit, which is days for Date and
/// milliseconds otherwise.
fn other_unit<'n>(connect: &Schema, node: &'n Node) -> Option<&'n str> {
    let unit = node.text_property(property::LOGICAL_TYPE)?;
    let is_finer = unit.ends_with("-micros") || unit.ends_with("-nanos");
    let differs = match connect.name()? {
        logical::DATE => is_finer || unit.ends_with("-millis"),
        logical::TIME | logical::TIMESTAMP => is_finer || unit == "date",
        _ => false,
    };
    differs.then_some(unit)
}

fn place(index: usize) -> i64 {
    i64::try_from(index).unwrap_or(i64::MAX)
}
