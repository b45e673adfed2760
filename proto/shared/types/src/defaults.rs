//! The defaults in which Towpath differs from Kafka Connect and the Java plugins, because theirs give wrong data.
//! `kcctl migrate plan` prints them, and `docs/reference/defaults.md` is generated from them.

use crate::ConnectorConfig;

/// One default that differs.
#[derive(Debug)]
pub struct ChangedDefault {
    pub scope: Scope,
    /// The scope, in words.
    pub subject: &'static str,
    /// The key, without the prefix of a converter or transform.
    pub key: &'static str,
    /// What differs, in words that follow "differs in".
    pub aspect: &'static str,
    /// The value that gives the original's behavior.
    pub original: &'static str,
    /// What Towpath does without the key.
    pub behavior: &'static str,
    /// An example of what the original's behavior does to data.
    pub harm: &'static str,
}

/// What a default belongs to. Classes are given by parts of their names, which also match the aliases.
#[derive(Clone, Copy, Debug)]
pub enum Scope {
    Sinks,
    SinksWithDeadLetters,
    Connectors(&'static [&'static str]),
    Converters(&'static [&'static str]),
    Transforms(&'static [&'static str]),
}

const KEEPS_NULL: &str = "a null in an optional field stays null";
const INVENTS_VALUE: &str = "NULL in a column with `DEFAULT true` arrives as `true`";
const CDC_SOURCES: Scope = Scope::Connectors(&["Postgres", "MySql", "MariaDb"]);
const MYSQL_SOURCES: Scope = Scope::Connectors(&["MySql", "MariaDb"]);
const SEARCH_SINKS: Scope = Scope::Connectors(&["ElasticsearchSink", "OpenSearchSink"]);
const OBJECT_SINKS: Scope = Scope::Connectors(&[
    "confluent.connect.s3",
    "confluent.connect.gcs",
    "confluent.connect.azure.blob",
]);

