//! Runs a batch of cases concurrently, with one connector per case in each system.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep};
use towpath_kafka_api::OutgoingRecord;
use towpath_testkit::topics::{Headers, Message as _, OwnedMessage};

use super::journal::Journal;
use super::outcome::{CaseOutcome, RecordError};
use super::topics::{Topics, from_json, outgoing, to_json};
use super::{Case, Way, java_errors};
use crate::Outcome;
use crate::keys::{INPUT, JOURNAL, SINK, SOURCE, TOPIC_PREFIX};
use crate::systems::{Side, Systems, with_original_defaults};

/// How long the records of a batch may take.
const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often the API is polled for failed connectors.
const STATUS_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The number of concurrent requests to one system.
const REQUESTS: usize = 4;
/// The topic that sinks read, and the default topic of sources.
const TOPIC: &str = "orders";
const ERRORS: &str = "__connect.errors.";

/// Runs cases one batch after the other.
pub(crate) struct Runner<'s> {
    systems: &'s Systems,
    topics: Topics,
    folder: PathBuf,
    /// The number of the next case.
    next: usize,
}

/// The cases of a batch and their outcomes.
struct Batch<'c> {
    cases: &'c [Case],
    first: usize,
    /// The outcomes of all cases, first for Kafka Connect and then for Towpath.
    outcomes: [Vec<CaseOutcome>; 2],
}

impl<'s> Runner<'s> {
    pub(crate) fn new(systems: &'s Systems) -> Outcome<Self> {
        let folder = systems.environment.folder.join("records");
        std::fs::create_dir_all(&folder)?;
        Ok(Self {
            topics: Topics::new(&systems.environment.kafka),
            systems,
            folder,
            next: 0,
        })
    }

    /// Runs the cases and returns the outcome of each in Kafka Connect and in Towpath.
    pub(crate) async fn run(&mut self, cases: &[Case]) -> Outcome<Vec<[CaseOutcome; 2]>> {
        let first = self.next;
        self.next += cases.len();
        let mut batch = Batch {
            cases,
            first,
            outcomes: Side::BOTH.map(|_| vec![CaseOutcome::default(); cases.len()]),
        };
        self.write_inputs(&batch).await?;
        let (java, towpath) =
            futures::try_join!(self.go(Side::Java, &batch), self.go(Side::Towpath, &batch))?;
        batch.outcomes = [java, towpath];

        self.read_topics(&mut batch).await?;
        self.read_java_log(&mut batch)?;
        let [java, towpath] = batch.outcomes;
        Ok(java
            .into_iter()
            .zip(towpath)
            .map(|(java, towpath)| [java, towpath])
            .collect())
    }

    /// A connector's name, which is also the prefix of its topics. It has the same length in both systems and occurs in
    /// no other text.
    fn name(&self, letter: char, number: usize) -> String {
        format!("{letter}{:05}{number:05}", self.systems.environment.run)
    }

    async fn write_inputs(&self, batch: &Batch<'_>) -> Outcome<()> {
        let mut records: Vec<OutgoingRecord> = Vec::new();
        for (number, case) in (batch.first..).zip(batch.cases) {
            let name = self.name('c', number);
            match case.way {
                Way::Source => {
                    let lines: String = case.records.iter().map(|record| format!("{record}\n")).collect();
                    std::fs::write(self.folder.join(format!("{name}.input")), lines)?;
                }
                Way::Sink => {
                    for record in &case.records {
                        records.push(input(&format!("{name}-{TOPIC}"), record)?);
                    }
                }
            }
        }
        if records.is_empty() {
            Ok(())
        } else {
            self.topics.write(&records).await
        }
    }

    /// Creates all of the batch's connectors in one system, waits for them to finish, and deletes them.
    async fn go(&self, side: Side, batch: &Batch<'_>) -> Outcome<Vec<CaseOutcome>> {
        let rest = self.systems.rest(side);
        let numbers = batch.first..self.next;
        let creations = numbers.clone().zip(batch.cases).map(|(number, case)| async move {
            let name = self.name(side.letter(), number);
            let refused = rest
                .create(&name, &self.config(side, number, case, batch.first))
                .await?
                .err();
            Outcome::Ok(CaseOutcome {
                refused,
                ..CaseOutcome::default()
            })
        });
        let mut outcomes: Vec<CaseOutcome> = stream::iter(creations).buffered(REQUESTS).try_collect().await?;

        self.await_done(side, batch, &mut outcomes).await?;
        let names = numbers.map(|number| self.name(side.letter(), number));
        let deletions = names.map(|name| async move { rest.delete(&name).await });
        stream::iter(deletions)
            .buffered(REQUESTS)
            .try_collect::<()>()
            .await?;
        self.await_stopped(side, batch, &outcomes).await?;
        Ok(outcomes)
    }

