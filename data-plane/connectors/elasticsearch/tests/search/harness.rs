//! The test harness: drives a sink task as the runtime does and inspects the search engine's contents.

use std::time::Duration;

use serde_json::{Value as Json, json};
use towpath_connect::error::Chain;
use towpath_connect::{
    ConfigMap, ConnectRecord, ConnectorError, ErrorKind, Map, PluginFactory, Result, SinkConnector,
    SinkRecord, SinkTask, SinkTaskContext, TimestampType, TopicPartition, TopicPartitionOffsets, Value,
};
use towpath_testkit::{Service, Services};

pub(crate) const DEADLINE: Duration = Duration::from_secs(90);

/// Runs each of these functions, which take a [`Search`], as one test on OpenSearch and one on Elasticsearch.
macro_rules! on_both_engines {
    (@ $module:ident $service:ident $($test:ident)*) => {
        mod $module {
            $(#[tokio::test]
            async fn $test() {
                let search = crate::harness::Search::on(towpath_testkit::Service::$service, stringify!($test));
                Box::pin(super::$test(search.await)).await;
            })*
        }
    };
    ($($test:ident,)*) => {
        on_both_engines!(@ opensearch OpenSearch $($test)*);
        on_both_engines!(@ elasticsearch Elasticsearch $($test)*);
    };
}
pub(crate) use on_both_engines;

/// The shared search engine, and an index that belongs to one test.
pub(crate) struct Search {
    pub(crate) url: String,
    pub(crate) index: String,
    http: reqwest::Client,
}

impl Search {
    pub(crate) async fn shared(test: &str) -> Self {
        Self::on(Service::OpenSearch, test).await
    }

    pub(crate) async fn on(engine: Service, test: &str) -> Self {
        let services = Services::require(&[engine]).await.unwrap();
        match engine {
            Service::Elasticsearch => Self::at(services.elasticsearch_url(), test),
            _ => Self::at(services.opensearch_url(), test),
        }
    }

    pub(crate) fn at(url: &str, test: &str) -> Self {
        Self {
            url: url.to_owned(),
            // The name is random because the server may still have indexes from earlier runs.
            index: format!("{test}-{:08x}", rand::random::<u32>()),
            http: towpath_testkit::http::client(),
        }
    }

    /// Builds a configuration that writes to the test's index, with the additional keys in `more`.
    pub(crate) fn config(&self, more: &[(&str, &str)]) -> ConfigMap {
        let mut config: ConfigMap = [
            ("connection.url", self.url.as_str()),
            ("topics", self.index.as_str()),
            ("schema.ignore", "true"),
            // Use long timeouts, so that a busy machine does not fail the test.
            ("connection.timeout.ms", "10000"),
            ("read.timeout.ms", "30000"),
        ]
        .into_iter()
        .collect();
        for &(key, value) in more {
            config.insert(key, value);
        }
        config
    }

    pub(crate) async fn request(&self, method: &str, path: &str, body: Option<Json>) -> Json {
        let method = reqwest::Method::from_bytes(method.as_bytes()).unwrap();
        let mut request = self.http.request(method, format!("{}{path}", self.url));
        if let Some(body) = body {
            request = request.json(&body);
        }
        request.send().await.unwrap().json().await.unwrap_or_default()
    }

    pub(crate) async fn get(&self, path: &str) -> Json {
        self.request("GET", path, None).await
    }

    /// Returns a document's `_source`.
    pub(crate) async fn document(&self, id: &str) -> Json {
        self.get(&format!("/{}/_doc/{id}", self.index)).await["_source"].clone()
    }

    pub(crate) async fn count(&self) -> u64 {
        self.get(&format!("/{}/_refresh", self.index)).await;
        self.get(&format!("/{}/_count", self.index)).await["count"]
            .as_u64()
            .unwrap_or_default()
    }

    /// The ids of all documents, sorted.
    pub(crate) async fn ids(&self) -> Vec<String> {
        let hits = self.hits(json!({ "match_all": {} })).await;
        hits.into_iter().map(|(id, _)| id).collect()
    }

    /// The id and `_source` of each document that matches, sorted by id.
    pub(crate) async fn hits(&self, query: Json) -> Vec<(String, Json)> {
        self.get(&format!("/{}/_refresh", self.index)).await;
        let (path, first) = (
            format!("/{}/_search?scroll=1m", self.index),
            json!({ "size": 5000, "query": query }),
        );
        let mut page = self.request("POST", &path, Some(first)).await;
        let mut found = Vec::new();
        while let Some(hits) = page["hits"]["hits"].as_array().filter(|hits| !hits.is_empty()) {
            let pair = |hit: &Json| (hit["_id"].as_str().unwrap().to_owned(), hit["_source"].clone());
            found.extend(hits.iter().map(pair));
            let next = json!({ "scroll": "1m", "scroll_id": page["_scroll_id"] });
            page = self.request("POST", "/_search/scroll", Some(next)).await;
        }
        // A node limits its open scrolls.
        self.request(
            "DELETE",
            "/_search/scroll",
            Some(json!({ "scroll_id": page["_scroll_id"] })),
        )
        .await;
        found.sort_by(|a, b| a.0.cmp(&b.0));
        found
    }

    /// Sets or clears a block that makes the index reject every write with 429, as a full disk does.
    pub(crate) async fn block(&self, blocked: bool) {
        let value = if blocked { json!(true) } else { json!(null) };
        let settings = json!({ "index.blocks.read_only_allow_delete": value });
        let answer = self
            .request("PUT", &format!("/{}/_settings", self.index), Some(settings))
            .await;
        assert_eq!(answer["acknowledged"], json!(true), "{answer}");
    }
}

