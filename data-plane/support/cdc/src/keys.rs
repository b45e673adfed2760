//! The configuration keys that all of Debezium's connectors share.

use towpath_connect::config_def::Validator;
use towpath_connect::{ConfigDef, ConfigKey, UnsupportedKey};
use towpath_connector_kit::key::{DefineAll, choice, flag, int, list, long, optional, secret, text};
use towpath_types::debezium::topics;

use crate::naming::strategy;
use crate::signals::topic;
use crate::{RELEASE_KEY, auto_backfill, debezium1};

/// The advice for a key that only Debezium itself supports.
pub const NEEDS_JAVA: &str = "it needs Debezium's jars on `plugin.path`";

/// The defaults of the common keys that differ between databases.
#[derive(Clone, Copy, Debug)]
pub struct Defaults {
    time_mode: &'static str,
    naming_strategy: &'static str,
}

impl Defaults {
    pub const POSTGRES: Self = Self {
        time_mode: "adaptive",
        naming_strategy: "io.debezium.schema.SchemaTopicNamingStrategy",
    };
    pub const MYSQL: Self = Self {
        time_mode: "adaptive_time_microseconds",
        naming_strategy: "io.debezium.schema.DefaultTopicNamingStrategy",
    };
}

/// Adds the common keys to a connector's definition.
pub fn define(definition: ConfigDef, defaults: Defaults) -> ConfigDef {
    let definition = debezium1::define(definition)
        .define_all(selection())
        .define_all(records())
        .define_all(topic_names(defaults.naming_strategy))
        .define_all(values(defaults.time_mode))
        .define_all(snapshots())
        .define_all(signals())
        .warn_with(strategy::warnings)
        .warn_with(topic::warnings)
        .pass_through(topic::CONSUMER)
        .pass_through("post.processors.")
        .pass_through("column.mask.")
        .pass_through("column.truncate.")
        .pass_through("snapshot.select.statement.overrides.");
    unsupported()
        .into_iter()
        .chain(without_effect())
        .fold(definition, ConfigDef::unsupported)
}

/// The keys for reaching a server and logging in. `user_doc` says which privileges the user needs.
pub fn login(default_port: i32, user_doc: &'static str) -> Vec<ConfigKey> {
    let required = |name| ConfigKey::string(name).valid(Validator::NonEmptyString).high();
    vec![
        required("database.hostname").doc("The server's host name or address."),
        int("database.port", default_port)
            .valid(Validator::Between(1, 65535))
            .high()
            .doc("The server's port."),
        required("database.user").doc(user_doc),
        secret("database.password").high().doc("The user's password."),
        optional("database.initial.statements")
            .low()
            .doc("Statements to run on each new connection, separated by `;`."),
        int("database.query.timeout.ms", 600_000)
            .valid(Validator::AtLeast(0))
            .low()
            .doc("The timeout for a query's response, or 0 for none."),
    ]
}

fn selection() -> Vec<ConfigKey> {
    vec![
        ConfigKey::string("topic.prefix")
            .valid(Validator::NonEmptyString)
            .high()
            .doc(
                "The prefix of every topic name. It also identifies the connector's offset, so do not \
                 change it later.",
            ),
        list("table.include.list", "")
            .high()
            .doc("Regular expressions for the tables to capture, matched against the qualified name."),
        list("table.exclude.list", "").doc("Regular expressions for the tables to exclude."),
        flag("table.ignore.builtin", true)
            .low()
            .doc("Whether system tables are excluded."),
        list("column.include.list", "")
            .doc("Regular expressions for the qualified columns to include in record values."),
        list("column.exclude.list", "")
            .doc("Regular expressions for the qualified columns to exclude from record values."),
        optional("message.key.columns")
            .doc("The key columns of tables, as `table:column1,column2;table2:column3`."),
        list("skipped.operations", "t")
            .doc("The operations to skip: `c`, `u`, `d`, `t` (truncate), or `none`. If unset, a skipped truncation stops its topic in the sinks that apply deletes."),
        int("guardrail.collections.max", 0)
            .valid(Validator::AtLeast(0))
            .low()
            .doc("The maximum number of tables to capture, or 0 for no limit."),
        choice("guardrail.collections.limit.action", &["warn", "fail"])
            .low()
            .doc("The action when the filters match more tables than `guardrail.collections.max`."),
        list("post.processors", "").low().doc(
            "PostgreSQL only: the name of a `ReselectColumnsPostProcessor`. Its options are prefixed with \
             `post.processors.NAME.`.",
        ),
        flag("skip.messages.without.change", false)
            .doc("Whether an update that changes no included column is skipped."),
    ]
}

