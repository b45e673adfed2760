//! A consumer group member that reads records in batches.
//!
//! Membership, subscription and positions use the `rdkafka` crate; records bypass it. Before an assignment is
//! confirmed, each partition's queue is forwarded to one data queue, from which batches are read. Group events stay on
//! the consumer's own queue so that they are never starved. Both queues wake the same waiter, so a consumer needs no
//! threads other than librdkafka's.
//!
//! A rebalance is an event, not a callback: the caller commits and closes partitions while the revocation is
//! unconfirmed, then confirms it with [`BatchConsumer::release`].

mod assignment;
mod commit;
mod coverage;
mod events;
mod fetch;
mod group_state;
mod group_view;
mod headers;
mod leave;
mod listing;
mod memory;
mod partitions;
mod positions;
mod prefetch;
mod queries;
mod reader;
mod resets;
mod seek;
mod turns;

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{Consumer, RebalanceProtocol};
use rdkafka::error::KafkaError;
use rdkafka::{ClientConfig, Offset};
use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;
use tokio::sync::Notify;

use crate::Headers;
use crate::error::{ClientError, ConsumerError};
use crate::listener::Listener;
use crate::native::Queue;
use crate::rebootstrap::ResilientConsumer;
pub use commit::{Commit, CommittedOffset};
pub use coverage::Coverage;
pub use events::{GroupError, GroupEvent};
use fetch::DataQueue;
pub use fetch::ReadLimits;
use group_state::GroupState;
pub use group_view::{GroupMetadata, GroupView};
use listing::Listing;
pub use memory::RECORD_OVERHEAD_BYTES;
use partitions::{list_of, list_with_offsets, offsets_of};
use positions::Positions;
use prefetch::Prefetch;
use reader::Reader;
use resets::Resets;

/// A partition of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TopicPartition {
    pub topic: Arc<str>,
    pub partition: i32,
}

/// A consumed record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    pub topic: Arc<str>,
    pub partition: i32,
    pub offset: i64,
    pub timestamp: Option<Timestamp>,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Headers,
}

/// A record timestamp in milliseconds since the Unix epoch, and its type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timestamp {
    pub kind: TimestampKind,
    pub millis: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimestampKind {
    /// Set by the producer.
    Create,
    /// Set by the broker.
    LogAppend,
}

/// A consumer in one group. It is polled by a single task and must not be shared.
pub struct BatchConsumer {
    reader: Reader,
    positions: Positions,
    resets: Resets,
    events: Queue,
    ready: Arc<Notify>,
    state: GroupState,
    /// The consumer's `group.id`.
    group: String,
    listing: Arc<Listing>,
    listener: Option<Arc<dyn Listener>>,
    /// Declared last, because it must outlive the queues.
    inner: Arc<ResilientConsumer>,
}

impl BatchConsumer {
    /// Creates a consumer. The configuration needs a `group.id`. Nothing is fetched before [`Self::subscribe`].
    pub fn new(config: &ClientConfig) -> Result<Self, ClientError> {
        let mut config = config.clone();
        // Make librdkafka emit warnings even if the log discards them, because offset resets are detected from
        // warnings.
        if (config.log_level as i32) < RDKafkaLogLevel::Warning as i32 {
            config.set_log_level(RDKafkaLogLevel::Warning);
        }
        let config = &config;

        let inner = Arc::new(ResilientConsumer::new(config)?);
        let keep = || Arc::clone(&inner) as Arc<dyn Any + Send + Sync>;
        let ready = Arc::new(Notify::new());
        // SAFETY: the client is alive. The queue exists, as the `rdkafka` crate has checked.
        let events = unsafe { sys::rd_kafka_queue_get_consumer(inner.client().native_ptr()) };
        let no_group = || ClientError::Create {
            reason: String::from("a group consumer needs `group.id`"),
        };
        let events = NonNull::new(events).ok_or_else(no_group)?;
        // SAFETY: we own the queue reference, and `keep` keeps the client alive.
        let events = unsafe { Queue::new(events, Arc::clone(&ready), keep()) };
        let data = DataQueue::new(inner.client().native_ptr(), Arc::clone(&ready), keep());

        Ok(Self {
            reader: Reader::new(Prefetch::new(&inner), data),
            positions: Positions::default(),
            resets: Resets::from_config(config),
            events,
            ready,
            state: GroupState::default(),
            group: coverage::group_of(config),
            listing: Arc::new(Listing::new(config)),
            listener: None,
            inner,
        })
    }

