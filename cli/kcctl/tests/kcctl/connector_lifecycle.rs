//! `pause`, `resume`, `stop`, `delete`, `restart` and `patch`.

use crate::kcctl::Kcctl;
use crate::recording::{Recorded, recorded};
use crate::rest_server::RestServer;

#[test]
fn connectors_are_paused_resumed_stopped_and_deleted() {
    let server = RestServer::golden(&[
        Recorded::DeleteBrandnew,
        Recorded::PauseSrc,
        Recorded::ResumeSrc,
        Recorded::StopSrc,
        Recorded::StopSnk,
        Recorded::DeleteSnk,
    ]);
    let kcctl = Kcctl::for_server(&server);
    kcctl
        .run(&["pause", "connector", "src"])
        .succeeds("Paused connector src\n");
    kcctl
        .run(&["resume", "connectors", "src"])
        .succeeds("Resumed connector src\n");
    kcctl
        .run(&["stop", "connectors", "src", "snk", "src"])
        .succeeds("Stopped connector src\nStopped connector snk\n");
    kcctl
        .run(&["delete", "connector", "brandnew"])
        .succeeds("Deleted connector brandnew\n");
    let expected = [
        "PUT /connectors/src/pause",
        "PUT /connectors/src/resume",
        "PUT /connectors/src/stop",
        "PUT /connectors/snk/stop",
        "DELETE /connectors/brandnew",
    ];
    assert_eq!(server.changes(), expected);
}

#[test]
fn stop_waits_until_tasks_are_gone_and_offsets_are_readable() {
    let server = RestServer::golden(&[
        Recorded::StopSrc,
        Recorded::SrcStatus,
        Recorded::SrcStatusStopped,
        Recorded::SrcOffsets,
    ]);
    let kcctl = Kcctl::for_server(&server);
    kcctl
        .run(&["stop", "connector", "src"])
        .succeeds("Stopped connector src\n");
    let asked: Vec<String> = server.asked().into_iter().map(|asked| asked.request).collect();
    let expected = [
        "GET /",
        "PUT /connectors/src/stop",
        "GET /connectors/src/status",
        "GET /connectors/src/status",
        "GET /connectors/src/readiness",
        "GET /connectors/src/offsets",
    ];
    assert_eq!(asked, expected);
}

#[test]
fn stop_times_out_if_a_task_keeps_running() {
    let server = RestServer::golden(&[Recorded::StopSrc, Recorded::SrcStatus]);
    let kcctl = Kcctl::for_server(&server);
    let output = kcctl.run(&["stop", "connector", "src", "--timeout", "300ms"]);
    assert_eq!(output.code, 1);
    let expected = "error: connector \"src\" was not stopped: it did not stop within 300ms \
                    (1 task(s) left)\n";
    assert!(output.stderr.starts_with(expected), "{}", output.stderr);
    kcctl
        .run(&["stop", "connector", "src", "--no-wait"])
        .succeeds("Stopped connector src\n");
}

#[test]
fn delete_selects_connectors_by_regex() {
    let server = RestServer::golden(&[Recorded::Names, Recorded::DeleteSrc, Recorded::DeleteSnk]);
    let kcctl = Kcctl::for_server(&server);
    kcctl
        .run(&["delete", "connectors", "--reg-exp", "s..", "snk"])
        .succeeds("Deleted connector snk\nDeleted connector src\n");
    let output = kcctl.run(&["delete", "connectors", "-e", "x+"]);
    assert_eq!(
        (output.code, output.stderr.as_str()),
        (0, "warning: no connector matches `x+`\n")
    );
}

#[test]
fn names_are_encoded_in_the_path() {
    let server = RestServer::golden(&[Recorded::DeleteNameWithSpace]);
    Kcctl::for_server(&server)
        .run(&["delete", "connector", "with space"])
        .succeeds("Deleted connector with space\n");
}

#[test]
fn name_unsupported_by_kafka_connect_fails_with_a_hint() {
    let server = RestServer::golden(&[Recorded::DeleteNameWithSlash]);
    let output = Kcctl::for_server(&server).run(&["delete", "connector", "with/slash"]);
    assert_eq!(output.code, 1);
    assert!(
        output.stderr.contains("takes no `/`, `%` or `\\` in a name"),
        "{}",
        output.stderr
    );
}

#[test]
fn command_stops_at_the_first_failure_and_lists_remaining_connectors() {
    let server = RestServer::golden(&[Recorded::PauseSrc, Recorded::PauseNope]);
    let output = Kcctl::for_server(&server).run(&["pause", "connectors", "src", "nope", "snk"]);
    assert_eq!(
        (output.code, output.stdout.as_str()),
        (1, "Paused connector src\n")
    );
    assert_eq!(
        output.stderr,
        "error: connector \"nope\" was not paused: Unknown connector nope\n\
         paused: 1 (src); not paused: 2 (nope, snk)\n\
         hint: `kcctl get connectors` lists the available connectors\n"
    );
    assert_eq!(
        server.changes(),
        ["PUT /connectors/src/pause", "PUT /connectors/nope/pause"]
    );
}

#[test]
fn an_unknown_connector_is_not_deleted() {
    let server = RestServer::golden(&[Recorded::DeleteBrandnewAgain]);
    Kcctl::for_server(&server)
        .run(&["delete", "connector", "brandnew"])
        .fails(
            1,
            "error: connector \"brandnew\" was not deleted: Connector brandnew not found\n\
         hint: `kcctl get connectors` lists the available connectors\n",
        );
}

