//! Checks that existing Kafka Connect dashboards work with a Towpath worker. Every metric name, type and label recorded
//! from a Java worker must either be served or be listed in the manual as missing, with a reason.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::json;
use towpath_testkit::{Service, Services, free_port, repository_root, wait_until};

use crate::cluster::Cluster;
use crate::dead_letters::tolerant;
use crate::news_database::merge;
use crate::sequence_load::unique_name;

/// How long to wait for metrics. Kafka clients report their statistics only every ten seconds.
const TIMEOUT: Duration = Duration::from_secs(60);
const STRING: &str = "org.apache.kafka.connect.storage.StringConverter";
const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";
const LINES: usize = 500;

type Labels = BTreeMap<String, String>;

/// The type and samples of one metric.
#[derive(Debug, Default)]
pub(crate) struct Family {
    pub(crate) kind: String,
    samples: Vec<(Labels, f64)>,
}

/// A parsed Prometheus scrape, by metric name.
pub(crate) struct Scrape(pub(crate) BTreeMap<String, Family>);

impl Scrape {
    fn read(text: &str) -> Self {
        let mut families: BTreeMap<String, Family> = BTreeMap::new();
        for line in text.lines() {
            if let Some(kind) = line.strip_prefix("# TYPE ") {
                let (name, kind) = kind.split_once(' ').unwrap();
                kind.clone_into(&mut families.entry(name.to_owned()).or_default().kind);
            } else if !line.starts_with('#') {
                let (series, value) = line.rsplit_once(' ').unwrap();
                let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
                let family = families
                    .get_mut(name)
                    .unwrap_or_else(|| panic!("no type: {line}"));
                family.samples.push((read_labels(labels), value.parse().unwrap()));
            }
        }
        Self(families)
    }

    fn value(&self, name: &str, wanted: &[(&str, &str)]) -> Option<f64> {
        let is_wanted = |labels: &Labels| {
            wanted
                .iter()
                .all(|(key, value)| labels.get(*key).is_some_and(|found| found == value))
        };
        let samples = &self.0.get(name)?.samples;
        let found = samples.iter().find(|(labels, _)| is_wanted(labels))?;
        Some(found.1)
    }
}

impl Family {
    /// The distinct sets of label names among the samples.
    pub(crate) fn keys(&self) -> BTreeSet<Vec<&str>> {
        let samples = self.samples.iter();
        samples
            .map(|(labels, _)| labels.keys().map(String::as_str).collect())
            .collect()
    }
}

/// Parses `key="value",…}`. Values may contain any character.
fn read_labels(text: &str) -> Labels {
    let mut labels = Labels::new();
    let mut rest = text;
    while let Some((key, behind)) = rest.split_once("=\"") {
        let mut value = String::new();
        let mut characters = behind.chars();
        loop {
            match characters.next().unwrap() {
                '"' => break,
                '\\' => value.extend(characters.next()),
                other => value.push(other),
            }
        }
        labels.insert(key.trim_start_matches(',').to_owned(), value);
        rest = characters.as_str();
    }
    labels
}

/// The name prefixes of a metric group under Strimzi's and under Confluent's exporter rules.
fn prefixes(group: &str) -> [String; 2] {
    let domain = ["consumer", "producer"]
        .into_iter()
        .find(|domain| group.starts_with(domain));
    let domain = domain.unwrap_or("connect");
    let names_domain = group == domain || group.starts_with(&format!("{domain}-"));
    let strimzi = if names_domain {
        format!("kafka_{group}_")
    } else {
        format!("kafka_{domain}_{group}_")
    };
    [strimzi, format!("kafka_{domain}_{group}-metrics_")].map(|prefix| prefix.replace('-', "_"))
}

pub(crate) fn recorded(family: &str) -> Scrape {
    let file = format!("tests/golden/metrics-{family}-rules.prom");
    Scrape::read(&std::fs::read_to_string(repository_root().join(file)).unwrap())
}

