//! Runs a group of cases through both connectors, and reads their records.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join;
use serde_json::{Value as Json, json};
use towpath_connect::TopicPartitionOffsets;
use towpath_kafka_api::{ConsumedRecord, ConsumerEvent, GroupConsumer};
use towpath_testkit::services::Database as Server;

use super::database::{Database, USER};
use super::registry::Registry;
use super::{Group, ROUNDS, TIMEOUT, avro_datum, types};
use crate::Outcome;
use crate::avro;
use crate::keys::{FUNNEL, ORIGIN};
use crate::records::Topics;
use crate::systems::{Request, Side, Systems};

/// A row in this table marks the end of a round. Row 0 is in the snapshot.
const MARKER: &str = "round_marker";
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What one connector wrote.
#[derive(Debug, Default)]
pub(super) struct Output {
    /// Each has `topic`, `partition`, `timestamp`, `key`, `value` and `headers`. A key or value has `schema` and
    /// `payload`.
    pub(super) records: Vec<Json>,
    /// Why the connector stopped early.
    pub(super) failure: Option<String>,
}

#[derive(Debug)]
pub(super) struct Run {
    /// In the order of [`Side::BOTH`].
    pub(super) outputs: [Output; 2],
    /// The errors of the statements that the server rejected.
    pub(super) rejected: Vec<String>,
}

pub(super) struct Runner<'s> {
    systems: &'s Systems,
    server: Server,
    topics: Topics,
    registry: Registry,
    runs: AtomicUsize,
}

/// One connector and the consumer of its topic.
struct Capture<'s> {
    systems: &'s Systems,
    side: Side,
    /// The name of the connector, and of its slot, publication and topic.
    name: String,
    consumer: Box<dyn GroupConsumer>,
    /// Set if the records are Avro.
    registry: Option<&'s Registry>,
    output: Output,
    /// The number of records up to the latest marker. Later ones may have arrived from only one connector.
    end: usize,
}

impl<'s> Runner<'s> {
    pub(super) fn new(systems: &'s Systems, server: Server, registry: Registry) -> Self {
        Self {
            registry,
            systems,
            server,
            topics: Topics::new(&systems.place.kafka),
            runs: AtomicUsize::new(0),
        }
    }

    pub(super) async fn run(&self, group: &Group) -> Outcome<Run> {
        let number = self.runs.fetch_add(1, Ordering::Relaxed);
        let name = format!("oracle_{}_{number}", self.systems.place.run);
        let admin = Database::connect(&self.server, "postgres").await?;
        admin.execute(&format!("CREATE DATABASE {name}")).await?;
        let run = self.run_in(&name, group).await;
        for side in Side::BOTH {
            self.systems.rest(side).delete(&name_on(side, &name)).await?;
        }
        admin.drop_database(&name).await?;
        run
    }

    async fn run_in(&self, name: &str, group: &Group) -> Outcome<Run> {
        let database = Database::connect(&self.server, name).await?;
        database.execute(types::DEFINITIONS).await?;
        let marker =
            format!("CREATE TABLE {MARKER} (id int PRIMARY KEY, a int); INSERT INTO {MARKER} VALUES (0)");
        database.execute(&marker).await?;
        let mut rejected = play(&database, group, 0).await;
        create_publications(&database, name, group).await?;
        let (java, towpath) = join(
            self.start(Side::Java, name, group),
            self.start(Side::Towpath, name, group),
        )
        .await;
        let mut captures = [java?, towpath?];
        let streams = group
            .settings
            .get("snapshot.mode")
            .is_none_or(|mode| mode != "initial_only");
        for capture in &mut captures {
            if streams {
                capture.await_streaming(&database).await?;
            } else {
                let is_last = |record: &Json| record["value"]["payload"]["source"]["snapshot"] == "last";
                capture.read_until("the end of the snapshot", is_last).await?;
            }
        }
        for round in (1..=ROUNDS).filter(|_| streams) {
            // Two operations, because the configuration may skip one of them.
            let marker = format!(
                "INSERT INTO {MARKER} VALUES ({round}); UPDATE {MARKER} SET a = 1 WHERE id = {round}"
            );
            database.execute(&marker).await?;
            let is_marker = |record: &Json| {
                let topic = record["topic"].as_str().unwrap_or_default();
                topic.ends_with(MARKER) && record["key"]["payload"]["id"] == round
            };
            for capture in &mut captures {
                capture.read_until(&format!("marker {round}"), is_marker).await?;
            }
            rejected.extend(play(&database, group, round).await);
        }
        let [java, towpath] = captures;
        let outputs = join(java.close(), towpath.close()).await.into();
        Ok(Run { outputs, rejected })
    }

