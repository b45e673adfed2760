//! The keys of the schema history and of schema change events.

use std::path::PathBuf;

use towpath_cdc::CommonSettings;
use towpath_cdc::claims::{brokers, is_set_to, value};
use towpath_cdc::debezium1::{missing_replacement, renamed};
use towpath_cdc::keys::NEEDS_JAVA;
use towpath_connect::config_def::ConfigWarning;
use towpath_connect::topic_log::TopicLogSettings;
use towpath_connect::{Claim, ConfigDef, ConfigKey, ConfigMap, UnsupportedKey};
use towpath_connector_kit::key::{DefineAll, flag, optional, text};
use towpath_connector_kit::{SettingError, Values};

use crate::filter::{DDL_FILTER, DdlFilter};

const CLASS: &str = "schema.history.internal";
const NAME: &str = "schema.history.internal.name";
const TOPIC: &str = "schema.history.internal.kafka.topic";
/// The key that lists the brokers of the schema history.
pub const BROKERS: &str = "schema.history.internal.kafka.bootstrap.servers";
const PRODUCER: &str = "schema.history.internal.producer.";
const CONSUMER: &str = "schema.history.internal.consumer.";
const FILE: &str = "schema.history.internal.file.filename";
const ONLY_TABLES: &str = "schema.history.internal.store.only.captured.tables.ddl";
const ONLY_DATABASES: &str = "schema.history.internal.store.only.captured.databases.ddl";
const CHANGES: &str = "include.schema.changes";

const KAFKA_CLASS: &str = "io.debezium.storage.kafka.history.KafkaSchemaHistory";
const FILE_CLASS: &str = "io.debezium.storage.file.history.FileSchemaHistory";
const MEMORY_CLASS: &str = "io.debezium.relational.history.MemorySchemaHistory";

/// Adds the keys of the schema history and of schema change events to a connector's definition.
pub fn define_keys(definition: ConfigDef) -> ConfigDef {
    let definition = definition
        .define_all(keys())
        .pass_through(PRODUCER)
        .pass_through(CONSUMER)
        .warn_with(debezium1_errors);
    unsupported()
        .into_iter()
        .chain(debezium1_keys())
        .fold(definition, ConfigDef::unsupported)
}

/// Changes a configuration so that its task neither reads nor writes the stored history.
pub fn keep_in_memory(config: &mut ConfigMap) {
    config.insert(CLASS, MEMORY_CLASS);
}

/// Claims the history topic once for each broker, so that overlapping broker lists conflict. The claim includes
/// `topic.prefix`, because a recovery skips the records of other prefixes.
pub fn claims(config: &ConfigMap) -> Vec<Claim> {
    let is_in_kafka = value(config, CLASS).is_none_or(|class| class == KAFKA_CLASS);
    let Some(topic) = value(config, TOPIC).filter(|_| is_in_kafka) else {
        return Vec::new();
    };
    let list = value(config, &format!("{PRODUCER}bootstrap.servers"))
        .or_else(|| value(config, BROKERS))
        .or_else(|| value(config, "producer.override.bootstrap.servers"));
    // Without brokers, the history is in the worker's cluster.
    let brokers = list.map_or_else(|| vec![String::new()], brokers);
    let prefix = value(config, "topic.prefix").unwrap_or_default();
    let claim = |broker| {
        Claim::exclusive(
            "schema history topic",
            vec![broker, topic.to_owned(), prefix.to_owned()],
            TOPIC,
            "each connector can restore the other's table definitions, and then fails or misreads rows",
        )
    };
    brokers.into_iter().map(claim).collect()
}

