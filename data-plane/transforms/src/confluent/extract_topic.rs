//! ExtractTopic: takes the topic of a record from its key, its value or a header.

use std::sync::Arc;

use towpath_builtins::transforms::Side;
use towpath_connect::data::java_text;
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{ConfigDef, ConfigMap, ConnectRecord, ConnectorError, Result, Topic, Value};
use towpath_connector_kit::key::{DefineAll, choice, flag, text};

use crate::json_path::{Found, JsonPath};

const FIELD: &str = "field";
const FORMAT: &str = "field.format";
const SKIP: &str = "skip.missing.or.null";

#[derive(Debug)]
pub(super) struct ExtractTopic {
    source: TopicSource,
    skips_missing: bool,
}

/// The part of a record that names the topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The key or the value, or a field of it.
    Side(Side),
    /// A header.
    Header,
}

/// The exact location of the topic name in a record.
#[derive(Debug)]
enum TopicSource {
    Header(String),
    Whole(Side),
    Field(Side, String),
    Path(Side, JsonPath),
}

pub(super) fn config_def() -> ConfigDef {
    ConfigDef::new().define_all([
        text(FIELD, "").doc("The field, or the header, whose text becomes the topic. Empty: the whole key or value."),
        choice(FORMAT, &["PLAIN", "JSON_PATH"])
            .doc("`PLAIN`: `field` is the name of a field. `JSON_PATH`: a path to one, as in `$[\"a\"][\"b\"]`."),
        flag(SKIP, false).doc(
            "Whether a record with a missing, null or empty topic name keeps its topic instead of causing an error.",
        ),
    ])
}

impl ExtractTopic {
    pub(super) fn new(origin: Origin, config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        let field = parsed.string(FIELD);
        let is_path = parsed.string(FORMAT).eq_ignore_ascii_case("JSON_PATH");

        let refused = |problem: &str| {
            ConnectorError::config(format!(
                "Invalid value {field} for configuration {FIELD}: {problem}"
            ))
        };
        let source = match origin {
            Origin::Header if field.is_empty() => return Err(refused("name the header")),
            Origin::Header if is_path => {
                return Err(refused(&format!(
                    "a header has a name, so `{FORMAT}` has to be `PLAIN`"
                )));
            }
            Origin::Header => TopicSource::Header(field.to_owned()),
            Origin::Side(side) if field.is_empty() => TopicSource::Whole(side),
            Origin::Side(side) if is_path => {
                let path = JsonPath::parse(field).map_err(|problem| refused(&problem))?;
                if !path.is_definite() {
                    return Err(refused(
                        "the path can match several values, but a record has one topic",
                    ));
                }
                TopicSource::Path(side, path)
            }
            Origin::Side(side) => TopicSource::Field(side, field.to_owned()),
        };

        Ok(Self {
            source,
            skips_missing: parsed.boolean(SKIP),
        })
    }
}

impl TopicSource {
    /// Returns the value that names the topic, or null if it is missing.
    fn value(&self, record: &ConnectRecord) -> Result<Value> {
        Ok(match self {
            // Convert back to text, because header converters parse numeric-looking strings as numbers.
            Self::Header(name) => match record.headers.last_with_name(name).map(|header| &header.value) {
                None | Some(Value::Null) => Value::Null,
                Some(value) => Value::string(java_text::to_string(value)),
            },
            Self::Whole(side) => side.get(record).1.clone(),
            Self::Field(side, field) => match side.get(record).1 {
                Value::Struct(inner) if inner.schema().field(field).is_none() => Value::Null,
                Value::Struct(inner) => inner.get(field)?.clone(),
                Value::Map(map) => map.get(field).cloned().unwrap_or_default(),
                Value::Null => Value::Null,
                other => {
                    return Err(ConnectorError::data(format!(
                        "Only Struct and Map objects have the field `{field}` that names the topic, found: {}",
                        other.java_class()
                    )));
                }
            },
            Self::Path(side, path) => match path.find(side.get(record).1)? {
                Found::One(value) => value.clone(),
                Found::Missing | Found::Several(_) => Value::Null,
            },
        })
    }
}

impl Transform for ExtractTopic {
    fn apply(&mut self, mut record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        let problem = match self.source.value(&record)? {
            Value::String(topic) if !topic.is_empty() => {
                if record.topic.as_ref() != topic.as_ref() as &str {
                    record.topic = Topic::from(topic.as_ref() as &str);
                }
                return Ok(Some(record));
            }
            Value::Null | Value::String(_) if self.skips_missing => return Ok(Some(record)),
            Value::Null | Value::String(_) => "missing, null or empty".to_owned(),
            other => format!("not a string but {}", other.java_class()),
        };
        let from = Arc::clone(&record.topic);
        Err(ConnectorError::data(format!(
            "the new topic name for a record from topic \"{from}\" is {problem}"
        )))
    }
}
