//! `logs` and `top`.

use serde_json::{Value, json};

use crate::grpc_server::GrpcServer;
use crate::kcctl::Kcctl;
use crate::rest_server::RestServer;

const FIRST: &str =
    "2023-11-14T22:13:20.001Z  INFO w1:8083 orders towpath_jdbc: connector started retry_ms=500\n";
const SECOND: &str = "2023-11-14T22:13:20.002Z  WARN w1:8083 orders/0 towpath_jdbc: the database\\u{1b}[2J is away retry_ms=500\n";
const THIRD: &str =
    "2023-11-14T22:13:20.003Z ERROR w1:8083 orders/0 towpath_jdbc: a.B: no\n        at x retry_ms=500\n";
const MISSING: &str = "warning: lines of worker w2:8083 are missing: it is older\n";

#[test]
fn logs_prints_lines_with_control_characters_escaped() {
    let server = GrpcServer::start();
    let output =
        Kcctl::at(&server.url()).run(&["logs", "orders", "--tail", "9", "--since", "2h", "--task", "0"]);
    assert_eq!(output.stdout, format!("{FIRST}{SECOND}{THIRD}"));
    assert_eq!((output.code, output.stderr.as_str()), (0, MISSING));
    assert_eq!(
        server.asked(),
        ["logs orders task Some(0) tail Some(9) age Some(7200000) after None"]
    );
}

#[test]
fn logs_follow_prints_each_line_once_across_leader_changes() {
    let server = GrpcServer::start();
    let output = Kcctl::at(&server.url()).run(&["logs", "-f", "orders", "--tail", "5"]);
    assert_eq!(output.stdout, format!("{FIRST}{SECOND}{THIRD}"));
    assert_eq!(output.code, 1);
    assert!(
        output.stderr.ends_with("error: Connector orders not found\n")
            && output.stderr.contains("another node leads"),
        "{}",
        output.stderr
    );
    let asked = server.asked();
    let after: Vec<_> = asked
        .iter()
        .filter_map(|asked| asked.split(" tail ").nth(1))
        .collect();
    assert_eq!(
        after,
        [
            "Some(5) age None after None",
            "None age None after Some(1)",
            "None age None after Some(2)",
            "None age None after Some(3)"
        ]
    );
}

#[test]
fn logs_json_output_has_one_object_per_line() {
    let server = GrpcServer::start();
    let output = Kcctl::at(&server.url()).run(&["logs", "orders", "-o", "json", "-q"]);
    let lines: Vec<Value> = output
        .stdout
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(lines.len(), 3);
    assert_eq!(
        lines[1],
        json!({"time": "2023-11-14T22:13:20.002Z", "level": "WARN", "worker": "w1:8083", "task": 0,
               "target": "towpath_jdbc", "message": "the database\u{1b}[2J is away", "fields": {"retry_ms": "500"}})
    );
}

#[test]
fn logs_command_works_over_rest() {
    let server = RestServer::start();
    let body = r#"{"lines":[{"time":"2023-11-14T22:13:20.001Z","level":"INFO","worker":"w1:8083","task":null,
        "target":"towpath_jdbc","message":"connector started","fields":{"retry_ms":"500"}}],
        "after":["f00.1.w1:8083"],"missing":[]}"#;
    server.answer("GET /connectors/a%2Fb/logs?tail=3", 200, body);
    let output = Kcctl::for_server(&server).run(&["logs", "a/b", "--tail", "3"]);
    output.succeeds(&FIRST.replace(" orders ", " a/b "));
}

#[test]
fn logs_and_top_are_unsupported_on_kafka_connect() {
    let server = RestServer::golden(&[]);
    for args in [
        &["logs", "src"][..],
        &["logs", "-f", "src"],
        &["top"],
        &["top", "--workers"],
    ] {
        let output = Kcctl::for_server(&server).run(args);
        assert_eq!(output.code, 1, "{args:?}");
        let wanted = "is only available in Towpath, but http://CLUSTER is plain Kafka Connect or an older \
        Towpath\nhint: ";
        assert!(output.stderr.contains(wanted), "{args:?}: {}", output.stderr);
    }
}

#[test]
fn top_prints_a_single_table_without_a_terminal() {
    let server = GrpcServer::start();
    let kcctl = Kcctl::at(&server.url());
    kcctl.run(&["top"]).succeeds(
        "\n NAME    TYPE    STATE    TASKS      IN/S  OUT/S  LAG  ERRORS  RETRIES\n \
         orders  source  RUNNING  2 RUNNING  1234   12.3    -       2        1\n\n",
    );
    kcctl.run(&["top", "--tasks", "orders", "--sort", "in"]).succeeds(
        "\n NAME      STATE    WORKER   IN/S  OUT/S  LAG  ERRORS  RETRIES\n \
         orders/0  RUNNING  w1:8083  1234   12.3    -       2        1\n \
         orders/1  RUNNING  w1:8083     -      -    -       -        -\n\n",
    );
    let output = kcctl.run(&["top", "--workers", "-o", "json"]);
    assert_eq!(
        serde_json::from_str::<Value>(&output.stdout).unwrap(),
        json!([{"name": "w1:8083", "version": "0.1.0", "state": "LIVE", "units": 3, "in_per_second": 1234.5,
                "out_per_second": 12.3, "errors": 2, "memory_bytes": 61_234_567, "cpu_percent": 10.0,
                "plugin_memory_bytes": null, "problem": null}])
    );
}

#[test]
fn non_interactive_top_shows_current_rates_not_minute_averages() {
    let server = RestServer::start();
    for (uptime_ms, records) in [(10_000, 500), (11_000, 600)] {
        let task = json!({"task": 0, "state": "RUNNING", "worker": "w1", "load": {
            "records_in": records, "records_out": records, "in_per_second": 13.0, "out_per_second": 13.0,
            "errors": 0, "retries": 0, "lag": null}});
        let load = json!({
            "connectors": [{"name": "a", "type": "source", "state": "RUNNING", "tasks": [task]}],
            "workers": [{"name": "w1", "version": "0.1.0", "state": "LIVE", "units": 2, "problem": null,
                         "process": {"uptime_ms": uptime_ms, "memory_bytes": null, "cpu_ms": null}}]});
        server.answer("GET /load", 200, &load.to_string());
    }
    let output = Kcctl::for_server(&server).run(&["top", "-o", "json"]);
    let rows: Value = serde_json::from_str(&output.stdout).unwrap();
    assert_eq!(rows[0]["out_per_second"], json!(100.0));
}

#[test]
fn top_rejects_an_unknown_connector_or_inapplicable_sort_key() {
    let server = GrpcServer::start();
    let kcctl = Kcctl::at(&server.url());
    kcctl
        .run(&["top", "nope"])
        .fails(1, "error: Connector nope not found\n");
    let output = kcctl.run(&["top", "--sort", "memory"]);
    assert_eq!(output.code, 2);
    assert!(
        output.stderr.contains("memory and cpu need `--workers`"),
        "{}",
        output.stderr
    );
}