pub const CHANGED_DEFAULTS: &[ChangedDefault] = &[
    ChangedDefault {
        scope: Scope::Converters(&["JsonConverter"]),
        subject: "`JsonConverter`, `ExtJsonConverter`",
        key: "replace.null.with.default",
        aspect: "nulls",
        original: "true",
        behavior: KEEPS_NULL,
        harm: INVENTS_VALUE,
    },
    ChangedDefault {
        scope: Scope::Converters(&["AvroConverter", "JsonSchemaConverter", "ProtobufConverter"]),
        subject: "Avro, JSON Schema and Protobuf converters",
        key: "ignore.default.for.nullables",
        aspect: "nulls",
        original: "false",
        behavior: KEEPS_NULL,
        harm: INVENTS_VALUE,
    },
    ChangedDefault {
        scope: Scope::Converters(&["CloudEventsConverter"]),
        subject: "`CloudEventsConverter`",
        key: "json.replace.null.with.default",
        aspect: "nulls",
        original: "true",
        behavior: KEEPS_NULL,
        harm: INVENTS_VALUE,
    },
    ChangedDefault {
        scope: Scope::Transforms(&[
            "transforms.Cast",
            "ExtractField",
            "ExtractNewRecordState",
            "Flatten",
            "HeaderFrom",
            "InsertField",
            "MaskField",
            "ReplaceField",
            "SetSchemaMetadata",
            "TimestampConverter",
            "ValueToKey",
        ]),
        subject: "transforms that read or copy fields",
        key: "replace.null.with.default",
        aspect: "nulls",
        original: "true",
        behavior: KEEPS_NULL,
        harm: INVENTS_VALUE,
    },
    ChangedDefault {
        scope: Scope::Converters(&["ProtobufConverter"]),
        subject: "`ProtobufConverter`",
        key: "optional.for.nullables",
        aspect: "nulls",
        original: "false",
        behavior: "an optional field gets the label `optional`, and a null array or map is marked",
        harm: "NULL arrives as 0, `false`, an empty string or an empty array",
    },
    ChangedDefault {
        scope: Scope::Sinks,
        subject: "all sinks",
        key: "consumer.override.isolation.level",
        aspect: "aborted records",
        original: "read_uncommitted",
        behavior: "only committed records are read",
        harm: "the records of an aborted transaction reach the target",
    },
    ChangedDefault {
        scope: Scope::Connectors(&["MirrorSource"]),
        subject: "`MirrorSourceConnector`",
        key: "source.consumer.isolation.level",
        aspect: "aborted records",
        original: "read_uncommitted",
        behavior: "only committed records are read",
        harm: "aborted records are mirrored as committed ones",
    },
    ChangedDefault {
        scope: Scope::SinksWithDeadLetters,
        subject: "dead letter queues",
        key: "errors.deadletterqueue.context.headers.enable",
        aspect: "DLQ headers",
        original: "false",
        behavior: "a dead letter has headers with its origin and cause",
        harm: "a dead letter cannot be explained or replayed",
    },
    ChangedDefault {
        scope: Scope::Connectors(&["JdbcSource"]),
        subject: "JDBC source",
        key: "look.back.ms",
        aspect: "late rows",
        original: "0",
        behavior: "each poll also looks for rows that came late",
        harm: "the rows of a host whose clock is two seconds slow are never sent",
    },
    ChangedDefault {
        scope: Scope::Connectors(&["confluent.connect.jdbc.JdbcSink", "aiven.connect.jdbc.JdbcSink"]),
        subject: "JDBC sink",
        key: "replace.null.with.default",
        aspect: "nulls",
        original: "true",
        behavior: KEEPS_NULL,
        harm: INVENTS_VALUE,
    },
    ChangedDefault {
        scope: Scope::Connectors(&["JdbcSink"]),
        subject: "JDBC sink",
        key: "change.events.rounding",
        aspect: "rounding",
        original: "allow",
        behavior: "a fraction for an integer column is a bad record",
        harm: "a price of 19.99 is stored as 20",
    },
    ChangedDefault {
        scope: Scope::Connectors(&["debezium.connector.jdbc.JdbcSink"]),
        subject: "Debezium's JDBC sink",
        key: "change.events.rounding",
        aspect: "rounding",
        original: "allow",
        behavior: "a decimal without a fixed scale gets a decimal column, and a value that its column would round is a bad \
                   record",
        harm: "92233720368547758.07 is stored in a `double precision` column, without its cents",
    },
    ChangedDefault {
        scope: Scope::Connectors(&["JdbcSink"]),
        subject: "JDBC sink",
        key: "unavailable.value.placeholder",
        aspect: "TOAST values",
        original: "",
        behavior: "a column keeps its value if the record has Debezium's placeholder",
        harm: "an update of the title replaces the article's text with `__debezium_unavailable_value`",
    },
    ChangedDefault {
        scope: Scope::Connectors(&["debezium.connector.jdbc.JdbcSink"]),
        subject: "Debezium's JDBC sink",
        key: "delete.enabled",
        aspect: "skipped deletes",
        original: "false",
        behavior: "a skipped delete is a known loss, unless the sink only inserts",
        harm: "deleted rows stay in the target",
    },
    ChangedDefault {
        scope: SEARCH_SINKS,
        subject: "search sink",
        key: "unavailable.value.placeholder",
        aspect: "TOAST values",
        original: "",
        behavior: "a field that has Debezium's placeholder keeps its stored value",
        harm: "an update of the title replaces the article's text with `__debezium_unavailable_value`",
    },
    ChangedDefault {
        scope: SEARCH_SINKS,
        subject: "search sink",
        key: "behavior.on.version.conflict",
        aspect: "document versions",
        original: "warn",
        behavior: "after a topic has grown or was recreated, document versions come from timestamps instead of offsets",
        harm: "after partitions are added, the updates of some keys are dropped",
    },
    ChangedDefault {
        scope: Scope::Connectors(&[
            "OpenSearchSink",
            "aiven.connect.elasticsearch",
            "confluent.connect.http",
        ]),
        subject: "Aiven's search sinks, Confluent's HTTP sink",
        key: "behavior.on.null.values",
        aspect: "tombstones",
        original: "ignore",
        behavior: "an ignored tombstone is a known loss if the target keeps rows by key",
        harm: "deleted rows stay in the target",
    },
    ChangedDefault {
        scope: OBJECT_SINKS,
        subject: "object storage sinks",
        key: "rotate.schedule.interval.ms",
        aspect: "upload times",
        original: "-1",
        behavior: "records are uploaded after half the topic's retention at the latest",
        harm: "a quiet partition's records expire before they are uploaded",
    },
    ChangedDefault {
        scope: CDC_SOURCES,
        subject: "CDC sources",
        key: "event.converting.failure.handling.mode",
        aspect: "conversion errors",
        original: "warn",
        behavior: "a value that cannot be converted fails the task",
        harm: "a `numeric` NaN arrives as NULL",
    },
    ChangedDefault {
        scope: CDC_SOURCES,
        subject: "CDC sources",
        key: "auto.backfill",
        aspect: "backfills",
        original: "false",
        behavior: "a table is backfilled after it was added, replaced or migrated, and changes that MySQL does not log as \
                   committed rows are a known loss",
        harm: "after `ALTER ... USING amount * 100`, the target mixes euros and cents",
    },
    ChangedDefault {
        scope: CDC_SOURCES,
        subject: "CDC sources",
        key: "skipped.operations",
        aspect: "truncations",
        original: "t",
        behavior: "a skipped truncation stops its topic in the sinks that apply deletes",
        harm: "the target keeps the truncated rows",
    },
    ChangedDefault {
        scope: Scope::Connectors(&["Postgres"]),
        subject: "PostgreSQL source",
        key: "publish.via.partition.root",
        aspect: "partitioned tables",
        original: "false",
        behavior: "the changes of a captured table's partitions are sent as that table's",
        harm: "a partitioned table gets its snapshot, but no changes",
    },
    ChangedDefault {
        scope: Scope::Connectors(&["Postgres"]),
        subject: "PostgreSQL source",
        key: "include.unknown.datatypes",
        aspect: "unknown types",
        original: "false",
        behavior: "a column of an unknown type is sent as text",
        harm: "the column is missing",
    },
    ChangedDefault {
        scope: Scope::Connectors(&["Postgres"]),
        subject: "PostgreSQL source",
        key: "offset.mismatch.strategy",
        aspect: "slot checks",
        original: "no_validation",
        behavior: "a slot that another client has advanced is a known loss",
        harm: "the changes that the other client has read are skipped",
    },
    ChangedDefault {
        scope: MYSQL_SOURCES,
        subject: "MySQL source",
        key: "bigint.unsigned.handling.mode",
        aspect: "large integers",
        original: "long",
        behavior: "a `BIGINT UNSIGNED` from 2^63 cannot be converted",
        harm: "18446744073709551615 arrives as -1",
    },
    ChangedDefault {
        scope: MYSQL_SOURCES,
        subject: "MySQL source",
        key: "enable.time.adjuster",
        aspect: "two-digit years",
        original: "true",
        behavior: "the years 0 to 99 are kept",
        harm: "`0001-01-01` arrives as `2001-01-01`",
    },
];