pub(crate) fn connector(class: &str) -> Box<dyn SinkConnector> {
    let plugins = towpath_elasticsearch::plugins();
    let plugin = plugins
        .iter()
        .find(|plugin| plugin.class == class || plugin.aliases.contains(&class))
        .unwrap();
    let PluginFactory::Sink(new) = plugin.factory else {
        panic!("{class} is a sink")
    };
    new()
}

pub(crate) const CONFLUENT: &str = "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector";
pub(crate) const AIVEN: &str = "io.aiven.kafka.connect.opensearch.OpensearchSinkConnector";

/// A sink task and the offsets delivered to it.
pub(crate) struct Sink {
    pub(crate) task: Box<dyn SinkTask>,
    pub(crate) context: SinkTaskContext,
    pub(crate) delivered: TopicPartitionOffsets,
    /// How many times a batch was redelivered.
    pub(crate) retries: usize,
}

impl Sink {
    pub(crate) async fn start(config: &ConfigMap) -> Self {
        Self::of_class(CONFLUENT, config).await
    }

    pub(crate) async fn of_class(class: &str, config: &ConfigMap) -> Self {
        let mut task = connector(class).new_task();
        let tolerates = config.get("errors.tolerance") == Some("all");
        let context =
            SinkTaskContext::new(config.get("name").unwrap_or("search"), 0).tolerating_errors(tolerates);
        task.start(context.clone(), config).await.unwrap();
        Self {
            task,
            context,
            delivered: TopicPartitionOffsets::new(),
            retries: 0,
        }
    }

    /// Retries `put` until the task accepts the batch, as the runtime does.
    pub(crate) async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let end = tokio::time::Instant::now() + DEADLINE;
        loop {
            match self.task.put(records).await {
                Ok(()) => break,
                Err(error) if error.kind() == ErrorKind::Retriable => {
                    assert!(
                        tokio::time::Instant::now() < end,
                        "the batch was never taken: {error}"
                    );
                    self.retries += 1;
                    let wait = self
                        .context
                        .take_requests()
                        .timeout
                        .unwrap_or(Duration::from_millis(200));
                    tokio::time::sleep(wait).await;
                }
                Err(error) => return Err(error),
            }
        }
        for record in records {
            self.delivered.insert(place(record), record.original_offset() + 1);
        }
        Ok(())
    }

    /// Returns the records reported since the last call, as `(offset, skipped by a setting, error)`.
    pub(crate) fn reported(&self) -> Vec<(i64, bool, String)> {
        let reported = self.context.take_outgoing().reported.into_iter();
        let told = reported.map(|reported| {
            let offset = reported.record.place().offset;
            (offset, reported.left_out, Chain(&reported.error).to_string())
        });
        told.collect()
    }

    pub(crate) async fn commit(&mut self) -> TopicPartitionOffsets {
        self.task.pre_commit(&self.delivered).await.unwrap()
    }

    /// Commits until this partition's offset reaches `next`, ignoring other partitions.
    pub(crate) async fn commits(&mut self, place: &TopicPartition, next: i64) {
        let end = tokio::time::Instant::now() + DEADLINE;
        while self.commit().await[place] != next {
            assert!(
                tokio::time::Instant::now() < end,
                "{place:?} was not written up to {next}"
            );
        }
    }

    /// Commits until all delivered records are written.
    pub(crate) async fn finish(&mut self) -> Result<()> {
        let end = tokio::time::Instant::now() + DEADLINE;
        while self.commit().await != self.delivered {
            self.poll().await?;
            assert!(tokio::time::Instant::now() < end, "not everything was written");
        }
        self.poll().await
    }

    /// Calls `put` without records until the task returns a retriable error, and returns that error's text.
    pub(crate) async fn waits_for(&mut self) -> String {
        let end = tokio::time::Instant::now() + DEADLINE;
        loop {
            if let Err(error) = self.task.put(&[]).await {
                assert_eq!(error.kind(), ErrorKind::Retriable, "{error}");
                return Chain(&error).to_string();
            }
            assert!(
                tokio::time::Instant::now() < end,
                "it never said what it waits for"
            );
            self.commit().await;
        }
    }

    /// Calls `put` without records, as the runtime does when idle. Retriable errors are ignored.
    async fn poll(&mut self) -> Result<()> {
        match self.task.put(&[]).await {
            Err(error) if error.kind() != ErrorKind::Retriable => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Writes the records and returns the error that fails the task.
    pub(crate) async fn put_fails(&mut self, records: &[SinkRecord]) -> ConnectorError {
        if let Err(error) = self.put(records).await {
            return error;
        }
        self.finish().await.expect_err("the write should fail the task")
    }
}

pub(crate) fn place(record: &SinkRecord) -> TopicPartition {
    TopicPartition {
        topic: record.original_topic().clone(),
        partition: record.original_partition(),
    }
}

/// Builds a schemaless record.
pub(crate) fn record(topic: &str, offset: i64, key: Value, value: Value) -> SinkRecord {
    let mut record = ConnectRecord::of_value(topic.into(), None, value);
    record.key = key;
    record.timestamp = Some(1_700_000_000_000 + offset);
    SinkRecord::new(record, 0, offset, TimestampType::CreateTime)
}

pub(crate) fn object(entries: &[(&str, Value)]) -> Value {
    let map: Map = entries
        .iter()
        .map(|(key, value)| (Value::from(*key), value.clone()))
        .collect();
    Value::Map(map)
}

/// Builds records with unique keys and the value `{"n":offset}`.
pub(crate) fn numbered(topic: &str, offsets: std::ops::Range<i64>) -> Vec<SinkRecord> {
    let one = |n: i64| {
        record(
            topic,
            n,
            Value::string(format!("k{n}")),
            object(&[("n", Value::Int64(n))]),
        )
    };
    offsets.map(one).collect()
}
