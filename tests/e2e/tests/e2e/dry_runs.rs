//! `kcctl test` with the real worker program, and no server.

use std::net::TcpListener;

use serde_json::json;
use towpath_testkit::repository_root;

use crate::programs::program;

const WORKER: &str = "key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.json.JsonConverter
value.converter.schemas.enable=false";

const SOURCE: &str = r#"{"name": "orders", "config": {"connector.class": "FileStreamSource", "transforms": "route",
    "transforms.route.type": "org.apache.kafka.connect.transforms.RegexRouter",
    "transforms.route.regex": "(.*)", "transforms.route.replacement": "shop.$1"}}"#;

#[track_caller]
fn check(test: impl AsRef<[u8]>, code: i32, expected: &[&str]) {
    let folder = tempfile::tempdir().unwrap();
    let path = |name| folder.path().join(name);
    std::fs::write(path("worker.properties"), WORKER).unwrap();
    std::fs::write(path("source.json"), SOURCE).unwrap();
    std::fs::write(path("test.yaml"), test).unwrap();
    let output = program("kcctl")
        .arg("test")
        .arg(path("test.yaml"))
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    for part in expected {
        assert!(text.contains(part), "no `{part}` in {text}");
    }
}

fn example() -> String {
    let page = std::fs::read_to_string(repository_root().join("docs/data/testing-transforms.md")).unwrap();
    page.split("```").nth(1).unwrap().replacen("yaml\n", "", 1)
}

fn of_source(rest: &str) -> String {
    format!("connector: source.json\nworker: worker.properties\n{rest}")
}

#[test]
fn documented_example_passes_in_utf8_and_in_utf16_with_crlf() {
    check(example(), 0, &["3 passed, 0 failed"]);
    let windows = format!("\u{feff}{}", example().replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    check(utf16, 0, &["3 passed, 0 failed"]);
}

#[test]
fn failed_case_reports_the_mismatched_field_and_the_unused_transform() {
    let expected = [
        r#"value.card: expected "", got "4111""#,
        "`transforms` does not list `mask`",
        "2 passed, 1 failed",
    ];
    check(example().replace("skip, mask", "skip"), 1, &expected);
}

#[test]
fn source_output_is_compared_as_json_text_or_bytes() {
    let cases = r#"cases:
- in: {topic: a, key: 7, value: {x: 1.0, y: [2]}, headers: [{h: 1}, {h: b}]}
  out: {topic: shop.a, key: "7", value: {y: [2], x: 1}, headers: [{h: 1}, {h: b}]}
- in: {topic: a, key: k, value: {}, value_schema: {type: struct, fields: [{field: x, type: int8, optional: true}]}}
  out: {key: {$base64: aw==}, value: '{"x":null}'}"#;
    check(of_source(cases), 0, &["2 passed"]);
}

#[test]
fn case_with_a_subtle_mismatch_or_no_expectation_fails() {
    let cases = r#"cases:
- {in: {topic: a, value: 9007199254740993}, out: {value: 9007199254740992}}
- {in: {topic: a, value: {x: 1, y: null}}, out: {value: {x: 1}}}
- {in: {topic: a, key: "null"}, out: {key: null}}
- {in: {topic: a}, out: {vaule: null}}
- {in: {topic: a}, out: dropped}
- {in: {topic: a}, error: anything}
- {in: {topic: a}, out: {}}
- {in: {topic: a}}"#;
    check(of_source(cases), 1, &["0 passed, 8 failed"]);
}

#[test]
fn sink_case_supports_binary_keys_and_schemaless_timestamps() {
    let test = json!({
        "type": "sink",
        "worker": "worker.properties",
        "config": {
            "tasks.max": 1,
            "key.converter": "org.apache.kafka.connect.converters.ShortConverter",
            "transforms": "t",
            "transforms.t.type": "org.apache.kafka.connect.transforms.TimestampConverter$Value",
            "transforms.t.field": "at",
            "transforms.t.format": "yyyy-MM-dd",
            "transforms.t.target.type": "Timestamp",
        },
        "cases": [{
            "in": {"topic": "a", "key": {"$base64": "/wA="}, "value": {"at": "1970-01-02"}, "headers": {"n": "5"}},
            "out": {"key": -256, "key_schema": {"type": "int16", "optional": true}, "value": {"at": 86_400_000}, "headers": {"n": 5}},
        }],
    });
    check(test.to_string(), 0, &["1 passed"]);
}

#[test]
fn invalid_test_file_error_names_the_cause() {
    for (right, wrong, expected) in [
        ("type: sink", "", "add `type: source` or `type: sink`"),
        (
            "value: null",
            "vaule: null",
            "case 2: `in` is not a record: unknown field `vaule`",
        ),
        ("MaskField", "MaskFeld", "`transforms.mask.type`"),
        (
            "fields: card",
            "fields: ${env:FIELDS}",
            "the reference in `transforms.mask.fields`",
        ),
        ("cases:", "tests:", "unknown field `tests`"),
    ] {
        check(example().replace(right, wrong), 2, &[expected]);
    }
}

#[test]
fn a_schema_registry_is_never_contacted() {
    let registry = TcpListener::bind("127.0.0.1:0").unwrap();
    registry.set_nonblocking(true).unwrap();
    let rest = format!(
        "config:
  value.converter: io.confluent.connect.avro.AvroConverter
  value.converter.schema.registry.url: http://{}
cases:
- in: {{topic: a, value: b, value_schema: {{type: string}}}}",
        registry.local_addr().unwrap()
    );
    check(of_source(&rest), 2, &["needs a schema registry"]);
    assert!(registry.accept().is_err());
}

#[test]
fn directory_search_finds_test_files_and_reports_invalid_ones() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    let check = |code, expected| {
        let mut kcctl = program("kcctl");
        let output = kcctl.arg("test").arg(folder.path()).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{text}");
        assert!(text.contains(expected), "{text}");
    };
    write("source.json", SOURCE);
    write("worker.properties", WORKER);
    write("resources.yaml", "kind: Secret\n---\nkind: Role\n");
    write(".hidden.yaml", &example());
    check(2, "the directory has no test file");

    std::fs::create_dir(folder.path().join("team")).unwrap();
    std::os::unix::fs::symlink("..", folder.path().join("team/cycle")).unwrap();
    write("a.test.yaml", &example());
    write("team/b.yml", &example());
    check(0, "6 passed, 0 failed");

    write("team/b.yml", "cases: [");
    check(2, "b.yml");
    write("a.test.yaml", "case: []");
    check(2, "a.test.yaml");
}
