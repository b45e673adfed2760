//! The configuration keys, and the schema that they select.

use std::path::Path;

use serde_json::{Map, Value as Json};
use towpath_connect::config_def::{ConfigWarning, Validator};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, ConnectorError, Field, ParsedConfig, Result, Topic};

use crate::generator::Generator;
use crate::{schema, schema_text};

const TOPIC: &str = "kafka.topic";
const MAX_INTERVAL: &str = "max.interval";
const ITERATIONS: &str = "iterations";
const SCHEMA_STRING: &str = "schema.string";
pub(crate) const SCHEMA_FILE: &str = "schema.filename";
const KEY_FIELD: &str = "schema.keyfield";
const QUICKSTART: &str = "quickstart";
const SEED: &str = "random.seed";

/// The invalid key, and the error message that follows the key's name.
type KeyError = (&'static str, String);

#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) topic: Topic,
    pub(crate) max_interval_ms: u64,
    pub(crate) iterations: i64,
    pub(crate) seed: Option<i64>,
    pub(crate) generator: Generator,
    pub(crate) key_field: Option<Field>,
    pub(crate) unused_annotations: Vec<String>,
}

pub(crate) fn keys() -> ConfigDef {
    let text = |name| ConfigKey::string(name).default("").high();
    [
        ConfigKey::string(TOPIC)
            .valid(Validator::NonEmptyString)
            .high()
            .doc("The topic to write to."),
        ConfigKey::long(MAX_INTERVAL)
            .default("500")
            .doc("Each task waits a random time below this many milliseconds between records. 0: no wait."),
        ConfigKey::int(ITERATIONS)
            .default("-1")
            .doc("How many records each task generates. 0 or less: no limit."),
        text(SCHEMA_STRING).doc("An Avro schema, with `arg.properties` that describe the values."),
        text(SCHEMA_FILE).doc("A file on the worker with an Avro schema like that of `schema.string`."),
        text(KEY_FIELD).doc("The field that becomes the record key. Each quickstart has a default."),
        text(QUICKSTART)
            .recommended(quickstart_names())
            .doc("The name of a built-in schema."),
        ConfigKey::long(SEED)
            .default_null()
            .doc("The same seed gives the same records."),
    ]
    .into_iter()
    .fold(ConfigDef::new(), ConfigDef::define)
    .warn_with(annotation_warnings)
}

/// Warns about unused annotations in `schema.string`. For `schema.filename`, the connector logs them when it starts.
fn annotation_warnings(config: &ConfigMap) -> Vec<ConfigWarning> {
    let avro = config
        .get(SCHEMA_STRING)
        .and_then(|text| schema_text::parse(text).ok());
    let unused = avro
        .and_then(|avro| schema::compile(&avro).ok())
        .map(|(_, unused)| unused);
    let warning = |annotation: String| ConfigWarning::new(SCHEMA_STRING, unused_message(&annotation));
    unused.into_iter().flatten().map(warning).collect()
}

pub(crate) fn unused_message(annotation: &str) -> String {
    format!(
        "{annotation} has no effect; check its spelling, and that it applies to this type and its other annotations"
    )
}

impl Settings {
    pub(crate) fn parse(config: &ConfigMap) -> Result<Self> {
        Self::read(&keys().parse(config)?)
            .map_err(|(key, message)| ConnectorError::config(format!("`{key}` {message}")))
    }

    pub(crate) fn read(parsed: &ParsedConfig) -> Result<Self, KeyError> {
        if parsed.string(TOPIC).is_empty() {
            return Err((TOPIC, "must name a topic".to_owned()));
        }

        let source = schema_source(parsed)?;
        let unusable = |problem| (source, format!("cannot be used: {problem}"));
        let avro = load(source, parsed.string(source)).map_err(unusable)?;
        let (generator, unused_annotations) = schema::compile(&avro).map_err(unusable)?;
        let key_name = match parsed.string(KEY_FIELD) {
            "" => avro["key"].as_str().filter(|_| source == QUICKSTART),
            name => Some(name),
        };

        Ok(Self {
            topic: parsed.string(TOPIC).into(),
            max_interval_ms: u64::try_from(parsed.long(MAX_INTERVAL)).unwrap_or(0),
            iterations: Some(parsed.long(ITERATIONS))
                .filter(|count| *count > 0)
                .unwrap_or(i64::MAX),
            seed: parsed.optional_long(SEED),
            key_field: key_name.map(|name| key_field(&generator, name)).transpose()?,
            generator,
            unused_annotations,
        })
    }
}

fn schema_source(parsed: &ParsedConfig) -> Result<&'static str, KeyError> {
    let mut set = [QUICKSTART, SCHEMA_STRING, SCHEMA_FILE]
        .into_iter()
        .filter(|key| !parsed.string(key).is_empty());
    match (set.next(), set.next()) {
        (Some(key), None) => Ok(key),
        (Some(first), Some(second)) => Err((second, format!("and `{first}` are both set; remove one"))),
        (None, _) => Err((
            QUICKSTART,
            format!("or `{SCHEMA_STRING}` or `{SCHEMA_FILE}` must be set"),
        )),
    }
}

fn load(source: &str, value: &str) -> Result<Json, String> {
    match source {
        QUICKSTART => quickstarts()
            .remove(&value.to_lowercase())
            .ok_or_else(|| format!("`{value}` is not one of {}", quickstart_names().join(", "))),
        SCHEMA_STRING => schema_text::parse(value),
        _ => match bundled_quickstart(value) {
            Some(avro) if !Path::new(value).exists() => Ok(avro),
            _ => schema_text::parse(&schema_text::read_file(value)?),
        },
    }
}

/// Returns the quickstart that `schema.filename` names, if any. The Java connector finds these files in its jar.
fn bundled_quickstart(file: &str) -> Option<Json> {
    quickstarts().remove(match file.strip_suffix(".avro")?.trim_end_matches("_schema") {
        "users_array_map" => "users_",
        "purchase" => "purchases",
        name => name,
    })
}

/// Avro schemas by name, each with its default key field in the property `key`.
fn quickstarts() -> Map<String, Json> {
    serde_json::from_str(include_str!("quickstarts.json")).expect("the quickstarts are a JSON object")
}

fn quickstart_names() -> Vec<String> {
    quickstarts().into_iter().map(|(name, _)| name).collect()
}

fn key_field(generator: &Generator, name: &str) -> Result<Field, KeyError> {
    generator.schema.field(name).cloned().ok_or_else(|| {
        let names: Vec<&str> = generator
            .schema
            .fields()
            .iter()
            .map(|field| &*field.name)
            .collect();
        (
            KEY_FIELD,
            format!(
                "is `{name}`, which is not in the schema; use one of {}",
                names.join(", ")
            ),
        )
    })
}
