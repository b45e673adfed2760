//! Derives the Connect schema and the value reader for one field.

use std::sync::Arc;

use prost_types::field_descriptor_proto::{Label, Type as ProtoType};
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto};
use towpath_connect::data::logical;
use towpath_connect::{Result, SchemaBuilder, SchemaRef, Type};
use towpath_schema_registry::recursion;

use super::defaults::entry_reader;
use super::{Builder, FieldOwner, undefined};
use crate::field_meta::FieldMeta;
use crate::files::{Symbol, is_generated_entry, resolve};
use crate::names::{ENTRY, entry_of_map, map_of_entry, unqualified};
use crate::parameters::{CONNECT_PRECISION, CONNECT_TYPE, PRECISION, TAG, TYPE, WRAPPER};
use crate::proto_file::WellKnown;
use crate::read::{EnumReader, ScalarReader, ValueReader};
use crate::scalar::Scalar;

/// A field's Connect schema and value reader.
pub(super) struct Typed {
    pub(super) schema: SchemaRef,
    pub(super) value: ValueReader,
}

impl<'f> Builder<'_, 'f> {
    /// Converts a field. Returns `None` for groups, which Connect cannot represent and which are skipped.
    pub(super) fn field(
        &mut self,
        message: &str,
        owner: FieldOwner<'f>,
        field: &'f FieldDescriptorProto,
        in_oneof: bool,
    ) -> Result<Option<Typed>> {
        self.count_field()?;
        if field.r#type == Some(ProtoType::Group.into()) {
            return Ok(None);
        }

        let (mut builder, mut value) = self.value(message, owner, field)?;
        if field.label() == Label::Repeated && !matches!(value, ValueReader::Entry(_)) {
            builder = SchemaBuilder::array(builder.optional().build()?).optional();
        }
        if in_oneof {
            builder = builder.optional();
            if self.settings.wrapper_for_nullables && matches!(value, ValueReader::Wrapper(_)) {
                builder = builder.parameter(WRAPPER, "true");
            }
        } else if self.settings.optional_for_nullables {
            if has_optional_label(owner, field) {
                builder = builder.optional();
            }
        } else if !self.settings.wrapper_for_nullables {
            builder = builder.optional();
        }

        let schema = builder.parameter(TAG, field.number().to_string()).build()?;
        if let ValueReader::Message(of_values, _) = &mut value {
            let element = schema.value_schema().unwrap_or(&schema);
            of_values.clone_from(element);
        }
        Ok(Some(Typed { schema, value }))
    }

    /// Converts the type of a single value. Beyond the recursion limit, the schema is a placeholder.
    fn value(
        &mut self,
        message: &str,
        owner: FieldOwner<'f>,
        field: &'f FieldDescriptorProto,
    ) -> Result<(SchemaBuilder, ValueReader)> {
        if let Some(scalar) = scalar_of(field) {
            let (builder, reader) = scalar_value(scalar, owner, field);
            return Ok((builder, ValueReader::Scalar(reader)));
        }
        match resolve(self.symbols, message, field.type_name()) {
            Some((name, Symbol::Enum(def, file))) => {
                let is_proto3 = file.syntax() == "proto3";
                let (builder, reader) = self.enumeration(name, def, !is_proto3);
                Ok((builder, ValueReader::Enum(Arc::new(reader))))
            }
            Some((name, Symbol::Message(def, _))) => self.message_value(name, def, field),
            None => Err(undefined(field.type_name())),
        }
    }

    fn message_value(
        &mut self,
        name: &str,
        def: &DescriptorProto,
        field: &FieldDescriptorProto,
    ) -> Result<(SchemaBuilder, ValueReader)> {
        if let Some(known) = WellKnown::from_name(name) {
            let builder = match known {
                WellKnown::Decimal => decimal(field),
                WellKnown::Date => logical::date(),
                WellKnown::TimeOfDay => logical::time(),
                WellKnown::Timestamp => logical::timestamp(),
            };
            return Ok((builder.optional(), ValueReader::WellKnown(known)));
        }

        let unwraps = self.settings.wrapper_for_nullables || self.settings.wrapper_for_raw_primitives;
        if let Some(scalar) = Scalar::in_wrapper(name).filter(|_| unwraps) {
            let reader = ScalarReader {
                scalar,
                kind: scalar.connect_type(),
                strict: true,
            };
            let builder = SchemaBuilder::new(reader.kind).optional();
            return Ok((builder, ValueReader::Wrapper(reader)));
        }

        let Some(nested) = self.message(name)? else {
            let placeholder = recursion::placeholder(true)?;
            return Ok((
                SchemaBuilder::like(&placeholder),
                ValueReader::TooDeep(self.max_recursion),
            ));
        };

        let is_repeated = field.label() == Label::Repeated;
        if is_repeated
            && is_entry(def)
            && let [key, value] = nested.schema.fields()
        {
            let entry = if is_generated_entry(def) {
                let outer = name.rsplit_once('.').map_or("", |(outer, _)| outer);
                format!("{outer}.{}", entry_of_map(field.name()))
            } else {
                name.to_owned()
            };
            let shown = if self.settings.enhanced {
                entry.as_str()
            } else {
                unqualified(&entry)
            };
            let builder = SchemaBuilder::map(SchemaRef::clone(&key.schema), SchemaRef::clone(&value.schema))
                .name(map_of_entry(shown));
            let entry = Arc::new(entry_reader(&nested.reader));
            return Ok((builder.optional(), ValueReader::Entry(entry)));
        }

        let mut schema = SchemaBuilder::like(&nested.schema).optional();
        if let Some(done) = self.done.get_mut(name) {
            let own = (!is_repeated).then(|| field.number());
            if let Some(number) = done.first_number.get_or_insert(own)
                && is_repeated
            {
                schema = schema.parameter(TAG, number.to_string());
            }
        }
        Ok((schema, ValueReader::Message(nested.schema, nested.reader)))
    }

    fn enumeration(
        &self,
        name: &str,
        def: &EnumDescriptorProto,
        closed: bool,
    ) -> (SchemaBuilder, EnumReader) {
        let kind = if self.settings.int_for_enums {
            Type::Int32
        } else {
            Type::String
        };
        let parameter = self.settings.enum_parameter();
        let shown = if self.settings.enhanced {
            name
        } else {
            unqualified(name)
        };
        let mut builder = SchemaBuilder::new(kind)
            .name(shown)
            .parameter(parameter, def.name())
            .optional();

        let mut symbols = Vec::with_capacity(def.value.len());
        for value in &def.value {
            builder = builder.parameter(
                format!("{parameter}.{}", value.name()),
                value.number().to_string(),
            );
            symbols.push((value.number(), value.name().into()));
        }
        symbols.sort_by_key(|(number, _)| *number);
        symbols.dedup_by_key(|(number, _)| *number);

        let reader = EnumReader {
            name: def.name().to_owned(),
            symbols,
            first: def
                .value
                .first()
                .map_or(0, prost_types::EnumValueDescriptorProto::number),
            closed,
            as_number: self.settings.int_for_enums,
        };
        (builder, reader)
    }
}

