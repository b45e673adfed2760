//! Error handling and error messages.

use crate::kcctl::Kcctl;
use crate::recording::Recorded;
use crate::rest_server::RestServer;

const OLD: &str = r#"{"version":"2.8.1","commit":"c","kafka_cluster_id":"k"}"#;

/// Returns a URL on which nothing is listening.
fn unused_url(scheme: &str) -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    format!("{scheme}://{}", listener.local_addr().unwrap())
}

#[test]
fn connection_error_names_the_cluster_url() {
    for scheme in ["http", "grpc"] {
        let output = Kcctl::at(&unused_url(scheme)).run(&["info"]);
        assert_eq!((output.code, output.stdout.as_str()), (1, ""));
        let expected =
            "error: Couldn't connect to Kafka Connect API at http://CLUSTER.\nhint: Connection refused";
        assert!(output.stderr.starts_with(expected), "{scheme}: {}", output.stderr);
    }
}

#[test]
fn unauthorized_response_is_reported_with_a_hint() {
    let server = RestServer::start();
    server.answer("GET /", 401, "User cannot access the resource.");
    let output = Kcctl::for_server(&server).run(&["info"]);
    assert_eq!(output.code, 1);
    assert!(
        output
            .stderr
            .starts_with("error: The configured user is unauthorized to run this command.\nhint: set user")
    );
}

#[test]
fn request_is_retried_during_a_rebalance() {
    let server = RestServer::golden(&[]);
    let conflict =
        r#"{"error_code":409,"message":"Cannot complete request momentarily due to stale configuration"}"#;
    let expected =
        r#"{"error_code":500,"message":"Request cannot be completed because a rebalance is expected"}"#;
    server.answer("PUT /connectors/src/pause", 409, conflict);
    server.answer("PUT /connectors/src/pause", 500, expected);
    server.answer("PUT /connectors/src/pause", 202, "");
    Kcctl::for_server(&server)
        .run(&["pause", "connector", "src"])
        .succeeds("Paused connector src\n");
    assert_eq!(server.changes().len(), 3);
}

#[test]
fn rebalance_error_is_reported_after_the_timeout() {
    let server = RestServer::golden(&[]);
    server.answer(
        "PUT /connectors/src/pause",
        409,
        r#"{"error_code":409,"message":"no leader"}"#,
    );
    let output = Kcctl::for_server(&server).run(&["pause", "connector", "src", "--timeout", "1s"]);
    output.fails(1, "error: connector \"src\" was not paused: no leader\n");
    assert!(server.changes().len() > 1);
}

#[test]
fn rejected_run_is_not_retried_whatever_its_message() {
    let server = RestServer::golden(&[]);
    server.refuse("POST /connectors/src/runs", 409, "run-rejected", "reworded");
    let output = Kcctl::for_server(&server).run(&["run", "src"]);
    output.fails(1, "error: reworded\n");
    assert_eq!(server.changes().len(), 1);
}

#[test]
fn request_to_an_unresponsive_server_times_out() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let kcctl = Kcctl::at(&format!("http://{}", listener.local_addr().unwrap()));
    kcctl.run(&["--timeout", "200ms", "info"]).fails(
        1,
        "error: http://CLUSTER did not answer within 200ms\n\
         hint: give it more time with `--timeout`, for example `--timeout 5m`\n",
    );
}

#[test]
fn server_that_is_not_kafka_connect_is_reported() {
    let server = RestServer::start();
    server.answer("GET /", 200, "<html>welcome</html>").answer(
        "GET /connectors?expand=status",
        404,
        "<html>no</html>",
    );
    let kcctl = Kcctl::for_server(&server);
    for command in [&["info"][..], &["get", "connectors"]] {
        let output = kcctl.run(command);
        assert_eq!(output.code, 1);
        assert!(
            output
                .stderr
                .starts_with("error: http://CLUSTER did not respond like a Kafka Connect API ("),
            "{output:?}"
        );
    }
}

