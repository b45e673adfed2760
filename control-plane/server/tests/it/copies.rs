//! Tests of ordered copies on the leader: relayed reports, the status, resyncs, verdicts and placement.

use reqwest::Method;
use serde_json::{Value, json};
use towpath_types::UnitId;
use towpath_wire::v1;
use towpath_wire::v1::control_message::Message as ToWorker;
use towpath_wire::v1::copies_client::CopiesClient;
use towpath_wire::v1::reported_table::{Load, State};
use towpath_wire::v1::worker_message::Message as FromWorker;

use crate::cluster::{Answer, Cluster, source_config};
use crate::grpc::channel;
use crate::worker::{ScriptedWorker, WorkerOptions};

pub(crate) fn able_worker(id: &str) -> WorkerOptions {
    let mut options = WorkerOptions::named(id);
    for plugin in &mut options.plugins {
        plugin.keys_json = json!([{"name": "debezium.version"}, {"name": "copy.ordered"}]).to_string();
    }
    options
}

pub(crate) fn source(prefix: &str) -> Value {
    let mut config = source_config();
    (config["copy.ordered"], config["topic.prefix"]) = (json!("true"), json!(prefix));
    config
}

pub(crate) fn sink(source: &str) -> Value {
    json!({"connector.class": "FileStreamSink", "topics": "db.ordered", "copy.ordered": "true", "copy.source": source})
}

async fn put(cluster: &Cluster, name: &str, config: &Value) -> Answer {
    cluster
        .send_json(Method::PUT, &format!("/connectors/{name}/config"), config)
        .await
}

/// Starts the source `in` and the sink `out`.
async fn start(cluster: &Cluster) -> ScriptedWorker {
    let worker = ScriptedWorker::start(cluster.grpc, able_worker("new:8083")).await;
    for (name, config) in [("in", source("db")), ("out", sink("in"))] {
        put(cluster, name, &config).await;
        cluster.wait_until_running(name, 1).await;
    }
    worker
}

/// A report of `out`, with its table if `state` is given.
fn report(worker: &ScriptedWorker, sequence: u64, state: Option<State>) -> v1::SinkCopyReport {
    let task = UnitId::task(&"out".parse().unwrap(), 0);
    let table = |state: State| v1::ReportedTable {
        name: "public.t".to_owned(),
        state: state.into(),
        load: i32::from(if state == State::Loading {
            Load::Wanted
        } else {
            Load::Unspecified
        }),
        ..Default::default()
    };
    v1::SinkCopyReport {
        unit: Some((&task).into()),
        epoch: worker.running()[&task],
        progress: Some(v1::CopyProgress {
            sequence,
            has_catalog: true,
            ..Default::default()
        }),
        tables: state.map(|state| v1::ReportedTables {
            tables: vec![table(state)],
        }),
    }
}

async fn say(worker: &ScriptedWorker, sequence: u64, state: Option<State>) {
    worker
        .say(FromWorker::CopyReport(report(worker, sequence, state)))
        .await;
}

/// Returns the next relayed sequence, and whether the tables came with it.
async fn hear(worker: &ScriptedWorker) -> (Option<u64>, bool) {
    let ToWorker::CopyReport(relayed) = worker.hear().await else {
        panic!("expected a report")
    };
    assert_eq!((&*relayed.source, &*relayed.sink), ("in", "out"));
    (
        relayed.progress.map(|progress| progress.sequence),
        relayed.tables.is_some(),
    )
}

async fn await_fix(cluster: &Cluster, verdict: &str, fix: Value) {
    let has_fix =
        |health: &Answer| health.body["verdict"] == verdict && health.body["reasons"][0]["fix"] == fix;
    cluster.wait_for("/connectors/out/health", has_fix).await;
}

