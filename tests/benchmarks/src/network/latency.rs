//! Measures end-to-end latency at a thousand records per second: from a line appended to a source's file until a
//! consumer has it, or from a produced record until it is in a sink's file.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord};
use rdkafka::{Message, Offset};
use serde::Serialize;

use super::cases::{Case, Direction};
use super::observer::{self, Observer};
use crate::Outcome;

const PACE: Duration = Duration::from_millis(1);
/// The number of measured records.
const RECORDS: usize = 4000;
/// Records written within this time after the first arrival are not measured, because connections are still opening.
const WARM_UP: Duration = Duration::from_secs(1);
const LIMIT: Duration = Duration::from_secs(120);
/// Each line begins with its number, in this many digits.
const DIGITS: usize = 10;

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Latency {
    pub(super) median_ms: f64,
    pub(super) p99_ms: f64,
}

/// The two ends of a connector.
enum Ends {
    Source(File, BaseConsumer),
    /// The bytes are the incomplete last line of the file.
    Sink(BaseProducer, File, Vec<u8>),
}

/// Measures the latency of a connector, which must have been created with `topic` and `file`. Both must exist.
pub(super) async fn measure(observer: &Observer, case: &Case, topic: &str, file: &Path) -> Outcome<Latency> {
    let mut ends = Ends::open(observer, case, topic, file)?;
    let mut written = Vec::new();
    let mut latencies = Vec::new();
    let began = Instant::now();
    let mut measured_from = None;
    let mut pace = tokio::time::interval(PACE);

    while latencies.len() < RECORDS {
        pace.tick().await;
        if began.elapsed() > LIMIT {
            return Err(format!("only {} of {RECORDS} records arrived", latencies.len()).into());
        }

        let line = format!(
            "{:0DIGITS$}{}",
            written.len(),
            "x".repeat(case.line_bytes() - DIGITS)
        );
        written.push(Instant::now());
        ends.write(&line, case, topic)?;

        for number in ends.arrived()? {
            let skipped = usize::try_from(WARM_UP.as_millis() / PACE.as_millis())?;
            let first = *measured_from.get_or_insert(written.len() + skipped);
            if (first..first + RECORDS).contains(&number) {
                latencies.push(written[number].elapsed().as_secs_f64() * 1000.0);
            }
        }
    }

    latencies.sort_by(f64::total_cmp);
    Ok(Latency {
        median_ms: latencies[RECORDS / 2],
        p99_ms: latencies[RECORDS * 99 / 100],
    })
}

impl Ends {
    fn open(observer: &Observer, case: &Case, topic: &str, file: &Path) -> Outcome<Self> {
        let mut config = observer.config.clone();
        if case.direction == Direction::Sink {
            // Small requests that each wait for replication would queue, and that would count as the sink's latency.
            // A sink still gets only replicated records.
            config
                .set("linger.ms", "0")
                .set("acks", "1")
                .set("compression.type", case.compression);
            return Ok(Self::Sink(config.create()?, File::open(file)?, Vec::new()));
        }
        config
            .set("group.id", "latency")
            .set("enable.auto.commit", "false");
        let consumer: BaseConsumer = config.create()?;
        consumer.assign(&observer::partitions(topic, case, Offset::Beginning)?)?;
        Ok(Self::Source(
            OpenOptions::new().append(true).open(file)?,
            consumer,
        ))
    }

    fn write(&mut self, line: &str, case: &Case, topic: &str) -> Outcome<()> {
        match self {
            Self::Source(file, _) => file.write_all(format!("{line}\n").as_bytes())?,
            Self::Sink(producer, ..) => {
                let mut record = BaseRecord::to(topic).payload(line);
                record.key = case.is_keyed.then_some(line);
                producer.send(record).map_err(|(error, _)| error)?;
                producer.poll(Duration::ZERO);
            }
        }
        Ok(())
    }

    /// Returns the numbers of the records that have arrived since the last call.
    fn arrived(&mut self) -> Outcome<Vec<usize>> {
        match self {
            Self::Source(_, consumer) => std::iter::from_fn(|| consumer.poll(Duration::ZERO))
                .map(|message| number(message?.payload().unwrap_or_default()))
                .collect(),
            Self::Sink(_, file, rest) => {
                file.read_to_end(rest)?;
                let whole = rest
                    .iter()
                    .rposition(|byte| *byte == b'\n')
                    .map_or(0, |end| end + 1);
                let lines: Vec<u8> = rest.drain(..whole).collect();
                lines.split_inclusive(|byte| *byte == b'\n').map(number).collect()
            }
        }
    }
}

fn number(line: &[u8]) -> Outcome<usize> {
    let digits = line.get(..DIGITS).ok_or("a line is too short")?;
    Ok(std::str::from_utf8(digits)?.parse()?)
}
