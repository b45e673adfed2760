//! Configuration warnings go to standard error, and leave standard output and the exit code as they are.

use serde_json::{Value, json};

use crate::kcctl::Kcctl;
use crate::recording::Recorded;
use crate::rest_server::RestServer;

const WARNINGS: &str = "GET /connectors/src/warnings";
const VALIDATE: &str = "PUT /connector-plugins/X/config/validate";
const PRINTED: &str = "warning: src: `a\\u{1b}[2J b`: unknown key\n";

/// A key with control characters, and a kind that only a newer server has.
fn warning() -> Value {
    json!({"key": "a\u{1b}[2J\nb", "message": "unknown key", "kind": "FUTURE"})
}

fn server() -> RestServer {
    let server = RestServer::golden(&[
        Recorded::NoConnectors,
        Recorded::CreateSrc,
        Recorded::Src,
        Recorded::SrcStatus,
        Recorded::SrcTopics,
    ]);
    server.answer("PATCH /connectors/src/config", 200, "{}");
    server
}

fn file(kcctl: &Kcctl) -> String {
    kcctl.write("src.json", r#"{"name":"src","config":{"connector.class":"X"}}"#)
}

#[test]
fn apply_patch_and_describe_print_warnings_and_the_same_output() {
    let (silent, warning_server) = (server(), server());
    warning_server.answer(WARNINGS, 200, &json!({"warnings": [warning()]}).to_string());
    let (before, after) = (Kcctl::for_server(&silent), Kcctl::for_server(&warning_server));
    let file = file(&before);
    for command in [
        &["apply", "-f", &file][..],
        &["patch", "connector", "src", "-s", "a=b"],
        &["describe", "connector", "src"],
    ] {
        let (without, with) = (before.run(command), after.run(command));
        assert_eq!((without.code, without.stderr.as_str()), (0, ""), "{command:?}");
        assert_eq!(
            (with.code, with.stdout, with.stderr.as_str()),
            (0, without.stdout, PRINTED)
        );
    }
    let output = after.run(&["describe", "connector", "src", "-o", "json"]);
    let document: Value = serde_json::from_str(&output.stdout).unwrap();
    assert_eq!(document["warnings"][0]["key"], warning()["key"]);
}

#[test]
fn dry_run_prints_connector_warnings_but_not_worker_warnings() {
    let server = server();
    let inherited = json!({"key": "producer.x", "message": "does nothing", "kind": "WORKER"});
    let answer = json!({"error_count": 0, "warnings": [warning(), inherited]});
    server.answer(VALIDATE, 200, &answer.to_string());
    let kcctl = Kcctl::for_server(&server);
    let output = kcctl.run(&["apply", "-f", &file(&kcctl), "--dry-run"]);
    assert_eq!(
        (output.code, output.stdout.as_str(), output.stderr.as_str()),
        (0, "The configuration is valid!\n", PRINTED)
    );
}

/// A validation result whose only error is a conflict with another connector.
pub(crate) fn conflict() -> String {
    let error = "`slot` is in use: connector \"other\" uses the same slot";
    let configs = json!([{"value": {"name": "slot", "errors": [error]}}]);
    json!({"error_count": 1, "configs": configs, "error_codes": {error: "resource-in-use"}}).to_string()
}

#[test]
fn dry_run_reports_a_conflict_as_a_warning_only_if_the_connector_will_not_run() {
    let server = server();
    server.answer(VALIDATE, 200, &conflict());
    let kcctl = Kcctl::for_server(&server);
    for (field, state, schedule, code) in [
        ("state", "stopped", "", 0),
        ("initial_state", "STOPPED", "", 0),
        ("state", "paused", "", 1),
        ("state", "stopped", "0 0 * * *", 1),
    ] {
        let config = json!({"connector.class": "X", "run.schedule": schedule});
        let document = json!({"name": "src", field: state, "config": config});
        let file = kcctl.write("src.json", &document.to_string());
        let output = kcctl.run(&["apply", "-f", &file, "--dry-run"]);
        let shown = if code == 0 { &output.stderr } else { &output.stdout };
        assert!(
            output.code == code && shown.contains("uses the same slot"),
            "{document}: {output:?}"
        );
    }
}

#[test]
fn a_connector_counts_as_applied_if_its_warnings_cannot_be_read() {
    let server = server();
    server.answer(WARNINGS, 500, r#"{"message": "Request timed out"}"#);
    let kcctl = Kcctl::for_server(&server);
    let output = kcctl.run(&["apply", "-f", &file(&kcctl)]);
    assert_eq!(
        (output.code, output.stdout.as_str()),
        (0, "Created connector src\n")
    );
    assert!(
        output.stderr.contains("could not check the settings"),
        "{output:?}"
    );
}

/// A Towpath whose validation returns a warning and an error about `password`.
fn validating_server(change_status: u16) -> RestServer {
    let server = RestServer::start();
    let config = |a: &str| json!({"connector.class": "X", "name": "src", "a": a, "b": "kept"});
    let history =
        [1, 2].map(|revision| json!({"revision": revision, "config": config(&revision.to_string())}));
    let errors = json!([{"value": {"name": "password", "errors": ["login failed"]}}]);
    for (request, body) in [
        ("GET /", json!({"version": "4.3.1", "towpath_version": "0.1.0"})),
        ("GET /connectors?expand=info", json!({})),
        (
            "GET /connectors/src",
            json!({"name": "src", "config": config("2")}),
        ),
        ("GET /connectors/src/history", json!(history)),
        (WARNINGS, json!({"warnings": [warning()]})),
        (
            VALIDATE,
            json!({"error_count": 1, "configs": errors, "warnings": [warning()]}),
        ),
    ] {
        server.answer(request, 200, &body.to_string());
    }
    for request in ["POST /connectors", "PATCH /connectors/src/config"] {
        server.answer(request, change_status, r#"{"message":"login failed"}"#);
    }
    server
}

#[test]
fn changes_print_each_validation_warning_once_whether_or_not_they_succeed() {
    let (accepting, rejecting) = (validating_server(200), validating_server(400));
    let kcctl = Kcctl::for_server(&accepting);
    for command in [
        &["apply", "-f", &file(&kcctl)][..],
        &["patch", "connector", "src", "-s", "a=1"],
        &["rollback", "src"],
    ] {
        let output = kcctl.run(command);
        assert_eq!((output.code, output.stderr.as_str()), (0, PRINTED), "{command:?}");
        let output = Kcctl::for_server(&rejecting).run(command);
        assert!(
            output.code == 1
                && output.stderr.starts_with(PRINTED)
                && output.stderr.contains("login failed\nCheck `password`.\n"),
            "{output:?}"
        );
    }
    let validated = rejecting
        .asked()
        .into_iter()
        .rfind(|asked| asked.request == VALIDATE);
    assert_eq!(
        serde_json::from_str::<Value>(&validated.unwrap().body).unwrap(),
        json!({"connector.class": "X", "name": "src", "a": "1", "b": "kept"})
    );
}