fn scalar_value(
    scalar: Scalar,
    owner: FieldOwner<'_>,
    field: &FieldDescriptorProto,
) -> (SchemaBuilder, ScalarReader) {
    let kind = match scalar.connect_type() {
        Type::Int32 => match FieldMeta::from_field(field).get(CONNECT_TYPE).as_deref() {
            Some("int8") => Type::Int8,
            Some("int16") => Type::Int16,
            _ => Type::Int32,
        },
        kind => kind,
    };

    let mut builder = SchemaBuilder::new(kind);
    let is_usual = matches!(scalar, Scalar::Int32 | Scalar::Int64);
    if matches!(kind, Type::Int32 | Type::Int64) && !is_usual {
        builder = builder.parameter(TYPE, scalar.name());
    }

    let reader = ScalarReader {
        scalar,
        kind,
        strict: owner.is_proto3(),
    };
    (builder, reader)
}

fn decimal(field: &FieldDescriptorProto) -> SchemaBuilder {
    let meta = FieldMeta::from_field(field);
    let number = |key: &str| meta.get(key).and_then(|text| text.parse::<i32>().ok());
    let builder = logical::decimal(number(logical::SCALE).unwrap_or_default());
    match number(PRECISION) {
        Some(precision) => builder.parameter(CONNECT_PRECISION, precision.to_string()),
        None => builder,
    }
}

/// Whether a message is a map entry, either generated from `map<…>` or written explicitly.
pub(crate) fn is_entry(message: &DescriptorProto) -> bool {
    let [key, value] = message.field.as_slice() else {
        return false;
    };
    message.name().ends_with(ENTRY)
        && (key.name(), value.name()) == ("key", "value")
        && key.label() != Label::Repeated
        && value.label() != Label::Repeated
}

/// Whether the field is explicitly declared `optional`.
pub(super) fn has_optional_label(owner: FieldOwner<'_>, field: &FieldDescriptorProto) -> bool {
    field.proto3_optional()
        || (!owner.is_proto3() && field.label() == Label::Optional && field.oneof_index.is_none())
}

pub(crate) fn scalar_of(field: &FieldDescriptorProto) -> Option<Scalar> {
    Some(
        match field.r#type.and_then(|number| ProtoType::try_from(number).ok())? {
            ProtoType::Int32 => Scalar::Int32,
            ProtoType::Int64 => Scalar::Int64,
            ProtoType::Uint32 => Scalar::Uint32,
            ProtoType::Uint64 => Scalar::Uint64,
            ProtoType::Sint32 => Scalar::Sint32,
            ProtoType::Sint64 => Scalar::Sint64,
            ProtoType::Fixed32 => Scalar::Fixed32,
            ProtoType::Fixed64 => Scalar::Fixed64,
            ProtoType::Sfixed32 => Scalar::Sfixed32,
            ProtoType::Sfixed64 => Scalar::Sfixed64,
            ProtoType::Float => Scalar::Float,
            ProtoType::Double => Scalar::Double,
            ProtoType::Bool => Scalar::Bool,
            ProtoType::String => Scalar::String,
            ProtoType::Bytes => Scalar::Bytes,
            ProtoType::Enum | ProtoType::Message | ProtoType::Group => return None,
        },
    )
}
