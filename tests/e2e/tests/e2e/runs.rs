//! Runs on request and on a schedule, with real processes and Kafka.

use std::sync::Arc;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use towpath_connect::ConfigMap;
use towpath_kafka::RdKafkaClients;
use towpath_kafka_api::{ClientOwner, KafkaClients as _, SinkGroup};
use towpath_testkit::topics::Topics;
use towpath_testkit::{Service, Services, wait_until};

use crate::cluster::{Cluster, exactly_once_lines};
use crate::file_connectors::append;
use crate::news_database::merge;
use crate::nodes::{Group, source};
use crate::programs::program;
use crate::rest::Rest;
use crate::sequence_load::{connector, unique_name};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than any test, so that only a run makes a task commit.
const NO_PERIODIC_COMMIT: &str = "offset.flush.interval.ms=600000\n";

/// Creates a connector that stays STOPPED, because its schedule is not due before a leap day.
async fn create(rest: &Rest, name: &str, mut config: Value, more: Value) {
    merge(
        &mut config,
        json!({ "run.schedule": "0 0 29 2 *", "run.idle.ms": "500" }),
    );
    merge(&mut config, more);
    rest.create(name, config).await;
}

/// Returns the exit code of `kcctl run --wait`, and the run.
async fn run(cluster: &Cluster, name: &str) -> (i32, Value) {
    let (code, stdout, stderr) = cluster.kcctl(&["run", name, "--wait", "-o", "json"]).await;
    let run = serde_json::from_str(&stdout).unwrap_or_else(|_| panic!("{stdout}{stderr}"));
    let stopped = Some(("STOPPED".to_owned(), Vec::new()));
    assert_eq!(cluster.rest.states(name).await, stopped, "{run}");
    (code.unwrap(), run)
}

async fn records_written(cluster: &Cluster, name: &str) -> u64 {
    let (code, run) = run(cluster, name).await;
    assert_eq!((code, &run["state"]), (0, &json!("SUCCEEDED")), "{run}");
    run["records_written"].as_u64().unwrap()
}

async fn offset(rest: &Rest, name: &str) -> Value {
    rest.get(&format!("/connectors/{name}/offsets")).await["offsets"][0]["offset"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_catches_up_with_a_topic_that_ends_with_a_transaction_marker() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let [from, to, broken] = ["runs-from", "runs-to", "runs-broken"].map(unique_name);
    let lines = exactly_once_lines("enabled", &format!("{from}-offsets")) + NO_PERIODIC_COMMIT;
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), lines).await;
    let (rest, input, output) = (&cluster.rest, cluster.file("in.txt"), cluster.file("out.txt"));
    append(&input, "one\ntwo\nthree\n");
    let sink = connector("FileStreamSink", &output, ("topics", &from));
    let interval = json!({ "transaction.boundary": "interval", "transaction.boundary.interval.ms": "30000" });
    create(
        rest,
        &from,
        connector("FileStreamSource", &input, ("topic", &from)),
        interval,
    )
    .await;
    // The topic has one partition, so one task gets none.
    create(
        rest,
        &to,
        sink.clone(),
        json!({ "tasks.max": "2", "run.timeout.ms": "50000" }),
    )
    .await;

    assert_eq!(records_written(&cluster, &from).await, 3);
    assert_eq!(offset(rest, &from).await["position"], 14);
    assert_eq!(records_written(&cluster, &to).await, 3);
    assert_eq!(offset(rest, &to).await["kafka_offset"], 4, "past the marker");
    assert_eq!(records_written(&cluster, &to).await, 0);
    assert_eq!(std::fs::read_to_string(&output).unwrap(), "one\ntwo\nthree\n");

    let as_json =
        json!({ "value.converter": "org.apache.kafka.connect.json.JsonConverter", "restart.policy": "none" });
    create(rest, &broken, sink, as_json).await;
    let (code, failed) = run(&cluster, &broken).await;
    assert_eq!((code, &failed["state"]), (1, &json!("FAILED")), "{failed}");
    assert!(
        failed["reason"].as_str().unwrap().starts_with("task 0 failed: "),
        "{failed}"
    );
    let metrics = towpath_testkit::http::get(format!("{}/metrics", rest.base))
        .await
        .unwrap();
    let metrics = metrics.text().await.unwrap();
    for (name, value) in [(&broken, 1), (&to, 0)] {
        let line = format!("towpath_run_last_failed{{connector=\"{name}\"}} {value}");
        assert!(metrics.contains(&line), "{metrics}");
    }
}

