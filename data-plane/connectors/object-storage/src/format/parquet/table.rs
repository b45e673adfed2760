//! Maps a Connect schema to Parquet columns, and shreds nested values into cells of those columns.

use std::ops::Range;
use std::sync::Arc;

use parquet::basic::{Compression, LogicalType, Repetition};
use parquet::schema::types::{GroupTypeBuilder, TypePtr};
use towpath_connect::{ConnectorError, Result, Schema, SchemaRef, Type, Value};

use super::Options;
use super::scalar::{Scalar, mismatch};
use crate::spool::frame;

/// The maximum nesting depth. Each nesting step adds up to two to a repetition or definition level, which must fit in a
/// byte.
const MAX_DEPTH: u8 = 100;

pub(crate) struct Table {
    pub(super) message: TypePtr,
    pub(super) codec: Compression,
    root: Node,
}

type Member<'a> = (&'a str, &'a SchemaRef, Repetition);

struct Node {
    schema: SchemaRef,
    parquet: TypePtr,
    is_optional: bool,
    columns: Range<u16>,
    scalar: Option<Scalar>,
    /// The fields of a struct, the element of an array, or the key and value of a map.
    children: Vec<Node>,
}

#[derive(Clone, Copy, Default)]
struct Levels {
    repetition: u8,
    definition: u8,
    /// The number of enclosing arrays and maps.
    lists: u8,
}

struct Cells<'a> {
    row: &'a mut Vec<u8>,
    value: Vec<u8>,
    /// If the last cell is a run of nulls: its position in `row`, and the index of the first column after the run.
    nulls: Option<(usize, u16)>,
}

impl Table {
    /// Maps a schema to columns. With `column`, the value becomes one field of that name; otherwise it must be a
    /// struct.
    pub(crate) fn new(schema: Option<&SchemaRef>, column: Option<&str>, options: Options) -> Result<Self> {
        let schema = schema
            .filter(|schema| column.is_some() || schema.kind() == Type::Struct)
            .ok_or_else(|| {
                ConnectorError::data(
                    "Parquet needs structs with a schema; use a converter that has schemas, or `JsonFormat`",
                )
            })?;
        let repetition = column.map_or(Repetition::REQUIRED, |_| repetition_of(schema));
        let root = Node::new((column.unwrap_or("value"), schema, repetition), 0, 0, options)?;
        let fields = match column {
            Some(_) => vec![Arc::clone(&root.parquet)],
            None => root.parquet.get_fields().to_vec(),
        };
        let message = GroupTypeBuilder::new(schema.name().unwrap_or("ConnectDefault"))
            .with_fields(fields)
            .build();
        Ok(Self {
            message: Arc::new(message.map_err(super::unwritable)?),
            codec: options.codec,
            root,
        })
    }

    pub(crate) fn shred(&self, value: &Value, row: &mut Vec<u8>) -> Result<()> {
        self.root.shred(
            value,
            Levels::default(),
            &mut Cells {
                row,
                value: Vec::new(),
                nulls: None,
            },
        )
    }
}

impl Node {
    fn new(
        (name, schema, repetition): Member<'_>,
        first_column: u16,
        depth: u8,
        options: Options,
    ) -> Result<Self> {
        let unsupported = |why: &str| {
            ConnectorError::data(format!(
                "Parquet cannot hold field \"{name}\", which {why}; remove it with a transform"
            ))
        };
        if depth > MAX_DEPTH || first_column == u16::MAX {
            return Err(unsupported("is nested too deeply or follows too many others"));
        }

        let scalar = schema
            .kind()
            .is_primitive()
            .then(|| Scalar::from_schema(schema, options.precision))
            .transpose()?;

        let mut columns = first_column..first_column + u16::from(scalar.is_some());
        let mut children = Vec::new();
        let is_union = schema.name() == Some(towpath_avro::UNION);
        let is_parquet_map = is_parquet_map(schema, options);
        let members =
            members(schema, is_parquet_map).ok_or_else(|| unsupported("has no schema for its items"))?;
        for (index, (name, schema, repetition)) in members.into_iter().enumerate() {
            // Name union branches `member0`, `member1`, ..., like the parquet-avro library that Confluent's sink uses.
            let numbered = is_union.then(|| format!("member{index}"));
            let member = (numbered.as_deref().unwrap_or(name), schema, repetition);
            let child = Self::new(member, columns.end, depth + 1, options)?;
            columns.end = child.columns.end;
            children.push(child);
        }
        if columns.is_empty() {
            return Err(unsupported("is a struct without fields"));
        }

        let fields = || children.iter().map(|child| Arc::clone(&child.parquet)).collect();
        let group = || GroupTypeBuilder::new(name).with_repetition(repetition);
        let repeated = |name, logical, fields| {
            let entry = GroupTypeBuilder::new(name)
                .with_repetition(Repetition::REPEATED)
                .with_fields(fields)
                .build()?;
            group()
                .with_logical_type(Some(logical))
                .with_fields(vec![Arc::new(entry)])
                .build()
        };

        let parquet = match (scalar, schema.kind()) {
            (Some(scalar), _) => scalar.column(name).with_repetition(repetition).build(),
            (None, Type::Array) => repeated("list", LogicalType::List, fields()),
            (None, Type::Map) if is_parquet_map => repeated("key_value", LogicalType::Map, fields()),
            (None, Type::Map) => GroupTypeBuilder::new("element")
                .with_repetition(Repetition::REQUIRED)
                .with_fields(fields())
                .build()
                .and_then(|entry| repeated("list", LogicalType::List, vec![Arc::new(entry)])),
            (None, _) => group().with_fields(fields()).build(),
        };

        Ok(Self {
            schema: Arc::clone(schema),
            parquet: Arc::new(
                parquet.map_err(|cause| unsupported("has no matching type").with_source(cause))?,
            ),
            is_optional: repetition == Repetition::OPTIONAL,
            columns,
            scalar,
            children,
        })
    }

