//! A tenant's allowlists, as a worker enforces them. The control plane sends them with each unit and request.

pub(crate) mod files;
mod plugins;
mod settings;

use towpath_connect::hosts::{AllowedHosts, ForbiddenHost};
use towpath_connect::{ConfigMap, ConnectorError, Result};
use towpath_kafka_api::Subscription;
use towpath_types::{SettingError, matches_pattern};

use crate::secrets::references;
use crate::worker_config::config_providers;

/// What a tenant's connectors may use. Except in `hosts`, an entry is a pattern in which `*` matches any text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Allowlists {
    pub topics: Vec<String>,
    pub read_only_topics: Vec<String>,
    pub groups: Vec<String>,
    pub classes: Vec<String>,
    pub java_classes: Vec<String>,
    pub secrets: Vec<String>,
    pub files: Vec<String>,
    pub hosts: Vec<String>,
    pub client_overrides: Vec<String>,
    pub identities: Vec<String>,
}

/// A group of connectors that may use only what its allowlists name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tenant {
    pub name: String,
    pub allow: Allowlists,
}

/// How a connector uses a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicAccess {
    Read,
    Write,
}

/// The error for a setting that the connector may not use, usually because of its tenant. `reason` names the rule and
/// the fix.
pub(crate) fn violation(key: &str, reason: &str) -> SettingError {
    SettingError::new(key, format!("is not allowed: {reason}"))
}

/// Combines violations into one error.
///
/// # Errors
/// `Config` unless `violations` is empty.
pub fn reject(violations: &[SettingError]) -> Result<()> {
    if violations.is_empty() {
        return Ok(());
    }
    let messages: Vec<_> = violations.iter().map(ToString::to_string).collect();
    Err(ConnectorError::config(messages.join(". ")))
}

impl Tenant {
    /// Whether the tenant may use this topic.
    pub fn allows_topic(&self, topic: &str, access: TopicAccess) -> bool {
        matches_any(&self.allow.topics, topic)
            || (access == TopicAccess::Read && matches_any(&self.allow.read_only_topics, topic))
    }

    /// Checks a topic whose name is known only at run time.
    ///
    /// # Errors
    /// `Config`, which `errors.tolerance` never skips, if the tenant may not use the topic.
    pub fn check_topic(&self, topic: &str, access: TopicAccess) -> Result<()> {
        self.topic_denial(topic, access)
            .map_or(Ok(()), |reason| Err(ConnectorError::config(reason)))
    }

    /// Narrows a pattern to the topics that the tenant may read. Other topics are invisible to the tenant, as they are
    /// to a principal without Kafka's DESCRIBE permission, so another team cannot fail a sink by creating a topic.
    pub fn narrow(&self, subscription: Subscription) -> Subscription {
        let Subscription::Pattern(pattern) = subscription else {
            return subscription;
        };
        // Only dots need escaping. The control plane admits only the characters of topic names, and no other of those
        // is special in a regex.
        let readable = self.allow.topics.iter().chain(&self.allow.read_only_topics);
        let readable: Vec<_> = readable
            .map(|topic| topic.replace('.', r"\.").replace('*', ".*"))
            .collect();
        Subscription::Pattern(format!("(?=(?:{})$)(?:{pattern})", readable.join("|")))
    }

    /// Finds the config provider references in `raw` that the tenant may not resolve. `worker` is the worker
    /// configuration. A reference to a provider that `worker` does not declare is literal text.
    pub fn reference_violations(&self, raw: &ConfigMap, worker: &ConfigMap) -> Vec<SettingError> {
        let providers = config_providers(worker);
        let is_declared = |name: &str| {
            let alias = name.split(':').next();
            providers
                .iter()
                .any(|provider| alias == Some(provider.alias.as_str()))
        };

        let mut seen = Vec::new();
        let mut violations = Vec::new();
        for (key, value) in raw.iter() {
            for reference in references(value.unwrap_or_default()) {
                let name = reference
                    .strip_prefix("${")
                    .and_then(|rest| rest.strip_suffix('}'));
                let name = name.unwrap_or(reference);
                if is_declared(name) && !matches_path(&self.allow.secrets, name) && !seen.contains(&name) {
                    seen.push(name);
                    let reason = self.denial(&format!("read the secret `{name}`"), "secrets");
                    violations.push(violation(key, &reason));
                }
            }
        }
        violations
    }

    pub(crate) fn check_host(&self, host: &str, port: u16) -> Result<(), ForbiddenHost> {
        if self.hosts().is_ok_and(|hosts| hosts.contains(host, port)) {
            return Ok(());
        }
        Err(ForbiddenHost::for_tenant(&self.name, host, port))
    }

    pub(crate) fn check_identity(&self, name: &str) -> Result<(), String> {
        if matches_any(&self.allow.identities, name) {
            return Ok(());
        }
        let action = format!("use the worker's credentials for the identity `{name}`");
        Err(format!("is not allowed: {}", self.denial(&action, "identities")))
    }

    fn hosts(&self) -> Result<AllowedHosts> {
        let key = format!("tenants.{}.allow.hosts", self.name);
        AllowedHosts::parse(&key, &self.allow.hosts.join(","))
    }

    fn topic_denial(&self, topic: &str, access: TopicAccess) -> Option<String> {
        let verb = match access {
            TopicAccess::Read => "read",
            TopicAccess::Write => "write to",
        };
        (!self.allows_topic(topic, access))
            .then(|| self.denial(&format!("{verb} topic \"{topic}\""), "topics"))
    }

    /// Explains that the tenant may not do `action`, which an entry in the allowlist `list` would permit.
    fn denial(&self, action: &str, list: &str) -> String {
        let name = &self.name;
        format!(
            "tenant \"{name}\" may not {action}; change the connector's configuration, or ask your operator to add it to \
             `tenants.{name}.allow.{list}` in the access file"
        )
    }
}

fn matches_any(patterns: &[String], name: &str) -> bool {
    patterns.iter().any(|pattern| matches_pattern(pattern, name))
}

/// Like [`matches_any`], but rejects a path that could leave the allowed directory, also after URL decoding.
fn matches_path(patterns: &[String], path: &str) -> bool {
    !path.contains("..") && !path.contains('%') && matches_any(patterns, path)
}
