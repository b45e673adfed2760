//! Finds the records that retention deleted before the consumer had read them. An offset reset alone does not show
//! that, because an offset beyond the end of the log causes one too.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::time::Instant;
use towpath_kafka_api::LostRecords;
use towpath_librdkafka::{BatchConsumer, TopicPartition};

use crate::scheduled::Scheduled;

/// The timeout for a query of log start offsets, and the delay before a failed one is repeated.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of consecutive failed queries after which the resets are dropped, as for a deleted topic.
const MAX_FAILED_QUERIES: u32 = 12;

type Starts = Vec<(TopicPartition, i64)>;

pub(super) struct Losses {
    /// The offsets at which partitions were reset, until their log start offsets are known.
    resets: BTreeMap<TopicPartition, i64>,
    query: Scheduled<Option<Starts>>,
    failed_queries: u32,
}

impl Losses {
    pub(super) fn new() -> Self {
        Self {
            resets: BTreeMap::new(),
            query: Scheduled::Never,
            failed_queries: 0,
        }
    }

    /// Advances the query without waiting, and returns the losses that it has confirmed.
    pub(super) fn poll(&mut self, consumer: &mut BatchConsumer) -> Vec<LostRecords> {
        if matches!(self.query, Scheduled::Never) {
            self.resets = consumer.take_resets();
            if !self.resets.is_empty() {
                (self.query, self.failed_queries) = (Scheduled::At(Instant::now()), 0);
            }
        }
        if !self.query.is_active() {
            return Vec::new();
        }
        let query = || consumer.starts(self.resets.keys().cloned().collect(), QUERY_TIMEOUT);
        match self.query.answer(query).now_or_never() {
            Some(Some(starts)) => starts.into_iter().filter_map(|start| self.loss(start)).collect(),
            Some(None) => {
                self.failed_queries += 1;
                if self.failed_queries < MAX_FAILED_QUERIES {
                    self.query = Scheduled::At(Instant::now() + QUERY_TIMEOUT);
                } else {
                    tracing::warn!(
                        resets = ?self.resets,
                        "these offsets were reset, and Kafka did not report where the partitions start; check \
                         whether retention deleted unread records"
                    );
                }
                Vec::new()
            }
            None => Vec::new(),
        }
    }

    pub(super) fn is_checking(&self) -> bool {
        !matches!(self.query, Scheduled::Never)
    }

    fn loss(&self, (partition, start): (TopicPartition, i64)) -> Option<LostRecords> {
        let offsets = *self.resets.get(&partition)?..start;
        let partition = towpath_connect::TopicPartition {
            topic: partition.topic,
            partition: partition.partition,
        };
        (!offsets.is_empty()).then_some(LostRecords { partition, offsets })
    }
}
