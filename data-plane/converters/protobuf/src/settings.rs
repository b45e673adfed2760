//! The converter's configuration keys.

use towpath_connect::config_def::{ConfigValue, UnsupportedKey, Validator};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, ConverterRole, NullDefaults, ParsedConfig, Result};
use towpath_connector_kit::key::{DefineAll, flag, int};

use crate::parameters::{CONNECT_ENUM, ENUM};

const CONVERTER_TYPE: &str = "converter.type";
const GENERALIZED_SUM_TYPES: &str = "generalized.sum.type.support";
const CACHE_SIZE: &str = "schemas.cache.config";
const ENHANCED: &str = "enhanced.protobuf.schema.support";
const SCRUB: &str = "scrub.invalid.names";
const INT_FOR_ENUMS: &str = "int.for.enums";
const OPTIONAL: &str = "optional.for.nullables";
const OPTIONAL_PROTO2: &str = "optional.for.proto2";
const WRAPPER: &str = "wrapper.for.nullables";
const RAW_PRIMITIVES: &str = "wrapper.for.raw.primitives";
const STRUCT_FOR_NULLS: &str = "generate.struct.for.nulls";
const UNION_INDEX: &str = "generate.index.for.unions";
const FLATTEN_UNIONS: &str = "flatten.unions";

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) generalized_sum_types: bool,
    pub(crate) null_defaults: NullDefaults,
    pub(crate) cache_size: usize,
    pub(crate) enhanced: bool,
    pub(crate) scrub_invalid_names: bool,
    pub(crate) int_for_enums: bool,
    pub(crate) optional_for_nullables: bool,
    /// Whether nullable fields are written with the `optional` label, without which a null would be read as zero.
    pub(crate) labels_nullables: bool,
    /// Whether a null array or map is written as a [`null_marker`](crate::null_marker).
    pub(crate) marks_nulls: bool,
    pub(crate) optional_for_proto2: bool,
    pub(crate) wrapper_for_nullables: bool,
    pub(crate) wrapper_for_raw_primitives: bool,
    pub(crate) struct_for_nulls: bool,
    pub(crate) index_for_unions: bool,
    pub(crate) flatten_unions: bool,
}

impl Settings {
    /// # Errors
    /// `Config` listing every problem.
    pub(crate) fn parse(config: &ConfigMap, role: ConverterRole) -> Result<Self> {
        let mut config = config.clone();
        config.insert(CONVERTER_TYPE, role.name());
        Ok(Self::from_parsed(&own_keys(ConfigDef::new()).parse(&config)?))
    }

    fn from_parsed(config: &ParsedConfig) -> Self {
        Self {
            generalized_sum_types: config.boolean(GENERALIZED_SUM_TYPES),
            null_defaults: NullDefaults::from_ignore_key(config),
            cache_size: config.count(CACHE_SIZE).max(1),
            enhanced: config.boolean(ENHANCED),
            scrub_invalid_names: config.boolean(SCRUB),
            int_for_enums: config.boolean(INT_FOR_ENUMS),
            optional_for_nullables: config.boolean(OPTIONAL),
            labels_nullables: match config.value(OPTIONAL) {
                ConfigValue::Null => !config.boolean(WRAPPER),
                _ => config.boolean(OPTIONAL),
            },
            marks_nulls: *config.value(OPTIONAL) == ConfigValue::Null,
            optional_for_proto2: config.boolean(OPTIONAL_PROTO2),
            wrapper_for_nullables: config.boolean(WRAPPER),
            wrapper_for_raw_primitives: config.boolean(RAW_PRIMITIVES),
            struct_for_nulls: config.boolean(STRUCT_FOR_NULLS),
            index_for_unions: config.boolean(UNION_INDEX),
            flatten_unions: config.boolean(FLATTEN_UNIONS),
        }
    }

    /// The parameter that marks an enum.
    pub(crate) fn enum_parameter(&self) -> &'static str {
        if self.generalized_sum_types {
            CONNECT_ENUM
        } else {
            ENUM
        }
    }
}

/// Defines all of the converter's keys, including those for the schema registry.
pub(crate) fn config_def() -> ConfigDef {
    const NO_REFERENCES: &str =
        "imported files are all well-known ones, and are never registered as subjects";
    const JAVA_CLASSES_ONLY: &str = "it applies to Java classes only";
    own_keys(towpath_schema_registry::config_keys(ConfigDef::new()))
        .unsupported(UnsupportedKey::ignored("skip.known.types", NO_REFERENCES).unless(&["true"]))
        .unsupported(UnsupportedKey::ignored(
            "reference.subject.name.strategy",
            NO_REFERENCES,
        ))
        .unsupported(UnsupportedKey::ignored("reference.lookup.only", NO_REFERENCES).unless(&["false"]))
        .unsupported(UnsupportedKey::ignored("specific.protobuf.*", JAVA_CLASSES_ONLY))
        .unsupported(UnsupportedKey::ignored("derive.type", JAVA_CLASSES_ONLY).unless(&["false"]))
}

fn own_keys(def: ConfigDef) -> ConfigDef {
    data_keys(def).define_all([
        flag(ENHANCED, false)
            .doc("Whether schemas are named with their package, `com.acme.Order` instead of `Order`."),
        flag(SCRUB, false)
            .doc(
                "Whether invalid Protobuf names are rewritten, such as `my-field` to `my_field`. Otherwise they cause \
                 an error.",
            ),
        flag(INT_FOR_ENUMS, false).doc("Whether enums are read as their numbers instead of their names."),
        ConfigKey::boolean(OPTIONAL).default_null().doc(
            "Whether nullable fields are serialized with the `optional` label, and only fields with that label are \
             deserialized as nullable. If unset, the label is written unless `wrapper.for.nullables` is set, and all fields \
             are deserialized as nullable. With `false`, a null is read as zero or an empty string. With either value, a \
             null array or map is read as an empty one.",
        ),
        flag(OPTIONAL_PROTO2, true)
            .doc(
                "Whether `optional` fields of `proto2` files that are not set are read as null instead of their \
                 default.",
            ),
        flag(WRAPPER, false)
            .doc(
                "Whether nullable fields are serialized as wrapper messages such as \
                 `google.protobuf.StringValue`.",
            ),
        flag(RAW_PRIMITIVES, true).doc("Whether wrapper messages are read as the value that they hold."),
        flag(STRUCT_FOR_NULLS, false)
            .doc("Whether messages that are not set are read as structs of defaults instead of null."),
        flag(UNION_INDEX, true)
            .low()
            .doc("Whether the field name of a `oneof` is suffixed with its index, as in `choice_0`."),
        flag(FLATTEN_UNIONS, false)
            .low()
            .doc(
                "Whether the members of a `oneof` are read as fields of the message, and not as a struct of their \
                 own.",
            ),
    ])
}

/// Defines the keys shared by the converters for all formats.
fn data_keys(def: ConfigDef) -> ConfigDef {
    def.define_all([
        flag(GENERALIZED_SUM_TYPES, false).doc(
            "Whether enums and unions use the representation shared with the Avro and JSON Schema \
                 converters.",
        ),
        NullDefaults::ignore_key(),
        int(CACHE_SIZE, 1000)
            .low()
            .doc("How many converted schemas are cached."),
        ConfigKey::string(CONVERTER_TYPE)
            .low()
            .valid(Validator::OneOf(&["key", "value", "header"]))
            .doc(
                "Whether the converter handles keys, values or headers. The worker sets this automatically.",
            ),
    ])
}
