//! Adapts a write plan to a registered message that differs from the record's schema. Readers rely on that message's
//! field numbers, types and labels, which need not match the struct.

use prost_types::{DescriptorProto, FieldDescriptorProto};
use towpath_connect::{ConnectorError, Result, Type};

use super::{FieldWriter, MessageWriter, Source, ValueWriter};
use crate::files::{Symbol, Symbols, resolve};
use crate::read_plan::{real_oneof, scalar_of};
use crate::scalar::Scalar;

impl MessageWriter {
    /// Adapts the plan to the message `name` in a registered file. A field that the message lacks keeps its number, so
    /// readers skip it.
    ///
    /// # Errors
    /// `Data` if readers would misinterpret a field as another field or type.
    pub(crate) fn renumbered(mut self, symbols: &Symbols<'_>, name: &str) -> Result<Self> {
        let Some(Symbol::Message(message, file)) = symbols.get(name) else {
            return Ok(self);
        };
        let counterparts = self.counterparts(message);
        let oneofs = self.fields.iter().zip(&counterparts);
        let oneofs: Vec<(usize, usize)> = oneofs
            .filter_map(|(field, known)| match field.source {
                Source::Field(index) => Some((index, real_oneof((*known)?)?)),
                Source::Member(..) => None,
            })
            .collect();
        for (field, known) in self.fields.iter_mut().zip(counterparts) {
            let Some(known) = known else {
                check_number_is_free(field, message, name)?;
                continue;
            };
            field.number = u32::try_from(known.number()).unwrap_or(field.number);
            // If the registered field tracks presence, readers would treat an omitted zero as null.
            field.omits_zero &=
                known.oneof_index.is_none() && !known.proto3_optional() && file.syntax() == "proto3";
            if let Source::Field(own) = field.source {
                let oneof_siblings = oneofs
                    .iter()
                    .filter(|(index, oneof)| *index != own && real_oneof(known) == Some(*oneof));
                field.oneof_siblings = oneof_siblings.map(|(index, _)| *index).collect();
            }
            field.kind.adapt(symbols, name, known)?;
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

fn check_number_is_free(field: &FieldWriter, message: &DescriptorProto, name: &str) -> Result<()> {
    let has_number = |known: &&FieldDescriptorProto| u32::try_from(known.number()) == Ok(field.number);
    match message.field.iter().find(has_number) {
        None => Ok(()),
        Some(other) => Err(ConnectorError::data(format!(
            "the registered message {name} has no field \"{}\", and readers would take its values for \"{}\"; add it \
             to the schema, or rename or exclude it with the ReplaceField transform",
            field.name,
            other.name()
        ))),
    }
}

impl ValueWriter {
    fn adapt(&mut self, symbols: &Symbols<'_>, scope: &str, known: &FieldDescriptorProto) -> Result<()> {
        let named = resolve(symbols, scope, known.type_name());
        match (self, named) {
            (Self::Scalar(own), named) => {
                let is_enum = matches!(named, Some((_, Symbol::Enum(..))));
                let registered = scalar_of(known).or(is_enum.then_some(Scalar::Int32));
                *own = registered.and_then(|registered| encoding(*own, registered)).ok_or_else(|| {
                    ConnectorError::data(format!(
                        "field \"{}\" of the registered message {scope} cannot hold the {} values of the records",
                        known.name(),
                        own.name()
                    ))
                })?;
            }
            (Self::Message(writer), Some((name, _))) => *writer = writer.clone().renumbered(symbols, name)?,
            (Self::Entry(parts), Some((name, Symbol::Message(entry, _)))) => {
                for part in parts.iter_mut() {
                    if let Some(known) = entry.field.iter().find(|known| known.name() == part.name) {
                        part.kind.adapt(symbols, name, known)?;
                    }
                }
            }
            (
                Self::Message(_) | Self::Entry(_) | Self::Wrapper(_) | Self::WellKnown(_) | Self::Enum(_),
                _,
            ) => {}
        }
        Ok(())
    }
}

/// Returns the type to encode a value as, so that readers of the registered type decode it correctly.
fn encoding(own: Scalar, registered: Scalar) -> Option<Scalar> {
    use Scalar::{Bool, Bytes, Int32, Int64, String, Uint32, Uint64};
    match (own, registered) {
        // Protobuf declares these compatible.
        (Int32 | Int64 | Uint32 | Uint64 | Bool, Int32 | Int64 | Uint32 | Uint64 | Bool)
        | (String | Bytes, String | Bytes) => Some(own),
        _ => match (own.connect_type(), registered.connect_type()) {
            (Type::Int32, Type::Int64) => Some(registered),
            (own, other) => (own == other).then_some(registered),
        },
    }
}
