//! Tests on real files. They are unit tests so that they can simulate a small disk and the passing of time.

mod clients;
mod damage;
mod space;

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use tempfile::tempdir;
use tokio::time::timeout;
use towpath_connect::{ConfigMap, TopicPartitionOffsets};
use towpath_kafka_api::*;

use crate::LocalLog;
use crate::folder::{DATABASE, WAL};
use crate::state::partition_of;

const DEADLINE: Duration = Duration::from_secs(120);
const MIB: u64 = 1 << 20;
const TOPIC: &str = "shop";

fn owner(connector: &str) -> ClientOwner {
    ClientOwner {
        connector: connector.into(),
        task: 0,
        overrides: ConfigMap::new(),
    }
}

fn at(offset: i64) -> TopicPartitionOffsets {
    [(partition_of(&TOPIC.into()), offset)].into()
}

/// Incompressible bytes that identify a record.
fn value(number: i64, size: usize) -> Bytes {
    let mut bytes = vec![0; size];
    SmallRng::seed_from_u64(number.cast_unsigned()).fill_bytes(&mut bytes);
    bytes.into()
}

fn record(topic: &str, number: i64, size: usize) -> OutgoingRecord {
    OutgoingRecord {
        topic: topic.into(),
        partition: None,
        key: None,
        value: Some(value(number, size)),
        owns_value: true,
        timestamp: Some(number),
        headers: RawHeaders::default(),
        token: number.cast_unsigned(),
    }
}

/// Returns the acknowledged offsets.
async fn send(producer: &mut dyn RecordProducer, records: &[OutgoingRecord]) -> Vec<i64> {
    let mut reports = Vec::new();
    let mut sent = 0;
    while reports.len() < records.len() {
        sent += producer.send(&records[sent..]).await.unwrap();
        timeout(DEADLINE, producer.delivered()).await.unwrap();
        producer.drain_deliveries(&mut reports);
    }
    reports
        .into_iter()
        .map(|report| report.result.unwrap().offset)
        .collect()
}

async fn write(log: &LocalLog, topic: &str, numbers: Range<i64>, size: usize) -> Vec<i64> {
    let records: Vec<_> = numbers.map(|number| record(topic, number, size)).collect();
    send(&mut *log.producer(&owner(topic)).await.unwrap(), &records).await
}

async fn join(log: &LocalLog, connector: &str, offset: i64) -> Box<dyn GroupConsumer> {
    let topics = Subscription::Topics(vec![TOPIC.to_owned()]);
    let mut consumer = log.consumer(&owner(connector), &topics).await.unwrap();
    let event = consumer.next(DEADLINE, &mut Vec::new()).await;
    assert!(matches!(event, Ok(ConsumerEvent::Assigned(_))), "{event:?}");
    // Ignore an error: if the log has just been discarded, the next poll fails too.
    let _outcome = consumer.complete_assignment(&at(offset)).await;
    consumer
}

/// Reads up to the record with the number `last`, checks the values, and returns the numbers.
async fn read(consumer: &mut dyn GroupConsumer, last: i64) -> Result<Vec<i64>, ClientError> {
    let mut numbers = Vec::new();
    while numbers.last() < Some(&last) {
        let mut batch = Vec::new();
        timeout(DEADLINE, consumer.next(2 * DEADLINE, &mut batch))
            .await
            .unwrap()?;
        for record in batch {
            let number = record.timestamp.unwrap();
            let found = record.value.unwrap();
            assert!(found == value(number, found.len()), "record {number} has changed");
            numbers.push(number);
        }
    }
    Ok(numbers)
}

fn topic_id(log: &LocalLog) -> Option<String> {
    log.shared.lock().topics.get(TOPIC).map(|topic| topic.id.clone())
}

fn start_offset(log: &LocalLog) -> i64 {
    log.shared.lock().topics[TOPIC].start.offset
}

fn file_bytes(folder: &Path, names: &[&str]) -> u64 {
    let files = names
        .iter()
        .filter_map(|name| fs::metadata(folder.join(name)).ok());
    files.map(|file| file.len()).sum()
}

fn log_bytes(folder: &Path) -> u64 {
    file_bytes(folder, &[DATABASE, WAL])
}

async fn wait_until(what: &str, is_reached: impl Fn() -> bool) {
    let reached = async {
        while !is_reached() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(DEADLINE, reached).await.expect(what);
}
