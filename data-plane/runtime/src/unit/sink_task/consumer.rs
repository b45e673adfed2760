//! A sink task's Kafka consumer, together with its assignment and the reasons why partitions are paused.

use std::sync::Arc;
use std::time::Duration;

use towpath_connect::sink::{ConsumerGroup, SinkRequests};
use towpath_connect::{ConnectorError, Finding, Result, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{
    AssignedTopic, BatchLimit, ClientError, ConsumedRecord, ConsumerEvent, CoordinatorOutage, GroupConsumer,
    LostRecords, SinkPosition,
};
use tracing::debug;

use super::assignment::Assignment;
use super::batch::partition_of;
use super::lag::LagGauge;
use crate::diagnostics::UnitMonitor;
use crate::limits::TaskMemory;
use crate::meter::TaskMeter;
use crate::unit::connection::Connection;
use crate::unit::{Hold, client_error};

/// The timeout for reading the offsets that a sink has committed itself. The next commit tries again.
const SINK_COMMITS_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Consumer {
    client: Box<dyn GroupConsumer>,
    pub(super) assignment: Assignment,
    pub(super) lag_gauge: LagGauge,
    /// Whether the target state was PAUSED or STOPPED when the loop last checked.
    pub(super) is_paused_by_user: bool,
    /// The topics that the control plane holds, when the loop last checked.
    hold: Hold,
    /// The timeout that the task requested through its context. It applies to the next poll only.
    requested_timeout: Option<Duration>,
    connection: Connection,
    needs_restart: bool,
    /// `None` if the worker has no memory budget.
    memory: Option<Arc<TaskMemory>>,
}

impl Consumer {
    pub(super) fn new(
        client: Box<dyn GroupConsumer>,
        memory: Option<Arc<TaskMemory>>,
        meter: Arc<TaskMeter>,
    ) -> Self {
        Self {
            lag_gauge: LagGauge::start(meter, client.lag_probe()),
            client,
            assignment: Assignment::default(),
            is_paused_by_user: true,
            hold: Hold::default(),
            requested_timeout: None,
            connection: Connection::default(),
            needs_restart: false,
            memory,
        }
    }

    pub(super) fn group(&self) -> Option<Arc<dyn ConsumerGroup>> {
        self.client.group()
    }

    /// Waits for the next event, and appends any records to `buffer`. Cancel-safe.
    pub(super) async fn next(
        &mut self,
        max_wait: Duration,
        buffer: &mut Vec<ConsumedRecord>,
    ) -> Result<ConsumerEvent> {
        let requested = self.requested_timeout.take();
        let wait = requested.map_or(max_wait, |timeout| timeout.min(max_wait));
        if let Some(memory) = &self.memory {
            self.client.limit_memory(memory.share());
        }
        let event = self.client.next(wait, buffer).await;
        if let Some(memory) = &self.memory {
            memory.set_buffered(self.client.buffered_bytes());
        }
        event.map_err(|error| self.fail(error))
    }

    /// See [`GroupConsumer::peek`]. Returns nothing if memory is short.
    pub(super) fn peek(&mut self) -> &[ConsumedRecord] {
        if self
            .memory
            .as_ref()
            .is_some_and(|memory| !memory.allows_work_ahead())
        {
            return &[];
        }
        self.client.peek()
    }

    /// Allows `factor` times the default batch size, within `limit`.
    pub(super) fn limit_batches(&mut self, limit: BatchLimit, factor: usize) {
        self.client.scale_batches(factor);
        self.client.limit_batches(limit);
    }

    pub(super) fn keep_alive(&mut self) {
        self.client.keep_alive();
        self.lag_gauge.refresh(self.client.lag());
    }

    pub(super) fn lag(&self) -> Option<u64> {
        self.client.lag()
    }

    pub(super) fn open_transactions(&self) -> Vec<(TopicPartition, i64)> {
        self.client.open_transactions()
    }

    pub(super) fn has_read_to_end(&mut self) -> bool {
        self.client.has_read_to_end()
    }

    /// Whether the task's status shows a problem with Kafka.
    pub(super) fn is_blocked(&self) -> bool {
        self.connection.is_blocked()
    }

    pub(super) fn coordinator_outage(&self) -> Option<CoordinatorOutage> {
        self.client.coordinator_outage()
    }

    pub(super) fn lost_reason(&self) -> String {
        self.client.lost_reason()
    }

    pub(super) fn last_committed(&self, partition: &TopicPartition) -> Option<i64> {
        self.client.last_committed(partition)
    }

    pub(super) async fn generation(&mut self) -> Option<i32> {
        self.client.generation().await
    }

    pub(super) fn missing_input(&self) -> Option<Finding> {
        self.client.missing_input()
    }

    pub(super) fn take_lost_records(&mut self) -> Vec<LostRecords> {
        self.client.take_lost_records()
    }

    pub(super) fn may_have_lost_records(&self) -> bool {
        self.client.may_have_lost_records()
    }

    /// Updates the task's gauges, and its status if Kafka is unreachable or stalls the task's reads or writes.
    ///
    /// # Errors
    /// When retrying cannot restore the connection.
    pub(super) fn report_status(
        &mut self,
        monitor: &UnitMonitor,
        write_stall: Option<String>,
        held_records: u64,
    ) -> Result<()> {
        let meter = &monitor.meter;
        meter.set_partitions(self.assignment.count());
        meter.set_active(self.assignment.uncommitted());
        meter.settle(held_records);
        let failure = self.client.connection_failure();
        self.lag_gauge
            .report(self.client.lag(), held_records, failure.is_none());
        let stall = write_stall.or_else(|| self.client.stall());
        self.connection.check(failure, stall, monitor)
    }

    /// Applies the task's timeout, pause and resume requests. Partitions stay paused while a batch awaits a retry.
    pub(super) fn apply(&mut self, mut requests: SinkRequests, is_batch_waiting: bool) -> Result<()> {
        self.requested_timeout = requests.timeout.or(self.requested_timeout);
        self.assignment.set_paused_by_task(&requests.pause, true);
        self.assignment.set_paused_by_task(&requests.resume, false);
        if !requests.pause.is_empty() {
            requests
                .pause
                .retain(|partition| self.assignment.contains(partition));
            self.pause(&requests.pause)?;
        }
        if !requests.resume.is_empty() && !is_batch_waiting {
            self.resume()?;
        }
        Ok(())
    }

    pub(super) fn pause(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.client.pause(partitions).map_err(client_error)
    }

    pub(super) fn pause_all(&mut self) -> Result<()> {
        self.pause(&self.assignment.partitions())
    }

    pub(super) fn hold(&self) -> &Hold {
        &self.hold
    }

    /// Pauses the held topics, and resumes those that are no longer held unless a batch awaits a retry.
    pub(super) fn set_hold(&mut self, hold: Hold, is_batch_waiting: bool) -> Result<()> {
        self.hold = hold;
        self.pause_held()?;
        if is_batch_waiting { Ok(()) } else { self.resume() }
    }

    pub(super) fn pause_held(&mut self) -> Result<()> {
        let mut held = self.assignment.partitions();
        held.retain(|partition| self.hold.pauses(&partition.topic));
        if held.is_empty() {
            Ok(())
        } else {
            self.pause(&held)
        }
    }

    /// Resumes the partitions that are not held, and that neither the task nor the user has paused.
    pub(super) fn resume(&mut self) -> Result<()> {
        if self.is_paused_by_user {
            return Ok(());
        }
        let mut partitions = self.assignment.not_paused_by_task();
        partitions.retain(|partition| !self.hold.pauses(&partition.topic));
        self.client.resume(&partitions).map_err(client_error)
    }

    /// Seeks to these offsets, and treats the records before them as delivered.
    pub(super) async fn seek(&mut self, mut offsets: TopicPartitionOffsets) -> Result<()> {
        offsets.retain(|partition, _| self.assignment.contains(partition));
        let sought = self.client.seek(&offsets).await;
        sought.map_err(|error| self.fail(error))?;
        self.assignment.record_seeks(&offsets);
        Ok(())
    }

    /// Seeks back to records that arrived while their partition was paused, so that they are redelivered in order.
    pub(super) async fn seek_back_to(&mut self, late: &[ConsumedRecord]) -> Result<()> {
        let mut first = TopicPartitionOffsets::new();
        for record in late {
            first.entry(partition_of(record)).or_insert(record.offset);
        }
        debug!(
            partitions = first.len(),
            "received records from paused partitions; seeking back to them"
        );
        let sought = self.client.seek(&first).await;
        sought.map_err(|error| self.fail(error))
    }

    pub(super) async fn committed(
        &mut self,
        partitions: &[TopicPartition],
    ) -> Result<TopicPartitionOffsets, ClientError> {
        self.client.committed(partitions).await
    }

    pub(super) fn skips_older_records(&self) -> bool {
        self.client.skips_older_records()
    }

    pub(super) async fn reset_positions(
        &mut self,
        partitions: &[TopicPartition],
    ) -> Result<TopicPartitionOffsets, ClientError> {
        self.client.reset_positions(partitions).await
    }

    /// Reads the group's committed offsets for the partitions that `pre_commit` omitted from `written`. Some sinks,
    /// such as Iceberg's, commit those partitions' offsets themselves.
    pub(super) async fn follow_sink_commits(&mut self, written: &TopicPartitionOffsets) {
        let omitted = self
            .assignment
            .delivered(|partition| !written.contains_key(partition));
        let omitted: Vec<_> = omitted.into_keys().collect();
        let Some(group) = self.group().filter(|_| !omitted.is_empty() && !self.is_blocked()) else {
            return;
        };
        if let Ok(Ok(offsets)) = tokio::time::timeout(SINK_COMMITS_TIMEOUT, group.committed(&omitted)).await {
            self.client.note_sink_commits(&offsets);
        }
    }

    pub(super) fn outdated_commits(&self) -> TopicPartitionOffsets {
        self.assignment.committed(&self.client.outdated_commits())
    }

    pub(super) fn assigned_topic(&self, topic: &str) -> Option<AssignedTopic> {
        self.client.assigned_topic(topic)
    }

    pub(super) async fn final_positions(&mut self) -> Vec<(TopicPartition, SinkPosition)> {
        self.client.final_positions().await
    }

    pub(super) fn restore_position(&mut self, partition: &TopicPartition, position: &SinkPosition) {
        self.client.restore_position(partition, position);
    }

    pub(super) async fn commit(&mut self, offsets: &TopicPartitionOffsets, timeout: Duration) -> Result<()> {
        let Ok(committed) = tokio::time::timeout(timeout, self.client.commit(offsets)).await else {
            let what = format!("the group did not answer within {} ms", timeout.as_millis());
            return Err(ConnectorError::retriable(what));
        };
        committed.map_err(client_error)?;
        self.assignment.record_committed(offsets);
        Ok(())
    }

    pub(super) async fn complete_assignment(&mut self, start: &TopicPartitionOffsets) -> Result<()> {
        let completed = self.client.complete_assignment(start).await;
        completed.map_err(|error| self.fail(error))
    }

    pub(super) async fn complete_revocation(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.assignment.remove(partitions);
        let completed = self.client.complete_revocation().await;
        completed.map_err(|error| self.fail(error))
    }

    /// Converts a client error that ends the run, and notes whether the task should restart.
    pub(super) fn fail(&mut self, error: ClientError) -> ConnectorError {
        self.needs_restart |= matches!(error, ClientError::RestartTask(_));
        client_error(error)
    }

    pub(super) fn needs_restart(&self) -> bool {
        self.needs_restart
    }

    pub(super) async fn close(&mut self) {
        self.client.close().await;
    }
}
