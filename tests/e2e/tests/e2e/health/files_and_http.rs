//! The rows for the file, HTTP and Datagen connectors, and for faults that any connector can have.

use super::pipeline::Kind::{Datagen, FileSink, FileSource, HttpSink};
use super::rows::Expected::{Degraded, Failing};
use super::rows::{Breakage, Healthy, Table};
use super::steps::Step::{
    Advised, Arrives, ConfigureTopic, ExpireRecords, HasBacklog, Pause, Produce, Rename, Repeat, Respond,
    RespondAfter, Restart, Resume, Run, Set, Shows, Stop, StopResponding, Unset, Write, WriteLarge,
    WriteLost, WriteMany,
};

const NOT_JSON: &str = "confidential, but not JSON";
const JSON_WITHOUT_SCHEMA: &str = r#"{"note": "confidential"}"#;
const DLQ: (&str, &str) = ("errors.deadletterqueue.topic.name", "{name}-dlq");

pub(super) const TABLE: Table = Table {
    warm_up: &[FileSource, FileSink],
    breakages: BREAKAGES,
    healthy: HEALTHY,
};

const BREAKAGES: &[Breakage] = &[
    Breakage {
        name: "file source path misspelt",
        set_up: FileSource.defaults(),
        fault: &[Set("file", "{folder}/ordres.txt"), Write],
        expected: Failing("missing-input", &["{folder}/ordres.txt"]),
        fix: &[Set("file", "{folder}/data/orders.txt")],
    },
    Breakage {
        name: "file source directory removed",
        set_up: FileSource.defaults(),
        fault: &[Rename("data", "moved")],
        expected: Failing("missing-input", &["{folder}/data/orders.txt"]),
        fix: &[Rename("moved", "data"), Write],
    },
    Breakage {
        name: "file source record too large for its topic",
        set_up: FileSource.defaults(),
        // Repeated, because a broker applies a topic's configuration after it has responded.
        fault: &[
            ConfigureTopic("max.message.bytes", "1000"),
            Repeat(&[WriteLarge(5000)]),
        ],
        expected: Failing("failed", &["orders.txt", "max.message.bytes"]),
        fix: &[ConfigureTopic("max.message.bytes", "1000000"), Advised("restart")],
    },
    Breakage {
        name: "file sink cannot open its file",
        set_up: FileSink.defaults(),
        fault: &[Rename("data", "moved"), Restart, Write],
        expected: Failing("failed", &["{folder}/data/orders.txt"]),
        fix: &[Rename("moved", "data"), Advised("restart")],
    },
    Breakage {
        name: "sink topic misspelt",
        // Otherwise the broker creates the misspelt topic, and the sink is merely idle.
        set_up: FileSink.with(&[("consumer.override.allow.auto.create.topics", "false")]),
        fault: &[Set("topics", "{name}-ordres"), Write],
        expected: Failing("missing-input", &["{name}-ordres"]),
        fix: &[Set("topics", "{topic}")],
    },
    Breakage {
        name: "sink pattern matches no topic",
        set_up: FileSink.with(&[("topics", ""), ("topics.regex", "{name}-.*")]),
        fault: &[Set("topics.regex", "{name}_.*"), Write],
        expected: Failing("missing-input", &["topics.regex", "{name}_.*"]),
        fix: &[Set("topics.regex", "{name}-.*")],
    },
    Breakage {
        name: "wrong converter skips every record",
        set_up: FileSink.with(&[("errors.tolerance", "all")]),
        fault: &[Repeat(&[Produce(JSON_WITHOUT_SCHEMA)])],
        expected: Failing("skipped-records", &["{topic}", "schemas.enable"]),
        fix: &[Set("value.converter.schemas.enable", "false"), Write],
    },
    Breakage {
        name: "poison records go to the DLQ",
        set_up: FileSink.with(&[("errors.tolerance", "all"), DLQ]),
        fault: &[Repeat(&[Produce(NOT_JSON), WriteLost])],
        expected: Degraded("skipped-records", &["{name}-dlq"]),
        fix: &[Write],
    },
    Breakage {
        name: "poison record fails the task",
        set_up: FileSink.defaults(),
        fault: &[Produce(NOT_JSON), Write],
        expected: Failing("failed", &["{topic}", "offset 1"]),
        fix: &[Set(
            "value.converter",
            "org.apache.kafka.connect.storage.StringConverter",
        )],
    },
    Breakage {
        name: "retention overtakes a paused sink",
        set_up: FileSink.defaults(),
        fault: &[Pause, WriteLost, WriteLost, ExpireRecords, Resume, Write],
        expected: Degraded("records-lost", &["{topic}"]),
        fix: &[Advised("acknowledge"), Restart, Write],
    },
    Breakage {
        name: "retention overtakes a scheduled sink",
        set_up: FileSink.defaults(),
        fault: &[
            Stop,
            Shows("status", r#""tasks":[]"#),
            WriteLost,
            WriteLost,
            ExpireRecords,
            Write,
            Set("run.schedule", "*/5 * * * * *"),
        ],
        expected: Failing("run-failed", &["Kafka deleted", "{topic}"]),
        fix: &[Advised("acknowledge"), Write],
    },
    Breakage {
        name: "run fails",
        set_up: FileSink.defaults(),
        fault: &[
            Stop,
            Shows("status", r#""tasks":[]"#),
            Set("topics", "{name}-ordres"),
            Write,
            Run,
        ],
        expected: Failing("run-failed", &["{name}-ordres"]),
        fix: &[Set("topics", "{topic}"), Advised("run")],
    },
    Breakage {
        name: "http endpoint responds 500",
        set_up: HttpSink.defaults(),
        fault: &[Respond(500), Write],
        expected: Failing("unavailable", &["{address}", "500"]),
        fix: &[Respond(200)],
    },
    Breakage {
        name: "http endpoint responds 401",
        set_up: HttpSink.defaults(),
        fault: &[Respond(401), Write],
        expected: Failing("unavailable", &["{address}", "401"]),
        fix: &[Respond(200)],
    },
    Breakage {
        name: "http endpoint hangs",
        set_up: HttpSink.defaults(),
        fault: &[StopResponding, Write],
        expected: Degraded("unavailable", &["{address}"]),
        fix: &[Respond(200)],
    },
    Breakage {
        name: "http header has an unresolved reference",
        set_up: HttpSink.defaults(),
        fault: &[Set("headers", "Token: ${env:TOKEN}")],
        expected: Degraded("unresolved-reference", &["headers", "config.providers"]),
        fix: &[Set("headers", "Token: confidential"), Write],
    },
    Breakage {
        name: "datagen selector matches no worker",
        set_up: Datagen.defaults(),
        fault: &[Set("worker.selector", "zone=north")],
        expected: Failing("unassigned", &["zone=north"]),
        fix: &[Unset("worker.selector")],
    },
    Breakage {
        name: "datagen transform names an unknown field",
        set_up: Datagen.with(&[
            ("transforms", "key"),
            (
                "transforms.key.type",
                "org.apache.kafka.connect.transforms.ValueToKey",
            ),
            ("transforms.key.fields", "orderid"),
        ]),
        fault: &[Set("transforms.key.fields", "order_id")],
        expected: Failing("failed", &["order_id"]),
        fix: &[Set("transforms.key.fields", "orderid")],
    },
];

const HEALTHY: &[Healthy] = &[
    Healthy {
        name: "idle file source",
        set_up: FileSource.defaults(),
        steps: &[],
        proof: &[Write, Arrives],
    },
    Healthy {
        name: "idle sink of an empty topic",
        set_up: FileSink.defaults(),
        steps: &[],
        proof: &[Write, Arrives],
    },
    Healthy {
        name: "sink with more tasks than partitions",
        set_up: FileSink.with(&[("tasks.max", "3")]),
        steps: &[Repeat(&[WriteLost])],
        proof: &[Write, Arrives, Shows("status", r#""id":2"#)],
    },
    Healthy {
        name: "paused sink",
        set_up: FileSink.defaults(),
        steps: &[Write, Arrives, Pause, Write],
        proof: &[HasBacklog],
    },
    Healthy {
        name: "stopped sink",
        set_up: FileSink.defaults(),
        steps: &[Write, Arrives, Stop, Write],
        proof: &[HasBacklog],
    },
    Healthy {
        name: "throttled sink",
        set_up: HttpSink.with(&[("byte.rate.limit", "20")]),
        steps: &[Write, Arrives, WriteMany(20)],
        proof: &[HasBacklog],
    },
    Healthy {
        name: "slow http endpoint with a backlog",
        set_up: HttpSink.defaults(),
        steps: &[Write, Arrives, RespondAfter(500), WriteMany(2000)],
        proof: &[HasBacklog],
    },
    Healthy {
        name: "throttled source",
        set_up: FileSource.with(&[("record.rate.limit", "1")]),
        steps: &[Write, Arrives, WriteMany(1000)],
        proof: &[HasBacklog],
    },
    Healthy {
        name: "scheduled sink",
        set_up: FileSink.with(&[("run.schedule", "*/20 * * * * *")]),
        steps: &[Repeat(&[WriteLost])],
        proof: &[Shows("runs", "SUCCEEDED")],
    },
    Healthy {
        name: "scheduled sink before its first run",
        set_up: FileSink.with(&[("run.schedule", "0 0 29 2 *")]),
        steps: &[Write],
        proof: &[HasBacklog],
    },
    Healthy {
        name: "finished datagen",
        set_up: Datagen.with(&[("iterations", "3")]),
        steps: &[],
        proof: &[Shows("offsets", r#""current.iteration":3"#)],
    },
];
