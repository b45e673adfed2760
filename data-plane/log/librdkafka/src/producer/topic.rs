//! A topic of a producer: assigns records to partitions, and passes them to librdkafka as each partition's gate allows.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rdkafka_sys::types::RDKafkaErrorCode;

use super::enqueue::{Outgoing, Rejected};
use super::layout::{self, Layout, UNASSIGNED};
use super::limits::BatchLimits;
use super::load::{Spreading, Urgency};
use super::partition::{Partition, Reported};
use super::partitioner::Partitioner;
use super::returned::Settled;
use crate::native::Topic;

/// How long a topic's layout is used before it is read from librdkafka again.
const LAYOUT_MAX_AGE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct ProducerTopic {
    pub(super) name: Arc<str>,
    /// Locked while records are enqueued, which keeps them in order. Lock it before the producer's lanes.
    state: Mutex<TopicState>,
}

#[derive(Debug)]
pub(super) struct TopicState {
    native: Arc<Topic>,
    /// Whether all records are held, because the client is being [replaced](super::replacement).
    is_suspended: bool,
    limits: BatchLimits,
    partitioner: Partitioner,
    /// Whether a broker has confirmed that the topic exists. Until then a probe would be queued and fail later, which
    /// aborts a transaction.
    is_described: bool,
    /// A broker that led one of the partitions when the topic was last described.
    leader: Option<i32>,
    layout: Option<Layout>,
    /// When the layout was last read. `None` if it must be read before the next record.
    probed: Option<Instant>,
    /// Indexed by partition. Never shrinks, because removed partitions still get delivery reports.
    partitions: Vec<Partition>,
    /// The number of partitions that [have a backlog](Partition::has_backlog).
    backlogs: usize,
    /// The partitions that began to wait in the current round.
    waiting: Vec<i32>,
    pub(super) spreading: Spreading,
}

impl ProducerTopic {
    pub(super) fn new(name: Arc<str>, native: Topic, limits: BatchLimits, partitioner: Partitioner) -> Self {
        let state = Mutex::new(TopicState {
            native: Arc::new(native),
            is_suspended: false,
            limits,
            partitioner,
            is_described: false,
            leader: None,
            layout: None,
            probed: None,
            partitions: Vec::new(),
            backlogs: 0,
            waiting: Vec::new(),
            spreading: Spreading::new(),
        });
        Self { name, state }
    }

