//! Tests of the connector files of a standalone worker.

use towpath_config::connector_file::{ConnectorFile, parse};
use towpath_connect::error::Chain;
use towpath_types::TargetState;

fn read(content: &str) -> ConnectorFile {
    parse("c.properties", content.as_bytes()).unwrap()
}

fn refused(content: &str) -> String {
    Chain(&parse("c.json", content.as_bytes()).unwrap_err()).to_string()
}

fn entries(file: &ConnectorFile) -> Vec<(&str, Option<&str>)> {
    file.config.iter().collect()
}

const NO_NAME: &str = "Connector configuration at 'c.json' is missing the mandatory 'name' configuration";

#[test]
fn properties_file_is_parsed_and_requires_a_name() {
    let file = read(
        "# a source\nname=local-file-source\nconnector.class=FileStreamSource\ntasks.max=1\nfile=test.txt\n",
    );
    assert_eq!(
        (file.name.as_str(), file.initial_state),
        ("local-file-source", None)
    );
    assert_eq!(
        entries(&file),
        [
            ("name", Some("local-file-source")),
            ("connector.class", Some("FileStreamSource")),
            ("tasks.max", Some("1")),
            ("file", Some("test.txt")),
        ]
    );
    assert_eq!(refused("connector.class=FileStreamSource"), NO_NAME);
    assert_eq!(refused(""), NO_NAME);
    assert!(refused("name=\\u1").contains("line 1"));
}

#[test]
fn flat_json_file_is_parsed_and_requires_a_name() {
    let file = read(
        r#" {"name": "j", "tasks.max": 2, "x": 1e5, "errors.log.enable": true, "n": null, "initial_state": "PAUSED"}"#,
    );
    assert_eq!((file.name.as_str(), file.initial_state), ("j", None));
    assert_eq!(
        entries(&file),
        [
            ("name", Some("j")),
            ("tasks.max", Some("2")),
            ("x", Some("1e5")),
            ("errors.log.enable", Some("true")),
            ("n", None),
            ("initial_state", Some("PAUSED")),
        ]
    );
    for content in ["{}", r#"{"connector.class": "x"}"#, r#"{"name": null}"#] {
        assert_eq!(refused(content), NO_NAME, "{content}");
    }
}

#[test]
fn create_request_file_yields_name_config_and_initial_state() {
    let file = read(
        r#"{"name": "j", "config": {"connector.class": "x", "tasks.max": 2}, "initial_state": "stopped", "extra": [1]}"#,
    );
    assert_eq!(
        (file.name.as_str(), file.initial_state),
        ("j", Some(TargetState::Stopped))
    );
    assert_eq!(
        entries(&file),
        [
            ("connector.class", Some("x")),
            ("tasks.max", Some("2")),
            ("name", Some("j"))
        ]
    );
    let file = read(r#"{"name": "j", "config": {"name": "j"}}"#);
    assert_eq!(
        (entries(&file), file.initial_state),
        (vec![("name", Some("j"))], None)
    );
}

#[test]
fn json_file_may_have_comments() {
    let file = read("// The source.\n{\"name\": \"j\", /* where */ \"url\": \"jdbc:mysql://db/a\"}");
    assert_eq!(
        entries(&file),
        [("name", Some("j")), ("url", Some("jdbc:mysql://db/a"))]
    );
}

#[test]
fn create_request_with_an_invalid_name_or_initial_state_is_rejected() {
    assert_eq!(
        refused(r#"{"name": "j", "config": {"name": "other"}}"#),
        "Connector name configuration in 'config' doesn't match the one specified in 'name' at 'c.json'"
    );
    assert_eq!(refused(r#"{"config": {"connector.class": "x"}}"#), NO_NAME);
    assert_eq!(
        refused(r#"{"name": "j", "config": {}, "initial_state": "stoped"}"#),
        "Connector configuration at 'c.json' has an unknown initial_state 'stoped': must be one of RUNNING, PAUSED, STOPPED"
    );
}

#[test]
fn unsupported_json_shape_error_lists_the_accepted_shapes() {
    for content in [
        r#"{"name": "j", "config": {"a": {}}}"#,
        r#"{"name": "j", "nested": []}"#,
        r#"{"name": "j", "config": []}"#,
    ] {
        assert!(
            refused(content).contains("neither a flat object nor"),
            "{content}"
        );
    }
    assert!(refused("{\"name\": ").starts_with("Connector configuration at 'c.json' is malformed JSON: "));
}

#[test]
fn the_format_does_not_depend_on_the_name_of_the_file() {
    let file = parse("c.json", b"name=p").unwrap();
    assert_eq!(file.name, "p");
    let file = parse("c.properties", br#"{"name": "j"}"#).unwrap();
    assert_eq!(file.name, "j");
}

#[test]
fn a_file_may_have_any_encoding_that_editors_save() {
    for content in ["name=ö\nfile=a.txt\n", r#"{"name": "ö", "file": "a.txt"}"#] {
        for bytes in crate::properties::saved(content) {
            let file = parse("c.properties", &bytes).unwrap();
            assert_eq!(
                entries(&file),
                [("name", Some("ö")), ("file", Some("a.txt"))],
                "{bytes:?}"
            );
        }
    }
}
