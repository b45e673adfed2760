//! Tests for batches in which the broker rejects some records.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use towpath_connect::{
    ConfigMap, ConnectRecord, ConnectorContext, PluginFactory, Result, Schema, SourceConnector, SourceRecord,
    SourceTask, SourceTaskContext, Topic, Type, Value,
};
use towpath_kafka_api::KafkaClients;
use towpath_runtime::unit::Units;

use crate::connector_boundaries::{Seen, environment, spec};
use crate::support::{
    DEADLINE, clients, create_with, deliveries, kafka, keyed, owner, read_all, refused_of, send, unique,
};

/// The record count. It spans several batches, so that a later batch could overtake a rejected one.
const COUNT: u64 = 25_000;
const WITHOUT_KEY: [u64; 5] = [0, 40, 41, 42, 12_000];

/// A source that returns all its records in the first poll. It has no offsets, so a restart would repeat them.
#[derive(Default)]
struct Numbers {
    topic: Option<Topic>,
}

#[async_trait]
impl SourceConnector for Numbers {
    async fn start(&mut self, _context: ConnectorContext, _config: &ConfigMap) -> Result<()> {
        Ok(())
    }
    async fn task_configs(&mut self, _max_tasks: usize) -> Result<Vec<ConfigMap>> {
        Ok(vec![ConfigMap::new()])
    }
    async fn stop(&mut self) {}
    fn new_task(&self) -> Box<dyn SourceTask> {
        Box::new(Self::default())
    }
    fn task_class(&self) -> &'static str {
        "test.NumbersTask"
    }
}

#[async_trait]
impl SourceTask for Numbers {
    async fn start(&mut self, _context: SourceTaskContext, config: &ConfigMap) -> Result<()> {
        self.topic = config.get("topic").map(Topic::from);
        Ok(())
    }

    async fn poll(&mut self, max_wait: Duration) -> Result<Vec<SourceRecord>> {
        let Some(topic) = self.topic.take() else {
            tokio::time::sleep(max_wait).await;
            return Ok(Vec::new());
        };
        let record = |n: u64| {
            let (schema, number) = (Some(Schema::required(Type::String)), Value::string(n.to_string()));
            let mut record = ConnectRecord::of_value(Topic::clone(&topic), schema.clone(), number.clone());
            if !WITHOUT_KEY.contains(&n) {
                (record.key_schema, record.key) = (schema, number);
            }
            SourceRecord {
                record,
                source_partition: None,
                source_offset: None,
            }
        };
        Ok((0..COUNT).map(record).collect())
    }

    async fn stop(&mut self) {}
}

#[tokio::test]
async fn tolerant_source_skips_only_keyless_records_for_a_compacted_topic() {
    let (kafka, topic) = (kafka().await, unique("compacted"));
    create_with(&kafka, &topic, 1, &[("cleanup.policy", "compact")]).await;
    let seen = Arc::new(Seen::default());
    let factory = PluginFactory::Source(|| Box::new(Numbers::default()));
    let environment = environment(factory, Arc::new(clients(&kafka, &[])), &seen);
    let mut spec = spec(&topic, &topic, 1);
    spec.connector_config.remove("transaction.boundary");
    spec.connector_config.insert("errors.tolerance", "all");
    let mut units = Units::new();
    units.start(&environment, spec);

    let valid: Vec<u64> = (0..COUNT).filter(|n| !WITHOUT_KEY.contains(n)).collect();
    assert!(
        read_all(&kafka, &topic, valid.len()).await == valid,
        "once and in order"
    );
    let meter = environment.diagnostics.activities().remove(0).meter;
    units.stop_all(DEADLINE).await;
    assert_eq!((meter.read.get(), meter.skipped.get()), (COUNT, 5));
    assert!(seen.traces.lock().unwrap().is_empty());
}

#[tokio::test]
async fn out_of_range_timestamp_fails_only_its_record_on_a_shared_producer() {
    let (kafka, topic) = (kafka().await, unique("timely"));
    create_with(
        &kafka,
        &topic,
        1,
        &[("message.timestamp.before.max.ms", "3600000")],
    )
    .await;
    let clients = clients(&kafka, &[("producer.linger.ms", "2000")]);
    let mut innocent = clients.producer(&owner("innocent", &[])).await.unwrap();
    let mut late = clients.producer(&owner("late", &[])).await.unwrap();
    send(innocent.as_mut(), &keyed(&topic, 0..10)).await;
    let mut records = keyed(&topic, 10..20);
    records[0].timestamp = Some(1);
    records[5].timestamp = Some(2);
    assert_eq!(refused_of(late.as_mut(), &records).await, [10, 15]);
    for delivery in deliveries(innocent.as_mut(), 10).await {
        delivery.result.unwrap();
    }
    let valid = (0..20).filter(|n| ![10, 15].contains(n));
    assert!(read_all(&kafka, &topic, 18).await.into_iter().eq(valid));
}
