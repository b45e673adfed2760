//! Measures a consumer's lag without polling it. librdkafka's own figure is updated only by polls, and its end offsets
//! stand still while the prefetch queue is full.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use towpath_kafka_api::LagProbe;
use towpath_librdkafka::{GroupView, TopicPartition};

/// The timeout for each of a measurement's two requests.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The part of a consumer's assignment that its [`Probe`] reads.
#[derive(Default)]
pub(super) struct SharedAssignment {
    /// The assigned partitions, each with the offset of its assignment or last seek. librdkafka has a position only after
    /// the first record. A std mutex: never held across an await.
    starts: Mutex<BTreeMap<TopicPartition, Option<i64>>>,
    /// The records that librdkafka has returned, but the consumer has not.
    peeked: AtomicUsize,
}

impl SharedAssignment {
    /// Replaces the partitions, and sets the start offsets of the new ones.
    pub(super) fn assign(&self, partitions: &[TopicPartition], offsets: &[(TopicPartition, i64)]) {
        let mut starts = self.starts();
        let kept = |partition: &TopicPartition| (partition.clone(), starts.get(partition).copied().flatten());
        *starts = partitions.iter().map(kept).collect();
        drop(starts);
        self.seek(offsets);
    }

    pub(super) fn seek(&self, offsets: &[(TopicPartition, i64)]) {
        let mut starts = self.starts();
        for (partition, offset) in offsets {
            if let Some(start) = starts.get_mut(partition) {
                *start = Some(*offset);
            }
        }
    }

    pub(super) fn set_peeked(&self, records: usize) {
        self.peeked.store(records, Ordering::Relaxed);
    }

    fn starts(&self) -> MutexGuard<'_, BTreeMap<TopicPartition, Option<i64>>> {
        self.starts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct Probe {
    pub(super) view: GroupView,
    pub(super) assignment: Arc<SharedAssignment>,
}

#[async_trait]
impl LagProbe for Probe {
    async fn measure(&self) -> Option<u64> {
        let assigned = self.assignment.starts().clone();
        if assigned.is_empty() {
            return Some(0);
        }

        let unread = self.view.lag(assigned, QUERY_TIMEOUT).await?;
        Some(unread + self.assignment.peeked.load(Ordering::Relaxed) as u64)
    }
}
