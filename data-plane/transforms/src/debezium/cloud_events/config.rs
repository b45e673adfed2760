//! The configuration of CloudEventsConverter.

use towpath_connect::config_def::{ConfigValue, Validator, invalid};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, ConfigWarning, ConnectorError, ParsedConfig, Result};
use towpath_connector_kit::key::{DefineAll, choice, flag, list, optional};
use towpath_connector_kit::schema_names::Adjustment;

use super::avro::AvroSettings;
use super::metadata::{DATA_SCHEMA_NAME, ID, TRACEPARENT, TYPE};
use crate::debezium::choice;

const SERIALIZER: &str = "serializer.type";
const DATA_SERIALIZER: &str = "data.serializer.type";
const TRACING: &str = "opentelemetry.tracing.attributes.enable";
const EXTENSIONS: &str = "extension.attributes.enable";
const ADJUSTMENT: &str = "schema.name.adjustment.mode";
const SCHEMA_NAME: &str = "schema.cloudevents.name";
const DATA_NAME_HEADER: &str = "schema.data.name.source.header.enable";
const METADATA_SOURCE: &str = "metadata.source";
const DEFAULT_SOURCES: &str = "value,id:generate,type:generate,traceparent:header,dataSchemaName:generate";
const JSON_PREFIX: &str = "json.";
pub(super) const SCHEMAS_ENABLE: &str = "schemas.enable";
pub(super) const SCHEMA_CONTENT: &str = "schema.content";

/// Where a piece of metadata comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Value,
    Header,
    Generate,
}

/// The parsed value of `metadata.source`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origins {
    /// The origin of `source`, `op` and `transaction`.
    pub(super) change: Origin,
    pub(super) id: Origin,
    pub(super) kind: Origin,
    traceparent: Origin,
    data_name: Origin,
}

#[derive(Debug)]
pub(super) struct Settings {
    pub(super) is_avro_event: bool,
    /// `None` if the data is JSON.
    pub(super) avro: Option<AvroSettings>,
    /// The settings of the JsonConverter for the data.
    pub(super) json: ConfigMap,
    pub(super) has_json_schemas: bool,
    pub(super) origins: Origins,
    pub(super) has_traceparent: bool,
    pub(super) has_extensions: bool,
    pub(super) has_data_name_header: bool,
    pub(super) adjustment: Adjustment,
    pub(super) schema_name: Option<String>,
    /// Why no event can be written with these settings. Reading is still possible.
    pub(super) write_error: Option<String>,
}

pub(super) fn config_def() -> ConfigDef {
    let own = [
        choice(SERIALIZER, &["json", "avro"])
            .high()
            .doc("The format of the event: `json` or `avro`. An Avro event needs Avro data."),
        choice(DATA_SERIALIZER, &["json", "avro"]).high().doc(
            "The format of the `data` attribute: `json` or `avro`. Keys with the prefix `avro.` configure the Avro \
             converter: Confluent's with `avro.schema.registry.url`, or Apicurio's with `avro.apicurio.registry.url`.",
        ),
        list(METADATA_SOURCE, DEFAULT_SOURCES)
            .valid(Validator::Custom(check_origins))
            .high()
            .doc(
                "Where metadata comes from. The first item, `value` or `header`, applies to `source`, `op` and \
                 `transaction`. It is also the default for `id`, `type`, `traceparent` and `dataSchemaName`, which \
                 items such as `id:header` or `id:generate` override. Headers must be written by JsonConverter with \
                 schemas. With `header`, the whole value becomes the event's data, as an outbox needs.",
            ),
        flag(EXTENSIONS, true).doc(
            "Whether events have `op` and the fields of `source` and `transaction` as attributes that begin with \
             `iodebezium`.",
        ),
        flag(TRACING, false).doc(
            "Whether events have a `traceparent` attribute. Every record then needs a header of that name.",
        ),
        optional(SCHEMA_NAME)
            .low()
            .doc("The name of an Avro event's schema. The default is `PREFIX.DATABASE.CloudEvents.Envelope`."),
        choice(ADJUSTMENT, &["avro", "avro_unicode", "none"])
            .low()
            .doc("How characters that Avro does not allow are replaced in the name of an Avro event's schema."),
        flag(DATA_NAME_HEADER, false).low().doc(
            "Whether the `dataSchemaName` header names the data's schema, if `metadata.source` selects that header.",
        ),
        optional("java.host")
            .valid(Validator::Custom(|key, value| {
                choice::check(&[("none", ())], key, value)
            }))
            .low()
            .doc("`none` selects the native converter even if Debezium's jar is installed. Towpath only."),
    ];

    ConfigDef::new()
        .define_all(own)
        .define_all(json_keys())
        .pass_through(super::avro::PREFIX)
        .warn_with(warnings)
}

/// Returns the keys of JsonConverter that apply to JSON data, with their prefix.
fn json_keys() -> Vec<ConfigKey> {
    let mut converters = towpath_builtins::converters::plugins().into_iter();
    let json = converters.find(|plugin| plugin.class.ends_with(".JsonConverter"));
    let def = (json.expect("JsonConverter is built in").config_def)();
    let keys = def.keys().iter();
    keys.filter(|key| !["converter.type", SCHEMA_CONTENT].contains(&key.name.as_str()))
        .map(|key| ConfigKey {
            name: format!("{JSON_PREFIX}{}", key.name),
            documentation: format!("For JSON data. {}", key.documentation),
            ..key.clone()
        })
        .collect()
}