fn records() -> Vec<ConfigKey> {
    const ADJUSTMENTS: &[&str] = &["none", "avro", "avro_unicode"];
    vec![
        text(RELEASE_KEY, "3.7").doc("The Debezium release whose records to write, from 2.7 to 3.7, such as `3.1` or `3.1.3.Final`. If it is not set, a connector keeps the release of its earlier records."),
        flag("tombstones.on.delete", true).doc("Whether a tombstone follows each delete."),
        flag("provide.transaction.metadata", false).doc("Whether to write transaction boundaries and number each transaction's events."),
        flag("extended.headers.enabled", true).low().doc("Whether records have the `__debezium.context.*` headers."),
        int("heartbeat.interval.ms", 0).valid(Validator::AtLeast(0)).doc("The interval between heartbeat records, or 0 for none."),
        optional("heartbeat.action.query").low().doc("A statement to run with each heartbeat."),
        text("topic.delimiter", ".").low().doc("The delimiter between the parts of a topic name."),
        text("topic.transaction", "transaction").low().doc("The suffix of the transaction topic's name."),
        text("topic.heartbeat.prefix", "__debezium-heartbeat").low()
            .doc("The prefix of the heartbeat topic's name."),
        optional("topic.heartbeat.name").low().doc("The full name of the heartbeat topic."),
        choice("schema.name.adjustment.mode", ADJUSTMENTS).doc("How schema names are made valid for Avro."),
        choice("field.name.adjustment.mode", ADJUSTMENTS).doc("How field names are made valid for Avro."),
        choice("event.processing.failure.handling.mode", &["fail", "warn", "skip", "ignore"])
            .doc("Whether an event that cannot be processed fails the task, or is skipped with or without a warning."),
        optional(crate::metrics::TAGS_KEY).low().doc("Additional labels for the connector's metrics, as `name=value,name=value`."),
        int("max.batch.size", 2048).valid(Validator::AtLeast(1)).low()
            .doc("The maximum number of records per poll."),
    ]
}

fn topic_names(default_strategy: &str) -> Vec<ConfigKey> {
    vec![
        text(strategy::STRATEGY, default_strategy).low().doc(
            "The class in `io.debezium.schema` that names the topics and schemas of tables: `SchemaTopicNamingStrategy`, \
             `DefaultTopicNamingStrategy`, or the `Unicode` or `Regex` variant of either.",
        ),
        optional(strategy::REGEX).low().doc("With a regex strategy, the regular expression for the topics to rename."),
        optional(strategy::REPLACEMENT).low().doc("The new name of a topic that matches `topic.regex`, in which `$1` is the first group."),
        flag(strategy::UNIQUENESS, true).low().doc("With a regex strategy, whether each key has a field that identifies the table."),
        text(strategy::KEY_FIELD, "__dbz__physicalTableIdentifier").low().doc("The name of the key field that identifies the table."),
        optional(strategy::KEY_REGEX).low()
            .doc("The regular expression for the table identifiers to rewrite. An identifier is the topic's name before `topic.regex` applies."),
        optional(strategy::KEY_REPLACEMENT).low().doc("The new value of an identifier that matches `topic.key.field.regex`."),
        flag(topics::UNIQUE, false).low().doc("Whether a topic's name ends with a hash if it could otherwise collide with another table's."),
        list(topics::NAMESPACES, "").low().doc("With `topic.naming.unique`, the schemas or databases with `_` whose topics need no hash."),
    ]
}

