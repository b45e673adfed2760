//! Tests of verifications with scripted workers, whose answers each test supplies.

use std::sync::Arc;

use reqwest::Method;
use serde_json::{Value, json};
use towpath_raft::{MemoryStore, Reads as _};
use towpath_state::ClusterState;
use towpath_wire::v1;
use towpath_wire::v1::control_message::Message as ToWorker;
use towpath_wire::v1::verify_question::Wanted;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_message::Message as FromWorker;
use towpath_wire::v1::worker_request::Request;

use crate::cluster::Cluster;
use crate::worker::{ScriptedWorker, WorkerOptions};

const CDC_CLASS: &str = "io.debezium.connector.postgresql.PostgresConnector";
const LIST: &str = "/connectors/cdc/verifications";

/// Whether a scripted worker passes the request to the test, instead of answering it.
pub(crate) fn is_for_test(request: &v1::WorkerRequest) -> bool {
    matches!(
        request.request,
        Some(Request::Verify(_) | Request::RequestCommit(_) | Request::RepairRows(_))
    )
}

pub(crate) fn options(id: &str) -> WorkerOptions {
    let mut options = WorkerOptions::named(id);
    options.plugins.push(v1::RegisteredPlugin {
        class: CDC_CLASS.to_owned(),
        r#type: "source".to_owned(),
        version: "1".to_owned(),
        names: vec![CDC_CLASS.to_owned()],
        keys_json: "[]".to_owned(),
        implementation: "native".to_owned(),
        has_claims: false,
        target_json: None,
    });
    options
}

pub(crate) fn cdc_config() -> Value {
    json!({"connector.class": CDC_CLASS, "topic": "t", "record.rate.limit": "50"})
}

pub(crate) fn sink_config() -> Value {
    json!({"connector.class": "FileStreamSink", "topics": "t"})
}

/// Answers the next request about a verification, and returns it.
pub(crate) async fn respond(worker: &ScriptedWorker, answer: Answer) -> Request {
    loop {
        if let ToWorker::Request(asked) = worker.hear().await {
            let (request_id, answer) = (asked.request_id, Some(answer));
            worker
                .say(FromWorker::Answer(v1::WorkerAnswer { request_id, answer }))
                .await;
            return asked.request.unwrap();
        }
    }
}

fn wanted(request: Request) -> Wanted {
    let Request::Verify(question) = request else {
        panic!("{request:?}")
    };
    question.wanted.unwrap()
}

fn verify_answer(state: &str) -> v1::VerifyAnswer {
    let count = usize::from(state == "DIFFERENT");
    let difference = v1::RowDifference {
        key: "id=secret".to_owned(),
        ..v1::RowDifference::default()
    };
    v1::VerifyAnswer {
        result: Some(v1::VerificationResult {
            state: state.to_owned(),
            counts: Some(v1::VerificationCounts {
                missing: count.try_into().unwrap(),
                ..v1::VerificationCounts::default()
            }),
            differences: vec![difference; count],
            ..v1::VerificationResult::default()
        }),
        ..v1::VerifyAnswer::default()
    }
}

pub(crate) fn reports(state: &str) -> Answer {
    Answer::Verified(verify_answer(state))
}

fn refusal(status: u32) -> Answer {
    let message = "no".to_owned();
    Answer::Error(v1::AnswerError {
        status,
        code: String::new(),
        fix: String::new(),
        message,
    })
}

async fn configure(cluster: &Cluster, name: &str, config: &Value) {
    let path = format!("/connectors/{name}/config");
    let stored = cluster.send_json(Method::PUT, &path, config).await;
    assert!(stored.status.is_success(), "{}", stored.text);
    cluster.wait_until_running(name, 1).await;
}

async fn with_connectors(cluster: &Cluster) -> ScriptedWorker {
    let worker = ScriptedWorker::start(cluster.grpc, options("w1")).await;
    configure(cluster, "cdc", &cdc_config()).await;
    configure(cluster, "sink", &sink_config()).await;
    worker
}

async fn start(cluster: &Cluster, body: Value) {
    let started = cluster.send_json(Method::POST, LIST, &body).await;
    assert_eq!(started.status, 202, "{}", started.text);
}

