//! Runs a group of cases through both connectors, and reads their records.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::{join, try_join};
use serde_json::{Value as Json, json};
use towpath_testkit::topics::Message as _;

use super::capture::{Capture, Output};
use super::database::Database;
use super::mysql::MySql;
use super::postgres::Postgres;
use super::registry::Registry;
use super::settings::{RESTART, SERVER_PREFIX};
use super::{Dialect, Group, ROUNDS};
use crate::Outcome;
use crate::avro;
use crate::keys::FUNNEL;
use crate::records::Topics;
use crate::systems::{Side, Systems, with_original_defaults};

/// A change in this table marks the end of a round. Row 0 is in the snapshot.
const MARKER: &str = "round_marker";
/// The round before which the connectors of some groups restart. DDL has run before it, and more follows.
const RESTART_ROUND: usize = ROUNDS - 1;
const HISTORY_TOPIC: &str = "schema.history.internal.kafka.topic";
/// The fields of an offset that determine where a connector resumes.
const RESUME_FIELDS: [&str; 5] = ["file", "pos", "gtids", "event", "row"];

#[derive(Debug)]
pub(super) struct Run {
    /// In the order of [`Side::BOTH`].
    pub(super) outputs: [Output; 2],
    /// The errors of the statements that the server rejected.
    pub(super) rejected: Vec<String>,
}

pub(super) struct Runner<'s> {
    pub(super) systems: &'s Systems,
    topics: Topics,
    registry: Registry,
    runs: AtomicUsize,
}

impl<'s> Runner<'s> {
    pub(super) fn new(systems: &'s Systems, registry: Registry) -> Self {
        Self {
            registry,
            systems,
            topics: Topics::new(&systems.environment.kafka),
            runs: AtomicUsize::new(0),
        }
    }

    pub(super) async fn run(&self, group: &Group) -> Outcome<Run> {
        let number = self.runs.fetch_add(1, Ordering::Relaxed);
        let name = format!("oracle_{}_{number}", self.systems.environment.run);
        let database: Box<dyn Database> = match group.dialect {
            Dialect::Postgres => Box::new(Postgres::create(&name).await?),
            Dialect::MySql | Dialect::MariaDb => Box::new(MySql::start(group).await?),
        };
        let run = self.run_in(&*database, &name, group).await;
        for side in Side::BOTH {
            self.systems.rest(side).delete(&name_on(side, &name)).await?;
        }
        database.discard().await?;
        run
    }

    async fn run_in(&self, database: &dyn Database, name: &str, group: &Group) -> Outcome<Run> {
        let marker = format!(
            "CREATE TABLE {MARKER} (id int PRIMARY KEY, a int NOT NULL); INSERT INTO {MARKER} VALUES (0, 0)"
        );
        database.execute(&marker).await?;
        let mut rejected = play(database, group, 0).await;

        // Nothing may be written between the starts, so that both snapshots have the same position.
        let java = database.admit(&name_on(Side::Java, name), group).await?;
        let towpath = database.admit(&name_on(Side::Towpath, name), group).await?;
        let starts = try_join(
            self.start(Side::Java, name, group, java),
            self.start(Side::Towpath, name, group, towpath),
        );
        let mut captures: [Capture<'_>; 2] = starts.await?.into();

        let streams = !group.has("snapshot.mode", "initial_only");
        for capture in &mut captures {
            if streams {
                capture.await_streaming(database).await?;
            } else {
                let is_last = |record: &Json| record["value"]["payload"]["source"]["snapshot"] == "last";
                capture.read_until("the end of the snapshot", is_last).await?;
            }
        }

        for round in (1..=ROUNDS).filter(|_| streams) {
            catch_up(database, group, round, &mut captures).await?;
            if round == RESTART_ROUND && group.settings.contains_key(RESTART) && are_running(&captures) {
                restart(group, &mut captures).await?;
            }
            rejected.extend(play(database, group, round).await);
        }

        if streams && are_running(&captures) {
            read_offsets(database, &mut captures).await?;
        }

        let [java, towpath] = captures;
        let (java, towpath) = join(self.finish(java), self.finish(towpath)).await;
        Ok(Run {
            outputs: [java?, towpath?],
            rejected,
        })
    }

    /// Creates a connector. `config` has its class and connection settings.
    async fn start(&self, side: Side, prefix: &str, group: &Group, mut config: Json) -> Outcome<Capture<'_>> {
        let rest = self.systems.rest(side);
        let name = name_on(side, prefix);
        for (key, value) in [
            ("topic.prefix", prefix),
            ("transforms", "funnel"),
            ("transforms.funnel.type", FUNNEL),
            ("transforms.funnel.topic", &name),
            ("poll.interval.ms", "50"),
            // A record that fails in one case must not stop the other cases of the group.
            ("event.processing.failure.handling.mode", "warn"),
            ("errors.tolerance", "all"),
            ("errors.log.enable", "true"),
        ] {
            config[key] = value.into();
        }

        if group.dialect != Dialect::Postgres {
            config["schema.history.internal.kafka.bootstrap.servers"] =
                self.systems.environment.kafka.as_str().into();
            config[HISTORY_TOPIC] = format!("{name}_history").into();
        }
        if side == Side::Towpath {
            config["java.host"] = "none".into();
            if group.dialect == Dialect::Postgres {
                // By default Towpath fails where Debezium invents a key.
                config["unreliable.key.handling.mode"] = "allow".into();
            }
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
            if key != RESTART && !key.starts_with(SERVER_PREFIX) {
                config[key] = value.as_str().into();
            }
        }

        let config = with_original_defaults(side, config);
        let consumer = self.topics.follow(&name).await?;
        let failure = rest.create(&name, &config).await?.err();
        Ok(Capture {
            rest,
            is_kafka_connect: side != Side::Towpath,
            name,
            config,
            consumer,
            registry,
            output: Output {
                failure,
                ..Output::default()
            },
            end: 0,
        })
    }