    async fn start(&self, side: Side, database: &str, group: &Group) -> Outcome<Capture<'_>> {
        let (systems, server, name) = (self.systems, &self.server, name_on(side, database));
        let mut config = json!({
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "database.hostname": server.host, "database.port": server.port.to_string(),
            "database.user": USER, "database.password": server.password, "database.dbname": database,
            "plugin.name": "pgoutput", "slot.name": name, "publication.name": name, "topic.prefix": database,
            "transforms": "funnel", "transforms.funnel.type": FUNNEL, "transforms.funnel.topic": name,
            "poll.interval.ms": "50",
            // A record that fails in one case must not stop the other cases of the group.
            "event.processing.failure.handling.mode": "warn", "errors.tolerance": "all", "errors.log.enable": "true",
        });
        if side == Side::Towpath {
            config["java.host"] = "none".into();
        }
        let registry = group.is_avro.then_some(&self.registry);
        for role in ["key", "value"] {
            config[format!("{role}.converter")] = "org.apache.kafka.connect.json.JsonConverter".into();
            if let Some(registry) = registry {
                for (key, value) in avro::converter_settings(role, &registry.url) {
                    config[key] = value.into();
                }
            }
        }
        for (key, value) in &group.settings {
            config[key] = value.as_str().into();
        }
        let consumer = self.topics.follow(&name).await?;
        let failure = systems.rest(side).create(&name, &config).await?.err();
        Ok(Capture {
            systems,
            side,
            name,
            consumer,
            registry,
            output: Output {
                records: Vec::new(),
                failure,
            },
            end: 0,
        })
    }
}

fn name_on(side: Side, database: &str) -> String {
    format!("{database}_{}", side.letter())
}

/// Debezium would omit skipped operations from the publication that it creates, and so lose key changes. Towpath does
/// not, so in that case both get an existing publication.
async fn create_publications(database: &Database, name: &str, group: &Group) -> Outcome<()> {
    if group
        .settings
        .get("skipped.operations")
        .is_none_or(|skipped| skipped == "none")
    {
        return Ok(());
    }
    let is_via_root = group.settings.contains_key("publish.via.partition.root");
    for side in Side::BOTH {
        let options = format!("FOR ALL TABLES WITH (publish_via_partition_root = {is_via_root})");
        database
            .execute(&format!("CREATE PUBLICATION {} {options}", name_on(side, name)))
            .await?;
    }
    Ok(())
}

/// Runs one round of all cases, and returns the errors of rejected statements.
async fn play(database: &Database, group: &Group, round: usize) -> Vec<String> {
    let mut rejected = Vec::new();
    for (index, case) in group.cases.iter().enumerate() {
        for transaction in case.transactions(index, round) {
            let error = database.transaction(&transaction).await.err();
            rejected.extend(error.map(|error| error.to_string()));
        }
    }
    rejected
}

impl Capture<'_> {
    async fn await_streaming(&mut self, database: &Database) -> Outcome<()> {
        let began = Instant::now();
        while self.output.failure.is_none() && !database.is_streaming(&self.name).await? {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.check_task("the stream to start", began).await?;
        }
        Ok(())
    }

    /// Reads records until one satisfies `is_end`.
    async fn read_until(&mut self, what: &str, is_end: impl Fn(&Json) -> bool) -> Outcome<()> {
        let (began, mut batch) = (Instant::now(), Vec::new());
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

    /// Records a failure if the task has failed or the wait has timed out.
    async fn check_task(&mut self, what: &str, began: Instant) -> Outcome<()> {
        let request = Request::new("GET", &format!("/connectors/{}/status", self.name), None);
        let status = self.systems.rest(self.side).send(&request).await?.body;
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

    async fn close(mut self) -> Output {
        self.consumer.close().await;
        self.output.records.truncate(self.end);
        self.output
    }
}
