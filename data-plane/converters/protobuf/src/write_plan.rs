//! The plan for writing the values of one Connect schema, built once from the schema and its `.proto` file.

mod registered;

use std::collections::HashMap;

use towpath_connect::{ConnectorError, Result, Schema, SchemaRef, Type};

use crate::from_schema::{is_cut_off, is_union, symbols};
use crate::proto_file::{FieldDef, FieldKind, Label, MessageDef, ProtoFile, WellKnown};
use crate::scalar::Scalar;
use crate::settings::Settings;

pub(crate) use registered::root_scalar;

/// The plan for writing a struct as a message.
#[derive(Clone, Debug)]
pub(crate) struct MessageWriter {
    /// The schema that values must have.
    pub(crate) schema: SchemaRef,
    /// The writers for the message's fields, sorted by field number, which is the output order.
    pub(crate) fields: Vec<FieldWriter>,
    /// The indexes of the struct fields that are unions.
    pub(crate) unions: Vec<usize>,
}

#[derive(Clone, Debug)]
pub(crate) struct FieldWriter {
    pub(crate) name: String,
    pub(crate) number: u32,
    pub(crate) source: Source,
    pub(crate) repeated: bool,
    /// Whether a null is written as a [`null_marker`](crate::null_marker).
    pub(crate) marks_null: bool,
    /// Whether zero and empty values are omitted.
    pub(crate) omits_zero: bool,
    /// The other struct fields that belong to the same `oneof` in a registered message.
    pub(crate) oneof_siblings: Vec<usize>,
    pub(crate) kind: ValueWriter,
}

/// The location of a field's value in the struct.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source {
    Field(usize),
    /// A union member: the union's index in [`MessageWriter::unions`], and the member's index in the union.
    Member(usize, usize),
}

/// The plan for writing one value.
#[derive(Clone, Debug)]
pub(crate) enum ValueWriter {
    Scalar(Scalar),
    /// A wrapper message around the scalar.
    Wrapper(Scalar),
    WellKnown(WellKnown),
    Enum(EnumWriter),
    Message(MessageWriter),
    /// A map entry's key and value fields.
    Entry(Box<[FieldWriter; 2]>),
}

#[derive(Clone, Debug)]
pub(crate) struct EnumWriter {
    pub(crate) name: String,
    pub(crate) numbers: HashMap<String, i32>,
    /// The number of the first symbol, which is the default.
    pub(crate) first: i32,
}

/// Builds the write plan for structs of `schema`.
///
/// # Errors
/// `Data` if two structs in one message have the same name but different fields.
pub(crate) fn message_writer(
    schema: &SchemaRef,
    file: &ProtoFile,
    settings: &Settings,
) -> Result<MessageWriter> {
    Scope {
        settings,
        messages: vec![&file.root],
    }
    .message(schema)
}

/// The stack of enclosing messages. The last one is the current message.
#[derive(Clone)]
struct Scope<'f> {
    settings: &'f Settings,
    messages: Vec<&'f MessageDef>,
}

impl<'f> Scope<'f> {
    fn message(&self, schema: &SchemaRef) -> Result<MessageWriter> {
        let mut fields = Vec::with_capacity(schema.fields().len());
        let mut unions = Vec::new();
        for field in schema.fields().iter().filter(|field| !is_cut_off(&field.schema)) {
            if is_union(&field.schema) {
                for member in field
                    .schema
                    .fields()
                    .iter()
                    .filter(|member| !is_cut_off(&member.schema))
                {
                    let source = Source::Member(unions.len(), member.index);
                    fields.push(self.field(&member.name, source, &member.schema)?);
                }
                unions.push(field.index);
            } else {
                fields.push(self.field(&field.name, Source::Field(field.index), &field.schema)?);
            }
        }
        fields.sort_by_key(|field| field.number);
        Ok(MessageWriter {
            schema: SchemaRef::clone(schema),
            fields,
            unions,
        })
    }

