//! Checks whether one schema can read messages written with another, using the rules of Confluent's registry.

use std::collections::BTreeSet;

use prost_types::field_descriptor_proto::Label;
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use towpath_schema_registry::{KnownSchema, SchemaText};

use crate::files::{Files, Symbol, Symbols, resolve};
use crate::names::unqualified;
use crate::read_plan::{is_entry, real_oneof, scalar_of};
use crate::scalar::Scalar;

/// Checks that `reader` can read messages written with `writer`. The error is the first incompatibility found.
pub(crate) fn can_read(reader: &KnownSchema, writer: &SchemaText) -> Result<(), String> {
    let old = Files::from_text(writer).map_err(|error| error.to_string())?;
    let new = Files::from_known(reader).map_err(|error| error.to_string())?;
    let (Some(old_file), Some(new_file)) = (old.own(), new.own()) else {
        return Ok(());
    };

    if old_file.package() != new_file.package() {
        return Err(format!(
            "the package is {} instead of {}",
            quoted(new_file),
            quoted(old_file)
        ));
    }

    let comparison = Comparison {
        old: old.symbols(),
        new: new.symbols(),
    };
    comparison.messages(old_file.package(), &old_file.message_type, &new_file.message_type)
}

fn quoted(file: &FileDescriptorProto) -> String {
    format!("\"{}\"", file.package())
}

struct Comparison<'f> {
    old: Symbols<'f>,
    new: Symbols<'f>,
}

/// A group of field types that are compatible on the wire.
#[derive(PartialEq)]
enum Group {
    /// Integers, booleans and enums.
    Number,
    Signed,
    Fixed32,
    Fixed64,
    Float,
    Double,
    Text,
    /// A message type, identified by its name without the package.
    Message(String),
    Map(Box<[Group; 2]>),
}

impl Comparison<'_> {
    fn messages(&self, scope: &str, old: &[DescriptorProto], new: &[DescriptorProto]) -> Result<(), String> {
        for message in old {
            let name = format!("{scope}.{}", message.name());
            let name = name.trim_start_matches('.');
            match new.iter().find(|other| other.name() == message.name()) {
                Some(other) => self.message(name, message, other)?,
                None if is_entry(message) => {}
                None => return Err(format!("message {name} was removed")),
            }
        }
        Ok(())
    }

    fn message(&self, name: &str, old: &DescriptorProto, new: &DescriptorProto) -> Result<(), String> {
        for field in &old.field {
            match with_number(new, field.number()) {
                Some(other) => self.field(name, field, other)?,
                None if is_incompatible_removal(field, old, new) => {
                    return Err(format!("field {name}.{} was removed", field.name()));
                }
                None => {}
            }
        }

        let added = new
            .field
            .iter()
            .find(|field| field.label() == Label::Required && with_number(old, field.number()).is_none());
        if let Some(field) = added {
            return Err(format!("field {name}.{} is new and required", field.name()));
        }

        for index in 0..new.oneof_decl.len() {
            // Moving existing fields into one `oneof` is incompatible if they could previously be set together.
            let members = new.field.iter().filter(|field| real_oneof(field) == Some(index));
            let origins: BTreeSet<(Option<usize>, i32)> = members
                .filter_map(|field| with_number(old, field.number()))
                .map(|field| match real_oneof(field) {
                    Some(oneof) => (Some(oneof), 0),
                    None => (None, field.number()),
                })
                .collect();
            if origins.len() > 1 {
                let oneof = new.oneof_decl[index].name();
                return Err(format!("fields of {name} were moved into the oneof {oneof}"));
            }
        }

        self.messages(name, &old.nested_type, &new.nested_type)
    }

    fn field(
        &self,
        name: &str,
        old: &FieldDescriptorProto,
        new: &FieldDescriptorProto,
    ) -> Result<(), String> {
        let group = group(&self.old, name, old);
        let is_number = !matches!(group, Group::Text | Group::Message(_) | Group::Map(_));
        let label_changed = match (label(old), label(new)) {
            (Some(old), Some(new)) => old != new,
            _ => false,
        };
        if group != self::group(&self.new, name, new) || (is_number && label_changed) {
            return Err(format!("field {name}.{} has another type", old.name()));
        }
        Ok(())
    }
}

fn with_number(message: &DescriptorProto, number: i32) -> Option<&FieldDescriptorProto> {
    message.field.iter().find(|field| field.number() == number)
}

