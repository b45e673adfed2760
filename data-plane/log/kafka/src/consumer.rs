//! The consumer of a sink task.
//!
//! [`TaskConsumer`] calls librdkafka and passes each event on to the parts that hold the state. This file has the poll
//! loop. The steps that need several requests to Kafka are in [`offsets`] and [`positions`].

mod assignment;
mod batch_size;
mod client;
mod commit_metadata;
mod convert;
mod failures;
mod group;
pub(crate) mod identities;
mod joining;
mod lag;
mod ledger;
mod losses;
mod offsets;
mod paused;
mod peeked;
mod positions;
mod progress;
mod recreation;
mod stall;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::Instant;
use towpath_connect::sink::ConsumerGroup;
use towpath_connect::{Finding, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{
    AssignedTopic, BatchLimit, ClientError, ClientIdentity, ConnectionFailure, ConsumedRecord, ConsumerEvent,
    CoordinatorOutage, GroupConsumer, LagProbe, LostRecords, SinkPosition, Subscription,
};
use towpath_librdkafka::{BatchConsumer, ConsumerError, GroupEvent};

use self::assignment::Assignment;
use self::batch_size::BatchSize;
use self::client::Client;
use self::convert::{
    to_rdkafka_offsets, to_rdkafka_partition, to_rdkafka_partitions, to_runtime_offsets,
    to_runtime_partitions,
};
use self::failures::{Failures, from_consumer_error};
use self::group::TaskGroup;
use self::identities::TopicState;
use self::joining::{Joining, rejoin};
use self::ledger::Ledger;
use self::positions::Reset;
use self::recreation::Recreation;
use crate::config::{LocalSettings, Translated};
use crate::coverage::GroupCheck;
use crate::membership::{InstanceId, OnClose};
use crate::outage::{ConnectionState, Outages};
use crate::statistics::{ClientStats, ReportedOutage};
use crate::subscription::{Change, DESCRIBE_INTERVAL, SubscriptionWatcher};

/// How long `close` waits to leave the group before finishing in the background. Equals a task's graceful shutdown
/// time.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for one attempt to read committed offsets, which occupies a thread.
const COMMITTED_TIMEOUT: Duration = Duration::from_secs(10);
/// librdkafka's default for `max.poll.interval.ms`.
const MAX_POLL_INTERVAL_MS: u64 = 300_000;
/// The default for `session.timeout.ms`, and the brokers' default with `group.protocol=consumer`.
const SESSION_TIMEOUT_MS: u64 = 45_000;
/// The minimum number of polls per `max.poll.interval.ms`, so that an idle consumer stays in its group.
const POLLS_IN_INTERVAL: u64 = 3;

pub(crate) struct TaskConsumer {
    client: Client,
    watched: SubscriptionWatcher,
    joining: Joining,
    assignment: Assignment,
    ledger: Ledger,
    recreation: Recreation,
    failures: Failures,
    /// When the task last called `next`, or last waited in it.
    polled_at: Instant,

    // The remaining fields never change.
    reset: Reset,
    api_timeout: Duration,
    longest_wait: Duration,
    session_timeout: Duration,
    /// `allow.auto.create.topics`.
    may_create_topics: bool,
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
            // Remove librdkafka's own refresh interval, because each topic listing already refreshes all topics, and
            // the cost of librdkafka's refresh is quadratic in their number.
            librdkafka.remove("topic.metadata.refresh.interval.ms");
        }

        let consumer = BatchConsumer::new(&librdkafka.to_client_config());
        let consumer = consumer.map_err(|error| ClientError::Config(error.to_string()))?;
        let mut consumer = consumer.with_listener(Arc::clone(&stats) as _);
        consumer
            .subscribe(watched.topics().iter().map(String::as_str))
            .map_err(from_consumer_error)?;

        let check = GroupCheck::new(librdkafka.get("group.instance.id").is_some());
        let millis = |key: &str| librdkafka.get(key).and_then(|millis| millis.parse::<u64>().ok());
        let interval = millis("max.poll.interval.ms").unwrap_or(MAX_POLL_INTERVAL_MS);
        let session = millis("session.timeout.ms").unwrap_or(SESSION_TIMEOUT_MS);
        let servers = librdkafka.get("bootstrap.servers").unwrap_or_default();

        Ok(Self {
            client: Client::new(consumer),
            joining: Joining::new(check, librdkafka.get("group.protocol")),
            assignment: Assignment::new(BatchSize::new(&local), Arc::clone(&stats)),
            ledger: Ledger::new(watched.identities.clone()),
            recreation: Recreation::new(watched.identities.clone()),
            failures: Failures::new(instance, ConnectionState::new(outages, servers)),
            watched,
            polled_at: Instant::now(),
            reset: Reset::new(librdkafka.get("auto.offset.reset"), &local),
            api_timeout: local.api_timeout,
            longest_wait: Duration::from_millis(interval / POLLS_IN_INTERVAL),
            session_timeout: Duration::from_millis(session),
            may_create_topics: librdkafka.get("allow.auto.create.topics") == Some("true"),
            stats,
            identity: librdkafka.identity(),
        })
    }

    /// Returns a pending group event or records, without waiting.
    fn poll(&mut self, batch: &mut Vec<ConsumedRecord>) -> Result<Option<ConsumerEvent>, ClientError> {
        loop {
            let event = self.poll_group()?;
            let consumer = self.client.get()?;
            if self.ledger.check_resets(consumer) {
                self.watched.describe_now();
            }
            if event.is_some() {
                return Ok(event);
            }

            if !self.assignment.accepts_records() || self.ledger.delays_records() {
                consumer.keep_alive();
                return Ok(None);
            }

            let before = batch.len();
            self.assignment.read(consumer, batch);
            if batch.len() > before {
                self.failures.note_records();
                return Ok(Some(ConsumerEvent::Records));
            }

            let errors = self.assignment.take_due_errors();
            if errors.is_empty() && !consumer.has_errors() {
                return Ok(None);
            }
            for error in errors {
                self.failures.judge(error, &mut self.watched)?;
            }
        }
    }

    /// Returns a pending group event, without waiting.
    fn poll_group(&mut self) -> Result<Option<ConsumerEvent>, ClientError> {
        let consumer = self.client.get()?;
        while let Some(event) = consumer.poll_event() {
            match event {
                GroupEvent::Assigned(partitions) => {
                    self.failures.note_assigned();
                    self.joining.note_assigned();
                    self.assignment.add(&partitions);
                    return Ok(Some(ConsumerEvent::Assigned(to_runtime_partitions(partitions))));
                }
                GroupEvent::Revoked { partitions, lost } => {
                    self.ledger.note_fetched_ends(&consumer.unread());
                    self.assignment.revoke(&partitions);
                    self.failures.note_revoked(lost);

                    let event = if lost {
                        self.ledger.confirm_read(&partitions, &consumer.unread());
                        ConsumerEvent::Lost
                    } else {
                        ConsumerEvent::Revoked
                    };
                    return Ok(Some(event(to_runtime_partitions(partitions))));
                }
                GroupEvent::Error(error) => self.failures.judge(error, &mut self.watched)?,
            }
        }
        Ok(None)
    }

    /// Waits until there is something to poll. Returns `true` if the deadline was reached first.
    async fn wait(&mut self, deadline: Instant) -> Result<bool, ClientError> {
        let consumer = self.client.get()?;
        // Skip the end offset query while the cluster is unreachable, because it would block one thread per task.
        let is_reachable = self.failures.is_reachable();
        let topics = Arc::clone(self.watched.topics());
        let own = Arc::clone(self.assignment.partitions());

        let is_over = tokio::select! {
            waited = tokio::time::timeout_at(deadline, consumer.ready()) => Ok(waited.is_err()),
            must_rejoin = self.joining.must_rejoin(consumer, &topics, &own) => {
                if must_rejoin {
                    rejoin(consumer, self.watched.topics());
                }
                Ok(false)
            }
            change = self.watched.change(consumer) => self.follow(change).map(|()| false),
            () = self.failures.wait_until_reachable(consumer, topics.first()) => Ok(false),
            never = self.assignment.follow_paused(consumer), if is_reachable => match never {},
            expired = self.ledger.find_expired(consumer) => {
                self.ledger.report_expired(consumer, expired);
                Ok(false)
            }
        };

        self.polled_at = Instant::now();
        is_over
    }

    fn follow(&mut self, change: Change) -> Result<(), ClientError> {
        let consumer = self.client.get()?;
        if let Change::Described { has_appeared } = change {
            self.ledger.review_topics(consumer, &self.assignment, &self.stats);

            let own = self.assignment.partitions();
            let needs_assignment =
                self.recreation.schedule_restart() && self.recreation.beginnings(own).is_empty();
            // Do not resubscribe while a restart is scheduled, unless it needs an assignment, because the rebalance
            // would reject the commits that precede the restart.
            if !(needs_assignment || (has_appeared && !self.recreation.is_restart_scheduled())) {
                return Ok(());
            }
        }

        let subscribed = consumer.subscribe(self.watched.topics().iter().map(String::as_str));
        subscribed.map_err(|error| self.cause_of(error))
    }

    /// Converts `error` to a `ClientError`. If the consumer has had a fatal error, returns that instead, because it
    /// makes every later call fail.
    fn cause_of(&mut self, error: ConsumerError) -> ClientError {
        let fatal = self.client.if_open().and_then(BatchConsumer::fatal_error);
        match fatal.map(|fatal| self.failures.judge(fatal, &mut self.watched)) {
            Some(Err(cause)) => cause,
            Some(Ok(())) | None => from_consumer_error(error),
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
            // Tell the ledger that the topics were not watched for a while, because the sink was blocked and did not
            // poll.
            self.ledger.interrupt_all();
        }

        let deadline = now + max_wait.min(self.longest_wait);
        loop {
            if let Some(consumer) = self.client.if_open_mut() {
                let own = self.assignment.partitions();
                self.joining
                    .advance_check(consumer, self.watched.topics(), own)
                    .await;
                if let Some(change) = self.watched.poll_change(consumer) {
                    self.follow(change)?;
                }
            }

            if let Some(event) = self.restart_if_recreated().await? {
                return Ok(event);
            }
            if let Some(event) = self.poll(batch)? {
                return Ok(event);
            }

            if self.wait(deadline).await? {
                if let Some(consumer) = self.client.if_open().filter(|_| self.assignment.is_empty()) {
                    self.joining.check_epoch(consumer).await;
                }
                return Ok(ConsumerEvent::Idle);
            }
        }
    }

    fn peek(&mut self) -> &[ConsumedRecord] {
        self.assignment.peek(self.client.if_open_mut())
    }

    async fn complete_assignment(&mut self, start: &TopicPartitionOffsets) -> Result<(), ClientError> {
        self.start_reading(to_rdkafka_offsets(start)).await
    }

    async fn complete_revocation(&mut self) -> Result<(), ClientError> {
        self.ledger.report_deletions(self.assignment.partitions());
        self.watched.describe_now();
        let released = self.client.get()?.release();
        released.map_err(|error| self.cause_of(error))
    }

    fn pause(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        let partitions = to_rdkafka_partitions(partitions);
        self.assignment.pause(&partitions);
        self.ledger.interrupt(&partitions);
        self.client.get()?.pause(&partitions).map_err(from_consumer_error)
    }

    fn resume(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        let partitions = to_rdkafka_partitions(partitions);
        self.assignment.resume(&partitions);
        self.client
            .get()?
            .resume(&partitions)
            .map_err(from_consumer_error)
    }

    async fn seek(&mut self, offsets: &TopicPartitionOffsets) -> Result<(), ClientError> {
        let mut offsets = to_rdkafka_offsets(offsets);
        self.ledger.seek(&mut offsets);
        self.assignment.note_seek(&offsets);

        let sought = self.client.get()?.seek(&offsets).await;
        sought.map_err(|error| self.cause_of(error))
    }

    async fn commit(&mut self, offsets: &TopicPartitionOffsets) -> Result<(), ClientError> {
        self.store_offsets(to_rdkafka_offsets(offsets)).await
    }

    fn note_sink_commits(&mut self, offsets: &TopicPartitionOffsets) {
        self.ledger.note_sink_commits(to_rdkafka_offsets(offsets));
    }

    fn outdated_commits(&self) -> Vec<TopicPartition> {
        let Some(consumer) = self.client.if_open() else {
            return Vec::new();
        };
        to_runtime_partitions(self.ledger.outdated_commits(&consumer.passed_offsets()))
    }

    fn assigned_topic(&self, topic: &str) -> Option<AssignedTopic> {
        let identities = &self.watched.identities;
        let id = identities.qualified_id(topic)?;
        let partitions = identities.partition_count(topic)?;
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
        self.ledger.restore(&to_rdkafka_partition(partition), position);
    }

    async fn committed(
        &mut self,
        partitions: &[TopicPartition],
    ) -> Result<TopicPartitionOffsets, ClientError> {
        self.client.get()?.keep_alive();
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
        self.assignment.batch_size.limit(limit);
    }

    fn default_batch_records(&self) -> Option<usize> {
        self.assignment.batch_size.default_records()
    }

    fn scale_batches(&mut self, factor: usize) {
        self.assignment.batch_size.scale(factor);
    }

    fn limit_memory(&mut self, bytes: usize) {
        if let Some(consumer) = self.client.if_open_mut() {
            consumer.limit_memory(bytes);
        }
    }

    fn buffered_bytes(&self) -> usize {
        self.client.if_open().map_or(0, BatchConsumer::buffered_bytes) + self.assignment.peeked_bytes()
    }

    fn keep_alive(&mut self) {
        if let Some(consumer) = self.client.if_open_mut() {
            consumer.keep_alive();
        }
    }

    fn group(&self) -> Option<Arc<dyn ConsumerGroup>> {
        Some(Arc::new(TaskGroup {
            view: self.client.if_open()?.group_view(),
            timeout: self.api_timeout,
            identities: self.watched.identities.clone(),
            named_topics: Arc::clone(self.watched.topics()),
            pattern: self.watched.pattern.clone(),
        }))
    }

    fn stall(&self) -> Option<String> {
        stall::find_stall(
            &self.watched,
            self.assignment.partitions(),
            &self.joining,
            self.failures.connection(),
            &self.stats,
        )
    }

    fn missing_input(&self) -> Option<Finding> {
        let missing = self.watched.missing_input().cloned();
        missing.or_else(|| {
            let consumer = self.client.if_open().filter(|_| self.may_create_topics)?;
            stall::find_auto_created(consumer, &self.watched, &self.assignment)
        })
    }

    fn take_lost_records(&mut self) -> Vec<LostRecords> {
        // Advance the check here too, because a consumer with a backlog never reaches `wait`.
        if let Some(consumer) = self.client.if_open_mut() {
            self.ledger.poll_expired(consumer);
        }
        self.ledger.take_lost()
    }

    fn may_have_lost_records(&self) -> bool {
        self.ledger.may_have_lost_records()
    }

    fn connection_failure(&self) -> Option<ConnectionFailure> {
        self.failures.connection().connection_failure()
    }

    fn coordinator_outage(&self) -> Option<CoordinatorOutage> {
        let disconnected = self.connection_failure().map(|failure| failure.since.elapsed());
        let reported = self.stats.unavailable().outage.map(ReportedOutage::elapsed);
        Some(CoordinatorOutage {
            elapsed: disconnected.max(reported)?,
            session_timeout: self.session_timeout,
            has_lost_partitions: self.client.if_open().is_none_or(BatchConsumer::is_lost),
        })
    }

    fn lost_reason(&self) -> String {
        let expired = "the task could not reach its group's coordinator within `session.timeout.ms`";
        if self.failures.has_exceeded_poll_interval() {
            "the task did not poll its consumer within `max.poll.interval.ms`".to_owned()
        } else if let Some(failure) = self.connection_failure() {
            format!("{expired}: {}", failure.reason)
        } else if self.coordinator_outage().is_some() {
            expired.to_owned()
        } else {
            "the task's session has expired, or its consumer group has rebalanced without it".to_owned()
        }
    }

    fn last_committed(&self, partition: &TopicPartition) -> Option<i64> {
        self.ledger.committed(&to_rdkafka_partition(partition))
    }

    async fn generation(&mut self) -> Option<i32> {
        let group = self.client.if_open()?.group_view();
        let generation = group.metadata().await.ok()?.generation_id;
        (generation >= 0).then_some(generation)
    }

    fn lag(&self) -> Option<u64> {
        Some(self.stats.lag()? + self.assignment.peeked_count() as u64)
    }

    fn lag_probe(&self) -> Option<Box<dyn LagProbe>> {
        Some(Box::new(lag::Probe {
            view: self.client.if_open()?.group_view(),
            assignment: self.assignment.shared(),
        }))
    }

    fn open_transactions(&self) -> Vec<(TopicPartition, i64)> {
        self.stats.open_transactions()
    }

    fn has_read_to_end(&mut self) -> bool {
        if self.assignment.is_empty() {
            return self.joining.has_joined();
        }

        // Consult the statistics too, because only they account for open transactions, whose records a `read_committed`
        // consumer cannot read.
        let is_fetched = self.stats.has_no_lag_in(self.assignment.partitions().len())
            || self
                .client
                .if_open_mut()
                .is_some_and(BatchConsumer::has_read_to_end);
        is_fetched && self.assignment.peeked_count() == 0
    }

    async fn close(&mut self) {
        let end = Instant::now() + CLOSE_TIMEOUT;
        self.reset_recreated_on_close().await;
        let Some(mut consumer) = self.client.take() else {
            return;
        };

        // Cancel any end offset query in flight, which would keep the client alive.
        self.assignment.resume_all();
        if self.failures.on_close() == OnClose::Leave {
            consumer
                .leave(end.saturating_duration_since(Instant::now()))
                .await;
        }
        consumer
            .close(end.saturating_duration_since(Instant::now()))
            .await;
    }
}
