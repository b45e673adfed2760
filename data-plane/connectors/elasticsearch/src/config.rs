//! The connector configuration, parsed once into validated types.

pub(crate) mod check;
pub(crate) mod events;
mod groups;
pub(crate) mod keys;
mod read;
pub(crate) mod tls;
mod unsupported;
mod valid;

use std::time::Duration;

use towpath_connect::config_def::KeyResult;
use towpath_connect::{ConfigDef, ConfigMap, ConnectorError, Result};
use towpath_http_client::{Proxy, Tls};
use url::Url;

use self::events::EventSettings;
use crate::flavour::Flavour;
use crate::login::Login;
use crate::naming::Naming;

#[derive(Clone, Debug)]
pub(crate) struct Connection {
    pub(crate) urls: Vec<Url>,
    pub(crate) login: Login,
    pub(crate) proxy: Proxy,
    pub(crate) tls: Tls,
    pub(crate) compression: bool,
    pub(crate) connect_timeout: Duration,
    pub(crate) read_timeout: Duration,
    /// The upper limit for a bulk's read timeout, which doubles after each request that times out.
    pub(crate) max_read_timeout: Duration,
    /// How long idle connections stay open. `None` means indefinitely.
    pub(crate) idle_timeout: Option<Duration>,
    pub(crate) max_retries: u32,
    pub(crate) retry_backoff: Duration,
}

/// Settings for batching records into bulk requests.
#[derive(Clone, Debug)]
pub(crate) struct Batching {
    pub(crate) records: usize,
    pub(crate) bytes: usize,
    pub(crate) in_flight: usize,
    pub(crate) buffered: usize,
    pub(crate) buffered_bytes: usize,
    pub(crate) linger: Duration,
    pub(crate) flush_timeout: Duration,
    pub(crate) synchronous: bool,
}

/// The topics for which the record key (`key.ignore`) or the schema (`schema.ignore`) is ignored.
#[derive(Clone, Debug)]
pub(crate) enum Ignored {
    Everywhere,
    In(Vec<String>),
}

impl Ignored {
    /// Whether the setting applies to a record, matching its topic either before or after transforms.
    pub(crate) fn applies(&self, topic: &str, original: &str) -> bool {
        match self {
            Self::Everywhere => true,
            Self::In(topics) => topics.iter().any(|listed| listed == topic || listed == original),
        }
    }
}

/// How the document ID is chosen when the record's key is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IdWithoutKey {
    /// The search engine generates the ID.
    Generated,
    /// The record's key is still used.
    RecordKey,
    TopicPartitionOffset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteMethod {
    Insert,
    Upsert,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NullValues {
    Ignore,
    Delete,
    Fail,
}

/// The source of a document's routing value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Routing {
    None,
    Key,
    /// The segments of a JSON pointer into the record's value.
    Value(Vec<String>),
}

/// How to handle an individual record that cannot be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnRejection {
    Ignore,
    Warn,
    Fail,
    /// The user did not configure the setting. Acts like `Fail`, except that `errors.tolerance` decides if the
    /// connector has a dead letter topic. That exception does not apply in `unusable_index`, which always fails the
    /// task.
    Unset,
}

/// Settings for converting a record into a bulk entry.
#[derive(Clone, Debug)]
pub(crate) struct Documents {
    pub(crate) key_ignored: Ignored,
    pub(crate) id_without_key: IdWithoutKey,
    pub(crate) schema_ignored: Ignored,
    pub(crate) compact_maps: bool,
    pub(crate) write_method: WriteMethod,
    pub(crate) null_values: NullValues,
    pub(crate) version_header: Option<String>,
    pub(crate) routing: Routing,
    /// Candidate fields for a data stream's timestamp. The first one present is used.
    pub(crate) timestamp_fields: Vec<String>,
    /// Whether a document's existing `@timestamp` field is kept.
    pub(crate) keeps_timestamp: bool,
    /// How many times the search engine retries an update that conflicts with a concurrent one.
    pub(crate) retry_on_conflict: u8,
    /// The value of the fields that an upsert omits.
    pub(crate) placeholder: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) connection: Connection,
    pub(crate) batching: Batching,
    pub(crate) naming: Naming,
    pub(crate) documents: Documents,
    /// `None` unless `change.events.unwrap` is set.
    pub(crate) events: Option<EventSettings>,
    /// The behavior for a record that cannot be converted to a document.
    pub(crate) invalid: OnRejection,
    pub(crate) malformed: OnRejection,
    /// The behavior when another record's document already has this record's ID.
    pub(crate) conflict: OnRejection,
    /// Whether topics are subscribed by `topics.regex` instead of by name.
    pub(crate) topics_by_pattern: bool,
    /// Whether ignored tombstones go to the dead letter queue, as in Confluent's connector.
    pub(crate) reports_null_values: bool,
}

impl Settings {
    /// Parses and validates a configuration.
    ///
    /// # Errors
    /// `Config` listing every problem, one per line.
    pub(crate) fn read(flavour: Flavour, config: &ConfigMap) -> Result<Self> {
        let config = &flavour.with_class_defaults(config);
        let def = definition(flavour);
        let results = validate(flavour, &def, config);
        let errors: Vec<String> = results.into_iter().flat_map(|result| result.errors).collect();
        if !errors.is_empty() {
            return Err(ConnectorError::config(errors.join("\n")));
        }
        let parsed = def.parse(config)?;
        let documents = read::documents(flavour, &parsed);
        let events = events::read(config, &parsed);
        Ok(Self {
            connection: read::connection(flavour, config, &parsed)?,
            batching: read::batching(&parsed),
            naming: read::naming(flavour, &parsed),
            reports_null_values: flavour == Flavour::Confluent && documents.null_values == NullValues::Ignore,
            documents,
            invalid: match config.get("drop.invalid.message") {
                Some(_) if parsed.boolean("drop.invalid.message") => OnRejection::Warn,
                Some(_) => OnRejection::Fail,
                None => OnRejection::Unset,
            },
            malformed: read::refused(config, &parsed, "behavior.on.malformed.documents"),
            conflict: match "behavior.on.version.conflict" {
                // Confluent's default would skip the event, and the index would differ from its table.
                key if events.is_some() && !config.contains_key(key) => OnRejection::Unset,
                key => read::refused(config, &parsed, key),
            },
            events,
            topics_by_pattern: config
                .get("topics.regex")
                .is_some_and(|pattern| !pattern.trim().is_empty()),
        })
    }
}

pub(crate) fn definition(flavour: Flavour) -> ConfigDef {
    match flavour {
        Flavour::Confluent => keys::confluent(),
        Flavour::OpenSearch => keys::opensearch(),
    }
}

/// Validates each key, both individually and against the other keys.
pub(crate) fn validate(flavour: Flavour, def: &ConfigDef, config: &ConfigMap) -> Vec<KeyResult> {
    let mut results = def.validate(config);
    check::add_problems(flavour, config, &mut results);
    results
}

/// Returns the topics listed in `topics`. The list is empty if topics are subscribed by pattern.
pub(crate) fn topics(config: &ConfigMap) -> Vec<String> {
    let topics = config.get("topics").unwrap_or_default().split(',');
    topics
        .map(str::trim)
        .filter(|topic| !topic.is_empty())
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests;
