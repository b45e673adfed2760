//! One connector of a group, and the reader of its records.

use std::time::{Duration, Instant};

use bytes::Bytes;
use serde_json::{Value as Json, json};
use towpath_connect::TopicPartitionOffsets;
use towpath_kafka_api::{ConsumedRecord, ConsumerEvent, GroupConsumer};
use towpath_testkit::wait_until;

use super::database::Database;
use super::registry::Registry;
use super::{TIMEOUT, avro_datum};
use crate::Outcome;
use crate::keys::ORIGIN;
use crate::systems::{Request, Rest};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What one connector wrote.
#[derive(Debug, Default)]
pub(super) struct Output {
    /// Each has `topic`, `partition`, `timestamp`, `key`, `value` and `headers`. A key or value has `schema` and
    /// `payload`.
    pub(super) records: Vec<Json>,
    /// Why the connector stopped early.
    pub(super) failure: Option<String>,
    /// The stored offset after the last record, unless it is the end of the log.
    pub(super) offset: Option<Json>,
}

pub(super) struct Capture<'s> {
    pub(super) rest: &'s Rest,
    pub(super) is_kafka_connect: bool,
    /// The name of the connector and its topic, and of its slot and publication or its user.
    pub(super) name: String,
    pub(super) config: Json,
    pub(super) consumer: Box<dyn GroupConsumer>,
    /// Set if the records are Avro.
    pub(super) registry: Option<&'s Registry>,
    pub(super) output: Output,
    /// The number of records up to the latest marker. Later ones may have arrived from only one connector.
    pub(super) end: usize,
}

impl Capture<'_> {
    pub(super) async fn await_streaming(&mut self, database: &dyn Database) -> Outcome<()> {
        let began = Instant::now();
        while self.output.failure.is_none() && !database.is_streaming(&self.name).await? {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.check_task("the stream to start", began).await?;
        }
        Ok(())
    }

    /// Reads records until one satisfies `is_end`.
    pub(super) async fn read_until(&mut self, what: &str, is_end: impl Fn(&Json) -> bool) -> Outcome<()> {
        let began = Instant::now();
        let mut batch = Vec::new();
        let mut end = None;
        while self.output.failure.is_none() && end.is_none() {
            match self.consumer.next(POLL_INTERVAL * 3, &mut batch).await? {
                ConsumerEvent::Assigned(_) => {
                    self.consumer
                        .complete_assignment(&TopicPartitionOffsets::new())
                        .await?;
                }
                ConsumerEvent::Revoked(_) | ConsumerEvent::Lost(_) => {
                    self.consumer.complete_revocation().await?;
                }
                ConsumerEvent::Records => {}
                ConsumerEvent::Idle => self.check_task(what, began).await?,
            }

            for record in batch.drain(..) {
                let Some(record) = self.parse(&record)? else {
                    continue;
                };
                let is_last = end.is_none() && is_end(&record);
                self.output.records.push(record);
                end = end.or(is_last.then_some(self.output.records.len()));
            }
        }

        self.end = end.unwrap_or(self.output.records.len());
        Ok(())
    }

    /// Stops the connector, and returns its partition and stored offset.
    pub(super) async fn stop(&self) -> Outcome<Json> {
        self.request("PUT", "stop", None).await?;
        let is_stopped = || async {
            let status = self.request("GET", "status", None).await.unwrap_or_default();
            status["connector"]["state"] == "STOPPED" && status["tasks"] == json!([])
        };
        wait_until("the connector to stop", TIMEOUT, is_stopped).await?;
        Ok(self.request("GET", "offsets", None).await?["offsets"][0].take())
    }

    /// Starts the stopped connector with its current `config`, at an offset that [`Self::stop`] has returned.
    pub(super) async fn resume(&self, offset: &Json) -> Outcome<()> {
        self.request("PATCH", "offsets", Some(json!({ "offsets": [offset] })))
            .await?;
        self.request("PUT", "config", Some(self.config.clone())).await?;
        self.request("PUT", "resume", None).await.map(drop)
    }

    async fn request(&self, method: &str, resource: &str, body: Option<Json>) -> Outcome<Json> {
        let request = Request::new(method, &format!("/connectors/{}/{resource}", self.name), body);
        let began = Instant::now();
        loop {
            let answer = self.rest.send(&request).await?;
            // Kafka Connect asks for a retry while it applies the change of another group's connector.
            let is_rebalancing = self.is_kafka_connect && answer.status == 409;
            match answer.status {
                ..300 => return Ok(answer.body),
                _ if is_rebalancing && began.elapsed() < TIMEOUT => tokio::time::sleep(POLL_INTERVAL).await,
                status => return Err(format!("{}: {status} {}", request.request, answer.body).into()),
            }
        }
    }

    /// Records a failure if the task has failed or the wait has timed out.
    async fn check_task(&mut self, what: &str, began: Instant) -> Outcome<()> {
        let status = self
            .rest
            .get(&format!("/connectors/{}/status", self.name))
            .await
            .unwrap_or_default();
        let mut states = [&status["connector"], &status["tasks"][0]].into_iter();
        if let Some(failed) = states.find(|state| state["state"] == "FAILED") {
            let lines = failed["trace"].as_str().unwrap_or_default().lines();
            let causes: Vec<&str> = lines.filter(|line| !line.starts_with('\t')).collect();
            self.output.failure = Some(causes.join("\n"));
        } else if began.elapsed() > TIMEOUT {
            self.output.failure = Some(format!("timed out waiting for {what}; status: {status}"));
        }
        Ok(())
    }

    /// Returns `None` for the record that created the topic.
    fn parse(&self, record: &ConsumedRecord) -> Outcome<Option<Json>> {
        let text = |bytes: &Option<Bytes>| {
            bytes
                .as_deref()
                .map(|bytes| String::from_utf8_lossy(bytes).into_owned())
        };
        let Some((origin, headers)) = record.headers.split_last().filter(|(last, _)| &*last.0 == ORIGIN)
        else {
            return Ok(None);
        };
        let origin = text(&origin.1).unwrap_or_default();
        let origin: Vec<&str> = origin.split(' ').collect();
        let headers: Json = headers.iter().map(|(key, value)| (&**key, text(value))).collect();
        Ok(Some(json!({
            "topic": origin.first(), "partition": origin.get(1), "timestamp": origin.get(2),
            "key": self.decode(record.key.as_deref())?,
            "value": self.decode(record.value.as_deref())?,
            "headers": headers,
        })))
    }

    fn decode(&self, bytes: Option<&[u8]>) -> Outcome<Json> {
        match (bytes, self.registry) {
            (None, _) => Ok(Json::Null),
            (Some(bytes), None) => Ok(serde_json::from_slice(bytes)?),
            (Some(&[0, a, b, c, d, ref datum @ ..]), Some(registry)) => {
                let schema = registry
                    .schema(u32::from_be_bytes([a, b, c, d]))
                    .ok_or("unknown schema ID")?;
                let payload =
                    avro_datum::decode(&schema, datum).ok_or_else(|| format!("invalid Avro for {schema}"))?;
                Ok(Json::from_iter([("schema", schema), ("payload", payload)]))
            }
            (Some(_), Some(_)) => Err(format!("a record in {} has no schema ID", self.name).into()),
        }
    }

    pub(super) async fn close(mut self) -> Output {
        self.consumer.close().await;
        self.output.records.truncate(self.end);
        self.output
    }
}
