//! `apply`.

use serde_json::{Value, json};

use crate::kcctl::{Kcctl, Output};
use crate::recording::{Recorded, recorded};
use crate::rest_server::RestServer;

fn document(name: &str) -> String {
    json!({"name": name, "config": {"connector.class": "X", "tasks.max": "1"}}).to_string()
}

/// A server without connectors that accepts every create request.
fn empty_server() -> RestServer {
    let server = RestServer::golden(&[Recorded::NoConnectors]);
    server.answer("POST /connectors", 201, "{}");
    server
}

fn bodies(server: &RestServer, request: &str) -> Vec<Value> {
    let asked = server
        .asked()
        .into_iter()
        .filter(|asked| asked.request == request);
    asked
        .map(|asked| serde_json::from_str(&asked.body).unwrap())
        .collect()
}

#[test]
fn apply_creates_a_new_connector_and_updates_an_existing_one() {
    let server = RestServer::golden(&[Recorded::NoConnectors, Recorded::CreateSrc, Recorded::PutSrc]);
    let stored = r#"{"src":{"info":{"name":"src","config":{"connector.class":"X"}}}}"#;
    server.answer("GET /connectors?expand=info", 200, stored);
    server.answer("GET /connectors?expand=info&expand=target_state", 200, stored);
    server.answer("GET /connectors?expand=status", 200, "{}");
    let kcctl = Kcctl::for_server(&server);
    let file = kcctl.write(
        "src.json",
        r#"{"name":"src","config":{"connector.class":"X","tasks.max":2},"initial_state":"STOPPED"}"#,
    );
    kcctl
        .run(&["apply", "-f", &file])
        .succeeds("Created connector src\n");
    kcctl
        .run(&["apply", "-f", &file])
        .succeeds("Updated connector src\n");
    let config = json!({"connector.class": "X", "tasks.max": "2"});
    let created = json!({"name": "src", "config": config, "initial_state": "STOPPED"});
    assert_eq!(bodies(&server, "POST /connectors"), [created]);
    assert_eq!(bodies(&server, "PUT /connectors/src/config"), [config]);
}

#[test]
fn files_directories_and_stdin_are_applied_in_argument_order() {
    let server = empty_server();
    let kcctl = Kcctl::for_server(&server);
    let first = kcctl.write("first.json", &document("first"));
    kcctl.write(
        "directory/b.yaml",
        "name: b\nconfig:\n  connector.class: X\n---\nname: c\nconfig: {connector.class: X}\n",
    );
    kcctl.write("directory/a.json", &document("a"));
    let directory = kcctl.home("directory");
    let directory = directory.to_str().unwrap();
    let output = kcctl.run_with(
        &["apply", "-f", &first, directory, "-f", "-"],
        &document("last"),
        &[],
    );
    let lines = ["first", "a", "b", "c", "last"].map(|name| format!("Created connector {name}\n"));
    output.succeeds(&lines.concat());
}

