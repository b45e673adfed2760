//! Tests of connector logs and task load over REST and gRPC.

use serde_json::json;
use towpath_types::{ConnectorName, UnitId};
use towpath_wire::v1;
use towpath_wire::v1::monitoring_client::MonitoringClient;

use crate::cluster::{Cluster, DEADLINE};
use crate::grpc::channel;
use crate::worker::{ScriptedWorker, WorkerOptions};
use crate::worker_log::PUSHES_OUT;

fn task(number: u32) -> UnitId {
    UnitId::task(&ConnectorName::new("orders").unwrap(), number)
}

fn messages(lines: &[v1::LogLine]) -> Vec<String> {
    let shown = |line: &v1::LogLine| format!("{} {}", line.worker, line.message);
    lines.iter().map(shown).collect()
}

async fn next(lines: &mut tonic::Streaming<v1::LogLines>) -> v1::LogLines {
    tokio::time::timeout(DEADLINE, lines.message())
        .await
        .expect("lines in time")
        .unwrap()
        .expect("a stream")
}

/// Reads until `count` lines have arrived.
async fn collect(stream: &mut tonic::Streaming<v1::LogLines>, count: usize) -> (Vec<String>, v1::LogLines) {
    let mut lines = Vec::new();
    loop {
        let answer = next(stream).await;
        lines.extend(messages(&answer.lines));
        if lines.len() >= count {
            return (lines, answer);
        }
    }
}

#[tokio::test]
async fn logs_of_all_workers_are_merged() {
    let (cluster, first) = Cluster::with_worker().await;
    let second = cluster.join("worker-2:8083").await;
    cluster.create("orders").await;
    for message in ["a", "b", "c"] {
        first.log(&task(0), message).await;
        second.log(&task(1), message).await;
    }
    let logs = cluster.get("/connectors/orders/logs").await;
    let lines = logs.body["lines"].as_array().unwrap();
    let order: Vec<_> = lines.iter().map(|line| &line["message"]).collect();
    assert_eq!(order, ["a", "a", "b", "b", "c", "c"], "by time: {logs:?}");
    assert_eq!(
        lines[0],
        json!({"time": "1970-01-01T00:00:01.000Z", "level": "INFO", "worker": "worker-1:8083", "task": 0,
               "target": "scripted", "message": "a", "fields": {"n": "1"}})
    );
    let newest = cluster.get("/connectors/orders/logs?task=1&tail=2").await;
    let newest: Vec<_> = newest.body["lines"]
        .as_array()
        .unwrap()
        .iter()
        .map(|line| &line["message"])
        .cloned()
        .collect();
    assert_eq!(newest, ["b", "c"]);

    let unknown = cluster.get("/connectors/nope/logs").await;
    unknown.assert_error(404, "Connector nope not found");
    let wrong = cluster.get("/connectors/orders/logs?tail=few").await;
    wrong.assert_error(400, "The parameter `tail` has to be a number, but it is `few`");
    let wrong = cluster.get("/connectors/orders/logs?after=x").await;
    assert_eq!(wrong.status, 400, "{wrong:?}");
    cluster.stop().await;
}

#[tokio::test]
async fn log_follow_delivers_each_line_of_every_worker_once() {
    let (cluster, first) = Cluster::with_worker().await;
    cluster.create("orders").await;
    first.log(&task(0), "old").await;
    first.log(&task(0), "there").await;
    let mut client = MonitoringClient::new(channel(&cluster).await);
    let request = v1::ReadLogsRequest {
        connector: "orders".to_owned(),
        tail: Some(1),
        follow: true,
        ..v1::ReadLogsRequest::default()
    };
    let mut stream = client.read_logs(request.clone()).await.unwrap().into_inner();
    let (lines, _) = collect(&mut stream, 1).await;
    assert_eq!(lines, ["worker-1:8083 there"]);
    // The task moves to a newly joined worker.
    let second = cluster.join("worker-2:8083").await;
    first.log(&task(0), "stopped").await;
    let (lines, _) = collect(&mut stream, 1).await;
    assert_eq!(lines, ["worker-1:8083 stopped"]);
    second.log(&task(0), "started").await;
    let (lines, last) = collect(&mut stream, 1).await;
    assert_eq!(lines, ["worker-2:8083 started"]);
    drop(stream);

    // Resume from the last position, as a client does after a leader change.
    first.log(&task(1), "meanwhile").await;
    let request = v1::ReadLogsRequest {
        read: last.read,
        ..request
    };
    let mut stream = client.read_logs(request).await.unwrap().into_inner();
    let (lines, _) = collect(&mut stream, 1).await;
    assert_eq!(lines, ["worker-1:8083 meanwhile"]);
    cluster.stop().await;
}