/// Waits until the verification at this index of the list has the state, and returns it.
async fn wait_for_state(cluster: &Cluster, index: usize, state: &str) -> Value {
    let listed = cluster.wait_for(LIST, |listed| {
        listed.body["verifications"][index]["result"]["state"] == state
    });
    listed.await.body["verifications"][index].clone()
}

#[tokio::test]
async fn verification_relays_commits_and_each_repair_once() {
    let cluster = Cluster::in_memory().await;
    let worker = with_connectors(&cluster).await;
    start(&cluster, json!({"sink": "sink", "repair": true})).await;
    let Wanted::Begin(begin) = wanted(respond(&worker, reports("RUNNING")).await) else {
        panic!("not begun")
    };
    assert_eq!(begin.request.unwrap().rate_limit, Some(50));
    assert!(begin.source_config.is_some() && begin.sink_config.is_some());

    let notified = || Answer::TaskNotified(v1::TaskNotified {});
    let waiting = v1::VerifyAnswer {
        wants_sink_commit: true,
        ..verify_answer("RUNNING")
    };
    respond(&worker, Answer::Verified(waiting)).await;
    let connector = "sink".to_owned();
    assert_eq!(
        respond(&worker, notified()).await,
        Request::RequestCommit(v1::RequestCommit { connector })
    );

    let repairing = |sequence: u64, deletes: bool| {
        let repair = v1::RepairRows {
            sequence,
            deletes,
            ..v1::RepairRows::default()
        };
        Answer::Verified(v1::VerifyAnswer {
            repair: Some(repair),
            ..verify_answer("RUNNING")
        })
    };
    let outcome = |request: Request| {
        let Wanted::Poll(poll) = wanted(request) else {
            panic!("not a poll")
        };
        poll.repair
            .map(|outcome| (outcome.sequence, outcome.error.is_none()))
    };
    respond(&worker, repairing(1, false)).await;
    let relayed = respond(&worker, notified()).await;
    assert!(matches!(relayed, Request::RepairRows(rows) if rows.connector == "cdc"));
    assert_eq!(
        outcome(respond(&worker, repairing(1, false)).await),
        Some((1, true))
    );
    assert_eq!(
        outcome(respond(&worker, repairing(2, true)).await),
        Some((1, true))
    );
    let last = respond(&worker, reports("EQUAL")).await;
    assert_eq!(outcome(last), Some((2, false)), "deletes were not requested");
    wait_for_state(&cluster, 0, "EQUAL").await;
    cluster.stop().await;
}

