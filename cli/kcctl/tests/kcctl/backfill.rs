//! `backfill`.

use serde_json::{Value, json};
use tonic::Status;
use towpath_wire::v1::TargetState;

use crate::grpc_server::GrpcServer;
use crate::kcctl::Kcctl;
use crate::rest_server::RestServer;

const ARGS: [&str; 5] = ["backfill", "a", "public.t", "--where", "id > 5"];

/// A server that lacks this route responds with 404, and kcctl then takes the steps itself.
const ROUTE: &str = "POST /connectors/a/backfill";

fn server(target: &str, implementation: &str, patch: (u16, &str)) -> RestServer {
    server_with(target, implementation, patch, ("topic.prefix", "db"))
}

fn server_with(
    target: &str,
    implementation: &str,
    patch: (u16, &str),
    (key, value): (&str, &str),
) -> RestServer {
    let server = RestServer::start();
    let get = |path: &str, body: Value| {
        server.answer(&format!("GET {path}"), 200, &body.to_string());
    };
    get("/", json!({"version": "4.3.1"}));
    let config = json!({"connector.class": "io.debezium.connector.postgresql.PostgresConnector", key: value});
    get("/connectors/a", json!({"name": "a", "config": config}));
    let listed = json!({"a": {"info": {"name": "a", "config": config}, "target_state": target}});
    get("/connectors?expand=info&expand=target_state", listed);
    // The status never shows the target state, as if no worker had been running the connector.
    for state in ["UNASSIGNED", "STOPPED"] {
        let tasks = Vec::from_iter((state != "STOPPED").then(|| json!({"id": 0, "state": "FAILED"})));
        let status = json!({"name": "a", "connector": {"state": state}, "tasks": tasks, "implementation": implementation});
        get("/connectors/a/status", status);
    }
    let offset = json!({"partition": {"server": "db"}, "offset": {"lsn": 7}});
    get("/connectors/a/offsets", json!({"offsets": [offset]}));
    server.answer(
        "PATCH /connectors/a/offsets",
        patch.0,
        &json!({"message": patch.1}).to_string(),
    );
    for verb in ["stop", "pause", "resume"] {
        server.answer(&format!("PUT /connectors/a/{verb}"), 202, "");
    }
    server
}

/// The signals in the offset that kcctl stored, which must have kept its position.
fn stored_signals(server: &RestServer) -> Value {
    let patch = server
        .asked()
        .into_iter()
        .find(|asked| asked.request == "PATCH /connectors/a/offsets");
    let body: Value = serde_json::from_str(&patch.unwrap().body).unwrap();
    let offset = &body["offsets"][0]["offset"];
    assert_eq!(offset["lsn"], 7);
    serde_json::from_str(offset["towpath_signals"].as_str().unwrap()).unwrap()
}

#[test]
fn backfill_adds_a_signal_to_the_offset_and_restores_the_target_state() {
    let server = server("PAUSED", "native", (200, "altered"));
    let output = Kcctl::for_server(&server).run(&ARGS);
    assert_eq!(output.code, 0, "{output:?}");
    assert!(output.stderr.contains("`kcctl pause connector a`"), "{output:?}");
    let changes = [
        ROUTE,
        "PUT /connectors/a/stop",
        "PATCH /connectors/a/offsets",
        "PUT /connectors/a/pause",
    ];
    assert_eq!(server.changes(), changes);
    let data = json!({"tables": ["public.t"], "condition": "id > 5"});
    assert_eq!(
        stored_signals(&server),
        json!([{"id": "backfill", "type": "backfill", "data": data}])
    );
}

