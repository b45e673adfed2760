//! Tests for the accepted document formats.

use super::*;

fn parse(text: &str, is_yaml: bool) -> Result<Input, DocumentError> {
    let mut input = Input::default();
    input.parse(
        text.as_bytes(),
        "file `x`",
        is_yaml.then_some(Syntax::Yaml),
        Found::Named,
    )?;
    Ok(input)
}

fn parsed(text: &str) -> Vec<Document> {
    parse(text, true).unwrap().documents
}

fn texts(document: &Document) -> Vec<(&str, Option<&str>)> {
    document.config.iter().collect()
}

#[test]
fn json_and_yaml_parse_to_the_same_document() {
    let json = r#"{"name":"a","config":{"n":1.50,"b":true,"s":"x","z":null},"initial_state":"stopped"}"#;
    let yaml = "name: a\nconfig:\n  n: 1.50\n  b: true\n  s: x\n  z: null\ninitial_state: stopped\n";
    let expected = [
        ("n", Some("1.50")),
        ("b", Some("true")),
        ("s", Some("x")),
        ("z", None),
    ];
    for text in [json, yaml] {
        let [document] = &parsed(text)[..] else {
            panic!("one document: {text}")
        };
        assert_eq!(document.name.as_deref(), Some("a"));
        assert_eq!(document.initial_state, Some(TargetState::Stopped));
        assert_eq!(texts(document), expected, "{text}");
    }
}

#[test]
fn json_may_have_comments() {
    let text = "// orders\n{\"name\": \"a\", // the name\n/* \"state\": \"paused\", */ \"config\": {\"url\": \"http://h/*\"}}";
    let [document] = &parse(text, false).unwrap().documents[..] else {
        panic!("one document")
    };
    assert_eq!(document.state, None);
    assert_eq!(texts(document), [("url", Some("http://h/*"))]);
}

#[test]
fn a_name_is_trimmed_as_the_server_trims_it() {
    for text in [
        "{name: ' a b ', config: {}}",
        "{name: 'a b ', connector.class: A}",
    ] {
        assert_eq!(parsed(text)[0].name_or(None), Some("a b"), "{text}");
    }
}

#[test]
fn bare_config_has_no_document_name() {
    for text in [
        r#"{"connector.class":"X","name":"a"}"#,
        "connector.class: X\nname: a\n",
    ] {
        let [document] = &parsed(text)[..] else {
            panic!("one document: {text}")
        };
        assert_eq!(
            (document.name.as_deref(), document.label(None).as_str()),
            (None, "a")
        );
        assert_eq!(
            texts(document),
            [("connector.class", Some("X")), ("name", Some("a"))]
        );
    }
}

#[test]
fn bare_config_may_contain_a_key_named_config() {
    let [document] = &parsed(r#"{"connector.class":"X","config":"x.ini"}"#)[..] else {
        panic!("one document")
    };
    assert_eq!(document.config.get("config"), Some("x.ini"));
}

#[test]
fn yaml_scalars_keep_their_literal_text() {
    let [document] = &parsed("a: yes\nb: 010\nc: 1e5\nd: ~\ne: 0x1F\nf: 'null'\ng: |\n  two\n  lines\n")[..]
    else {
        panic!("one document")
    };
    let expected = [
        ("a", Some("yes")),
        ("b", Some("010")),
        ("c", Some("1e5")),
        ("d", None),
        ("e", Some("0x1F")),
        ("f", Some("null")),
        ("g", Some("two\nlines\n")),
    ];
    assert_eq!(texts(document), expected);
}

