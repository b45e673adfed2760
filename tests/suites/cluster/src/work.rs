//! The workload of a run: sources of numbers, sinks that read the sources' topics, and connectors for the API clients.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use reqwest::Method;
use serde_json::json;
use towpath_testkit::{TimedOut, wait_until};

use crate::broker::Broker;
use crate::clients::{Rest, Users, VALUE};
use crate::cluster::{OFFSETS, OFFSETS_PARTITIONS, source};
use crate::numbers::Numbers;
use crate::oracles::delivered::{Line, Written, missing};
use crate::plan::{Delivery, Plan};
use crate::shell::ShellError;

/// How long a setup request is retried.
const READY: Duration = Duration::from_secs(60);
/// How long numbers may take to arrive after the cluster has recovered.
const ARRIVAL: Duration = Duration::from_secs(90);
/// A consumer that receives nothing for this long is assumed to have read everything.
const IDLE_MS: &str = "4000";
const TOPICS: &str = "numbers-[0-9]+";
/// The number of sinks. Each reads all topics.
const SINKS: usize = 2;

/// The input files of the sources and the output files of the sinks.
#[derive(Debug)]
pub struct Work {
    inputs: BTreeMap<String, PathBuf>,
    outputs: Vec<PathBuf>,
}

impl Work {
    /// Creates all connectors.
    ///
    /// # Errors
    /// When one cannot be created in time.
    pub async fn create(plan: &Plan, rest: &Rest, folder: &Path) -> Result<Self, TimedOut> {
        let mut inputs = BTreeMap::new();
        for index in 0..plan.rates.len() {
            let topic = format!("numbers-{index}");
            let input = folder.join(format!("{topic}.txt"));
            let mut config = source(&input, &topic);
            if plan.is_replicated {
                // Use the default batch size. Each batch is a transaction, and batches of 20 records are too slow for
                // these rates on three brokers.
                config.retain(|(key, _)| key != "batch.size");
                config.extend(line_as_key());
            }
            create(rest, &format!("source-{index}"), config).await?;
            inputs.insert(topic, input);
        }

        let topics: Vec<&str> = inputs.keys().map(String::as_str).collect();
        let mut outputs = Vec::new();
        for index in 0..SINKS {
            let output = folder.join(format!("arrived-{index}.txt"));
            let pairs = [
                ("connector.class", "FileStreamSink"),
                ("tasks.max", &plan.partitions.min(2).to_string()),
                ("file", &output.to_string_lossy()),
                ("topics", &topics.join(",")),
                ("consumer.override.auto.offset.reset", "earliest"),
            ];
            let pairs = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
            create(rest, &format!("sink-{index}"), pairs.to_vec()).await?;
            outputs.push(output);
        }

        for name in Users::steady() {
            let mut config = source(&folder.join("nothing.txt"), "api");
            config.push((VALUE.to_owned(), "steady".to_owned()));
            create(rest, &name, config).await?;
        }
        Ok(Self { inputs, outputs })
    }

    /// The task of each source of numbers, with the name that its lines carry.
    pub(crate) fn source_tasks(&self) -> impl Iterator<Item = (String, &str)> {
        let topics = self.inputs.keys().enumerate();
        topics.map(|(index, topic)| (format!("source-{index}-0"), topic.as_str()))
    }

    /// All partitions that the run's transactions write to.
    pub fn partitions(&self, plan: &Plan) -> Vec<(String, u32)> {
        if plan.delivery == Delivery::AtLeastOnce {
            return Vec::new();
        }
        let numbers = self.inputs.keys().map(|topic| (topic.as_str(), plan.partitions));
        let topics = numbers.chain([(OFFSETS, OFFSETS_PARTITIONS)]);
        let each = |(topic, count): (&str, u32)| {
            let topic = topic.to_owned();
            (0..count).map(move |partition| (topic.clone(), partition))
        };
        topics.flat_map(each).collect()
    }

    /// # Errors
    /// When a file cannot be made.
    pub fn begin(&self, plan: &Plan) -> io::Result<Vec<Numbers>> {
        let each = self.inputs.iter().zip(&plan.rates);
        each.map(|((topic, input), rate)| Numbers::write(topic, input, *rate))
            .collect()
    }

    /// Waits until every sink has written every number.
    ///
    /// # Errors
    /// On timeout, with the missing numbers.
    pub(crate) async fn wait_for_all(&self, written: &Written) -> Result<(), TimedOut> {
        let complete = || async {
            let not_there = self.outputs.iter().flat_map(|output| {
                let lines = lines_of_file(output);
                missing(written, &lines)
            });
            match not_there.reduce(|one, other| format!("{one}; {other}")) {
                None => Ok(()),
                Some(missing) => Err(missing),
            }
        };
        wait_until("all numbers to come out of all sinks", ARRIVAL, complete).await
    }

    /// Returns each sink's output file name and lines, including malformed lines.
    pub fn arrived(&self) -> Vec<(String, Vec<Line>)> {
        let outputs = self.outputs.iter();
        outputs
            .map(|output| (output.to_string_lossy().into_owned(), lines_of_file(output)))
            .collect()
    }

    /// Reads the topics with `read_committed`. On a busy machine the consumer can hit its idle timeout early, so it is
    /// rerun while numbers are missing.
    ///
    /// # Errors
    /// If Kafka's console consumer fails.
    pub async fn in_topics(&self, broker: &Broker, written: &Written) -> Result<Vec<Line>, ShellError> {
        let deadline = Instant::now() + ARRIVAL;
        loop {
            let lines = read_topics(broker).await?;
            if missing(written, &lines).is_empty() || Instant::now() > deadline {
                return Ok(lines);
            }
        }
    }
}

/// The transforms that make each line its record's key.
fn line_as_key() -> Vec<(String, String)> {
    let steps = [
        ("wrap", "HoistField$Value", "field"),
        ("copy", "ValueToKey", "fields"),
        ("key", "ExtractField$Key", "field"),
        ("value", "ExtractField$Value", "field"),
    ];
    let mut config = vec![("transforms".to_owned(), steps.map(|(name, ..)| name).join(","))];
    for (name, class, key) in steps {
        config.push((
            format!("transforms.{name}.type"),
            format!("org.apache.kafka.connect.transforms.{class}"),
        ));
        config.push((format!("transforms.{name}.{key}"), "line".to_owned()));
    }
    config
}

async fn read_topics(broker: &Broker) -> Result<Vec<Line>, ShellError> {
    let arguments = [
        "ConsoleConsumer",
        "--include",
        TOPICS,
        "--from-beginning",
        "--isolation-level",
        "read_committed",
        "--formatter-property",
        "print.partition=true",
        "--timeout-ms",
        IDLE_MS,
    ];
    let output = broker.tool(&arguments).await?;
    Ok(output.lines().map(Line::read).collect())
}

fn lines_of_file(file: &Path) -> Vec<Line> {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    text.lines().map(Line::read).collect()
}

async fn create(rest: &Rest, name: &str, config: Vec<(String, String)>) -> Result<(), TimedOut> {
    let config: BTreeMap<String, String> = config.into_iter().collect();
    let document = json!({ "name": name, "config": config });
    let created = || async {
        let answer = rest.call(Method::POST, "/connectors", Some(&document)).await;
        match answer {
            Ok((status, _)) if status.as_u16() == 201 || status.as_u16() == 409 => Ok(()),
            Ok((status, body)) => Err(format!("{status}: {body}")),
            Err(error) => Err(error.to_string()),
        }
    };
    wait_until(&format!("connector {name}"), READY, created).await
}
