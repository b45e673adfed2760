//! The consumer of a sink task.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use towpath_connect::sink::ConsumerGroup;
use towpath_connect::{Finding, TopicPartition, TopicPartitionOffsets};

use crate::{
    AssignedTopic, BatchLimit, ClientError, ClientIdentity, ConnectionFailure, ConsumedRecord, ConsumerEvent,
    LostRecords, SinkPosition,
};

/// A period in which a consumer's group coordinator is unreachable or silent.
#[derive(Clone, Copy, Debug)]
pub struct CoordinatorOutage {
    /// A lower bound for its duration so far.
    pub elapsed: Duration,
    /// The duration after which the group reassigns the consumer's partitions.
    pub session_timeout: Duration,
    /// Whether the consumer has lost its partitions, even if no poll has returned [`ConsumerEvent::Lost`] yet.
    pub has_lost_partitions: bool,
}

/// Measures a consumer's lag from another Tokio task, so it also works while the consumer is not polled.
#[async_trait]
pub trait LagProbe: Send + Sync {
    /// Asks the brokers for the number of records that the consumer has not returned yet. Returns `None` if a broker does
    /// not respond, or the consumer is closed.
    async fn measure(&self) -> Option<u64>;
}

/// The consumer of one sink task, which is a member of the connector's consumer group.
#[async_trait]
pub trait GroupConsumer: Send {
    /// Waits up to `max_wait` for the next event. Records are appended to `batch`, which the caller must clear first.
    /// Must be called at least every `max.poll.interval.ms`, even while partitions are paused. Cancel-safe.
    ///
    /// # Errors
    /// `Fatal` when the group can no longer be used. Retriable errors are handled and logged internally.
    async fn next(
        &mut self,
        max_wait: Duration,
        batch: &mut Vec<ConsumedRecord>,
    ) -> Result<ConsumerEvent, ClientError>;

    /// Returns the records that will probably begin the next batch, without waiting. This does not change what
    /// [`Self::next`] returns.
    fn peek(&mut self) -> &[ConsumedRecord] {
        &[]
    }

    fn identity(&self) -> ClientIdentity {
        ClientIdentity::default()
    }

    /// Completes a [`ConsumerEvent::Assigned`]. Fetching starts at the offsets in `start`, usually the
    /// [`committed`](GroupConsumer::committed) ones. Other partitions follow `auto.offset.reset`.
    ///
    /// # Errors
    /// When the assignment cannot be applied, or `auto.offset.reset` is `none` and a partition has no offset.
    async fn complete_assignment(&mut self, start: &TopicPartitionOffsets) -> Result<(), ClientError>;

    /// Completes a [`ConsumerEvent::Revoked`] or [`ConsumerEvent::Lost`].
    ///
    /// # Errors
    /// When the revocation cannot be applied.
    async fn complete_revocation(&mut self) -> Result<(), ClientError>;