fn keys() -> Vec<ConfigKey> {
    vec![
        text(CLASS, KAFKA_CLASS).low().doc(format!(
            "Where the schema history is stored: in Kafka (the default), `{FILE_CLASS}` or `{MEMORY_CLASS}`."
        )),
        optional(BROKERS).high().doc(
            "The brokers of the schema history. Its clients inherit nothing from the worker: set their login with \
             `schema.history.internal.producer.*` and `schema.history.internal.consumer.*`. With `auto.backfill`, \
             the default is the cluster and the login of the connector's own producer.",
        ),
        optional(TOPIC).high().doc("The topic of the schema history. It is created with unlimited retention."),
        optional(FILE).low().doc("The file of `FileSchemaHistory`."),
        optional(NAME).low().doc("The default `client.id` and `group.id` of the history's clients."),
        flag(ONLY_TABLES, false).doc("Whether only the definitions of captured tables are stored and published."),
        flag(ONLY_DATABASES, false).doc("Whether only the definitions in captured databases are stored and published."),
        flag("schema.history.internal.skip.unparseable.ddl", false).low().doc(
            "Both values are equivalent: after a statement that is not understood, the table's definition is read from \
             the server.",
        ),
        optional(DDL_FILTER).low().doc("Regular expressions for the statements to ignore, instead of Debezium's default."),
        flag(CHANGES, true).doc("Whether schema changes are published to the topic that `topic.prefix` names."),
        flag("include.schema.comments", false).low().doc(
            "Whether definitions include comments. As in Debezium, the MariaDB class uses `include.schema.changes` instead.",
        ),
    ]
}

fn unsupported() -> Vec<UnsupportedKey> {
    let ignored = |name: &str, advice: &str| UnsupportedKey::ignored(format!("{CLASS}.{name}"), advice);
    let recovery = "the history is always read to its end";
    let timeout = "use `schema.history.internal.producer.default.api.timeout.ms`";
    vec![
        UnsupportedKey::blocking(CLASS, NEEDS_JAVA).unless(&[KAFKA_CLASS, FILE_CLASS, MEMORY_CLASS]),
        ignored("kafka.recovery.poll.interval.ms", recovery).unless(&["100"]),
        ignored("kafka.recovery.attempts", recovery).unless(&["100"]),
        ignored("kafka.query.timeout.ms", timeout).unless(&["3000"]),
        ignored("kafka.create.timeout.ms", timeout).unless(&["30000"]),
        ignored(
            "kafka.buffer.batch.size",
            "a snapshot's records are always written in batches",
        )
        .unless(&["1024"]),
        ignored("memory.optimization", "each table has its own definition").unless(&["off"]),
        ignored("prefer.ddl", "stored definitions take precedence over statements").unless(&["false"]),
        ignored(
            "skip.unparseable.ddl",
            "after a statement that is not understood, the table's definition is read from the server",
        )
        .unless(&["true"]),
        ignored("connector.*", "Debezium sets it internally"),
        ignored(
            "ddl.filter",
            &format!("as in Debezium, the key is `{DDL_FILTER}`"),
        ),
    ]
}

fn debezium1_name(key: &str) -> String {
    key.replace(CLASS, "database.history")
}

fn debezium1_keys() -> Vec<UnsupportedKey> {
    let producer = format!("{PRODUCER}*");
    let consumer = format!("{CONSUMER}*");
    let mut keys = vec![
        UnsupportedKey::ignored(
            debezium1_name(CLASS),
            format!(
                "it is from Debezium 1; use `{CLASS}`, with `{KAFKA_CLASS}`, `{FILE_CLASS}` or `{MEMORY_CLASS}`"
            ),
        ),
        renamed("database.history.store.only.monitored.tables.ddl", ONLY_TABLES),
        renamed("database.history.ddl.filter", DDL_FILTER),
    ];

    let others = [
        TOPIC,
        BROKERS,
        FILE,
        ONLY_TABLES,
        &producer,
        &consumer,
        "schema.history.internal.*",
    ];
    keys.extend(others.map(|key| renamed(&debezium1_name(key), key)));
    keys
}

/// Reports the required keys that are set only under their names in Debezium 1.
fn debezium1_errors(config: &ConfigMap) -> Vec<ConfigWarning> {
    let required: &[&str] = match value(config, CLASS).unwrap_or(KAFKA_CLASS) {
        KAFKA_CLASS if is_set_to(config, "auto.backfill", "true") => &[TOPIC],
        KAFKA_CLASS => &[TOPIC, BROKERS],
        FILE_CLASS => &[FILE],
        _ => &[],
    };
    let check = |key: &&str| missing_replacement(config, &debezium1_name(key), key);
    required.iter().filter_map(check).collect()
}

