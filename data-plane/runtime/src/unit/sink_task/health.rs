//! Gathers a sink task's findings between polls: those of the plugin, missing topics, lost records, and a backlog that
//! the task does not read.

use tokio::time::Instant;
use towpath_connect::TopicPartitionOffsets;
use towpath_kafka_api::{LossCause, LostRecords};
use tracing::warn;

use super::SinkLoop;
use crate::diagnostics::{FINDINGS_INTERVAL, NO_PROGRESS_AFTER, NoProgress};

pub(super) struct HealthCheck {
    due_at: Instant,
    /// The number of records read at the last check.
    read: u64,
    /// Since when the task has read nothing, and its lag then.
    idle: Option<(Instant, u64)>,
}

impl HealthCheck {
    pub(super) fn new() -> Self {
        Self {
            due_at: Instant::now(),
            read: 0,
            idle: None,
        }
    }

    /// Restarts the idle period, because the task has a reason not to read, such as a rate limit or a rebalance.
    pub(super) fn restart_idle_period(&mut self) {
        self.idle = None;
    }

    /// The lag can be minutes old, so it is evidence only if it grows, or if the sink itself has stopped reading.
    fn observe(&mut self, read: u64, lag: u64, is_paused_by_sink: bool) -> Option<NoProgress> {
        if std::mem::replace(&mut self.read, read) != read || (lag == 0 && !is_paused_by_sink) {
            self.restart_idle_period();
            return None;
        }
        let (since, first_lag) = *self.idle.get_or_insert_with(|| (Instant::now(), lag));
        if since.elapsed() < NO_PROGRESS_AFTER || lag == 0 {
            None
        } else if is_paused_by_sink {
            Some(NoProgress::PausedBySink)
        } else {
            (lag > first_lag).then_some(NoProgress::NoRecords)
        }
    }
}

impl SinkLoop {
    /// Reports the losses that the consumer has found, and returns whether there were any.
    pub(super) fn collect_losses(&mut self) -> bool {
        let losses = self.consumer.take_lost_records();
        let has_losses = !losses.is_empty();
        for lost in losses {
            self.report_loss(lost);
        }
        has_losses
    }

    /// Reports all known losses now, including those that the plugin has found.
    pub(super) fn collect_gaps(&mut self) {
        self.collect_losses();
        self.context.history.set_plugin_findings(self.task.findings());
    }

    /// Reports the task's stored offsets in deleted topics. Kafka deletes the group's offsets with a topic, so a partition
    /// in `committed` has since had a task that reported its loss, if there was one.
    pub(super) fn report_recreated(&self, committed: &TopicPartitionOffsets) {
        for (partition, offset) in self.task.requests.take_recreated() {
            if !committed.contains_key(&partition) {
                self.report_loss(LostRecords {
                    topic_id: self.task.requests.topic_id(&partition.topic),
                    partition,
                    offsets: offset..offset,
                    cause: LossCause::TopicDeleted,
                });
            }
        }
    }

    fn report_loss(&self, lost: LostRecords) {
        warn!(topic = %lost.partition.topic, partition = lost.partition.partition, offset = lost.offsets.start, "{lost}");
        self.context.history.record_loss(lost);
    }

    pub(super) fn check_health(&mut self) {
        self.collect_losses();
        let (history, consumer, now) = (&self.context.history, &self.consumer, Instant::now());
        history
            .catch_up
            .set_checking_losses(consumer.may_have_lost_records());
        if now < self.health.due_at {
            return;
        }
        self.health.due_at = now + FINDINGS_INTERVAL;
        history.set_plugin_findings(self.task.findings());
        history.set_missing_topics(consumer.missing_input());
        if consumer.is_paused_by_user || consumer.is_blocked() || self.batch.is_waiting() {
            self.health.restart_idle_period();
        }
        let (read, lag) = (history.meter.read.get(), consumer.lag().unwrap_or(0));
        if let Some(kind) = self
            .health
            .observe(read, lag, consumer.assignment.is_paused_by_task())
        {
            history.note_no_progress(kind, consumer.assignment.topics());
        }
    }
}
