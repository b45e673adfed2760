//! Checks a sink task between polls: whether it is ready, lacks topics, or has a backlog that it does not read.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::{Finding, Severity, Topic, TopicPartition};

use super::consumer::Consumer;
use crate::diagnostics::{FINDINGS_INTERVAL, NO_PROGRESS_AFTER, NoProgress, SinkInput, UnitMonitor};
use crate::unit::supervise::UnitContext;

/// How long a run waits for a task's first partition assignment, which is when the task checks for lost records. A
/// surplus task may never get an assignment.
const ASSIGNMENT_WAIT: Duration = Duration::from_secs(15);

/// How long a transaction may be open before it is reported. That is twice Kafka's default `transaction.timeout.ms`.
const TRANSACTION_WAIT: Duration = Duration::from_secs(120);

/// Decides when a task counts as ready and when it counts as stuck.
///
/// - A run cannot end before the task has checked for lost records. The task checks at its first assignment and, for a
///   copy, in the first `put` after each assignment.
/// - Only an uninterrupted idle period counts as a lack of progress.
pub(super) struct HealthCheck {
    /// The deadline for the first partition assignment, or `None` once it has arrived.
    awaits_assignment_until: Option<Instant>,
    /// Whether a copy has had no `put` since its assignment. A copy checks its target in `put`, so a run must wait.
    awaits_put: bool,
    due_at: Instant,
    /// The number of records read at the last check.
    read: u64,
    /// When the task stopped reading, and its lag at that time.
    idle: Option<(Instant, u64)>,
    /// Since when the task has waited at each open transaction.
    transactions: HashMap<(TopicPartition, i64), Instant>,
}

impl HealthCheck {
    pub(super) fn new() -> Self {
        Self {
            awaits_assignment_until: Some(Instant::now() + ASSIGNMENT_WAIT),
            awaits_put: false,
            due_at: Instant::now(),
            read: 0,
            idle: None,
            transactions: HashMap::new(),
        }
    }

    pub(super) fn note_assignment(&mut self, keeps_copy: bool) {
        self.awaits_assignment_until = None;
        self.awaits_put = keeps_copy;
        self.restart_idle_period();
    }

    /// Notes a successful `put`, and returns whether it was the one in which a copy checks its target.
    pub(super) fn note_put(&mut self) -> bool {
        std::mem::take(&mut self.awaits_put)
    }

    /// Restarts the idle period, because the task has a reason not to read, such as a rate limit or a rebalance.
    pub(super) fn restart_idle_period(&mut self) {
        self.idle = None;
    }

    /// Detects a lack of progress. The lag figure can be minutes old, so it counts as evidence only if it grows, or if
    /// the sink itself has stopped reading.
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

    /// Returns the topics in which one of these transactions has been open for too long.
    fn observe_transactions(&mut self, open: Vec<(TopicPartition, i64)>, now: Instant) -> Vec<Topic> {
        let since = |key| {
            self.transactions
                .get(&key)
                .map_or((key.clone(), now), |since| (key, *since))
        };
        self.transactions = open.into_iter().map(since).collect();

        let overdue = self
            .transactions
            .iter()
            .filter(|(_, since)| now - **since >= TRANSACTION_WAIT);
        let topics: BTreeSet<_> = overdue
            .map(|((partition, _), _)| partition.topic.clone())
            .collect();
        topics.into_iter().collect()
    }

    /// Reports the state of the task's input (topics, assignment and lag), which decides its readiness until it has
    /// read a record.
    pub(super) fn report_input(&self, consumer: &mut Consumer, monitor: &UnitMonitor) {
        let is_assigned = self.awaits_assignment_until.is_none();
        monitor.note_sink_input(|| {
            // Check for missing topics first, because a consumer does not join its group until one of its topics
            // exists.
            let lacks_all_topics = |missing: Finding| missing.severity == Severity::Failing;
            match consumer.assignment.count() {
                0 if consumer.missing_input().is_some_and(lacks_all_topics) => SinkInput::NoTopic,
                0 if is_assigned => SinkInput::NoPartitions,
                0 if consumer.has_read_to_end() => SinkInput::NoPartitions,
                0 => SinkInput::Joining,
                _ if consumer.has_read_to_end() => SinkInput::NoLag,
                _ => SinkInput::Unread,
            }
        });
    }

    /// Whether the task has yet to check for lost records.
    pub(super) fn awaits_loss_checks(&self, now: Instant) -> bool {
        let is_joining = self.awaits_assignment_until.is_some_and(|until| now < until);
        is_joining || self.awaits_put
    }

    /// Returns whether findings are due. If so, they are next due after [`FINDINGS_INTERVAL`].
    pub(super) fn take_due(&mut self, now: Instant) -> bool {
        if now < self.due_at {
            return false;
        }
        self.due_at = now + FINDINGS_INTERVAL;
        true
    }

    /// Reports missing topics and a lack of progress.
    pub(super) fn report_findings(
        &mut self,
        consumer: &Consumer,
        context: &UnitContext,
        is_batch_waiting: bool,
    ) {
        let monitor = &context.monitor;
        monitor.set_missing_topics(consumer.missing_input());

        let has_holds = !consumer.hold().topics.is_empty();
        if consumer.is_paused_by_user || consumer.is_blocked() || is_batch_waiting || has_holds {
            self.restart_idle_period();
        }
        let read = monitor.meter.read.get();
        let lag = consumer.lag().unwrap_or(0);
        if let Some(kind) = self.observe(read, lag, consumer.assignment.is_paused_by_task()) {
            monitor.note_no_progress(kind, consumer.assignment.topics());
        }

        let blocked = self.observe_transactions(consumer.open_transactions(), Instant::now());
        if !blocked.is_empty() && !consumer.is_paused_by_user {
            monitor.note_no_progress(NoProgress::OpenTransaction, blocked);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_awaits_its_loss_checks_until_the_first_put_after_an_assignment() {
        let mut health = HealthCheck::new();
        let now = Instant::now();
        assert!(health.awaits_loss_checks(now));
        assert!(
            !health.awaits_loss_checks(now + ASSIGNMENT_WAIT),
            "a surplus task gets no assignment"
        );

        health.note_assignment(true);
        assert!(health.awaits_loss_checks(now + ASSIGNMENT_WAIT));

        assert!(health.note_put());
        assert!(!health.awaits_loss_checks(now));
        assert!(!health.note_put());
    }

    #[test]
    fn only_a_transaction_that_stays_open_is_reported() {
        let at = |topic: &str, offset| {
            let topic = topic.into();
            (TopicPartition { topic, partition: 0 }, offset)
        };
        let mut health = HealthCheck::new();
        let now = Instant::now();

        assert!(
            health
                .observe_transactions(vec![at("stuck", 5), at("busy", 5)], now)
                .is_empty()
        );
        let blocked =
            health.observe_transactions(vec![at("stuck", 5), at("busy", 9)], now + TRANSACTION_WAIT);
        assert_eq!(blocked, [Topic::from("stuck")]);
    }
}
