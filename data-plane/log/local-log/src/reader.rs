//! Reads topics and group offsets from outside a sink, for verifications, taps and lag.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use towpath_connect::{TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{
    BatchLimit, ClientError, ConsumedRecord, GroupReader, Mark, OffsetRanges, ReadAs, Subscription,
    TopicReader,
};

use crate::clients::kafka_required_error;
use crate::state::{Read, Shared, Topic, partition_of};

/// The same batch limits as an ordered sink has on Kafka. A batch is one transaction in the target.
pub(crate) const MAX_BATCH: BatchLimit = BatchLimit {
    records: 10_000,
    bytes: 4 << 20,
};

pub(crate) struct Reader {
    shared: Arc<Shared>,
    _pin: Arc<()>,
}

/// A sink's group in its topic.
#[derive(Debug)]
pub(crate) struct GroupView {
    pub(crate) shared: Arc<Shared>,
    pub(crate) connector: Arc<str>,
    pub(crate) topic: Arc<str>,
}

impl Reader {
    pub(crate) fn new(shared: Arc<Shared>, role: ReadAs) -> Self {
        let pin = Arc::new(());
        // Pin every topic at its committed offset, because a verification names its topic only after a scan, and then
        // reads from where the sink was before the scan.
        if matches!(role, ReadAs::Verifier) {
            for topic in shared.lock().topics.values_mut() {
                topic.pins.push((Arc::downgrade(&pin), topic.committed()));
            }
        }
        Self { shared, _pin: pin }
    }
}

impl TopicReader for Reader {
    fn partitions(&self, topics: &Subscription) -> Result<Vec<TopicPartition>, ClientError> {
        let Subscription::Topics(names) = topics else {
            return Err(kafka_required_error("a topic pattern"));
        };
        let state = self.shared.lock();
        let existing = names
            .iter()
            .filter_map(|name| state.topics.get_key_value(name.as_str()));
        Ok(existing.map(|(name, _)| partition_of(name)).collect())
    }

    fn topic_id(&self, topic: &str) -> Result<Option<String>, ClientError> {
        Ok(self.shared.lock().topics.get(topic).map(|topic| topic.id.clone()))
    }

    fn offsets(
        &self,
        partitions: &[TopicPartition],
        mark: Mark,
    ) -> Result<TopicPartitionOffsets, ClientError> {
        let offset: fn(&Topic) -> i64 = match mark {
            Mark::Start => |topic| topic.start.offset,
            Mark::End => |topic| topic.end.offset,
            Mark::Time(_) => return Err(kafka_required_error("finding a record by its time")),
        };
        let topics = &self.shared.lock().topics;
        let find = |one: &TopicPartition| Some((one.clone(), offset(topics.get(&one.topic)?)));
        Ok(partitions.iter().filter_map(find).collect())
    }

    fn have_records(&self, ranges: &OffsetRanges) -> Result<BTreeMap<TopicPartition, bool>, ClientError> {
        let topics = &self.shared.lock().topics;
        let answers = ranges.iter().map(|(partition, range)| {
            let overlaps =
                |topic: &Topic| range.start.max(topic.start.offset) < range.end.min(topic.end.offset);
            (
                partition.clone(),
                topics.get(&partition.topic).is_some_and(overlaps),
            )
        });
        Ok(answers.collect())
    }

    fn read(
        &self,
        mut ranges: OffsetRanges,
        take: &mut dyn FnMut(ConsumedRecord) -> ControlFlow<()>,
    ) -> Result<OffsetRanges, ClientError> {
        'partitions: for (partition, range) in &mut ranges {
            let topic_id = self.topic_id(&partition.topic)?.unwrap_or_default();
            while !range.is_empty() {
                let answer = self.shared.read(Read {
                    topic: Arc::clone(&partition.topic),
                    topic_id: topic_id.clone(),
                    offsets: range.clone(),
                    limit: MAX_BATCH,
                });
                let records = answer.blocking_recv().unwrap_or_default();
                if records.is_empty() {
                    range.start = range.end;
                }
                for record in records {
                    range.start = record.offset + 1;
                    if take(record).is_break() {
                        break 'partitions;
                    }
                }
            }
        }

        ranges.retain(|_, range| !range.is_empty());
        Ok(ranges)
    }
}

impl GroupView {
    pub(crate) fn offsets(&self) -> TopicPartitionOffsets {
        let state = self.shared.lock();
        let topic = state.topics.get(&self.topic);
        let committed = topic.and_then(|topic| topic.groups.get(&self.connector)?.committed);
        TopicPartitionOffsets::from_iter(committed.map(|offset| (partition_of(&self.topic), offset)))
    }
}

impl GroupReader for GroupView {
    fn subscribes_to(&self, topic: &str) -> bool {
        *self.topic == *topic
    }

    fn committed(&self) -> Result<TopicPartitionOffsets, ClientError> {
        Ok(self.offsets())
    }
}
