//! Translates Kafka Java client settings, from the worker configuration and connector overrides, into librdkafka
//! settings. Nothing is dropped silently: a key without an equivalent produces a warning that says what happens
//! instead, and an invalid value produces an error that says what is valid.
//!
//! Values may be passwords, so they never appear in warnings, errors or `Debug` output.

mod connection;
mod consumer;
mod draft;
mod duration;
mod java_options;
mod kerberos;
mod producer;
mod rules;
mod security;
mod table;
mod transactions;

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroUsize;
use std::time::Duration;

use rdkafka::ClientConfig;
use towpath_connect::{ConfigMap, SettingError};
use towpath_kafka_api::Client;

use crate::KerberosLogin;
use draft::Draft;
pub(crate) use java_options::{JAAS_OPTION, client_entry};

/// Java's default `buffer.memory`: the buffer size of one producer, shared by all tasks that use it.
const BUFFER_MEMORY: NonZeroUsize = NonZeroUsize::new(32 << 20).unwrap();
/// Java's default `default.api.timeout.ms`.
const API_TIMEOUT: Duration = Duration::from_secs(60);
/// Java's default `transaction.timeout.ms`.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a topic pattern is re-evaluated unless `metadata.max.age.ms` is set. Java's default of five minutes is a
/// long wait for a new topic.
const METADATA_MAX_AGE: Duration = Duration::from_secs(5);

/// One source of settings. Later layers take precedence.
#[derive(Clone, Copy, Debug)]
pub struct Layer<'a> {
    /// The prefix under which the user wrote these keys, for messages.
    pub prefix: &'a str,
    pub settings: &'a ConfigMap,
}

/// The translated settings of one client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Translated {
    pub librdkafka: Settings,
    pub local: LocalSettings,
    pub warnings: Vec<Warning>,
}

/// Names and values for librdkafka. `Debug` shows the names only.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Settings(BTreeMap<String, String>);

impl Settings {
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub fn set(&mut self, name: &str, value: impl Into<String>) {
        self.0.insert(name.to_owned(), value.into());
    }

    pub fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    pub(crate) fn identity(&self) -> towpath_kafka_api::ClientIdentity {
        let text = |name| self.get(name).unwrap_or_default().to_owned();
        towpath_kafka_api::ClientIdentity {
            client_id: text("client.id"),
            group_id: text("group.id"),
            bootstrap_servers: text("bootstrap.servers"),
        }
    }

    pub(crate) fn to_client_config(&self) -> ClientConfig {
        self.0
            .iter()
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect()
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// Client settings that Towpath implements itself and does not pass to librdkafka.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LocalSettings {
    pub buffer_memory: NonZeroUsize,
    /// How long to wait for a topic that does not exist. `None` waits forever.
    pub max_block: Option<Duration>,
    /// The login that must have been started for a client with `sasl.mechanism=GSSAPI`.
    pub kerberos: Option<Box<KerberosLogin>>,
    /// `None` unless the user has set it.
    pub max_poll_records: Option<usize>,
    /// The user's maximum bytes per poll. A poll can always return at least one record.
    pub max_poll_bytes: Option<usize>,
    /// Whether a sink may choose its own fetch size, because no user setting fixes that size or depends on it.
    pub chooses_fetch_size: bool,
    /// `auto.offset.reset=by_duration:…`: how far in the past to start if there is no committed offset.
    pub reset_by: Option<Duration>,
    /// The timeout for admin and metadata requests.
    pub api_timeout: Duration,
    /// Whether topic patterns exclude Kafka's internal topics.
    pub exclude_internal_topics: bool,
    /// How often a topic pattern is re-evaluated.
    pub metadata_max_age: Duration,
    /// How long a transaction may be open.
    pub transaction_timeout: Duration,
}

impl Default for LocalSettings {
    fn default() -> Self {
        Self {
            buffer_memory: BUFFER_MEMORY,
            max_block: None,
            kerberos: None,
            max_poll_records: None,
            max_poll_bytes: None,
            chooses_fetch_size: false,
            reset_by: None,
            api_timeout: API_TIMEOUT,
            exclude_internal_topics: true,
            metadata_max_age: METADATA_MAX_AGE,
            transaction_timeout: TRANSACTION_TIMEOUT,
        }
    }
}

/// A warning about a setting that behaves differently than in a Java client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// The key as the user wrote it, including its prefix.
    pub key: String,
    pub what_happens: String,
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`: {}", self.key, self.what_happens)
    }
}

/// All invalid settings of one client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct ConfigError {
    pub problems: Vec<SettingError>,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the settings of a Kafka client cannot be used: ")?;
        for (index, problem) in self.problems.iter().enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            write!(f, "{separator}`{}`: {}", problem.key, problem.reason())?;
        }
        Ok(())
    }
}

/// Translates a client's settings: `defaults`, then the layers in order.
pub fn translate(
    client: Client,
    defaults: &[(&str, &str)],
    layers: &[Layer<'_>],
) -> Result<Translated, ConfigError> {
    let mut draft = drafted(client, defaults, layers);
    if client == Client::Producer {
        transactions::none(&mut draft);
    }
    draft.finish()
}

/// Translates the settings of a transactional producer.
pub fn translate_transactional(
    transactional_id: &str,
    defaults: &[(&str, &str)],
    layers: &[Layer<'_>],
) -> Result<Translated, ConfigError> {
    let mut draft = drafted(Client::Producer, defaults, layers);
    transactions::apply(&mut draft, transactional_id);
    draft.finish()
}

fn drafted<'a>(client: Client, defaults: &[(&'a str, &'a str)], layers: &[Layer<'a>]) -> Draft<'a> {
    let mut draft = Draft::new(client, defaults, layers);
    connection::apply(&mut draft);
    rules::apply(&mut draft);
    java_options::apply(&mut draft);
    security::apply(&mut draft);
    match client {
        Client::Producer => producer::apply(&mut draft),
        Client::Consumer => consumer::apply(&mut draft),
        Client::Admin => {}
    }
    draft
}

#[cfg(test)]
mod tests;