/// Whether removing a field is incompatible. It is incompatible if the field is required, or if the field was in a
/// `oneof` whose name or other members are still in `new`.
fn is_incompatible_removal(
    field: &FieldDescriptorProto,
    old: &DescriptorProto,
    new: &DescriptorProto,
) -> bool {
    let Some(oneof) = real_oneof(field) else {
        return field.label() == Label::Required;
    };
    let name = old
        .oneof_decl
        .get(oneof)
        .map(prost_types::OneofDescriptorProto::name);
    let mut members = old
        .field
        .iter()
        .filter(|member| real_oneof(member) == Some(oneof));
    new.oneof_decl.iter().any(|other| Some(other.name()) == name)
        || members.any(|member| with_number(new, member.number()).is_some())
}

/// Returns the field's explicit label, if it has one.
fn label(field: &FieldDescriptorProto) -> Option<Label> {
    (field.label() != Label::Optional || field.proto3_optional()).then(|| field.label())
}

fn group(symbols: &Symbols<'_>, scope: &str, field: &FieldDescriptorProto) -> Group {
    if let Some(scalar) = scalar_of(field) {
        return match scalar {
            Scalar::Int32 | Scalar::Int64 | Scalar::Uint32 | Scalar::Uint64 | Scalar::Bool => Group::Number,
            Scalar::Sint32 | Scalar::Sint64 => Group::Signed,
            Scalar::Fixed32 | Scalar::Sfixed32 => Group::Fixed32,
            Scalar::Fixed64 | Scalar::Sfixed64 => Group::Fixed64,
            Scalar::Float => Group::Float,
            Scalar::Double => Group::Double,
            Scalar::String | Scalar::Bytes => Group::Text,
        };
    }
    match resolve(symbols, scope, field.type_name()) {
        Some((_, Symbol::Enum(..))) => Group::Number,
        Some((name, Symbol::Message(message, _))) => match message.field.as_slice() {
            [key, value] if is_entry(message) && field.label() == Label::Repeated => {
                Group::Map(Box::new([group(symbols, name, key), group(symbols, name, value)]))
            }
            _ => Group::Message(unqualified(name).to_owned()),
        },
        None => Group::Message(unqualified(field.type_name()).to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use towpath_schema_registry::{KnownSchema, SchemaText, SchemaType};

    use super::can_read;

    /// Each case has the old schema, the new schema and the expected error.
    const CHANGES: [(&str, &str, &str); 15] = [
        (
            "message A { int32 a = 1; }",
            "message A { int64 b = 1; string c = 2; }",
            "",
        ),
        (
            "message A { int32 a = 1; }",
            "message A { string a = 1; }",
            "field A.a has another type",
        ),
        (
            "message A { int32 a = 1; }",
            "message A { sint32 a = 1; }",
            "field A.a has another type",
        ),
        ("message A { string a = 1; }", "message A { bytes a = 1; }", ""),
        (
            "message A { int32 a = 1; string b = 2; }",
            "message A { int32 a = 1; }",
            "",
        ),
        (
            "message A {} message B {}",
            "message A {}",
            "message B was removed",
        ),
        (
            "message A { B b = 1; message B {} }",
            "message A { C b = 1; message B {} message C {} }",
            "field A.b has another type",
        ),
        (
            "message A { int32 a = 1; int32 b = 2; }",
            "message A { oneof c { int32 a = 1; int32 b = 2; } }",
            "fields of A were moved into the oneof c",
        ),
        (
            "message A { int32 a = 1; }",
            "message A { oneof c { int32 a = 1; int32 b = 2; } }",
            "",
        ),
        (
            "message A { oneof c { int32 a = 1; int32 b = 2; } }",
            "message A { oneof c { int32 a = 1; } }",
            "field A.b was removed",
        ),
        (
            "message A { oneof c { int32 a = 1; int32 b = 2; } }",
            "message A { int32 a = 1; int32 b = 2; }",
            "",
        ),
        (
            "message A { map<string, int32> a = 1; }",
            "message A { map<string, string> a = 1; }",
            "field A.a has another type",
        ),
        (
            "message A { E a = 1; enum E { X = 0; } }",
            "message A { int32 a = 1; }",
            "",
        ),
        (
            "message A { repeated int32 a = 1; }",
            "message A { optional int32 a = 1; }",
            "field A.a has another type",
        ),
        (
            "message A { int32 a = 1; }",
            "package x; message A { int32 a = 1; }",
            "the package is \"x\" instead of \"\"",
        ),
    ];

    #[test]
    fn compatibility_check_matches_confluent_schema_registry() {
        for (old, new, problem) in CHANGES {
            let text =
                |text: &str| SchemaText::new(SchemaType::Protobuf, format!("syntax = \"proto3\"; {text}"));
            let reader = KnownSchema {
                id: 1,
                guid: None,
                schema: Arc::new(text(new)),
                referenced: Vec::new(),
                version: None,
            };
            let found = can_read(&reader, &text(old)).err().unwrap_or_default();
            assert_eq!(found, problem, "{old} => {new}");
        }
    }
}
