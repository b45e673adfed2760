//! Where a task starts in its partitions, and where it ends.

use std::collections::BTreeMap;
use std::time::Duration;

use towpath_kafka_api::{ClientError, SinkPosition};
use towpath_librdkafka::TopicPartition;

use super::{COMMITTED_TIMEOUT, TaskConsumer};

/// How long a stopping task waits to learn which partitions are empty.
const LAST_QUERY_TIMEOUT: Duration = Duration::from_secs(1);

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
        if let Some(duration) = self.local.reset_by {
            self.begin_ago(duration, &mut start).await?;
        }
        for (partition, offset) in &mut start {
            if let Some(progress) = self.progress.get_mut(partition) {
                *offset = progress.start_at(*offset);
            }
        }
        let taken = self.consumer()?.take_over(&start);
        taken.map_err(|error| self.cause_of(error))
    }

    /// For each assigned partition that is missing from `start`, adds the offset of the first record newer than
    /// `duration`.
    async fn begin_ago(
        &mut self,
        duration: Duration,
        start: &mut Vec<(TopicPartition, i64)>,
    ) -> Result<(), ClientError> {
        let is_new = |own: &&TopicPartition| !start.iter().any(|(known, _)| known == *own);
        let new: Vec<_> = self.own.iter().filter(is_new).cloned().collect();
        if new.is_empty() {
            return Ok(());
        }
        let ago = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        let since = towpath_clock::now_ms().saturating_sub(ago).max(0);
        let timeout = self.local.api_timeout.min(COMMITTED_TIMEOUT);
        let found = self.consumer()?.offsets_since(&new, since, timeout).await;
        start.extend(found.map_err(|error| self.cause_of(error))?);
        Ok(())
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