/// The names that the manual lists as missing, by Strimzi's rules and by Confluent's.
pub(crate) fn missing(recorded: &[Scrape; 2]) -> [BTreeSet<String>; 2] {
    let manual = std::fs::read_to_string(repository_root().join("docs/reference/metrics.md")).unwrap();
    let (_, table) = manual.split_once("| group | attributes | why |").unwrap();
    let marked =
        |cell: &str| -> Vec<String> { cell.split('`').skip(1).step_by(2).map(str::to_owned).collect() };
    let mut names = [BTreeSet::new(), BTreeSet::new()];
    for row in table.lines().skip(2).filter(|row| row.starts_with('|')) {
        let cells: Vec<&str> = row.split('|').collect();
        for group in marked(cells[1]) {
            let prefixes = prefixes(&group);
            let mut attributes = marked(cells[2]);
            if cells[2].trim() == "all" {
                // Some of Strimzi's group prefixes overlap, so use Confluent's names to list the group's attributes.
                let all = |family: usize| -> Vec<String> {
                    let names = recorded[family].0.keys();
                    let own = names.filter_map(|name| name.strip_prefix(prefixes[family].as_str()));
                    own.map(str::to_owned).collect()
                };
                attributes = Some(all(1))
                    .filter(|all| !all.is_empty())
                    .unwrap_or_else(|| all(0));
            }
            for attribute in attributes {
                for (names, prefix) in names.iter_mut().zip(&prefixes) {
                    names.insert(format!("{prefix}{}", attribute.replace('-', "_")));
                }
            }
        }
    }
    names
}

/// Lists the differences between served and recorded metrics that the manual does not document.
fn faults(recorded: &Scrape, served: &Scrape, missing: &BTreeSet<String>) -> Vec<String> {
    let mut faults = Vec::new();
    for (name, known) in &recorded.0 {
        // The commit ID of `app-info` is a label in one naming scheme and part of the name in the other.
        let is_commit = |keys: &[&str]| name.ends_with("_info") && keys.contains(&"commit_id");
        let found = served.0.get(name).filter(|found| !found.samples.is_empty());
        match found {
            None if missing.contains(name) || name.ends_with("commit_id_info") => {}
            None => faults.push(format!("{name} is neither there nor listed as missing")),
            Some(_) if missing.contains(name) => {
                faults.push(format!("{name} is there, but is listed as missing"));
            }
            Some(found) if found.kind != known.kind => {
                faults.push(format!("{name} is a {}, not a {}", found.kind, known.kind));
            }
            Some(found) => {
                let has = found.keys();
                let lacks = known
                    .keys()
                    .into_iter()
                    .filter(|keys| !has.contains(keys) && !is_commit(keys));
                faults.extend(lacks.map(|keys| format!("{name} has {has:?}, but never {keys:?}")));
            }
        }
    }
    faults
}

struct Worker {
    address: String,
}

impl Worker {
    async fn scrape(&self, query: &str) -> Scrape {
        let answer = towpath_testkit::http::get(format!("{}{query}", self.address))
            .await
            .unwrap();
        assert_eq!(answer.status(), 200);
        assert_eq!(
            answer.headers()["content-type"],
            "text/plain; version=0.0.4; charset=utf-8"
        );
        Scrape::read(&answer.text().await.unwrap())
    }
}

