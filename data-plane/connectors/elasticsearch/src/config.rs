//! The connector configuration, parsed once into validated types.

pub(crate) mod check;
pub(crate) mod events;
mod groups;
pub(crate) mod keys;
mod ordered;
mod read;
mod unsupported;

use towpath_connect::config_def::KeyResult;
use towpath_connect::{ConfigDef, ConfigMap, ConnectorError, Result};
use towpath_connector_kit::change_events::Placeholder;
use towpath_search_client::config::{Batching, Connection, read_batching, read_connection};
use towpath_search_client::flavour::Flavour;

use self::events::EventSettings;
use crate::naming::Naming;

/// The class of Aiven's fork of Confluent's connector (version 5). It is treated as [`Flavour::Confluent`], except that
/// `behavior.on.null.values` defaults to `ignore`.
pub(crate) const AIVEN_ELASTICSEARCH: &str = "io.aiven.connect.elasticsearch.ElasticsearchSinkConnector";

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
    /// The user did not configure the setting. Acts like `Fail`, except that if the connector has a dead letter topic,
    /// `errors.tolerance` decides. That exception does not apply in `unusable_index`, which always fails the task.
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
    /// A document keeps its stored value for a field that has this value.
    pub(crate) placeholder: Option<Placeholder>,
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
        let config = &with_class_defaults(config);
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
            connection: read_connection(flavour, config, &parsed)?,
            batching: read_batching(&parsed),
            naming: read::naming(flavour, &parsed),
            reports_null_values: flavour == Flavour::Confluent && documents.null_values == NullValues::Ignore,
            documents,
            invalid: match config.get("drop.invalid.message") {
                Some(_) if parsed.boolean("drop.invalid.message") => OnRejection::Warn,
                Some(_) => OnRejection::Fail,
                None => OnRejection::Unset,
            },
            malformed: read::refused(config, &parsed, "behavior.on.malformed.documents"),
            conflict: read::refused(config, &parsed, "behavior.on.version.conflict"),
            events,
            topics_by_pattern: config
                .get("topics.regex")
                .is_some_and(|pattern| !pattern.trim().is_empty()),
        })
    }
}

/// Adds the defaults that depend on `connector.class`.
fn with_class_defaults(config: &ConfigMap) -> ConfigMap {
    const NULL_VALUES: &str = "behavior.on.null.values";
    let mut config = config.clone();
    let is_fork = config.get("connector.class") == Some(AIVEN_ELASTICSEARCH);
    if is_fork && !config.contains_key(NULL_VALUES) && !events::unwraps(&config) {
        config.insert(NULL_VALUES, "ignore");
    }
    config
}

pub(crate) fn definition(flavour: Flavour) -> ConfigDef {
    let definition = match flavour {
        Flavour::Confluent => keys::confluent(),
        Flavour::OpenSearch => keys::opensearch(),
    };
    definition.read_as_null(is_key_of_any_class)
}

/// Whether any class defines the key. The classes share the code that reads their settings.
fn is_key_of_any_class(key: &str) -> bool {
    let flavours = [Flavour::Confluent, Flavour::OpenSearch];
    flavours
        .into_iter()
        .any(|flavour| definition(flavour).key(key).is_some())
}

/// Validates each key, both individually and against the other keys.
pub(crate) fn validate(flavour: Flavour, def: &ConfigDef, config: &ConfigMap) -> Vec<KeyResult> {
    let mut results = def.validate(config);
    check::add_problems(flavour, config, &mut results);
    results
}

/// Returns the target names that a pipeline's check asks for, or else the topics listed in `topics`. The list is empty
/// if topics are subscribed by pattern.
pub(crate) fn topics(config: &ConfigMap) -> Vec<String> {
    let names = towpath_connect::copy::target_check(config).target_names;
    if !names.is_empty() {
        return names;
    }

    let topics = config.get("topics").unwrap_or_default().split(',');
    topics
        .map(str::trim)
        .filter(|topic| !topic.is_empty())
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests;
