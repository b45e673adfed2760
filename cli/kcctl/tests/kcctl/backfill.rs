//! `backfill`.

use serde_json::{Value, json};
use tonic::Status;
use towpath_wire::v1::TargetState;

use crate::grpc_server::GrpcServer;
use crate::kcctl::Kcctl;
use crate::rest_server::RestServer;

const ARGS: [&str; 5] = ["backfill", "a", "public.t", "--where", "id > 5"];

const ROUTE: &str = "POST /connectors/a/backfill";
const POSTGRES: &str = "io.debezium.connector.postgresql.PostgresConnector";
const RUNNING: &str = r#"{"target_state": "RUNNING"}"#;

/// A server with one connector, whose task has failed.
fn server(class: &str, implementation: &str) -> RestServer {
    let server = RestServer::start();
    let get = |path: &str, body: Value| {
        server.answer(&format!("GET {path}"), 200, &body.to_string());
    };
    get("/", json!({"version": "4.3.1"}));
    get(
        "/connectors/a",
        json!({"name": "a", "config": {"connector.class": class}}),
    );
    let tasks = json!([{"id": 0, "state": "FAILED"}]);
    let status = json!({"name": "a", "connector": {"state": "RUNNING"}, "tasks": tasks, "implementation": implementation});
    get("/connectors/a/status", status);
    server
}

fn requested(server: &RestServer) -> Value {
    serde_json::from_str(&server.asked().last().unwrap().body).unwrap()
}

#[test]
fn backfill_is_one_request() {
    let server = server(POSTGRES, "native");
    server.answer(ROUTE, 202, r#"{"target_state": "PAUSED"}"#);
    let output = Kcctl::for_server(&server).run(&ARGS);
    assert!(
        output.code == 0 && output.stdout.contains("starts when the connector is resumed"),
        "{output:?}"
    );
    assert!(output.stderr.contains("the task had failed"), "{output:?}");
    assert_eq!(server.changes(), [ROUTE]);
    assert_eq!(
        requested(&server),
        json!({"tables": ["public.t"], "condition": "id > 5", "cancel": false})
    );
}

#[test]
fn server_without_the_route_gets_no_other_change_and_the_remedy_is_named() {
    let server = server(POSTGRES, "native");
    let output = Kcctl::for_server(&server).run(&ARGS);
    assert!(
        output.code == 1 && output.stderr.contains("upgrade Towpath's control plane"),
        "{output:?}"
    );
    assert_eq!(server.changes(), [ROUTE]);
}

#[test]
fn backfill_over_grpc_is_one_request() {
    let denied = Status::permission_denied("`connector.backfill` needs the role admin");
    for (answer, code, text) in [
        (Ok(TargetState::Paused), 0, "when the connector is resumed"),
        (Err(denied), 1, "needs the role admin"),
        (
            Err(Status::unimplemented("")),
            1,
            "upgrade Towpath's control plane",
        ),
    ] {
        let server = GrpcServer::start();
        server.answer_backfill(answer);
        let command = ["backfill", "src", "public.t", "--where", "id > 5"];
        let output = Kcctl::at(&server.url()).run(&command);
        assert_eq!(server.asked(), [r#"backfill src ["public.t"] Some("id > 5")"#]);
        assert!(
            output.code == code && format!("{}{}", output.stdout, output.stderr).contains(text),
            "{output:?}"
        );
    }
}

#[test]
fn backfill_warns_that_a_lost_leader_may_have_left_the_connector_stopped() {
    let server = server(POSTGRES, "native");
    server.answer(ROUTE, 503, r#"{"message": "the leader was lost"}"#);
    let output = Kcctl::for_server(&server).run(&ARGS);
    assert!(
        output.code == 1 && output.stderr.contains("may have left the connector stopped"),
        "{output:?}"
    );
}

#[test]
fn backfill_is_rejected_for_a_java_connector() {
    let server = server(POSTGRES, "java");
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
        let server = server(class, "native");
        server.answer(ROUTE, 202, RUNNING);
        let output = Kcctl::for_server(&server).run(&["backfill", "a", "shop.t"]);
        assert_eq!(output.code, code, "{class}: {output:?}");
    }
}

#[test]
fn backfill_cancel_without_a_table_cancels_all_tables() {
    let server = server(POSTGRES, "native");
    server.answer(ROUTE, 202, RUNNING);
    let output = Kcctl::for_server(&server).run(&["backfill", "a", "--cancel"]);
    assert!(
        output.code == 0 && output.stdout.contains("Canceled the backfill of all tables"),
        "{output:?}"
    );
    assert_eq!(
        requested(&server),
        json!({"tables": [], "condition": null, "cancel": true})
    );
}
