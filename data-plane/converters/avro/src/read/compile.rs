//! Compiles a read plan from a writer schema and a reader schema, following Avro's schema resolution rules. The two
//! schemas are almost always the same.

use std::cell::Cell;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytestring::ByteString;
use towpath_connect::data::logical;
use towpath_connect::{ConnectorError, Result, Schema, SchemaRef, Type, Value};
use towpath_schema_registry::recursion;

use super::{Elements, Member, Part, Reader, Record, Skip, Step, schemaless};
use crate::anything;
use crate::default_value;
use crate::names;
use crate::schema::{AvroSchema, Field, Kind, Named, Node, Primitive, Shape};
use crate::settings::{Dialect, Settings};
use crate::to_connect::{self, Union, union_form};

const MAX_DEPTH: usize = 200;

/// The maximum number of type comparisons. A type is compared once for each place where it is used.
const MAX_STEPS: usize = 1_000_000;

/// Compiles a reader that decodes values written with `writer` as values of `reader`. `version` becomes the Connect
/// schema's version.
///
/// # Errors
/// `Data` if the schemas are incompatible or Connect cannot represent the values.
pub(crate) fn compile(
    writer: &Arc<AvroSchema>,
    reader: &Arc<AvroSchema>,
    version: Option<i32>,
    settings: &Settings,
) -> Result<Reader> {
    if anything::is_anything(reader) {
        return Ok(schemaless(settings));
    }

    let version = version.filter(|_| settings.dialect == Dialect::Confluent);
    let schema = to_connect::connect_schema(reader, version, settings)?;
    let compiler = Compiler {
        writer,
        reader,
        settings,
        tolerant: true,
        steps: Cell::new(0),
    };
    let step = compiler.step(&writer.root, &reader.root, &schema, 0)?;

    Ok(Reader {
        schema: Some(schema),
        step,
        refuses_trailing_data: settings.refuses_trailing_data,
        bare: settings.dialect == Dialect::Confluent && writer.root.is(Primitive::Bytes),
    })
}

/// Checks that `reader` can read every value written with `writer`.
///
/// # Errors
/// `Data` describing the incompatibility.
pub(crate) fn can_read(reader: &Arc<AvroSchema>, writer: &Arc<AvroSchema>) -> Result<()> {
    if reader == writer {
        return Ok(());
    }
    let settings = Settings::default();
    let schema = to_connect::connect_schema(reader, None, &settings)?;
    let compiler = Compiler {
        writer,
        reader,
        settings: &settings,
        tolerant: false,
        steps: Cell::new(0),
    };
    compiler.step(&writer.root, &reader.root, &schema, 0).map(|_| ())
}

struct Compiler<'a> {
    writer: &'a Arc<AvroSchema>,
    reader: &'a AvroSchema,
    settings: &'a Settings,
    /// Whether to accept union branches that the reader cannot read. Such a branch fails only when a value uses it.
    tolerant: bool,
    steps: Cell<usize>,
}

