//! Inserts rows at a fixed rate, and measures the time until a consumer has each record.

use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{ClientConfig, Message, TopicPartitionList};
use serde_json::Value;

use crate::Outcome;
use crate::cdc::postgres::{Postgres, ROW};

const TICK: Duration = Duration::from_millis(1);
/// The run fails if no record arrives for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Changes<'a> {
    database: &'a Postgres,
    tables: usize,
    consumer: BaseConsumer,
    /// When each row's `INSERT` was due, by id. A late insert thus counts as latency and does not lower the load.
    due: Vec<Instant>,
}

impl<'a> Changes<'a> {
    /// `ends` are the current end offsets of the tables' topics.
    pub(super) fn new(
        database: &'a Postgres,
        tables: usize,
        kafka: &ClientConfig,
        ends: &TopicPartitionList,
    ) -> Outcome<Self> {
        let mut config = kafka.clone();
        config
            .set("group.id", "latency")
            .set("enable.auto.commit", "false");
        let consumer: BaseConsumer = config.create()?;
        consumer.assign(ends)?;
        Ok(Self {
            database,
            tables,
            consumer,
            due: Vec::new(),
        })
    }

    /// Inserts `count` rows, one per `pace`, and waits for their records. Returns the sorted latencies in milliseconds.
    pub(super) async fn measure(&mut self, count: u32, pace: Duration) -> Outcome<Vec<f64>> {
        let began = Instant::now();
        let mut last_arrival = Instant::now();
        let mut times = (0..count).map(|number| began + pace * number).peekable();
        let mut latencies = Vec::new();

        while latencies.len() < usize::try_from(count)? {
            if let Some(due) = times.next_if(|due| *due <= Instant::now()) {
                let id = self.due.len();
                self.due.push(due);
                let table = id % self.tables;
                let insert = format!("INSERT INTO t{table} SELECT {ROW} FROM (SELECT {id} AS id) new");
                self.database.execute(&insert).await?;
            } else {
                tokio::time::sleep(TICK).await;
            }

            while let Some(message) = self.consumer.poll(Duration::ZERO) {
                let key: Value = serde_json::from_slice(message?.key().unwrap_or_default())?;
                let id = usize::try_from(key["id"].as_u64().ok_or("a record's key has no `id`")?)?;
                let due = self.due.get(id).ok_or("a record is from an earlier run")?;
                latencies.push(due.elapsed().as_secs_f64() * 1000.0);
                last_arrival = Instant::now();
            }

            if last_arrival.elapsed() > STALL_TIMEOUT {
                return Err(format!("no record has arrived for {STALL_TIMEOUT:?}").into());
            }
        }

        latencies.sort_by(f64::total_cmp);
        Ok(latencies)
    }
}