#[test]
fn commands_unsupported_by_an_old_server_fail_before_any_change() {
    let server = RestServer::start();
    server.answer("GET /", 200, OLD);
    let kcctl = Kcctl::for_server(&server);
    let refused: [(&[&str], &str); 8] = [
        (
            &["stop", "connector", "a"],
            "Stopping connectors requires at least Kafka Connect 3.5. Current version: 2.8",
        ),
        (
            &["get", "offsets", "a"],
            "Reading connector offsets requires at least Kafka Connect 3.5. Current version: 2.8",
        ),
        (
            &[
                "patch",
                "offsets",
                "a",
                "--source-partition",
                "{}",
                "--source-offset",
                "{}",
            ],
            "Patching connector offsets requires at least Kafka Connect 3.6. Current version: 2.8",
        ),
        (
            &["delete", "offsets", "a"],
            "Deleting connector offsets requires at least Kafka Connect 3.6. Current version: 2.8",
        ),
        (
            &["patch", "logger", "a", "-l", "INFO", "-s", "cluster"],
            "Cluster-wide logging adjustments requires at least Kafka Connect 3.7. Current version: 2.8",
        ),
        (
            &["get", "plugins", "-t", "converter"],
            "Listing plugins other than source and sink requires at least Kafka Connect 3.2. Current version: 2.8",
        ),
        (
            &["describe", "plugin", "a"],
            "This command requires at least Kafka Connect 3.2. Current version: 2.8",
        ),
        (
            &["restart", "connector", "-t", "all", "a"],
            "Restarting tasks en masse requires at least Kafka Connect 3.0. Current version: 2.8",
        ),
    ];
    for (command, message) in refused {
        let output = kcctl.run(command);
        assert_eq!((output.code, output.stdout.as_str()), (1, ""));
        assert!(
            output.stderr.starts_with(&format!("error: {message}\n")),
            "{}",
            output.stderr
        );
    }
    assert_eq!(server.changes(), [""; 0]);
}

#[test]
fn invalid_arguments_are_a_usage_error() {
    let kcctl = Kcctl::at("http://localhost:1");
    let commands: [&[&str]; 12] = [
        &[],
        &["nonsense"],
        &["get"],
        &["get", "nonsense"],
        &["get", "connectors", "-o", "xml"],
        &["get", "plugins", "-t", "nonsense"],
        &["pause", "connector"],
        &["delete", "connector"],
        &["restart", "connector", "-t", "some", "a"],
        &["describe", "connector", "-e"],
        &["--timeout", "soon", "info"],
        &["apply"],
    ];
    for command in commands {
        let output = kcctl.run(command);
        assert_eq!(
            (output.code, output.stdout.as_str()),
            (2, ""),
            "{command:?}: {output:?}"
        );
    }
    let output = kcctl.run(&["pause", "connector", "-e", "("]);
    assert_eq!(output.code, 2, "{output:?}");
    assert!(
        output
            .stderr
            .starts_with("error: the pattern `(` cannot be used: "),
        "{}",
        output.stderr
    );
    let output = Kcctl::at("ftp://localhost").run(&["info"]);
    assert_eq!(output.code, 2, "{output:?}");
}

#[test]
fn help_and_version_go_to_standard_output() {
    let kcctl = Kcctl::bare();
    let version = match option_env!("TOWPATH_COMMIT").and_then(|hash| hash.get(..16)) {
        Some(commit) => format!("kcctl {} ({commit})\n", env!("CARGO_PKG_VERSION")),
        None => format!("kcctl {}\n", env!("CARGO_PKG_VERSION")),
    };
    kcctl.run(&["--version"]).succeeds(&version);
    kcctl.run(&["-V"]).succeeds(&version);
    let commands: [&[&str]; 5] = [
        &["-h"],
        &["help"],
        &["help", "get", "connectors"],
        &["apply", "--help"],
        &["config", "set-context", "-h"],
    ];
    for command in commands {
        let output = kcctl.run(command);
        assert_eq!((output.code, output.stderr.as_str()), (0, ""), "{command:?}");
        assert!(
            output.stdout.contains("Usage: kcctl"),
            "{command:?}: {}",
            output.stdout
        );
        assert!(
            !output.stdout.contains("-name-completions"),
            "hidden: {}",
            output.stdout
        );
    }
}

#[test]
fn closed_stdout_pipe_is_not_an_error() {
    use std::process::{Command, Stdio};
    let server = RestServer::golden(&[Recorded::Plugins]);
    let mut child = Command::new(env!("CARGO_BIN_EXE_kcctl"))
        .args(["--cluster", &server.url(), "get", "plugins"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();
    assert_eq!(
        (
            output.status.code(),
            String::from_utf8_lossy(&output.stderr).as_ref()
        ),
        (Some(0), "")
    );
}

#[test]
fn early_413_response_to_a_large_body_is_reported() {
    let server = RestServer::golden(&[Recorded::NoConnectors]);
    let kcctl = Kcctl::for_server(&server);
    let value = "x".repeat(11_000_000);
    let file = kcctl.write(
        "large.json",
        &format!(r#"{{"name":"a","config":{{"connector.class":"X","b":"{value}"}}}}"#),
    );
    let output = kcctl.run(&["apply", "-f", &file]);
    assert_eq!(output.code, 1);
    assert!(
        output.stderr.contains("HTTP 413 Request Entity Too Large"),
        "{}",
        output.stderr
    );
}

#[test]
fn a_stray_word_after_replicate_is_hidden_but_explained() {
    let output = Kcctl::bare().run(&["replicate", "shop", "--tables", "orders", "customers"]);
    assert_eq!(output.code, 2);
    assert!(
        output.stderr.contains("separate tables with commas"),
        "{output:?}"
    );
    assert!(!output.stderr.contains("customers"), "{output:?}");
}