#[test]
fn a_file_may_hold_several_documents() {
    let one = |name: &str| format!(r#"{{"name":"{name}","config":{{"connector.class":"X"}}}}"#);
    let json_stream = format!("{}\n{}", one("a"), one("b"));
    let json_list = format!("[{}, {}]", one("a"), one("b"));
    let yaml = "name: a\nconfig: {connector.class: X}\n---\nname: b\nconfig:\n  connector.class: X\n---\n";
    let yaml_list = "- name: a\n  config: {connector.class: X}\n- name: b\n  config: {connector.class: X}\n";
    for text in [json_stream.as_str(), &json_list, yaml, yaml_list] {
        let documents = parsed(text);
        let names: Vec<_> = documents
            .iter()
            .filter_map(|document| document.name.as_deref())
            .collect();
        assert_eq!(names, ["a", "b"], "{text}");
        assert_eq!(documents[1].origin, "file `x`, document 2");
    }
}

#[test]
fn describe_output_parses_as_a_connector_document() {
    let [document] = &parsed(
        r#"{"name":"a","config":{"connector.class":"X"},"tasks":[{"connector":"a","task":0}],"type":"source","topics":[]}"#,
    )[..] else {
        panic!("one document")
    };
    assert_eq!(texts(document), [("connector.class", Some("X"))]);
}

#[test]
fn invalid_document_is_rejected_with_the_reason() {
    let error = |text: &str, is_yaml| parse(text, is_yaml).unwrap_err();
    assert!(matches!(error("", false), DocumentError::Empty { .. }));
    assert!(matches!(error("# nothing\n", true), DocumentError::Empty { .. }));
    assert!(matches!(error("[1]", false), DocumentError::Shape { .. }));
    assert!(matches!(error("just text", true), DocumentError::Shape { .. }));
    assert!(matches!(
        error(r#"{"name":"a","config":[]}"#, false),
        DocumentError::Shape { .. }
    ));
    assert!(matches!(error("{bad json", false), DocumentError::Json { .. }));
    assert!(matches!(error("a: [unclosed", true), DocumentError::Yaml { .. }));
    assert!(matches!(error("a: 1\na: 2\n", true), DocumentError::Yaml { .. }));
    assert!(matches!(
        error("topics: ['a,b', c]", true),
        DocumentError::Value { .. }
    ));
    assert!(matches!(
        error(r#"{"name":"a","config":{},"initial_state":"STOPED"}"#, false),
        DocumentError::State { .. }
    ));
    let nested = error(r#"{"name":"a","config":{"nested":{"a":1}}}"#, false);
    assert_eq!(
        nested.to_string(),
        "file `x`: the value of `nested` must be a string, a number, a boolean or a list"
    );
}

#[test]
fn lists_anchors_and_merge_keys_are_resolved() {
    let yaml = "
x-first: &first {a: 1.50, b: first}
x-second: &second {b: second, c: &list [x, 010]}
name: n
config: {own: before, <<: [*first, *second, {own: merged}], a: after, topics: *list}
stat: paused
";
    let input = parse(yaml, true).unwrap();
    let expected = [
        ("own", "before"),
        ("a", "after"),
        ("b", "first"),
        ("c", "x,010"),
        ("topics", "x,010"),
    ];
    assert_eq!(
        texts(&input.documents[0]),
        expected.map(|(key, value)| (key, Some(value)))
    );
    assert_eq!(input.warnings, ["file `x`: unknown field `stat` is ignored"]);
}

#[test]
fn properties_are_recognized_without_a_file_name() {
    let input = parse("# a\nname=a\nconnector.class = X\nurl=jdbc:x: y\n", false).unwrap();
    assert_eq!(input.documents[0].config.get("url"), Some("jdbc:x: y"));
}

#[test]
fn a_kafka_connector_is_converted_and_its_ignored_fields_are_reported() {
    let yaml = "
apiVersion: v1
kind: List
items:
- {apiVersion: kafka.strimzi.io/v1, kind: KafkaTopic, spec: {config: {}}}
- apiVersion: kafka.strimzi.io/v1beta2
  kind: KafkaConnector
  metadata: {name: a, annotations: {strimzi.io/restart: 'true', team: x}}
  spec:
    class: X
    tasksMax: 2
    version: 10.10
    pause: true
    autoRestart: {enabled: false, maxRestarts: 3}
    listOffsets: {}
    config: {tasks.max: 1, on: true, unset: null}
";

    let input = parse(yaml, true).unwrap();
    let [document] = &input.documents[..] else {
        panic!("one document")
    };
    let expected = [
        ("tasks.max", "2"),
        ("on", "true"),
        ("name", "a"),
        ("connector.class", "X"),
        ("connector.plugin.version", "10.10"),
        ("restart.policy", "none"),
    ];
    assert_eq!(texts(document), expected.map(|(key, value)| (key, Some(value))));
    assert_eq!(document.state, Some(TargetState::Paused));
    assert_eq!(input.skipped[0].reason, "its kind is KafkaTopic");

    let ignored: Vec<_> = input
        .warnings
        .iter()
        .filter_map(|text| text.split('`').nth(3))
        .collect();
    assert_eq!(
        ignored,
        [
            "spec.listOffsets",
            "strimzi.io/restart",
            "spec.config.unset",
            "spec.autoRestart.maxRestarts",
            "spec.config.tasks.max",
        ]
    );
}

#[test]
fn kafka_connector_with_paused_reconciliation_is_skipped() {
    let yaml = "{apiVersion: v1, kind: KafkaConnector, metadata: {name: a, annotations: {strimzi.io/pause-reconciliation: 'true'}}}";
    let input = parse(yaml, true).unwrap();
    assert_eq!(input.documents, []);
    assert_eq!(input.skipped[0].may_hold, MayHold::Connector("a".into()));
}

#[test]
fn a_skipped_resource_that_may_define_a_connector_prevents_pruning() {
    for (fields, expected) in [
        (
            "kind: Template, objects: [{kind: KafkaConnector, metadata: {name: a}, spec: {class: A}}]",
            MayHold::Anything,
        ),
        ("kind: KafkaCo", MayHold::Anything),
        ("kind: KafkaConnect, metadata: {name: a}", MayHold::Nothing),
        (
            "kind: Kustomization, patches: [{target: {kind: KafkaConnector}}]",
            MayHold::Nothing,
        ),
    ] {
        let input = parse(&format!("{{apiVersion: v1, {fields}}}"), true).unwrap();
        assert_eq!(input.skipped[0].may_hold, expected, "{fields}");
    }
}

#[test]
fn only_properties_may_be_in_latin_1() {
    let read = |bytes: &[u8], syntax| {
        let mut input = Input::default();
        input
            .parse(bytes, "file `x`", syntax, Found::Named)
            .map(|()| input)
    };

    for syntax in [Some(Syntax::Properties), None] {
        let input = read(b"connector.class=C\ntopic=gr\xfcn", syntax).unwrap();
        assert_eq!(input.documents[0].config.get("topic"), Some("grün"));
    }
    for syntax in [Some(Syntax::Json), Some(Syntax::Yaml), None] {
        let read = read(b"{\"connector.class\": \"gr\xfcn\"}", syntax);
        assert!(matches!(read, Err(DocumentError::Read { .. })));
    }
}
