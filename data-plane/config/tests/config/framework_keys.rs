//! Tests of the keys that every connector has: their definitions, groups and order.

use serde_json::json;

use crate::fixture::{Answer, described, odd, sink, source};

const COMMON: [&str; 19] = [
    "name | STRING | required | HIGH | Common/1 | MEDIUM | Connector name",
    "connector.class | STRING | required | HIGH | Common/2 | LONG | Connector class",
    "connector.plugin.version | STRING | =4.3.1 | MEDIUM | Common/3 | MEDIUM | Connector version",
    "tasks.max | INT | =1 | HIGH | Common/4 | SHORT | Tasks max",
    "tasks.max.enforce | BOOLEAN | =true | LOW | Common/5 | SHORT | Enforce tasks max",
    "key.converter | CLASS | =org.apache.kafka.connect.json.JsonConverter | LOW | Common/6 | SHORT | Key converter class",
    "key.converter.plugin.version | STRING | =4.3.1 | LOW | Common/7 | SHORT | Key converter version",
    "value.converter | CLASS | =org.apache.kafka.connect.json.JsonConverter | LOW | Common/8 | SHORT | Value converter class",
    "value.converter.plugin.version | STRING | =4.3.1 | LOW | Common/9 | SHORT | Value converter version",
    "header.converter | CLASS | =org.apache.kafka.connect.storage.SimpleHeaderConverter | LOW | Common/10 | SHORT | Header converter class",
    "header.converter.plugin.version | STRING | =4.3.1 | LOW | Common/11 | SHORT | Header converter version",
    "transforms | LIST | = | LOW | Transforms/12 | LONG | Transforms",
    "predicates | LIST | = | LOW | Predicates/13 | LONG | Predicates",
    "config.action.reload | STRING | =restart | LOW | Common/14 | MEDIUM | Reload Action",
    "errors.retry.timeout | LONG | =0 | MEDIUM | Error Handling/1 | MEDIUM | Retry Timeout for Errors",
    "errors.retry.delay.max.ms | LONG | =60000 | MEDIUM | Error Handling/2 | MEDIUM | Maximum Delay Between Retries for Errors",
    "errors.tolerance | STRING | =none | MEDIUM | Error Handling/3 | SHORT | Error Tolerance",
    "errors.log.enable | BOOLEAN | =false | MEDIUM | Error Handling/4 | SHORT | Log Errors",
    "errors.log.include.messages | BOOLEAN | =false | MEDIUM | Error Handling/5 | SHORT | Log Error Details",
];

const SOURCE: [&str; 5] = [
    "topic.creation.groups | LIST | = | LOW | Topic Creation/1 | LONG | Topic Creation Groups",
    "exactly.once.support | STRING | =requested | MEDIUM | Exactly Once Support/2 | SHORT | Exactly once support",
    "transaction.boundary | STRING | =poll | MEDIUM | Exactly Once Support/3 | SHORT | Transaction Boundary",
    "transaction.boundary.interval.ms | LONG | null | LOW | Exactly Once Support/4 | SHORT | Transaction boundary interval",
    "offsets.storage.topic | STRING | null | LOW | offsets.topic/1 | LONG | Offsets topic",
];

const SINK: [&str; 5] = [
    "topics | LIST | = | HIGH | Common/4 | LONG | Topics",
    "topics.regex | STRING | = | HIGH | Common/4 | LONG | Topics regex",
    "errors.deadletterqueue.topic.name | STRING | = | MEDIUM | Error Handling/6 | MEDIUM | Dead Letter Queue Topic Name",
    "errors.deadletterqueue.topic.replication.factor | SHORT | =3 | MEDIUM | Error Handling/7 | MEDIUM | Dead Letter Queue Topic Replication Factor",
    "errors.deadletterqueue.context.headers.enable | BOOLEAN | =true | MEDIUM | Error Handling/8 | MEDIUM | Enable Error Context Headers",
];

/// Asserts that the response starts with these keys, and returns their number.
fn assert_begins_with(answer: &Answer, rows: impl Iterator<Item = &'static str>) -> usize {
    let mut count = 0;
    for (config, row) in answer.0.configs.iter().zip(rows) {
        let definition = config.definition.as_ref().unwrap();
        assert_eq!(described(definition), row);
        assert!(
            !definition.documentation.is_empty() && definition.dependents.is_empty(),
            "{row}"
        );
        count += 1;
    }
    count
}

