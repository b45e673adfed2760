//! Checks the topics, consumer groups, client overrides, brokers and files that a tenant's connector names.

use towpath_connect::{ConfigMap, Pattern, PluginKind};
use towpath_types::{ErrorCode, SettingError};

use super::files::named_files;
use super::{Tenant, TopicAccess, matches_any, matches_path, violation};

/// The keys that name a topic to which the runtime or a plugin writes.
const WRITTEN_TOPICS: [&str; 7] = [
    "errors.deadletterqueue.topic.name",
    "offsets.storage.topic",
    "reporter.result.topic.name",
    "reporter.error.topic.name",
    "schema.history.internal.kafka.topic",
    "notification.sink.topic.name",
    "signal.kafka.topic",
];
/// The keys that name a source's topic. A transform may replace the topic, so tasks check the final name.
const SOURCE_TOPICS: [&str; 2] = ["topic", "kafka.topic"];
const CLIENT_PREFIXES: [&str; 5] = [
    "producer.override.",
    "consumer.override.",
    "admin.override.",
    "schema.history.internal.producer.",
    "schema.history.internal.consumer.",
];
/// The client settings that choose a cluster or an identity. Overriding them could send the worker's credentials to
/// another server, or fence another team's producer.
const RESTRICTED_CLIENT_KEYS: [&str; 5] = ["bootstrap.", "sasl.", "ssl.", "security.", "transactional.id"];
const SIGNAL_CHANNELS: &str = "signal.enabled.channels";
const DEFAULT_SIGNAL_GROUP: &str = "kafka-signal";
const SIGNAL_FILE: &str = "signal.file";
const DEFAULT_SIGNAL_FILE: &str = "file-signals.txt";

impl Tenant {
    /// Finds the settings of a resolved connector configuration that the tenant may not use. `worker` is the worker
    /// configuration.
    pub fn setting_violations(
        &self,
        config: &ConfigMap,
        kind: PluginKind,
        worker: &ConfigMap,
    ) -> Vec<SettingError> {
        let mut violations = Vec::new();
        if let Err(error) = self.hosts() {
            let reason = format!(
                "your operator must fix the access file first. {}",
                error.message()
            );
            violations.push(violation("name", &reason).with_code(ErrorCode::ForbiddenHost));
        }

        let signals = config.get(SIGNAL_CHANNELS).unwrap_or_default();
        let uses_default = signals.to_ascii_lowercase().contains("file") && !config.contains_key(SIGNAL_FILE);
        let default = uses_default.then_some((SIGNAL_FILE, Some(DEFAULT_SIGNAL_FILE)));
        for (key, value) in config.iter().chain(default) {
            let value = value.unwrap_or_default().trim();
            let mut reasons = self.topic_denials(key, value, kind, config);
            reasons.extend(self.client_denial(key, value, config));
            violations.extend(reasons.iter().map(|reason| violation(key, reason)));
            violations.extend(self.broker_violations(key, value, worker));

            let files = named_files(key, value).into_iter();
            let denied = files.filter(|path| !matches_path(&self.allow.files, path));
            let denials = denied.map(|path| self.denial(&format!("use the worker's file `{path}`"), "files"));
            violations.extend(denials.map(|reason| violation(key, &reason)));
        }
        violations
    }

    fn topic_denials(&self, key: &str, value: &str, kind: PluginKind, config: &ConfigMap) -> Vec<String> {
        let is_sink = kind == PluginKind::Sink;
        let is_routed = config
            .get("transforms")
            .is_some_and(|list| !list.trim().is_empty());
        let access = match key {
            "topics" if is_sink => TopicAccess::Read,
            // Reject a pattern that does not compile, because unbalanced parentheses would escape from the group in
            // which `narrow` wraps it.
            "topics.regex" if is_sink => {
                let error = Pattern::compile(value).err();
                return error.iter().map(ToString::to_string).collect();
            }
            _ if SOURCE_TOPICS.contains(&key) && !is_sink && !is_routed => TopicAccess::Write,
            _ if WRITTEN_TOPICS.contains(&key) => TopicAccess::Write,
            _ => return Vec::new(),
        };
        // Skip names with a placeholder, such as `${connector}`. They are checked when a task first writes to the
        // topic.
        let has_placeholder = |topic: &str| key.starts_with("reporter.") && topic.contains("${");
        let topics = items(value).filter(|topic| !has_placeholder(topic));
        topics
            .filter_map(|topic| self.topic_denial(topic, access))
            .collect()
    }

    fn client_denial(&self, key: &str, value: &str, config: &ConfigMap) -> Option<String> {
        let setting = CLIENT_PREFIXES
            .iter()
            .find_map(|prefix| key.strip_prefix(prefix))
            .or_else(|| self.signal_client_setting(key, value, config))?;
        if setting == "group.id" {
            let is_default = value
                .strip_prefix("connect-")
                .is_some_and(|name| config.get("name") == Some(name));
            return (!is_default && !matches_any(&self.allow.groups, value))
                .then(|| self.denial(&format!("use consumer group \"{value}\""), "groups"));
        }
        let is_restricted = RESTRICTED_CLIENT_KEYS
            .iter()
            .any(|start| setting.starts_with(start));
        (is_restricted && !matches_any(&self.allow.client_overrides, setting)).then(|| {
            self.denial(
                &format!("override the client setting `{setting}`"),
                "client_overrides",
            )
        })
    }

    /// Returns the consumer setting that a key of Debezium's `kafka` signal channel sets, or `None` if the key needs no
    /// check. A tenant that may run the connector in Java is trusted with the connector's own clients.
    fn signal_client_setting<'k>(&self, key: &'k str, value: &str, config: &ConfigMap) -> Option<&'k str> {
        let setting = match key {
            "signal.kafka.groupId" => "group.id",
            _ => key.strip_prefix("signal.consumer.")?,
        };
        let is_enabled = items(config.get(SIGNAL_CHANNELS)?).any(|channel| channel == "kafka");
        let is_default = setting == "group.id" && value == DEFAULT_SIGNAL_GROUP;
        let is_trusted = self.allows_hosted(config.get("connector.class").unwrap_or_default().trim());
        (is_enabled && !is_default && !is_trusted).then_some(setting)
    }

    fn broker_violations(&self, key: &str, value: &str, worker: &ConfigMap) -> Vec<SettingError> {
        if !key.ends_with("bootstrap.servers") {
            return Vec::new();
        }
        let is_allowed = |broker: &str| {
            let address = broker.rsplit("://").next().unwrap_or(broker).rsplit_once(':');
            let address = address.and_then(|(host, port)| Some((host, port.parse().ok()?)));
            items(worker.get("bootstrap.servers").unwrap_or_default()).any(|own| own == broker)
                || address.is_some_and(|(host, port)| self.check_host(host, port).is_ok())
        };
        let denied = items(value).filter(|broker| !is_allowed(broker));
        denied
            .map(|broker| self.denial(&format!("connect to the broker `{broker}`"), "hosts"))
            .map(|reason| violation(key, &reason).with_code(ErrorCode::ForbiddenHost))
            .collect()
    }
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}
