//! Decides which slots, publications and topics belong to a pipeline. It reads only configurations and active topics, so
//! it needs neither a worker nor the source database. In case of doubt, a resource is kept.

use std::collections::BTreeSet;
use std::sync::Arc;

use towpath_java_regex::Pattern;
use towpath_types::debezium::native_connector;
use towpath_types::sql::postgres::quote_identifier;
use towpath_types::{ConnectorConfig, copy};
use towpath_wire::v1::ResourceClaim;

use super::resource::{Kind, Resource};
use crate::app::asking::REFERENCE;

const HISTORY_TOPIC: &str = "schema.history.internal.kafka.topic";
const HISTORY_BROKERS: &str = "schema.history.internal.kafka.bootstrap.servers";
const NOT_GENERATED: &str = "its name was not generated for the pipeline";

/// What a stored connector uses.
#[derive(Default)]
pub(super) struct Usage {
    /// `None` if the caller may not view the connector.
    pub(super) name: Option<String>,
    pub(super) config: Arc<ConnectorConfig>,
    pub(super) active_topics: BTreeSet<String>,
    pub(super) claims: Vec<ResourceClaim>,
}

pub(super) struct Ownership {
    pub(super) pipeline: String,
    pub(super) source: Usage,
    /// The source's configurations, oldest first. Old ones are needed because a switch to the ordered format removes
    /// the key that names the history topic.
    pub(super) revisions: Vec<Arc<ConnectorConfig>>,
    /// The connectors outside the pipeline.
    pub(super) others: Vec<Usage>,
}

impl Ownership {
    /// Returns the slot and the publication, in the order in which to drop them.
    pub(super) fn database_resources(&self) -> Vec<Resource> {
        let class = self.source.value("connector.class").and_then(native_connector);
        if !class.is_some_and(|class| class.ends_with("PostgresConnector")) {
            return Vec::new();
        }
        vec![
            self.database_resource(Kind::Slot, "slot.name", "debezium"),
            self.database_resource(Kind::Publication, "publication.name", "dbz_publication"),
        ]
    }

    /// Returns the source's known topics, and the topics in `listed` that may belong to the source.
    pub(super) fn topics(&self, listed: &[String]) -> Vec<Resource> {
        let mut revisions = self.revisions.iter().chain([&self.source.config]).rev();
        let history = revisions.find_map(|config| Some((config.get(HISTORY_TOPIC)?.trim(), config)));
        let mut written = self.source.active_topics.clone();
        written.extend(history.map(|(topic, _)| topic.to_owned()));
        written.extend(self.source.ordered_topic());

        let others: Vec<_> = self
            .others
            .iter()
            .map(|other| (other, other.topic_filter()))
            .collect();
        let resource = |topic: &String| {
            let user = others.iter().find(|(_, uses)| uses(topic));
            let reason = match (written.contains(topic), user, history) {
                (false, Some(_), _) => return None,
                (false, None, _) => Some("the source is not known to have written it".to_owned()),
                (true, Some((user, _)), _) => Some(user.reason()),
                (true, None, Some((name, config))) if name == topic => {
                    self.reason_to_keep_history(name, config)
                }
                (true, None, _) => (!self.is_generated_topic(topic)).then(|| NOT_GENERATED.to_owned()),
            };
            Some(
                Resource::new(Kind::Topic, topic, "delete it with `kafka-topics.sh --delete`")
                    .kept_if(reason),
            )
        };

        let all: BTreeSet<_> = written.iter().chain(listed).collect();
        all.into_iter().filter_map(resource).collect()
    }

    fn database_resource(&self, kind: Kind, key: &str, default: &str) -> Resource {
        let name = self.source.value(key).unwrap_or(default);
        let (literal, note) = if name.contains(REFERENCE) {
            ("NAME", format!(" with the value of `{key}`"))
        } else {
            (name, String::new())
        };
        let removal = if kind == Kind::Slot {
            format!(
                "run `SELECT pg_drop_replication_slot('{literal}');`{note} in the source database, because a slot retains WAL"
            )
        } else {
            format!(
                "run `DROP PUBLICATION {};`{note} in the source database",
                quote_identifier(literal)
            )
        };

        // Compare claims, because they have config provider references resolved. A generated name contains a hash, so
        // it can be compared directly, without the host.
        let is_generated = towpath_pipelines::is_generated_name(&self.pipeline, name);
        let is_own = |claim: &ResourceClaim| {
            claim.key == key && self.source.claims.iter().any(|own| own.digest == claim.digest)
        };
        let uses = |other: &&Usage| {
            (is_generated && other.value(key) == Some(name)) || other.claims.iter().any(is_own)
        };
        let shared = self.others.iter().find(uses).map(Usage::reason);
        Resource::new(kind, name, &removal)
            .kept_if(shared.or_else(|| (!is_generated).then(|| NOT_GENERATED.to_owned())))
    }

    /// Whether the topic has a name that the pipeline generates. Any other topic may be shared, because a transform can
    /// route records to a topic that other producers write too.
    fn is_generated_topic(&self, topic: &str) -> bool {
        let heartbeats = self
            .source
            .value("topic.heartbeat.prefix")
            .unwrap_or("__debezium-heartbeat");
        let rest = topic.strip_prefix(&self.pipeline);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
            || topic == format!("{heartbeats}.{}", self.pipeline)
    }

    fn reason_to_keep_history(&self, topic: &str, config: &ConnectorConfig) -> Option<String> {
        if config.get(HISTORY_BROKERS).is_some() {
            return Some(format!("it is on the brokers of `{HISTORY_BROKERS}`"));
        }
        (topic != format!("{}.schema-history", self.pipeline)).then(|| NOT_GENERATED.to_owned())
    }
}

impl Usage {
    fn value(&self, key: &str) -> Option<&str> {
        self.config
            .get(key)
            .map(str::trim)
            .filter(|value| !value.is_empty())
    }

    fn ordered_topic(&self) -> Option<String> {
        self.value("topic.prefix")
            .filter(|_| self.config.is_ordered_copy())
            .map(copy::topic)
    }

    /// Matches the topics that the connector has used, or would use once it runs.
    fn topic_filter(&self) -> impl Fn(&str) -> bool {
        let settings = self.config.iter().filter(|(key, _)| key.contains("topic"));
        let lists = settings.flat_map(|(_, value)| value.unwrap_or_default().split(','));
        let named: BTreeSet<_> = lists
            .map(|topic| topic.trim().to_owned())
            .chain(self.ordered_topic())
            .collect();
        let pattern = self
            .value("topics.regex")
            .and_then(|text| Pattern::compile(text).ok());
        move |topic: &str| {
            self.active_topics.contains(topic)
                || named.contains(topic)
                || pattern
                    .as_ref()
                    .is_some_and(|pattern| pattern.full_match(topic).unwrap_or(true))
        }
    }

    fn reason(&self) -> String {
        match &self.name {
            Some(name) => format!("connector \"{name}\" uses it"),
            None => "another connector uses it".to_owned(),
        }
    }
}
