//! The connector configurations. They use only keys that the build of commit 688b69c2 has, so that it can be the
//! baseline.

use serde_json::{Value, json};

use super::Side;
use super::cases::{Format, Source, Stage};
use super::runs::{Bench, MARKER, Run};
use super::tables::COPIES;
use crate::case::merge;
use crate::cdc::mysql::MySql;
use crate::jdbc_sink::Database;
use crate::structured::Structured;
use crate::systems::System;

const TRANSFORMS: &str = "org.apache.kafka.connect.transforms";

impl Bench<'_> {
    pub(super) fn config(&self, run: &Run<'_>) -> Value {
        let mut config = match run.stage {
            Stage::Snapshot | Stage::Backlog => self.source_config(run),
            Stage::Sink => self.jdbc_config(run),
            Stage::Search => self.search_config(run),
        };
        let converter = match run.input.plan.format {
            Format::Json => Structured::JsonSchemasRead.config(""),
            Format::Avro => Structured::AvroRead.config(self.services.schema_registry_url()),
        };
        for (key, value) in converter.as_object().into_iter().flatten() {
            config[key.replacen("value.", "key.", 1)] = value.clone();
        }
        merge(&mut config, converter);
        config
    }

    fn source_config(&self, run: &Run<'_>) -> Value {
        let tables = &run.input.tables;
        let is_snapshot = run.stage == Stage::Snapshot;
        let pattern = tables.pattern();
        let mut config = match run.input.plan.source {
            Source::Postgres => {
                let mut config = self.postgres.streaming_config(&run.name, &tables.prefix);
                config["table.include.list"] = format!("public.{pattern}").into();
                if is_snapshot {
                    config["snapshot.mode"] = "initial".into();
                }
                config
            }
            Source::MySql => {
                let in_snapshot = if is_snapshot { pattern.as_str() } else { MARKER };
                let mut config = MySql(&self.services).config(&run.name, in_snapshot);
                config["include.schema.changes"] = "false".into();
                config
            }
        };

        config["topic.prefix"] = run.name.as_str().into();
        if run.side != Side::KafkaConnect {
            config["java.host"] = "none".into();
        }
        if run.fills_sink_input() {
            // Name the topics after the tables, so that the measured sinks need no transform.
            let route = json!({
                "transforms": "route", "transforms.route.type": format!("{TRANSFORMS}.RegexRouter"),
                "transforms.route.regex": ".*[.](.*)", "transforms.route.replacement": "$1",
            });
            merge(&mut config, route);
        }
        config
    }

    fn jdbc_config(&self, run: &Run<'_>) -> Value {
        let (system, table_key, mode_key) = if run.side == Side::KafkaConnect {
            (System::KafkaConnect, "collection.name.format", "primary.key.mode")
        } else {
            (System::Towpath, "table.name.format", "pk.mode")
        };
        let mut config = Database::Postgres.config(&self.services, system, &run.topics.join(","));
        config[table_key] = format!("{COPIES}.${{topic}}").into();
        config[mode_key] = "record_key".into();
        config["delete.enabled"] = "true".into();
        config
    }

    fn search_config(&self, run: &Run<'_>) -> Value {
        json!({
            "connector.class": "io.aiven.kafka.connect.opensearch.OpenSearchSinkConnector",
            "connection.url": self.services.opensearch_url(), "topics": run.topics.join(","),
            "transforms": "unwrap,id",
            "transforms.unwrap.type": "io.debezium.transforms.ExtractNewRecordState",
            "transforms.id.type": format!("{TRANSFORMS}.ExtractField$Key"), "transforms.id.field": "id",
        })
    }
}
