//! Implements `topic.creation.*` for sources. A missing topic is created with the connector's settings before the first
//! record is sent to it. Without these keys, topic creation is left to the brokers.

use std::collections::HashSet;

use futures::future::join_all;
use towpath_connect::{ConfigMap, ConnectorError, Pattern, PluginKind, Result, Topic};
use towpath_kafka_api::{ClientOwner, KafkaClients, NewTopic};
use tracing::{info, warn};

use crate::unit::{Environment, client_error};

const PREFIX: &str = "topic.creation.";
const GROUPS: &str = "topic.creation.groups";
/// A worker setting that users often put in connector configurations, where it has no effect.
const ENABLE: &str = "topic.creation.enable";
const DEFAULT_GROUP: &str = "default";
/// The keys of a topic creation group that Towpath interprets. All others are passed to Kafka as topic settings.
const OWN_KEYS: [&str; 4] = ["include", "exclude", "partitions", "replication.factor"];

/// The maximum number of concurrent topic creations. Each occupies a thread.
const CONCURRENT_TOPICS: usize = 32;

/// The topic creation rules of one task.
#[derive(Debug)]
pub(crate) struct TopicCreation {
    /// The groups in matching order. The last one matches every topic.
    groups: Vec<Group>,
    /// Topics that are known to exist.
    known: HashSet<Topic>,
}

#[derive(Debug)]
struct Group {
    name: String,
    include: Vec<Pattern>,
    exclude: Vec<Pattern>,
    partitions: i32,
    replication_factor: i32,
    configs: ConfigMap,
}

/// Returns an error message for each topic that the source's tasks would fail to create. Does not create any topic.
///
/// # Errors
/// If the settings are invalid, or the brokers cannot be asked.
pub async fn refusals(environment: &Environment, config: &ConfigMap, topics: &[&str]) -> Result<Vec<String>> {
    if !environment.settings.topic_creation || topics.is_empty() {
        return Ok(Vec::new());
    }
    let Some(creation) = TopicCreation::from_config(config)? else {
        return Ok(Vec::new());
    };

    let admin = ClientOwner {
        connector: config.get("name").unwrap_or_default().into(),
        task: 0,
        overrides: config.with_prefix("admin.override."),
    };
    let new: Vec<_> = topics
        .iter()
        .filter_map(|topic| Some(creation.group_of(topic)?.new_topic(topic)))
        .collect();
    let refused = environment
        .clients
        .validate_topics(&admin, &new)
        .await
        .map_err(client_error)?;

    let message = |(topic, reason): (String, String)| {
        let settings = creation.group_of(&topic).map(Group::settings).unwrap_or_default();
        let reason = reason.trim_end_matches('.');
        format!(
            "topic \"{topic}\" cannot be created: {reason}; create it yourself, or change its name or one of {settings}"
        )
    };
    Ok(refused.into_iter().map(message).collect())
}

impl Group {
    /// Formats the group's settings for an error message, because a broker's error does not name the connector's keys.
    fn settings(&self) -> String {
        let setting = |key: &str, value: &str| format!("`{PREFIX}{}.{key}={value}`", self.name);
        let mut all = vec![
            setting("partitions", &self.partitions.to_string()),
            setting("replication.factor", &self.replication_factor.to_string()),
        ];
        let configs = self.configs.iter();
        all.extend(configs.map(|(key, value)| setting(key, value.unwrap_or_default())));
        all.join(", ")
    }

    fn new_topic(&self, name: &str) -> NewTopic {
        NewTopic {
            name: name.to_owned(),
            partitions: self.partitions,
            replication_factor: self.replication_factor,
            configs: self.configs.clone(),
        }
    }

    fn log_creation(&self, topic: &str) {
        let partitions = self.partitions;
        let replicas = self.replication_factor;
        info!(%topic, group = self.name, partitions, replicas, "topic created");
    }

    fn matches(&self, topic: &str) -> bool {
        let any = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.is_full_match(topic));
        self.name == DEFAULT_GROUP || (any(&self.include) && !any(&self.exclude))
    }
}