#[test]
fn bare_config_requires_a_connector_name() {
    let server = empty_server();
    let kcctl = Kcctl::for_server(&server);
    let file = kcctl.write("bare.yml", "connector.class: X\nversion: 1.50\n");
    kcctl
        .run(&["apply", "-f", &file, "-n", "given"])
        .succeeds("Created connector given\n");
    let config = json!({"connector.class": "X", "version": "1.50"});
    assert_eq!(
        bodies(&server, "POST /connectors"),
        [json!({"name": "given", "config": config})]
    );
    let output = kcctl.run(&["apply", "-f", &file]);
    assert_eq!(output.code, 1);
    let expected =
        "error: Connector name must be specified either via --name or in the given file\nhint: file `";
    assert!(output.stderr.starts_with(expected), "{}", output.stderr);
    let named = kcctl.write("named.json", r#"{"name":"own","connector.class":"X"}"#);
    kcctl
        .run(&["apply", "-f", &named])
        .succeeds("Created connector own\n");
}

#[test]
fn name_option_is_rejected_with_multiple_files() {
    let server = empty_server();
    let kcctl = Kcctl::for_server(&server);
    let (a, b) = (
        kcctl.write("a.json", &document("a")),
        kcctl.write("b.json", &document("b")),
    );
    kcctl.run(&["apply", "-f", &a, "-f", &b, "-n", "test name"]).fails(
        2,
        "error: It is not possible to use -n when multiple files are given. Please provide the connector names in the \
         connector configuration files.\n",
    );
    assert_eq!(server.changes(), [""; 0]);
}

#[test]
fn name_option_is_ignored_with_a_warning_if_the_document_has_a_name() {
    let server = empty_server();
    let kcctl = Kcctl::for_server(&server);
    let file = kcctl.write("a.json", &document("a"));
    let output = kcctl.run(&["apply", "-f", &file, "-n", "b"]);
    assert_eq!(
        (output.code, output.stdout.as_str()),
        (0, "Created connector a\n")
    );
    assert_eq!(
        output.stderr,
        "warning: --name is ignored: the document already has the name \"a\"\n"
    );
}

#[test]
fn unreadable_file_aborts_apply_before_any_change() {
    let server = empty_server();
    let kcctl = Kcctl::for_server(&server);
    let good = kcctl.write("good.json", &document("good"));
    let bad = kcctl.write("bad.json", "{bad json");
    kcctl
        .run(&[
            "apply",
            "-f",
            &good,
            "-f",
            kcctl.home("none.json").to_str().unwrap(),
        ])
        .fails(2, "error: Given file does not exist: HOME/none.json\n");
    let output = kcctl.run(&["apply", "-f", &good, &bad]);
    assert_eq!(output.code, 2);
    assert!(
        output
            .stderr
            .starts_with("error: file `HOME/bad.json` is not valid JSON: key must be"),
        "{}",
        output.stderr
    );
    assert_eq!(server.changes(), [""; 0]);
}

#[test]
fn apply_continues_after_one_connector_fails() {
    let server = RestServer::golden(&[Recorded::NoConnectors]);
    server.answer("POST /connectors", 201, "{}");
    server.answer(
        "POST /connectors",
        400,
        &recorded(Recorded::CreateWithoutTopic).2.to_string(),
    );
    server.answer("POST /connectors", 201, "{}");
    let kcctl = Kcctl::for_server(&server);
    let file = kcctl.write("all.json", &["a", "b", "c", "d"].map(document).concat());
    let output = kcctl.run(&["apply", "-f", &file]);
    assert_eq!(
        (output.code, output.stdout.as_str()),
        (
            1,
            "Created connector a\nCreated connector c\nCreated connector d\n"
        )
    );
    assert_eq!(
        output.stderr,
        "error: connector \"b\" was not applied: Connector configuration is invalid and contains the following 1 \
         error(s):\nMissing required configuration \"topic\" which has no default value.\n\
         error: 1 of 4 connectors failed: b\n3 created\n"
    );
    assert_eq!(server.changes().len(), 4);
}

#[test]
fn unknown_class_error_lists_the_available_classes() {
    let server = RestServer::golden(&[
        Recorded::NoConnectors,
        Recorded::Plugins,
        Recorded::CreateUnknownClass,
    ]);
    let kcctl = Kcctl::for_server(&server);
    let file = kcctl.write(
        "x.json",
        r#"{"name":"x","config":{"connector.class":"nope.Nope"}}"#,
    );
    let output = kcctl.run(&["apply", "-f", &file]);
    assert_eq!((output.code, output.stdout.as_str()), (1, ""));
    let expected = "error: connector \"x\" was not applied: Specified class isn't a valid connector type. The following \
                    connector type(s) are available:\n\n TYPE     CLASS";
    assert!(output.stderr.starts_with(expected), "{}", output.stderr);
    assert!(
        output
            .stderr
            .contains("\n source   org.apache.kafka.connect.mirror.MirrorSourceConnector       4.3.1\n")
    );
    assert!(!output.stderr.contains("transformation"), "{}", output.stderr);
    assert!(
        output.stderr.contains("`towpath plugin install`"),
        "{}",
        output.stderr
    );
}

#[test]
fn concurrently_created_connector_is_updated() {
    let server = RestServer::golden(&[Recorded::NoConnectors, Recorded::CreateSrcAgain, Recorded::PutSrc]);
    let kcctl = Kcctl::for_server(&server);
    let file = kcctl.write("src.json", &document("src"));
    kcctl
        .run(&["apply", "-f", &file])
        .succeeds("Updated connector src\n");
    assert_eq!(
        server.changes(),
        ["POST /connectors", "PUT /connectors/src/config"],
        "asked once, not for 30 seconds"
    );
}

#[test]
fn many_connectors_are_applied_concurrently_and_reported_in_order() {
    let server = empty_server();
    server.gate(8);
    let kcctl = Kcctl::for_server(&server);
    let documents: String = (0..1000).map(|number| document(&format!("c{number}"))).collect();
    let file = kcctl.write("all.json", &documents);
    let lines: String = (0..1000)
        .map(|number| format!("Created connector c{number}\n"))
        .collect();
    kcctl.run(&["apply", "-f", &file]).succeeds(&lines);
    assert_eq!(bodies(&server, "POST /connectors").len(), 1000);
    let at_once = server.most_in_flight();
    assert!((8..=16).contains(&at_once), "{at_once} at once");
}

#[test]
fn duplicate_connector_name_applies_the_last_document() {
    let server = empty_server();
    let kcctl = Kcctl::for_server(&server);
    let file = kcctl.write("all.json", &(document("a") + &document("a").replace('1', "2")));
    let output = kcctl.run(&["apply", "-f", &file]);
    assert!(
        output.stderr.contains("document 2 defines connector \"a\" again"),
        "{output:?}"
    );
    let [created] = &bodies(&server, "POST /connectors")[..] else {
        panic!("one request")
    };
    assert_eq!((output.code, &created["config"]["tasks.max"]), (0, &json!("2")));
}

#[test]
fn dry_run_lists_validation_errors_and_changes_nothing() {
    let server = RestServer::golden(&[
        Recorded::NoConnectors,
        Recorded::ValidateValidSource,
        Recorded::ValidateInvalidSink,
    ]);
    let kcctl = Kcctl::for_server(&server);
    let good = kcctl.write(
        "good.json",
        r#"{"name":"g","config":{"connector.class":"a.b.FileStreamSource"}}"#,
    );
    let bad = kcctl.write("bad.json", r#"{"connector.class":"FileStreamSink"}"#);
    kcctl
        .run(&["apply", "-f", &good, "--dry-run"])
        .succeeds("The configuration is valid!\n");
    let errors = "The configuration is not valid! Found 4 errors.
Errors
  tasks.max
    Invalid value abc for configuration tasks.max: Not a number of type INT
    Invalid value null for configuration tasks.max: Value must be non-null
  config.action.reload
    Invalid value x for configuration config.action.reload: String must be one of: none, restart
  errors.tolerance
    Invalid value some for configuration errors.tolerance: String must be one of: none, all
";
    let output = kcctl.run(&["apply", "-f", &bad, "--dry-run"]);
    assert_eq!(
        output,
        Output {
            code: 1,
            stdout: errors.into(),
            stderr: String::new()
        }
    );
    let names: Vec<Value> = server
        .asked()
        .iter()
        .filter(|asked| asked.request.starts_with("PUT"))
        .map(|asked| serde_json::from_str::<Value>(&asked.body).unwrap()["name"].clone())
        .collect();
    assert_eq!(names, ["g", "dummy-name"]);
    let both = kcctl.run(&["apply", "-f", &bad, &good, "--dry-run"]);
    assert!(
        both.stdout.ends_with("\ng: The configuration is valid!\n"),
        "{}",
        both.stdout
    );
    assert_eq!(both.code, 1);
    assert_eq!(server.changes(), [""; 0]);
}

#[test]
fn dry_run_json_groups_errors_by_key() {
    let server = RestServer::golden(&[Recorded::NoConnectors, Recorded::ValidateWithoutName]);
    let kcctl = Kcctl::for_server(&server);
    let file = kcctl.write(
        "x.json",
        r#"{"name":"x","config":{"connector.class":"FileStreamSource"}}"#,
    );
    let output = kcctl.run(&["apply", "-f", &file, "--dry-run", "-o", "json"]);
    assert_eq!(output.code, 1);
    let errors = json!({"name": ["Missing required configuration \"name\" which has no default value."]});
    let report: Value = serde_json::from_str(&output.stdout).unwrap();
    assert_eq!(report, json!([{"name": "x", "valid": false, "errors": errors}]));
}

#[test]
fn dry_run_reports_why_a_config_cannot_be_validated() {
    let server = RestServer::golden(&[Recorded::NoConnectors, Recorded::Plugins]);
    let unreadable =
        "org.apache.kafka.common.config.ConfigException: Invalid value abc for configuration linger.ms";
    server.answer(
        "PUT /connector-plugins/X/config/validate",
        500,
        &json!({"error_code": 500, "message": unreadable}).to_string(),
    );
    server.answer(
        "PUT /connector-plugins/Nope/config/validate",
        500,
        &recorded(Recorded::ValidateUnknownClass).2.to_string(),
    );
    let kcctl = Kcctl::for_server(&server);
    let file = |name: &str, config: &str| kcctl.write(name, config);
    let output = kcctl.run(&[
        "apply",
        "--dry-run",
        "-f",
        &file("a.json", r#"{"name":"a","config":{"connector.class":"X"}}"#),
    ]);
    let expected = "The configuration is not valid! Found 1 error.\nErrors\n  Invalid value abc for configuration linger.ms\n";
    assert_eq!((output.code, output.stdout.as_str()), (1, expected));
    let output = kcctl.run(&[
        "apply",
        "--dry-run",
        "-f",
        &file("b.json", r#"{"name":"b","config":{}}"#),
    ]);
    assert!(
        output
            .stdout
            .contains("\n  The configuration must contain the 'connector.class' field.\n"),
        "{output:?}"
    );
    let output = kcctl.run(&[
        "apply",
        "--dry-run",
        "-f",
        &file("c.json", r#"{"connector.class":"nope.Nope"}"#),
    ]);
    assert!(
        output
            .stderr
            .contains("The following connector type(s) are available:\n\n TYPE "),
        "{output:?}"
    );
    assert_eq!(output.code, 1);
}

#[test]
fn unknown_class_error_shows_the_fix_that_the_server_sends() {
    let server = RestServer::golden(&[Recorded::NoConnectors, Recorded::Plugins]);
    server.refuse_with_fix("POST /connectors", "unknown-class", "Install `%C3%A9.jar`.");
    let kcctl = Kcctl::for_server(&server);
    let file = kcctl.write(
        "x.json",
        r#"{"name":"x","config":{"connector.class":"nope.Nope"}}"#,
    );
    let output = kcctl.run(&["apply", "-f", &file]);
    assert!(
        output.stderr.ends_with("hint: Install `é.jar`.\n"),
        "{}",
        output.stderr
    );
}
