//! The predicates HasHeaderKey, RecordIsTombstone and TopicNameMatches.

use towpath_connect::config_def::{ConfigValue, Validator};
use towpath_connect::transform::{NewPredicate, Predicate};
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConnectRecord, ConnectorError, KAFKA_CONNECT_VERSION, Pattern, Plugin,
    PluginFactory, Result, Topic,
};

const NAME: &str = "name";
const PATTERN: &str = "pattern";

pub(super) fn plugins() -> Vec<Plugin> {
    vec![
        predicate(
            "org.apache.kafka.connect.transforms.predicates.HasHeaderKey",
            has_header_key_def,
            |config| Ok(Box::new(HasHeaderKey::new(config)?)),
        ),
        predicate(
            "org.apache.kafka.connect.transforms.predicates.RecordIsTombstone",
            ConfigDef::new,
            |_| Ok(Box::new(RecordIsTombstone)),
        ),
        predicate(
            "org.apache.kafka.connect.transforms.predicates.TopicNameMatches",
            topic_name_matches_def,
            |config| Ok(Box::new(TopicNameMatches::new(config)?)),
        ),
    ]
}

fn predicate(class: &'static str, config_def: fn() -> ConfigDef, new: NewPredicate) -> Plugin {
    Plugin {
        class,
        aliases: &[],
        version: KAFKA_CONNECT_VERSION,
        config_def,
        factory: PluginFactory::Predicate(new),
    }
}

fn has_header_key_def() -> ConfigDef {
    ConfigDef::new().define(
        ConfigKey::string(NAME)
            .valid(Validator::NonEmptyString)
            .doc("The name of the header (case-sensitive)."),
    )
}

fn topic_name_matches_def() -> ConfigDef {
    ConfigDef::new().define(
        ConfigKey::string(PATTERN)
            .valid(Validator::Custom(non_empty_regex))
            .doc("The pattern that the whole topic name has to match."),
    )
}

fn non_empty_regex(key: &str, value: &ConfigValue) -> std::result::Result<(), String> {
    Validator::NonEmptyString.check(key, value)?;
    super::regex(key, value)
}

/// True for records that have at least one header with the configured name.
#[derive(Debug)]
pub(super) struct HasHeaderKey {
    name: String,
}

impl HasHeaderKey {
    pub(super) fn new(config: &ConfigMap) -> Result<Self> {
        let parsed = has_header_key_def().parse(config)?;
        Ok(Self {
            name: parsed.string(NAME).to_owned(),
        })
    }
}

impl Predicate for HasHeaderKey {
    fn test(&mut self, record: &ConnectRecord) -> Result<bool> {
        Ok(record
            .headers
            .iter()
            .any(|header| header.key.as_ref() == self.name))
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

/// True for records whose value is null, whatever its schema.
#[derive(Debug)]
pub(super) struct RecordIsTombstone;

impl Predicate for RecordIsTombstone {
    fn test(&mut self, record: &ConnectRecord) -> Result<bool> {
        Ok(record.value.is_null())
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

/// True for records whose whole topic name matches a pattern.
#[derive(Debug)]
pub(super) struct TopicNameMatches {
    pattern: Pattern,
    /// The result for the previous topic. Consecutive records almost always share a topic.
    last: Option<(Topic, bool)>,
}

impl TopicNameMatches {
    pub(super) fn new(config: &ConfigMap) -> Result<Self> {
        let parsed = topic_name_matches_def().parse(config)?;
        let pattern = Pattern::compile(parsed.string(PATTERN)).map_err(|cause| {
            ConnectorError::config("`pattern` is not a valid regular expression").with_source(cause)
        })?;
        Ok(Self { pattern, last: None })
    }
}

impl Predicate for TopicNameMatches {
    fn test(&mut self, record: &ConnectRecord) -> Result<bool> {
        if let Some((topic, matches)) = &self.last
            && topic == &record.topic
        {
            return Ok(*matches);
        }
        let matches = self.pattern.full_match(&record.topic).map_err(|cause| {
            ConnectorError::data("TopicNameMatches cannot be applied to a record").with_source(cause)
        })?;
        self.last = Some((Topic::clone(&record.topic), matches));
        Ok(matches)
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests;