    /// Sets the listener that receives the consumer's statistics whenever group events are polled.
    pub fn with_listener(mut self, listener: Arc<dyn Listener>) -> Self {
        self.listener = Some(listener);
        self
    }

    /// Sizes reads so that the consumer uses about `bytes` of memory. Prefetching is limited separately, by the
    /// consumer's configuration.
    pub fn limit_memory(&mut self, bytes: usize) {
        self.reader.limit_memory(bytes);
    }

    /// Returns the estimated memory of the last read and of the records that were queued after it.
    pub fn buffered_bytes(&self) -> usize {
        self.reader.buffered_bytes()
    }

    /// Replaces the subscription. Takes only literal topic names: the caller resolves patterns, because librdkafka's
    /// regex syntax differs from Java's.
    pub fn subscribe<'a>(&mut self, topics: impl IntoIterator<Item = &'a str>) -> Result<(), ConsumerError> {
        let topics: Vec<_> = topics.into_iter().collect();
        if topics.is_empty() {
            self.inner.unsubscribe();
            return Ok(());
        }

        self.state.note_subscription();
        self.inner
            .subscribe(&topics)
            .map_err(|source| ConsumerError::Subscribe {
                topics: topics.len(),
                source,
            })
    }

    /// Subscribes to the current topics again, so that the group rebalances.
    pub fn rejoin<'a>(&mut self, topics: impl IntoIterator<Item = &'a str>) -> Result<(), ConsumerError> {
        // Unsubscribe first with a cooperative assignor, because librdkafka then ignores an unchanged subscription.
        if !self.is_eager() {
            self.inner.unsubscribe();
        }
        self.subscribe(topics)
    }

    /// Waits until there may be something to poll. Cancel safe.
    ///
    /// Group events are handled only in [`Self::poll_event`], and records only in [`Self::read`]. Drain both before
    /// waiting, and poll at least once per `max.poll.interval.ms`.
    pub async fn ready(&self) {
        self.ready.notified().await;
    }

    /// Returns the next group event without waiting. A previously returned rebalance must be confirmed first.
    pub fn poll_event(&mut self) -> Option<GroupEvent> {
        if let Some(error) = self.reader.take_error() {
            return Some(GroupEvent::Error(error));
        }
        if self.state.pending().is_some() {
            return None;
        }
        if let Some(event) = self.state.take_deferred_event() {
            return Some(event);
        }

        while let Some(event) = self.events.poll() {
            if event.kind() == sys::RD_KAFKA_EVENT_STATS {
                if let Some(listener) = &self.listener {
                    listener.positions(self.positions.known().collect());
                    listener.statistics(&event.statistics(), None);
                }
                continue;
            }
            match events::read(&event) {
                events::Seen::Nothing => {}
                events::Seen::Reset(partition, offset) => {
                    self.resets
                        .note_reset(&self.inner, &mut self.positions, &partition, offset);
                }
                events::Seen::Error(mut error) => {
                    let rk = self.inner.client().native_ptr();
                    (error.code, error.text) = crate::tokens::reclassify(rk, error.code, error.text);
                    if let (RDKafkaErrorCode::Fatal, Some((code, _))) =
                        (error.code, self.inner.client().fatal_error())
                    {
                        error.code = code;
                        error.fatal = true;
                    }
                    self.state.note_error(&error);
                    return Some(GroupEvent::Error(error));
                }
                events::Seen::Assigned(partitions) => return Some(self.state.note_assigned(partitions)),
                events::Seen::Revoked(partitions) => {
                    let lost = self.inner.assignment_lost();
                    return Some(self.state.note_revoked(partitions, lost));
                }
            }
        }
        None
    }

    /// Takes the offsets that were not in the log, and so made librdkafka apply `auto.offset.reset`.
    pub fn take_resets(&mut self) -> BTreeMap<TopicPartition, i64> {
        self.resets.take_unreported()
    }

    /// Whether `auto.offset.reset` is `latest`.
    pub fn resets_to_end(&self, partition: &TopicPartition) -> bool {
        matches!(self.resets.offset_of(partition), Ok(Offset::End))
    }

    /// Returns the consumer's fatal error, if any.
    pub fn fatal_error(&self) -> Option<GroupError> {
        let (code, text) = self.inner.client().fatal_error()?;
        Some(GroupError {
            code,
            text,
            fatal: true,
            partition: None,
        })
    }

    /// Whether the group has reassigned this member's partitions. A commit would be rejected or, because the member no
    /// longer has a member id, attributed to the member that replaced it.
    pub fn is_lost(&self) -> bool {
        self.inner.assignment_lost()
    }

    /// Resets the `max.poll.interval.ms` timer as a poll does. Call this while waiting for something else.
    pub fn keep_alive(&mut self) {
        self.reader.keep_alive(&mut self.positions);
    }

    /// Whether errors arrived with the records. [`Self::poll_event`] returns them.
    pub fn has_errors(&self) -> bool {
        self.reader.has_errors()
    }

    /// Calls `out` with each available record, in order and within `limits`, and returns the count. Never waits.
    pub fn read(&mut self, limits: ReadLimits, out: impl FnMut(Message)) -> usize {
        if !self.state.is_assigned() {
            return 0;
        }
        self.reader.read(&self.inner, &mut self.positions, limits, out)
    }

    /// Like [`Self::read`], for a caller that has not polled the events since its last read. Reads nothing while an
    /// error or a rebalance is pending. Returns the errors that arrived with the records. Handle them after the records,
    /// and before reading more.
    pub fn read_ahead(&mut self, limits: ReadLimits, out: impl FnMut(Message)) -> Vec<GroupError> {
        if self.reader.has_errors() || self.state.is_rebalancing() {
            return Vec::new();
        }
        self.read(limits, out);
        self.reader.take_errors()
    }

    pub fn pause(&mut self, partitions: &[TopicPartition]) -> Result<(), ConsumerError> {
        let paused = list_of(partitions).and_then(|list| self.inner.pause(&list));
        for partition in partitions {
            self.resets
                .note_pause(&self.inner, &mut self.positions, partition);
        }
        paused.map_err(|source| pause_resume("pause", partitions, source))
    }

    pub fn resume(&self, partitions: &[TopicPartition]) -> Result<(), ConsumerError> {
        let resumed = list_of(partitions).and_then(|list| self.inner.resume(&list));
        resumed.map_err(|source| pause_resume("resume", partitions, source))
    }

    /// Returns the offset after the last consumed record, for each assigned partition that has one.
    pub fn position(&self) -> Result<Vec<(TopicPartition, i64)>, ConsumerError> {
        let list = self
            .inner
            .position()
            .map_err(|source| ConsumerError::Position { source })?;
        Ok(offsets_of(&list))
    }

    /// Returns the offsets that the consumer has moved past since each partition's last record. These offsets hold only
    /// transaction markers, aborted records and [expired](Self::note_expired) records. Never blocks.
    pub fn passed_offsets(&self) -> BTreeMap<TopicPartition, Range<i64>> {
        let native = partitions::native_positions(&self.inner, self.positions.partitions());
        let passed = self.positions.partitions().filter_map(|partition| {
            let passed = self.positions.passed(partition, native.get(partition).copied())?;
            Some((partition.clone(), passed))
        });
        passed.collect()
    }

    /// Notes that a [reset](Self::take_resets) has skipped these offsets, because the log starts after them.
    pub fn note_expired(&mut self, partition: &TopicPartition, offsets: Range<i64>) {
        self.positions.note_expired(partition, offsets);
    }

    /// Returns each assigned partition's unread offsets: from its position to its end offset in the last fetch
    /// response. The end is 0 before the first response. Never blocks.
    pub fn unread(&mut self) -> BTreeMap<TopicPartition, Range<i64>> {
        self.unread_with(|_| true)
    }

    /// Like [`Self::unread`], but only the selected partitions' ranges have an exact start, because each exact start
    /// costs a search of all topics.
    pub fn unread_with(
        &mut self,
        is_exact: impl Fn(&TopicPartition) -> bool,
    ) -> BTreeMap<TopicPartition, Range<i64>> {
        let all = prefetch::progress(&self.inner, &mut self.positions, is_exact).into_iter();
        let unread = all.map(|progress| (progress.partition, progress.unread));
        unread.collect()
    }

    /// Whether every assigned partition has been read up to its end offset in the last fetch response. Never blocks.
    pub fn has_read_to_end(&mut self) -> bool {
        prefetch::has_read_to_end(&self.inner, &mut self.positions)
    }

    /// Returns a partition's end offset in the last fetch response, or 0 before the first response.
    pub fn known_end(&self, partition: &TopicPartition) -> i64 {
        prefetch::watermarks(&self.inner, partition).1
    }

    /// Returns the group's committed offsets for those `partitions` that have one. Fails if any partition has an error,
    /// so that an error is not mistaken for a missing offset.
    pub async fn committed(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<Vec<(TopicPartition, i64)>, ConsumerError> {
        self.group_view().committed(partitions, timeout).await
    }

    /// Returns a handle for querying the group concurrently with this consumer.
    pub fn group_view(&self) -> GroupView {
        GroupView(Arc::downgrade(&self.inner))
    }

    /// Returns, for each partition, the offset of the first record at or after `millis` (since the Unix epoch), or the
    /// end offset if there is none.
    pub async fn offsets_since(
        &self,
        partitions: &[TopicPartition],
        millis: i64,
        timeout: Duration,
    ) -> Result<Vec<(TopicPartition, i64)>, ConsumerError> {
        let count = partitions.len();
        let failed = |source| ConsumerError::Since {
            partitions: count,
            source,
        };
        let times: Vec<_> = partitions.iter().map(|entry| (entry.clone(), millis)).collect();
        let list = list_with_offsets(&times).map_err(failed)?;
        let inner = Arc::clone(&self.inner);
        let found = blocking(move || partitions::since(&inner, list, timeout));
        found.await?.map_err(failed)
    }

    /// Commits offsets. Each is the offset of the next record to read. The request is already in flight when this
    /// returns. The future yields the result, and dropping it does not cancel the commit.
    pub fn commit(&self, offsets: &[(TopicPartition, i64)]) -> Commit {
        let plain = offsets
            .iter()
            .cloned()
            .map(|(partition, offset)| CommittedOffset {
                partition,
                offset,
                metadata: String::new(),
            });
        self.commit_with_metadata(&plain.collect::<Vec<_>>())
    }

    /// Like [`Self::commit`], with metadata for each offset.
    pub fn commit_with_metadata(&self, offsets: &[CommittedOffset]) -> Commit {
        Commit::start(&self.inner, offsets)
    }

    fn is_eager(&self) -> bool {
        !matches!(self.inner.rebalance_protocol(), RebalanceProtocol::Cooperative)
    }
}

impl fmt::Debug for BatchConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BatchConsumer")
            .field("pending", &self.state.pending())
            .finish_non_exhaustive()
    }
}

async fn blocking<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> Result<T, ConsumerError> {
    tokio::task::spawn_blocking(call)
        .await
        .map_err(|_| ConsumerError::Stopped)
}

fn pause_resume(action: &'static str, partitions: &[TopicPartition], source: KafkaError) -> ConsumerError {
    ConsumerError::PauseResume {
        action,
        partitions: partitions.len(),
        source,
    }
}
