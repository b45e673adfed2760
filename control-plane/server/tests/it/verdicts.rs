//! Tests of health verdicts with scripted workers: their lifetime, and that every interface shows the same one.

use reqwest::Method;
use serde_json::{Value, json};
use towpath_rest::health::ConnectorHealth;
use towpath_types::{ConnectorName, UnitId};
use towpath_wire::v1;
use towpath_wire::v1::verdicts_client::VerdictsClient;
use towpath_wire::v1::worker_message::Message as FromWorker;

use crate::cluster::Cluster;
use crate::grpc::channel;
use crate::worker::{ScriptedWorker, WorkerOptions};

const HEALTH: &str = "/connectors/c/health";

fn task() -> UnitId {
    UnitId::task(&ConnectorName::new("c").unwrap(), 0)
}

fn options() -> WorkerOptions {
    WorkerOptions::named("worker-1:8083")
}

fn missing_file() -> v1::HealthReason {
    v1::HealthReason {
        code: "missing-input".to_owned(),
        severity: v1::Severity::Failing.into(),
        message: "the file does not exist".to_owned(),
        fix: "create it".to_owned(),
        key: Some("file".to_owned()),
        tasks: Vec::new(),
        since_ms: Some(5),
    }
}

fn findings(unit: &UnitId, epoch: u64, findings: Vec<v1::HealthReason>) -> FromWorker {
    let units = vec![v1::UnitHealth {
        unit: Some(unit.into()),
        epoch,
        findings,
    }];
    FromWorker::HealthReports(v1::HealthReports { units })
}

/// Reports on all units of the worker. Only the task has findings.
async fn report(worker: &ScriptedWorker, of_task: &[v1::HealthReason]) {
    for (unit, epoch) in worker.running() {
        let own = if unit == task() { of_task } else { &[] };
        worker.say(findings(&unit, epoch, own.to_vec())).await;
    }
}

async fn report_state(worker: &ScriptedWorker, state: v1::UnitState, trace: &str) {
    let reports = vec![v1::UnitReport {
        unit: Some((&task()).into()),
        epoch: worker.running()[&task()],
        state: state.into(),
        trace: Some(trace.to_owned()),
        ..v1::UnitReport::default()
    }];
    worker
        .say(FromWorker::UnitReports(v1::UnitReports { reports }))
        .await;
}

async fn start_connector(cluster: &Cluster, options: WorkerOptions) -> ScriptedWorker {
    let worker = ScriptedWorker::start(cluster.grpc, options).await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    worker
}

async fn wait_for(cluster: &Cluster, verdict: &str, is_partial: bool) -> Value {
    let found = cluster.wait_for(HEALTH, |answer| {
        answer.body["verdict"] == verdict && answer.body["is_partial"] == is_partial
    });
    found.await.body
}

#[tokio::test]
async fn verdict_is_the_same_over_rest_grpc_and_metrics() {
    let cluster = Cluster::in_memory().await;
    let worker = start_connector(&cluster, options()).await;
    let status = cluster.get("/connectors/c/status").await.body;
    report(&worker, &[missing_file()]).await;
    let health = wait_for(&cluster, "failing", false).await;
    let reason = json!({"code": "missing-input", "severity": "failing", "message": "the file does not exist",
        "fix": "create it", "key": "file", "tasks": [0], "since_ms": 5});
    assert_eq!(health["reasons"], json!([reason]));

    let listed = cluster.get("/connectors?expand=health&expand=status").await.body;
    assert_eq!(listed, json!({"c": {"health": health, "status": status}}));
    assert_eq!(
        cluster.get("/overview").await.body["connectors"][0]["health"],
        health
    );
    let mut client = VerdictsClient::new(channel(&cluster).await);
    let one = client
        .get(v1::GetVerdictRequest { name: "c".into() })
        .await
        .unwrap()
        .into_inner();
    assert_eq!(json!(ConnectorHealth::from(one.clone())), health);
    let all = client
        .list(v1::ListVerdictsRequest {})
        .await
        .unwrap()
        .into_inner();
    assert_eq!(all.connectors, [one]);
    let metrics = cluster.get("/metrics").await.text;
    assert!(
        metrics.contains("towpath_connector_health{connector=\"c\"} 2\n"),
        "{metrics}"
    );
    assert_eq!(
        cluster.get("/connectors/c/warnings").await.body["warnings"],
        json!([{"key": "file", "message": "the file does not exist: create it", "kind": "ADVISORY"}])
    );

    report(&worker, &[]).await;
    wait_for(&cluster, "healthy", false).await;
    cluster.send(Method::DELETE, "/connectors/c").await;
    assert_eq!(cluster.get(HEALTH).await.status, 404);
    assert!(
        !cluster
            .get("/metrics")
            .await
            .text
            .contains("towpath_connector_health")
    );
    cluster.stop().await;
}

