//! What the tests of change data capture share: a cluster with one connector, and the comparison of its topic with what
//! was written.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use towpath_testkit::topics::Topics;
use towpath_testkit::{Services, wait_until};

use crate::cluster::{Cluster, exactly_once_lines};
use crate::news_database::merge;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);
/// The pause between two rounds of a load.
pub(crate) const PACE: Duration = Duration::from_millis(400);
/// The key of the last row that a test writes.
pub(crate) const LAST: i64 = 0;
const SIGNAL_POSITION: &str = "towpath_signal_position";
/// The fields that an offset has until a signal's snapshot is complete.
const PENDING_REQUESTS: [&str; 2] = ["towpath_signals", "incremental_snapshot_collections"];

/// A database with a captured table.
pub(crate) trait Source {
    /// The connector's name.
    fn name(&self) -> &str;
    /// The connector's configuration.
    fn source(&mut self) -> &mut Value;
}

pub(crate) struct Capture<L> {
    pub(crate) cluster: Cluster,
    pub(crate) ledger: L,
    pub(crate) is_exactly_once: bool,
}

impl<L: Source> Capture<L> {
    pub(crate) async fn start(
        services: &Services,
        mut ledger: L,
        is_exactly_once: bool,
        mut lines: String,
    ) -> Self {
        let name = ledger.name().to_owned();
        lines += "offset.flush.interval.ms=100\n";
        if is_exactly_once {
            lines += &exactly_once_lines("enabled", &format!("{name}-offsets"));
        }
        let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), lines).await;
        cluster.rest.create(&name, ledger.source().clone()).await;
        let capture = Self {
            cluster,
            ledger,
            is_exactly_once,
        };
        capture.wait_for_offset(Value::is_object).await;
        capture
    }

    pub(crate) async fn put(&self, action: &str, body: Option<&Value>) {
        let path = format!("/connectors/{}/{action}", self.ledger.name());
        let (status, answer) = self.cluster.rest.call(Method::PUT, &path, body).await;
        assert!(status.is_success(), "{status}: {answer}");
    }

    pub(crate) async fn configure(&mut self, changes: Value) {
        merge(self.ledger.source(), changes);
        let source = self.ledger.source().clone();
        self.put("config", Some(&source)).await;
    }

    /// Returns the stored offset as soon as it satisfies the condition.
    pub(crate) async fn wait_for_offset(&self, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let (rest, name) = (&self.cluster.rest, self.ledger.name());
        let path = format!("/connectors/{name}/offsets");
        let stored = || async {
            // The request fails while the only worker is down.
            let offset = rest.call(Method::GET, &path, None).await.1["offsets"][0]["offset"].clone();
            if offset.is_object() && is_wanted(&offset) {
                Ok(offset)
            } else {
                Err(offset)
            }
        };
        match wait_until("the stored offset", TIMEOUT, stored).await {
            Ok(offset) => offset,
            Err(error) => panic!("{error}; {}", rest.traces(name).await),
        }
    }

    pub(crate) async fn wait_for_progress(&self) {
        let before = self.wait_for_offset(Value::is_object).await;
        self.wait_for_offset(|offset| *offset != before).await;
    }
}

