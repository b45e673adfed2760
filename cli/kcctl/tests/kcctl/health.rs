//! `get`, `describe` and `apply` show the server's health verdict.

use serde_json::{Value, json};

use crate::kcctl::Kcctl;
use crate::recording::Recorded;
use crate::rest_server::RestServer;

const VERDICTS: &str = "GET /connectors?expand=health";
const REASON: &str = "src is degraded: `tables`: matches no\\u{1b}[2J table; add the schema";
const NOTICE: &str = "warning: src: `typo`: unknown key\n";

fn healthy(is_partial: bool) -> Value {
    json!({"name": "src", "verdict": "healthy", "reasons": [], "is_partial": is_partial})
}

/// A verdict with control characters in its reason, and a notice.
fn degraded() -> Value {
    let reasons = json!([
        {"code": "missing-input", "severity": "degraded", "message": "matches no\u{1b}[2J\ntable",
         "fix": "add the schema", "key": "tables", "tasks": [0, 2], "since_ms": 1_700_000_000_000_i64},
        {"code": "setting", "severity": "notice", "message": "unknown key", "fix": "", "key": "typo", "tasks": [],
         "since_ms": null},
    ]);
    json!({"name": "src", "verdict": "degraded", "reasons": reasons, "is_partial": false})
}

fn queue_verdict(server: &RestServer, health: &Value) {
    server.answer(VERDICTS, 200, &json!({"src": {"health": health}}).to_string());
}

/// A server with the RUNNING connector `src`, whose tasks are in `task_state`.
fn server(task_count: u32, task_state: &str) -> RestServer {
    let server = RestServer::golden(&[]);
    let tasks = Vec::from_iter((0..task_count).map(|id| json!({"id": id, "state": task_state})));
    let status = json!({"name": "src", "connector": {"state": "RUNNING"}, "tasks": tasks, "type": "source"});
    let info = json!({"name": "src", "config": {"name": "src", "connector.class": "X"}});
    for (part, value) in [("status", status), ("info", info)] {
        let listed = json!({"src": {part: value}}).to_string();
        server.answer(&format!("GET /connectors?expand={part}"), 200, &listed);
    }
    server
}

fn apply_unchanged(server: &RestServer, options: &[&str]) -> (i32, String) {
    let document = r#"{"name":"src","connector.class":"X"}"#;
    let command = [&["apply", "-f", "-"][..], options].concat();
    let output = Kcctl::for_server(server).run_with(&command, document, &[]);
    assert_eq!(output.stdout, "Connector src is unchanged\n");
    (output.code, output.stderr)
}

#[test]
fn starting_tasks_are_not_called_unassigned_except_in_json() {
    let server = server(2, "UNASSIGNED");
    let mut health = healthy(true);
    health["starting"] = json!([{"task": 1, "worker_id": "w2:8083"}, {"task": 2, "worker_id": "w2:8083"}]);
    queue_verdict(&server, &health);
    let kcctl = Kcctl::for_server(&server);

    let table = kcctl.run(&["get", "connectors"]).stdout;
    assert!(
        table.contains("0: UNASSIGNED, 1: STARTING, 2: STARTING"),
        "{table}"
    );
    let document = kcctl.run(&["get", "connectors", "-o", "json"]).stdout;
    assert!(!document.contains("STARTING"), "{document}");
}