fn warnings(config: &ConfigMap) -> Vec<ConfigWarning> {
    // Give no warnings for invalid values, because validation reports them as errors.
    let Ok(parsed) = config_def().parse(config) else {
        return Vec::new();
    };
    let mut warnings = Vec::new();
    match avro_settings(&parsed, config) {
        Err((key, message)) => warnings.push(ConfigWarning::blocking(key, message)),
        Ok(Some(_)) => {}
        Ok(None) => {
            let unused = config
                .iter()
                .filter(|(key, _)| key.starts_with(super::avro::PREFIX));
            let message = format!("this key has no effect unless `{DATA_SERIALIZER}` is `avro`");
            warnings.extend(unused.map(|(key, _)| ConfigWarning::new(key, &message)));
        }
    }
    let origins = Origins::parse(parsed.list(METADATA_SOURCE)).ok();
    let unwritable = origins.and_then(|origins| origins.write_error(parsed.boolean(TRACING)));
    warnings.extend(unwritable.map(|message| ConfigWarning::new(METADATA_SOURCE, message)));
    warnings
}

fn is_avro(parsed: &ParsedConfig, key: &str) -> bool {
    parsed.string(key).eq_ignore_ascii_case("avro")
}

/// Returns the settings for Avro data, if the data is Avro. The error has the key at fault and a message.
fn avro_settings(
    parsed: &ParsedConfig,
    config: &ConfigMap,
) -> Result<Option<AvroSettings>, (&'static str, String)> {
    if is_avro(parsed, DATA_SERIALIZER) {
        let settings = AvroSettings::from_config(config);
        return settings.map(Some).map_err(|message| (DATA_SERIALIZER, message));
    }
    if is_avro(parsed, SERIALIZER) {
        let message = format!("an Avro event cannot have JSON data; set `{DATA_SERIALIZER}=avro`");
        return Err((SERIALIZER, message));
    }
    Ok(None)
}

impl Settings {
    pub(super) fn parse(config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        let origins = Origins::parse(parsed.list(METADATA_SOURCE)).map_err(ConnectorError::config)?;
        let mut json = config.with_prefix(JSON_PREFIX);
        json.remove(SCHEMA_CONTENT);
        Ok(Self {
            is_avro_event: is_avro(&parsed, SERIALIZER),
            avro: avro_settings(&parsed, config).map_err(|(_, message)| ConnectorError::config(message))?,
            json,
            has_json_schemas: parsed.boolean(&format!("{JSON_PREFIX}{SCHEMAS_ENABLE}")),
            origins,
            has_traceparent: parsed.boolean(TRACING),
            has_extensions: parsed.boolean(EXTENSIONS),
            has_data_name_header: parsed.boolean(DATA_NAME_HEADER) && origins.data_name == Origin::Header,
            adjustment: Adjustment::named(&parsed.string(ADJUSTMENT).to_ascii_lowercase()),
            schema_name: parsed.optional_string(SCHEMA_NAME).map(str::to_owned),
            write_error: origins.write_error(parsed.boolean(TRACING)),
        })
    }
}

fn check_origins(key: &str, value: &ConfigValue) -> Result<(), String> {
    let items: &[String] = match value {
        ConfigValue::List(items) => items,
        _ => &[],
    };
    let parsed = Origins::parse(items);
    parsed.map(drop).map_err(|problem| invalid(key, value, &problem))
}

impl Origins {
    fn parse(items: &[String]) -> Result<Self, String> {
        let choices = [("value", Origin::Value), ("header", Origin::Header)];
        let first = items.first().and_then(|item| choice::parse(&choices, item));
        let change = first.ok_or("The first item must be `value` or `header`")?;
        let mut origins = Self {
            change,
            id: change,
            kind: change,
            traceparent: change,
            data_name: change,
        };

        for item in &items[1..] {
            let (name, word) = item.split_once(':').unwrap_or((item, ""));
            let origin = match name {
                ID => &mut origins.id,
                TYPE => &mut origins.kind,
                TRACEPARENT => &mut origins.traceparent,
                DATA_SCHEMA_NAME => &mut origins.data_name,
                _ => {
                    return Err(format!(
                        "`{item}` must begin with `{ID}:`, `{TYPE}:`, `{TRACEPARENT}:` or `{DATA_SCHEMA_NAME}:`"
                    ));
                }
            };
            *origin = choice::parse(
                &[("header", Origin::Header), ("generate", Origin::Generate)],
                word,
            )
            .ok_or_else(|| format!("`{item}` must be `{name}:header` or `{name}:generate`"))?;
        }
        Ok(origins)
    }

    fn write_error(self, has_traceparent: bool) -> Option<String> {
        let (name, origin) = if self.id == Origin::Value {
            (ID, "generate")
        } else if self.kind == Origin::Value {
            (TYPE, "generate")
        } else if has_traceparent && self.traceparent != Origin::Header {
            (TRACEPARENT, "header")
        } else {
            return None;
        };
        Some(format!(
            "events cannot be written, because `{name}` has no source; put `{name}:{origin}` in `{METADATA_SOURCE}`"
        ))
    }
}
