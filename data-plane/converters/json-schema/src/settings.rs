//! The settings of JsonSchemaConverter, other than those shared by all registry converters.

use towpath_connect::config_def::UnsupportedKey;
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, NullDefaults, ParsedConfig, Result};
use towpath_connector_kit::key::{DefineAll, choice, flag, int, text};
use towpath_json::DecimalFormat;

const ADDITIONAL_PROPERTIES: &str = "object.additional.properties";
const OPTIONAL_FOR_NONREQUIRED: &str = "use.optional.for.nonrequired";
const IGNORE_MODERN_DIALECTS: &str = "ignore.modern.dialects";
const DECIMAL_FORMAT: &str = "decimal.format";
const FLATTEN_SINGLETON_UNIONS: &str = "flatten.singleton.unions";
const PRESERVE_ADDITIONAL_PROPERTIES: &str = "preserve.additional.properties";
const GENERAL_SUM_TYPES: &str = "generalized.sum.type.support";
const SCHEMAS_CACHE: &str = "schemas.cache.config";
const FAIL_INVALID: &str = "json.fail.invalid.schema";
const INDENT: &str = "json.indent.output";

const JAVA_CLASSES_ONLY: &str = "it applies to Java classes only";
/// Keys of Confluent's serializers that apply only to Java classes, which converters do not use. Each is listed with
/// its default.
const JAVA_CLASS_KEYS: [(&str, Option<&str>); 8] = [
    ("json.write.dates.iso8601", Some("false")),
    ("json.envelope.detection", Some("false")),
    ("json.default.property.inclusion", None),
    ("json.schema.scan.packages", None),
    ("json.type.allowed.packages", None),
    ("json.key.type", None),
    ("json.value.type", None),
    ("type.property", None),
];

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) additional_properties: bool,
    pub(crate) optional_for_nonrequired: bool,
    /// Like `optional_for_nonrequired`, for schemas that a converter wrote. Those schemas list no required properties,
    /// so this field is true only if `use.optional.for.nonrequired=true` is set explicitly.
    pub(crate) optional_in_connect_schemas: bool,
    pub(crate) ignore_modern_dialects: bool,
    pub(crate) decimal_format: DecimalFormat,
    pub(crate) flatten_singleton_unions: bool,
    pub(crate) preserve_additional_properties: bool,
    pub(crate) general_sum_types: bool,
    pub(crate) null_defaults: NullDefaults,
    pub(crate) schemas_cache_size: usize,
    pub(crate) fail_invalid: bool,
    pub(crate) indent: bool,
    /// Whether a `use.latest.*` or `use.schema.*` key selects the schema that records are written with.
    pub(crate) names_schema: bool,
}

impl Settings {
    /// Parses the settings for a converter that has no registry.
    ///
    /// # Errors
    /// `Config` listing every problem.
    pub(crate) fn without_registry(config: &ConfigMap) -> Result<Self> {
        let def = own_keys(ConfigDef::new()).read_as_null(|key| config_def().key(key).is_some());
        Ok(Self::new(&def.parse(config)?, config))
    }

    pub(crate) fn new(parsed: &ParsedConfig, config: &ConfigMap) -> Self {
        let asks_by_name = parsed.boolean("use.latest.version")
            || parsed.long("use.schema.id") >= 0
            || ["use.schema.guid", "use.latest.with.metadata"]
                .iter()
                .any(|key| parsed.optional_string(key).is_some());

        Self {
            additional_properties: parsed.boolean(ADDITIONAL_PROPERTIES),
            optional_for_nonrequired: parsed.boolean(OPTIONAL_FOR_NONREQUIRED),
            optional_in_connect_schemas: parsed.boolean(OPTIONAL_FOR_NONREQUIRED)
                && config.contains_key(OPTIONAL_FOR_NONREQUIRED),
            ignore_modern_dialects: parsed.boolean(IGNORE_MODERN_DIALECTS),
            decimal_format: if parsed.string(DECIMAL_FORMAT).eq_ignore_ascii_case("NUMERIC") {
                DecimalFormat::Numeric
            } else {
                DecimalFormat::Base64
            },
            flatten_singleton_unions: parsed.boolean(FLATTEN_SINGLETON_UNIONS),
            preserve_additional_properties: parsed.boolean(PRESERVE_ADDITIONAL_PROPERTIES),
            general_sum_types: parsed.boolean(GENERAL_SUM_TYPES),
            null_defaults: NullDefaults::from_ignore_key(parsed),
            schemas_cache_size: parsed.count(SCHEMAS_CACHE).max(1),
            fail_invalid: parsed.boolean(FAIL_INVALID),
            indent: parsed.boolean(INDENT),
            names_schema: asks_by_name && !parsed.boolean("auto.register.schemas"),
        }
    }
}

