//! Validates a connector's client overrides against the worker's policy, and orders them for the response.

use towpath_connect::config_def::{ConfigValue, KeyResult, parse_value};
use towpath_connect::{ConfigMap, PluginKind};
use towpath_kafka_api::Client;

use super::framework::{OFFSETS_TOPIC, TOPIC_CREATION_PREFIX};
use super::java_hash::{buckets_when_copied, buckets_when_grown, in_map_order};
use super::report::Part;
use super::{ValidationError, WorkerDefaults, sink};

/// `connector.client.config.override.policy`: which Kafka client settings connectors may override.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum OverridePolicy {
    /// All settings.
    #[default]
    All,
    /// No settings.
    None,
    /// Only the authentication settings.
    Principal,
    /// Only the listed keys.
    Allowlist(Vec<String>),
}

const PRINCIPAL_KEYS: [&str; 3] = ["sasl.jaas.config", "sasl.mechanism", "security.protocol"];

impl OverridePolicy {
    /// The policy's name in the worker configuration.
    pub fn name(&self) -> &'static str {
        match self {
            Self::All => "All",
            Self::None => "None",
            Self::Principal => "Principal",
            Self::Allowlist(_) => "Allowlist",
        }
    }

    /// Checks whether a client key (without its prefix) may be overridden.
    ///
    /// # Errors
    /// A user-facing message if the policy forbids the key.
    pub fn check(&self, key: &str) -> Result<(), String> {
        let allowed = match self {
            Self::All => true,
            Self::None => false,
            Self::Principal => PRINCIPAL_KEYS.contains(&key),
            Self::Allowlist(keys) => keys.iter().any(|allowed| allowed == key),
        };
        if allowed {
            return Ok(());
        }
        Err(format!(
            "The '{}' policy does not allow '{key}' to be overridden in the connector configuration.",
            self.name()
        ))
    }
}

/// Validates the overrides of every client that the connector uses, plus any that the policy forbids, in response
/// order.
pub(super) fn parts(
    kind: PluginKind,
    config: &ConfigMap,
    worker: &WorkerDefaults,
) -> Result<Vec<Part>, ValidationError> {
    [Client::Producer, Client::Consumer, Client::Admin]
        .into_iter()
        .map(|client| {
            if uses(client, kind, config, worker) {
                part(client, config, &worker.override_policy)
            } else if kind == PluginKind::Sink {
                Ok(forbidden(client, config, &worker.override_policy))
            } else {
                Ok(Part::default())
            }
        })
        .collect()
}

/// Reports forbidden overrides for a client that [`uses`] does not list. That client may still be created later without
/// another policy check: a sink uses a producer for dead letters, and an admin client to alter its offsets.
fn forbidden(client: Client, config: &ConfigMap, policy: &OverridePolicy) -> Part {
    let mut part = Part::default();
    for (name, _) in in_order(client, config) {
        let Err(error) = policy.check(name) else { continue };
        let result = KeyResult {
            name: name.to_owned(),
            value: ConfigValue::Null,
            errors: vec![error],
        };
        part.put(client.override_prefix(), None, result);
    }
    part
}

fn uses(client: Client, kind: PluginKind, config: &ConfigMap, worker: &WorkerDefaults) -> bool {
    if kind == PluginKind::Sink {
        return client == Client::Consumer || sink::dead_letter_topic(config).is_some();
    }
    let own_offsets =
        worker.is_distributed() && (worker.exactly_once_source || config.get(OFFSETS_TOPIC).is_some());
    match client {
        Client::Producer => true,
        Client::Consumer => own_offsets,
        Client::Admin => {
            own_offsets
                || config.is_ordered_copy()
                || config
                    .iter()
                    .any(|(key, _)| key.starts_with(TOPIC_CREATION_PREFIX))
        }
    }
}

/// Returns a client's overrides without the prefix, in the order of Kafka Connect's `HashMap`. That map is copied from
/// the whole configuration's map, so keys in the same hash bucket keep the order that they have in the whole
/// configuration's map.
fn in_order(client: Client, config: &ConfigMap) -> Vec<(&str, Option<&str>)> {
    let whole = in_map_order(
        config.iter().collect(),
        buckets_when_copied(config.len()),
        |(key, _)| key,
    );
    let picked: Vec<_> = whole
        .into_iter()
        .filter_map(|(key, text)| Some((key.strip_prefix(client.override_prefix())?, text)))
        .collect();
    let buckets = buckets_when_grown(picked.len());
    in_map_order(picked, buckets, |(name, _)| name)
}

fn part(client: Client, config: &ConfigMap, policy: &OverridePolicy) -> Result<Part, ValidationError> {
    let mut part = Part::default();
    for (name, text) in in_order(client, config) {
        let key = client.keys().key(name);
        let value = match (key, text) {
            (Some(key), Some(text)) => {
                parse_value(key.kind, text).map_err(|problem| ValidationError::Override {
                    key: name.to_owned(),
                    full_key: format!("{}{name}", client.override_prefix()),
                    problem,
                    text: text.to_owned(),
                })?
            }
            (None, Some(text)) => ConfigValue::String(text.to_owned()),
            (_, None) => ConfigValue::Null,
        };

        let result = KeyResult {
            name: name.to_owned(),
            value,
            errors: policy.check(name).err().into_iter().collect(),
        };
        part.put(client.override_prefix(), key, result);
    }
    Ok(part)
}
