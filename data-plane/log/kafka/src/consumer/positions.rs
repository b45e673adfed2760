//! Where a task starts in its partitions, and where it ends.

use std::time::Duration;

use towpath_kafka_api::{ClientError, SinkPosition};
use towpath_librdkafka::TopicPartition;

use super::identities::TopicState;
use super::{COMMITTED_TIMEOUT, TaskConsumer};
use crate::config::LocalSettings;

/// How long a stopping task waits to learn which partitions are empty.
const LAST_QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// `auto.offset.reset`.
#[derive(Clone, Copy)]
pub(super) enum Reset {
    Earliest,
    Latest,
    ByDuration(Duration),
    Refuse,
}

impl Reset {
    /// Determines the reset policy. `translated` is the value of `auto.offset.reset` that is passed to librdkafka.
    pub(super) fn new(translated: Option<&str>, local: &LocalSettings) -> Self {
        match (local.reset_by, translated) {
            (Some(duration), _) => Self::ByDuration(duration),
            (None, Some("smallest" | "earliest" | "beginning")) => Self::Earliest,
            (None, Some("error")) => Self::Refuse,
            (None, _) => Self::Latest,
        }
    }
}

impl TaskConsumer {
    pub(super) async fn start_reading(
        &mut self,
        mut start: Vec<(TopicPartition, i64)>,
    ) -> Result<(), ClientError> {
        self.ledger.check_restored(&start);

        if matches!(self.reset, Reset::ByDuration(_)) {
            // Look up the start offsets of new partitions here, because librdkafka does not support resetting by
            // duration.
            let is_new = |own: &&TopicPartition| !start.iter().any(|(known, _)| known == *own);
            let new = self
                .assignment
                .partitions()
                .iter()
                .filter(is_new)
                .cloned()
                .collect();
            start.extend(self.find_reset_positions(new).await?);
        }

        self.ledger.start_at(&mut start);
        self.assignment.note_start(&start);
        let taken = self.client.get()?.take_over(&start);
        taken.map_err(|error| self.cause_of(error))
    }

    /// Returns where `auto.offset.reset` starts these partitions. Cancel safe.
    pub(super) async fn find_reset_positions(
        &mut self,
        mut partitions: Vec<TopicPartition>,
    ) -> Result<Vec<(TopicPartition, i64)>, ClientError> {
        // Skip deleted topics, because a query for their offsets would never be answered.
        let identities = &self.watched.identities;
        partitions.retain(|partition| identities.state(&partition.topic) == TopicState::Exists);
        if partitions.is_empty() {
            return Ok(Vec::new());
        }

        let count = partitions.len();
        let timeout = self.api_timeout.min(COMMITTED_TIMEOUT);
        let found = match self.reset {
            Reset::Refuse => return Ok(Vec::new()),
            Reset::Earliest => self.client.get()?.starts(partitions, timeout).await,
            Reset::Latest => self.client.get()?.ends(partitions, timeout).await,
            Reset::ByDuration(duration) => {
                let ago = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
                let since = towpath_clock::now_ms().saturating_sub(ago).max(0);
                let found = self
                    .client
                    .get()?
                    .offsets_since(&partitions, since, timeout)
                    .await;
                return found.map_err(|error| self.cause_of(error));
            }
        };

        found.filter(|found| found.len() == count).ok_or_else(|| {
            ClientError::Retriable(format!(
                "the start offsets of {count} partitions could not be read: a leader is unavailable"
            ))
        })
    }

    pub(super) async fn find_final_positions(&mut self) -> Vec<(TopicPartition, SinkPosition)> {
        // No position is returned during an expiry check, so that the next task finds the expiry again.
        let Some(consumer) = self
            .client
            .if_open_mut()
            .filter(|_| !self.ledger.is_checking_expiry())
        else {
            return Vec::new();
        };

        let mut positions = Vec::new();
        let mut unknown = Vec::new();
        let mut unread = consumer.unread();
        for partition in self.assignment.partitions().iter().cloned() {
            let unread = unread.remove(&partition).unwrap_or_default();
            match self.ledger.position(&partition, &unread) {
                Some(position) => positions.push((partition, position)),
                None => unknown.push(partition),
            }
        }
        if unknown.is_empty() || !self.failures.is_reachable() {
            return positions;
        }

        let ends = consumer.ends(unknown, LAST_QUERY_TIMEOUT).await;
        let empty = ends.into_iter().flatten().filter(|(_, end)| *end == 0);
        positions.extend(empty.map(|(partition, _)| (partition, SinkPosition::default())));
        positions
    }
}
