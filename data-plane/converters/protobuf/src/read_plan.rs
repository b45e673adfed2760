//! Derives the Connect schema and the read plan for a registered Protobuf message, once per schema. The schemas match
//! the Java converter's.

mod defaults;
mod fields;

pub(crate) use fields::{is_entry, scalar_of};

use std::collections::HashMap;
use std::sync::Arc;

use prost_types::field_descriptor_proto::Label;
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use towpath_connect::{ConnectorError, Result, SchemaBuilder, SchemaRef, Value};

use crate::files::{Files, Symbol, Symbols};
use crate::limits::{MAX_FIELDS, MAX_NESTING, MAX_RECURSION};
use crate::names::unqualified;
use crate::parameters::{CONNECT_UNION, UNION};
use crate::read::{Destination, FieldReader, MessageReader, ScalarReader, ValueReader};
use crate::scalar::Scalar;
use crate::settings::Settings;

/// A message's Connect schema and the plan for reading it.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) name: String,
    pub(crate) schema: SchemaRef,
    pub(crate) root: Root,
}

#[derive(Debug)]
pub(crate) enum Root {
    Struct(Arc<MessageReader>),
    /// The message is a wrapper around a single scalar.
    Wrapper(ScalarReader),
}

/// Builds the plan for the message with this full name. `version` is the schema's registry version.
///
/// # Errors
/// `Data` if the message or a type that it uses is undefined, or if it is too large.
pub(crate) fn plan(files: &Files, name: &str, version: Option<i32>, settings: &Settings) -> Result<Plan> {
    let with_version = |builder: SchemaBuilder| match version {
        Some(version) => builder.version(version),
        None => builder,
    };

    if let Some(scalar) = Scalar::in_wrapper(name).filter(|_| settings.wrapper_for_raw_primitives) {
        let reader = ScalarReader {
            scalar,
            kind: scalar.connect_type(),
            strict: true,
        };
        return Ok(Plan {
            name: name.to_owned(),
            schema: with_version(SchemaBuilder::new(reader.kind)).build()?,
            root: Root::Wrapper(reader),
        });
    }

    let message = structure(files, name, settings)?;
    Ok(Plan {
        name: name.to_owned(),
        schema: with_version(SchemaBuilder::like(&message.schema)).build()?,
        root: Root::Struct(message.reader),
    })
}

/// Converts a message to a struct. Recursive messages are expanded as many times as the field limit allows.
fn structure(files: &Files, name: &str, settings: &Settings) -> Result<Message> {
    let symbols = files.symbols();
    let mut max_recursion = MAX_RECURSION;
    loop {
        let mut builder = Builder {
            settings,
            symbols: &symbols,
            path: Vec::new(),
            done: HashMap::new(),
            fields: 0,
            recursions: 0,
            max_recursion,
        };
        match builder.message(name) {
            Err(_) if builder.fields > MAX_FIELDS && builder.recursions > 0 && max_recursion > 0 => {
                max_recursion /= 2;
            }
            other => return other?.ok_or_else(|| undefined(name)),
        }
    }
}

struct Builder<'b, 'f> {
    settings: &'b Settings,
    symbols: &'b Symbols<'f>,
    /// The messages currently being converted, outermost first.
    path: Vec<String>,
    /// Converted non-recursive messages, which can be reused anywhere.
    done: HashMap<String, Message>,
    fields: usize,
    /// The number of recursive references found so far.
    recursions: usize,
    max_recursion: usize,
}

/// A message converted to a struct.
#[derive(Clone, Debug)]
struct Message {
    /// The message's schema, required and without parameters. Each field of this message type gets a copy, to which the
    /// field's number is added.
    schema: SchemaRef,
    reader: Arc<MessageReader>,
    /// The number of the first field that used this message type, or `Some(None)` if that field was repeated. As in the
    /// Java converter, the element schemas of later repeated fields get this number as their tag.
    first_number: Option<Option<i32>>,
}

struct Draft {
    schema: SchemaBuilder,
    reader: MessageReader,
}

impl Draft {
    /// Adds a field to the struct and returns its index.
    fn add(&mut self, name: &str, schema: SchemaRef, initial: Value) -> usize {
        let slot = self.reader.initial.len();
        if matches!(initial, Value::Map(_)) {
            self.reader.maps.push(slot);
            self.reader.initial.push(Value::Array(Vec::new()));
        } else {
            self.reader.initial.push(initial);
        }
        let schema_builder = std::mem::replace(&mut self.schema, SchemaBuilder::new_struct());
        self.schema = schema_builder.field(name, schema);
        slot
    }
}

/// The file and message that define a field.
#[derive(Clone, Copy)]
struct FieldOwner<'f> {
    file: &'f FileDescriptorProto,
    message: &'f DescriptorProto,
}

impl FieldOwner<'_> {
    fn is_proto3(self) -> bool {
        self.file.syntax() == "proto3"
    }
}