#[test]
fn get_connectors_appends_the_verdict_and_still_wraps_the_tasks() {
    let server = server(7, "RUNNING");
    queue_verdict(&server, &degraded());
    let kcctl = Kcctl::for_server(&server);
    kcctl.run(&["get", "connectors"]).succeeds(
        "
 NAME   TYPE     STATE     TASKS                                                                     HEALTH     REASON
 src    source   RUNNING   0: RUNNING, 1: RUNNING, 2: RUNNING, 3: RUNNING, 4: RUNNING, 5: RUNNING,   degraded   \
`tables`: matches no\\u{1b}[2J table
                           6: RUNNING

",
    );
    let listed = kcctl.run(&["get", "connectors", "-o", "json"]).stdout;
    let listed: Value = serde_json::from_str(&listed).unwrap();
    let fields: Vec<_> = listed[0].as_object().unwrap().keys().collect();
    assert_eq!(fields, ["name", "connector", "tasks", "type", "health"]);
    assert_eq!(listed[0]["health"], degraded());
}

#[test]
fn get_connectors_succeeds_if_the_verdicts_are_missing_or_cannot_be_read() {
    let without = Kcctl::for_server(&server(1, "RUNNING")).run(&["get", "connectors"]);
    for (status, body, warnings) in [
        (200, r#"{"src":{}}"#, 0),
        (200, r#"["src"]"#, 0),
        (500, r#"{"message":"Request timed out"}"#, 1),
    ] {
        let server = server(1, "RUNNING");
        server.answer(VERDICTS, status, body);
        let output = Kcctl::for_server(&server).run(&["get", "connectors"]);
        assert_eq!(
            (output.code, &output.stdout, output.stderr.lines().count()),
            (0, &without.stdout, warnings),
            "{body}"
        );
    }
}

#[test]
fn describe_leads_with_the_verdict_and_prints_only_the_warnings_that_it_lacks() {
    let server = RestServer::golden(&[Recorded::Src, Recorded::SrcStatus, Recorded::SrcTopics]);
    server.answer("GET /connectors/src/health", 200, &degraded().to_string());
    let warnings =
        ["typo", "other"].map(|key| json!({"key": key, "message": "unknown key", "kind": "UNKNOWN"}));
    let answer = json!({"warnings": warnings}).to_string();
    server.answer("GET /connectors/src/warnings", 200, &answer);
    let kcctl = Kcctl::for_server(&server);
    let output = kcctl.run(&["describe", "connector", "src"]);
    let expected = "Name:       src
Health:     degraded
  degraded: `tables`: matches no\\u{1b}[2J table
    Fix:    add the schema
    Tasks:  0, 2
    Since:  2023-11-14T22:13:20.000Z
  notice: `typo`: unknown key
Type:       source
";
    assert!(output.stdout.starts_with(expected), "{}", output.stdout);
    assert_eq!(output.stderr, "warning: src: `other`: unknown key\n");
    let exported = kcctl.run(&["describe", "connector", "src", "-o", "json"]).stdout;
    let document: Value = serde_json::from_str(&exported).unwrap();
    assert_eq!(
        (&document["warnings"], &document["health"]),
        (&json!(warnings), &degraded())
    );
    // An export can still be applied without a warning about an unknown field.
    server.answer("GET /connectors?expand=info", 200, r#"["src"]"#);
    kcctl
        .run_with(&["apply", "-f", "-"], &exported, &[])
        .succeeds("Connector src is unchanged\n");
}

#[test]
fn apply_prints_the_warnings_and_the_verdict_of_an_unchanged_connector() {
    let server = server(1, "RUNNING");
    queue_verdict(&server, &degraded());
    let expected = format!("{NOTICE}warning: {REASON}\n");
    assert_eq!(apply_unchanged(&server, &[]), (0, expected));
}

#[test]
fn reason_names_its_key_even_if_the_message_has_a_longer_key() {
    let mut health = degraded();
    health["reasons"] = json!([
        {"code": "setting", "severity": "degraded", "message": "Did you mean `tables`? It has no effect.",
         "fix": "rename it", "key": "table", "tasks": [], "since_ms": null},
    ]);
    let server = server(1, "RUNNING");
    queue_verdict(&server, &health);
    let expected = "warning: src is degraded: `table`: Did you mean `tables`? It has no effect; rename it\n";
    assert_eq!(apply_unchanged(&server, &[]), (0, expected.to_owned()));
}

#[test]
fn apply_wait_shows_the_verdict_once_it_is_complete() {
    let server = server(1, "RUNNING");
    for health in [healthy(true), degraded(), healthy(false), healthy(true)] {
        queue_verdict(&server, &health);
    }
    for expected in [
        &format!("{NOTICE}warning: {REASON}\n"),
        "Connector src is healthy\n",
        "Connector src is healthy (partial: a worker has not reported)\n",
    ] {
        let output = apply_unchanged(&server, &["--wait", "--timeout", "2s"]);
        assert_eq!(output, (0, expected.to_owned()));
    }
}

#[test]
fn apply_wait_names_the_reasons_in_a_timeout() {
    let server = server(1, "UNASSIGNED");
    queue_verdict(&server, &degraded());
    let (code, stderr) = apply_unchanged(&server, &["--wait", "--timeout", "2s"]);
    let expected = format!("after 2s, task 0 is UNASSIGNED\n{REASON}\n");
    assert!(code == 1 && stderr.contains(&expected), "{stderr}");
}

fn queue_readiness(server: &RestServer, is_current: bool, pending: &[&str]) {
    let pending = Vec::from_iter(
        pending
            .iter()
            .map(|activity| json!({"task": 0, "activity": activity})),
    );
    let readiness = json!({"name": "src", "is_current": is_current, "pending": pending, "is_partial": false});
    server.answer("GET /connectors/src/readiness", 200, &readiness.to_string());
}

fn queue_task_state(server: &RestServer, state: &str) {
    let tasks = json!([{"id": 0, "state": state}]);
    let status = json!({"name": "src", "connector": {"state": "RUNNING"}, "tasks": tasks, "type": "source"});
    server.answer(
        "GET /connectors?expand=status",
        200,
        &json!({"src": {"status": status}}).to_string(),
    );
}

#[test]
fn apply_wait_names_what_a_running_task_waits_for() {
    let server = server(1, "RUNNING");
    queue_readiness(&server, true, &["waiting for its partitions"]);
    let (code, stderr) = apply_unchanged(&server, &["--wait", "--timeout", "2s"]);
    assert!(
        code == 1 && stderr.contains("after 2s, task 0 is waiting for its partitions"),
        "{stderr}"
    );
}

#[test]
fn apply_wait_ignores_the_failure_of_an_earlier_configuration() {
    let server = server(1, "FAILED");
    for state in ["FAILED", "RUNNING"] {
        queue_task_state(&server, state);
    }
    for is_current in [false, false, true] {
        queue_readiness(&server, is_current, &[]);
    }
    assert_eq!(apply_unchanged(&server, &["--wait"]), (0, String::new()));
}

#[test]
fn get_connectors_does_not_show_a_failed_task_that_the_verdict_has_seen_replaced() {
    let server = server(1, "FAILED");
    queue_task_state(&server, "RESTARTING");
    queue_verdict(&server, &healthy(true));
    let stdout = Kcctl::for_server(&server).run(&["get", "connectors"]).stdout;
    assert!(
        stdout.contains("0: RESTARTING") && stdout.contains("healthy (partial)"),
        "{stdout}"
    );
}
