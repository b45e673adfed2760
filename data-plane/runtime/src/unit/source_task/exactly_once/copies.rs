//! Sends copies of the committed offsets to the control plane, for backups and in case the offsets topic is lost. They
//! are sent in the background, so an unavailable control plane does not block the task. The API reads the topic instead.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;
use towpath_connect::{OffsetMap, Result};
use towpath_types::{Epoch, UnitId};
use tracing::{debug, warn};

use super::offsets::{NewestOffsets, PartitionOffset};
use super::stored::StoredOffsets;
use crate::offsets::{OffsetCommit, OffsetStore};
use crate::tracker::Committable;
use crate::unit::supervise::UnitContext;

pub(super) struct Copies {
    store: Arc<dyn OffsetStore>,
    unit: UnitId,
    epoch: Epoch,
    /// The Kafka topics that hold the authoritative offsets.
    topics: Vec<String>,
    interval: Duration,
    timeout: Duration,
    due_at: Instant,
    /// The offsets waiting to be sent, at most one per source partition.
    pending: NewestOffsets,
    /// The request in flight, if any.
    sending: JoinSet<Result<()>>,
    /// The offsets of the request in flight.
    sent: Vec<PartitionOffset>,
}

impl Copies {
    pub(super) fn new(context: &UnitContext, stored: &StoredOffsets) -> Self {
        let settings = context.environment.settings;
        let mut copies = Self {
            store: Arc::clone(&context.environment.offsets),
            unit: context.spec.unit.clone(),
            epoch: context.spec.epoch,
            topics: stored.topic_names(),
            interval: settings.offset_flush_interval,
            timeout: settings.offset_flush_timeout,
            due_at: Instant::now() + settings.offset_flush_interval,
            pending: NewestOffsets::default(),
            sending: JoinSet::new(),
            sent: Vec::new(),
        };

        // Send the missing offsets at once. They include other tasks' offsets, so a later copy could overwrite newer
        // values.
        for missing in stored.missing_from_store() {
            copies.pending.put(missing);
        }
        copies.send();
        copies
    }

    pub(super) fn due_at(&self) -> Instant {
        self.due_at
    }

    /// Queues committed offsets to be copied.
    pub(super) fn add(&mut self, durable: Vec<Committable>) {
        for (partition, offset) in durable {
            self.pending.put((Some(partition), Some(offset)));
        }
    }

    /// Sends the queued offsets if the interval has elapsed and the previous request has completed.
    pub(super) fn send_if_due(&mut self) {
        if Instant::now() >= self.due_at {
            self.send_now();
        }
    }

    /// Sends the queued offsets if the previous request has completed.
    pub(super) fn send_now(&mut self) {
        self.due_at = Instant::now() + self.interval;
        self.take_result();
        self.send();
    }

    fn send(&mut self) {
        if self.pending.is_empty() || !self.sending.is_empty() {
            return;
        }
        self.sent = self.pending.take();
        let offsets = self.sent.iter().filter_map(entry).collect();
        let commit = OffsetCommit {
            unit: self.unit.clone(),
            epoch: self.epoch,
            offsets,
            in_kafka: self.topics.clone(),
            without_transactions: false,
        };
        let store = Arc::clone(&self.store);
        self.sending.spawn(async move { store.commit(commit).await });
    }

    fn take_result(&mut self) {
        if let Some(answer) = self.sending.try_join_next() {
            self.on_result(answer);
        }
    }

    fn on_result(&mut self, answer: Result<Result<()>, tokio::task::JoinError>) {
        let sent = std::mem::take(&mut self.sent);
        let error = match answer {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(error) => error.to_string(),
        };
        debug!(
            error,
            "failed to copy the offsets to the control plane; retrying later"
        );
        for older in sent {
            self.pending.put_back(older);
        }
    }

    /// Sends the remaining offsets. The wait is short, because Kafka already has them.
    pub(super) async fn finish(&mut self) {
        let timeout = self.timeout;
        let last = async {
            while let Some(answer) = self.sending.join_next().await {
                self.on_result(answer);
            }
            self.send();
            while let Some(answer) = self.sending.join_next().await {
                self.on_result(answer);
            }
        };
        if tokio::time::timeout(timeout, last).await.is_err() {
            warn!(
                "timed out copying the final offsets to the control plane; the task's next run will copy them"
            );
        }
    }
}

fn entry((partition, offset): &PartitionOffset) -> Option<(Arc<OffsetMap>, Option<OffsetMap>)> {
    Some((Arc::clone(partition.as_ref()?), offset.clone()))
}