fn values(time_mode: &str) -> Vec<ConfigKey> {
    vec![
        choice("decimal.handling.mode", &["precise", "double", "string"]).doc("How decimal numbers are represented."),
        text("time.precision.mode", time_mode).doc(
            "How dates and times are represented: `adaptive`, `adaptive_time_microseconds`, `connect`, `isostring`, \
             `microseconds` or `nanoseconds`.",
        ),
        choice("binary.handling.mode", &["bytes", "base64", "base64-url-safe", "hex"]).doc("How binary values are represented."),
        choice("lossy.type.handling.mode", &["convert", "string"]).doc(
            "How types are represented whose Debezium form loses information: in that form, or as the database's own text.",
        ),
        text("unavailable.value.placeholder", "__debezium_unavailable_value")
            .doc(
                "The placeholder for a column value that is missing from the log. With the prefix `hex:`, \
                 it is hex-encoded bytes.",
            ),
        list("column.propagate.source.type", "").low()
            .doc("Regular expressions for the columns whose database type is added to their schemas."),
        list("datatype.propagate.source.type", "").low()
            .doc("Regular expressions for the qualified database types that are added to column schemas."),
        choice("event.converting.failure.handling.mode", &["fail", "warn", "skip"])
            .doc("Whether a value that cannot be converted fails the task, or becomes null with or without a warning."),
    ]
}

fn snapshots() -> Vec<ConfigKey> {
    let based = |name, doc: &str| {
        let key = flag(format!("snapshot.mode.configuration.based.{name}"), false).low();
        key.doc(format!(
            "With `snapshot.mode=configuration_based`, whether {doc}."
        ))
    };
    vec![
        text("snapshot.mode", "initial").high().doc(
            "When existing rows are read: `initial`, `initial_only`, `always`, `when_needed`, `no_data` or `configuration_based`.",
        ),
        int("snapshot.max.threads", 1).valid(Validator::Between(1, 256)).doc("The number of connections that read a snapshot."),
        flag("legacy.snapshot.max.threads", false).low().doc(
            "Whether each table is read in physical order by one connection. An interrupted table is then read again from its start.",
        ),
        list("snapshot.include.collection.list", "").doc("Regular expressions for the captured tables that a snapshot reads."),
        optional("snapshot.select.statement.overrides")
            .doc("The tables that are read with the statement in `snapshot.select.statement.overrides.TABLE`."),
        choice("snapshot.tables.order.by.row.count", &["disabled", "ascending", "descending"])
            .low()
            .doc("Whether tables are read in the order of their estimated number of rows."),
        long("snapshot.delay.ms", 0).valid(Validator::AtLeast(0)).low().doc("The delay before a snapshot."),
        long("streaming.delay.ms", 0).valid(Validator::AtLeast(0)).low().doc("The delay between a snapshot and streaming."),
        long("snapshot.lock.timeout.ms", 10_000).valid(Validator::AtLeast(0)).low().doc("The timeout for a snapshot's table locks."),
        flag(auto_backfill::KEY, false).doc(
            "Whether a table is read again when its rows change without being logged, as in some schema changes. It needs \
             `skipped.operations=none`. If unset, only added and replaced tables are read, and those with a rewritten or renamed column.",
        ),
        long(auto_backfill::INTERVAL_KEY, 10_000).valid(Validator::AtLeast(1)).low()
            .doc("The interval at which the catalog is checked, and at which `auto.backfill` retries withheld tables."),
        based("snapshot.data", "every start reads the existing rows"),
        based("start.stream", "the log is read"),
        based("snapshot.on.data.error", "the connector starts over if its log position is lost"),
    ]
}

