//! The throughput benchmark cases, with the connector and converters that each one uses.

use std::fmt;

use serde_json::{Value, json};

use crate::jdbc_sink::Database;
use crate::structured::Structured;

const STRING: &str = "org.apache.kafka.connect.storage.StringConverter";
pub(crate) const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";

/// The benchmark selected on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Case {
    SourceFile,
    SinkFile,
    Json,
    Converters,
    Filter,
    JavaPlugins,
    JdbcSink,
}

/// One measured workload within a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Variant {
    SourceFile,
    SinkFile,
    JsonSchemasOff,
    JsonSchemasOn,
    Structured(Structured),
    JavaSourceFile,
    /// The same jar, called like a source that is not known to replay.
    JavaUnknownSource,
    DebeziumSnapshot,
    Upsert(Database),
}

impl Case {
    pub(crate) fn variants(self) -> &'static [Variant] {
        match self {
            Self::SourceFile => &[Variant::SourceFile],
            Self::SinkFile => &[Variant::SinkFile],
            Self::Json => &[Variant::JsonSchemasOff, Variant::JsonSchemasOn],
            Self::JavaPlugins => &[
                Variant::JavaSourceFile,
                Variant::JavaUnknownSource,
                Variant::DebeziumSnapshot,
            ],
            Self::JdbcSink => &[
                Variant::Upsert(Database::Postgres),
                Variant::Upsert(Database::MariaDb),
            ],
            // The first variant shows what the same sink costs without the filter.
            Self::Filter => &[
                Variant::Structured(Structured::AvroRead),
                Variant::Structured(Structured::Filter),
            ],
            Self::Converters => &[
                Variant::Structured(Structured::JsonRead),
                Variant::Structured(Structured::JsonSchemasRead),
                Variant::Structured(Structured::JsonSchemasWrite),
                Variant::Structured(Structured::AvroRead),
                Variant::Structured(Structured::AvroWrite),
                Variant::Structured(Structured::Transforms),
            ],
        }
    }
}

impl Variant {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::SourceFile => "source-file",
            Self::SinkFile => "sink-file",
            Self::JsonSchemasOff => "json-schemas-off",
            Self::JsonSchemasOn => "json-schemas-on",
            Self::Structured(structured) => structured.name(),
            Self::JavaSourceFile => "java-source-file",
            Self::JavaUnknownSource => "java-unknown-source",
            Self::DebeziumSnapshot => "debezium-snapshot",
            Self::Upsert(Database::Postgres) => "postgres",
            Self::Upsert(Database::MariaDb) => "mariadb",
        }
    }

    pub(crate) fn is_sink(self) -> bool {
        match self {
            Self::SinkFile | Self::Upsert(_) => true,
            Self::Structured(structured) => structured.is_sink(),
            Self::SourceFile
            | Self::JsonSchemasOff
            | Self::JsonSchemasOn
            | Self::JavaSourceFile
            | Self::JavaUnknownSource
            | Self::DebeziumSnapshot => false,
        }
    }

    /// The size in Kafka of a line of `line_bytes`, excluding added fields. The librdkafka baseline is measured with
    /// this size.
    pub(crate) fn value_bytes(self, line_bytes: usize) -> usize {
        match self {
            Self::SourceFile
            | Self::SinkFile
            | Self::Structured(_)
            | Self::Upsert(_)
            | Self::JavaSourceFile
            | Self::JavaUnknownSource
            | Self::DebeziumSnapshot => line_bytes,
            Self::JsonSchemasOff => line_bytes + r#""""#.len(),
            Self::JsonSchemasOn => {
                line_bytes + r#"{"schema":{"type":"string","optional":false},"payload":""}"#.len()
            }
        }
    }

    /// The configuration of the file connector for this workload.
    pub(crate) fn file_config(self, topic: &str, file: &str) -> Value {
        if self.is_sink() {
            json!({ "connector.class": "FileStreamSink", "topics": topic, "file": file, "consumer.override.max.poll.records": "5000" })
        } else {
            json!({ "connector.class": "FileStreamSource", "topic": topic, "file": file, "batch.size": "2000" })
        }
    }

    /// Adds converters and transforms to a connector's own keys. Only records with fields need a schema registry.
    pub(crate) fn complete(self, mut config: Value, registry: &str) -> Value {
        let values = match self {
            Self::JavaSourceFile => json!({ "value.converter": STRING, "java.host": "shared" }),
            Self::JavaUnknownSource => {
                json!({ "value.converter": STRING, "java.host": "shared", "source.poll.ahead": "false" })
            }
            Self::SourceFile | Self::SinkFile => json!({ "value.converter": STRING }),
            Self::JsonSchemasOff | Self::DebeziumSnapshot => {
                json!({ "value.converter": JSON, "value.converter.schemas.enable": "false" })
            }
            Self::JsonSchemasOn | Self::Upsert(_) => json!({ "value.converter": JSON }),
            Self::Structured(structured) => structured.config(registry),
        };
        merge(&mut config, json!({ "tasks.max": "1", "key.converter": STRING }));
        merge(&mut config, values);
        config
    }
}

/// Adds the members of the JSON object `more` to `config`.
pub(crate) fn merge(config: &mut Value, more: Value) {
    if let (Value::Object(config), Value::Object(more)) = (config, more) {
        config.extend(more);
    }
}

impl fmt::Display for Variant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
