//! Tests of errors that prevent validation, and of the messages that reject a configuration.

use serde_json::{Value, json};
use towpath_connect::PluginKind;

use crate::fixture::{check, plugins_with_odd_ones, sink, source, worker};

fn refused(config: Value) -> (u16, String) {
    let refusal = check(&config, &worker()).unwrap_err();
    (refusal.status(), refusal.to_string())
}

#[test]
fn missing_connector_class_error_includes_the_config() {
    for (config, message) in [
        (
            json!({"name": "x"}),
            "Connector config {name=x} contains no connector type",
        ),
        (
            json!({"name": "x", "connector.class": null, "topic": "t"}),
            "Connector config {name=x, connector.class=null, topic=t} contains no connector type",
        ),
        (json!({}), "Connector config {} contains no connector type"),
    ] {
        assert_eq!(refused(config), (400, message.to_owned()));
    }
}

#[test]
fn unknown_connector_class_error_lists_the_available_connectors() {
    for class in [
        "nope.Nope",
        "",
        "JsonConverter",
        " FileStreamSource",
        "FileStream",
    ] {
        let (status, message) = refused(json!({"name": "x", "connector.class": class}));
        let start = format!(
            "Failed to find any class that implements Connector and which name matches {class}, available connectors are: PluginDesc{{klass=class org.apache.kafka.connect.file.FileStreamSinkConnector, "
        );
        assert_eq!(status, 400);
        assert!(message.starts_with(&start), "{message}");
    }
}

#[test]
fn validation_resolves_an_alias_to_its_class_and_kind() {
    let set = plugins_with_odd_ones();
    for (name, kind) in [
        ("FileStreamSource", PluginKind::Source),
        ("FileStreamSinkConnector", PluginKind::Sink),
    ] {
        let validation = check(
            &json!({"name": "x", "connector.class": name, "topic": "t"}),
            &worker(),
        )
        .unwrap();
        assert_eq!(
            (validation.class, validation.kind),
            (set.find_connector(name).unwrap().class, kind)
        );
    }
}

#[test]
fn rejection_message_lists_every_error_in_order() {
    let answer = sink(json!({"tasks.max": "abc", "errors.tolerance": "some"}));
    assert_eq!(answer.0.error_count, 5);
    assert_eq!(
        answer.0.errors().collect::<Vec<_>>(),
        [
            "Invalid value abc for configuration tasks.max: Not a number of type INT",
            "Invalid value null for configuration tasks.max: Value must be non-null",
            "Invalid value some for configuration errors.tolerance: String must be one of: none, all",
            "Must configure one of topics or topics.regex",
            "Must configure one of topics or topics.regex",
        ]
    );
    assert_eq!(source(json!({})).0.error_count, 0);
}