/// Requests rows of `table`, which has the ids 1 to 3, through the signal topic. No request may be carried out twice.
pub(crate) async fn verify_kafka_signals(services: &Services, mut ledger: impl Source, table: &str) {
    let (name, brokers) = (ledger.name().to_owned(), services.kafka_bootstrap());
    let settings = json!({
        "snapshot.mode": "no_data", "signal.enabled.channels": "source,kafka",
        "signal.kafka.bootstrap.servers": brokers, "signal.poll.interval.ms": "50",
    });
    merge(ledger.source(), settings);
    let mut capture = Capture::start(services, ledger, false, String::new()).await;
    let (topics, signals) = (Topics::new(brokers), format!("{name}-signal"));
    let request = |key: &str, id: i64| {
        let condition = json!({"data-collection": table, "filter": format!("id = {id}")});
        let data =
            json!({"data-collections": [table], "type": "INCREMENTAL", "additional-conditions": [condition]});
        (
            key.to_owned(),
            Some(json!({"type": "execute-snapshot", "data": data}).to_string()),
        )
    };
    let is_done_at = |end: i64| {
        let position = json!({"topic": signals, "offset": end});
        move |offset: &Value| {
            let stored = offset[SIGNAL_POSITION]
                .as_str()
                .map(|text| serde_json::from_str::<Value>(text).unwrap());
            let is_pending = |key: &&str| !offset[*key].is_null();
            let is_reached = |stored: Value| {
                stored["topic_id"].is_string()
                    && ["topic", "offset"].iter().all(|key| stored[key] == position[key])
            };
            stored.is_some_and(is_reached) && !PENDING_REQUESTS.iter().any(is_pending)
        }
    };
    topics.create(&signals, 1, "delete").await.unwrap();
    let first = [
        (name.clone(), Some("{".to_owned())),
        request("other", 3),
        request(&name, 1),
    ];
    topics.write(&signals, &first).await.unwrap();
    capture.wait_for_offset(is_done_at(3)).await;

    capture.cluster.lose_worker(0);
    topics.write(&signals, &[request(&name, 2)]).await.unwrap();
    capture.cluster.start_worker(0).await;
    capture.wait_for_offset(is_done_at(4)).await;

    // Debezium's offsets lack the position, so the consumer group must have it.
    capture.put("stop", None).await;
    let (rest, path) = (&capture.cluster.rest, format!("/connectors/{name}/offsets"));
    let remove_position = || async {
        let mut offsets = rest.get(&path).await;
        offsets["offsets"][0]["offset"]
            .as_object_mut()
            .unwrap()
            .remove(SIGNAL_POSITION);
        rest.call(Method::PATCH, &path, Some(&offsets))
            .await
            .0
            .is_success()
    };
    wait_until("the changed offset", TIMEOUT, remove_position)
        .await
        .unwrap();
    topics.write(&signals, &[request(&name, 3)]).await.unwrap();
    capture.put("resume", None).await;
    capture.wait_for_offset(is_done_at(5)).await;

    let values = topics.values(&format!("{name}.{table}")).await.unwrap();
    let id = |value: &String| serde_json::from_str::<Value>(value).unwrap()["after"]["id"].clone();
    assert_eq!(Vec::from_iter(values.iter().map(id)), [1, 2, 3]);
}

pub(crate) struct Load {
    pub(crate) stop: oneshot::Sender<()>,
    pub(crate) writer: JoinSet<()>,
}

impl Load {
    pub(crate) async fn stop(self) {
        drop(self.stop);
        self.writer.join_all().await;
    }
}

/// What was written to a table with the columns `id` and `v`, up to the row [`LAST`].
pub(crate) struct Expected {
    /// Each change as `OPERATION ID V`.
    pub(crate) events: Vec<String>,
    /// Each row as `ID V`.
    pub(crate) rows: Vec<String>,
    pub(crate) is_exactly_once: bool,
}

impl Expected {
    /// Asserts that the topic has every change and folds to the table.
    pub(crate) async fn verify(self, cluster: &Cluster, topic: &str) {
        let (mut folded, mut seen, mut repeated) = (BTreeMap::new(), BTreeSet::new(), Vec::new());
        for (operation, id, v) in events(cluster, topic).await {
            let event = match operation.as_str() {
                "r" => format!("r {id}"),
                _ => format!("{operation} {id} {v}"),
            };
            repeated.extend(seen.replace(event));
            match operation.as_str() {
                "d" => folded.remove(&id),
                _ => folded.insert(id, format!("{id} {v}")),
            };
        }
        let missing: Vec<_> = self
            .events
            .iter()
            .filter(|event| !seen.contains(*event))
            .collect();
        assert!(missing.is_empty(), "missing: {missing:?}");
        assert!(
            !self.is_exactly_once || repeated.is_empty(),
            "repeated: {repeated:?}"
        );
        let table = BTreeSet::from_iter(self.rows);
        let folded: BTreeSet<_> = folded.into_values().collect();
        let different: Vec<_> = table.symmetric_difference(&folded).collect();
        assert!(
            different.is_empty(),
            "in only the table or the topic: {different:?}"
        );
        println!("{topic}: {} events, {} repeated", seen.len(), repeated.len());
    }
}

/// Returns the topic's committed events up to the last row, as operation, key and `v`.
async fn events(cluster: &Cluster, topic: &str) -> Vec<(String, i64, i64)> {
    let topics = Topics::new(&cluster.kafka);
    let last = format!(r#""after":{{"id":{LAST},"#);
    let complete = || async {
        let text = topics.values(topic).await.unwrap().join("\n");
        text.contains(&last).then_some(text)
    };
    let text = wait_until("the last row", TIMEOUT, complete).await.unwrap();
    let event = |line: &str| {
        let value: Value = serde_json::from_str(line).unwrap();
        // A tombstone has no operation.
        let operation = value["op"].as_str()?;
        let row = &value[if operation == "d" { "before" } else { "after" }];
        let number = |column: &str| row[column].as_i64().unwrap();
        Some((operation.to_owned(), number("id"), number("v")))
    };
    text.lines().filter_map(event).collect()
}
