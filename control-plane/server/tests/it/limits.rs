//! Tests of how rate limits reach the workers, and of the events about memory.

use reqwest::Method;
use serde_json::{Value, json};
use towpath_types::{ConnectorName, UnitId};
use towpath_wire::v1;
use towpath_wire::v1::control_message::Message as ToWorker;
use towpath_wire::v1::worker_message::Message as FromWorker;

use crate::cluster::{Cluster, source_config};
use crate::worker::{ScriptedWorker, WorkerOptions};

async fn put(cluster: &Cluster, changes: &[(&str, Value)]) {
    let mut config = source_config();
    for (key, value) in changes {
        config[*key] = value.clone();
    }
    let answer = cluster
        .send_json(Method::PUT, "/connectors/orders/config", &config)
        .await;
    assert!(answer.status.is_success(), "{answer:?}");
}

/// Waits until the worker is sent this share of the record limit.
async fn hear_share(worker: &ScriptedWorker, expected: Option<u32>) {
    let expected = expected.map(|limit| v1::RateShare {
        limit: limit.into(),
        per_second: limit.into(),
    });
    loop {
        if let ToWorker::RateShares(shares) = worker.hear().await
            && shares.connectors.first().and_then(|shares| shares.records) == expected
        {
            return;
        }
    }
}

#[tokio::test]
async fn a_limit_is_added_changed_and_removed_without_restarting_the_task() {
    let cluster = Cluster::in_memory().await;
    let options = WorkerOptions {
        hears_shares: true,
        ..WorkerOptions::named("worker-1:8083")
    };
    let worker = ScriptedWorker::start(cluster.grpc, options).await;
    let name = ConnectorName::new("orders").unwrap();
    let (instance, task) = (UnitId::Connector(name.clone()), UnitId::task(&name, 0));
    cluster.create("orders").await;
    cluster.wait_until_running("orders", 1).await;
    let started = worker.running()[&task];

    for limit in [Some(100), Some(5), None, Some(7)] {
        let epoch = worker.running()[&instance];
        let change = limit.map(|limit| ("record.rate.limit", json!(limit.to_string())));
        put(&cluster, change.as_slice()).await;
        hear_share(&worker, limit).await;
        worker
            .wait_until_running(|running| running[&instance] > epoch)
            .await;
        cluster.wait_until_running("orders", 1).await;
        let load = cluster.get("/connectors/orders/load").await;
        assert_eq!(load.body["record_rate_limit"], json!(limit));
        assert_eq!(worker.running()[&task], started);
    }

    put(&cluster, &[("transforms", json!(""))]).await;
    worker
        .wait_until_running(|running| running[&task] > started)
        .await;
}

#[tokio::test]
async fn worker_memory_pressure_is_recorded_as_an_event() {
    let (cluster, worker) = Cluster::with_worker().await;
    let pressure = v1::MemoryPressure {
        is_under_pressure: true,
        used_bytes: 470 << 20,
        budget_bytes: 512 << 20,
    };
    worker.say(FromWorker::MemoryPressure(pressure)).await;
    let events = cluster
        .wait_for("/events", |events| events.text.contains("MEMORY_PRESSURE"))
        .await;
    assert!(
        events.text.contains("470 MiB of its budget of 512 MiB"),
        "{events:?}"
    );
}