async fn set_offset(cluster: &Cluster, offset: Value) {
    cluster.send(Method::PUT, "/connectors/in/stop").await;
    let offsets = json!({"offsets": [{"partition": {"server": "db"}, "offset": offset}]});
    let answer = cluster
        .send_json(Method::PATCH, "/connectors/in/offsets", &offsets)
        .await;
    assert_eq!(answer.status, 200, "{answer:?}");
    cluster.send(Method::PUT, "/connectors/in/resume").await;
}

async fn sink_verdict(cluster: &Cluster) -> Value {
    cluster.get("/connectors/out/health").await.body["verdict"].take()
}

/// Returns the verdict of `out` once the leader has this report.
async fn verdict_after(
    cluster: &Cluster,
    worker: &ScriptedWorker,
    request: u64,
    has_catalog: bool,
    state: State,
) -> Value {
    let (mut message, label) = (
        report(worker, 1, Some(state)),
        format!("{request} {has_catalog} {state:?}"),
    );
    message.progress = Some(v1::CopyProgress {
        request,
        has_catalog,
        activity: Some(label.clone()),
        ..Default::default()
    });
    worker.say(FromWorker::CopyReport(message)).await;
    cluster
        .wait_for("/connectors/out/copy", |status| status.body["activity"] == label)
        .await;
    sink_verdict(cluster).await
}

