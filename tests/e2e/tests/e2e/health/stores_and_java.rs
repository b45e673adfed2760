//! The rows for the search and object storage sinks, and for a Java connector.

use super::pipeline::Kind::{JavaSink, S3Sink, SearchSink};
use super::rows::Expected::{Degraded, Failing};
use super::rows::{Breakage, Healthy, Table};
use super::steps::Step::{
    Arrives, Disconnect, HasBacklog, Index, Probe, Produce, Reconnect, Repeat, Restart, Set, Write, WriteMany,
};

const WITH_NEW_FIELD: &str = r#"{"payload": {"coupon": "confidential"},
    "schema": {"type": "struct", "fields": [{"field": "coupon", "type": "string"}]}}"#;

pub(super) const TABLE: Table = Table {
    warm_up: &[SearchSink, S3Sink, JavaSink],
    breakages: BREAKAGES,
    healthy: HEALTHY,
};

const BREAKAGES: &[Breakage] = &[
    Breakage {
        name: "search engine unreachable",
        set_up: SearchSink.defaults(),
        fault: &[Disconnect, Write],
        expected: Failing("unavailable", &["{address}"]),
        fix: &[Reconnect],
    },
    Breakage {
        name: "search index read-only",
        set_up: SearchSink.defaults(),
        fault: &[
            Index("{topic}/_settings", r#"{"index.blocks.write": true}"#),
            Write,
        ],
        expected: Failing("failed", &["{topic}", "block"]),
        fix: &[
            Index("{topic}/_settings", r#"{"index.blocks.write": null}"#),
            Restart,
        ],
    },
    Breakage {
        name: "search index rejects a document",
        set_up: SearchSink.defaults(),
        fault: &[
            Index("{topic}/_mapping", r#"{"dynamic": "strict"}"#),
            Produce(WITH_NEW_FIELD),
            Write,
        ],
        expected: Failing("failed", &["{topic}", "coupon"]),
        fix: &[Index("{topic}/_mapping", r#"{"dynamic": true}"#), Restart],
    },
    Breakage {
        name: "s3 bucket missing",
        set_up: S3Sink.defaults(),
        fault: &[Set("s3.bucket.name", "privat-lake"), Repeat(&[Write])],
        expected: Failing("failed", &["privat-lake"]),
        fix: &[Set("s3.bucket.name", "private")],
    },
    Breakage {
        name: "s3 key wrong",
        set_up: S3Sink.defaults(),
        fault: &[Set("aws.secret.access.key", "confidential"), Repeat(&[Write])],
        expected: Failing("failed", &["private", "credentials"]),
        fix: &[Set("aws.secret.access.key", "towpath-secret")],
    },
    Breakage {
        name: "s3 unreachable",
        set_up: S3Sink.defaults(),
        fault: &[Disconnect, Write],
        expected: Failing("unavailable", &["{address}"]),
        fix: &[Reconnect],
    },
    Breakage {
        name: "java task throws",
        set_up: JavaSink.defaults(),
        fault: &[Probe("fail-start", 1), Restart, Write],
        expected: Failing("failed", &["the key file is missing"]),
        fix: &[Probe("fail-start", 0), Restart],
    },
    Breakage {
        name: "java task retries",
        set_up: JavaSink.defaults(),
        fault: &[Probe("busy-ms", 1000), Write],
        expected: Failing("unavailable", &["the database is unavailable"]),
        fix: &[Probe("busy-ms", 0)],
    },
    Breakage {
        name: "java task hangs",
        set_up: JavaSink.defaults(),
        fault: &[Probe("hang", 1), Write],
        expected: Degraded("no-progress", &["{topic}"]),
        fix: &[Probe("hang", 0)],
    },
];

const HEALTHY: &[Healthy] = &[
    Healthy {
        name: "idle search sink",
        set_up: SearchSink.defaults(),
        steps: &[Write, Arrives],
        proof: &[Write, Arrives],
    },
    Healthy {
        name: "s3 sink below its flush size",
        set_up: S3Sink.with(&[("flush.size", "1000")]),
        steps: &[WriteMany(3)],
        proof: &[HasBacklog, Set("flush.size", "1"), Arrives],
    },
    Healthy {
        name: "idle java sink",
        set_up: JavaSink.defaults(),
        steps: &[Write, Arrives],
        proof: &[Write, Arrives],
    },
];
