//! Measures the time from sending an INSERT, which is its own transaction, until a consumer has its record.

use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use serde_json::Value;

use super::postgres::Postgres;
use super::{Figures, Table};
use crate::Outcome;

const PACE: Duration = Duration::from_millis(1);
/// The number of changes after the first arrival that are not measured, while connections open and the JVM warms up.
const WARM_UP: usize = 3000;
/// The run fails if no record arrives for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn measure(
    database: &Postgres,
    table: Table,
    kafka: &ClientConfig,
    topic: &str,
) -> Outcome<Figures> {
    let consumer: BaseConsumer = kafka
        .clone()
        .set("group.id", "latency")
        .set("enable.auto.commit", "false")
        .create()?;
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset(topic, 0, Offset::Beginning)?;
    consumer.assign(&partitions)?;

    let count = usize::try_from(table.rows)?;
    let mut sent = Vec::new();
    let mut latencies = Vec::new();
    let mut first = None;
    let mut pace = tokio::time::interval(PACE);
    let mut last_arrival = Instant::now();

    while latencies.len() < count {
        pace.tick().await;
        if last_arrival.elapsed() > STALL_TIMEOUT {
            return Err(format!("no record has arrived for {STALL_TIMEOUT:?}").into());
        }
        sent.push(Instant::now());
        database.insert(table, sent.len() - 1).await?;
        while let Some(message) = consumer.poll(Duration::ZERO) {
            let key: Value = serde_json::from_slice(message?.key().unwrap_or_default())?;
            let id = usize::try_from(key["id"].as_u64().ok_or("a record's key has no `id`")?)?;
            last_arrival = Instant::now();
            let first = *first.get_or_insert(sent.len() + WARM_UP);
            if (first..first + count).contains(&id) {
                latencies.push(sent[id].elapsed().as_secs_f64() * 1000.0);
            }
        }
    }

    latencies.sort_by(f64::total_cmp);
    let first = first.unwrap_or_default();
    Ok(Figures {
        records_per_s: f64::from(table.rows) / (sent[first + count - 1] - sent[first - 1]).as_secs_f64(),
        median_ms: Some(latencies[count / 2]),
        p99_ms: Some(latencies[count * 99 / 100]),
        ..Figures::default()
    })
}
