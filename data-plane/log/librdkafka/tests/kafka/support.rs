//! Shared test helpers for producing and consuming.

use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use serde_json::Value;
use towpath_librdkafka::{
    BatchConsumer, BatchProducer, BufferUsage, Delivery, GroupEvent, Headers, Lane, Listener, Message,
    Payload, ReadLimits, RecordRef, Stop, TopicPartition,
};
use towpath_testkit::topics::Topics;
use towpath_testkit::{Service, Services, wait_until};

pub(crate) const DEADLINE: Duration = Duration::from_secs(120);
pub(crate) const BUFFER: NonZeroUsize = NonZeroUsize::new(8 << 20).unwrap();

/// The latest statistics of a client. They are parsed only when they are read: on a busy machine, parsing takes longer
/// than the tests' statistics interval, and the client would never finish draining its events.
#[derive(Default)]
pub(crate) struct Latest(Mutex<Option<String>>);

impl Listener for Latest {
    fn statistics(&self, json: &str, _buffer: Option<BufferUsage>) {
        *self.0.lock().unwrap() = Some(json.to_owned());
    }

    fn not_written(&self, _topic: &str) {}
}

impl Latest {
    fn parse(&self) -> Value {
        let json = self.0.lock().unwrap().clone();
        json.map_or(Value::Null, |json| serde_json::from_str(&json).unwrap())
    }

    /// Sums a counter over all brokers.
    pub(crate) fn total(&self, pointer: &str) -> u64 {
        let latest = self.parse();
        let brokers = latest["brokers"]
            .as_object()
            .into_iter()
            .flat_map(|brokers| brokers.values());
        brokers
            .filter_map(|broker| broker.pointer(pointer)?.as_u64())
            .sum()
    }

    pub(crate) fn knows_topic(&self, name: &str) -> bool {
        self.parse()["topics"].get(name).is_some()
    }

    fn time(&self) -> u64 {
        self.parse()["ts"].as_u64().unwrap_or(0)
    }

    /// Waits for statistics that were collected after this call began.
    pub(crate) async fn refresh(&self, producer: &BatchProducer) {
        producer.listen();
        let before = self.time();
        let is_newer = || async {
            producer.listen();
            self.time() > before
        };
        wait_until("new statistics", DEADLINE, is_newer).await.unwrap();
    }
}

/// An owned test record.
#[derive(Debug, Clone, Default)]
pub(crate) struct Record {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: Option<i32>,
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) value: Option<Bytes>,
    pub(crate) timestamp: Option<i64>,
    pub(crate) headers: Headers,
    pub(crate) token: u64,
}

impl Record {
    /// A record whose value is its token.
    pub(crate) fn numbered(topic: &Arc<str>, token: u64) -> Self {
        let value = Some(token.to_string().into());
        Self {
            topic: Arc::clone(topic),
            value,
            token,
            ..Self::default()
        }
    }

    pub(crate) fn view(&self) -> RecordRef<'_> {
        RecordRef {
            topic: &self.topic,
            partition: self.partition,
            key: self.key.as_deref(),
            // Runs of both kinds, so that every test covers values that are copied and values that are read in place.
            value: self.value.as_ref().map(|value| match self.token / 3 % 2 {
                0 => Payload::Borrowed(value),
                _ => Payload::Shared(value),
            }),
            timestamp: self.timestamp,
            headers: self.headers.as_ref(),
            token: self.token,
        }
    }
}

pub(crate) fn numbered(topic: &Arc<str>, tokens: std::ops::Range<u64>) -> Vec<Record> {
    tokens.map(|token| Record::numbered(topic, token)).collect()
}

/// Returns the relevant settings of Towpath's source producers.
pub(crate) fn producer_config(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap);
    config
        .set("enable.idempotence", "true")
        .set("message.timeout.ms", "0");
    config
        .set("partitioner", "murmur2_random")
        .set("reconnect.backoff.max.ms", "500");
    config
}

pub(crate) fn producer(bootstrap: &str) -> BatchProducer {
    BatchProducer::new(&producer_config(bootstrap), BUFFER).unwrap()
}

pub(crate) fn consumer_config(bootstrap: &str, group: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("group.id", group);
    config
        .set("auto.offset.reset", "earliest")
        .set("enable.auto.commit", "false");
    config
        .set("enable.auto.offset.store", "false")
        .set("fetch.wait.max.ms", "50");
    config
        .set("fetch.queue.backoff.ms", "10")
        .set("reconnect.backoff.max.ms", "500");
    config
}

pub(crate) fn consumer(bootstrap: &str, group: &str) -> BatchConsumer {
    BatchConsumer::new(&consumer_config(bootstrap, group)).unwrap()
}

/// Returns the bootstrap servers of the real Kafka that tests share.
pub(crate) async fn kafka() -> String {
    Services::require(&[Service::Kafka])
        .await
        .unwrap()
        .kafka_bootstrap()
        .to_owned()
}

/// Returns a name that no other test uses.
pub(crate) fn unique(name: &str) -> Arc<str> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    format!(
        "{name}-{}-{}",
        towpath_testkit::process_tag(),
        NEXT.fetch_add(1, Ordering::Relaxed)
    )
    .into()
}

pub(crate) async fn create_topic(bootstrap: &str, name: &str, partitions: i32) {
    Topics::new(bootstrap)
        .create(name, partitions, "delete")
        .await
        .unwrap();
}