impl<'f> Builder<'_, 'f> {
    /// Converts a message to a struct. Returns `None` if it exceeds the recursion limit.
    fn message(&mut self, name: &str) -> Result<Option<Message>> {
        if let Some(message) = self.done.get(name) {
            return Ok(Some(message.clone()));
        }
        let Some(Symbol::Message(def, file)) = self.symbols.get(name).copied() else {
            return Err(undefined(name));
        };

        let around = self.path.iter().filter(|other| *other == name).count();
        self.recursions += usize::from(around > 0);
        if around > self.max_recursion || self.path.len() >= MAX_NESTING {
            self.recursions += 1;
            return Ok(None);
        }

        let recursions = self.recursions;
        self.path.push(name.to_owned());
        let shown = if self.settings.enhanced {
            name
        } else {
            unqualified(name)
        };

        let mut draft = Draft {
            schema: SchemaBuilder::new_struct().name(shown),
            reader: MessageReader::default(),
        };
        let owner = FieldOwner { file, message: def };
        for index in 0..def.oneof_decl.len() {
            self.oneof(&mut draft, name, owner, index)?;
        }
        for field in def.field.iter().filter(|field| real_oneof(field).is_none()) {
            self.plain_field(&mut draft, name, owner, field)?;
        }
        self.path.pop();

        let mut reader = draft.reader;
        reader.fields.sort_by_key(|field| field.number);
        reader.weight = reader.initial.iter().map(weight).sum();
        let message = Message {
            schema: draft.schema.build()?,
            reader: Arc::new(reader),
            first_number: None,
        };

        if recursions == self.recursions {
            self.done.insert(name.to_owned(), message.clone());
        }
        Ok(Some(message))
    }

    fn plain_field(
        &mut self,
        draft: &mut Draft,
        name: &str,
        owner: FieldOwner<'f>,
        field: &'f FieldDescriptorProto,
    ) -> Result<()> {
        let Some(typed) = self.field(name, owner, field, false)? else {
            return Ok(());
        };

        let initial = self.initial(owner, field, &typed.value);
        let slot = draft.add(field.name(), typed.schema, initial);
        if field.label() == Label::Required {
            draft.reader.required.push((field.name().to_owned(), slot));
        }
        draft
            .reader
            .fields
            .push(reader(field, typed.value, Destination::Field(slot))?);
        Ok(())
    }

    fn oneof(&mut self, draft: &mut Draft, name: &str, owner: FieldOwner<'f>, index: usize) -> Result<()> {
        let members: Vec<&FieldDescriptorProto> = owner
            .message
            .field
            .iter()
            .filter(|field| real_oneof(field) == Some(index))
            .collect();
        if members.is_empty() {
            return Ok(());
        }

        let oneof = owner.message.oneof_decl[index].name();
        let mut union = SchemaBuilder::new_struct().optional();
        union = if self.settings.generalized_sum_types {
            union.name(oneof).parameter(CONNECT_UNION, oneof)
        } else if self.settings.enhanced {
            union.name(format!("{UNION}.{name}.{oneof}"))
        } else {
            union.name(format!("{UNION}.{oneof}"))
        };

        let mut typed_members = Vec::new();
        let mut flat = Vec::new();
        for field in members {
            let Some(typed) = self.field(name, owner, field, true)? else {
                continue;
            };
            let member = if self.settings.flatten_unions {
                draft.add(field.name(), typed.schema, Value::Null)
            } else {
                union = union.field(field.name(), typed.schema);
                flat.len()
            };
            flat.push(member);
            typed_members.push((field, typed.value, member));
        }

        let all: Arc<[usize]> = flat.into();
        let mut struct_slot = None;
        if !self.settings.flatten_unions {
            let schema = union.build()?;
            let field = if self.settings.index_for_unions {
                format!("{oneof}_{index}")
            } else {
                oneof.to_owned()
            };
            let slot = draft.add(&field, SchemaRef::clone(&schema), Value::Null);
            struct_slot = Some((slot, schema));
        }

        for (field, value, member) in typed_members {
            let destination = match &struct_slot {
                Some((slot, schema)) => Destination::Union {
                    field: *slot,
                    member,
                    schema: SchemaRef::clone(schema),
                },
                None => Destination::Flat {
                    field: member,
                    all: Arc::clone(&all),
                },
            };
            draft.reader.fields.push(reader(field, value, destination)?);
        }
        Ok(())
    }

    fn count_field(&mut self) -> Result<()> {
        self.fields += 1;
        if self.fields > MAX_FIELDS {
            return Err(ConnectorError::data(format!(
                "the Protobuf schema cannot be read: its messages have more than {MAX_FIELDS} fields, counted each \
                 time that a message is used"
            )));
        }
        Ok(())
    }
}

/// Returns the index of the field's `oneof`, ignoring the synthetic one that the compiler creates for an `optional`
/// field.
pub(crate) fn real_oneof(field: &FieldDescriptorProto) -> Option<usize> {
    if field.proto3_optional() {
        return None;
    }
    field.oneof_index.and_then(|index| usize::try_from(index).ok())
}

fn reader(field: &FieldDescriptorProto, value: ValueReader, destination: Destination) -> Result<FieldReader> {
    Ok(FieldReader {
        name: field.name().to_owned(),
        number: u32::try_from(field.number())
            .map_err(|_| ConnectorError::data(format!("field {} has a negative number", field.name())))?,
        destination,
        repeated: field.label() == Label::Repeated,
        value,
    })
}

fn weight(value: &Value) -> usize {
    match value {
        Value::Struct(value) => 1 + value.values().iter().map(weight).sum::<usize>(),
        _ => 1,
    }
}

fn undefined(name: &str) -> ConnectorError {
    ConnectorError::data(format!(
        "the Protobuf schema does not define \"{name}\", nor does a file that it imports"
    ))
}