#[tokio::test]
async fn findings_of_an_earlier_epoch_are_ignored() {
    let cluster = Cluster::in_memory().await;
    let worker = start_connector(&cluster, options()).await;
    report(&worker, &[missing_file()]).await;
    wait_for(&cluster, "failing", false).await;
    let earlier = worker.running()[&task()];
    cluster.send(Method::POST, "/connectors/c/tasks/0/restart").await;
    wait_for(&cluster, "healthy", true).await;

    worker.wait_until_running(|units| units[&task()] > earlier).await;
    report(&worker, &[]).await;
    worker.say(findings(&task(), earlier, vec![missing_file()])).await;
    // The session handles messages in order, so this trace shows that the late report has arrived.
    report_state(&worker, v1::UnitState::Running, "marker").await;
    cluster
        .wait_for("/connectors/c/status", |answer| answer.text.contains("marker"))
        .await;
    let expected = json!({"name": "c", "verdict": "healthy", "reasons": [], "is_partial": false});
    assert_eq!(cluster.get(HEALTH).await.body, expected);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn verdict_of_a_new_leader_is_partial_until_the_worker_reports() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::on_disk(folder.path()).await;
    let worker = start_connector(&cluster, options()).await;
    report(&worker, &[missing_file()]).await;
    wait_for(&cluster, "failing", false).await;
    cluster.stop().await;

    let cluster = Cluster::on_disk(folder.path()).await;
    wait_for(&cluster, "healthy", true).await;
    let running = worker.crash();
    let worker = ScriptedWorker::start(cluster.grpc, WorkerOptions { running, ..options() }).await;
    report(&worker, &[missing_file()]).await;
    wait_for(&cluster, "failing", false).await;
    cluster.stop().await;
}

#[tokio::test]
async fn verdict_comes_from_the_states_until_the_findings_are_reported() {
    let cluster = Cluster::in_memory().await;
    let worker = start_connector(&cluster, WorkerOptions::named("worker-1:8083")).await;
    wait_for(&cluster, "healthy", true).await;
    let trace = "org.apache.kafka.connect.errors.RetriableException: connection refused\n";
    report_state(&worker, v1::UnitState::Running, trace).await;
    let health = wait_for(&cluster, "failing", true).await;
    assert_eq!(health["reasons"][0]["message"], "connection refused");

    worker.say(FromWorker::Goodbye(v1::Goodbye {})).await;
    let health = wait_for(&cluster, "failing", false).await;
    assert_eq!(health["reasons"][0]["code"], "unassigned");
    cluster.stop().await;
}

/// Reports that task 0 has not read these tables, and waits until that is stored.
pub(crate) async fn report_gaps(worker: &ScriptedWorker, connector: &str, tables: &[&str]) {
    let gap = |(id, table): (u64, &&str)| v1::ReportedGap {
        name: (*table).to_owned(),
        partition: None,
        id,
    };
    let group = v1::GapGroup {
        reason: Some(v1::HealthReason {
            code: "needs-backfill".to_owned(),
            message: "unread".to_owned(),
            ..Default::default()
        }),
        gaps: (0..).zip(tables).map(gap).collect(),
        ..Default::default()
    };
    let report = v1::GapReport {
        unit: Some((&UnitId::task(&connector.parse().unwrap(), 0)).into()),
        tracked: vec![group],
        ..Default::default()
    };
    worker.say(FromWorker::GapReport(report)).await;
    while !matches!(
        worker.hear().await,
        v1::control_message::Message::GapReportHandled(_)
    ) {}
}

#[tokio::test]
async fn known_loss_stays_in_the_verdict_and_the_status_until_it_is_acknowledged() {
    const ACKNOWLEDGE: &str = "/connectors/c/health/acknowledge";
    let cluster = Cluster::in_memory().await;
    let worker = start_connector(&cluster, options()).await;
    report_gaps(&worker, "c", &["a", "b"]).await;
    cluster.send(Method::PUT, "/connectors/c/stop").await;
    assert_eq!(cluster.get(HEALTH).await.body["verdict"], "degraded");
    cluster.send(Method::DELETE, "/connectors/c").await;
    cluster.create("c").await;
    let trace = async || cluster.wait_until_running("c", 1).await.body["tasks"][0]["trace"].clone();
    assert_eq!(trace().await, "unread");

    for body in [json!({"inputs": ["a", "typo"]}), json!({"tables": ["a"]})] {
        assert_eq!(
            cluster.send_json(Method::POST, ACKNOWLEDGE, &body).await.status,
            400
        );
    }
    let request = v1::AcknowledgeLossRequest {
        name: "c".into(),
        inputs: vec!["a".into()],
    };
    VerdictsClient::new(channel(&cluster).await)
        .acknowledge(request)
        .await
        .unwrap();
    assert_eq!(
        trace().await,
        "b: not repaired yet (the last report may name a cleared loss: unread)"
    );
    assert_eq!(
        cluster.send(Method::POST, ACKNOWLEDGE).await.body,
        json!({"acknowledged": 1})
    );
    report_gaps(&worker, "c", &["a", "b"]).await;
    assert_eq!(cluster.get(HEALTH).await.body["reasons"], json!([]));
    assert_eq!(trace().await, Value::Null);
    cluster.stop().await;
}
