//! Builds the `.proto` file for a Connect schema, with the same content and order as the Java converter.

use towpath_connect::data::logical;
use towpath_connect::{ConnectorError, Result, Schema, Type};
use towpath_schema_registry::recursion::is_placeholder;

use crate::limits::{MAX_FIELDS, MAX_NESTING};
use crate::names::{self, entry_of_map, unqualified};
use crate::parameters::{
    CONNECT_ENUM, CONNECT_PRECISION, CONNECT_TYPE, CONNECT_UNION, ENUM, PRECISION, TAG, TYPE, UNION, WRAPPER,
};
use crate::proto_file::{EnumDef, FieldDef, FieldKind, Label, MessageDef, ProtoFile, WellKnown};
use crate::scalar::Scalar;
use crate::settings::Settings;

/// The name prefix for unnamed structs, followed by a counter.
const UNNAMED: &str = "ConnectDefault";

/// Builds the file for a struct schema.
///
/// # Errors
/// `Data` if Protobuf cannot express the schema: nested arrays, duplicate or invalid names, or too many fields.
pub(crate) fn proto_file(schema: &Schema, settings: &Settings) -> Result<ProtoFile> {
    let mut builder = Builder {
        settings,
        unnamed: 0,
        fields: 0,
        depth: 0,
        imports: Vec::new(),
    };
    let full_name = builder.name_of(schema);
    let mut parts: Vec<String> = full_name.split('.').map(|part| settings.name(part)).collect();
    let name = parts.pop().unwrap_or_default();
    let root = builder.message(name, schema)?;
    let file = ProtoFile {
        package: (!parts.is_empty()).then(|| parts.join(".")),
        imports: builder.imports,
        root,
    };
    file.check()?;
    Ok(file)
}

/// Whether a struct represents a `oneof`, in which at most one field is set.
pub(crate) fn is_union(schema: &Schema) -> bool {
    schema.kind() == Type::Struct
        && (schema.name().is_some_and(|name| name.starts_with(UNION))
            || schema.parameter(CONNECT_UNION).is_some())
}

/// Whether a field stands for a Protobuf message beyond the recursion limit. It never has a value, so it is not written.
pub(crate) fn is_cut_off(schema: &Schema) -> bool {
    let element: &Schema = schema.value_schema().map_or(schema, AsRef::as_ref);
    schema.parameter(TAG).is_some() && is_placeholder(element)
}

/// Returns an enum schema's symbols and their unparsed numbers, or `None` if the schema is not an enum.
pub(crate) fn symbols<'s>(
    schema: &'s Schema,
    settings: &Settings,
) -> Option<impl Iterator<Item = (&'s str, &'s str)>> {
    if schema.parameter(CONNECT_ENUM).is_none() && schema.parameter(ENUM).is_none() {
        return None;
    }
    let prefix = settings.enum_parameter();
    let symbols = schema.parameters().iter().filter_map(move |(key, value)| {
        let symbol = key.strip_prefix(prefix)?.strip_prefix('.')?;
        Some((symbol, value.as_ref()))
    });
    Some(symbols)
}

struct Builder<'s> {
    settings: &'s Settings,
    /// The number of unnamed structs seen so far.
    unnamed: usize,
    fields: usize,
    depth: usize,
    imports: Vec<&'static str>,
}

/// The name, number and label of a field to add.
struct FieldHeader {
    name: String,
    number: i32,
    label: Label,
}

