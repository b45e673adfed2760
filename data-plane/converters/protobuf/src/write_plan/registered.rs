//! Adapts a write plan to a registered message that differs from the record's schema. Consumers decode with the
//! registered field numbers, types and labels, so the plan must use those instead of the struct's.

use std::collections::HashMap;

use prost_types::field_descriptor_proto::Label;
use prost_types::{DescriptorProto, EnumDescriptorProto, EnumValueDescriptorProto, FieldDescriptorProto};
use towpath_connect::{ConnectorError, Result, Type};

use super::{EnumWriter, FieldWriter, MessageWriter, Source, ValueWriter};
use crate::files::{Symbol, Symbols, resolve};
use crate::names::unqualified;
use crate::null_marker;
use crate::read_plan::{real_oneof, scalar_of};
use crate::scalar::Scalar;

impl MessageWriter {
    /// Adapts the plan to the message `name` in a registered file. A struct field that the message lacks is written
    /// with its own number, which readers skip as unknown.
    ///
    /// # Errors
    /// `Data` if readers would misinterpret a field as another field or type.
    pub(crate) fn renumbered(mut self, symbols: &Symbols<'_>, name: &str) -> Result<Self> {
        let Some(Symbol::Message(message, file)) = symbols.get(name) else {
            return Ok(self);
        };

        let counterparts = self.counterparts(message);
        check_required_fields(message, &counterparts, name)?;
        let oneofs = self.fields.iter().zip(&counterparts);
        let oneofs: Vec<(usize, usize)> = oneofs
            .filter_map(|(field, known)| match field.source {
                Source::Field(index) => Some((index, real_oneof((*known)?)?)),
                Source::Member(..) => None,
            })
            .collect();

        let is_marker_free = with_number(message, null_marker::NUMBER).is_none();
        for (field, known) in self.fields.iter_mut().zip(counterparts) {
            field.marks_null &= is_marker_free;
            let Some(known) = known else {
                check_number_is_free(field, message, name)?;
                continue;
            };
            field.number = u32::try_from(known.number()).unwrap_or(field.number);
            // Write zeros if the registered field tracks presence, because readers would treat an omitted zero as null.
            field.omits_zero &=
                known.oneof_index.is_none() && !known.proto3_optional() && file.syntax() == "proto3";
            if let Source::Field(own) = field.source {
                let oneof_siblings = oneofs
                    .iter()
                    .filter(|(index, oneof)| *index != own && real_oneof(known) == Some(*oneof));
                field.oneof_siblings = oneof_siblings.map(|(index, _)| *index).collect();
            }
            field.adapt(symbols, name, known)?;
        }

        self.fields.sort_by_key(|field| field.number);
        Ok(self)
    }

    /// Matches each field to a registered field by exact name, or else case-insensitively.
    fn counterparts<'m>(&self, message: &'m DescriptorProto) -> Vec<Option<&'m FieldDescriptorProto>> {
        let mut free: Vec<_> = message.field.iter().collect();
        let mut found = vec![None; self.fields.len()];
        let comparisons: [fn(&str, &str) -> bool; 2] = [|one, other| one == other, str::eq_ignore_ascii_case];
        for is_same in comparisons {
            for (field, found) in self
                .fields
                .iter()
                .zip(&mut found)
                .filter(|(_, found)| found.is_none())
            {
                let place = free.iter().position(|known| is_same(known.name(), &field.name));
                *found = place.map(|place| free.remove(place));
            }
        }
        found
    }
}

fn with_number(message: &DescriptorProto, number: u32) -> Option<&FieldDescriptorProto> {
    let mut fields = message.field.iter();
    fields.find(|known| u32::try_from(known.number()) == Ok(number))
}

/// Checks that every `required` field is written, because readers reject a message that lacks one.
fn check_required_fields(
    message: &DescriptorProto,
    written: &[Option<&FieldDescriptorProto>],
    name: &str,
) -> Result<()> {
    let mut required = message
        .field
        .iter()
        .filter(|known| known.label() == Label::Required);
    match required.find(|known| !written.contains(&Some(known))) {
        None => Ok(()),
        Some(missing) => Err(ConnectorError::data(format!(
            "the registered message {name} requires the field \"{}\", which the records do not have; add it with the \
             InsertField transform",
            missing.name()
        ))),
    }
}

fn check_number_is_free(field: &FieldWriter, message: &DescriptorProto, name: &str) -> Result<()> {
    match with_number(message, field.number) {
        None => Ok(()),
        Some(other) => Err(ConnectorError::data(format!(
            "the registered message {name} has no field \"{}\", and readers would take its values for \"{}\"; add it \
             to the schema, or rename or exclude it with the ReplaceField transform",
            field.name,
            other.name()
        ))),
    }
}

/// Returns the scalar type for writing a non-struct value as field 1 of the registered message `name`.
///
/// # Errors
/// `Data` if the message has no such field, or if the field cannot hold the values.
pub(crate) fn root_scalar(own: Scalar, symbols: &Symbols<'_>, name: &str) -> Result<Scalar> {
    let Some(Symbol::Message(message, _)) = symbols.get(name) else {
        return Ok(own);
    };
    let first = message.field.iter().find(|field| field.number() == 1);
    let fitted = first.and_then(|field| encoding(own, scalar_of(field)?));
    fitted.ok_or_else(|| {
        ConnectorError::data(format!(
            "the registered message {name} has no field with the number 1 for the {} values of the records; wrap them \
             in a struct with the HoistField transform",
            own.name()
        ))
    })
}