    fn field(&self, name: &str, source: Source, schema: &SchemaRef) -> Result<FieldWriter> {
        let name = self.settings.name(name);
        let def = self
            .messages
            .last()
            .and_then(|message| message.fields.iter().find(|field| field.name == name))
            .ok_or_else(|| ConnectorError::data(format!("Cannot find field with name {name}")))?;

        let (element, is_list) = match (schema.kind(), schema.value_schema()) {
            (Type::Array, Some(element)) => (element, true),
            (kind, _) => (schema, kind == Type::Map),
        };
        if is_list != (def.label == Label::Repeated) {
            return Err(differs(def, schema));
        }

        Ok(FieldWriter {
            number: u32::try_from(def.number).map_err(|_| differs(def, schema))?,
            source,
            repeated: is_list,
            marks_null: is_list && self.settings.marks_nulls,
            omits_zero: def.label == Label::Plain,
            oneof_siblings: Vec::new(),
            kind: self.value(def, element)?,
            name,
        })
    }

    fn value(&self, def: &FieldDef, schema: &SchemaRef) -> Result<ValueWriter> {
        Ok(match &def.kind {
            FieldKind::Scalar(scalar) if fits(*scalar, schema) => ValueWriter::Scalar(*scalar),
            FieldKind::Wrapper(scalar) if fits(*scalar, schema) => ValueWriter::Wrapper(scalar.wrapped()),
            FieldKind::WellKnown(known) => ValueWriter::WellKnown(*known),
            FieldKind::Named(name) => match (schema.kind(), self.enter(name)) {
                (Type::Struct, Some(scope)) => ValueWriter::Message(scope.message(schema)?),
                (Type::Map, Some(scope)) => ValueWriter::Entry(Box::new(scope.entry(def, schema)?)),
                (Type::String | Type::Int32, _) => ValueWriter::Enum(self.enumeration(name, schema)?),
                _ => return Err(differs(def, schema)),
            },
            _ => return Err(differs(def, schema)),
        })
    }

    fn entry(&self, def: &FieldDef, schema: &Schema) -> Result<[FieldWriter; 2]> {
        let (Some(key), Some(value)) = (schema.key_schema(), schema.value_schema()) else {
            return Err(differs(def, schema));
        };
        Ok([
            self.field("key", Source::Field(0), key)?,
            self.field("value", Source::Field(1), value)?,
        ])
    }

    /// Enters the scope of the message `name`, searching the innermost scope first.
    fn enter(&self, name: &str) -> Option<Self> {
        for depth in (1..=self.messages.len()).rev() {
            let around = &self.messages[..depth];
            let nested = around.last()?.messages.iter().find(|nested| nested.name == name);
            if let Some(nested) = nested {
                return Some(Self {
                    settings: self.settings,
                    messages: around.iter().copied().chain([nested]).collect(),
                });
            }
        }
        let root = *self.messages.first()?;
        (root.name == name).then(|| Self {
            settings: self.settings,
            messages: vec![root],
        })
    }

    fn enumeration(&self, name: &str, schema: &Schema) -> Result<EnumWriter> {
        let def = self
            .messages
            .last()
            .and_then(|message| message.enums.iter().find(|other| other.name == name));
        let first = def.and_then(|def| def.values.first()).map(|(_, number)| *number);
        let numbers = symbols(schema, self.settings)
            .into_iter()
            .flatten()
            .filter_map(|(symbol, number)| Some((symbol.to_owned(), number.parse().ok()?)))
            .collect();
        Ok(EnumWriter {
            name: name.to_owned(),
            numbers,
            first: first.ok_or_else(|| ConnectorError::data(format!("enum {name} has no values")))?,
        })
    }
}

fn fits(scalar: Scalar, schema: &Schema) -> bool {
    match schema.kind() {
        Type::Int8 | Type::Int16 => scalar == Scalar::Int32,
        // Compare Connect types, because several Protobuf scalar types map to the same one.
        kind => scalar.connect_type() == kind,
    }
}

fn differs(def: &FieldDef, schema: &Schema) -> ConnectorError {
    ConnectorError::data(format!(
        "field \"{}\" has the type {} in one struct and {} in another of the same name",
        def.name,
        def.kind.name(),
        schema.kind()
    ))
}