#[derive(Clone)]
pub(crate) enum Location {
    Kafka(TopicLogSettings),
    File(PathBuf),
    Memory,
}

/// Omits the client settings, which may contain passwords.
impl std::fmt::Debug for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Kafka(settings) => write!(f, "topic {}", settings.topic),
            Self::File(path) => write!(f, "file {}", path.display()),
            Self::Memory => f.write_str("memory"),
        }
    }
}

#[derive(Clone, Debug)]
pub struct HistorySettings {
    pub(crate) location: Location,
    pub(crate) filter: DdlFilter,
    pub(crate) only_captured_tables: bool,
    pub(crate) only_captured_databases: bool,
    pub(crate) publishes_changes: bool,
    pub(crate) ignores_builtin: bool,
    /// Whether `snapshot.locking.mode` is `none`, with which Debezium's snapshot orders tables differently.
    pub(crate) is_lock_free: bool,
}

impl HistorySettings {
    /// # Errors
    /// If a value is missing or invalid, or needs the Java connector.
    pub fn read<F>(values: &Values<'_, F>, common: &CommonSettings) -> Result<Self, SettingError> {
        let release = common.modes.release;
        // The default was `true` before Debezium 3.0.
        let is_old_default = !release.is_at_least(3, 0) && values.given.get(ONLY_DATABASES).is_none();
        Ok(Self {
            location: location(values, common)?,
            filter: DdlFilter::new(values.untrimmed(DDL_FILTER), release)?,
            only_captured_tables: values.flag(ONLY_TABLES),
            only_captured_databases: values.flag(ONLY_DATABASES) || is_old_default,
            publishes_changes: values.flag(CHANGES),
            ignores_builtin: values.flag("table.ignore.builtin"),
            is_lock_free: values.is("snapshot.locking.mode", "none"),
        })
    }

    /// The history's `bootstrap.servers`. `None` unless the configuration names brokers for it.
    pub fn brokers(&self) -> Option<&str> {
        match &self.location {
            Location::Kafka(settings) => settings.producer.get("bootstrap.servers"),
            Location::File(_) | Location::Memory => None,
        }
    }
}

fn location<F>(values: &Values<'_, F>, common: &CommonSettings) -> Result<Location, SettingError> {
    let required = |key, what| {
        let value = values.optional(key);
        value
            .ok_or_else(|| SettingError::new(key, format!("must be set to the {what} of the schema history")))
    };

    match values.text(CLASS) {
        KAFKA_CLASS => {}
        FILE_CLASS => return Ok(Location::File(required(FILE, "file")?.into())),
        MEMORY_CLASS => return Ok(Location::Memory),
        _ => {
            let known = format!("`{KAFKA_CLASS}`, `{FILE_CLASS}` or `{MEMORY_CLASS}`");
            return Err(SettingError::unknown_class(CLASS, &known));
        }
    }

    let topic = required(TOPIC, "topic")?;
    let prefix = &common.naming.prefix;
    // Default to the worker's cluster only with `auto.backfill`. Otherwise, forgetting the brokers key would hide an
    // existing history, and the changes before any later DDL would be lost.
    let has_client_settings = [PRODUCER, CONSUMER]
        .iter()
        .any(|prefix| !values.given.with_prefix(prefix).is_empty());
    if values.optional(BROKERS).is_none() && common.auto_backfill.is_some() && !has_client_settings {
        return Ok(Location::Kafka(TopicLogSettings {
            topic: topic.to_owned(),
            producer: ConfigMap::new(),
            consumer: ConfigMap::new(),
        }));
    }

    let brokers = required(BROKERS, "brokers")?;
    let name = values
        .optional(NAME)
        .map_or_else(|| format!("{prefix}-schemahistory"), str::to_owned);
    let client = |prefix, name_key| {
        let mut settings = values.given.with_prefix(prefix);
        for (key, default) in [("bootstrap.servers", brokers), (name_key, name.as_str())] {
            if settings.get(key).is_none() {
                settings.insert(key, default);
            }
        }
        settings
    };
    Ok(Location::Kafka(TopicLogSettings {
        topic: topic.to_owned(),
        producer: client(PRODUCER, "client.id"),
        consumer: client(CONSUMER, "group.id"),
    }))
}