fn signals() -> Vec<ConfigKey> {
    vec![
        list("signal.enabled.channels", "source")
            .doc("Where signals are read: `source` (the signal table), `kafka` and `file`."),
        optional(topic::TOPIC).doc("The topic of the `kafka` channel. The default is `topic.prefix` followed by `-signal`."),
        optional(topic::BROKERS).doc(
            "The brokers of the `kafka` channel. Its client inherits nothing from the worker: set its login with \
             `signal.consumer.*`.",
        ),
        text(topic::GROUP, "kafka-signal").low().doc("The consumer group in which Debezium and Towpath share the position in the signal topic."),
        flag(topic::COMMITS, false).low().doc(
            "With a `debezium.version` before 3.0.5, whether a task without a position reads the signal topic from its \
             start. Later releases always do.",
        ),
        list("signal.data.collection", "")
            .doc("The qualified name of the signal table, which has the columns `id`, `type` and `data`."),
        text("signal.file", "file-signals.txt")
            .low()
            .doc("The signal file for the `file` channel. It is truncated when its signals are read."),
        long("signal.poll.interval.ms", 5000)
            .valid(Validator::AtLeast(1))
            .low()
            .doc("The interval at which the signal topic and `signal.file` are read."),
        int("incremental.snapshot.chunk.size", 1024)
            .valid(Validator::AtLeast(1))
            .doc("The number of rows per query in an incremental snapshot."),
        choice(
            "incremental.snapshot.watermarking.strategy",
            &["insert_insert", "insert_delete"],
        )
        .low()
        .doc("Both values are equivalent, because an incremental snapshot writes no watermarks."),
        flag("incremental.snapshot.allow.schema.changes", false)
            .low()
            .doc(
                "Both values are equivalent, because an incremental snapshot always follows schema changes.",
            ),
        flag("read.only", false)
            .low()
            .doc("Both values are equivalent, because an incremental snapshot never writes to the database."),
        list("notification.enabled.channels", "")
            .doc("Where the progress of snapshots is reported: `sink` (a topic) and `log`."),
        optional("notification.sink.topic.name").doc("The topic of the `sink` channel."),
    ]
}

/// Keys that would change the records, so that a configuration with them is refused.
fn unsupported() -> Vec<UnsupportedKey> {
    let java = |name| UnsupportedKey::blocking(name, NEEDS_JAVA);
    vec![
        java(strategy::STRATEGY).unless(&strategy::CLASSES),
        java("openlineage.integration.enabled").unless(&["false"]),
        java("snapshot.query.mode").unless(&["select_all"]),
        java("transaction.metadata.factory")
            .unless(&["io.debezium.pipeline.txmetadata.DefaultTransactionMetadataFactory"]),
    ]
}

/// Keys that tune machinery which Towpath does not have.
fn without_effect() -> Vec<UnsupportedKey> {
    let queue = "changes are read as fast as Kafka accepts them, without a queue";
    let fetch = "rows are streamed, with bounded memory";
    let retries = "transient errors are retried with backoff until the task is stopped";
    let schema = "the tables' definitions are read whenever the connector needs them";
    let watermarks = "an incremental snapshot writes no watermarks";
    let ignored = UnsupportedKey::ignored;
    vec![
        ignored("max.queue.size", queue).unless(&["8192"]),
        ignored("max.queue.size.in.bytes", queue).unless(&["0"]),
        ignored("poll.interval.ms", queue).unless(&["500"]),
        ignored("snapshot.fetch.size", fetch),
        ignored("query.fetch.size", fetch).unless(&["0"]),
        ignored(
            "snapshot.max.threads.multiplier",
            "a large table has one key range for each connection",
        )
        .unless(&["1"]),
        ignored("snapshot.mode.configuration.based.snapshot.schema", schema),
        ignored(
            "snapshot.mode.configuration.based.snapshot.on.schema.error",
            schema,
        ),
        ignored("errors.max.retries", retries).unless(&["-1"]),
        ignored("retriable.restart.connector.wait.ms", retries).unless(&["10000"]),
        ignored(
            "connection.validation.timeout.ms",
            "validation has the timeout of its request",
        )
        .unless(&["60000"]),
        ignored("signal.emit.failure.*", watermarks),
        ignored("incremental.snapshot.watermarking.strategy", watermarks),
        ignored("topic.cache.size", "every table's topic name is kept"),
        ignored(
            "signal.kafka.poll.timeout.ms",
            "each read of the signal topic continues to its end",
        )
        .unless(&["0"]),
    ]
}
