//! A real Prometheus scrapes a worker and a control plane. Every dashboard panel must have data, and each alert must
//! fire when its condition is triggered.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use towpath_testkit::link::Link;
use towpath_testkit::{Service, Services, free_port, repository_root, wait_until};

use crate::cluster::Cluster;
use crate::dead_letters::tolerant;
use crate::news_database::merge;
use crate::sequence_load::{Numbers, connector, unique_name};

/// How long to wait for metrics. Kafka clients report their statistics every ten seconds, and a rate needs two samples.
const TIMEOUT: Duration = Duration::from_secs(90);
const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";

/// The targets and rules that one test has added to the shared Prometheus. They are removed when this is dropped.
struct Watch {
    url: String,
    /// The value of the `cluster` label on all of this test's series.
    cluster: String,
    files: Vec<PathBuf>,
}

impl Watch {
    /// Makes Prometheus scrape the worker and the control plane.
    fn start(services: &Services, name: &str, targets: &[String]) -> Self {
        let cluster = unique_name(name);
        let file = services
            .prometheus_folder()
            .join(format!("targets/{cluster}.json"));
        let groups = json!([{ "targets": targets, "labels": { "cluster": cluster } }]);
        // Write and rename, because Prometheus reads the file as soon as it appears.
        let unfinished = file.with_extension("new");
        std::fs::write(&unfinished, groups.to_string()).unwrap();
        std::fs::rename(&unfinished, &file).unwrap();
        Self {
            url: services.prometheus_url().to_owned(),
            cluster,
            files: vec![file],
        }
    }

    /// Makes Prometheus evaluate these rules.
    async fn add_rules(&mut self, services: &Services, rules: &str) {
        let file = services
            .prometheus_folder()
            .join(format!("rules/{}.yml", self.cluster));
        std::fs::write(&file, rules).unwrap();
        self.files.push(file);
        let reload = towpath_testkit::http::client().post(format!("{}/-/reload", self.url));
        let answer = reload.send().await.unwrap();
        assert!(answer.status().is_success(), "{}", answer.text().await.unwrap());
    }

    async fn get(&self, path: &str, parameters: &[(&str, &str)]) -> Value {
        let url =
            reqwest::Url::parse_with_params(&format!("{}/api/v1/{path}", self.url), parameters).unwrap();
        let body: Value = towpath_testkit::http::get(url)
            .await
            .unwrap()
            .json()
            .await
            .unwrap();
        assert_eq!(body["status"], "success", "{parameters:?}: {body}");
        body["data"].clone()
    }

    /// Whether a query returns a number.
    async fn has_data(&self, query: &str) -> bool {
        let data = self.get("query", &[("query", query)]).await;
        let samples = data["result"].as_array().unwrap();
        samples.iter().any(|sample| sample["value"][1] != "NaN")
    }

    /// The names of this test's alerts that fire.
    async fn firing(&self) -> BTreeSet<String> {
        let data = self.get("alerts", &[]).await;
        let alerts = data["alerts"].as_array().unwrap().iter();
        alerts
            .filter(|alert| alert["labels"]["cluster"] == *self.cluster && alert["state"] == "firing")
            .map(|alert| alert["labels"]["alertname"].as_str().unwrap().to_owned())
            .collect()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        for file in &self.files {
            std::fs::remove_file(file).ok();
        }
    }
}

fn deployed(name: &str) -> String {
    std::fs::read_to_string(repository_root().join("deploy/grafana").join(name)).unwrap()
}

/// Starts a control plane and a worker that serves metrics. Returns the cluster and both scrape addresses.
async fn cluster(kafka: &str) -> (Cluster, Vec<String>) {
    let port = free_port().unwrap();
    let line = format!("worker.admin.listener=127.0.0.1:{port}\n");
    let cluster = Cluster::start_with_lines(kafka, line).await;
    let control_plane = cluster.rest.base.trim_start_matches("http://").to_owned();
    (cluster, vec![format!("127.0.0.1:{port}"), control_plane])
}

/// Starts an endless source of numbers, a working sink, and the `bad` sinks, each with its own error handling settings.
/// Every record fails in the `bad` sinks, because they require a schema. Names include `test`, because sinks with the
/// same name would share a consumer group.
async fn run_connectors(cluster: &Cluster, test: &str, bad: &[(&str, Value)]) -> Numbers {
    let named = |name: &str| unique_name(&format!("{test}-{name}"));
    let topic = named("topic");
    let input = cluster.file("in.txt");
    let numbers = Numbers::write_to(&input);
    let source = connector("FileStreamSource", &input, ("topic", &topic));
    cluster.rest.create(&named("source"), source).await;
    let sink = connector("FileStreamSink", &cluster.file("out.txt"), ("topics", &topic));
    for (name, on_error) in bad {
        let mut bad = sink.clone();
        merge(&mut bad, json!({ "value.converter": JSON }));
        merge(&mut bad, on_error.clone());
        cluster.rest.create(&named(name), bad).await;
    }
    cluster.rest.create(&named("sink"), sink).await;
    numbers
}

