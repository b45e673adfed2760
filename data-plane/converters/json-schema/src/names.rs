//! The names used to store Connect metadata in a JSON Schema, and JSON Schema metadata in a Connect schema.

pub(crate) const TYPE: &str = "connect.type";
pub(crate) const VERSION: &str = "connect.version";
pub(crate) const PARAMETERS: &str = "connect.parameters";
/// A property's position among the struct's fields. It is needed because JSON objects are unordered.
pub(crate) const INDEX: &str = "connect.index";

/// The prefix of Connect schema parameters that describe JSON Schema features.
pub(crate) const NAMESPACE: &str = "io.confluent.connect.json";
pub(crate) const ENUM: &str = "io.confluent.connect.json.Enum";
pub(crate) const ONE_OF: &str = "io.confluent.connect.json.OneOf";
/// Represents null among an enum's values.
pub(crate) const NULL: &str = "<NULL>";

/// Names shared by all registry converters, used with `generalized.sum.type.support`.
pub(crate) const GENERAL_ENUM: &str = "org.apache.kafka.connect.data.Enum";
pub(crate) const GENERAL_UNION: &str = "org.apache.kafka.connect.data.Union";
pub(crate) const GENERAL_UNION_PREFIX: &str = "connect_union_";

/// The property names in an entry of a map with non-string keys.
pub(crate) const KEY: &str = "key";
pub(crate) const VALUE: &str = "value";

/// Whether a struct schema represents a union, in which one field is set and the others are null.
pub(crate) fn is_union(schema: &towpath_connect::Schema) -> bool {
    schema.name() == Some(ONE_OF) || schema.parameter(GENERAL_UNION).is_some()
}

/// Whether a map is written as a JSON object, which requires non-optional string keys.
pub(crate) fn is_object_map(schema: &towpath_connect::Schema) -> bool {
    schema
        .key_schema()
        .is_some_and(|key| key.kind() == towpath_connect::Type::String && !key.is_optional())
}
