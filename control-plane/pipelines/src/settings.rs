//! The fixed settings of the default format.

pub(crate) const OFFSETS_TABLE: &str = "towpath_offsets";
/// The record size limit, which leaves room for large rows. Some managed Kafka services allow no more.
const MAX_RECORD_BYTES: &str = "8388608";
const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";

pub(crate) type Settings = &'static [(&'static str, &'static str)];

pub(crate) const BOTH: Settings = &[
    ("java.host", "none"),
    ("errors.tolerance", "none"),
    ("key.converter", JSON),
    ("key.converter.schemas.enable", "true"),
    ("key.converter.replace.null.with.default", "false"),
    ("value.converter", JSON),
    ("value.converter.schemas.enable", "true"),
    ("value.converter.replace.null.with.default", "false"),
];
pub(crate) const SOURCE: Settings = &[
    ("debezium.version", "3.7"),
    ("auto.backfill", "true"),
    ("skipped.operations", "none"),
    ("tombstones.on.delete", "false"),
    ("lossy.type.handling.mode", "string"),
    ("event.converting.failure.handling.mode", "fail"),
    ("binary.handling.mode", "bytes"),
    ("topic.creation.default.partitions", "1"),
    ("topic.creation.default.replication.factor", "-1"),
    ("topic.creation.default.cleanup.policy", "delete"),
    ("topic.creation.default.max.message.bytes", MAX_RECORD_BYTES),
];
pub(crate) const POSTGRES_SOURCE: Settings = &[
    ("publication.autocreate.mode", "filtered"),
    ("publish.via.partition.root", "true"),
    ("interval.handling.mode", "string"),
];
pub(crate) const MYSQL_SOURCE: Settings = &[
    ("include.schema.changes", "false"),
    ("bigint.unsigned.handling.mode", "precise"),
    ("boolean.handling.mode", "tinyint"),
    ("enable.time.adjuster", "false"),
];
pub(crate) const SINK: Settings = &[
    ("change.events.unwrap", "true"),
    ("change.events.truncate", "true"),
    ("change.events.single.source", "true"),
    ("change.events.reload", "true"),
];
pub(crate) const JDBC_SINK: Settings = &[
    ("insert.mode", "upsert"),
    ("pk.mode", "record_key"),
    ("delete.enabled", "true"),
    ("auto.create", "true"),
    ("change.events.evolve", "true"),
    ("change.events.source.types", "true"),
    ("offsets.table", OFFSETS_TABLE),
];
/// The defaults of Confluent's search sink, so that the login does not change how a copy behaves.
pub(crate) const AIVEN_SINK: Settings = &[("flush.timeout.ms", "180000")];
pub(crate) const SOURCE_CLIENTS: &[ClientSetting] = &[
    ClientSetting {
        key: "producer.override.compression.type",
        value: "lz4",
        otherwise: "the topics can be much larger, because each record has its schema",
    },
    ClientSetting {
        key: "producer.override.max.request.size",
        value: MAX_RECORD_BYTES,
        otherwise: "a row of more than 1 MB can fail the source",
    },
];
pub(crate) const SINK_CLIENTS: &[ClientSetting] = &[
    ClientSetting {
        key: "consumer.override.auto.offset.reset",
        value: "earliest",
        otherwise: "rows are skipped if the workers have another value",
    },
    ClientSetting {
        key: "consumer.override.metadata.max.age.ms",
        value: "2000",
        otherwise: "a new table can take longer to appear",
    },
];

/// A setting of a Kafka client, which the workers' override policy may forbid.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClientSetting {
    pub(crate) key: &'static str,
    pub(crate) value: &'static str,
    /// What can happen without the setting.
    pub(crate) otherwise: &'static str,
}

/// The settings that an exact copy needs.
pub(crate) fn needed() -> Vec<(&'static str, &'static str)> {
    [BOTH, SOURCE, POSTGRES_SOURCE, MYSQL_SOURCE, SINK, JDBC_SINK].concat()
}
