//! Read-only queries about a consumer's group, which do not borrow the consumer.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use rdkafka::Offset;
use rdkafka::consumer::Consumer;
use rdkafka_sys as sys;

use super::commit::{CommittedOffset, committed_in};
use super::partitions::{list_of, look_up, native_positions};
use super::{TopicPartition, blocking};
use crate::error::ConsumerError;
use crate::native::{self, TopicConfig, TopicDescriptions};
use crate::rebootstrap::ResilientConsumer;

/// A handle for querying a consumer's group. It does not keep the consumer alive.
#[derive(Debug)]
pub struct GroupView(pub(super) Weak<ResilientConsumer>);

/// The identity of a member, as its coordinator knows it.
#[derive(Debug)]
pub struct GroupMetadata {
    pub group_id: String,
    pub generation_id: i32,
    pub member_id: String,
    pub group_instance_id: Option<String>,
}

impl GroupView {
    /// Like [`BatchConsumer::committed`](super::BatchConsumer::committed).
    pub async fn committed(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<Vec<(TopicPartition, i64)>, ConsumerError> {
        let found = self.committed_with_metadata(partitions, timeout).await?;
        Ok(found
            .into_iter()
            .map(|found| (found.partition, found.offset))
            .collect())
    }

    /// Like [`Self::committed`], with the metadata of each offset.
    pub async fn committed_with_metadata(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<Vec<CommittedOffset>, ConsumerError> {
        let count = partitions.len();
        let failed = |source| ConsumerError::Committed {
            partitions: count,
            source,
        };
        let list = list_of(partitions).map_err(failed)?;
        let inner = self.0.upgrade().ok_or(ConsumerError::Stopped)?;
        let list = blocking(move || inner.committed_offsets(list, timeout))
            .await?
            .map_err(failed)?;
        let mut entries = list.elements().into_iter();
        entries.try_for_each(|entry| entry.error()).map_err(failed)?;
        Ok(committed_in(&list))
    }

    /// Like [`BatchConsumer::describe_topics`](super::BatchConsumer::describe_topics).
    pub async fn describe_topics(&self, names: &[String], timeout: Duration) -> Option<TopicDescriptions> {
        let inner = self.0.upgrade()?;
        super::queries::describe_topics(inner, names, timeout).await
    }

    /// Returns the configurations of those topics that the client may describe. The names must be distinct.
    pub async fn topic_configs(
        &self,
        names: Vec<Arc<str>>,
        timeout: Duration,
    ) -> HashMap<Arc<str>, TopicConfig> {
        let Some(inner) = self.0.upgrade() else {
            return HashMap::new();
        };
        // SAFETY: `inner` keeps the client alive.
        let request =
            move || unsafe { native::topic_configs(inner.client().native_ptr(), &names, -1, timeout) };
        blocking(request).await.unwrap_or_default()
    }

    /// Returns the end offsets of those partitions that hold records, or `None` if a leader does not respond.
    pub async fn ends(
        &self,
        wanted: Vec<TopicPartition>,
        timeout: Duration,
    ) -> Option<Vec<(TopicPartition, i64)>> {
        let inner = self.0.upgrade()?;
        let request = move || {
            let starts = look_up(&inner, &wanted, Offset::Beginning, timeout).ok()?;
            let mut ends = look_up(&inner, &wanted, Offset::End, timeout).ok()?;
            let is_complete = ends.len() == wanted.len();

            ends.retain(|end| !starts.contains(end));
            is_complete.then_some(ends)
        };
        blocking(request).await.ok()?
    }

    /// Returns the number of offsets between the consumer's positions and the current ends of these partitions, or `None`
    /// if a leader does not respond. Each partition comes with the offset of its assignment or last seek, if it has one.
    pub async fn lag(
        &self,
        assigned: BTreeMap<TopicPartition, Option<i64>>,
        timeout: Duration,
    ) -> Option<u64> {
        let inner = self.0.upgrade()?;
        let request = move || {
            let partitions: Vec<_> = assigned.keys().cloned().collect();
            let offsets = |mark| {
                Some(BTreeMap::from_iter(
                    look_up(&inner, &partitions, mark, timeout).ok()?,
                ))
            };
            let starts = offsets(Offset::Beginning)?;
            let ends = offsets(Offset::End)?;
            let positions = native_positions(&inner, &partitions);

            let lag = |(partition, sought): (&TopicPartition, &Option<i64>)| {
                let start = *starts.get(partition)?;
                let position = positions.get(partition).copied().or(*sought);
                // Records that retention has deleted are not lag.
                let next = position.map_or(start, |position| position.max(start));
                Some(u64::try_from(ends.get(partition)? - next).unwrap_or(0))
            };
            assigned.iter().map(lag).sum()
        };
        blocking(request).await.ok()?
    }

    /// Like [`BatchConsumer::topics`](super::BatchConsumer::topics).
    pub async fn topics(&self, timeout: Duration) -> Result<Vec<String>, ConsumerError> {
        let inner = self.0.upgrade().ok_or(ConsumerError::Stopped)?;
        super::queries::list_topics(inner, None, timeout).await
    }

    /// Returns a partition's log start offset in the last fetch response, or 0 before the first response.
    pub fn known_start(&self, partition: &TopicPartition) -> i64 {
        self.0
            .upgrade()
            .map_or(0, |inner| super::prefetch::watermarks(&inner, partition).0)
    }

    /// Returns the end offset of a partition that has records, as of the last fetch response.
    pub fn known_end(&self, partition: &TopicPartition) -> Option<i64> {
        let inner = self.0.upgrade()?;
        Some(super::prefetch::watermarks(&inner, partition).1).filter(|end| *end > 0)
    }

    /// Returns the current membership. This is a round trip to librdkafka's main thread.
    pub async fn metadata(&self) -> Result<GroupMetadata, ConsumerError> {
        let inner = self.0.upgrade().ok_or(ConsumerError::Stopped)?;
        blocking(move || metadata(&inner))
            .await?
            .ok_or(ConsumerError::Stopped)
    }
}

fn metadata(consumer: &ResilientConsumer) -> Option<GroupMetadata> {
    // SAFETY: the client is alive.
    let raw = unsafe { sys::rd_kafka_consumer_group_metadata(consumer.client().native_ptr()) };
    if raw.is_null() {
        return None;
    }

    let [group_id, member_id, group_instance_id] = [
        sys::rd_kafka_consumer_group_metadata_group_id,
        sys::rd_kafka_consumer_group_metadata_member_id,
        sys::rd_kafka_consumer_group_metadata_group_instance_id,
    ]
    .map(|field| {
        // SAFETY: `raw` is ours until it is destroyed below.
        let text = unsafe { field(raw) };
        // SAFETY: a C string that lives as long as `raw`.
        (!text.is_null()).then(|| unsafe { native::text(text) }.into_owned())
    });
    // SAFETY: `raw` is still ours.
    let generation_id = unsafe { sys::rd_kafka_consumer_group_metadata_generation_id(raw) };
    // SAFETY: everything was copied, and `raw` is not used again.
    unsafe { sys::rd_kafka_consumer_group_metadata_destroy(raw) };

    Some(GroupMetadata {
        group_id: group_id?,
        generation_id,
        member_id: member_id.unwrap_or_default(),
        group_instance_id,
    })
}