/// Returns the changed defaults that a connector depends on, each with its full key. It leaves out the keys that are
/// set, and the converters that the connector inherits from its worker.
pub fn affecting(config: &ConnectorConfig) -> Vec<(String, &'static ChangedDefault)> {
    let mut found = Vec::new();
    for changed in CHANGED_DEFAULTS {
        for prefix in changed.scope.prefixes(config) {
            found.push((format!("{prefix}{}", changed.key), changed));
        }
    }
    found.retain(|(key, _)| !config.contains_key(key));
    found
}

impl Scope {
    /// Returns the key prefix of each part of the connector that is in the scope.
    fn prefixes(self, config: &ConnectorConfig) -> Vec<String> {
        let is_set = |key| config.get(key).is_some_and(|value| !value.trim().is_empty());
        let is_one_of = |key: &str, classes: &[&str]| {
            let class = config.get(key).unwrap_or_default().to_lowercase();
            classes.iter().any(|part| class.contains(&part.to_lowercase()))
        };
        let whole = |applies: bool| Vec::from_iter(applies.then(String::new));
        let is_sink =
            (is_set("topics") || is_set("topics.regex")) && !is_one_of("connector.class", &["Mirror"]);

        match self {
            Self::Sinks => whole(is_sink),
            Self::SinksWithDeadLetters => whole(is_sink && is_set("errors.deadletterqueue.topic.name")),
            Self::Connectors(classes) => whole(is_one_of("connector.class", classes)),
            Self::Converters(classes) => ["key.converter", "value.converter", "header.converter"]
                .into_iter()
                .filter(|key| is_one_of(key, classes))
                .map(|key| format!("{key}."))
                .collect(),
            Self::Transforms(classes) => (config.get("transforms").unwrap_or_default().split(','))
                .map(|alias| format!("transforms.{}.", alias.trim()))
                .filter(|prefix| is_one_of(&format!("{prefix}type"), classes))
                .collect(),
        }
    }
}
