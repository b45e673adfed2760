//! The configuration of JsonConverter.

use towpath_connect::config_def::Validator;
use towpath_connect::{ConfigDef, ConfigMap, ConverterRole, NullDefaults, Result, Width};
use towpath_connector_kit::key::{DefineAll, flag, int, optional, text};
use towpath_json::{DecimalFormat, Format, Nulls};

const SCHEMAS_ENABLE: &str = "schemas.enable";
const SCHEMAS_CACHE_SIZE: &str = "schemas.cache.size";
const SCHEMA_CONTENT: &str = "schema.content";
const DECIMAL_FORMAT: &str = "decimal.format";

/// The default of [`Settings::active_schemas`]. It is large, because a database's change events interleave the schemas
/// of all its tables.
const MAX_ACTIVE_SCHEMAS: usize = 10_000;

#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) schemas_enable: bool,
    pub(super) null_defaults: NullDefaults,
    pub(super) schemas_cache_size: usize,
    /// The size limit of two caches: the texts of the schemas that a source still uses, and the latest schema of each
    /// topic.
    pub(super) active_schemas: usize,
    pub(super) schema_content: Option<String>,
    pub(super) format: Format,
    pub(super) role: ConverterRole,
}

pub(in crate::converters) fn config_def() -> ConfigDef {
    ConfigDef::new().define_all([
        crate::converters::converter_type(),
        flag(SCHEMAS_ENABLE, true)
            .high()
            .shown("Schemas", 0, Width::Medium, "Enable Schemas")
            .doc("Whether each message is wrapped in an envelope with `schema` and `payload` fields."),
        int(SCHEMAS_CACHE_SIZE, 1000)
            .high()
            .shown("Schemas", 1, Width::Medium, "Schema Cache Size")
            .doc("The maximum number of cached schemas, for serializing and for deserializing. If it is not set, \
                 the current schemas of up to 10,000 topics stay cached."),
        optional(SCHEMA_CONTENT)
            .high()
            .shown("Schemas", 2, Width::Medium, "Schema Content")
            .doc(
                "A JSON schema to use for all messages that are read, which then have no envelope. Applies only if \
                 `schemas.enable` is true.",
            ),
        text(DECIMAL_FORMAT, "BASE64")
            .valid(Validator::OneOfIgnoreCase(&["NUMERIC", "BASE64"]))
            .low()
            .shown("Serialization", 0, Width::Medium, "Decimal Format")
            .doc("How decimals are written: as BASE64 text of their bytes, or NUMERIC as a JSON number."),
        NullDefaults::replace_key()
            .low()
            .shown("Serialization", 1, Width::Medium, "Replace null with default"),
    ])
}

impl Settings {
    pub(super) fn parse(config: &ConfigMap, role: ConverterRole) -> Result<Self> {
        let parsed = crate::converters::parse(&config_def(), config, role)?;
        let numeric = parsed.string(DECIMAL_FORMAT).eq_ignore_ascii_case("NUMERIC");
        let schemas_cache_size = parsed.count(SCHEMAS_CACHE_SIZE).max(1);
        let null_defaults = NullDefaults::from_replace_key(&parsed);

        Ok(Self {
            null_defaults,
            schemas_enable: parsed.boolean(SCHEMAS_ENABLE),
            schemas_cache_size,
            active_schemas: config
                .get(SCHEMAS_CACHE_SIZE)
                .map_or(MAX_ACTIVE_SCHEMAS, |_| schemas_cache_size),
            schema_content: parsed.optional_string(SCHEMA_CONTENT).map(str::to_owned),
            format: Format {
                decimals: if numeric {
                    DecimalFormat::Numeric
                } else {
                    DecimalFormat::Base64
                },
                nulls: Nulls::Checked(null_defaults),
                is_strict: true,
                ..Format::LENIENT
            },
            role,
        })
    }
}
