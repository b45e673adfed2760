//! TimestampRouter: derives a record's new topic from its original topic and its timestamp.

use std::sync::Arc;

use towpath_connect::config_def::ConfigWarning;
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{ConfigDef, ConfigMap, ConnectRecord, ConnectorError, Result, Topic};
use towpath_connector_kit::key::{DefineAll, text};
use towpath_java_time::date_format::DateFormat;

const TOPIC_FORMAT: &str = "topic.format";
const TIMESTAMP_FORMAT: &str = "timestamp.format";

/// Renames topics.
#[derive(Debug)]
pub struct TimestampRouter {
    parts: Vec<Part>,
    timestamp_format: DateFormat,
    /// The previous output topic. Consecutive records usually go to the same topic, so they can share this `Arc`.
    last: Option<Topic>,
}

#[derive(Debug, PartialEq, Eq)]
enum Part {
    Text(String),
    Topic,
    Timestamp,
}

pub(super) fn config_def() -> ConfigDef {
    let def = ConfigDef::new().warn_with(|config| week_year_warning(config, TIMESTAMP_FORMAT));
    def.define_all([
        text(TOPIC_FORMAT, "${topic}-${timestamp}").high().doc(
            "The new topic, in which `${topic}` stands for the old one and `${timestamp}` for the timestamp.",
        ),
        text(TIMESTAMP_FORMAT, "yyyyMMdd")
            .high()
            .doc("The format of the timestamp, as a Java `SimpleDateFormat` pattern applied in UTC."),
    ])
}

/// Warns if the Java date pattern in `key` has a week year but no week.
pub fn week_year_warning(config: &ConfigMap, key: &str) -> Vec<ConfigWarning> {
    let pattern = config.get(key).unwrap_or_default();
    let unquoted: String = pattern.split('\'').step_by(2).collect();
    if !unquoted.contains('Y') || unquoted.contains('w') {
        return Vec::new();
    }
    let message = "`Y` is the week year, so the last days of December can get the next year; use `y` for the calendar year";
    vec![ConfigWarning::new(key, message)]
}

impl TimestampRouter {
    /// Creates the transform from its configuration.
    ///
    /// # Errors
    /// `Config` if the configuration is invalid.
    pub fn new(config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        let format = |key| {
            parsed.optional_string(key).ok_or_else(|| {
                ConnectorError::config(format!(
                    "`{key}` is null; remove the key to use the default format"
                ))
            })
        };
        let pattern = format(TIMESTAMP_FORMAT)?;
        let timestamp_format = DateFormat::new(pattern).map_err(|problem| {
            ConnectorError::config(format!(
                "Invalid value {pattern} for configuration {TIMESTAMP_FORMAT}: {problem}"
            ))
        })?;
        Ok(Self {
            parts: parts(format(TOPIC_FORMAT)?),
            timestamp_format,
            last: None,
        })
    }
}

impl Transform for TimestampRouter {
    fn apply(&mut self, mut record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        let Some(timestamp) = record.timestamp else {
            return Err(ConnectorError::data(format!(
                "Timestamp missing on record: it came with topic \"{}\"",
                record.topic
            )));
        };
        let timestamp = self.timestamp_format.format(timestamp);
        let name: String = self
            .parts
            .iter()
            .map(|part| match part {
                Part::Text(text) => text,
                Part::Topic => record.topic.as_ref(),
                Part::Timestamp => timestamp.as_str(),
            })
            .collect();
        record.topic = match &self.last {
            Some(last) if last.as_ref() == name => Arc::clone(last),
            _ => Arc::clone(self.last.insert(name.into())),
        };
        Ok(Some(record))
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

/// Splits a format at `${topic}` and `${timestamp}`. Any other placeholder is literal text.
fn parts(format: &str) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut rest = format;
    while let Some((text, placeholder, after)) = next_placeholder(rest) {
        parts.push(Part::Text(text.to_owned()));
        parts.push(placeholder);
        rest = after;
    }
    parts.push(Part::Text(rest.to_owned()));
    parts
}

/// Returns the text before the next placeholder, the placeholder, and the text after it.
fn next_placeholder(format: &str) -> Option<(&str, Part, &str)> {
    let topic = format.split_once("${topic}");
    let timestamp = format.split_once("${timestamp}");
    match (topic, timestamp) {
        (Some((text, after)), Some((other, _))) if text.len() < other.len() => {
            Some((text, Part::Topic, after))
        }
        (_, Some((text, after))) => Some((text, Part::Timestamp, after)),
        (Some((text, after)), None) => Some((text, Part::Topic, after)),
        (None, None) => None,
    }
}

#[cfg(test)]
mod tests;