impl Builder<'_> {
    fn message(&mut self, name: String, schema: &Schema) -> Result<MessageDef> {
        self.depth += 1;
        if self.depth > MAX_NESTING {
            return Err(ConnectorError::data(format!(
                "the schema cannot be written as Protobuf: structs are nested more than {MAX_NESTING} deep"
            )));
        }

        let mut message = MessageDef {
            name,
            ..MessageDef::default()
        };
        let mut next = 1;
        for field in schema.fields().iter().filter(|field| !is_cut_off(&field.schema)) {
            let number = match tag(&field.schema)? {
                Some(number) => number,
                None => {
                    next += 1;
                    next - 1
                }
            };
            let optional = self.settings.labels_nullables && field.schema.is_optional();
            let header = FieldHeader {
                name: self.settings.name(&field.name),
                number,
                label: if optional { Label::Optional } else { Label::Plain },
            };
            self.field(&mut message, header, &field.schema)?;
        }

        self.depth -= 1;
        Ok(message)
    }

    /// Adds a field, along with the types and imports it needs.
    fn field(&mut self, message: &mut MessageDef, mut header: FieldHeader, schema: &Schema) -> Result<()> {
        self.fields += 1;
        if self.fields > MAX_FIELDS {
            return Err(ConnectorError::data(format!(
                "the schema cannot be written as Protobuf: it has more than {MAX_FIELDS} fields"
            )));
        }

        let mut schema = schema;
        let repeated = matches!(schema.kind(), Type::Array | Type::Map);
        if repeated {
            if matches!(header.label, Label::OneOf(_)) {
                return Err(ConnectorError::data(format!(
                    "field \"{}\" is in a union, where Protobuf has neither lists nor maps",
                    header.name
                )));
            }
            header.label = Label::Repeated;
        }
        if schema.kind() == Type::Array {
            schema = element(schema)?;
        }
        if is_union(schema) {
            return self.union(message, &header, schema);
        }

        let mut params = Vec::new();
        let in_oneof = matches!(header.label, Label::OneOf(_));
        let kind = self.kind(schema, &header.name, in_oneof, &mut params)?;
        if let FieldKind::Named(name) = &kind {
            self.define(message, name, schema)?;
        }
        if let Some(import) = kind.import()
            && !self.imports.contains(&import)
        {
            self.imports.push(import);
        }

        message.fields.push(FieldDef {
            name: header.name,
            number: header.number,
            kind,
            label: header.label,
            params,
        });
        Ok(())
    }

    fn union(&mut self, message: &mut MessageDef, header: &FieldHeader, schema: &Schema) -> Result<()> {
        let name = match schema.parameter(CONNECT_UNION) {
            Some(name) if self.settings.generalized_sum_types => name.to_owned(),
            _ => schema
                .name()
                .and_then(|name| name.strip_prefix(UNION)?.strip_prefix('.'))
                .map(|name| self.settings.name(unqualified(name)))
                .unwrap_or_default(),
        };
        if name.is_empty() || matches!(header.label, Label::Repeated | Label::OneOf(_)) {
            return Err(ConnectorError::data(format!(
                "field \"{}\" is a union that Protobuf cannot have: it needs a name after \"{UNION}.\", and \
                 cannot be in a list, a map or another union",
                header.name
            )));
        }

        let index = message.oneofs.len();
        message.oneofs.push(name);
        for field in schema.fields().iter().filter(|field| !is_cut_off(&field.schema)) {
            let member = FieldHeader {
                name: self.settings.name(&field.name),
                number: tag(&field.schema)?.unwrap_or_default(),
                label: Label::OneOf(index),
            };
            self.field(message, member, &field.schema)?;
        }
        Ok(())
    }

    /// Defines a field's message or enum type inside the containing message, unless it is already defined.
    fn define(&mut self, message: &mut MessageDef, name: &str, schema: &Schema) -> Result<()> {
        match schema.kind() {
            Type::Struct => {
                // A struct with the same name as its parent is treated as the same type.
                if message.name != name && message.messages.iter().all(|other| other.name != name) {
                    let nested = self.message(name.to_owned(), schema)?;
                    message.messages.push(nested);
                }
            }
            Type::Map => {
                let entry = self.entry(name, schema)?;
                message.messages.push(entry);
            }
            _ => {
                if message.enums.iter().all(|other| other.name != name) {
                    message
                        .enums
                        .push(enumeration(name.to_owned(), schema, self.settings)?);
                }
            }
        }
        Ok(())
    }

    /// Builds the entry message for a map.
    fn entry(&mut self, name: &str, schema: &Schema) -> Result<MessageDef> {
        self.depth += 1;
        if self.depth > MAX_NESTING {
            return Err(ConnectorError::data(format!(
                "the schema cannot be written as Protobuf: maps are nested more than {MAX_NESTING} deep"
            )));
        }

        let mut entry = MessageDef {
            name: name.to_owned(),
            ..MessageDef::default()
        };
        let parts = [("key", schema.key_schema()), ("value", schema.value_schema())];
        for ((name, part), number) in parts.into_iter().zip(1..) {
            let header = FieldHeader {
                name: name.to_owned(),
                number,
                label: Label::Plain,
            };
            let part = part.ok_or_else(|| ConnectorError::data(format!("a map has no {name} schema")))?;
            self.field(&mut entry, header, part)?;
        }

        self.depth -= 1;
        Ok(entry)
    }

    fn kind(
        &mut self,
        schema: &Schema,
        field: &str,
        in_oneof: bool,
        params: &mut Vec<(&'static str, String)>,
    ) -> Result<FieldKind> {
        if let Some(known) = WellKnown::from_schema(schema) {
            if known == WellKnown::Decimal {
                for (key, param) in [(CONNECT_PRECISION, PRECISION), (logical::SCALE, logical::SCALE)] {
                    params.extend(schema.parameter(key).map(|text| (param, text.to_owned())));
                }
            }
            return Ok(FieldKind::WellKnown(known));
        }

        let scalar = match schema.kind() {
            Type::Struct => {
                let mut name = self.type_name(schema);
                if name == field {
                    // Add a suffix, because a nested message cannot have the same name as a sibling field.
                    name.push_str("Message");
                }
                return Ok(FieldKind::Named(name));
            }
            Type::Map => return Ok(FieldKind::Named(entry_of_map(&self.type_name(schema)))),
            Type::Array => return Err(ConnectorError::data("Array cannot be nested")),
            Type::Int32 | Type::String if let Some(name) = enum_name(schema) => {
                return Ok(FieldKind::Named(name.to_owned()));
            }
            Type::Int32 | Type::Int64 => integer(schema)?,
            Type::Int8 | Type::Int16 => {
                let name = if schema.kind() == Type::Int8 {
                    "int8"
                } else {
                    "int16"
                };
                params.push((CONNECT_TYPE, name.to_owned()));
                Scalar::Int32
            }
            Type::Float32 => Scalar::Float,
            Type::Float64 => Scalar::Double,
            Type::Boolean => Scalar::Bool,
            Type::String => Scalar::String,
            Type::Bytes => Scalar::Bytes,
        };

        // `oneof` members already track presence, so wrap one only if it was read from a wrapper message.
        let wrapped = self.settings.wrapper_for_nullables
            && schema.is_optional()
            && (!in_oneof || schema.parameter(WRAPPER) == Some("true"));
        Ok(if wrapped {
            FieldKind::Wrapper(scalar)
        } else {
            FieldKind::Scalar(scalar)
        })
    }

    /// The name of a schema without its package.
    fn type_name(&mut self, schema: &Schema) -> String {
        let name = self.name_of(schema);
        self.settings.name(unqualified(&name))
    }

    fn name_of(&mut self, schema: &Schema) -> String {
        match schema.name() {
            Some(name) if !name.is_empty() => name.to_owned(),
            _ => {
                self.unnamed += 1;
                format!("{UNNAMED}{}", self.unnamed)
            }
        }
    }
}

