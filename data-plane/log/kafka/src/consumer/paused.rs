//! Tracks the end offsets of paused partitions. librdkafka learns them only from fetches, so the lag of a paused or
//! blocked sink would otherwise stay frozen, often at zero (librdkafka issue 4996).

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_kafka_api::ConsumedRecord;
use towpath_librdkafka::{BatchConsumer, TopicPartition};

use super::peeked::partition_of;
use crate::scheduled::Scheduled;
use crate::statistics::ClientStats;

/// The interval between end offset queries. It is also the delay before the first query, so that a short pause causes
/// no query.
const QUERY_INTERVAL: Duration = Duration::from_secs(5);
/// The timeout for one query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

type Ends = Vec<(TopicPartition, i64)>;

pub(super) struct Paused {
    partitions: BTreeSet<TopicPartition>,
    query: Scheduled<Option<Ends>>,
    stats: Arc<ClientStats>,
}

impl Paused {
    pub(super) fn new(stats: Arc<ClientStats>) -> Self {
        Self {
            partitions: BTreeSet::new(),
            query: Scheduled::Never,
            stats,
        }
    }

    pub(super) fn add(&mut self, partitions: &[TopicPartition]) {
        if self.partitions.is_empty() {
            self.query = Scheduled::At(Instant::now() + QUERY_INTERVAL);
        }
        self.partitions.extend(partitions.iter().cloned());
    }

    pub(super) fn holds_back(&self, record: &ConsumedRecord) -> bool {
        !self.partitions.is_empty() && self.partitions.contains(&partition_of(record))
    }

    pub(super) fn includes(&self, partition: &TopicPartition) -> bool {
        self.partitions.contains(partition)
    }

    pub(super) fn includes_all(&self, partitions: &[TopicPartition]) -> bool {
        partitions
            .iter()
            .all(|partition| self.partitions.contains(partition))
    }

    /// Stops tracking partitions that were resumed or revoked.
    pub(super) fn remove(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.partitions.remove(partition);
        }
        if matches!(self.query, Scheduled::InFlight(_)) {
            self.query = Scheduled::At(Instant::now());
        }
        self.stats
            .ends()
            .retain(|known, _| self.partitions.contains(known));
    }

    /// Queries the end offsets periodically. Cancel safe.
    pub(super) async fn follow(&mut self, consumer: &BatchConsumer) -> Infallible {
        if self.partitions.is_empty() {
            std::future::pending::<()>().await;
        }
        loop {
            let query = || consumer.ends(self.partitions.iter().cloned().collect(), QUERY_TIMEOUT);
            let ends = self.query.answer(query).await;
            self.query = Scheduled::At(Instant::now() + QUERY_INTERVAL);
            if let Some(ends) = ends {
                self.stats.ends().extend(ends);
            } else {
                tracing::debug!(
                    "could not fetch the end offsets of paused partitions; their lag is not updated"
                );
            }
        }
    }
}