/// Returns whether the topic was created.
pub(crate) async fn try_create_topic(bootstrap: &str, name: &str, partitions: i32) -> bool {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap);
    let admin: AdminClient<DefaultClientContext> = config.create().unwrap();
    let topic = NewTopic::new(name, partitions, TopicReplication::Fixed(1));
    let created = admin.create_topics([&topic], &AdminOptions::new()).await.unwrap();
    created[0].is_ok()
}

/// Creates a topic with a unique name on real Kafka.
pub(crate) async fn topic(bootstrap: &str, name: &str, partitions: i32) -> Arc<str> {
    let name = unique(name);
    create_topic(bootstrap, &name, partitions).await;
    name
}

pub(crate) fn partition(topic: &Arc<str>, partition: i32) -> TopicPartition {
    TopicPartition {
        topic: Arc::clone(topic),
        partition,
    }
}

/// Fetches a topic's metadata, without which a lane accepts no record.
pub(crate) async fn describe(lane: &Lane, topic: &str) {
    let producer = lane.producer();
    let exists = || async { matches!(producer.partition_count(topic, DEADLINE).await, Ok(Some(1..))) };
    wait_until("the topic's metadata", DEADLINE, exists)
        .await
        .unwrap();
}

/// Sends all records, waiting for buffer space as needed, and appends the reports that arrive meanwhile to
/// `deliveries`.
pub(crate) async fn send_all(lane: &mut Lane, records: &[Record], deliveries: &mut Vec<Delivery>) {
    let mut rest = records;
    while !rest.is_empty() {
        let sent = lane.try_send(rest, Record::view).unwrap();
        rest = &rest[sent.count..];
        match sent.stop {
            Stop::Done | Stop::TooLarge => {}
            Stop::Full => tokio::time::timeout(DEADLINE, lane.room())
                .await
                .expect("room is made"),
            Stop::UnknownTopic(topic) => describe(lane, &topic).await,
        }
        lane.drain_deliveries(deliveries);
    }
}

/// Waits for `count` deliveries.
pub(crate) async fn deliveries(lane: &mut Lane, count: usize) -> Vec<Delivery> {
    let mut all = Vec::new();
    collect_deliveries(lane, count, &mut all).await;
    all
}

pub(crate) async fn collect_deliveries(lane: &mut Lane, count: usize, all: &mut Vec<Delivery>) {
    while all.len() < count {
        let delivered = tokio::time::timeout(DEADLINE, lane.delivered()).await;
        delivered.unwrap_or_else(|_| panic!("{} of {count} were delivered", all.len()));
        lane.drain_deliveries(all);
    }
}

/// Sends all records, waits for their reports, and checks that each was delivered once.
pub(crate) async fn deliver(lane: &mut Lane, records: &[Record]) -> Vec<Delivery> {
    let mut all = Vec::new();
    send_all(lane, records, &mut all).await;
    collect_deliveries(lane, records.len(), &mut all).await;
    let mut tokens: Vec<u64> = all.iter().map(|delivery| delivery.token).collect();
    let mut expected: Vec<u64> = records.iter().map(|record| record.token).collect();
    tokens.sort_unstable();
    expected.sort_unstable();
    assert_eq!(tokens, expected, "each record is reported once");
    assert_eq!(all.iter().find(|delivery| delivery.result.is_err()), None);
    all
}

/// The next event of the group.
pub(crate) async fn event(consumer: &mut BatchConsumer) -> GroupEvent {
    let next = async {
        loop {
            if let Some(event) = consumer.poll_event() {
                return event;
            }
            consumer.ready().await;
        }
    };
    tokio::time::timeout(DEADLINE, next)
        .await
        .expect("a group event comes")
}

/// Subscribes, confirms the first assignment and returns it.
pub(crate) async fn join(consumer: &mut BatchConsumer, topics: &[&Arc<str>]) -> Vec<TopicPartition> {
    consumer.subscribe(topics.iter().map(|topic| &***topic)).unwrap();
    loop {
        match event(consumer).await {
            GroupEvent::Assigned(partitions) => {
                take_over(consumer, &partitions).await;
                return partitions;
            }
            GroupEvent::Revoked { .. } => consumer.release().unwrap(),
            // Transient errors such as "unknown topic" are expected.
            GroupEvent::Error(error) => assert!(!error.fatal, "{error}"),
        }
    }
}

/// Confirms an assignment, starting at the group's committed offsets.
pub(crate) async fn take_over(consumer: &mut BatchConsumer, partitions: &[TopicPartition]) {
    let committed = consumer.committed(partitions, DEADLINE).await.unwrap();
    consumer.take_over(&committed).unwrap();
}

/// Reads until `count` records have come, in batches of `poll`; rebalances are not expected.
pub(crate) async fn read(consumer: &mut BatchConsumer, count: usize, poll: usize) -> Vec<Message> {
    let mut all = Vec::new();
    let reading = async {
        while all.len() < count {
            match consumer.poll_event() {
                None => {}
                Some(GroupEvent::Error(error)) if !error.fatal => {}
                Some(other) => panic!("unexpected {other:?}"),
            }
            if consumer.read(ReadLimits::records(poll), |message| all.push(message)) == 0 {
                consumer.ready().await;
            }
        }
    };
    let read = tokio::time::timeout(DEADLINE, reading).await;
    assert!(read.is_ok(), "{} of {count} records were read", all.len());
    all
}

/// The number that a record of [`Record::numbered`] carries.
pub(crate) fn number(message: &Message) -> u64 {
    let value = message.value.as_ref().expect("it has a value");
    std::str::from_utf8(value).unwrap().parse().unwrap()
}

pub(crate) fn numbers(messages: &[Message]) -> Vec<u64> {
    messages.iter().map(number).collect()
}