#[test]
fn source_keys_are_listed_in_common_source_plugin_order() {
    let answer = source(json!({}));
    let count = assert_begins_with(&answer, COMMON.into_iter().chain(SOURCE));
    assert_eq!(answer.names().split_off(count), ["file", "topic", "batch.size"]);
    assert_eq!(
        answer.0.groups,
        [
            "Common",
            "Transforms",
            "Predicates",
            "Error Handling",
            "Topic Creation",
            "Exactly Once Support",
            "offsets.topic"
        ]
    );
    assert_eq!(answer.count(), 0);
}

#[test]
fn sink_keys_are_listed_in_common_sink_plugin_order() {
    let answer = sink(json!({"topics": "t"}));
    let count = assert_begins_with(&answer, COMMON.into_iter().chain(SINK));
    assert_eq!(answer.names().split_off(count), ["file"]);
    assert_eq!(
        answer.0.groups,
        ["Common", "Transforms", "Predicates", "Error Handling"]
    );
    assert_eq!(answer.count(), 0);
}

#[test]
fn unknown_keys_are_not_listed_and_cause_no_errors() {
    let answer = source(
        json!({"unknown.key": "1", "topic.creation.default.partitions": "0", "topic.creation.g.include": "["}),
    );
    assert_eq!(answer.count(), 0);
    assert!(answer.names_with("unknown").is_empty());
    assert_eq!(answer.names_with("topic.creation"), ["topic.creation.groups"]);
}

#[test]
fn connector_definition_overrides_a_framework_key_in_place() {
    let infos = odd(
        "good",
        json!({"tasks.max": "9", "secret": "s3cret", "inner": "x"}),
    )
    .unwrap()
    .infos;
    let answer = Answer(infos);
    let place = answer.names().iter().position(|name| *name == "tasks.max");
    assert_eq!(place, Some(3));
    assert_eq!(
        (answer.default("tasks.max"), answer.value("tasks.max")),
        (Some("7"), Some("9"))
    );
    assert_eq!(answer.0.groups.last().unwrap(), "Odd");
    assert_eq!(answer.value("secret"), Some("[hidden]"));
    assert!(!answer.is_listed("inner"), "an internal key is not shown");
}

#[test]
fn validation_result_name_is_the_submitted_class_name() {
    for name in [
        "FileStreamSource",
        "FileStreamSourceConnector",
        "org.apache.kafka.connect.file.FileStreamSourceConnector",
    ] {
        assert_eq!(source(json!({"connector.class": name})).0.name, name);
    }
}

#[test]
fn worker_selector_is_listed_and_validated_only_when_set() {
    assert!(!source(json!({})).is_listed("worker.selector"));
    let answer = source(json!({"worker.selector": "zone in (a,b), disk!=hdd"}));
    assert_eq!(answer.count(), 0);
    assert_eq!(answer.value("worker.selector"), Some("zone in (a,b), disk!=hdd"));
    assert_eq!(answer.0.groups.last().unwrap(), "Placement");
    for (selector, problem) in [
        (
            "zone",
            "`zone` is not a requirement: write zone=a, zone!=a or zone in (a,b), with commas between",
        ),
        (
            "zone in (a",
            "`zone in (a` has no closing parenthesis: write zone in (a,b)",
        ),
        (
            "zone=a b",
            "`a b` is not a valid label value: use letters, digits and . _ - /",
        ),
    ] {
        let answer = sink(json!({"topics": "t", "worker.selector": selector}));
        let message = format!("Invalid value {selector} for configuration worker.selector: {problem}");
        assert_eq!(answer.errors("worker.selector"), [message]);
        assert_eq!(answer.count(), 1);
    }
}

#[test]
fn behavior_version_is_never_listed_and_never_an_error() {
    for version in ["1", "2", "latest"] {
        let answer = source(json!({"behavior.version": version}));
        assert_eq!(answer.names(), source(json!({})).names(), "{version}");
    }
}
