//! `patch offsets`, `reset offsets` and `delete offsets`.

use crate::grpc_server::GrpcServer;
use crate::kcctl::Kcctl;
use crate::recording::Recorded;
use crate::rest_server::RestServer;

const ONE: &str = r#"{"offsets":[{"partition":{"filename":"/data/in.txt"},"offset":{"position":4}}]}"#;

#[test]
fn patch_offsets_accepts_the_output_of_get_offsets() {
    let server = RestServer::golden(&[
        Recorded::SrcOffsets,
        Recorded::AlterSrcOffsets,
        Recorded::ResetSrcOffsets,
    ]);
    let kcctl = Kcctl::for_server(&server);
    let shown = kcctl.run(&["get", "offsets", "src"]).stdout.replace("14", "4");
    let file = kcctl.write("offsets.json", &shown);
    kcctl
        .run(&["patch", "offsets", "src", "-f", &file])
        .succeeds("The offsets for this connector have been altered successfully\n");
    kcctl
        .run(&["reset", "offsets", "src", "src"])
        .succeeds("src: The offsets for this connector have been reset successfully\n");
    let expected = ["PATCH /connectors/src/offsets", "DELETE /connectors/src/offsets"];
    assert_eq!(server.changes(), expected);
}

#[test]
fn patch_offsets_accepts_the_options_of_java_kcctl() {
    let server = GrpcServer::start();
    let kcctl = Kcctl::at(&server.url());
    let sink = [
        "--kafka-topic",
        "t",
        "--kafka-partition",
        "3",
        "--kafka-offset",
        "7",
    ];
    let source = [
        "--source-partition",
        r#"{"a":1}"#,
        "--source-offset",
        r#"{"b":2}"#,
    ];
    for options in [&sink[..], &source[..]] {
        let output = kcctl.run(&[&["patch", "offsets", "src"], options].concat());
        assert_eq!((output.code, output.stderr.as_str()), (0, ""));
    }
    let asked = server.asked();
    let changes = asked.iter().filter(|what| what.starts_with("alter"));
    let expected = [
        r#"alter offsets of src: {"kafka_topic":"t","kafka_partition":3} to {"kafka_offset":7}"#,
        r#"alter offsets of src: {"a":1} to {"b":2}"#,
    ];
    assert_eq!(changes.collect::<Vec<_>>(), expected);
    for wrong in [&sink[..4], &source[..2], &["--source-partition", "[]"], &[]] {
        let output = kcctl.run(&[&["patch", "offsets", "src"], wrong].concat());
        assert_eq!(output.code, 2, "{wrong:?}: {output:?}");
    }
}

#[test]
fn delete_offsets_resets_offsets_like_java_kcctl() {
    let server = RestServer::golden(&[Recorded::SrcOffsets, Recorded::ResetSrcOffsets]);
    Kcctl::for_server(&server)
        .run(&["delete", "offsets", "src"])
        .succeeds("The offsets for this connector have been reset successfully\n");
    assert_eq!(server.changes(), ["DELETE /connectors/src/offsets"]);
}

#[test]
fn offset_commands_work_over_grpc() {
    let server = GrpcServer::start();
    let kcctl = Kcctl::at(&server.url());
    let removal = r#"{"offsets":[{"partition":{"a":1},"offset":null},{"partition":{"a":2}}]}"#;
    for text in [ONE, removal] {
        let file = kcctl.write("offsets.json", text);
        let output = kcctl.run(&["patch", "offsets", "src", "-f", &file, "-o", "json"]);
        assert_eq!((output.code, output.stderr.as_str()), (0, ""));
        assert!(
            output.stdout.contains(r#""action" : "altered""#),
            "{}",
            output.stdout
        );
    }
    kcctl
        .run(&["reset", "offsets", "src"])
        .succeeds("src: The offsets for this connector have been reset successfully\n");
    let asked = server.asked();
    let changes: Vec<&str> = asked
        .iter()
        .map(String::as_str)
        .filter(|what| what.contains("offsets of"))
        .collect();
    let expected = [
        r#"alter offsets of src: {"filename":"/data/in.txt"} to {"position":4}"#,
        r#"alter offsets of src: {"a":1} to nothing, {"a":2} to nothing"#,
        "reset offsets of src",
    ];
    assert_eq!(changes, expected);
}

#[test]
fn offset_reset_of_a_running_connector_reports_the_server_error() {
    let server = RestServer::golden(&[Recorded::ResetRunningSrc]);
    let output = Kcctl::for_server(&server).run(&["reset", "offsets", "src", "snk"]);
    assert_eq!(output.code, 1);
    let expected = "error: connector \"src\" was not reset: Connectors must be in the STOPPED state";
    assert!(output.stderr.starts_with(expected), "{}", output.stderr);
}

#[test]
fn malformed_offsets_file_is_rejected_before_any_request() {
    let kcctl = Kcctl::at("http://localhost:1");
    let file = kcctl.write("offsets.json", "[]");
    let output = kcctl.run(&["patch", "offsets", "src", "-f", &file]);
    assert_eq!(output.code, 2);
    assert!(output.stderr.contains("is not valid JSON"), "{}", output.stderr);
}

#[test]
fn file_without_offsets_is_rejected() {
    let kcctl = Kcctl::at("http://localhost:1");
    let file = kcctl.write("offsets.json", r#"{"offsets":[]}"#);
    kcctl.run(&["patch", "offsets", "src", "-f", &file]).fails(
        2,
        "error: no offset was changed: `HOME/offsets.json` holds none\n\
         hint: save them with `kcctl get offsets` once the connector has committed some; `kcctl reset offsets` removes all\n",
    );
}