#[test]
fn delete_without_a_resource_type_is_a_usage_error() {
    let kcctl = Kcctl::at("http://localhost:1");
    let expected = "error: To delete a connector, use 'delete connector' instead of 'delete'\n";
    kcctl.run(&["delete"]).fails(2, expected);
    kcctl.run(&["delete", "orders"]).fails(2, expected);
}

#[test]
fn restart_reports_the_number_of_restarted_tasks() {
    let server = RestServer::golden(&[Recorded::RestartSrc, Recorded::RestartSrcTask]);
    let restarting = recorded(Recorded::RestartSrcWithTasks).2.to_string();
    server.answer(
        "POST /connectors/src/restart?includeTasks=true&onlyFailed=false",
        202,
        &restarting,
    );
    let nothing_failed = recorded(Recorded::RestartSrcOnlyFailed).2.to_string();
    server.answer(
        "POST /connectors/src/restart?includeTasks=true&onlyFailed=true",
        202,
        &nothing_failed,
    );
    let kcctl = Kcctl::for_server(&server);
    kcctl
        .run(&["restart", "connector", "src"])
        .succeeds("Restarted connector src\n");
    kcctl
        .run(&["restart", "connectors", "-t", "all", "src"])
        .succeeds("Restarted connector src and 1 task(s)\n");
    kcctl
        .run(&["restart", "connector", "--tasks=FAILED", "src"])
        .succeeds("Restarted connector src and 0 task(s)\n");
    kcctl
        .run(&["restart", "task", "src/0"])
        .succeeds("Restarted task src/0\n");
}

#[test]
fn restart_rejects_unknown_and_malformed_task_names() {
    let server = RestServer::golden(&[Recorded::RestartUnknownTask]);
    let kcctl = Kcctl::for_server(&server);
    kcctl
        .run(&["restart", "task", "src/9"])
        .fails(1, "error: Unknown task: src-9\n");
    let output = kcctl.run(&["restart", "task", "src"]);
    assert_eq!(output.code, 2);
    assert!(
        output
            .stderr
            .contains("Invalid connector/task name, expecting format 'connector-name/task-id'")
    );
}

#[test]
fn patch_sends_only_the_changes_and_describes_the_result() {
    let server = RestServer::golden(&[
        Recorded::Src,
        Recorded::SrcStatus,
        Recorded::SrcTopics,
        Recorded::PatchSrc,
    ]);
    let output = Kcctl::for_server(&server).run(&[
        "patch",
        "connector",
        "src",
        "-s",
        "y=2",
        "--set",
        "z=a=b",
        "-r",
        "x",
    ]);
    assert_eq!(output.code, 0, "{output:?}");
    assert!(
        output
            .stdout
            .starts_with("New connector configuration:\nName:       src\n"),
        "{}",
        output.stdout
    );
    let patch = server
        .asked()
        .into_iter()
        .find(|asked| asked.request.starts_with("PATCH"))
        .unwrap();
    assert_eq!(patch.body, r#"{"y":"2","z":"a=b","x":null}"#);
}

#[test]
fn patch_falls_back_to_put_if_the_server_does_not_support_it() {
    let server = RestServer::golden(&[
        Recorded::Src,
        Recorded::SrcConfig,
        Recorded::SrcStatus,
        Recorded::SrcTopics,
        Recorded::PutSrc,
    ]);
    server.answer(
        "PATCH /connectors/src/config",
        405,
        r#"{"error_code":405,"message":"HTTP 405 Method Not Allowed"}"#,
    );
    let output =
        Kcctl::for_server(&server).run(&["patch", "connector", "src", "-s", "file=/x", "-r", "topic"]);
    assert_eq!(output.code, 0, "{output:?}");
    let put = server
        .asked()
        .into_iter()
        .find(|asked| asked.request.starts_with("PUT"))
        .unwrap();
    let body: serde_json::Value = serde_json::from_str(&put.body).unwrap();
    assert_eq!((body["file"].as_str(), body.get("topic")), (Some("/x"), None));
    assert_eq!(body["connector.class"], "FileStreamSource");
}

#[test]
fn a_patch_without_a_change_is_a_usage_error() {
    Kcctl::at("http://localhost:1")
        .run(&["patch", "connector", "src"])
        .fails(
            2,
            "error: Missing required arguments: please enter at least one parameter to set or remove\n",
        );
}

#[test]
fn json_output_lists_completed_actions_after_a_failure() {
    let server = RestServer::golden(&[Recorded::PauseSrc, Recorded::PauseNope]);
    let output = Kcctl::for_server(&server).run(&["pause", "connectors", "src", "nope", "-o", "json"]);
    assert_eq!(output.code, 1);
    assert_eq!(
        output.stdout,
        "[ {\n  \"name\" : \"src\",\n  \"action\" : \"paused\"\n} ]\n"
    );
    assert!(
        output
            .stderr
            .starts_with("error: connector \"nope\" was not paused")
    );
}

#[test]
fn quiet_flag_suppresses_confirmations_but_not_data() {
    let server = RestServer::golden(&[Recorded::Statuses, Recorded::PauseSrc]);
    let kcctl = Kcctl::for_server(&server);
    kcctl.run(&["-q", "pause", "connector", "src"]).succeeds("");
    assert!(
        kcctl
            .run(&["get", "connectors", "--quiet"])
            .stdout
            .contains("NAME"),
        "data is not noise"
    );
}