#[tokio::test]
async fn resumed_load_keeps_its_progress_and_only_the_source_sees_its_request() {
    let cluster = Cluster::in_memory().await;
    let worker = start(&cluster).await;
    for (run, rows, has_rate) in [(1, 100, false), (1, 200, true), (2, 200, false), (2, 300, true)] {
        let mut message = report(&worker, rows, Some(State::Loading));
        message.progress.as_mut().unwrap().run = run;
        let table = &mut message.tables.as_mut().unwrap().tables[0];
        table.is_resumed = true;
        table.load_request = b"cursor".to_vec();
        table.loaded_rows = rows;
        table.estimated_rows = 1000;
        worker.say(FromWorker::CopyReport(message.clone())).await;
        assert!(
            matches!(worker.hear().await, ToWorker::CopyReport(relayed) if relayed.tables == message.tables)
        );

        let shown = cluster.get("/connectors/out/copy").await.body["tables"][0].take();
        assert_eq!(shown["load"], "RECEIVING");
        assert_eq!(shown["remaining_ms"].is_number(), has_rate, "{shown}");
        assert_eq!(shown.get("load_request"), None);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn resync_degrades_the_sink_until_it_has_finished_or_is_lost() {
    let cluster = Cluster::in_memory().await;
    let worker = start(&cluster).await;
    // A leader that did not take the request finds it in the offset.
    set_offset(&cluster, json!({"request": 5})).await;
    assert_eq!(
        verdict_after(&cluster, &worker, 4, true, State::Live).await,
        "degraded"
    );
    assert_eq!(
        verdict_after(&cluster, &worker, 5, true, State::Live).await,
        "healthy"
    );

    let id = cluster.send(Method::POST, "/connectors/in/resync").await.body["id"]
        .as_u64()
        .unwrap();
    assert_eq!(sink_verdict(&cluster).await, "degraded");
    // The task ends, as in a move.
    let withdrawn = v1::SinkCopyReport {
        progress: None,
        ..report(&worker, 0, None)
    };
    worker.say(FromWorker::CopyReport(withdrawn)).await;
    cluster
        .wait_for("/connectors/out/copy", |status| {
            status.body["is_reported"] == false
        })
        .await;
    assert_eq!(sink_verdict(&cluster).await, "degraded");
    for (has_catalog, state, expected) in [
        (false, State::Live, "degraded"),
        (true, State::Loading, "degraded"),
        (true, State::Live, "healthy"),
        // A later run, and a new table.
        (false, State::Live, "healthy"),
        (true, State::Loading, "healthy"),
    ] {
        assert_eq!(
            verdict_after(&cluster, &worker, id, has_catalog, state).await,
            expected,
            "{has_catalog} {state:?}"
        );
    }

    cluster.send(Method::POST, "/connectors/in/resync").await;
    assert_eq!(sink_verdict(&cluster).await, "degraded");
    set_offset(&cluster, Value::Null).await;
    assert_eq!(sink_verdict(&cluster).await, "healthy");
    cluster.stop().await;
}

#[tokio::test]
async fn copy_report_of_the_current_epoch_reaches_the_source_while_both_run() {
    let cluster = Cluster::in_memory().await;
    let worker = start(&cluster).await;
    assert_eq!(
        cluster.get("/connectors/out/copy").await.body["is_reported"],
        false
    );
    say(&worker, 1, Some(State::Live)).await;
    assert_eq!(hear(&worker).await, (Some(1), true));
    let mut stale = report(&worker, 9, Some(State::Parked));
    stale.epoch -= 1;
    worker.say(FromWorker::CopyReport(stale)).await;
    say(&worker, 2, None).await;
    assert_eq!(hear(&worker).await, (Some(2), false));

    let request = v1::GetCopyRequest {
        connector: "out".to_owned(),
    };
    let status = CopiesClient::new(channel(&cluster).await)
        .get(request)
        .await
        .unwrap()
        .into_inner();
    assert!(
        status.is_complete && status.tables[0].state == "LIVE",
        "{status:?}"
    );
    assert_eq!(cluster.get("/connectors/out/copy").await.body, json!(status));
    assert_eq!(cluster.get("/connectors/in/copy").await.status, 400);

    for (name, action) in [("out", "pause"), ("in", "stop")] {
        cluster
            .send(Method::PUT, &format!("/connectors/{name}/{action}"))
            .await;
        assert_eq!(hear(&worker).await, (None, false));
        cluster
            .send(Method::PUT, &format!("/connectors/{name}/resume"))
            .await;
        assert_eq!(hear(&worker).await, (Some(2), true));
    }
    put(&cluster, "in", &source("other")).await;
    assert_eq!(hear(&worker).await, (None, false));
    cluster.stop().await;
}

#[tokio::test]
async fn copy_verdict_names_a_stopped_or_wrong_source_until_its_fix_is_applied() {
    let cluster = Cluster::in_memory().await;
    let worker = start(&cluster).await;
    cluster.send(Method::PUT, "/connectors/in/stop").await;
    for (state, verdict) in [(State::Loading, "degraded"), (State::Live, "healthy")] {
        say(&worker, 1, Some(state)).await;
        await_fix(&cluster, verdict, json!("run `kcctl resume connector in`")).await;
    }
    cluster.send(Method::PUT, "/connectors/in/resume").await;
    await_fix(&cluster, "healthy", Value::Null).await;

    put(&cluster, "out", &sink("typo")).await;
    await_fix(
        &cluster,
        "failing",
        json!("run `kcctl patch connector out --set copy.source=in`"),
    )
    .await;
    cluster
        .send_json(
            Method::PATCH,
            "/connectors/out/config",
            &json!({"copy.source": "in"}),
        )
        .await;
    await_fix(&cluster, "healthy", Value::Null).await;
    cluster.stop().await;
}

#[tokio::test]
async fn resync_stores_its_id_in_the_offset_and_replaces_backfills() {
    let cluster = Cluster::in_memory().await;
    let _worker = start(&cluster).await;
    set_offset(&cluster, json!({"lsn": 7})).await;

    let accepted = cluster.send(Method::POST, "/connectors/in/resync").await.body;
    assert_eq!(
        accepted,
        json!({"id": accepted["id"], "target_state": "RUNNING", "sinks": ["out"]})
    );
    let stored = cluster.get("/connectors/in/offsets").await.body;
    let signals: Value = serde_json::from_str(
        stored["offsets"][0]["offset"]["towpath_signals"]
            .as_str()
            .unwrap(),
    )
    .unwrap();
    assert_eq!(
        signals[0]["data"],
        json!({"tables": [], "request": accepted["id"]})
    );

    for (path, body, advice) in [
        ("in/backfill", json!({"tables": ["public.t"]}), "`kcctl resync`"),
        ("out/resync", json!({}), "its source \"in\""),
        ("in/resync", json!({"table": "public.t"}), "unknown field"),
    ] {
        let answer = cluster
            .send_json(Method::POST, &format!("/connectors/{path}"), &body)
            .await;
        assert!(
            answer.status == 400 && answer.message().contains(advice),
            "{answer:?}"
        );
    }
    cluster.stop().await;
}

#[tokio::test]
async fn ordered_copy_runs_only_where_its_plugin_has_the_format() {
    let (cluster, other) = Cluster::with_worker().await;
    let able = start(&cluster).await;
    assert_eq!((other.running().len(), able.running().len()), (0, 4));

    able.say(FromWorker::Goodbye(v1::Goodbye {})).await;
    cluster
        .wait_for("/connectors/in/health", |health| {
            health.text.contains("with `copy.ordered`: start one")
        })
        .await;
    assert!(other.running().is_empty());
    cluster.stop().await;
}

#[tokio::test]
async fn pipeline_status_does_not_trust_an_outdated_report() {
    let cluster = Cluster::in_memory().await;
    let mut options = able_worker("new:8083");
    let mut config = source("db");
    let is_source = |plugin: &&mut v1::RegisteredPlugin| {
        plugin.names.iter().any(|name| config["connector.class"] == *name)
    };
    options
        .plugins
        .iter_mut()
        .find(is_source)
        .unwrap()
        .names
        .push("Postgres".to_owned());
    config["connector.class"] = json!("Postgres");
    let worker = ScriptedWorker::start(cluster.grpc, options).await;
    let listed = || async { cluster.get("/pipelines").await.body["pipelines"][0].take() };
    let complete = async |run, request| {
        let mut message = report(&worker, 1, Some(State::Live));
        let progress = message.progress.as_mut().unwrap();
        (progress.run, progress.request, progress.commit_time) = (run, request, 1000);
        worker.say(FromWorker::CopyReport(message)).await;
        cluster
            .wait_for("/pipelines/db", |status| status.body["is_complete"] == true)
            .await;
    };
    assert_eq!(put(&cluster, "in", &config).await.status, 201);
    let alone = listed().await;
    assert!(
        alone["verdict"] == "FAILING" && alone["reasons"][0]["code"] == "no-sink",
        "{alone}"
    );
    put(&cluster, "out", &sink("in")).await;
    for name in ["in", "out"] {
        cluster.wait_until_running(name, 1).await;
    }
    complete(1, 0).await;

    config["table.include.list"] = json!("public.more");
    put(&cluster, "in", &config).await;
    set_offset(&cluster, json!({"run": 1})).await;
    cluster.wait_until_running("in", 1).await;
    assert_eq!(listed().await["is_complete"], false);
    complete(2, 0).await;

    let accepted = cluster
        .send_json(Method::POST, "/pipelines/db/resync", &json!({}))
        .await;
    assert_eq!(listed().await["is_complete"], false);
    complete(3, accepted.body["id"].as_u64().unwrap()).await;

    // The sink's position is current, but its only table has been parked since 1970.
    let mut waiting = report(&worker, 2, Some(State::Parked));
    let now = std::time::UNIX_EPOCH.elapsed().unwrap();
    waiting.progress.as_mut().unwrap().commit_time = i64::try_from(now.as_micros()).unwrap();
    waiting.tables.as_mut().unwrap().tables[0].behind_since = 1000;
    worker.say(FromWorker::CopyReport(waiting)).await;
    cluster
        .wait_for("/pipelines/db", |status| status.body["is_complete"] == false)
        .await;
    let waiting = listed().await;
    assert!(waiting["lag_ms"].as_u64() > Some(3_600_000), "{waiting}");
    complete(3, accepted.body["id"].as_u64().unwrap()).await;

    cluster.send(Method::PUT, "/connectors/out/stop").await;
    let stopped = listed().await;
    assert!(
        stopped["state"] == "STOPPED" && stopped["lag_ms"].is_u64(),
        "{stopped}"
    );
}
