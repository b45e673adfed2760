//! Runs sinks against a mock HTTP server, and creates test records.

use towpath_connect::{ConfigMap, ConnectRecord, Plugin, SinkRecord, TimestampType, TopicPartition, Value};
use towpath_testkit::conformance::{SinkRun, Violation};
use towpath_testkit::http::{Mock, Request, Response, reply};

pub(crate) type Keys<'a> = &'a [(&'a str, &'a str)];

pub(crate) struct Server {
    pub(crate) mock: Mock,
}

impl Server {
    pub(crate) fn start(handler: impl FnMut(Request) -> Response + Send + 'static) -> Self {
        let mock = Mock::start(handler);
        Self { mock }
    }

    pub(crate) fn accepting() -> Self {
        Self::start(|_| reply(200, "thanks"))
    }

    pub(crate) fn seen(&self) -> Vec<Request> {
        self.mock.requests()
    }

    pub(crate) fn bodies(&self) -> Vec<String> {
        self.seen().iter().map(|seen| seen.text().to_owned()).collect()
    }

    /// Builds a configuration for either connector class. `SERVER` in a value is replaced with the server's URL.
    pub(crate) fn config(&self, more: Keys<'_>) -> ConfigMap {
        let basics = [
            ("http.api.url", "SERVER"),
            ("http.url", "SERVER"),
            ("retry.backoff.ms", "1"),
        ];
        basics
            .iter()
            .chain(more)
            .map(|(key, value)| (*key, value.replace("SERVER", &self.mock.url)))
            .collect()
    }

    /// Starts a task and passes it the records.
    pub(crate) async fn sink(&self, plugin: Plugin, more: Keys<'_>, records: &[SinkRecord]) -> SinkRun {
        let mut run = SinkRun::start(&plugin, &self.config(more), &[partition()])
            .await
            .unwrap();
        run.put(records).await.unwrap();
        run
    }

    /// Starts a task, passes it the records and flushes it.
    pub(crate) async fn deliver(&self, plugin: Plugin, more: Keys<'_>, records: &[SinkRecord]) -> SinkRun {
        let mut run = self.sink(plugin, more, records).await;
        run.flush().await.unwrap();
        run
    }
}

pub(crate) fn confluent() -> Plugin {
    towpath_http::plugins()[0]
}

pub(crate) fn aiven() -> Plugin {
    towpath_http::plugins()[1]
}

pub(crate) fn partition() -> TopicPartition {
    TopicPartition {
        topic: "events".into(),
        partition: 0,
    }
}

pub(crate) fn records(values: &[&str]) -> Vec<SinkRecord> {
    let record = |(value, offset): (&&str, i64)| {
        let mut record = ConnectRecord::of_value("events".into(), None, Value::from(*value));
        record.key = "k".into();
        SinkRecord::new(record, 0, offset, TimestampType::CreateTime)
    };
    values.iter().zip(0..).map(record).collect()
}

/// The message that the task fails with.
pub(crate) async fn failure(run: &mut SinkRun) -> String {
    match run.flush().await {
        Err(Violation::Failed(error)) => error.to_string(),
        other => panic!("the task did not fail: {other:?}"),
    }
}

pub(crate) fn reported_offsets(run: &SinkRun) -> Vec<i64> {
    let reported = run.context.take_outgoing().reported;
    reported
        .iter()
        .map(|report| report.record.place().offset)
        .collect()
}
