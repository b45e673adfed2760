//! Reads a source's topics for a verification, within the allowlists of its tenant.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use towpath_config::tenant::TopicAccess;
use towpath_connect::{TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{ClientError, ConsumedRecord, Mark, OffsetRanges, Subscription, TopicReader};
use towpath_runtime::unit::Environment;
use towpath_verify::Side;

use super::verification::Verification;

pub(super) struct SourceTopics {
    pub(super) reader: Box<dyn TopicReader>,
    pub(super) environment: Environment,
    pub(super) verification: Arc<Verification>,
}

impl TopicReader for SourceTopics {
    fn partitions(&self, topics: &Subscription) -> Result<Vec<TopicPartition>, ClientError> {
        let partitions = self.reader.partitions(topics)?;
        for partition in &partitions {
            let allowed = self.environment.check_topic(&partition.topic, TopicAccess::Read);
            allowed.map_err(|error| ClientError::Config(error.to_string()))?;
        }
        Ok(partitions)
    }

    fn offsets(
        &self,
        partitions: &[TopicPartition],
        mark: Mark,
    ) -> Result<TopicPartitionOffsets, ClientError> {
        let offsets = self.reader.offsets(partitions, mark)?;
        // Request a commit, because the end offsets may include the source's open transaction, which no consumer gets
        // past until it is committed.
        if matches!(mark, Mark::End) && self.environment.exactly_once().is_some() {
            self.verification.request_commit(Side::Source);
        }
        Ok(offsets)
    }

    fn have_records(&self, ranges: &OffsetRanges) -> Result<BTreeMap<TopicPartition, bool>, ClientError> {
        self.reader.have_records(ranges)
    }

    fn read(
        &self,
        ranges: OffsetRanges,
        take: &mut dyn FnMut(ConsumedRecord) -> ControlFlow<()>,
    ) -> Result<OffsetRanges, ClientError> {
        self.reader.read(ranges, take)
    }
}
