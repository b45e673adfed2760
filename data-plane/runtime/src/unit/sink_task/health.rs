//! Gathers a sink task's findings between polls: those of the plugin, missing topics, lost records, and a backlog that
//! the task does not read.

use tokio::time::Instant;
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
    pub(super) fn check_health(&mut self) {
        let (history, consumer, now) = (&self.context.history, &mut self.consumer, Instant::now());
        for lost in consumer.take_lost_records() {
            warn!(
                topic = %lost.partition.topic,
                partition = lost.partition.partition,
                offset = lost.offsets.start,
                log_start_offset = lost.offsets.end,
                "Kafka deleted these offsets before the task had read them; their records are lost to this sink"
            );
            history.record_loss(lost);
        }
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