/// Creates the connectors that Kafka Connect ran when `tests/golden/metrics-*-rules.prom` were captured: a source, a
/// sink, a sink whose records all become dead letters, and a sink with two failing tasks.
async fn create_connectors(cluster: &Cluster, topic: &str) {
    let text: String = (0..LINES).map(|n| format!("{n} {{\n")).collect();
    let (input, output) = (cluster.file("metrics-in.txt"), cluster.file("metrics-out.txt"));
    std::fs::write(&input, text).unwrap();
    let source = json!({
        "connector.class": "FileStreamSource", "file": input, "topic": topic, "batch.size": "100",
        "key.converter": STRING, "value.converter": STRING,
    });
    let sink = |file: &std::path::Path, converter: &str| {
        json!({
            "connector.class": "FileStreamSink", "file": file, "topics": topic, "tasks.max": "1",
            "key.converter": STRING, "value.converter": converter,
        })
    };
    let mut letters = sink(&cluster.file("metrics-none.txt"), JSON);
    merge(&mut letters, tolerant(&format!("{topic}-dead")));
    let mut failing = sink(&cluster.file("no-such-folder/out.txt"), STRING);
    merge(&mut failing, json!({ "tasks.max": "2" }));
    for (name, config) in [
        ("met-src", source),
        ("met-sink", sink(&output, STRING)),
        ("met-dlq", letters),
        ("met-fail", failing),
    ] {
        cluster.rest.create(name, config).await;
    }
}

/// Asserts that every record is counted under exactly one outcome.
fn assert_counts(strimzi: &Scrape) {
    let lines = f64::from(u32::try_from(LINES).unwrap());
    let outcome = |connector, outcome| {
        let wanted = [("connector", connector), ("outcome", outcome)];
        strimzi.value("towpath_task_records_total", &wanted)
    };
    assert_eq!(outcome("met-src", "delivered"), Some(lines));
    assert_eq!(outcome("met-sink", "delivered"), Some(lines));
    assert_eq!(outcome("met-dlq", "dead_letter"), Some(lines));
    assert_eq!(outcome("met-dlq", "delivered"), Some(0.0));
    for (name, connector, value) in [
        (
            "kafka_connect_source_task_source_record_poll_total",
            "met-src",
            lines,
        ),
        ("kafka_connect_sink_task_sink_record_read_total", "met-dlq", lines),
        (
            "kafka_connect_task_error_deadletterqueue_produce_requests",
            "met-dlq",
            lines,
        ),
        (
            "kafka_connect_worker_connector_failed_task_count",
            "met-fail",
            2.0,
        ),
        (
            "kafka_connect_worker_connector_running_task_count",
            "met-sink",
            1.0,
        ),
    ] {
        assert_eq!(
            strimzi.value(name, &[("connector", connector)]),
            Some(value),
            "{name}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_serves_the_metrics_that_kafka_connect_dashboards_query() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let port = free_port().unwrap();
    let lines = format!("worker.admin.listener=127.0.0.1:{port}\n");
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), lines).await;
    let worker = Worker {
        address: format!("http://127.0.0.1:{port}/metrics"),
    };
    create_connectors(&cluster, &unique_name("metrics")).await;

    let lines = f64::from(u32::try_from(LINES).unwrap());
    let lag = "kafka_consumer_fetch_manager_records_lag";
    let consumer = |connector: &str| format!("connector-consumer-{connector}-0");
    let is_told = || async {
        let now = worker.scrape("").await;
        let has_no_lag = |connector| now.value(lag, &[("clientid", &consumer(connector))]) == Some(0.0);
        let sent = "kafka_producer_record_send_total";
        let failed = [("connector", "met-fail"), ("status", "failed"), ("task", "1")];
        has_no_lag("met-sink")
            && has_no_lag("met-dlq")
            && now.value(sent, &[("clientid", "connector-producer")]) >= Some(lines)
            && now.value("kafka_connect_connector_task_status", &failed) == Some(1.0)
    };
    wait_until("clients to report their statistics", TIMEOUT, is_told)
        .await
        .unwrap();

    let served = [worker.scrape("").await, worker.scrape("?names=confluent").await];
    let recorded = [recorded("strimzi"), recorded("confluent")];
    let missing = missing(&recorded);
    let mut all = Vec::new();
    for family in 0..2 {
        all.extend(faults(&recorded[family], &served[family], &missing[family]));
    }
    assert!(all.is_empty(), "{}", all.join("\n"));

    let [strimzi, _] = served;
    assert_counts(&strimzi);
    let refused = towpath_testkit::http::get(format!("{}?names=dd", worker.address))
        .await
        .unwrap();
    assert_eq!(refused.status(), 400);
}
