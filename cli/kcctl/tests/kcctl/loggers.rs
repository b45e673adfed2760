//! `get loggers`, `get logger` and `patch logger`.

use crate::grpc_server::GrpcServer;
use crate::kcctl::Kcctl;
use crate::rest_server::RestServer;

const LEVELS: &str = r#"{"org.acme":{"level":"DEBUG","last_modified":1795373652677},"root":{"level":"WARN","last_modified":null}}"#;

#[test]
fn get_loggers_shows_kafka_connect_log_levels() {
    let server = RestServer::start();
    server.answer("GET /admin/loggers", 200, LEVELS).answer(
        "GET /admin/loggers/root",
        200,
        r#"{"level":"WARN","last_modified":null}"#,
    );
    let kcctl = Kcctl::for_server(&server);
    let all = "\n LOGGER     LEVEL\n org.acme   DEBUG\n root       WARN\n\n";
    kcctl.run(&["get", "loggers"]).succeeds(all);
    kcctl.run(&["get", "logger", "all"]).succeeds(all);
    kcctl
        .run(&["get", "logger", "root"])
        .succeeds("\n LOGGER   LEVEL\n root     WARN\n\n");
}

#[test]
fn a_level_is_changed_on_one_worker_or_on_all() {
    let server = RestServer::start();
    server
        .answer(
            "PUT /admin/loggers/org?scope=worker",
            200,
            r#"["org.acme","org.other"]"#,
        )
        .answer("PUT /admin/loggers/root?scope=worker", 200, "[]")
        .answer("GET /", 200, r#"{"version":"3.7.0"}"#)
        .answer("PUT /admin/loggers/org?scope=cluster", 204, "");
    let kcctl = Kcctl::for_server(&server);
    kcctl
        .run(&["patch", "logger", "org", "-l", "debug"])
        .succeeds("org.acme\norg.other\n");
    kcctl
        .run(&["patch", "logger", "root", "-l", "INFO", "-s", "worker"])
        .succeeds("Nothing to change: root has the level INFO already\n");
    kcctl
        .run(&["patch", "logger", "org", "--level", "WARN", "--scope", "cluster"])
        .succeeds("Updated log level\n");
}

#[test]
fn logger_commands_work_over_grpc() {
    let server = GrpcServer::start();
    let kcctl = Kcctl::at(&server.url());
    kcctl
        .run(&["get", "loggers"])
        .succeeds("\n LOGGER         LEVEL\n root           INFO\n towpath_jdbc   DEBUG\n\n");
    kcctl
        .run(&["get", "logger", "nope"])
        .fails(1, "error: Logger nope not found.\n");
    kcctl
        .run(&["patch", "logger", "towpath_jdbc", "-l", "TRACE"])
        .succeeds("towpath_jdbc\n");
    assert_eq!(
        server.asked(),
        ["list loggers", "list loggers", "log towpath_jdbc TRACE"]
    );
}