/// The title of each panel with each of its queries.
fn queries(dashboard: &Value) -> Vec<(&str, &str)> {
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let all = panels.flat_map(|panel| {
        let targets = panel["targets"].as_array().into_iter().flatten();
        targets.map(|target| (panel["title"].as_str().unwrap(), target["expr"].as_str().unwrap()))
    });
    all.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_panel_of_the_dashboard_has_data() {
    let services = Services::require(&[Service::Kafka, Service::Prometheus])
        .await
        .unwrap();
    let (cluster, targets) = cluster(services.kafka_bootstrap()).await;
    let watch = Watch::start(&services, "panels", &targets);
    let letters = ("letters", tolerant(&unique_name("panels-dead")));
    let _numbers = run_connectors(&cluster, "panels", &[letters]).await;

    let dashboard: Value = serde_json::from_str(&deployed("towpath.json")).unwrap();
    let began = Instant::now();
    let mut without_data = Vec::new();
    for (title, query) in queries(&dashboard) {
        let query = query
            .replace("$cluster", &watch.cluster)
            .replace("$connector", ".*")
            .replace("$worker", ".*")
            .replace("$__rate_interval", "30s")
            .replace("$__range", "5m");
        assert!(!query.contains('$'), "{title}: {query}");
        // Allow at least two attempts, however long the earlier panels took.
        let left = TIMEOUT
            .saturating_sub(began.elapsed())
            .max(Duration::from_secs(1));
        // Some panels show API requests, so keep sending them.
        let has_data = || async {
            cluster.rest.get("/connectors").await;
            watch.has_data(&query).await
        };
        if wait_until("data", left, has_data).await.is_err() {
            without_data.push(format!("{title}: {query}"));
        }
    }
    assert!(without_data.is_empty(), "\n{}", without_data.join("\n"));
}

/// Waits until these alerts are firing, ignoring any others.
async fn fire(watch: &Watch, expected: &[&str]) {
    let missing = || async {
        let firing = watch.firing().await;
        let missing: Vec<&&str> = expected.iter().filter(|name| !firing.contains(**name)).collect();
        if missing.is_empty() {
            Ok(())
        } else {
            Err(format!("{missing:?} do not fire, but {firing:?}"))
        }
    };
    wait_until("alerts", TIMEOUT, missing).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn alerts_fire_when_their_condition_is_triggered() {
    let services = Services::require(&[Service::Kafka, Service::Prometheus, Service::Toxiproxy])
        .await
        .unwrap();
    let kafka = Link::to(services.kafka_bootstrap(), &services).await.unwrap();
    let (mut cluster, targets) = cluster(&kafka.address).await;
    let mut watch = Watch::start(&services, "alerts", &targets);
    // Use the deployed rules without their `for:` delays.
    let rules = deployed("alerts.yml");
    let at_once = rules
        .lines()
        .filter(|line| !line.trim_start().starts_with("for: "));
    watch
        .add_rules(&services, &at_once.collect::<Vec<_>>().join("\n"))
        .await;

    let bad = [
        ("failing", json!({})),
        ("skipping", json!({ "errors.tolerance": "all" })),
        ("letters", tolerant(&unique_name("alerts-dead"))),
    ];
    let _numbers = run_connectors(&cluster, "alerts", &bad).await;
    let expected = ["ConnectorFailing", "TaskFailed", "RecordsLeftOut", "DeadLetters"];
    fire(&watch, &expected).await;
    cluster.lose_worker(0);
    fire(&watch, &["WorkerLost", "TasksWithoutWorker"]).await;
    kafka.cut().await.unwrap();
    cluster.add_worker().await;
    fire(&watch, &["WorkerWithoutKafka"]).await;
    cluster.lose_control_plane();
    fire(&watch, &["WorkerWithoutControlPlane", "NodeLost"]).await;
}

/// Alerts whose conditions take long to develop are tested on synthetic series.
#[tokio::test]
async fn delayed_alerts_pass_their_promtool_rule_tests() {
    let services = Services::require(&[Service::Prometheus]).await.unwrap();
    let file = repository_root().join("tests/e2e/tests/e2e/monitoring/alerts.yml");
    let arguments = ["test", "rules", file.to_str().unwrap()];
    // The tool fails with a description of any rule test that does not pass.
    services.tool(Service::Prometheus, &arguments).await.unwrap();
}