#[test]
fn backfill_is_one_request_to_a_server_that_has_the_route() {
    let server = server("RUNNING", "native", (200, "altered"));
    server.answer(ROUTE, 202, r#"{"target_state": "PAUSED"}"#);
    let output = Kcctl::for_server(&server).run(&ARGS);
    assert!(
        output.code == 0 && output.stdout.contains("starts when the connector is resumed"),
        "{output:?}"
    );
    assert!(output.stderr.contains("the task had failed"), "{output:?}");
    assert_eq!(server.changes(), [ROUTE]);
    let body: Value = serde_json::from_str(&server.asked().last().unwrap().body).unwrap();
    assert_eq!(
        body,
        json!({"tables": ["public.t"], "condition": "id > 5", "cancel": false})
    );
}

#[test]
fn backfill_over_grpc_is_one_request_unless_the_server_lacks_the_method() {
    let denied = |action| {
        Err(Status::permission_denied(format!(
            "`{action}` needs the role admin"
        )))
    };
    for (answer, falls_back) in [
        (Ok(TargetState::Paused), false),
        (denied("connector.backfill"), false),
        (denied("unknown"), true),
        (Err(Status::unimplemented("")), true),
    ] {
        let server = GrpcServer::start();
        server.answer_backfill(answer.clone());
        let command = ["backfill", "src", "public.t", "--where", "id > 5"];
        let output = Kcctl::at(&server.url()).run(&command);
        let mut expected = vec![r#"backfill src ["public.t"] Some("id > 5")"#];
        // The first of kcctl's own steps reads the target state.
        expected.extend(falls_back.then_some("list"));
        assert_eq!(server.asked(), expected, "{output:?}");
        assert_eq!(
            output.stdout.contains("when the connector is resumed"),
            answer.is_ok()
        );
    }
}

#[test]
fn backfill_warns_that_a_lost_leader_may_have_left_the_connector_stopped() {
    let server = server("RUNNING", "native", (200, "altered"));
    server.answer(ROUTE, 503, r#"{"message": "the leader was lost"}"#);
    let output = Kcctl::for_server(&server).run(&ARGS);
    assert!(
        output.code == 1 && output.stderr.contains("may have left the connector stopped"),
        "{output:?}"
    );
}

#[test]
fn connector_is_resumed_after_a_rejected_backfill() {
    let server = server("RUNNING", "native", (400, "the table public.t has no key"));
    let output = Kcctl::for_server(&server).run(&ARGS);
    assert!(
        output.code == 1 && output.stderr.contains("has no key"),
        "{output:?}"
    );
    assert_eq!(server.changes().last().unwrap(), "PUT /connectors/a/resume");
}

#[test]
fn backfill_is_rejected_if_stopping_would_drop_the_replication_slot() {
    let server = server_with(
        "RUNNING",
        "native",
        (200, "altered"),
        ("slot.drop.on.stop", "true"),
    );
    let output = Kcctl::for_server(&server).run(&ARGS);
    assert!(
        output.code == 1 && output.stderr.contains("`slot.drop.on.stop`"),
        "{output:?}"
    );
    assert!(server.changes().is_empty());
}

#[test]
fn backfill_ignores_the_offset_of_a_previous_topic_prefix() {
    let server = server_with("RUNNING", "native", (200, "altered"), ("topic.prefix", "new"));
    let output = Kcctl::for_server(&server).run(&ARGS);
    assert!(
        output.code == 1 && output.stderr.contains("no offset yet"),
        "{output:?}"
    );
    assert_eq!(
        server.changes(),
        [ROUTE, "PUT /connectors/a/stop", "PUT /connectors/a/resume"]
    );
}

#[test]
fn backfill_is_rejected_for_a_java_connector() {
    let server = server("RUNNING", "java", (200, "altered"));
    let output = Kcctl::for_server(&server).run(&ARGS);
    assert!(
        output.code == 1 && output.stderr.contains("running in Java"),
        "{output:?}"
    );
    assert!(server.changes().is_empty());
}

#[test]
fn every_native_cdc_class_is_accepted_and_no_other() {
    for (class, code) in [
        ("io.debezium.connector.mysql.MySqlConnector", 0),
        ("MariaDbConnector", 0),
        ("MySql", 0),
        ("io.confluent.connect.jdbc.JdbcSourceConnector", 1),
    ] {
        let server = server_with("RUNNING", "native", (200, "altered"), ("connector.class", class));
        let output = Kcctl::for_server(&server).run(&["backfill", "a", "shop.t"]);
        assert_eq!(output.code, code, "{class}: {output:?}");
    }
}

#[test]
fn backfill_cancel_without_a_table_cancels_all_tables() {
    let server = server("RUNNING", "native", (200, "altered"));
    let output = Kcctl::for_server(&server).run(&["backfill", "a", "--cancel"]);
    assert!(
        output.code == 0 && output.stdout.contains("Canceled the backfill of all tables"),
        "{output:?}"
    );
    let data = json!({"tables": [], "condition": null});
    assert_eq!(
        stored_signals(&server),
        json!([{"id": "backfill", "type": "cancel-backfill", "data": data}])
    );
}