fn element(array: &Schema) -> Result<&Schema> {
    let element = array.value_schema().map(AsRef::as_ref);
    element.ok_or_else(|| ConnectorError::data("an array has no schema of its elements"))
}

fn enum_name(schema: &Schema) -> Option<&str> {
    let any = match schema.kind() {
        Type::String => schema.parameter(CONNECT_ENUM),
        _ => None,
    };
    any.or_else(|| schema.parameter(ENUM))
}

/// Returns the field's original Protobuf number, if its schema records one.
fn tag(schema: &Schema) -> Result<Option<i32>> {
    let Some(text) = schema.parameter(TAG) else {
        return Ok(None);
    };
    text.parse().map(Some).map_err(|cause| {
        ConnectorError::data(format!(
            "the parameter {TAG} is \"{text}\", but has to be a number"
        ))
        .with_source(cause)
    })
}

/// Returns an integer's original Protobuf type, defaulting to `int32` or `int64`.
fn integer(schema: &Schema) -> Result<Scalar> {
    let kind = schema.kind();
    let Some(text) = schema.parameter(TYPE) else {
        return Ok(if kind == Type::Int32 {
            Scalar::Int32
        } else {
            Scalar::Int64
        });
    };
    Scalar::from_name(text)
        .filter(|scalar| scalar.connect_type() == kind)
        .ok_or_else(|| {
            ConnectorError::data(format!(
                "the parameter {TYPE} is \"{text}\", which is no type for {kind} values"
            ))
        })
}

fn enumeration(name: String, schema: &Schema, settings: &Settings) -> Result<EnumDef> {
    let mut values = Vec::new();
    for (symbol, number) in symbols(schema, settings).into_iter().flatten() {
        let number = number.parse().map_err(|cause| {
            ConnectorError::data(format!(
                "enum {name} has \"{number}\" as the number of {symbol}, which is not an integer"
            ))
            .with_source(cause)
        })?;
        values.push((symbol.to_owned(), number));
    }
    Ok(EnumDef { name, values })
}

impl Settings {
    /// Returns the name to use in a `.proto` file, scrubbed if so configured.
    pub(crate) fn name(&self, name: &str) -> String {
        if self.scrub_invalid_names {
            names::scrub(name)
        } else {
            name.to_owned()
        }
    }
}