    /// Returns a connector's records, followed by those of its schema history.
    async fn finish(&self, capture: Capture<'_>) -> Outcome<Output> {
        let history = capture.config[HISTORY_TOPIC].as_str().map(str::to_owned);
        // With this setting, ignore the records without table changes, because Debezium then forgets the character sets
        // of databases, and Towpath does not.
        let only_tables = capture.config["schema.history.internal.store.only.captured.tables.ddl"] == "true";
        let mut output = capture.close().await;
        if let Some(history) = history {
            for record in self.topics.read(|topic| topic == history).await? {
                let payload: Json = serde_json::from_slice(record.payload().unwrap_or_default())?;
                if only_tables && payload["tableChanges"] == json!([]) {
                    continue;
                }
                let key = record.key().map(String::from_utf8_lossy);
                let record =
                    json!({ "topic": "the schema history", "key": key, "value": { "payload": payload } });
                output.records.push(record);
            }
        }
        Ok(output)
    }
}

fn name_on(side: Side, prefix: &str) -> String {
    format!("{prefix}_{}", side.letter())
}

fn are_running(captures: &[Capture<'_>; 2]) -> bool {
    captures.iter().all(|capture| capture.output.failure.is_none())
}

/// Writes the marker that precedes a round, and reads both connectors' records up to it.
async fn catch_up(
    database: &dyn Database,
    group: &Group,
    round: usize,
    captures: &mut [Capture<'_>; 2],
) -> Outcome<()> {
    let marker = match group.has("skipped.operations", "c") {
        true => format!("UPDATE {MARKER} SET a = {round} WHERE id = 0"),
        false => format!("INSERT INTO {MARKER} VALUES ({round}, {round})"),
    };
    database.execute(&marker).await?;
    let is_marker = |record: &Json| {
        let topic = record["topic"].as_str().unwrap_or_default();
        super::case::unescaped(topic).ends_with(MARKER) && record["value"]["payload"]["after"]["a"] == round
    };
    for capture in captures {
        capture.read_until(&format!("marker {round}"), is_marker).await?;
    }
    Ok(())
}

/// Restarts both connectors from one side's offset, each with the other's schema history. The records that follow are
/// equal only if both read the offset and the history in the same way.
async fn restart(group: &Group, [java, towpath]: &mut [Capture<'_>; 2]) -> Outcome<()> {
    let offsets = try_join(java.stop(), towpath.stop()).await?;
    let offset = if group.has(RESTART, "debezium") {
        offsets.0
    } else {
        offsets.1
    };
    std::mem::swap(
        &mut java.config[HISTORY_TOPIC],
        &mut towpath.config[HISTORY_TOPIC],
    );
    try_join(java.resume(&offset), towpath.resume(&offset))
        .await
        .map(drop)
}

/// Stops the connectors and notes their offsets. Each has sent the last row of the log, so its offset is either at that
/// row or, if it has also stored the commit, at the end of the log.
async fn read_offsets(database: &dyn Database, captures: &mut [Capture<'_>; 2]) -> Outcome<()> {
    let Some(end) = database.end_offset().await? else {
        return Ok(());
    };

    let fields = |offset: &Json| Json::from_iter(RESUME_FIELDS.map(|field| (field, offset[field].clone())));
    for capture in captures {
        let mut offset = fields(&capture.stop().await?["offset"]);
        // The marker's event has one row, so skipping that row and skipping the event mean the same.
        if let (Some(event), Some(1)) = (offset["event"].as_u64(), offset["row"].as_u64()) {
            offset["event"] = (event + 1).into();
            offset["row"] = Json::Null;
        }
        capture.output.offset = Some(offset).filter(|offset| !is_at_end(offset, &end));
    }
    Ok(())
}

/// Whether an offset is after the log's last transaction. A rotation or one of MariaDB's checkpoints can follow that.
fn is_at_end(offset: &Json, end: &Json) -> bool {
    let has_same_place = offset["pos"] == end["pos"] || offset["file"] != end["file"];
    offset["event"].is_null()
        && offset["gtids"] == end["gtids"]
        && (has_same_place || !end["gtids"].is_null())
}

/// Runs one round of all cases, and returns the errors of rejected statements.
async fn play(database: &dyn Database, group: &Group, round: usize) -> Vec<String> {
    let mut rejected = Vec::new();
    for (index, case) in group.cases.iter().enumerate() {
        for transaction in case.transactions(index, round) {
            let error = database.transaction(&transaction).await.err();
            rejected.extend(error.map(|error| error.to_string()));
        }
    }
    rejected
}