impl FieldWriter {
    /// Adapts the field to the label and type of the field `known` in the registered message `scope`.
    fn adapt(&mut self, symbols: &Symbols<'_>, scope: &str, known: &FieldDescriptorProto) -> Result<()> {
        let mismatch = |values: &str| {
            ConnectorError::data(format!(
                "field \"{}\" of the registered message {scope} cannot hold the {values} values of the records; change \
                 its type in the schema, or convert the values with a transform",
                known.name()
            ))
        };
        let is_repeated = known.label() == Label::Repeated;
        if self.repeated && !is_repeated {
            return Err(mismatch("repeated"));
        }
        self.omits_zero &= !is_repeated;
        let adapted = self.kind.adapted(symbols, scope, known)?;
        self.kind = adapted.ok_or_else(|| mismatch(self.kind.type_name()))?;
        Ok(())
    }
}

impl ValueWriter {
    /// Returns the plan for the type of the registered field, or `None` if that type cannot hold the values.
    fn adapted(
        &self,
        symbols: &Symbols<'_>,
        scope: &str,
        known: &FieldDescriptorProto,
    ) -> Result<Option<Self>> {
        Ok(match (self, resolve(symbols, scope, known.type_name())) {
            (Self::Scalar(own) | Self::Wrapper(own), None) => {
                let fitted = scalar_of(known).and_then(|registered| encoding(*own, registered));
                fitted.map(Self::Scalar)
            }
            (Self::Scalar(own) | Self::Wrapper(own), Some((name, Symbol::Enum(def, _)))) => match own {
                Scalar::String => Some(Self::Enum(enumeration(name, def, &HashMap::new()))),
                _ => encoding(*own, Scalar::Int32).map(Self::Scalar),
            },
            (Self::Scalar(own) | Self::Wrapper(own), Some((name, Symbol::Message(..)))) => {
                let fitted = Scalar::in_wrapper(name).and_then(|registered| encoding(*own, registered));
                fitted.map(Self::Wrapper)
            }
            (Self::Enum(own), Some((name, Symbol::Enum(def, _)))) => {
                Some(Self::Enum(enumeration(name, def, &own.numbers)))
            }
            (Self::Enum(_), None) => match scalar_of(known) {
                Some(Scalar::String) => Some(Self::Scalar(Scalar::String)),
                Some(Scalar::Int32 | Scalar::Int64 | Scalar::Uint32 | Scalar::Uint64) => Some(self.clone()),
                _ => None,
            },
            // Compare the names without their packages, because the message may be a copy of the well-known type in
            // another package.
            (Self::WellKnown(own), Some((name, Symbol::Message(..)))) => {
                (unqualified(name) == unqualified(own.name())).then_some(Self::WellKnown(*own))
            }
            (Self::Message(own), Some((name, Symbol::Message(..)))) => {
                Some(Self::Message(own.clone().renumbered(symbols, name)?))
            }
            (Self::Entry(own), Some((name, Symbol::Message(entry, _)))) => {
                let mut parts = own.clone();
                for part in parts.iter_mut() {
                    let by_name = entry.field.iter().find(|known| known.name() == part.name);
                    let Some(known) = by_name.or_else(|| with_number(entry, part.number)) else {
                        return Ok(None);
                    };
                    part.number = u32::try_from(known.number()).unwrap_or(part.number);
                    part.adapt(symbols, name, known)?;
                }
                Some(Self::Entry(parts))
            }
            (Self::Enum(_) | Self::WellKnown(_) | Self::Message(_) | Self::Entry(_), _) => None,
        })
    }

    fn type_name(&self) -> &'static str {
        match self {
            Self::Scalar(scalar) | Self::Wrapper(scalar) => scalar.name(),
            Self::WellKnown(known) => known.name(),
            Self::Enum(_) => "enum",
            Self::Message(_) => "struct",
            Self::Entry(_) => "map",
        }
    }
}

/// Builds the plan for a registered enum, matching symbols by name. A symbol that the registered enum lacks keeps its
/// number from `own`, unless the registered enum uses that number for another symbol.
fn enumeration(name: &str, def: &EnumDescriptorProto, own: &HashMap<String, i32>) -> EnumWriter {
    let is_free = |number: i32| def.value.iter().all(|value| value.number() != number);
    let mut numbers = own.clone();
    numbers.retain(|_, number| is_free(*number));
    numbers.extend(
        def.value
            .iter()
            .map(|value| (value.name().to_owned(), value.number())),
    );
    EnumWriter {
        name: name.to_owned(),
        numbers,
        first: def.value.first().map_or(0, EnumValueDescriptorProto::number),
    }
}

/// Returns the type to encode a value as, so that readers of the registered type decode it correctly. The writer checks
/// that each integer is in the range of that type.
fn encoding(own: Scalar, registered: Scalar) -> Option<Scalar> {
    use Scalar::{Bool, Bytes, Int32, Int64, String, Uint32, Uint64};
    match (own, registered) {
        // Protobuf's specification lists these pairs of types as compatible.
        (Bool, Int32 | Int64 | Uint32 | Uint64)
        | (Int32 | Int64 | Uint32 | Uint64, Bool)
        | (String | Bytes, String | Bytes) => Some(own),
        _ => match (own.connect_type(), registered.connect_type()) {
            (Type::Int32 | Type::Int64, Type::Int32 | Type::Int64) => Some(registered),
            (own, other) => (own == other).then_some(registered),
        },
    }
}