#[tokio::test]
async fn repair_waits_for_a_source_task_whose_worker_has_crashed() {
    let cluster = Cluster::in_memory().await;
    let first = with_connectors(&cluster).await;
    let second = ScriptedWorker::start(cluster.grpc, options("w2")).await;
    first.crash();
    start(&cluster, json!({"sink": "sink", "repair": true})).await;

    let repairing = Answer::Verified(v1::VerifyAnswer {
        repair: Some(v1::RepairRows {
            sequence: 1,
            ..v1::RepairRows::default()
        }),
        ..verify_answer("RUNNING")
    });
    while let Request::Verify(question) = respond(&second, repairing.clone()).await {
        if let Some(Wanted::Poll(poll)) = question.wanted {
            assert_eq!(poll.repair, None, "the repair was refused");
        }
    }

    assert_eq!(
        cluster.wait_for("/connectors/cdc/status", |_| true).await.body["tasks"][0]["state"],
        "RUNNING"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn scheduled_verification_that_differs_degrades_both_connectors() {
    let cluster = Cluster::in_memory().await;
    let worker = with_connectors(&cluster).await;
    let mut config = cdc_config();
    config["verify.schedule"] = json!("* * * * * *");
    config["verify.sink"] = json!("sink");
    configure(&cluster, "cdc", &config).await;
    respond(&worker, reports("RUNNING")).await;
    respond(&worker, reports("DIFFERENT")).await;

    let ended = wait_for_state(&cluster, 0, "DIFFERENT").await;
    assert_eq!(ended["trigger"], "SCHEDULE");
    assert_eq!(ended["result"]["differences"], json!([]));
    for name in ["cdc", "sink"] {
        let health = cluster.get(&format!("/connectors/{name}/health")).await;
        assert_eq!(
            health.body["reasons"][0]["code"], "copy-differs",
            "{}",
            health.text
        );
        assert!(
            health.text.contains("`kcctl verify cdc --sink sink`"),
            "{}",
            health.text
        );
    }
    let metrics = cluster.get("/metrics").await.text;
    assert!(metrics.contains("towpath_verification_differing_keys{connector=\"cdc\"} 1"));
    assert!(
        cluster
            .get("/connectors/cdc/events")
            .await
            .text
            .contains("VERIFY_DIFFERENT")
    );
    cluster.stop().await;
}

#[tokio::test]
async fn differences_are_resolved_table_by_table_although_another_table_has_a_gap() {
    let cluster = Cluster::in_memory().await;
    let worker = with_connectors(&cluster).await;
    let runs = [
        ("DIFFERENT", ["DIFFERENT", "DIFFERENT"], true),
        ("INCONCLUSIVE", ["INCONCLUSIVE", "EQUAL"], true),
        ("INCONCLUSIVE", ["EQUAL", "INCONCLUSIVE"], false),
    ];
    for (index, (state, [of_orders, of_items], differs)) in runs.into_iter().enumerate() {
        let mut answer = verify_answer(state);
        let tables = [
            ("orders", of_orders),
            ("keyless", "INCONCLUSIVE"),
            ("items", of_items),
        ];
        answer.result.as_mut().unwrap().tables =
            Vec::from(tables.map(|(table, state)| v1::TableVerification {
                table: table.to_owned(),
                state: state.to_owned(),
                ..v1::TableVerification::default()
            }));
        start(&cluster, json!({"sink": "sink"})).await;
        respond(&worker, reports("RUNNING")).await;
        respond(&worker, Answer::Verified(answer)).await;
        wait_for_state(&cluster, index, state).await;
        let health = cluster.get("/connectors/cdc/health").await.text;
        assert_eq!(health.contains("copy-differs"), differs, "run {index}: {health}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn verification_moves_past_a_busy_worker_and_is_stopped_when_cancelled() {
    let cluster = Cluster::in_memory().await;
    let own = with_connectors(&cluster).await;
    let other = ScriptedWorker::start(cluster.grpc, options("w2")).await;
    start(&cluster, json!({})).await;
    assert_eq!(
        cluster.send_json(Method::POST, LIST, &json!({})).await.status,
        409
    );
    // A rebalance decides which worker is asked first.
    let second = tokio::select! {
        _ = respond(&own, refusal(503)) => &other,
        _ = respond(&other, refusal(503)) => &own,
    };
    assert!(matches!(
        wanted(respond(second, reports("RUNNING")).await),
        Wanted::Begin(_)
    ));

    let cancelled = cluster.send(Method::POST, &format!("{LIST}/1/cancel")).await;
    assert_eq!(cancelled.body["result"]["state"], "CANCELLED");
    while !matches!(wanted(respond(second, reports("RUNNING")).await), Wanted::Stop(_)) {}
    cluster.stop().await;
}

#[tokio::test]
async fn verification_is_resumed_by_a_new_leader_and_inconclusive_if_the_worker_forgot_it() {
    let store = Arc::new(MemoryStore::default());
    let cluster = Cluster::on(store.clone()).await;
    let worker = with_connectors(&cluster).await;
    start(&cluster, json!({})).await;
    for _ in ["begin", "poll"] {
        respond(&worker, reports("RUNNING")).await;
    }
    let state = store.read_local(ClusterState::clone);
    cluster.stop().await;

    let cluster = Cluster::on(Arc::new(MemoryStore::new(state))).await;
    let worker = ScriptedWorker::start(cluster.grpc, options("w1")).await;
    assert!(matches!(
        wanted(respond(&worker, refusal(404)).await),
        Wanted::Poll(_)
    ));
    let ended = wait_for_state(&cluster, 0, "INCONCLUSIVE").await;
    assert!(
        ended["result"]["reason"]
            .as_str()
            .unwrap()
            .contains("no longer knows")
    );
    cluster.stop().await;
}

#[tokio::test]
async fn verification_error_is_read_from_the_worker_and_never_stored() {
    const ERROR: &str = "cannot parse 4111-1111";
    let store = Arc::new(MemoryStore::default());
    let cluster = Cluster::on(store.clone()).await;
    let worker = with_connectors(&cluster).await;
    let failed = || {
        let mut answer = verify_answer("FAILED");
        answer.result.as_mut().unwrap().reason = Some(ERROR.to_owned());
        Answer::Verified(answer)
    };
    start(&cluster, json!({})).await;
    respond(&worker, reports("RUNNING")).await;
    respond(&worker, failed()).await;
    wait_for_state(&cluster, 0, "FAILED").await;

    let stored = store.read_local(|state| format!("{state:?}"));
    assert!(stored.contains("its error is not stored") && !stored.contains(ERROR));
    let path = format!("{LIST}/1");
    let (read, _) = tokio::join!(cluster.get(&path), respond(&worker, failed()));
    assert_eq!(read.body["result"]["reason"], ERROR);
    cluster.stop().await;
}

#[tokio::test]
async fn verification_requests_that_cannot_work_are_refused() {
    let cluster = Cluster::in_memory().await;
    let _worker = with_connectors(&cluster).await;
    cluster.create("file").await;
    cluster.send(Method::PUT, "/connectors/sink/pause").await;
    let many = vec!["t"; 1_001];
    for (name, body, status, expected) in [
        ("file", json!({}), 400, "not a native CDC source"),
        ("sink", json!({"sink": "cdc"}), 400, "it is a sink"),
        ("cdc", json!({"sink": "file"}), 400, "is not a sink"),
        ("cdc", json!({"sink": "none"}), 404, "none not found"),
        ("cdc", json!({"sink": "sink"}), 409, "is PAUSED"),
        ("cdc", json!({"snk": "sink"}), 400, "unknown field `snk`"),
        ("cdc", json!({"delete_extra": true}), 400, "set `repair` too"),
        ("cdc", json!({"rate_limit": 0}), 400, "at least 1"),
        ("cdc", json!({"lag_timeout_ms": 0}), 400, "at least 1"),
        ("cdc", json!({"tables": many}), 400, "shorten it"),
    ] {
        let path = format!("/connectors/{name}/verifications");
        let refused = cluster.send_json(Method::POST, &path, &body).await;
        assert_eq!(refused.status.as_u16(), status, "{}", refused.text);
        assert!(refused.message().contains(expected), "{}", refused.text);
    }
    assert_eq!(cluster.get(LIST).await.body["verifications"], json!([]));
    cluster.stop().await;
}

#[tokio::test]
async fn scheduled_verification_without_a_result_degrades_the_source_until_one_covers_it() {
    let cluster = Cluster::in_memory().await;
    let worker = with_connectors(&cluster).await;
    let mut config = cdc_config();
    (config["verify.schedule"], config["verify.sink"]) = (json!("* * * * * *"), json!("typo"));
    configure(&cluster, "cdc", &config).await;
    wait_for_state(&cluster, 0, "FAILED").await;
    (config["verify.schedule"], config["verify.sink"]) = (json!("0 0 0 29 2 *"), json!("sink"));
    configure(&cluster, "cdc", &config).await;
    for body in [json!({}), json!({"sink": "sink"})] {
        let health = cluster.get("/connectors/cdc/health").await;
        assert_eq!(health.body["verdict"], "degraded");
        assert!(
            health.text.contains("`kcctl verify cdc --sink sink`"),
            "{}",
            health.text
        );
        start(&cluster, body).await;
        respond(&worker, reports("RUNNING")).await;
        respond(&worker, reports("EQUAL")).await;
        cluster
            .wait_for(LIST, |listed| !listed.text.contains("RUNNING"))
            .await;
    }
    assert_eq!(
        cluster.get("/connectors/cdc/health").await.body["reasons"],
        json!([])
    );
    cluster.stop().await;
}