/// Defines all of the converter's keys.
pub(crate) fn config_def() -> ConfigDef {
    let def = own_keys(towpath_schema_registry::config_keys(ConfigDef::new()));
    JAVA_CLASS_KEYS
        .into_iter()
        .fold(def, |def, (key, default)| {
            def.unsupported(UnsupportedKey::ignored(key, JAVA_CLASSES_ONLY).unless(default.as_slice()))
        })
        .unsupported(UnsupportedKey::ignored(
            "json.validate.before.domain.rules",
            "rules of data contracts are not run",
        ))
}

fn own_keys(def: ConfigDef) -> ConfigDef {
    def.define_all([schema_keys(), value_keys(), without_effect()].concat())
}

fn schema_keys() -> Vec<ConfigKey> {
    vec![
        flag(ADDITIONAL_PROPERTIES, true).doc("Whether generated schemas allow additional properties."),
        flag(OPTIONAL_FOR_NONREQUIRED, true)
            .doc(
                "Whether fields that a schema does not list under `required` become optional when it is read. \
                 Otherwise records that lack one fail in most transforms and sinks. Schemas that a converter wrote are \
                 affected only if this key is set.",
            ),
        flag(IGNORE_MODERN_DIALECTS, false)
            .low()
            .doc("Whether schemas of versions after draft 7 are read as draft 7."),
        flag(FLATTEN_SINGLETON_UNIONS, true)
            .low()
            .doc("Whether a union with one branch is read as that branch instead of as a struct with one field."),
        flag(PRESERVE_ADDITIONAL_PROPERTIES, false)
            .doc(
                "Whether additional properties are kept in the field `__connect_additional_properties__`. Otherwise \
                 they are dropped.",
            ),
        flag(GENERAL_SUM_TYPES, false)
            .doc("Whether enums and unions use the representation shared with the Avro and Protobuf converters."),
        int(SCHEMAS_CACHE, 1000)
            .low()
            .doc("How many converted schemas are cached in each direction."),
    ]
}

fn value_keys() -> Vec<ConfigKey> {
    vec![
        choice(DECIMAL_FORMAT, &["BASE64", "NUMERIC"])
            .low()
            .doc("How decimals are written: as BASE64 text of their bytes, or NUMERIC as a JSON number."),
        NullDefaults::ignore_key(),
        flag(FAIL_INVALID, false).doc(
            "Whether each record is checked against its JSON Schema, when written and when read. That takes \
             longer than the conversion itself.",
        ),
        flag(INDENT, false)
            .low()
            .doc("Whether the JSON output is indented."),
    ]
}

/// Keys of Confluent's serializers that apply only to schemas derived from Java classes.
fn without_effect() -> Vec<ConfigKey> {
    vec![
        flag("json.fail.unknown.properties", true)
            .low()
            .without_effect(JAVA_CLASSES_ONLY, &["true"]),
        flag("json.oneof.for.nullables", true).without_effect(JAVA_CLASSES_ONLY, &["true"]),
        text("json.schema.spec.version", "draft_7").without_effect(JAVA_CLASSES_ONLY, &["draft_7"]),
    ]
}