    /// Stops returning records from these partitions until they are resumed.
    ///
    /// # Errors
    /// When a partition is not assigned.
    fn pause(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError>;

    /// Resumes consuming these partitions.
    ///
    /// # Errors
    /// When a partition is not assigned.
    fn resume(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError>;

    /// Seeks to these offsets and discards the partitions' buffered records.
    ///
    /// # Errors
    /// When a partition is not assigned.
    async fn seek(&mut self, offsets: &TopicPartitionOffsets) -> Result<(), ClientError>;

    /// Commits the offsets, each moved past the transaction markers that follow it, and waits for the response.
    ///
    /// # Errors
    /// `Retriable` when the commit may be retried.
    async fn commit(&mut self, offsets: &TopicPartitionOffsets) -> Result<(), ClientError>;

    /// Notes offsets that the sink has committed itself, so that the records before them never count as lost.
    fn note_sink_commits(&mut self, _offsets: &TopicPartitionOffsets) {}

    /// Returns the partitions whose offsets should be committed again, to move them past transaction markers or expired
    /// records.
    fn outdated_commits(&self) -> Vec<TopicPartition> {
        Vec::new()
    }

    /// Describes an assigned topic, unless it has no ID or was deleted while this consumer was reading it. Makes no
    /// request.
    fn assigned_topic(&self, _topic: &str) -> Option<AssignedTopic> {
        None
    }

    /// Returns the sink's final position in each assigned partition, where it is known. Call it after the last commit.
    async fn final_positions(&mut self) -> Vec<(TopicPartition, SinkPosition)> {
        Vec::new()
    }

    /// Records an earlier task's final position for a newly assigned partition that has no committed offset, so that
    /// the expiry of later records is reported. It does not change where reading starts.
    fn restore_position(&mut self, _partition: &TopicPartition, _position: &SinkPosition) {}

    /// Returns the committed offsets of newly assigned partitions, omitting partitions that have none. An offset that
    /// belongs to a deleted topic of the same name is replaced with 0. Cancel-safe.
    ///
    /// # Errors
    /// `Retriable` when the coordinator does not respond, or responds for only some partitions.
    async fn committed(
        &mut self,
        partitions: &[TopicPartition],
    ) -> Result<TopicPartitionOffsets, ClientError>;

    /// Whether `auto.offset.reset` may skip existing records in a partition that has no committed offset.
    fn skips_older_records(&self) -> bool {
        false
    }

    /// Returns where `auto.offset.reset` would start these newly assigned partitions now, omitting those for which it
    /// gives no position. Cancel-safe.
    ///
    /// # Errors
    /// `Retriable` when the leader of a partition does not respond.
    async fn reset_positions(
        &mut self,
        _partitions: &[TopicPartition],
    ) -> Result<TopicPartitionOffsets, ClientError> {
        Ok(TopicPartitionOffsets::new())
    }

    /// Limits the batches that later calls to [`GroupConsumer::next`] return.
    fn limit_batches(&mut self, _limit: BatchLimit) {}

    /// Returns the default number of records in a batch, or `None` if batches cannot grow, as when the user has set
    /// `max.poll.records`.
    fn default_batch_records(&self) -> Option<usize> {
        None
    }

    /// Multiplies the default limits of a batch by `factor`. The user's settings and all other limits still apply.
    fn scale_batches(&mut self, _factor: usize) {}

    /// Sizes batches for the task's current memory share. [`consumer_within`](crate::KafkaClients::consumer_within) limits the prefetching.
    fn limit_memory(&mut self, _bytes: usize) {}

    /// Returns the estimated memory of the fetched records, including the last batch.
    fn buffered_bytes(&self) -> usize {
        0
    }

    /// Resets the `max.poll.interval.ms` timer without consuming anything.
    fn keep_alive(&mut self) {}

    /// Returns a handle through which the task can query its consumer group.
    fn group(&self) -> Option<Arc<dyn ConsumerGroup>> {
        None
    }

    /// Leaves the group.
    async fn close(&mut self);

    /// Returns why the consumer is assigned no partitions although the brokers are reachable, if the reason is known.
    fn stall(&self) -> Option<String> {
        None
    }

    /// Describes the subscribed topics that did not exist when the consumer last checked, or records that are about
    /// to be deleted unread. Makes no request.
    fn missing_input(&self) -> Option<Finding> {
        None
    }

    /// Takes the losses that the consumer has found since the last call.
    fn take_lost_records(&mut self) -> Vec<LostRecords> {
        Vec::new()
    }

    /// Whether a loss is still undecided. That is the case after an offset reset, until [`Self::take_lost_records`] can
    /// tell whether records were lost. It is also the case after the sink has sought back, while it still lacks records
    /// that the group had passed.
    fn may_have_lost_records(&self) -> bool {
        false
    }

    /// Returns the connection error that is preventing consumption, if any.
    fn connection_failure(&self) -> Option<ConnectionFailure> {
        None
    }

    /// Returns the outage that is in progress as of the last poll, if any.
    fn coordinator_outage(&self) -> Option<CoordinatorOutage> {
        None
    }

    /// Explains the last [`ConsumerEvent::Lost`].
    fn lost_reason(&self) -> String {
        "the task is no longer a member of its consumer group".to_owned()
    }

    /// Returns a partition's committed offset as this consumer last read or wrote it. Makes no request.
    fn last_committed(&self, _partition: &TopicPartition) -> Option<i64> {
        None
    }

    /// Returns the generation of the current assignment, which every rebalance of the group increments.
    async fn generation(&mut self) -> Option<i32> {
        None
    }

    /// Returns the consumer lag in records as of the last few seconds, or `None` if it is unknown. Cheap enough to call
    /// once per batch.
    fn lag(&self) -> Option<u64> {
        None
    }

    /// Returns `None` if [`Self::lag`] is always current.
    fn lag_probe(&self) -> Option<Box<dyn LagProbe>> {
        None
    }

    /// The partitions in which the consumer waits for an open transaction, each with that transaction's offset.
    fn open_transactions(&self) -> Vec<(TopicPartition, i64)> {
        Vec::new()
    }

    /// Whether the current assignment is known to have no unread records. [`Self::lag`] may predate the assignment.
    fn has_read_to_end(&mut self) -> bool {
        self.lag() == Some(0)
    }
}