    fn shred(&self, value: &Value, levels: Levels, out: &mut Cells<'_>) -> Result<()> {
        let value = self
            .schema
            .default_value()
            .filter(|_| value.is_null() && !self.is_optional)
            .unwrap_or(value);
        if value.is_null() && self.is_optional {
            out.push_nulls(self.columns.clone(), levels);
            return Ok(());
        }

        let levels = Levels {
            definition: levels.definition + u8::from(self.is_optional),
            ..levels
        };
        match (self.scalar, self.schema.kind(), value) {
            (Some(scalar), ..) => out.push(self.columns.start, levels, |cell| scalar.write(value, cell)),
            (None, Type::Struct, Value::Struct(inner)) if self.has_fields_of(inner.schema()) => {
                self.each_child(inner.values(), levels, out)
            }
            (None, Type::Array, Value::Array(items)) => {
                self.repeat(items.iter().map(|item| [item]), levels, out)
            }
            (None, Type::Map, Value::Map(map)) => self.repeat(map.iter().map(<[_; 2]>::from), levels, out),
            _ => Err(mismatch(value)),
        }
    }

    fn has_fields_of(&self, other: &SchemaRef) -> bool {
        let [own, theirs] =
            [&self.schema, other].map(|schema| schema.fields().iter().map(|field| &field.name));
        Arc::ptr_eq(&self.schema, other) || own.eq(theirs)
    }

    fn each_child<'a>(
        &self,
        values: impl IntoIterator<Item = &'a Value>,
        levels: Levels,
        out: &mut Cells<'_>,
    ) -> Result<()> {
        self.children.iter().zip(values).try_for_each(|(child, value)| {
            child.shred(value, levels, out).map_err(|cause| {
                ConnectorError::data(format!("could not write field \"{}\"", child.parquet.name()))
                    .with_source(cause)
            })
        })
    }

    fn repeat<'a, const N: usize>(
        &self,
        entries: impl ExactSizeIterator<Item = [&'a Value; N]>,
        mut levels: Levels,
        out: &mut Cells<'_>,
    ) -> Result<()> {
        if entries.len() == 0 {
            out.push_nulls(self.columns.clone(), levels);
            return Ok(());
        }
        levels.definition += 1;
        levels.lists += 1;
        for entry in entries {
            self.each_child(entry, levels, out)?;
            levels.repetition = levels.lists;
        }
        Ok(())
    }
}

impl Cells<'_> {
    fn push(
        &mut self,
        column: u16,
        levels: Levels,
        value: impl FnOnce(&mut Vec<u8>) -> Result<()>,
    ) -> Result<()> {
        self.value.clear();
        value(&mut self.value)?;
        self.push_header(column, levels, 0);
        frame(self.row, &self.value);
        self.nulls = None;
        Ok(())
    }

    fn push_nulls(&mut self, columns: Range<u16>, levels: Levels) {
        for column in columns {
            let run = self.nulls.filter(|(_, next)| *next == column);
            let position = match run.map(|(position, _)| (position, &mut self.row[position..])) {
                Some((position, [_, _, repetition, definition, count]))
                    if (*repetition, *definition) == (levels.repetition, levels.definition)
                        && *count < u8::MAX =>
                {
                    *count += 1;
                    position
                }
                _ => self.push_header(column, levels, 1),
            };
            self.nulls = Some((position, column + 1));
        }
    }

    /// Appends a cell header and returns its position in the row.
    fn push_header(&mut self, column: u16, levels: Levels, nulls: u8) -> usize {
        let position = self.row.len();
        let [low, high] = column.to_le_bytes();
        self.row
            .extend_from_slice(&[low, high, levels.repetition, levels.definition, nulls]);
        position
    }
}

/// Whether the schema is written as a Parquet map. Like Confluent's sink, this requires string keys, as Avro does.
/// Other maps become lists of entries.
fn is_parquet_map(schema: &Schema, options: Options) -> bool {
    schema.key_schema().is_some_and(|key| {
        key.kind() == Type::String && (!key.is_optional() || options.allows_optional_map_keys)
    })
}

fn members<'a>(schema: &'a Schema, has_required_keys: bool) -> Option<Vec<Member<'a>>> {
    let member = |name: &'a str, schema: &'a SchemaRef| (name, schema, repetition_of(schema));
    Some(match schema.kind() {
        Type::Array => vec![member("element", schema.value_schema()?)],
        Type::Map if has_required_keys => vec![
            ("key", schema.key_schema()?, Repetition::REQUIRED),
            member("value", schema.value_schema()?),
        ],
        Type::Map => vec![
            member("key", schema.key_schema()?),
            member("value", schema.value_schema()?),
        ],
        _ => schema
            .fields()
            .iter()
            .map(|field| member(&field.name, &field.schema))
            .collect(),
    })
}

fn repetition_of(schema: &Schema) -> Repetition {
    if schema.is_optional() {
        Repetition::OPTIONAL
    } else {
        Repetition::REQUIRED
    }
}
