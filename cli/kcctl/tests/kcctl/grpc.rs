//! The same commands over gRPC.

use crate::grpc_server::GrpcServer;
use crate::kcctl::Kcctl;
use crate::recording::{Recorded, recorded};
use crate::rest_server::RestServer;

/// A REST server with the same data as [`GrpcServer`].
fn rest_server() -> RestServer {
    let rest = RestServer::golden(&[
        Recorded::Plugins,
        Recorded::FileSourceKeys,
        Recorded::UnknownPluginKeys,
        Recorded::Names,
        Recorded::Statuses,
        Recorded::Src,
        Recorded::SrcStatus,
        Recorded::SrcTasks,
        Recorded::SrcTopics,
        Recorded::SrcOffsets,
        Recorded::Snk,
        Recorded::SnkStatus,
        Recorded::SnkTasks,
        Recorded::SnkTopics,
        Recorded::Nope,
        Recorded::NopeStatus,
        Recorded::NopeTopics,
        Recorded::PatchSrc,
        Recorded::DeleteBrandnew,
        Recorded::DeleteBrandnewAgain,
        Recorded::PauseSrc,
        Recorded::ResumeSrc,
        Recorded::PauseNope,
        Recorded::RestartNopeTask,
        Recorded::RestartUnknownTask,
        Recorded::RestartSrc,
        Recorded::RestartSrcTask,
        Recorded::StopSrc,
        Recorded::SnkOffsets,
        Recorded::DeleteSrc,
    ]);
    for (tasks, n) in [
        ("false", Recorded::RestartSrcWithTasks),
        ("true", Recorded::RestartSrcOnlyFailed),
    ] {
        let request = format!("POST /connectors/src/restart?includeTasks=true&onlyFailed={tasks}");
        rest.answer(&request, 202, &recorded(n).2.to_string());
    }
    rest
}

#[test]
fn output_is_identical_over_grpc_and_rest() {
    let grpc = GrpcServer::start();
    let rest = rest_server();
    rest.answer("GET /connectors/snk/diagnostics", 200, crate::diagnostics::REST);
    let commands = [
        "info",
        "info -o json",
        "get connectors",
        "get connectors -o json",
        "get connectors -o yaml",
        "get plugins",
        "get plugins -t source -o json",
        "get offsets src snk",
        "get offsets src snk -o table",
        "describe connector src snk --tasks-config",
        "describe connector src -o json --tasks-config",
        "describe connectors -e s.* -o yaml",
        "describe connector nope",
        "describe plugin FileStreamSource",
        "describe plugin FileStreamSource -o json",
        "describe plugin nope.Nope",
        "pause connector src",
        "pause connector src nope",
        "resume connector src",
        "stop connector src --no-wait",
        "restart connector src",
        "restart connector src -t all",
        "restart connector src -t failed -o json",
        "restart task src/0",
        "restart task src/9",
        "restart task nope/0",
        "patch connector src -s y=2 -r x",
        "delete connector src",
        "delete connector brandnew-not",
        "task-name-completions",
        "plugin-name-completions",
    ];
    rest.answer(
        "DELETE /connectors/brandnew-not",
        404,
        r#"{"error_code":404,"message":"Connector brandnew-not not found"}"#,
    );
    for command in commands {
        let args: Vec<&str> = command.split(' ').collect();
        let (over_grpc, over_rest) = (
            Kcctl::at(&grpc.url()).run(&args),
            Kcctl::for_server(&rest).run(&args),
        );
        assert!(
            !over_rest.stdout.is_empty() || !over_rest.stderr.is_empty(),
            "{command}: {over_rest:?}"
        );
        assert_eq!(over_grpc, over_rest, "{command}");
    }
}

#[test]
fn documents_are_applied_over_grpc() {
    let server = GrpcServer::start();
    let kcctl = Kcctl::at(&server.url());
    let file = kcctl.write(
        "all.yaml",
        "name: new\nconfig: {connector.class: X}\ninitial_state: paused\n---\nname: src\nconfig: {connector.class: X}\n",
    );
    kcctl
        .run(&["apply", "-f", &file])
        .succeeds("Created connector new\nUpdated connector src\n");
    assert_eq!(
        server.asked(),
        [
            "list",
            "list workers",
            "validate X",
            "create new TARGET_STATE_PAUSED",
            "validate X",
            "put_config src"
        ]
    );
    let file = kcctl.write(
        "nope.json",
        r#"{"name":"x","config":{"connector.class":"nope.Nope"}}"#,
    );
    let output = kcctl.run(&["apply", "-f", &file]);
    assert_eq!(output.code, 1);
    assert!(
        output
            .stderr
            .contains("Specified class isn't a valid connector type."),
        "{}",
        output.stderr
    );
    let output = kcctl.run(&["apply", "-f", &file, "--dry-run"]);
    assert!(
        output
            .stdout
            .starts_with("The configuration is not valid! Found 4 errors.\n"),
        "{output:?}"
    );
    assert_eq!(server.asked().last().unwrap(), "validate Nope");
}

#[test]
fn patch_sends_key_removals_over_grpc() {
    let server = GrpcServer::start();
    assert_eq!(
        Kcctl::at(&server.url())
            .run(&["patch", "connector", "src", "-s", "a=1", "-r", "b"])
            .code,
        0
    );
    assert_eq!(
        server.asked()[..2],
        ["validate FileStreamSource", "patch_config a=1,b=<removed> src"]
    );
}

#[test]
fn conflicting_change_is_retried_over_grpc() {
    let server = GrpcServer::start();
    server.refuse(2);
    Kcctl::at(&server.url())
        .run(&["pause", "connector", "src"])
        .succeeds("Paused connector src\n");
    assert_eq!(server.asked(), ["pause src"; 3]);
}

#[test]
fn credentials_are_sent_over_grpc() {
    let server = GrpcServer::start();
    let url = server.url().replace("grpc://", "grpc://Aladdin:open%20sesame@");
    assert_eq!(Kcctl::at(&url).run(&["info"]).code, 0);
    assert_eq!(
        server.authorization().as_deref(),
        Some("Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==")
    );
}

#[test]
fn grpc_request_to_a_rest_port_fails_without_hanging() {
    let rest = RestServer::golden(&[]);
    let output = Kcctl::at(&rest.url().replace("http://", "grpc://")).run(&["info"]);
    assert_eq!((output.code, output.stdout.as_str()), (1, ""), "{output:?}");
    assert!(
        output.stderr.starts_with("error: ") && output.stderr.contains("hint: "),
        "{}",
        output.stderr
    );
}
