//! An in-memory Kafka that implements the runtime's client traits, for testing the task loops. Each topic has one
//! partition and each group has one member. Tests can inject faults: delayed or failed acknowledgements, revoked
//! partitions and failed commits.

mod consumer;
mod offsets;
mod producer;
mod reader;
mod transactions;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::Notify;
use towpath_connect::{TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{
    ClientError, ClientOwner, CompactedRecord, CompactedTopic, ConsumedRecord, ForeignMember, GroupConsumer,
    KafkaClients, KafkaConnectState, NewTopic, OutgoingRecord, ReadAs, RecordProducer, SinkGroup,
    Subscription, TopicReader, TransactionalProducer,
};

pub use offsets::MemoryOffsetStore;
pub use transactions::CommitFault;

/// An in-memory Kafka cluster.
#[derive(Clone, Debug, Default)]
pub struct MemoryKafka {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    topics: HashMap<String, Vec<ConsumedRecord>>,
    /// The ID of every topic.
    topic_id: Option<String>,
    /// The topics created by request, in order.
    created: Vec<NewTopic>,
    committed: HashMap<String, TopicPartitionOffsets>,
    /// Records are accepted but not acknowledged.
    acks_are_held: bool,
    /// The number of records sent, if they are not kept.
    discarded: Option<usize>,
    /// What producers with records in flight report as their stall.
    stall: Option<String>,
    /// Producers block as if their buffer were full.
    sends_are_held: bool,
    /// The error that `ensure_topic` returns.
    ensure_error: Option<ClientError>,
    /// Reads of offsets topics are denied.
    compacted_is_unreadable: bool,
    /// Records with this value are rejected permanently.
    poison: Option<Bytes>,
    commits_fail: bool,
    pauses: usize,
    /// Consumers cannot read their group's committed offsets.
    committed_is_unreadable: bool,
    /// Group offsets cannot be altered, as if the groups had active members.
    groups_are_in_use: bool,
    /// Incremented to revoke all partitions from all consumers once.
    revocations: u64,
    /// Set while consumers cannot reach their coordinator, so they cannot commit or join.
    coordinator_down_since: Option<tokio::time::Instant>,
    /// Incremented to make all consumers lose their partitions once.
    expired_sessions: u64,
    /// The generation of every group.
    generation: i32,
    /// The topic that its consumer must give up next, while it keeps its other topics.
    topic_to_revoke: Option<String>,
    /// Incremented to fence all existing producers.
    lost_producers: u64,
    /// Incremented to fence all existing consumers.
    fenced_members: u64,
    /// The consumer that completes the next assignment is fenced.
    fences_next_assignment: bool,
    /// The largest batch that a consumer gets.
    batch_limit: Option<usize>,
    /// The result of a search for members of another cluster. `None` finds none.
    foreign_member: Option<Result<ForeignMember, ClientError>>,
    /// The state of every connector in Kafka Connect. `None` is inactive.
    kafka_connect: Option<Result<KafkaConnectState, ClientError>>,
    transactions: transactions::Coordinator,
}

impl MemoryKafka {
    /// An empty cluster.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a cluster whose producers only count their records, for benchmarks.
    pub fn discarding() -> Self {
        let kafka = Self::new();
        kafka.shared.lock().discarded = Some(0);
        kafka
    }

    /// Returns how many records a [discarding](Self::discarding) cluster has been sent.
    pub fn discarded(&self) -> usize {
        self.shared.lock().discarded.unwrap_or(0)
    }

    /// Returns how many times consumers have paused a partition.
    pub fn pauses(&self) -> usize {
        self.shared.lock().pauses
    }

    /// Gives every topic this ID. By default they have none.
    pub fn set_topic_id(&self, id: &str) {
        self.lock().topic_id = Some(id.to_owned());
    }

    /// Puts a member of another cluster into every group, or makes the search for one fail.
    pub fn set_foreign_member(&self, member: Option<Result<ForeignMember, ClientError>>) {
        self.lock().foreign_member = member;
    }

    /// Sets the state of every connector in Kafka Connect, or makes the check fail.
    pub fn set_kafka_connect_state(&self, state: Result<KafkaConnectState, ClientError>) {
        self.lock().kafka_connect = Some(state);
    }

    /// The values in a topic, in order.
    pub fn values(&self, topic: &str) -> Vec<Option<Bytes>> {
        self.lock()
            .topics
            .get(topic)
            .into_iter()
            .flatten()
            .map(|record| record.value.clone())
            .collect()
    }

    /// The records in a topic, in order.
    pub fn records(&self, topic: &str) -> Vec<ConsumedRecord> {
        self.lock().topics.get(topic).cloned().unwrap_or_default()
    }

    /// Appends a record with this value.
    pub fn append(&self, topic: &str, value: impl Into<Bytes>) {
        let record = OutgoingRecord {
            topic: topic.into(),
            partition: None,
            key: None,
            owns_value: false,
            value: Some(value.into()),
            timestamp: None,
            headers: Default::default(),
            token: 0,
        };
        self.lock().append(&record);
        self.shared.changed.notify_waiters();
    }

    /// The topics that were created by request, in order.
    pub fn created(&self) -> Vec<NewTopic> {
        self.lock().created.clone()
    }

    /// A group's committed offset for a topic.
    pub fn committed(&self, group: &str, topic: &str) -> Option<i64> {
        let partition = TopicPartition {
            topic: topic.into(),
            partition: 0,
        };
        self.lock().committed.get(group)?.get(&partition).copied()
    }

    /// Sets whether acknowledgements are withheld.
    pub fn hold_acks(&self, held: bool) {
        self.change(|state| state.acks_are_held = held);
    }

    /// Withholds acknowledgements for this reason, or stops doing so.
    pub fn stall(&self, reason: Option<&str>) {
        self.change(|state| {
            state.acks_are_held = reason.is_some();
            state.stall = reason.map(str::to_owned);
        });
    }

    /// Sets whether producers block as if their buffer were full.
    pub fn hold_sends(&self, held: bool) {
        self.change(|state| state.sends_are_held = held);
    }

    /// Makes creating or validating an offsets topic fail with `error`.
    pub fn fail_ensure_topic(&self, error: ClientError) {
        self.change(|state| state.ensure_error = Some(error));
    }

    /// Sets whether reading an offsets topic is denied.
    pub fn deny_compacted_reads(&self, denied: bool) {
        self.change(|state| state.compacted_is_unreadable = denied);
    }

    /// Permanently rejects records with this value.
    pub fn refuse_value(&self, value: impl Into<Bytes>) {
        self.change(|state| state.poison = Some(value.into()));
    }

    /// Sets whether offset commits fail.
    pub fn fail_commits(&self, fail: bool) {
        self.change(|state| state.commits_fail = fail);
    }

    /// Sets whether reading committed offsets fails.
    pub fn hide_committed(&self, hidden: bool) {
        self.change(|state| state.committed_is_unreadable = hidden);
    }

    /// Sets whether altering or deleting group offsets fails because the group has active members.
    pub fn use_groups(&self, used: bool) {
        self.change(|state| state.groups_are_in_use = used);
    }

    /// Revokes all partitions from their consumers, and immediately reassigns them.
    pub fn rebalance(&self) {
        self.change(|state| state.revocations += 1);
    }

    /// Starts or ends an outage of the group coordinator. Sessions last 45 seconds, but only
    /// [`Self::expire_sessions`] ends them.
    pub fn stop_coordinator(&self, is_down: bool) {
        self.change(|state| {
            let since = state
                .coordinator_down_since
                .unwrap_or_else(tokio::time::Instant::now);
            state.coordinator_down_since = is_down.then_some(since);
        });
    }

    /// Makes all consumers lose their partitions. They get them back this many generations later.
    pub fn expire_sessions(&self, generations: i32) {
        self.change(|state| {
            state.expired_sessions += 1;
            state.generation += generations;
        });
    }

    /// Commits an offset as another client of the group would.
    pub fn set_committed(&self, group: &str, topic: &str, offset: i64) {
        let partition = TopicPartition {
            topic: topic.into(),
            partition: 0,
        };
        let mut state = self.lock();
        state
            .committed
            .entry(group.to_owned())
            .or_default()
            .insert(partition, offset);
    }

    /// Keeps only the first records of a topic, as after a broker's crash.
    pub fn truncate(&self, topic: &str, records: usize) {
        self.lock()
            .topics
            .entry(topic.to_owned())
            .or_default()
            .truncate(records);
    }

    /// Revokes one topic from its consumer, which keeps its other topics, as in a cooperative rebalance.
    pub fn revoke_topic(&self, topic: &str) {
        self.change(|state| state.topic_to_revoke = Some(topic.to_owned()));
    }

    /// Fences the existing producers, failing their in-flight records. New producers work normally.
    pub fn lose_producers(&self) {
        self.change(|state| state.lost_producers += 1);
    }

    /// Fences all group members, as newer runs of their tasks would.
    pub fn fence_members(&self) {
        self.change(|state| state.fenced_members += 1);
    }

    /// Triggers a rebalance, and fences the next member that completes its assignment.
    pub fn fence_at_rebalance(&self) {
        self.change(|state| {
            state.fences_next_assignment = true;
            state.revocations += 1;
        });
    }

    /// Injects a fault into the next transaction commit.
    pub fn fail_next_commit(&self, fault: CommitFault) {
        self.change(|state| state.transactions.fail_next_commit(fault));
    }

    /// Takes over a transactional ID, as another producer would.
    pub fn fence(&self, transactional_id: &str) {
        self.change(|state| {
            state.transactions.take_over(transactional_id);
        });
    }

    /// The number of times that a transactional ID has been taken over.
    pub fn take_overs(&self, transactional_id: &str) -> u64 {
        self.lock().transactions.epoch(transactional_id)
    }

    /// Appends a keyed record as if it had been committed in a transaction.
    pub fn append_keyed(&self, topic: &str, key: impl Into<Bytes>, value: Option<Bytes>) {
        let record = OutgoingRecord {
            topic: topic.into(),
            partition: None,
            key: Some(key.into()),
            owns_value: false,
            value,
            timestamp: None,
            headers: Default::default(),
            token: 0,
        };
        self.change(|state| state.append(&record));
    }

    /// Sets the default number of records in a batch.
    pub fn limit_batches(&self, limit: usize) {
        self.change(|state| state.batch_limit = Some(limit));
    }

    fn change(&self, f: impl FnOnce(&mut State)) {
        f(&mut self.lock());
        self.shared.changed.notify_waiters();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.shared.lock()
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn check_group_is_free(&self) -> Result<(), ClientError> {
        if self.groups_are_in_use {
            return Err(ClientError::GroupInUse("the group has members".to_owned()));
        }
        Ok(())
    }

    fn append(&mut self, record: &OutgoingRecord) {
        let log = self.topics.entry(record.topic.to_string()).or_default();
        log.push(ConsumedRecord {
            topic: Arc::clone(&record.topic),
            partition: 0,
            offset: i64::try_from(log.len()).unwrap_or(i64::MAX),
            key: record.key.clone(),
            value: record.value.clone(),
            timestamp: record.timestamp,
            timestamp_type: towpath_connect::TimestampType::CreateTime,
            headers: record.headers.clone(),
        });
    }
}

#[async_trait]
impl KafkaClients for MemoryKafka {
    async fn producer(&self, _owner: &ClientOwner) -> Result<Box<dyn RecordProducer>, ClientError> {
        Ok(Box::new(producer::MemoryProducer::new(Arc::clone(&self.shared))))
    }

    async fn transactional_producer(
        &self,
        _owner: &ClientOwner,
        transactional_id: &str,
    ) -> Result<Box<dyn TransactionalProducer>, ClientError> {
        let shared = Arc::clone(&self.shared);
        Ok(Box::new(transactions::MemoryTransactions::new(
            shared,
            transactional_id,
        )))
    }

    async fn ensure_topic(&self, _owner: &ClientOwner, topic: &NewTopic) -> Result<(), ClientError> {
        if let Some(error) = self.lock().ensure_error.clone() {
            return Err(error);
        }
        self.change(|state| {
            state.topics.entry(topic.name.clone()).or_default();
        });
        Ok(())
    }

    async fn topic_exists(&self, _owner: &ClientOwner, topic: &str) -> Result<bool, ClientError> {
        Ok(self.lock().topics.contains_key(topic))
    }

    async fn create_topic(&self, _owner: &ClientOwner, topic: &NewTopic) -> Result<bool, ClientError> {
        let mut state = self.lock();
        let is_new = !state.topics.contains_key(&topic.name);
        if is_new {
            state.topics.insert(topic.name.clone(), Vec::new());
            state.created.push(topic.clone());
        }
        Ok(is_new)
    }

    async fn list_topics(&self, _owner: &ClientOwner) -> Result<Vec<String>, ClientError> {
        Ok(self.lock().topics.keys().cloned().collect())
    }

    async fn delete_topics(
        &self,
        _owner: &ClientOwner,
        topics: &[String],
    ) -> Result<Vec<(String, String)>, ClientError> {
        self.change(|state| state.topics.retain(|name, _| !topics.contains(name)));
        Ok(Vec::new())
    }

    async fn read_compacted(
        &self,
        _owner: &ClientOwner,
        topic: &str,
        keep: &(dyn for<'k> Fn(&'k [u8]) -> bool + Send + Sync),
    ) -> Result<CompactedTopic, ClientError> {
        let state = self.lock();
        if state.compacted_is_unreadable {
            return Err(ClientError::Fatal(format!("topic \"{topic}\" may not be read")));
        }

        let mut found = CompactedTopic::new();
        for record in state.topics.get(topic).into_iter().flatten() {
            let Some(key) = record.key.as_ref().filter(|key| keep(key)) else {
                continue;
            };
            let headers = record.headers.clone();
            let newest = record.value.clone().map(|value| CompactedRecord {
                value,
                headers: headers.to_vec(),
            });
            found.insert(key.clone(), newest);
        }
        Ok(found)
    }

    async fn consumer(
        &self,
        owner: &ClientOwner,
        subscription: &Subscription,
    ) -> Result<Box<dyn GroupConsumer>, ClientError> {
        let Subscription::Topics(topics) = subscription else {
            return Err(ClientError::Config(
                "the cluster in memory knows no patterns".to_owned(),
            ));
        };
        let group = format!("connect-{}", owner.connector);
        Ok(Box::new(consumer::MemoryConsumer::new(
            Arc::clone(&self.shared),
            group,
            topics,
        )))
    }

    fn reader(&self, _: &ClientOwner, _: ReadAs) -> Result<Box<dyn TopicReader>, ClientError> {
        Ok(Box::new(reader::MemoryReader(self.clone())))
    }

    async fn foreign_member(&self, _owner: &ClientOwner) -> Result<Option<ForeignMember>, ClientError> {
        self.lock().foreign_member.clone().transpose()
    }

    async fn kafka_connect_state(
        &self,
        _connector: &str,
        _since: std::time::Instant,
    ) -> Result<KafkaConnectState, ClientError> {
        self.lock()
            .kafka_connect
            .clone()
            .unwrap_or(Ok(KafkaConnectState::Inactive))
    }

    async fn cluster_id(&self) -> Result<String, ClientError> {
        Ok("memory".to_owned())
    }

    async fn group_offsets(
        &self,
        owner: &ClientOwner,
        _subscription: &Subscription,
    ) -> Result<TopicPartitionOffsets, ClientError> {
        let group = format!("connect-{}", owner.connector);
        Ok(self.lock().committed.get(&group).cloned().unwrap_or_default())
    }

    async fn alter_group_offsets(
        &self,
        group: &SinkGroup,
        offsets: &[(TopicPartition, Option<i64>)],
    ) -> Result<(), ClientError> {
        let mut state = self.lock();
        state.check_group_is_free()?;
        if let Some((unknown, _)) = offsets
            .iter()
            .find(|(entry, _)| !state.topics.contains_key(entry.topic.as_ref()) || entry.partition != 0)
        {
            let what = format!(
                "there is no partition {} of topic \"{}\"",
                unknown.partition, unknown.topic
            );
            return Err(ClientError::Fatal(what));
        }

        let committed = state
            .committed
            .entry(format!("connect-{}", group.consumer.connector))
            .or_default();
        for (entry, offset) in offsets {
            match offset {
                Some(offset) => committed.insert(entry.clone(), *offset),
                None => committed.remove(entry),
            };
        }
        Ok(())
    }

    async fn delete_group(&self, group: &SinkGroup) -> Result<(), ClientError> {
        let mut state = self.lock();
        state.check_group_is_free()?;
        state
            .committed
            .remove(&format!("connect-{}", group.consumer.connector));
        Ok(())
    }
}