#[tokio::test]
async fn rest_log_long_poll_returns_the_next_line() {
    let (cluster, worker) = Cluster::with_worker().await;
    cluster.create("orders").await;
    worker.log(&task(0), "first").await;
    let read = cluster.get("/connectors/orders/logs").await;
    let after = read.body["after"][0].as_str().unwrap().to_owned();
    let path = format!("/connectors/orders/logs?after={after}");
    assert_eq!(cluster.get(&path).await.body["lines"], json!([]));
    let path = format!("{path}&wait_ms=5000");
    let first = task(0);
    let (answer, ()) = tokio::join!(cluster.get(&path), worker.log(&first, "second"));
    assert_eq!(answer.body["lines"][0]["message"], "second");
    assert_ne!(answer.body["after"][0], after);
    cluster.stop().await;
}

#[tokio::test]
async fn resumed_rest_log_read_returns_new_lines_and_reports_gaps() {
    let (cluster, first) = Cluster::with_worker().await;
    cluster.create("orders").await;
    first.log(&task(0), "old").await;
    let read = cluster.get("/connectors/orders/logs").await;
    let after = read.body["after"][0].as_str().unwrap();
    let second = cluster.join("worker-2:8083").await;
    second.log(&task(0), "moved").await;
    first.log(&task(1), PUSHES_OUT).await;
    let path = format!("/connectors/orders/logs?after={after}");
    let read = cluster.get(&path).await.body;
    let lines = read["lines"].as_array().unwrap().iter();
    let mut lines: Vec<_> = lines.map(|line| line["message"].as_str().unwrap()).collect();
    lines.sort_unstable();
    assert_eq!(lines, ["moved", PUSHES_OUT]);
    assert_eq!(
        read["missing"],
        json!([{"worker": "worker-1:8083", "reason": "it logs more than it keeps"}])
    );
    cluster.stop().await;
}

#[tokio::test]
async fn load_and_logs_name_a_worker_that_answers_with_an_error() {
    let (cluster, worker) = Cluster::with_worker().await;
    cluster.create("orders").await;
    cluster.wait_until_running("orders", 1).await;
    let old = WorkerOptions {
        knows_monitoring: false,
        ..WorkerOptions::named("worker-0:8083")
    };
    let _old = ScriptedWorker::start(cluster.grpc, old).await;
    let load = cluster.get("/load").await.body;
    let orders = &load["connectors"][0];
    assert_eq!(
        (&orders["name"], &orders["type"], &orders["state"]),
        (&json!("orders"), &json!("source"), &json!("RUNNING"))
    );
    assert_eq!(orders["tasks"][0]["worker"], "worker-1:8083");
    assert_eq!(
        orders["tasks"][0]["load"],
        json!({"records_in": 10, "records_out": 9, "in_per_second": 2.5, "out_per_second": 0.0, "errors": 1,
               "retries": 0, "lag": 7})
    );
    let workers = &load["workers"];
    assert_eq!(
        (&workers[0]["name"], &workers[0]["process"]),
        (&json!("worker-0:8083"), &json!(null))
    );
    let problem = workers[0]["problem"].as_str().unwrap();
    assert!(
        problem.contains("is it older than the control plane?"),
        "{problem}"
    );
    assert_eq!(
        workers[1]["process"],
        json!({"uptime_ms": 60_000, "memory_bytes": 50_000_000, "cpu_ms": null})
    );

    let logs = cluster.get("/connectors/orders/logs").await.body;
    assert_eq!(logs["missing"][0]["worker"], "worker-0:8083");
    let mut client = MonitoringClient::new(channel(&cluster).await);
    let load = client.get_load(v1::GetLoadRequest {}).await.unwrap().into_inner();
    assert_eq!(load.connectors[0].tasks[0].load.as_ref().unwrap().records_in, 10);
    drop(worker);
    cluster.stop().await;
}