/// Deletes a sink's consumer group, as Kafka does after `offsets.retention.minutes`.
async fn expire_offsets(kafka: &str, name: &str) {
    let clients = RdKafkaClients::new(Arc::new(ConfigMap::from_iter([("bootstrap.servers", kafka)])));
    let group = SinkGroup {
        consumer: ClientOwner {
            connector: name.into(),
            task: 0,
            overrides: ConfigMap::new(),
        },
        admin_overrides: ConfigMap::new(),
    };
    let is_deleted = || async { clients.delete_group(&group).await.is_ok() };
    wait_until("the group to be deleted", TIMEOUT, is_deleted)
        .await
        .unwrap();
}

async fn write(topics: &Topics, topic: &str, values: &str) {
    let record = |value: &str| (String::new(), Some(value.to_owned()));
    let records: Vec<_> = values.split(' ').map(record).collect();
    topics.write(topic, &records).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn sink_offsets_survive_their_expiry_but_not_a_reset_or_a_recreated_topic() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let (kafka, name) = (services.kafka_bootstrap(), unique_name("runs-monthly"));
    let (cluster, topics) = (Cluster::start(kafka, 1).await, Topics::new(kafka));
    let (rest, output) = (&cluster.rest, cluster.file("out.txt"));
    let offsets = format!("/connectors/{name}/offsets");
    let delivered = async || {
        std::fs::write(&output, "").unwrap();
        records_written(&cluster, &name).await;
        std::fs::read_to_string(&output).unwrap().replace('\n', "")
    };
    topics.create(&name, 1, "delete").await.unwrap();
    write(&topics, &name, "a b").await;
    create(
        rest,
        &name,
        connector("FileStreamSink", &output, ("topics", &name)),
        json!({}),
    )
    .await;
    assert_eq!(delivered().await, "ab");

    expire_offsets(kafka, &name).await;
    assert_eq!(delivered().await, "");
    expire_offsets(kafka, &name).await;
    write(&topics, &name, "c").await;
    assert_eq!(delivered().await, "c");

    let partition = json!({ "kafka_topic": name, "kafka_partition": 0 });
    let altered = json!({ "offsets": [{ "partition": partition, "offset": { "kafka_offset": 1 } }] });
    assert_eq!(rest.call(Method::PATCH, &offsets, Some(&altered)).await.0, 200);
    expire_offsets(kafka, &name).await;
    assert_eq!(delivered().await, "bc");

    assert_eq!(rest.call(Method::DELETE, &offsets, None).await.0, 200);
    assert_eq!(delivered().await, "abc");

    topics.delete(&name).await.unwrap();
    let is_created = || async { topics.create(&name, 1, "delete").await.is_ok() };
    wait_until("the topic to be recreated", TIMEOUT, is_created)
        .await
        .unwrap();
    write(&topics, &name, "w x y z").await;
    assert_eq!(delivered().await, "wxyz");

    // Without any offset, only the sink's last position shows what has expired.
    assert_eq!(rest.call(Method::DELETE, &offsets, None).await.0, 200);
    write(&topics, &name, "never read").await;
    topics.delete_records(&name, 0).await.unwrap();
    let (_, failed) = run(&cluster, &name).await;
    assert!(
        failed["reason"]
            .to_string()
            .contains("Kafka deleted offsets 4 to 5"),
        "{failed}"
    );
    assert_eq!(cluster.kcctl(&["acknowledge", &name]).await.0, Some(0));
    assert_eq!(delivered().await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_records_fail_every_later_run() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let topics = Topics::new(services.kafka_bootstrap());
    let name = unique_name("runs-expiry");
    topics.create(&name, 1, "delete").await.unwrap();
    write(&topics, &name, "first").await;
    let sink = connector("FileStreamSink", &cluster.file("out.txt"), ("topics", &name));
    create(&cluster.rest, &name, sink, json!({})).await;
    assert_eq!(records_written(&cluster, &name).await, 1);

    write(&topics, &name, "never read").await;
    topics.delete_records(&name, 0).await.unwrap();
    for text in ["retained", "later"] {
        write(&topics, &name, text).await;
        let (_, failed) = run(&cluster, &name).await;
        let reason = failed["reason"].to_string();
        assert!(
            reason.contains("Kafka deleted") && reason.contains("Runs fail until"),
            "{failed}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn run_fails_on_a_missing_input_and_if_it_skips_every_record() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let kafka = services.kafka_bootstrap();
    let (cluster, topics) = (Cluster::start(kafka, 1).await, Topics::new(kafka));
    let [topic, no_topic, no_file, skipping] =
        ["runs-in", "runs-typo", "runs-file", "runs-skip"].map(unique_name);
    let (rest, output) = (&cluster.rest, cluster.file("out.txt"));
    let failure = async |name: &str, reason: &str| {
        let (code, run) = run(&cluster, name).await;
        assert_eq!((code, &run["state"]), (1, &json!("FAILED")), "{run}");
        assert!(run["reason"].as_str().unwrap().contains(reason), "{run}");
        ["records_read", "records_written", "records_skipped"].map(|count| run[count].as_u64().unwrap())
    };
    topics.create(&topic, 1, "delete").await.unwrap();
    write(&topics, &topic, "not json").await;

    let both = connector(
        "FileStreamSink",
        &output,
        ("topics", &format!("{topic},{no_topic}")),
    );
    create(rest, &no_topic, both, json!({})).await;
    let reason = format!("topic \"{no_topic}\" does not exist");
    assert_eq!(failure(&no_topic, &reason).await, [2, 2, 0]);
    assert_eq!(
        failure(&no_topic, &reason).await,
        [0, 0, 0],
        "the run has not created the topic"
    );

    let source = connector(
        "FileStreamSource",
        &cluster.file("absent.txt"),
        ("topic", &no_file),
    );
    create(rest, &no_file, source, json!({})).await;
    assert_eq!(failure(&no_file, "absent.txt\" does not exist").await, [0, 0, 0]);

    let as_json = json!({
        "value.converter": "org.apache.kafka.connect.json.JsonConverter",
        "value.converter.schemas.enable": "false",
        "errors.tolerance": "all",
    });
    create(
        rest,
        &skipping,
        connector("FileStreamSink", &output, ("topics", &topic)),
        as_json,
    )
    .await;
    assert_eq!(failure(&skipping, "JsonConverter").await, [2, 0, 2]);
    write(&topics, &topic, "1 neither").await;
    let (code, stdout, _) = cluster.kcctl(&["run", &skipping, "--wait"]).await;
    assert!(
        code == Some(0) && stdout.contains("2 records read, 1 written, 1 skipped"),
        "{stdout}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_source_copies_once_per_run_without_an_idle_period() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let (kafka, name) = (services.kafka_bootstrap(), unique_name("runs-bulk"));
    let cluster = Cluster::start_with_lines(kafka, NO_PERIODIC_COMMIT.to_owned()).await;
    // An empty file is an SQLite database.
    let database = cluster.file("empty.db");
    append(&database, "");
    let config = json!({
        "connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector",
        "connection.url": format!("jdbc:sqlite:{}", database.display()),
        "query": "SELECT 'a' AS letter UNION ALL SELECT 'b'",
        "mode": "bulk",
        "poll.interval.ms": "10",
        "topic.prefix": name,
        "run.idle.ms": "600000",
    });
    cluster.rest.create(&name, config).await;
    cluster.rest.wait_running(&name, 1).await;
    let topics = Topics::new(kafka);
    records_written(&cluster, &name).await;
    let before = topics.end_offset(&name).await.unwrap();
    assert_eq!(records_written(&cluster, &name).await, 2);
    assert_eq!(topics.end_offset(&name).await.unwrap(), before + 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_succeeds_after_its_rate_limit_is_raised() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), NO_PERIODIC_COMMIT.to_owned()).await;
    let input = cluster.file("in.txt");
    append(&input, &"line\n".repeat(500));
    let config = connector("FileStreamSource", &input, ("topic", &unique_name("runs-limit")));
    create(
        &cluster.rest,
        "lines",
        config,
        json!({ "record.rate.limit": "1" }),
    )
    .await;
    let mut waiting = cluster.start_kcctl(&["run", "lines", "--wait"], "raised.txt");
    cluster.rest.wait_running("lines", 1).await;
    let patch = ["patch", "connector", "lines", "-s", "record.rate.limit=10000"];
    assert_eq!(cluster.kcctl(&patch).await.0, Some(0));
    assert_eq!(waiting.wait(TIMEOUT).await.unwrap().code(), Some(0));
    assert_eq!(offset(&cluster.rest, "lines").await["position"], 2500);
}

#[tokio::test(flavor = "multi_thread")]
async fn run_survives_a_worker_kill_and_has_an_exit_code_per_outcome() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut cluster =
        Cluster::start_with_lines(services.kafka_bootstrap(), NO_PERIODIC_COMMIT.to_owned()).await;
    let input = cluster.file("in.txt");
    append(&input, "one\ntwo\n");
    let config = connector("FileStreamSource", &input, ("topic", &unique_name("runs-lost")));
    create(&cluster.rest, "lines", config, json!({ "run.idle.ms": "600000" })).await;
    let (code, _, error) = cluster
        .kcctl(&["patch", "connector", "lines", "-s", "run.schedule=61 * * * *"])
        .await;
    assert!(code == Some(1) && error.contains("The minute is `61`"), "{error}");

    let mut waiting = cluster.start_kcctl(&["run", "lines", "--wait"], "cancelled.txt");
    cluster.rest.wait_running("lines", 1).await;
    let (status, body) = cluster
        .rest
        .call(Method::POST, "/connectors/lines/runs", None)
        .await;
    assert_eq!(status, 409, "{body}");
    // If kcctl retried the rejection, it would still be waiting at the deadline.
    for url in [
        cluster.rest.base.clone(),
        format!("grpc://127.0.0.1:{}", cluster.grpc_port),
    ] {
        let mut command = tokio::process::Command::from(program("kcctl"));
        command
            .args(["--cluster", &url, "--timeout", "10m", "run", "lines"])
            .kill_on_drop(true);
        let output = tokio::time::timeout(TIMEOUT, command.output()).await;
        let output = output.expect("kcctl does not retry").unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
    }
    cluster
        .rest
        .call(Method::PUT, "/connectors/lines/stop", None)
        .await;
    assert_eq!(waiting.wait(TIMEOUT).await.unwrap().code(), Some(4));

    append(&input, "three\n");
    let mut waiting = cluster.start_kcctl(&["run", "lines", "--wait"], "survived.txt");
    cluster.rest.wait_running("lines", 1).await;
    cluster.kill_worker(0).await;
    let patch = ["patch", "connector", "lines", "-s", "run.idle.ms=500"];
    let (code, stdout, stderr) = cluster.kcctl(&patch).await;
    assert_eq!(code, Some(0), "{stdout}{stderr}");
    assert_eq!(waiting.wait(TIMEOUT).await.unwrap().code(), Some(0));
    assert_eq!(offset(&cluster.rest, "lines").await["position"], 14);

    cluster
        .kcctl(&["patch", "connector", "lines", "-s", "run.timeout.ms=1"])
        .await;
    assert_eq!(cluster.kcctl(&["run", "lines", "--wait"]).await.0, Some(3));
    let (_, table, _) = cluster.kcctl(&["get", "runs", "lines"]).await;
    for word in ["-02-29T00:00:00.000Z", "CANCELLED", "SUCCEEDED", "TIMED_OUT"] {
        assert!(table.contains(word), "{table}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_runs_are_not_duplicated_after_a_leader_kill() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut group = Group::start(services.kafka_bootstrap()).await;
    append(&group.path("in.txt"), "one\n");
    let config = source(&group.file("in.txt"), &unique_name("runs-leader"));
    create(
        &group.nodes[0].rest,
        "lines",
        config,
        json!({ "run.schedule": "* * * * * *" }),
    )
    .await;
    let with_runs = async |rest: &Rest, count: usize| {
        let listed = || async {
            let listed = rest.get("/connectors/lines/runs").await;
            (listed["runs"].as_array()?.len() >= count).then_some(listed)
        };
        wait_until("runs", TIMEOUT, listed).await.unwrap()
    };
    let before = with_runs(&group.nodes[0].rest, 1).await;

    let leader = group.leading().await;
    group.nodes.remove(leader).process.kill().unwrap();
    let listed = with_runs(&group.nodes[0].rest, 3).await;

    let runs = listed["runs"].as_array().unwrap();
    assert_eq!(runs[0]["started"], before["runs"][0]["started"]);
    for pair in runs.windows(2) {
        assert_eq!(pair[0]["state"], "SUCCEEDED", "{listed}");
        assert!(
            pair[0]["scheduled"].as_str() < pair[1]["scheduled"].as_str(),
            "{listed}"
        );
    }
    assert_eq!(
        (&runs[0]["records_written"], &runs[1]["records_written"]),
        (&json!(1), &json!(0))
    );
    // Every second since the first run has either started a run or been counted as missed.
    let second_of_day = |time: &Value| {
        let clock = time.as_str().unwrap().split(['T', ':', '.']).skip(1).take(3);
        clock.fold(0, |seconds, part| seconds * 60 + part.parse::<i64>().unwrap())
    };
    let seconds =
        (second_of_day(&listed["next_run"]) - second_of_day(&runs[0]["scheduled"])).rem_euclid(86_400);
    let missed_earlier = before["missed"].as_i64().unwrap();
    let handled = i64::try_from(runs.len()).unwrap() + listed["missed"].as_i64().unwrap();
    // `missed_earlier` may include times before the first run.
    assert!(
        (seconds..=seconds + missed_earlier).contains(&handled),
        "{listed}"
    );
}
