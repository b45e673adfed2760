//! The consumer of a sink task.

mod commit_metadata;
mod convert;
mod deletions;
mod failures;
mod group;
pub(crate) mod identities;
mod losses;
mod offsets;
mod paused;
mod peeked;
mod positions;
mod progress;
mod stall;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt as _;
use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::sink::ConsumerGroup;
use towpath_connect::{Finding, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{
    AssignedTopic, BatchLimit, ClientError, ClientIdentity, ConnectionFailure, ConsumedRecord, ConsumerEvent,
    GroupConsumer, LostRecords, SinkPosition, Subscription,
};
use towpath_librdkafka::{
    BatchConsumer, ErrorCode, GroupEvent, ReadLimits, TopicPartition as KafkaPartition,
};

use self::convert::{
    record, to_rdkafka_offsets, to_rdkafka_partitions, to_runtime_offsets, to_runtime_partitions,
};
use self::failures::from_consumer_error;
use self::group::TaskGroup;
use self::identities::TopicState;
use self::losses::Losses;
use self::paused::Paused;
use self::peeked::Peeked;
use self::positions::Reset;
use self::progress::Progress;
use crate::config::{LocalSettings, Translated};
use crate::coverage::GroupCheck;
use crate::membership::{InstanceId, OnClose};
use crate::outage::{ConnectionState, Outages};
use crate::statistics::ClientStats;
use crate::subscription::{Change, DESCRIBE_INTERVAL, SubscriptionWatcher};

/// How long `close` waits to leave the group before finishing in the background. Equals a task's graceful shutdown
/// time.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for one attempt to read committed offsets, which occupies a thread.
const COMMITTED_TIMEOUT: Duration = Duration::from_secs(10);
/// librdkafka's default for `max.poll.interval.ms`.
const MAX_POLL_INTERVAL_MS: u64 = 300_000;
/// The minimum number of polls per `max.poll.interval.ms`, so that an idle consumer stays in its group.
const POLLS_IN_INTERVAL: u64 = 3;

pub(crate) struct TaskConsumer {
    /// The librdkafka consumer, or `None` after `close`.
    consumer: Option<BatchConsumer>,
    local: LocalSettings,
    reset: Reset,
    watched: SubscriptionWatcher,
    /// When the task restarts at the latest, because a topic was recreated.
    restart_at: Option<Instant>,
    progress: BTreeMap<KafkaPartition, Progress>,
    /// The losses that the task has not taken yet.
    lost: Vec<LostRecords>,
    polled_at: Instant,
    check: GroupCheck,
    /// The assigned partitions.
    own: Vec<KafkaPartition>,
    paused: Paused,
    peeked: Peeked,
    losses: Losses,
    limit: BatchLimit,
    longest_wait: Duration,
    instance: InstanceId,
    /// Whether the consumer was dropped from its group and has not rejoined yet.
    is_lost: bool,
    connection: ConnectionState,
    /// Whether `group.protocol` is `consumer`.
    has_new_protocol: bool,
    /// See [`Self::check_membership`].
    has_joined: bool,
    /// `allow.auto.create.topics`.
    may_create_topics: bool,
    /// The last error, so that a recurring error is logged as a warning only once.
    last_error: Option<ErrorCode>,
    stats: Arc<ClientStats>,
    identity: ClientIdentity,
}

impl TaskConsumer {
    pub(crate) fn new(
        translated: Translated,
        subscription: &Subscription,
        instance: InstanceId,
        outages: Arc<Outages>,
        stats: Arc<ClientStats>,
    ) -> Result<Self, ClientError> {
        let Translated {
            mut librdkafka,
            local,
            ..
        } = translated;
        let watched = SubscriptionWatcher::new(subscription, &local)?;
        if watched.pattern.is_some() && local.metadata_max_age < LocalSettings::default().metadata_max_age {
            // Each listing refreshes all topics. The cost of librdkafka's own refresh grows with their square.
            librdkafka.remove("topic.metadata.refresh.interval.ms");
        }
        let consumer = BatchConsumer::new(&librdkafka.to_client_config());
        let consumer = consumer.map_err(|error| ClientError::Config(error.to_string()))?;
        let mut consumer = consumer.with_listener(Arc::clone(&stats) as _);
        consumer
            .subscribe(watched.topics().iter().map(String::as_str))
            .map_err(from_consumer_error)?;
        let check = GroupCheck::new(librdkafka.get("group.instance.id").is_some());
        let interval = librdkafka
            .get("max.poll.interval.ms")
            .and_then(|millis| millis.parse().ok());
        let longest_wait =
            Duration::from_millis(interval.unwrap_or(MAX_POLL_INTERVAL_MS) / POLLS_IN_INTERVAL);
        let servers = librdkafka.get("bootstrap.servers").unwrap_or_default();
        Ok(Self {
            connection: ConnectionState::new(outages, servers),
            has_new_protocol: librdkafka.get("group.protocol") == Some("consumer"),
            may_create_topics: librdkafka.get("allow.auto.create.topics") == Some("true"),
            longest_wait,
            instance,
            is_lost: false,
            has_joined: false,
            check,
            own: Vec::new(),
            paused: Paused::new(Arc::clone(&stats)),
            peeked: Peeked::default(),
            losses: Losses::new(),
            limit: BatchLimit::UNLIMITED,
            consumer: Some(consumer),
            reset: Reset::new(librdkafka.get("auto.offset.reset"), &local),
            local,
            watched,
            restart_at: None,
            progress: BTreeMap::new(),
            lost: Vec::new(),
            polled_at: Instant::now(),
            last_error: None,
            stats,
            identity: librdkafka.identity(),
        })
    }

    fn consumer(&mut self) -> Result<&mut BatchConsumer, ClientError> {
        self.consumer
            .as_mut()
            .ok_or_else(|| ClientError::Fatal("the consumer was closed".to_owned()))
    }

    /// Returns a pending group event or records, without waiting.
    fn poll(&mut self, batch: &mut Vec<ConsumedRecord>) -> Result<Option<ConsumerEvent>, ClientError> {
        loop {
            let event = self.poll_group()?;
            self.check_resets()?;
            if event.is_some() {
                return Ok(event);
            }
            if self.limit.records == 0 || self.losses.delays_records() {
                self.consumer()?.keep_alive();
                return Ok(None);
            }
            let (limits, before) = (self.read_limits(), batch.len());
            match self
                .peeked
                .take(limits, |record| self.paused.holds_back(record), batch)
            {
                Some(left) => {
                    self.consumer()?.read(left, |message| batch.push(record(message)));
                }
                None => self.consumer()?.keep_alive(),
            }
            if batch.len() > before {
                self.last_error = None;
                self.connection.mark_connected();
                return Ok(Some(ConsumerEvent::Records));
            }
            // A peeked error is due once the records before it are, as if librdkafka still had it.
            if !self.peeked.errors.is_empty() && !self.paused.includes_all(&self.own) {
                for error in std::mem::take(&mut self.peeked.errors) {
                    self.judge(error)?;
                }
            } else if !self.consumer()?.has_errors() {
                return Ok(None);
            }
        }
    }

    fn read_limits(&self) -> ReadLimits {
        ReadLimits {
            records: self.local.max_poll_records.min(self.limit.records),
            bytes: self.local.max_poll_bytes.min(self.limit.bytes),
        }
    }

    /// Returns a pending group event, without waiting.
    fn poll_group(&mut self) -> Result<Option<ConsumerEvent>, ClientError> {
        while let Some(event) = self.consumer()?.poll_event() {
            return Ok(Some(match event {
                GroupEvent::Assigned(partitions) => {
                    self.is_lost = false;
                    self.connection.mark_connected();
                    self.check.assigned();
                    self.own.extend_from_slice(&partitions);
                    ConsumerEvent::Assigned(to_runtime_partitions(partitions))
                }
                GroupEvent::Revoked { partitions, lost } => {
                    self.note_fetched_ends()?;
                    let revoked = BTreeSet::from_iter(&partitions);
                    self.own.retain(|own| !revoked.contains(own));
                    self.paused.remove(&partitions);
                    self.peeked.discard(|partition| revoked.contains(partition));
                    self.is_lost = lost;
                    let event = if lost {
                        self.confirm_read(&partitions)?;
                        ConsumerEvent::Lost
                    } else {
                        ConsumerEvent::Revoked
                    };
                    event(to_runtime_partitions(partitions))
                }
                GroupEvent::Error(error) => {
                    self.judge(error)?;
                    continue;
                }
            }));
        }
        Ok(None)
    }

    /// Waits until there is something to poll. Returns `true` if the deadline was reached first.
    async fn wait(&mut self, deadline: Instant) -> Result<bool, ClientError> {
        let closed = || ClientError::Fatal("the consumer was closed".to_owned());
        let consumer = self.consumer.as_mut().ok_or_else(closed)?;
        // Skip the end offset query while the cluster is unreachable, because it would block one thread per task.
        let is_reachable = self.connection.connection_failure().is_none();
        let topics = Arc::clone(self.watched.topics());
        let is_over = tokio::select! {
            waited = tokio::time::timeout_at(deadline, consumer.ready()) => Ok(waited.is_err()),
            must = self.check.must_rejoin(consumer, &topics, &self.own) => {
                self.rejoin_if(must);
                Ok(false)
            }
            change = self.watched.change(consumer) => self.follow(change).map(|()| false),
            () = self.connection.wait_until_reachable(consumer, topics.first()) => Ok(false),
            never = self.paused.follow(consumer), if is_reachable => match never {},
            expired = self.losses.check(consumer) => {
                self.report_expired(expired);
                Ok(false)
            }
        };
        self.polled_at = Instant::now();
        is_over
    }

    fn follow(&mut self, change: Change) -> Result<(), ClientError> {
        if let Change::Described { has_appeared } = change {
            self.review_topics()?;
            let needs_assignment = self.note_recreation() && self.recreated_beginnings().is_empty();
            // A rebalance would reject the commits that precede a restart.
            if !(needs_assignment || (has_appeared && self.restart_at.is_none())) {
                return Ok(());
            }
        }
        let topics = Arc::clone(self.watched.topics());
        let subscribed = self.consumer()?.subscribe(topics.iter().map(String::as_str));
        subscribed.map_err(|error| self.cause_of(error))
    }

    /// Advances the [`GroupCheck`] without waiting, so that the check also runs while records keep arriving.
    async fn check_group(&mut self) {
        let Some(consumer) = self.consumer.as_ref().filter(|_| self.check.is_in_progress()) else {
            return;
        };
        let must = tokio::select! {
            biased;
            must = self.check.must_rejoin(consumer, self.watched.topics(), &self.own) => must,
            () = std::future::ready(()) => false,
        };
        self.rejoin_if(must);
    }

    fn rejoin_if(&mut self, must: bool) {
        let topics = self.watched.topics().iter().map(String::as_str);
        let joined = match &mut self.consumer {
            Some(consumer) if must => consumer.rejoin(topics),
            _ => Ok(()),
        };
        if let Err(error) = joined {
            tracing::warn!(error = %Chain(&error), "could not rejoin the consumer group; retrying later");
        }
    }
}

#[async_trait]
impl GroupConsumer for TaskConsumer {
    fn identity(&self) -> ClientIdentity {
        self.identity.clone()
    }

    async fn next(
        &mut self,
        max_wait: Duration,
        batch: &mut Vec<ConsumedRecord>,
    ) -> Result<ConsumerEvent, ClientError> {
        let now = Instant::now();
        if now - std::mem::replace(&mut self.polled_at, now) > DESCRIBE_INTERVAL {
            // The sink was blocked, and the topics were not watched meanwhile.
            self.progress
                .values_mut()
                .for_each(|progress| progress.was_interrupted = true);
        }
        let deadline = now + max_wait.min(self.longest_wait);
        loop {
            self.check_group().await;
            if let Some(change) = self
                .consumer
                .as_ref()
                .and_then(|consumer| self.watched.poll_change(consumer))
            {
                self.follow(change)?;
            }
            if let Some(event) = self.restart_if_recreated().await? {
                return Ok(event);
            }
            if let Some(event) = self.poll(batch)? {
                return Ok(event);
            }
            if self.wait(deadline).await? {
                self.check_membership().await;
                return Ok(ConsumerEvent::Idle);
            }
        }
    }

    fn peek(&mut self) -> &[ConsumedRecord] {
        let limits = self.read_limits();
        if let Some(consumer) = self.consumer.as_mut().filter(|_| limits.records > 0) {
            self.peeked.fill(consumer, limits);
        }
        // Records of a paused partition would be converted in vain, once for each batch.
        let records = self.peeked.records();
        if records.iter().any(|record| self.paused.holds_back(record)) {
            &[]
        } else {
            records
        }
    }

    async fn complete_assignment(&mut self, start: &TopicPartitionOffsets) -> Result<(), ClientError> {
        self.start_reading(to_rdkafka_offsets(start)).await
    }

    async fn complete_revocation(&mut self) -> Result<(), ClientError> {
        self.report_deletions();
        self.watched.describe_now();
        let released = self.consumer()?.release();
        released.map_err(|error| self.cause_of(error))
    }

    fn pause(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        let partitions = to_rdkafka_partitions(partitions);
        self.paused.add(&partitions);
        for partition in &partitions {
            if let Some(progress) = self.progress.get_mut(partition) {
                progress.was_interrupted = true;
            }
        }
        self.consumer()?.pause(&partitions).map_err(from_consumer_error)
    }

    fn resume(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        let partitions = to_rdkafka_partitions(partitions);
        self.paused.remove(&partitions);
        self.consumer()?.resume(&partitions).map_err(from_consumer_error)
    }

    async fn seek(&mut self, offsets: &TopicPartitionOffsets) -> Result<(), ClientError> {
        let mut offsets = to_rdkafka_offsets(offsets);
        for (partition, offset) in &mut offsets {
            if let Some(progress) = self.progress.get_mut(partition) {
                *offset = progress.seek(*offset);
            }
        }
        self.peeked
            .discard(|partition| offsets.iter().any(|(sought, _)| sought == partition));
        let sought = self.consumer()?.seek(&offsets).await;
        sought.map_err(|error| self.cause_of(error))
    }

    async fn commit(&mut self, offsets: &TopicPartitionOffsets) -> Result<(), ClientError> {
        self.store_offsets(to_rdkafka_offsets(offsets)).await
    }

    fn note_sink_commits(&mut self, offsets: &TopicPartitionOffsets) {
        for (partition, offset) in to_rdkafka_offsets(offsets) {
            if let Some(progress) = self.progress.get_mut(&partition) {
                progress.confirm(offset);
                progress.committed.take_if(|committed| committed.end != offset);
            }
        }
    }

    fn outdated_commits(&self) -> Vec<TopicPartition> {
        to_runtime_partitions(self.find_outdated_commits())
    }

    fn assigned_topic(&self, topic: &str) -> Option<AssignedTopic> {
        let identities = &self.watched.identities;
        let (id, partitions) = (
            identities.qualified_id(topic)?,
            identities.partition_count(topic)?,
        );
        (identities.state(topic) == TopicState::Exists).then_some(AssignedTopic { id, partitions })
    }

    async fn final_positions(&mut self) -> Vec<(TopicPartition, SinkPosition)> {
        let (partitions, positions): (Vec<_>, Vec<_>) = self.find_final_positions().await.into_iter().unzip();
        to_runtime_partitions(partitions)
            .into_iter()
            .zip(positions)
            .collect()
    }

    fn restore_position(&mut self, partition: &TopicPartition, position: &SinkPosition) {
        let (topic, partition) = (Arc::clone(&partition.topic), partition.partition);
        if let Some(progress) = self.progress.get_mut(&KafkaPartition { topic, partition }) {
            progress
                .committed
                .get_or_insert(position.records_end..position.next);
            progress.restored = Some(position.next);
        }
    }

    async fn committed(
        &mut self,
        partitions: &[TopicPartition],
    ) -> Result<TopicPartitionOffsets, ClientError> {
        self.consumer()?.keep_alive();
        let found = self.load_offsets(&to_rdkafka_partitions(partitions)).await;
        found.map(to_runtime_offsets)
    }

    fn skips_older_records(&self) -> bool {
        matches!(self.reset, Reset::Latest | Reset::ByDuration(_))
    }

    async fn reset_positions(
        &mut self,
        partitions: &[TopicPartition],
    ) -> Result<TopicPartitionOffsets, ClientError> {
        let found = self.find_reset_positions(to_rdkafka_partitions(partitions)).await;
        found.map(to_runtime_offsets)
    }

    fn limit_batches(&mut self, limit: BatchLimit) {
        self.limit = limit;
    }

    fn limit_memory(&mut self, bytes: usize) {
        if let Some(consumer) = &mut self.consumer {
            consumer.limit_memory(bytes);
        }
    }

    fn buffered_bytes(&self) -> usize {
        self.consumer.as_ref().map_or(0, BatchConsumer::buffered_bytes) + self.peeked.bytes()
    }

    fn keep_alive(&mut self) {
        if let Some(consumer) = &mut self.consumer {
            consumer.keep_alive();
        }
    }

    fn group(&self) -> Option<Arc<dyn ConsumerGroup>> {
        Some(Arc::new(TaskGroup {
            view: self.consumer.as_ref()?.group_view(),
            timeout: self.local.api_timeout,
            identities: self.watched.identities.clone(),
            named_topics: Arc::clone(self.watched.topics()),
            pattern: self.watched.pattern.clone(),
        }))
    }

    fn stall(&self) -> Option<String> {
        self.find_stall()
    }

    fn missing_input(&self) -> Option<Finding> {
        let missing = self.watched.missing_input().cloned();
        missing.or_else(|| self.find_auto_created())
    }

    fn take_lost_records(&mut self) -> Vec<LostRecords> {
        // A consumer with a backlog never waits, so the check also advances here.
        let consumer = self.consumer.as_ref().filter(|_| self.losses.is_checking());
        if let Some(expired) = consumer.and_then(|consumer| self.losses.check(consumer).now_or_never()) {
            self.report_expired(expired);
        }
        std::mem::take(&mut self.lost)
    }

    fn may_have_lost_records(&self) -> bool {
        self.losses.is_checking() || self.progress.values().any(Progress::is_replaying)
    }

    fn connection_failure(&self) -> Option<ConnectionFailure> {
        self.connection.connection_failure()
    }

    fn lag(&self) -> Option<u64> {
        Some(self.stats.lag()? + self.peeked.records().len() as u64)
    }

    fn has_read_to_end(&mut self) -> bool {
        self.is_at_end()
    }

    async fn close(&mut self) {
        let end = Instant::now() + CLOSE_TIMEOUT;
        self.reset_recreated_on_close().await;
        let Some(mut consumer) = self.consumer.take() else {
            return;
        };
        // Cancel any end offset query in flight, which would keep the client alive.
        self.paused.remove(&self.own);
        if self.instance.on_close == OnClose::Leave {
            consumer
                .leave(end.saturating_duration_since(Instant::now()))
                .await;
        }
        consumer
            .close(end.saturating_duration_since(Instant::now()))
            .await;
    }
}
