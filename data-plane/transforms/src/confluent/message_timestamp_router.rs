//! MessageTimestampRouter: derives a record's new topic from its original topic and a timestamp in its value.

use towpath_builtins::transforms::{TimestampRouter, week_year_warning};
use towpath_connect::config_def::{ConfigWarning, Validator};
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, ConnectRecord, ConnectorError, Result, Value};
use towpath_connector_kit::key::{DefineAll, text};

use super::time_pattern::{self, TimePattern};

const TOPIC_FORMAT: &str = "topic.format";
const TOPIC_TIMESTAMP: &str = "topic.timestamp.format";
const MESSAGE_TIMESTAMP: &str = "message.timestamp.format";
const KEYS: &str = "message.timestamp.keys";

#[derive(Debug)]
pub(super) struct MessageTimestampRouter {
    keys: Vec<String>,
    pattern: String,
    format: TimePattern,
    topics: TimestampRouter,
}

pub(super) fn config_def() -> ConfigDef {
    let def = ConfigDef::new().define_all([
        text(TOPIC_FORMAT, "${topic}-${timestamp}").high().doc(
            "The new topic, in which `${topic}` stands for the old one and `${timestamp}` for the time.",
        ),
        text(MESSAGE_TIMESTAMP, "").high().doc(
            "The Java `DateTimeFormatter` pattern of the timestamp in the message. Empty means ISO 8601.",
        ),
        text(TOPIC_TIMESTAMP, "yyyyMMdd")
            .high()
            .doc("The format of the timestamp in the topic name, in UTC."),
        ConfigKey::list(KEYS)
            .valid(Validator::NonEmptyList)
            .high()
            .doc("The fields that may hold the timestamp. The first one that is present is used."),
    ]);

    let def = def
        .warn_with(|config| week_year_warning(config, TOPIC_TIMESTAMP))
        .warn_with(|config| week_year_warning(config, MESSAGE_TIMESTAMP));
    def.warn_with(|config| {
        let message = "this key is not set, so topics are named with `yyyyMMdd`, and Confluent's transform may use \
                       `yyyy.MM.dd`; set it to keep the names of existing topics";
        let unset = config.get(TOPIC_TIMESTAMP).is_none();
        Vec::from_iter(unset.then(|| ConfigWarning::new(TOPIC_TIMESTAMP, message)))
    })
}

impl MessageTimestampRouter {
    pub(super) fn new(config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        let pattern = parsed.string(MESSAGE_TIMESTAMP);
        let invalid = |key: &str, problem: String| {
            ConnectorError::config(format!(
                "Invalid value {} for configuration {key}: {problem}",
                parsed.string(key)
            ))
        };
        let format = TimePattern::new(pattern).map_err(|problem| invalid(MESSAGE_TIMESTAMP, problem))?;
        let topic_pattern = time_pattern::for_writing(parsed.string(TOPIC_TIMESTAMP))
            .map_err(|problem| invalid(TOPIC_TIMESTAMP, problem))?;
        let of_topics = [
            (TOPIC_FORMAT, parsed.string(TOPIC_FORMAT)),
            ("timestamp.format", topic_pattern.as_str()),
        ];
        Ok(Self {
            keys: parsed.list(KEYS).to_vec(),
            pattern: if pattern.is_empty() { "ISO 8601" } else { pattern }.to_owned(),
            format,
            topics: TimestampRouter::new(&of_topics.into_iter().collect())?,
        })
    }

    /// Extracts the timestamp from a record value, in milliseconds since the epoch.
    fn time(&self, value: &Value) -> Result<i64> {
        let Value::Map(map) = value else {
            return Err(ConnectorError::data(format!(
                "Only Map objects supported for [extracting the timestamp of a message], found: {}",
                value.java_class()
            )));
        };

        let found = self
            .keys
            .iter()
            .find_map(|key| map.get(key).filter(|value| !value.is_null()));
        match found {
            Some(Value::String(text)) => self.format.parse(text).ok_or_else(|| {
                ConnectorError::data(format!(
                    "the timestamp does not match the pattern ({}) of `{MESSAGE_TIMESTAMP}`",
                    self.pattern
                ))
            }),
            Some(other) => Err(ConnectorError::data(format!(
                "the timestamp must be a string that matches `{MESSAGE_TIMESTAMP}`, found: {}",
                other.java_class()
            ))),
            None => Err(ConnectorError::data(format!(
                "the value has none of the fields of `{KEYS}`: {}",
                self.keys.join(", ")
            ))),
        }
    }
}

impl Transform for MessageTimestampRouter {
    fn apply(&mut self, mut record: ConnectRecord, origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        let timestamp = record.timestamp.replace(self.time(&record.value)?);
        let routed = self.topics.apply(record, origin)?;
        Ok(routed.map(|record| ConnectRecord { timestamp, ..record }))
    }
}