    /// Returns the topic's handle in the first client.
    pub(super) fn native(&self) -> Arc<Topic> {
        Arc::clone(&self.lock().native)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, TopicState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TopicState {
    /// Notes that a broker has just described the topic, possibly with other partitions than before.
    pub(super) fn mark_described(&mut self, leader: Option<i32>) {
        self.is_described = true;
        self.leader = leader;
        self.probed = None;
    }

    pub(super) fn leader(&self) -> Option<i32> {
        self.leader
    }

    pub(super) fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// Updates the layout if it is due. Call it before [`Self::accept`].
    ///
    /// # Errors
    /// `UnknownTopic` if the partitions are not known. Any other error is the one that every record would get.
    pub(super) fn refresh(&mut self, now: Instant) -> Result<(), RDKafkaErrorCode> {
        if self.probed.is_some_and(|probed| now - probed < LAYOUT_MAX_AGE) {
            return Ok(());
        }
        if self.is_described
            && !self.is_suspended
            && let Some(layout) = layout::probe(&self.native)?
        {
            let count = usize::try_from(layout.partitions).unwrap_or(0);
            if count > self.partitions.len() {
                self.partitions.resize_with(count, || Partition::new(now));
                self.use_first_client();
            }
            self.layout = Some(layout);
        }
        // Keep the last layout if librdkafka's metadata has expired after a long outage, until librdkafka has new
        // metadata. A transaction that was open meanwhile restarts because of the failed probe.
        self.layout.as_ref().ok_or(RDKafkaErrorCode::UnknownTopic)?;
        self.probed = Some(now);
        Ok(())
    }

    /// Whether a partition holds a full batch, so that accepting more records would not increase throughput.
    pub(super) fn has_backlog(&self) -> bool {
        self.backlogs > 0
    }

    /// Assigns partitions to `records`, and enqueues or holds each of them. Returns whether any is held.
    pub(super) fn accept(
        &mut self,
        records: &mut [Outgoing<'_>],
        urgency: Urgency,
        rejected: &mut Vec<Rejected>,
    ) -> bool {
        self.spreading.is_active = true;
        let layout = self.layout.as_ref().expect("`refresh` has succeeded");
        for record in records.iter_mut().filter(|record| record.partition == UNASSIGNED) {
            record.partition = self.partitioner.choose(layout, record.key, record.bytes());
        }
        if !records.is_sorted_by_key(|record| record.partition) {
            // The sort is stable, so each partition's records keep their order.
            records.sort_by_cached_key(|record| record.partition);
        }

        let existing = 0..layout.partitions;
        let mut is_holding = false;
        for run in records.chunk_by(|one, other| one.partition == other.partition) {
            if existing.contains(&run[0].partition) {
                let mut begins_to_wait = false;
                self.update(
                    run[0].partition,
                    rejected,
                    |partition, topic, limits, rejected| {
                        begins_to_wait = partition.accept(topic, limits, run, urgency, rejected);
                        is_holding |= partition.is_holding();
                    },
                );
                self.waiting.extend(begins_to_wait.then_some(run[0].partition));
            } else {
                let reject = |record: &Outgoing<'_>| record.rejected(RDKafkaErrorCode::UnknownPartition);
                rejected.extend(run.iter().map(reject));
            }
        }
        is_holding
    }

    /// Notes delivery reports, and enqueues the records that waited for them.
    pub(super) fn finish(&mut self, reported: Reported, rejected: &mut Vec<Rejected>) {
        if reported.has_failed {
            self.use_first_client();
        }
        self.update(
            reported.partition,
            rejected,
            |partition, topic, limits, rejected| {
                partition.finish(topic, limits, reported, rejected);
            },
        );
    }

    /// Enqueues the records that waited for the end of a round.
    pub(super) fn end_round(&mut self, rejected: &mut Vec<Rejected>) {
        for number in std::mem::take(&mut self.waiting) {
            self.update(number, rejected, |partition, topic, limits, rejected| {
                partition.stop_waiting(topic, limits, number, rejected);
            });
        }
    }

    /// Lets a partition use this handle of an additional client.
    pub(super) fn move_partition(&mut self, index: usize, handle: &Arc<Topic>) {
        if let Some(partition) = self.partitions.get_mut(index) {
            partition.route.move_to(Some(handle));
        }
    }

    /// Moves all partitions back to the first client. Called when the topic may have changed, because a task refreshes
    /// only the first client's metadata.
    fn use_first_client(&mut self) {
        if !self.spreading.detach() {
            return;
        }
        for partition in &mut self.partitions {
            partition.route.move_to(None);
        }
    }

    /// Returns the partitions whose batch has been waiting for its report for this long.
    pub(super) fn stalled(&self, after: Duration) -> impl Iterator<Item = i32> {
        let now = Instant::now();
        (0..)
            .zip(&self.partitions)
            .filter_map(move |(number, partition)| {
                (now.saturating_duration_since(partition.waiting_since()?) >= after).then_some(number)
            })
    }

    /// Whether librdkafka has reported every record.
    pub(super) fn is_drained(&self) -> bool {
        self.partitions
            .iter()
            .all(|partition| partition.waiting_since().is_none())
    }

    /// Whether librdkafka has a record for whose opaque value `matches` is true, in a partition that has waited at
    /// least `after` for a report.
    pub(super) fn is_sending(&self, after: Duration, matches: impl Fn(u64) -> bool) -> bool {
        let has_waited = |partition: &&Partition| {
            partition
                .waiting_since()
                .is_some_and(|since| since.elapsed() >= after)
        };
        self.partitions
            .iter()
            .filter(has_waited)
            .any(|partition| partition.is_sending(&matches))
    }

    /// Whether no record waits to be passed to librdkafka.
    pub(super) fn is_empty(&self) -> bool {
        self.partitions.iter().all(Partition::is_empty)
    }

    pub(super) fn suspend(&mut self) {
        self.is_suspended = true;
    }

    /// Replaces the handles in all clients with one in the new client.
    pub(super) fn rebind(&mut self, native: Topic) {
        self.native = Arc::new(native);
        self.spreading.detach();
        self.partitions.iter_mut().for_each(Partition::rebind);
    }

    /// Sends the records that librdkafka returned unwritten, and then the held ones. Skips those for whose opaque value
    /// `is_cancelled` is true.
    pub(super) fn resume(
        &mut self,
        is_cancelled: impl Fn(u64) -> bool,
        settled: &mut Vec<Settled>,
        rejected: &mut Vec<Rejected>,
    ) {
        self.is_suspended = false;
        for number in (0..).take(self.partitions.len()) {
            self.update(number, rejected, |partition, topic, limits, rejected| {
                partition.restore(number, &is_cancelled, settled);
                partition.stop_waiting(topic, limits, number, rejected);
            });
        }
    }

    /// Calls `change` with a partition, and with the topic's first handle unless the topic is suspended.
    fn update(
        &mut self,
        number: i32,
        rejected: &mut Vec<Rejected>,
        change: impl FnOnce(&mut Partition, Option<&Topic>, &BatchLimits, &mut Vec<Rejected>),
    ) {
        let index = usize::try_from(number).ok();
        let before = rejected.len();
        if let Some(partition) = index.and_then(|index| self.partitions.get_mut(index)) {
            self.backlogs -= usize::from(partition.has_backlog(&self.limits));
            let topic = (!self.is_suspended).then_some(&*self.native);
            change(partition, topic, &self.limits, rejected);
            self.backlogs += usize::from(partition.has_backlog(&self.limits));
        }
        if rejected.len() > before {
            self.use_first_client();
        }
    }
}
