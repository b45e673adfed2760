//! `replicate --wait` with a topic per table.

use std::time::Duration;

use serde_json::{Value, json};
use towpath_testkit::wait_until;
use towpath_wire::v1;

use crate::kcctl::{Kcctl, Output, interrupt};
use crate::rest_server::RestServer;

const COMMAND: [&str; 6] = [
    "replicate",
    "shop",
    "--from=postgresql://cdc@db/shop",
    "--to=postgresql://app@db/copy",
    "--topic-per-table",
    "--wait",
];
const DESCRIBE: &str = "GET /pipelines/shop";

/// A server whose source task has each of these states and traces for one poll.
fn server(tasks: &[(&str, Option<&str>)]) -> RestServer {
    let server = RestServer::start();
    let connectors =
        ["shop-source", "shop-sink"].map(|name| json!({"name": name, "action": "CREATE", "config": []}));
    let plan = json!({"is_valid": true, "findings": [], "script": "", "connectors": connectors, "tables": ["public.empty", "public.orders"]});
    server.answer("PUT /pipelines/shop", 200, &plan.to_string());
    let tasks = tasks.iter().map(|task| ("shop-source", *task));
    for (name, (state, trace)) in tasks.chain([("shop-sink", ("RUNNING", None))]) {
        let task = json!({"id": 0, "state": state, "trace": trace});
        let status = json!({"name": name, "connector": {"state": "RUNNING"}, "tasks": [task]});
        server.answer(
            &format!("GET /connectors/{name}/status"),
            200,
            &status.to_string(),
        );
    }
    server
}

/// The pipeline is complete if it has `committed_age_ms`.
fn pipeline(rows: u64, committed_age_ms: Option<u64>) -> Value {
    let records = |(name, read): (&str, u64)| v1::TableRecords {
        names: vec![name.to_owned()],
        read,
        committed: read,
    };
    let target = v1::PipelineTarget {
        sink: "shop-sink".to_owned(),
        tables: Vec::from(["public.empty", "public.orders"].map(|name| v1::CopyTable {
            name: name.to_owned(),
            loaded_rows: rows,
            ..Default::default()
        })),
        topics: Some(v1::TopicProgress {
            committed_age_ms,
            tables: [("public.orders", rows), ("public.gone", 1), ("public.empty", 0)]
                .map(records)
                .into(),
            error: None,
        }),
        ..Default::default()
    };
    json!(v1::Pipeline {
        source: "shop-source".to_owned(),
        is_complete: committed_age_ms.is_some(),
        targets: vec![target],
        ..Default::default()
    })
}

fn wait(server: &RestServer, polls: impl IntoIterator<Item = Value>) -> Output {
    for pipeline in polls {
        server.answer(DESCRIBE, 200, &pipeline.to_string());
    }
    Kcctl::for_server(server).run(&[&COMMAND[..], &["--timeout", "2s"]].concat())
}

fn assert_fails(output: &Output, parts: &[&str]) {
    assert!(
        output.code == 1 && parts.iter().all(|part| output.stderr.contains(part)),
        "{output:?}"
    );
}

#[test]
fn wait_needs_a_commit_from_after_its_start() {
    let server = server(&[("RUNNING", None)]);
    let output = wait(
        &server,
        [
            pipeline(2, None),
            pipeline(3, Some(60_000)),
            pipeline(5, Some(10)),
        ],
    );
    let copied = "Table public.empty is empty; its first row will create its copy\nCopied table public.orders (5 records)\n";
    assert!(output.code == 0 && output.stdout.contains(copied), "{output:?}");
    assert_eq!(server.changes(), ["PUT /pipelines/shop"]);
}

#[tokio::test]
async fn wait_ends_on_ctrl_c() {
    let server = server(&[("RUNNING", None)]);
    server.answer(DESCRIBE, 200, &pipeline(2, None).to_string());
    let kcctl = Kcctl::for_server(&server);
    let child = kcctl.spawn(&COMMAND, "", &[]);
    let has_polled = || std::future::ready(server.asked().iter().any(|asked| asked.request == DESCRIBE));
    wait_until("a poll", Duration::from_secs(60), has_polled)
        .await
        .unwrap();
    interrupt(&child);
    assert_fails(&kcctl.output_of(child), &["interrupted"]);
}

#[test]
fn wait_fails_with_the_trace_of_a_failed_task() {
    let output = wait(
        &server(&[("FAILED", Some("no login\nCaused by: refused"))]),
        [pipeline(0, None)],
    );
    assert_fails(
        &output,
        &[
            "task 0 of connector \"shop-source\" has failed",
            "Caused by: refused",
        ],
    );
}

#[test]
fn wait_does_not_succeed_while_a_task_reports_a_problem() {
    let output = wait(
        &server(&[("RUNNING", Some("public.log has no key"))]),
        [pipeline(5, Some(0))],
    );
    assert_fails(&output, &["the copy is not complete", "public.log has no key"]);
}

#[test]
fn wait_times_out_if_the_progress_is_unknown() {
    let mut unknown = pipeline(0, None);
    unknown["targets"][0]["topics"]["error"] = json!("upgrade the worker");
    assert_fails(
        &wait(&server(&[("RUNNING", None)]), [unknown]),
        &["upgrade the worker"],
    );
}

#[test]
fn wait_outlasts_the_timeout_while_a_reload_waits_for_a_running_backfill() {
    let mut tasks = vec![("RUNNING", Some("the reload of public.log is waiting")); 6];
    tasks.push(("RUNNING", None));
    let polls = (1..=7).map(|rows| pipeline(rows, (rows == 7).then_some(0)));
    let output = wait(&server(&tasks), polls);
    assert_eq!(output.code, 0, "{output:?}");
}
