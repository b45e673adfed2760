//! The source's configuration keys: names, types, defaults, single-key validators and UI groups. Checks that involve
//! several keys are in `settings/checks.rs`.

pub(crate) mod choices;
mod connector;
mod database;
mod mode;
mod validators;

use towpath_connect::{ConfigDef, ConfigMap, UnsupportedKey};
use towpath_connector_kit::key::DefineAll;
use towpath_sql_client::keys::CONNECTION_PREFIX;

use crate::engines::properties;
use crate::keys::{COMPLEX_TYPES, Flavour, TABLE_TYPES};

pub(crate) const WHITELIST: &str = "table.whitelist";
pub(crate) const BLACKLIST: &str = "table.blacklist";
pub(crate) const INCLUDE: &str = "table.include.list";
pub(crate) const EXCLUDE: &str = "table.exclude.list";
pub(crate) const CATALOG_PATTERN: &str = "catalog.pattern";
pub(crate) const SCHEMA_PATTERN: &str = "schema.pattern";
pub(crate) const NUMERIC_PRECISION_MAPPING: &str = "numeric.precision.mapping";
pub(crate) const NUMERIC_MAPPING: &str = "numeric.mapping";
/// A Towpath extension that applies `numeric.mapping` to `DECIMAL` columns, which the Java connector never does.
pub(crate) const NUMERIC_MAPPING_DECIMAL: &str = "numeric.mapping.includes.decimal";
pub(crate) const MODE: &str = "mode";
pub(crate) const INCREMENTING: &str = "incrementing.column.name";
pub(crate) const TIMESTAMP: &str = "timestamp.column.name";
pub(crate) const TIMESTAMP_MAPPING: &str = "timestamp.columns.mapping";
pub(crate) const INCREMENTING_MAPPING: &str = "incrementing.column.mapping";
pub(crate) const TIMESTAMP_INITIAL: &str = "timestamp.initial";
pub(crate) const AIVEN_TIMESTAMP_INITIAL: &str = "timestamp.initial.ms";
pub(crate) const AIVEN_INCREMENTING_INITIAL: &str = "incrementing.initial";
/// A Towpath extension: how long to wait for open transactions. The Java connectors miss rows that commit late.
pub(crate) const OPEN_TRANSACTIONS_WAIT: &str = "open.transactions.wait.ms";
pub(crate) const LOOK_BACK: &str = "look.back.ms";
pub(crate) const VALIDATE_NON_NULL: &str = "validate.non.null";
pub(crate) const QUERY: &str = "query";
pub(crate) const QUERY_MASKED: &str = "query.masked";
pub(crate) const AIVEN_QUALIFY: &str = "table.names.qualify";
pub(crate) const QUERY_SUFFIX: &str = "query.suffix";
pub(crate) const RETRY_ATTEMPTS: &str = "query.retry.attempts";
pub(crate) const POLL_INTERVAL: &str = "poll.interval.ms";
pub(crate) const BATCH_MAX_ROWS: &str = "batch.max.rows";
pub(crate) const MAX_BUFFER: &str = "max.buffer.size";
pub(crate) const LINGER: &str = "poll.linger.ms";
pub(crate) const TABLE_POLL_INTERVAL: &str = "table.poll.interval.ms";
pub(crate) const STARTUP_LIMIT: &str = "table.monitoring.startup.polling.limit.ms";
pub(crate) const TOPIC_PREFIX: &str = "topic.prefix";
pub(crate) const DELAY: &str = "timestamp.delay.interval.ms";
pub(crate) const GRANULARITY: &str = "timestamp.granularity";
pub(crate) const SHUTDOWN_TIMEOUT: &str = "engine.shutdown.timeout";
/// Set by the connector for each task: the quoted names of the task's tables.
pub(crate) const TABLES: &str = "tables";
/// Whether `tables` is known yet.
pub(crate) const TABLES_FETCHED: &str = "tables.fetched";
/// The entries of the include list that match no table, as text for the user. Absent if there are none.
pub(crate) const TABLES_MISSING: &str = "tables.missing";
/// The name of the configuration key that lists the entries in [`TABLES_MISSING`].
pub(crate) const TABLES_MISSING_KEY: &str = "tables.missing.key";

/// Table discovery keys. Tasks do not need them, since they receive the discovered tables.
const DISCOVERY_KEYS: [&str; 9] = [
    WHITELIST,
    BLACKLIST,
    INCLUDE,
    EXCLUDE,
    CATALOG_PATTERN,
    SCHEMA_PATTERN,
    TABLE_TYPES,
    TABLE_POLL_INTERVAL,
    STARTUP_LIMIT,
];

/// Returns the name under which the include list is configured.
pub(crate) fn include_key(config: &ConfigMap) -> &'static str {
    let has_whitelist = config.get(WHITELIST).is_some_and(|list| !list.trim().is_empty());
    if has_whitelist { WHITELIST } else { INCLUDE }
}

/// Returns only the settings that tasks use. Each of possibly thousands of tasks gets a copy, so it is kept small.
pub(crate) fn task_config(flavour: Flavour, config: &ConfigMap) -> ConfigMap {
    let definition = definition(flavour);
    let is_read = |key: &str| {
        let is_own = definition.key(key).is_some() && !DISCOVERY_KEYS.contains(&key);
        is_own || key.starts_with(CONNECTION_PREFIX) || ["name", "connector.class"].contains(&key)
    };
    let mut read = ConfigMap::new();
    for (key, value) in config.iter().filter(|(key, _)| is_read(key)) {
        match value {
            Some(value) => read.insert(key, value),
            None => read.insert_null(key),
        }
    }
    read
}

/// Returns the configuration definition of Confluent's or Aiven's source connector.
pub(crate) fn definition(flavour: Flavour) -> ConfigDef {
    let groups = [
        database::keys(flavour),
        mode::keys(flavour),
        connector::keys(flavour),
    ];
    let empty = ConfigDef::new()
        .pass_through(CONNECTION_PREFIX)
        .read_as_null(is_key_of_any_class);
    declare_unsupported(empty.define_all(groups.concat()), flavour)
}

/// Whether any class defines the key. The classes share the code that reads their settings.
fn is_key_of_any_class(key: &str) -> bool {
    let flavours = [Flavour::Confluent, Flavour::Aiven];
    flavours
        .into_iter()
        .any(|flavour| definition(flavour).key(key).is_some())
}

fn declare_unsupported(definition: ConfigDef, flavour: Flavour) -> ConfigDef {
    let definition = definition.warn_with(properties::check);
    if flavour == Flavour::Aiven {
        return definition;
    }
    let complex =
        "arrays always become arrays, and `json` and `jsonb` columns become strings without a logical type";
    let hstore = "`hstore` columns become strings in PostgreSQL's notation; for JSON, use `hstore_to_json` in a `query`";
    definition
        .unsupported(UnsupportedKey::ignored(COMPLEX_TYPES, complex).unless(&["false"]))
        .unsupported(UnsupportedKey::blocking("hstore.handling.mode", hstore).unless(&["none"]))
}

#[cfg(test)]
mod tests;