impl TopicCreation {
    /// Parses the topic creation rules. Returns `None` if the configuration neither sets nor implies any
    /// `topic.creation.*` key.
    ///
    /// # Errors
    /// `Config`, listing every missing or invalid key.
    pub(crate) fn from_config(config: &ConfigMap) -> Result<Option<Self>> {
        let config = &mut config.clone();
        towpath_config::ordered_copy::add_implied(config, PluginKind::Source);
        if !config
            .iter()
            .any(|(key, _)| key.starts_with(PREFIX) && key != ENABLE)
        {
            return Ok(None);
        }

        let mut problems = Vec::new();
        let default = Group::read(DEFAULT_GROUP, config, None, &mut problems);
        let names = config.get(GROUPS).unwrap_or_default().split(',').map(str::trim);
        let names = names.filter(|name| !name.is_empty() && *name != DEFAULT_GROUP);
        let mut groups: Vec<Group> = names
            .map(|name| Group::read(name, config, Some(&default), &mut problems))
            .collect();
        groups.push(default);

        if problems.is_empty() {
            return Ok(Some(Self {
                groups,
                known: HashSet::new(),
            }));
        }
        let what = format!("invalid topic creation settings: {}", problems.join("; "));
        Err(ConnectorError::config(what))
    }

    /// Creates the topics that do not exist yet.
    ///
    /// # Errors
    /// `Retriable` while no broker responds. Other errors carry the broker's reason.
    pub(crate) async fn ensure(
        &mut self,
        topics: &[Topic],
        clients: &dyn KafkaClients,
        admin: &ClientOwner,
    ) -> Result<()> {
        let unknown = topics.iter().filter(|topic| !self.known.contains(*topic));
        let new: Vec<_> = unknown
            .filter_map(|topic| Some(self.group_of(topic)?.new_topic(topic)))
            .collect();

        if new.len() > 1 {
            for (topic, is_new) in clients.try_create_topics(admin, &new).await {
                if let Some(group) = self.group_of(&topic).filter(|_| is_new) {
                    group.log_creation(&topic);
                }
                self.known.insert(topic.into());
            }
        }

        for topics in topics.chunks(CONCURRENT_TOPICS) {
            let results = join_all(topics.iter().map(|topic| self.ensure_one(topic, clients, admin))).await;
            let existing = topics.iter().zip(&results).filter(|(_, result)| result.is_ok());
            self.known.extend(existing.map(|(topic, _)| Topic::clone(topic)));
            results.into_iter().collect::<Result<()>>()?;
        }
        Ok(())
    }

    fn group_of(&self, topic: &str) -> Option<&Group> {
        self.groups.iter().find(|group| group.matches(topic))
    }

    async fn ensure_one(&self, topic: &Topic, clients: &dyn KafkaClients, admin: &ClientOwner) -> Result<()> {
        if self.known.contains(topic) {
            return Ok(());
        }
        let Some(group) = self.group_of(topic) else {
            return Ok(());
        };

        let new = group.new_topic(topic);
        let created = clients.create_topic(admin, &new).await.map_err(|error| {
            let cause = client_error(error);
            let what = format!("{cause}. The request had {}", group.settings());
            ConnectorError::new(cause.kind(), what)
        })?;

        if created {
            group.log_creation(topic);
        }
        Ok(())
    }
}

