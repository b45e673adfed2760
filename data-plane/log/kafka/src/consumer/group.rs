//! Lets a sink task query its consumer group.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use towpath_connect::sink::{ConsumerGroup, GroupMetadata};
use towpath_connect::{ConnectorError, ErrorKind, Result, Topic, TopicPartition, TopicPartitionOffsets};
use towpath_librdkafka::{ConsumerError, GroupView, TopicConfig};

use super::convert::{to_rdkafka_partition, to_rdkafka_partitions, to_runtime_offsets};
use super::identities::Identities;
use crate::subscription::{DESCRIBE_TIMEOUT, TopicPattern};

#[derive(Debug)]
pub(super) struct TaskGroup {
    pub(super) view: GroupView,
    pub(super) timeout: Duration,
    pub(super) identities: Identities,
    /// The subscribed topics. Applies only if there is no `pattern`.
    pub(super) named_topics: Arc<[String]>,
    pub(super) pattern: Option<Arc<TopicPattern>>,
}

#[async_trait]
impl ConsumerGroup for TaskGroup {
    async fn metadata(&self) -> Result<GroupMetadata> {
        let found = self.view.metadata().await.map_err(unanswered)?;
        Ok(GroupMetadata {
            group_id: found.group_id,
            generation_id: found.generation_id,
            member_id: found.member_id,
            group_instance_id: found.group_instance_id,
        })
    }

    async fn committed(&self, partitions: &[TopicPartition]) -> Result<TopicPartitionOffsets> {
        let found = self
            .view
            .committed(&to_rdkafka_partitions(partitions), self.timeout)
            .await;
        found.map(to_runtime_offsets).map_err(unanswered)
    }

    fn topic_id(&self, topic: &str) -> Option<String> {
        self.identities.qualified_id(topic)
    }

    fn log_start_offset(&self, partition: &TopicPartition) -> i64 {
        self.view.known_start(&to_rdkafka_partition(partition))
    }

    fn log_end_offset(&self, partition: &TopicPartition) -> Option<i64> {
        self.view.known_end(&to_rdkafka_partition(partition))
    }

    async fn end_offsets(&self, partitions: &[TopicPartition]) -> Result<TopicPartitionOffsets> {
        let found = self
            .view
            .ends(to_rdkafka_partitions(partitions), DESCRIBE_TIMEOUT)
            .await;
        found.map(to_runtime_offsets).ok_or_else(|| {
            ConnectorError::retriable("end offsets could not be read: a partition's leader did not respond")
        })
    }

    async fn retentions(&self, topics: &[Topic]) -> BTreeMap<Topic, Option<Duration>> {
        let configs = self.view.topic_configs(topics.to_vec(), DESCRIBE_TIMEOUT).await;
        configs
            .into_iter()
            .map(|(topic, config)| (topic, retention(&config)))
            .collect()
    }

    async fn subscribed_topics(&self) -> Result<Option<Vec<Topic>>> {
        let mut names = self.named_topics.to_vec();
        if let Some(pattern) = &self.pattern {
            names = self.view.topics(self.timeout).await.map_err(unanswered)?;
            names.retain(|name| pattern.matches(name));
        }
        Ok(Some(names.into_iter().map(Topic::from).collect()))
    }

    async fn partition_count(&self, topic: &str) -> Result<Option<usize>> {
        let found = self
            .view
            .describe_topics(&[topic.to_owned()], DESCRIBE_TIMEOUT)
            .await;
        let found = found.ok_or_else(|| {
            ConnectorError::retriable(format!(
                "topic \"{topic}\" could not be described: no broker responded"
            ))
        })?;
        Ok(found.get(topic).map(|found| found.partitions))
    }
}

/// Returns `None` if the topic is only compacted, or if `retention.ms` is -1.
fn retention(config: &TopicConfig) -> Option<Duration> {
    let deletes = config
        .get("cleanup.policy")
        .is_none_or(|policy| policy.contains("delete"));
    let millis = config.get("retention.ms")?.parse().ok()?;
    deletes.then(|| Duration::from_millis(millis))
}

fn unanswered(cause: ConsumerError) -> ConnectorError {
    let kind = if matches!(cause, ConsumerError::Stopped) {
        ErrorKind::External
    } else {
        ErrorKind::Retriable
    };
    ConnectorError::new(kind, "could not query the task's consumer group").with_source(cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_expire_only_with_the_delete_policy_and_a_finite_retention() {
        for (policy, millis, expected) in [
            ("delete", "4000", Some(4)),
            ("compact,delete", "4000", Some(4)),
            ("compact", "4000", None),
            ("delete", "-1", None),
        ] {
            let entries = [("cleanup.policy", policy), ("retention.ms", millis)];
            let config = entries
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into();
            assert_eq!(
                retention(&config),
                expected.map(Duration::from_secs),
                "{entries:?}"
            );
        }
    }
}
