//! Tests that worker reports are limited in size, and that an oversized report blocks nothing else.

use serde_json::json;
use towpath_types::{ConnectorName, UnitId};
use towpath_wire::v1;
use towpath_wire::v1::control_message::Message as ToWorker;
use towpath_wire::v1::worker_message::Message as FromWorker;

use crate::cluster::Cluster;
use crate::worker::{ScriptedWorker, WorkerOptions, whole_task_set};

const KIB: usize = 1024;

async fn create_sink(cluster: &Cluster, name: &str, tasks: usize) {
    let config = json!({"connector.class": "FileStreamSink", "topics": "t", "file": "/f", "tasks.max": tasks.to_string()});
    let created = cluster
        .send_json(
            reqwest::Method::PUT,
            &format!("/connectors/{name}/config"),
            &config,
        )
        .await;
    assert_eq!(created.status.as_u16(), 201, "{created:?}");
}

fn config(bytes: usize) -> v1::Config {
    v1::Config {
        entries: vec![v1::ConfigEntry {
            key: "padding".to_owned(),
            value: Some("x".repeat(bytes)),
        }],
    }
}

#[tokio::test]
async fn long_traces_from_hundreds_of_failed_tasks_do_not_block_reports() {
    const TASKS: usize = 600;
    let data = tempfile::tempdir().unwrap();
    let cluster = Cluster::on_disk(data.path()).await;
    let worker = cluster.join("worker-1:8083").await;
    create_sink(&cluster, "many", TASKS).await;
    cluster.wait_until_running("many", TASKS).await;
    let trace = format!("first\n{}Caused by: last\n", "\tat somewhere\n".repeat(2_200));
    let running = worker.running();
    let tasks = running.iter().filter(|(unit, _)| unit.task_number().is_some());
    let reports = tasks.map(|(unit, epoch)| v1::UnitReport {
        unit: Some(unit.into()),
        epoch: *epoch,
        state: v1::UnitState::Failed.into(),
        trace: Some(trace.clone()),
        ..v1::UnitReport::default()
    });
    let reports = reports.collect();
    worker
        .say(FromWorker::UnitReports(v1::UnitReports { reports }))
        .await;
    let status = cluster
        .wait_for("/connectors/many/status", |status| {
            let tasks = status.body["tasks"].as_array().unwrap();
            tasks.len() == TASKS && tasks.iter().all(|task| task["state"] == "FAILED")
        })
        .await;
    let kept = status.body["tasks"][TASKS - 1]["trace"].as_str().unwrap();
    assert!(kept.starts_with("first\nCaused by: last\n"), "{kept}");
    // Later reports are still written.
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    cluster.stop().await;
}

#[tokio::test]
async fn oversized_task_configs_fail_only_their_connector() {
    let data = tempfile::tempdir().unwrap();
    let cluster = Cluster::on_disk(data.path()).await;
    let worker = cluster.join("worker-1:8083").await;
    cluster.create("huge").await;
    cluster.wait_until_running("huge", 1).await;
    let connector = UnitId::Connector(ConnectorName::new("huge").unwrap());
    let epoch = worker.running()[&connector];
    let part = |more| {
        let configs = v1::TaskConfigs {
            connector: Some((&connector).into()),
            epoch,
            configs: vec![config(KIB * KIB); 4],
            connector_revision: 0,
        };
        FromWorker::TaskConfigsPart(v1::TaskConfigsPart {
            configs: Some(configs),
            more,
        })
    };
    for number in 1..=10 {
        worker.say(part(number < 10)).await;
    }
    let status = cluster
        .wait_for("/connectors/huge/status", |status| {
            status.body["connector"]["state"] == "FAILED"
        })
        .await;
    let trace = status.body["connector"]["trace"].as_str().unwrap();
    assert!(
        trace.contains("the configurations of the connector's 40 tasks take 4")
            && trace.contains(" MiB can be kept: lower `tasks.max`"),
        "{trace}"
    );
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    cluster.stop().await;
}

#[tokio::test]
async fn assignment_changes_are_incremental_and_chunked_when_large() {
    let cluster = Cluster::in_memory().await;
    let options = WorkerOptions {
        follows_assignment: false,
        ..WorkerOptions::named("worker-1:8083")
    };
    let worker = ScriptedWorker::start(cluster.grpc, options).await;
    let next = || async {
        match worker.hear().await {
            ToWorker::AssignmentChange(change) => change,
            other => panic!("expected a change, got {other:?}"),
        }
    };
    assert_eq!(next().await.units, [], "nothing to run, said once");
    cluster.create("c").await;
    let instance = next().await.units.remove(0);
    assert!(instance.connector_config.is_some());
    let connector = instance.unit.clone();
    let configs = v1::TaskConfigs {
        connector,
        epoch: instance.epoch,
        configs: vec![config(60 * KIB); 5],
        connector_revision: instance.connector_revision,
    };
    worker.say(whole_task_set(configs)).await;
    let (first, second) = (next().await, next().await);
    assert_eq!((first.more, second.more), (true, false));
    assert_eq!((first.units.len(), second.units.len()), (3, 2));
    for part in [&first, &second] {
        let has_config: Vec<bool> = part
            .units
            .iter()
            .map(|unit| unit.connector_config.is_some())
            .collect();
        assert!(
            has_config[0] && !has_config[1..].contains(&true),
            "{has_config:?}"
        );
    }
    cluster.send(reqwest::Method::DELETE, "/connectors/c").await;
    let deleted = next().await;
    assert_eq!(
        (deleted.units.len(), deleted.gone.len(), deleted.releases.len()),
        (0, 6, 6)
    );
    cluster.stop().await;
}
