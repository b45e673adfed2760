//! The names that Confluent's converter uses to store Connect-only metadata in Avro schemas, and Avro-only metadata in
//! Connect schemas. Users' registered schemas contain these names.

use towpath_connect::{Schema, Type};

use crate::settings::Settings;

/// The record name for an unnamed struct. Further unnamed structs in a schema are `ConnectDefault2`, and so on.
pub(crate) const DEFAULT_RECORD: &str = "io.confluent.connect.avro.ConnectDefault";
/// The record name for the entries of a map with non-string keys.
pub(crate) const MAP_ENTRY: &str = "io.confluent.connect.avro.MapEntry";
pub(crate) const MAP_ENTRY_TYPE: &str = "MapEntry";
pub(crate) const KEY: &str = "key";
pub(crate) const VALUE: &str = "value";
/// The name of the struct that represents a union, with one field per branch.
pub const UNION: &str = "io.confluent.connect.avro.Union";

/// Properties of Avro types.
pub(crate) mod property {
    pub(crate) const NAME: &str = "connect.name";
    pub(crate) const DOC: &str = "connect.doc";
    pub(crate) const VERSION: &str = "connect.version";
    pub(crate) const DEFAULT: &str = "connect.default";
    pub(crate) const PARAMETERS: &str = "connect.parameters";
    pub(crate) const INTERNAL_TYPE: &str = "connect.internal.type";
    pub(crate) const TYPE: &str = "connect.type";
    pub(crate) const LOGICAL_TYPE: &str = "logicalType";
    pub(crate) const SCALE: &str = "scale";
    pub(crate) const PRECISION: &str = "precision";
    /// Avro properties with this prefix map to Connect parameters, and vice versa.
    pub(crate) const AVRO_PREFIX: &str = "avro";
}

/// Parameters of Connect schemas.
pub(crate) mod parameter {
    pub(crate) const RECORD_DOC: &str = "io.confluent.connect.avro.record.doc";
    /// The prefix of the parameter that holds a field's doc. The field name follows it.
    pub(crate) const FIELD_DOC: &str = "io.confluent.connect.avro.field.doc.";
    /// The prefix of the parameter that holds an enum's doc. The enum's simple name follows it.
    pub(crate) const ENUM_DOC: &str = "io.confluent.connect.avro.enum.doc.";
    pub(crate) const ENUM_DEFAULT: &str = "io.confluent.connect.avro.enum.default.";
    /// Marks a default that was declared on an Avro field instead of on its type.
    pub(crate) const DEFAULT_OF_FIELD: &str = "io.confluent.connect.avro.field.default";
    pub(crate) const ENUM: &str = "io.confluent.connect.avro.Enum";
    pub(crate) const GENERAL_ENUM: &str = "org.apache.kafka.connect.data.Enum";
    pub(crate) const GENERAL_UNION: &str = "org.apache.kafka.connect.data.Union";
    /// With `discard.type.doc.default`, these two names replace `RECORD_DOC` and `ENUM_DOC`.
    pub(crate) const OLD_RECORD_DOC: &str = "connect.record.doc";
    pub(crate) const OLD_ENUM_DOC: &str = "connect.enum.doc";
    pub(crate) const FIXED_SIZE: &str = "connect.fixed.size";
    pub(crate) const PRECISION: &str = "connect.decimal.precision";
}

/// The precision of a Decimal whose schema does not specify one.
pub(crate) const DEFAULT_PRECISION: i64 = 64;

/// Whether a struct represents a union.
pub(crate) fn is_union(schema: &Schema) -> bool {
    schema.kind() == Type::Struct
        && (schema.name() == Some(UNION) || schema.parameter(parameter::GENERAL_UNION).is_some())
}

/// Whether a Connect map becomes an Avro map. Other maps become arrays of entries.
pub(crate) fn has_text_keys(schema: &Schema, settings: &Settings) -> bool {
    schema
        .key_schema()
        .is_some_and(|key| key.kind() == Type::String && (!key.is_optional() || settings.optional_map_keys))
}

/// Returns the name of the enum parameter if this string schema is written as an Avro enum. The parameter's value is
/// the enum's name. The parameter's name is also the prefix of the parameters that hold the symbols.
pub(crate) fn enum_parameter(schema: &Schema, settings: &Settings) -> Option<&'static str> {
    if schema.kind() != Type::String || !(settings.enhanced || settings.generalized) {
        return None;
    }
    let wanted = if settings.generalized {
        [parameter::GENERAL_ENUM, parameter::ENUM]
    } else {
        [parameter::ENUM, parameter::GENERAL_ENUM]
    };
    wanted.into_iter().find(|name| schema.parameter(name).is_some())
}

/// Returns the size if this bytes schema is written as an Avro `fixed`.
pub(crate) fn fixed_size(schema: &Schema) -> Option<&str> {
    schema.name()?;
    schema.parameter(parameter::FIXED_SIZE)
}