impl Compiler<'_> {
    fn step(&self, writer: &Node, reader: &Node, schema: &SchemaRef, depth: usize) -> Result<Step> {
        self.steps.set(self.steps.get() + 1);
        if depth > MAX_DEPTH || self.steps.get() > MAX_STEPS {
            return Err(ConnectorError::data(format!(
                "the Avro schema is too big: nested deeper than {MAX_DEPTH} levels, or of more than {MAX_STEPS} types"
            )));
        }

        if let Kind::Union(types) = &writer.kind {
            let step = |node: &Node| match self.step(node, reader, schema, depth + 1) {
                Err(error) if self.tolerant => Ok(Step::Impossible(error.message().into())),
                step => step,
            };
            return Ok(Step::Union(types.iter().map(step).collect::<Result<_>>()?));
        }

        let Kind::Union(types) = &reader.kind else {
            return self.single(writer, reader, schema, depth);
        };
        let index = self.member(writer, types)?;
        if types[index].is(Primitive::Null) {
            return Ok(Step::Null);
        }
        if !matches!(union_form(types, self.settings), Union::Struct) {
            return self.single(writer, &types[index], schema, depth);
        }

        // The null branch has no field in the union's struct, so do not count it in the field index.
        let nulls = types.iter().take(index).filter(|node| node.is(Primitive::Null));
        let field = index - nulls.count();
        Ok(Step::Member(Box::new(Member {
            schema: SchemaRef::clone(schema),
            index: field,
            step: self.single(writer, &types[index], &schema.fields()[field].schema, depth)?,
        })))
    }

    /// Returns the index of the reader's union branch for `writer`: the same type if present, otherwise the first
    /// compatible one.
    fn member(&self, writer: &Node, types: &[Node]) -> Result<usize> {
        let same = |node: &Node| self.reader.type_name(node) == self.writer.type_name(writer);
        let place = types.iter().position(same);
        place
            .or_else(|| types.iter().position(|node| self.is_readable(writer, node)))
            .ok_or_else(|| {
                let names: Vec<_> = types.iter().map(|node| self.reader.type_name(node)).collect();
                self.mismatch(writer, &format!("[{}]", names.join(", ")))
            })
    }

    /// A shallow compatibility check that does not inspect nested types.
    fn is_readable(&self, writer: &Node, reader: &Node) -> bool {
        match (&writer.kind, &reader.kind) {
            (Kind::Primitive(writer), Kind::Primitive(reader)) => is_promoted(*writer, *reader),
            (Kind::Named(writer), Kind::Named(reader)) => {
                let writer = &self.writer.types[*writer];
                let reader = &self.reader.types[*reader];
                names::parts(&writer.name).1 == names::parts(&reader.name).1
                    && std::mem::discriminant(&writer.shape) == std::mem::discriminant(&reader.shape)
            }
            (Kind::Array(_), Kind::Array(_)) | (Kind::Map(_), Kind::Map(_)) => true,
            _ => false,
        }
    }

    fn mismatch(&self, writer: &Node, reader: &str) -> ConnectorError {
        ConnectorError::data(format!(
            "Found {}, expecting {reader}",
            self.writer.type_name(writer)
        ))
    }

    /// Compiles the step for two types, neither of which is a union.
    fn single(&self, writer: &Node, reader: &Node, schema: &SchemaRef, depth: usize) -> Result<Step> {
        let mismatch = || self.mismatch(writer, self.reader.type_name(reader));
        let part = |schema: Option<&SchemaRef>, writer: &Node, reader: &Node| match schema {
            Some(schema) => self.step(writer, reader, schema, depth + 1),
            None => Err(mismatch()),
        };
        match (&writer.kind, &reader.kind) {
            (Kind::Primitive(written), Kind::Primitive(wanted)) if is_promoted(*written, *wanted) => {
                primitive(*written, schema)
            }
            (Kind::Array(writer), Kind::Array(reader)) => {
                let entry = to_connect::map_entry(self.reader, reader)?;
                match (entry, to_connect::map_entry(self.writer, writer)?) {
                    (Some((key, value)), Some((old_key, old_value))) => Ok(Step::Entries(Box::new((
                        part(schema.key_schema(), &old_key.node, &key.node)?,
                        part(schema.value_schema(), &old_value.node, &value.node)?,
                    )))),
                    (None, _) => {
                        let step = part(schema.value_schema(), writer, reader)?;
                        let min_bytes = min_encoded_size(&step);
                        Ok(Step::Array(Box::new(Elements { step, min_bytes })))
                    }
                    (Some(_), None) => Err(mismatch()),
                }
            }
            (Kind::Map(writer), Kind::Map(reader)) => {
                let step = part(schema.value_schema(), writer, reader)?;
                // The key's length prefix takes at least one byte.
                let min_bytes = 1 + min_encoded_size(&step);
                Ok(Step::Map(Box::new(Elements { step, min_bytes })))
            }
            (Kind::Named(writer), Kind::Named(reader)) => {
                let writer = &self.writer.types[*writer];
                let reader = &self.reader.types[*reader];
                match (&writer.shape, &reader.shape) {
                    (Shape::Record(_), Shape::Record(_)) if schema.kind() != Type::Struct => {
                        Ok(Step::Impossible(recursion::TOO_DEEP.into()))
                    }
                    (Shape::Record(old), Shape::Record(new)) => self.record(old, new, schema, depth),
                    (Shape::Enum { symbols: old, .. }, Shape::Enum { symbols, default }) => {
                        self.enumeration(old, symbols, default.as_ref())
                    }
                    (Shape::Fixed(size), Shape::Fixed(wanted)) if size == wanted => fixed(*size, schema),
                    _ => Err(self.different(writer, reader)),
                }
            }
            _ => Err(mismatch()),
        }
    }

    fn different(&self, writer: &Named, reader: &Named) -> ConnectorError {
        ConnectorError::data(format!("Found {}, expecting {}", writer.name, reader.name))
    }

    fn enumeration(
        &self,
        old: &[ByteString],
        new: &[ByteString],
        default: Option<&ByteString>,
    ) -> Result<Step> {
        let new: HashSet<&ByteString> = new.iter().collect();
        let symbol = |symbol: &ByteString| match new.contains(symbol) {
            true => Some(symbol.clone()),
            false => default.cloned(),
        };
        let symbols: Vec<_> = old.iter().map(symbol).collect();
        match symbols.iter().position(Option::is_none) {
            Some(index) if !self.tolerant => Err(ConnectorError::data(format!(
                "the enum symbol {} is missing in the reader's schema",
                old[index]
            ))),
            _ => Ok(Step::Enum(symbols.into())),
        }
    }

    fn record(&self, old: &[Field], new: &[Field], schema: &SchemaRef, depth: usize) -> Result<Step> {
        let mut parts = Vec::with_capacity(old.len());
        let mut is_read = vec![false; new.len()];
        let mut by_name: HashMap<&str, usize> = HashMap::with_capacity(new.len());
        for (index, field) in new.iter().enumerate() {
            let names = std::iter::once(&*field.name).chain(field.aliases.iter().map(String::as_str));
            names.for_each(|name| _ = by_name.entry(name).or_insert(index));
        }

        for (turn, field) in old.iter().enumerate() {
            let called_so =
                |new: &Field| new.name == field.name || new.aliases.iter().any(|name| **name == *field.name);
            // Fast path: the field is almost always at the same position in both schemas.
            let in_place = new.get(turn).is_some_and(called_so).then_some(turn);
            let Some(index) = in_place.or_else(|| by_name.get(&*field.name).copied()) else {
                parts.push(Part::Skip(Skip::new(self.writer, &field.node)));
                continue;
            };
            is_read[index] = true;

            let step = self
                .step(
                    &field.node,
                    &new[index].node,
                    &schema.fields()[index].schema,
                    depth + 1,
                )
                .map_err(|error| {
                    ConnectorError::data(format!("field `{}` cannot be read", field.name)).with_source(error)
                })?;
            parts.push(Part::Field { index, step });
        }

        let missing = is_read.iter().enumerate().filter(|(_, is_read)| !**is_read);
        let defaults =
            missing.map(|(index, _)| Ok((index, self.default(&new[index], &schema.fields()[index].schema)?)));
        let defaults: Vec<_> = defaults.collect::<Result<_>>()?;

        let in_turn =
            |(turn, part): (usize, &Part)| matches!(part, Part::Field { index, .. } if *index == turn);
        let added: usize = defaults.iter().map(|(_, default)| default.count()).sum();
        Ok(Step::Record(Box::new(Record {
            weight: new.len() + added,
            schema: SchemaRef::clone(schema),
            in_order: defaults.is_empty() && parts.iter().enumerate().all(in_turn),
            parts,
            defaults,
        })))
    }

    fn default(&self, field: &Field, schema: &SchemaRef) -> Result<Value> {
        let default = field.default.as_ref();
        default
            .and_then(|default| default_value::from_json(schema, default, self.settings))
            .ok_or_else(|| {
                ConnectorError::data(format!(
                    "the field `{}` is missing from the writer's schema, and the reader's schema has no default for it",
                    field.name
                ))
            })
    }
}

