//! RegexRouter: changes the topic of records whose topic matches a pattern.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_connect::config_def::Validator;
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConnectRecord, ConnectorError, Pattern, Result, Topic,
};
use towpath_connector_kit::key::DefineAll;

const REGEX: &str = "regex";
const REPLACEMENT: &str = "replacement";
/// The maximum number of cached topic mappings.
const LIMIT: usize = 4096;

/// Renames topics.
#[derive(Debug)]
pub struct RegexRouter {
    pattern: Pattern,
    replacement: String,
    /// The previous topic and its new name. Consecutive records almost always share a topic.
    last: Option<(Topic, Topic)>,
    known: HashMap<Topic, Topic>,
}

pub(super) fn config_def() -> ConfigDef {
    ConfigDef::new().define_all([
        ConfigKey::string(REGEX)
            .valid(Validator::Custom(super::regex))
            .high()
            .doc("The pattern that a whole topic name has to match."),
        ConfigKey::string(REPLACEMENT)
            .high()
            .doc("The new topic name; `$1` or `${name}` is the text that a group matched."),
    ])
}

impl RegexRouter {
    /// Creates the transform from its configuration.
    ///
    /// # Errors
    /// `Config` if the configuration is invalid.
    pub fn new(config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        let pattern = Pattern::compile(parsed.string(REGEX)).map_err(|cause| {
            ConnectorError::config("`regex` is not a valid regular expression").with_source(cause)
        })?;
        Ok(Self {
            pattern,
            replacement: parsed.string(REPLACEMENT).to_owned(),
            last: None,
            known: HashMap::new(),
        })
    }

    fn route(&mut self, topic: &Topic) -> Result<Topic> {
        if let Some((from, to)) = &self.last
            && (Arc::ptr_eq(from, topic) || from == topic)
        {
            return Ok(Arc::clone(to));
        }
        let to = match self.known.get(topic) {
            Some(to) => Arc::clone(to),
            None => self.compute_route(topic)?,
        };
        self.last = Some((Arc::clone(topic), Arc::clone(&to)));
        Ok(to)
    }

    fn compute_route(&mut self, topic: &Topic) -> Result<Topic> {
        let replaced = self
            .pattern
            .replace_full_match(topic, &self.replacement)
            .map_err(|problem| ConnectorError::data(problem.to_string()))?;
        let to = replaced.map_or_else(|| Arc::clone(topic), Topic::from);
        if self.known.len() >= LIMIT {
            self.known.clear();
        }
        self.known.insert(Arc::clone(topic), Arc::clone(&to));
        Ok(to)
    }
}

impl Transform for RegexRouter {
    fn apply(&mut self, mut record: ConnectRecord, origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        let is_kept = self.apply_in_place(&mut record, origin)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_in_place(&mut self, record: &mut ConnectRecord, _origin: RecordOrigin) -> Result<bool> {
        record.topic = self.route(&record.topic)?;
        Ok(true)
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests;
