//! Reads topics without a consumer group.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use towpath_connect::{TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{ClientError, ConsumedRecord, Mark, OffsetRanges, Subscription, TopicReader};

use crate::MemoryKafka;

pub(crate) struct MemoryReader(pub(crate) MemoryKafka);

fn unsupported<T>() -> Result<T, ClientError> {
    Err(ClientError::Fatal(
        "the in-memory Kafka cannot do this without a consumer group".to_owned(),
    ))
}

impl TopicReader for MemoryReader {
    fn partitions(&self, topics: &Subscription) -> Result<Vec<TopicPartition>, ClientError> {
        let Subscription::Topics(names) = topics else {
            return unsupported();
        };
        let state = self.0.lock();
        let existing = names.iter().filter(|name| state.topics.contains_key(*name));
        Ok(existing
            .map(|name| TopicPartition {
                topic: name.as_str().into(),
                partition: 0,
            })
            .collect())
    }

    fn offsets(
        &self,
        partitions: &[TopicPartition],
        mark: Mark,
    ) -> Result<TopicPartitionOffsets, ClientError> {
        let offset = |partition: &TopicPartition| match mark {
            Mark::Start => Ok(0),
            Mark::End => Ok(self
                .0
                .records(&partition.topic)
                .last()
                .map_or(0, |last| last.offset + 1)),
            Mark::Time(_) => unsupported(),
        };
        partitions
            .iter()
            .map(|partition| Ok((partition.clone(), offset(partition)?)))
            .collect()
    }

    fn have_records(&self, _: &OffsetRanges) -> Result<BTreeMap<TopicPartition, bool>, ClientError> {
        unsupported()
    }

    fn read(
        &self,
        mut unread: OffsetRanges,
        take: &mut dyn FnMut(ConsumedRecord) -> ControlFlow<()>,
    ) -> Result<OffsetRanges, ClientError> {
        'topics: for (partition, range) in &mut unread {
            for record in self.0.records(&partition.topic) {
                if range.contains(&record.offset) {
                    range.start = record.offset + 1;
                    if take(record).is_break() {
                        break 'topics;
                    }
                }
            }
        }
        unread.retain(|_, range| !range.is_empty());
        Ok(unread)
    }
}