/// Whether Avro's promotion rules allow reading `writer` as `reader`.
fn is_promoted(writer: Primitive, reader: Primitive) -> bool {
    use Primitive::{Bytes, Double, Float, Int, Long, String};
    writer == reader
        || matches!(
            (writer, reader),
            (Int, Long | Float | Double)
                | (Long, Float | Double)
                | (Float, Double)
                | (String, Bytes)
                | (Bytes, String)
        )
}

fn primitive(written: Primitive, schema: &Schema) -> Result<Step> {
    Ok(match (schema.name(), schema.kind(), written) {
        (_, _, Primitive::Null) => Step::Null,
        (Some(logical::DATE), ..) => Step::Date,
        (Some(logical::TIME), ..) => Step::Time,
        (Some(logical::TIMESTAMP), ..) => Step::Timestamp,
        (Some(logical::DECIMAL), ..) => Step::Decimal {
            scale: logical::decimal_scale(schema)?,
            size: None,
        },
        (_, Type::Boolean, _) => Step::Boolean,
        (_, Type::Int8, _) => Step::Int8,
        (_, Type::Int16, _) => Step::Int16,
        (_, Type::Int32, _) => Step::Int32,
        (_, Type::Int64, _) => Step::Int64,
        (_, Type::Float32, Primitive::Float) => Step::Float32,
        (_, Type::Float32, _) => Step::WholeAsFloat32,
        (_, Type::Float64, Primitive::Double) => Step::Float64,
        (_, Type::Float64, Primitive::Float) => Step::Float32AsFloat64,
        (_, Type::Float64, _) => Step::WholeAsFloat64,
        (_, Type::String, _) => Step::String,
        (_, Type::Bytes, _) => Step::Bytes,
        (_, Type::Array | Type::Map | Type::Struct, _) => {
            return Err(ConnectorError::bug("a primitive type is to be read as another"));
        }
    })
}

fn fixed(size: usize, schema: &Schema) -> Result<Step> {
    if schema.name() != Some(logical::DECIMAL) {
        return Ok(Step::Fixed(size));
    }
    Ok(Step::Decimal {
        scale: logical::decimal_scale(schema)?,
        size: Some(size),
    })
}

/// Returns the minimum encoded size of a value, in bytes.
fn min_encoded_size(step: &Step) -> usize {
    match step {
        Step::Null => 0,
        Step::Float32 | Step::Float32AsFloat64 => 4,
        Step::Float64 => 8,
        Step::Fixed(size) | Step::Decimal { size: Some(size), .. } => *size,
        Step::Record(record) => record
            .parts
            .iter()
            .map(|part| match part {
                Part::Field { step, .. } => min_encoded_size(step),
                Part::Skip(_) => 0,
            })
            .fold(0, usize::saturating_add),
        Step::Member(member) => min_encoded_size(&member.step),
        _ => 1,
    }
}