    fn config(&self, side: Side, number: usize, case: &Case, first: usize) -> Json {
        let name = self.name(side.letter(), number);
        let shared = self.name('c', number);
        let journal = Journal::path(&self.folder, &name).display().to_string();
        let mut config = json!({
            "tasks.max": "1",
            "restart.policy": "none",
            "errors.tolerance": "all",
            "errors.deadletterqueue.topic.name": self.letters(side, first),
            "errors.deadletterqueue.topic.replication.factor": "1",
            "errors.deadletterqueue.context.headers.enable": "true",
            JOURNAL: journal,
        });

        match case.way {
            Way::Source => {
                config["connector.class"] = SOURCE.into();
                config["errors.log.enable"] = "true".into();
                config["errors.log.include.messages"] = "true".into();
                config[INPUT] = self
                    .folder
                    .join(format!("{shared}.input"))
                    .display()
                    .to_string()
                    .into();
                config[TOPIC_PREFIX] = format!("{name}-").into();
            }
            Way::Sink => {
                config["connector.class"] = SINK.into();
                config["topics"] = format!("{shared}-{TOPIC}").into();
            }
        }

        for (key, text) in &case.config {
            config[key] = text.as_str().into();
        }
        with_original_defaults(side, config)
    }

    /// The dead letter topic of a system in this batch.
    fn letters(&self, side: Side, first: usize) -> String {
        format!("letters-{}", self.name(side.letter(), first))
    }

