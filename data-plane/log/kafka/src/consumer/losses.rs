//! Finds the records that retention deleted before the consumer had read them. An offset reset alone does not prove
//! such a loss, because an offset beyond the end of the log also causes a reset.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;
use towpath_librdkafka::{BatchConsumer, TopicPartition};

use crate::scheduled::Scheduled;

/// The timeout for a query of log start offsets, and the delay before a failed one is repeated.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of consecutive failed queries after which the pending resets are dropped unchecked. This happens, for
/// example, if the topic was deleted.
const MAX_FAILED_QUERIES: u32 = 12;

type Starts = Vec<(TopicPartition, i64)>;

pub(super) struct Losses {
    /// The offsets at which partitions were reset. They are kept until the partitions' log start offsets are known.
    resets: BTreeMap<TopicPartition, i64>,
    query: Scheduled<Option<Starts>>,
    failed_queries: u32,
    /// Whether the current check is a probe, which no offset reset triggered. A probe's failed query is not repeated,
    /// because the records may be read in the meantime.
    is_probe: bool,
}

impl Losses {
    pub(super) fn new() -> Self {
        Self {
            resets: BTreeMap::new(),
            query: Scheduled::Never,
            failed_queries: 0,
            is_probe: false,
        }
    }

    /// Schedules a check of the offsets at which these partitions were reset.
    pub(super) fn add(&mut self, resets: BTreeMap<TopicPartition, i64>) {
        if std::mem::take(&mut self.is_probe) {
            self.resets.clear();
        }
        for (partition, at) in resets {
            let first = self.resets.entry(partition).or_insert(at);
            *first = at.min(*first);
        }

        self.query = Scheduled::At(Instant::now());
        self.failed_queries = 0;
    }

    /// Schedules one check of these positions. No other check may be in progress.
    pub(super) fn probe(&mut self, positions: BTreeMap<TopicPartition, i64>) {
        self.add(positions);
        self.is_probe = true;
    }

    /// Waits for the next query, and returns the deleted offsets that it has confirmed. Cancel safe.
    pub(super) async fn check(&mut self, consumer: &BatchConsumer) -> Vec<(TopicPartition, Range<i64>)> {
        let query = || consumer.starts(self.resets.keys().cloned().collect(), QUERY_TIMEOUT);
        let Some(starts) = self.query.answer(query).await else {
            self.note_failure();
            return Vec::new();
        };
        let resets = std::mem::take(&mut self.resets);
        let lost = starts.into_iter().filter_map(|(partition, start)| {
            let offsets = *resets.get(&partition)?..start;
            (!offsets.is_empty()).then_some((partition, offsets))
        });
        lost.collect()
    }

    fn note_failure(&mut self) {
        if self.is_probe {
            return;
        }
        self.failed_queries += 1;
        if self.failed_queries < MAX_FAILED_QUERIES {
            self.query = Scheduled::At(Instant::now() + QUERY_TIMEOUT);
            return;
        }
        tracing::warn!(
            resets = ?self.resets,
            "these offsets were reset, and Kafka did not report where the partitions start; check whether retention \
             deleted unread records"
        );
        self.resets.clear();
    }

    pub(super) fn is_checking(&self) -> bool {
        !matches!(self.query, Scheduled::Never)
    }

    /// Returns whether records must be held back. They wait for the first query, so that a loss is reported before the
    /// sink stores a later offset.
    pub(super) fn delays_records(&self) -> bool {
        self.is_checking() && self.failed_queries == 0
    }
}
