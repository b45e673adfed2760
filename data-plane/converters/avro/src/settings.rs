//! The converter's settings, other than those for the schema registry.

use towpath_connect::config_def::UnsupportedKey;
use towpath_connect::{ConfigDef, NullDefaults, ParsedConfig};
use towpath_connector_kit::key::{DefineAll, flag, int};

const ENHANCED: &str = "enhanced.avro.schema.support";
const SCRUB: &str = "scrub.invalid.names";
const META_DATA: &str = "connect.meta.data";
const DISCARD_DOCS: &str = "discard.type.doc.default";
const OPTIONAL_MAP_KEYS: &str = "allow.optional.map.keys";
const FLATTEN_SINGLETONS: &str = "flatten.singleton.unions";
const GENERALIZED: &str = "generalized.sum.type.support";
const CACHE_SIZE: &str = "schemas.cache.config";
const TRAILING_DATA: &str = "avro.fail.on.trailing.data";

/// Keys of Confluent's serializers that apply only to Java classes, which converters do not use.
const JAVA_CLASS_KEYS: [&str; 4] = [
    "avro.reflection.allow.null",
    "avro.use.logical.type.converters",
    "avro.remove.java.properties",
    "specific.avro.*",
];

/// Settings for mapping schemas and values between Connect and Avro.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a key that people set")]
pub(crate) struct Settings {
    /// Whether enums are written as Avro enums and union fields use full names.
    pub(crate) enhanced: bool,
    pub(crate) scrub_names: bool,
    pub(crate) meta_data: bool,
    pub(crate) discard_docs: bool,
    pub(crate) optional_map_keys: bool,
    pub(crate) flatten_singletons: bool,
    /// `generalized.sum.type.support`: whether enums and unions are represented as in the other registry converters.
    pub(crate) generalized: bool,
    pub(crate) null_defaults: NullDefaults,
    pub(crate) refuses_trailing_data: bool,
    /// The number of schemas cached in each direction.
    pub(crate) cache_size: usize,
    pub(crate) dialect: Dialect,
}

/// Which vendor's converter to emulate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// Top-level `bytes` have no length prefix, and Connect schemas carry the registry version.
    Confluent,
    /// Top-level `bytes` have a length prefix, and Connect schemas do not carry the registry version.
    Apicurio,
    /// Like `Apicurio`, and an optional top-level struct is a plain record instead of a union with null.
    Apicurio2,
}

/// Adds the schema mapping keys.
pub(crate) fn define(def: ConfigDef) -> ConfigDef {
    def.define_all([
        flag(GENERALIZED, false)
            .doc(
                "Whether enums and unions use the representation shared with the Protobuf and JSON Schema \
                 converters.",
            ),
        NullDefaults::ignore_key(),
        int(CACHE_SIZE, 1000)
            .low()
            .doc("How many schemas are cached in each direction."),
        flag(ENHANCED, false)
            .doc(
                "Whether Avro enums are preserved on a round trip, and union fields are named after the \
                 fully qualified names of their records.",
            ),
        flag(SCRUB, false).doc("Whether characters that Avro does not allow in names are replaced."),
        flag(META_DATA, true)
            .low()
            .doc("Whether the Avro schema includes Kafka Connect metadata, such as versions and parameters."),
        flag(DISCARD_DOCS, false)
            .low()
            .doc(
                "Deprecated. Whether to keep documentation and defaults only for Avro fields, discarding those of \
                 types.",
            ),
        flag(OPTIONAL_MAP_KEYS, false)
            .low()
            .doc(
                "Whether a map with optional string keys is written as an Avro map. Otherwise it becomes an \
                 array of entries.",
            ),
        flag(FLATTEN_SINGLETONS, true)
            .low()
            .doc("Whether a union of one type is read as that type."),
    ])
    // Only `define_serde` adds it.
    .read_as_null(|key| key == TRAILING_DATA)
}

/// Adds the keys of Confluent's serializer and deserializer.
pub(crate) fn define_serde(def: ConfigDef) -> ConfigDef {
    let ignored = |key| UnsupportedKey::ignored(key, "it applies to Java classes only").unless(&["false"]);
    let def = JAVA_CLASS_KEYS
        .map(ignored)
        .into_iter()
        .fold(def, ConfigDef::unsupported);
    def.define(
        flag(TRAILING_DATA, false)
            .low()
            .doc("Whether a message with bytes after its value is a bad record."),
    )
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            enhanced: false,
            scrub_names: false,
            meta_data: true,
            discard_docs: false,
            optional_map_keys: false,
            flatten_singletons: true,
            generalized: false,
            null_defaults: NullDefaults::Required,
            refuses_trailing_data: false,
            cache_size: 1000,
            dialect: Dialect::Confluent,
        }
    }
}

impl Settings {
    pub(crate) fn new(config: &ParsedConfig, dialect: Dialect) -> Self {
        Self {
            enhanced: config.boolean(ENHANCED),
            scrub_names: config.boolean(SCRUB),
            meta_data: config.boolean(META_DATA),
            discard_docs: config.boolean(DISCARD_DOCS),
            optional_map_keys: config.boolean(OPTIONAL_MAP_KEYS),
            flatten_singletons: config.boolean(FLATTEN_SINGLETONS),
            generalized: config.boolean(GENERALIZED),
            null_defaults: NullDefaults::from_ignore_key(config),
            refuses_trailing_data: config.boolean(TRAILING_DATA),
            cache_size: config.count(CACHE_SIZE).max(1),
            dialect,
        }
    }
}