    async fn await_done(&self, side: Side, batch: &Batch<'_>, outcomes: &mut [CaseOutcome]) -> Outcome<()> {
        let deadline = Instant::now() + TIMEOUT;
        let mut next_status = Instant::now() + STATUS_POLL_INTERVAL;
        let is_open = |outcome: &CaseOutcome| outcome.refused.is_none() && outcome.failed.is_none();
        let mut open: Vec<usize> = (0..outcomes.len())
            .filter(|index| is_open(&outcomes[*index]))
            .collect();
        while !open.is_empty() {
            if Instant::now() >= next_status {
                self.note_failures(side, batch, outcomes).await;
                next_status = Instant::now() + STATUS_POLL_INTERVAL;
            }

            let mut still_open = Vec::new();
            for index in open {
                let journal = Journal::read(&self.folder, &self.name(side.letter(), batch.first + index))?;
                if is_open(&outcomes[index]) && journal.done < batch.cases[index].records.len() {
                    still_open.push(index);
                }
            }
            open = still_open;

            if Instant::now() > deadline {
                for index in &open {
                    outcomes[*index].failed = Some("its records were not through in time".to_owned());
                }
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn note_failures(&self, side: Side, batch: &Batch<'_>, outcomes: &mut [CaseOutcome]) {
        // If the system does not respond now, the next poll asks again.
        let states = self
            .systems
            .rest(side)
            .get("/connectors?expand=status")
            .await
            .unwrap_or_default();
        for (number, outcome) in (batch.first..).zip(outcomes) {
            let name = self.name(side.letter(), number);
            let status = &states[&name]["status"];
            let tasks = status["tasks"].as_array().into_iter().flatten();
            let mut failed = tasks
                .chain([&status["connector"]])
                .filter(|unit| unit["state"] == "FAILED");
            if let Some(unit) = failed.next() {
                let trace = unit["trace"].as_str().unwrap_or_default();
                outcome.failed = Some(self.normalize_names(side, number, trace));
            }
        }
    }

    /// Waits until the tasks have stopped, at which point Kafka has everything that they sent.
    async fn await_stopped(&self, side: Side, batch: &Batch<'_>, outcomes: &[CaseOutcome]) -> Outcome<()> {
        let deadline = Instant::now() + TIMEOUT;
        for (number, outcome) in (batch.first..).zip(outcomes) {
            let name = self.name(side.letter(), number);
            let has_run = outcome.refused.is_none() && outcome.failed.is_none();
            while has_run && !Journal::read(&self.folder, &name)?.is_stopped {
                if Instant::now() > deadline {
                    return Err(format!("connector {name} of {} does not stop", side.name()).into());
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Replaces the names that differ between the systems with placeholders.
    fn normalize_names(&self, side: Side, number: usize, text: &str) -> String {
        let text = text
            .replace(&self.name(side.letter(), number), "@")
            .replace(&self.name('c', number), "@")
            // Ignore which map class a transform creates.
            .replace("java.util.LinkedHashMap", "java.util.HashMap");
        without_identities(&text)
    }

    fn common(&self, side: Side, number: usize, json: &Json) -> Outcome<Json> {
        Ok(serde_json::from_str(&self.normalize_names(
            side,
            number,
            &json.to_string(),
        ))?)
    }

    async fn read_topics(&self, batch: &mut Batch<'_>) -> Outcome<()> {
        let letters = Side::BOTH.map(|side| self.letters(side, batch.first));
        let begins: BTreeMap<String, (Side, usize)> = (batch.first..self.next)
            .flat_map(|number| Side::BOTH.map(|side| (self.name(side.letter(), number), (side, number))))
            .collect();
        let of_topic = |topic: &str| topic.get(..11).and_then(|begin| begins.get(begin)).copied();
        let wanted =
            |topic: &str| letters.iter().any(|letters| letters == topic) || of_topic(topic).is_some();

        for record in self.topics.read(wanted).await? {
            if let Some((side, number)) = of_topic(record.topic()) {
                let written = self.common(side, number, &as_json(&record, |_| true))?;
                batch.outcome(side, number).written.push(written);
                continue;
            }
            let connector = header(&record, "connector.name");
            if let Some((side, number)) = begins.get(&connector).copied() {
                self.add_dead_letter(&record, side, number, batch)?;
            }
        }

        for (side, number) in begins.into_values() {
            if batch.cases[number - batch.first].way == Way::Sink {
                let journal = Journal::read(&self.folder, &self.name(side.letter(), number))?;
                let records = journal
                    .records
                    .iter()
                    .map(|record| self.common(side, number, record));
                batch.outcome(side, number).written = records.collect::<Outcome<_>>()?;
            }
            batch
                .outcome(side, number)
                .errors
                .sort_by_key(|error| error.number);
        }
        Ok(())
    }

    fn add_dead_letter(
        &self,
        record: &OwnedMessage,
        side: Side,
        number: usize,
        batch: &mut Batch<'_>,
    ) -> Outcome<()> {
        let is_sink = batch.cases[number - batch.first].way == Way::Sink;
        let place = if is_sink {
            header(record, "offset").parse()?
        } else {
            let offset: Json = serde_json::from_str(&header(record, "source.offset"))?;
            usize::try_from(
                offset["n"]
                    .as_u64()
                    .ok_or("a dead letter of a source without its offset")?,
            )?
        };

        let error = RecordError {
            number: place,
            stage: header(record, "stage"),
            class: header(record, "class.name"),
            message: self.normalize_names(side, number, &header(record, "exception.message")),
        };
        let outcome = batch.outcome(side, number);
        outcome.errors.push(error);
        if is_sink {
            let mut letter = as_json(record, |header| !header.starts_with(ERRORS));
            letter["topic"] = Json::Null;
            outcome.letters.push(letter);
        }
        Ok(())
    }

    fn read_java_log(&self, batch: &mut Batch<'_>) -> Outcome<()> {
        let log = self.systems.java_log()?;
        for (number, case) in (batch.first..).zip(batch.cases) {
            if case.way == Way::Source {
                let name = self.name(Side::Java.letter(), number);
                let mut errors = java_errors::parse(&format!("{name}-0"), &log);
                for error in &mut errors {
                    error.message = self.normalize_names(Side::Java, number, &error.message);
                }
                batch.outcome(Side::Java, number).errors = errors;
            }
        }
        Ok(())
    }
}

impl Batch<'_> {
    fn outcome(&mut self, side: Side, number: usize) -> &mut CaseOutcome {
        let index = Side::BOTH
            .iter()
            .position(|other| *other == side)
            .unwrap_or_default();
        &mut self.outcomes[index][number - self.first]
    }
}

/// Removes the identity hash from Java's `[B@…` representation of byte arrays, which differs on every run.
fn without_identities(text: &str) -> String {
    let mut parts = text.split("[B@");
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        out.push_str("[B@");
        out.push_str(part.trim_start_matches(|c: char| c.is_ascii_hexdigit()));
    }
    out
}

fn input(topic: &str, record: &Json) -> Outcome<OutgoingRecord> {
    let headers = record["headers"].as_array().into_iter().flatten().map(|header| {
        let name: Arc<str> = header[0].as_str().unwrap_or_default().into();
        Ok((name, from_json(&header[1])?))
    });
    Ok(outgoing(
        topic,
        from_json(&record["key"])?,
        from_json(&record["value"])?,
        record["timestamp"].as_i64(),
        headers.collect::<Outcome<_>>()?,
    ))
}

/// Reads a dead letter's context header as text.
fn header(record: &OwnedMessage, name: &str) -> String {
    let mut headers = record.headers().into_iter().flat_map(Headers::iter);
    let found = headers.find(|header| header.key.strip_prefix(ERRORS) == Some(name));
    let value = found.and_then(|header| header.value);
    value.map_or_else(
        || "null".to_owned(),
        |value| String::from_utf8_lossy(value).into_owned(),
    )
}

fn as_json(record: &OwnedMessage, wanted: impl Fn(&str) -> bool) -> Json {
    let headers = record
        .headers()
        .into_iter()
        .flat_map(Headers::iter)
        .filter(|header| wanted(header.key));
    json!({
        "topic": record.topic(),
        "key": to_json(record.key()),
        "value": to_json(record.payload()),
        "headers": headers.map(|header| json!([header.key, to_json(header.value)])).collect::<Vec<_>>(),
        "timestamp": record.timestamp().to_millis(),
    })
}
