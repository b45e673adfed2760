//! Where a task starts in its partitions, and where it ends.

use std::collections::BTreeMap;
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
    /// `translated` is the value that librdkafka gets.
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
        let restored = self.progress.iter_mut();
        let restored =
            restored.filter_map(|(partition, progress)| Some((partition.clone(), progress.restored.take()?)));
        let mut unchecked = BTreeMap::from_iter(restored);
        for (partition, _) in &start {
            unchecked.remove(partition);
        }
        if !unchecked.is_empty() {
            // A partition without a start offset has no reset that would reveal an expiry.
            self.losses.add(unchecked);
        }
        if matches!(self.reset, Reset::ByDuration(_)) {
            // librdkafka does not know this policy.
            let is_new = |own: &&TopicPartition| !start.iter().any(|(known, _)| known == *own);
            let new = self.own.iter().filter(is_new).cloned().collect();
            start.extend(self.find_reset_positions(new).await?);
        }
        for (partition, offset) in &mut start {
            if let Some(progress) = self.progress.get_mut(partition) {
                *offset = progress.start_at(*offset);
            }
        }
        let taken = self.consumer()?.take_over(&start);
        taken.map_err(|error| self.cause_of(error))
    }

    /// Returns where `auto.offset.reset` starts these partitions. Cancel safe.
    pub(super) async fn find_reset_positions(
        &mut self,
        mut partitions: Vec<TopicPartition>,
    ) -> Result<Vec<(TopicPartition, i64)>, ClientError> {
        // A deleted topic would never answer.
        let identities = &self.watched.identities;
        partitions.retain(|partition| identities.state(&partition.topic) == TopicState::Exists);
        if partitions.is_empty() {
            return Ok(Vec::new());
        }

        let count = partitions.len();
        let timeout = self.local.api_timeout.min(COMMITTED_TIMEOUT);
        let found = match self.reset {
            Reset::Refuse => return Ok(Vec::new()),
            Reset::Earliest => self.consumer()?.starts(partitions, timeout).await,
            Reset::Latest => self.consumer()?.ends(partitions, timeout).await,
            Reset::ByDuration(duration) => {
                let ago = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
                let since = towpath_clock::now_ms().saturating_sub(ago).max(0);
                let found = self.consumer()?.offsets_since(&partitions, since, timeout).await;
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
        // An expiry that is still being checked must be found again.
        let Some(consumer) = self.consumer.as_mut().filter(|_| !self.losses.is_checking()) else {
            return Vec::new();
        };
        let (mut positions, mut unknown) = (Vec::new(), Vec::new());
        let mut unread = consumer.unread();
        for partition in self.own.iter().cloned() {
            let unread = unread.remove(&partition).unwrap_or_default();
            match self
                .progress
                .get(&partition)
                .and_then(|progress| progress.position(&unread))
            {
                Some(position) => positions.push((partition, position)),
                None => unknown.push(partition),
            }
        }
        if unknown.is_empty() || self.connection.connection_failure().is_some() {
            return positions;
        }
        let ends = consumer.ends(unknown, LAST_QUERY_TIMEOUT).await;
        let empty = ends.into_iter().flatten().filter(|(_, end)| *end == 0);
        positions.extend(empty.map(|(partition, _)| (partition, SinkPosition::default())));
        positions
    }
}