impl Group {
    /// Parses a group, adding any errors to `problems`. Unset partition and replica counts are inherited from
    /// `default`.
    fn read(name: &str, config: &ConfigMap, default: Option<&Self>, problems: &mut Vec<String>) -> Self {
        let own = config.with_prefix(&format!("{PREFIX}{name}."));

        let mut number = |key: &str, inherited: Option<i32>| {
            let full = format!("{PREFIX}{name}.{key}");
            let read = match (own.get(key).map(str::trim), inherited) {
                (Some(text), _) => text.parse().ok().filter(|number| *number == -1 || *number > 0),
                (None, Some(inherited)) => return inherited,
                (None, None) => {
                    problems.push(format!("`{full}` is not set, but `{PREFIX}*` keys need it"));
                    return -1;
                }
            };
            read.unwrap_or_else(|| {
                problems.push(format!(
                    "`{full}` must be a positive number, or -1 for the broker's default"
                ));
                -1
            })
        };
        let partitions = number("partitions", default.map(|group| group.partitions));
        let replication_factor = number(
            "replication.factor",
            default.map(|group| group.replication_factor),
        );

        let mut patterns = |key: &str| -> Vec<Pattern> {
            let list = own.get(key).unwrap_or_default().split(',').map(str::trim);
            list.filter(|text| !text.is_empty())
                .filter_map(|text| {
                    Pattern::compile(text)
                        .map_err(|error| problems.push(format!("`{PREFIX}{name}.{key}`: {error}")))
                        .ok()
                })
                .collect()
        };
        let include = patterns("include");
        let exclude = patterns("exclude");
        if default.is_some() && include.is_empty() {
            warn!(
                group = name,
                "`{PREFIX}{name}.include` is not set, so this group matches no topic"
            );
        }

        let mut configs = ConfigMap::new();
        for (key, value) in own.iter().filter(|(key, _)| !OWN_KEYS.contains(key)) {
            configs.insert(key, value.unwrap_or_default());
        }

        Self {
            name: name.to_owned(),
            include,
            exclude,
            partitions,
            replication_factor,
            configs,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(entries: &[(&str, &str)]) -> Result<Option<TopicCreation>> {
        TopicCreation::from_config(&entries.iter().copied().collect())
    }

    fn group<'c>(creation: &'c TopicCreation, topic: &str) -> &'c Group {
        creation.groups.iter().find(|group| group.matches(topic)).unwrap()
    }

    #[test]
    fn ordered_copy_needs_only_the_setting_that_it_changes() {
        let retention = ("topic.creation.default.retention.ms", "1000");
        assert!(of(&[retention]).is_err());
        let creation = of(&[("copy.ordered", "true"), retention]).unwrap().unwrap();
        let group = group(&creation, "shop");
        assert_eq!(group.partitions, 1);
        assert_eq!(group.configs.get("retention.ms"), Some("1000"));
    }

    #[test]
    fn topic_creation_uses_the_first_matching_group_with_default_fallbacks() {
        let creation = of(&[
            ("topic.creation.groups", "compacted, wide"),
            ("topic.creation.default.partitions", "3"),
            ("topic.creation.default.replication.factor", "2"),
            ("topic.creation.default.retention.ms", "1000"),
            ("topic.creation.compacted.include", "db-.*"),
            ("topic.creation.compacted.exclude", "db-log"),
            ("topic.creation.compacted.cleanup.policy", "compact"),
            ("topic.creation.wide.include", ".*-log,x"),
            ("topic.creation.wide.partitions", "12"),
        ])
        .unwrap()
        .unwrap();

        let compacted = group(&creation, "db-users");
        assert_eq!((compacted.partitions, compacted.replication_factor), (3, 2));
        assert_eq!(compacted.configs.get("cleanup.policy"), Some("compact"));
        assert_eq!(compacted.configs.get("retention.ms"), None);
        assert_eq!(group(&creation, "db-log").partitions, 12);
        assert_eq!(
            group(&creation, "other").configs.get("retention.ms"),
            Some("1000")
        );
    }

    #[test]
    fn topic_creation_is_off_by_default_and_reports_all_invalid_keys() {
        assert!(of(&[("name", "c")]).unwrap().is_none());
        assert!(of(&[("topic.creation.enable", "true")]).unwrap().is_none());
        let error = of(&[
            ("topic.creation.groups", "a"),
            ("topic.creation.default.partitions", "0"),
            ("topic.creation.a.include", "["),
        ])
        .unwrap_err();
        for key in [
            "topic.creation.default.partitions",
            "topic.creation.default.replication.factor",
            "topic.creation.a.include",
        ] {
            assert!(error.message().contains(key), "{key}: {error}");
        }
    }
}
