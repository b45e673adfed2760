//! Finds subscribed partitions that are not assigned to any member of the group.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::groups::GroupMemberInfo;

use super::{BatchConsumer, TopicPartition, blocking};
use crate::ErrorCode;
use crate::error::ConsumerError;
use crate::rebootstrap::ResilientConsumer;

/// The state of a group that has finished rebalancing.
const STABLE: &str = "Stable";

/// How well a group's assignment covers a set of topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Coverage {
    /// The group is rebalancing, or this member has not received its assignment yet.
    Rebalancing,
    /// These partitions are not assigned to any member.
    Unread(Vec<TopicPartition>),
}

impl BatchConsumer {
    /// Finds the partitions of `topics` that are not assigned to any member. The group is queried only if this member's
    /// partitions (`own`) do not include all of them. The topic names must be distinct. Missing topics are ignored.
    pub fn coverage(
        &self,
        topics: Vec<String>,
        own: Vec<TopicPartition>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Coverage, ConsumerError>> + Send + use<> {
        let inner = Arc::clone(&self.inner);
        let group = self.group.clone();
        let described = self.describe_topics(&topics, timeout);
        async move {
            let failed = |source| ConsumerError::Coverage { source };
            let unanswered = || failed(KafkaError::MetadataFetch(ErrorCode::OperationTimedOut));
            let mut unread = HashSet::new();
            for (name, found) in described.await.ok_or_else(unanswered)? {
                let topic = Arc::<str>::from(name);
                unread.extend((0..).take(found.partitions).map(|partition| TopicPartition {
                    topic: Arc::clone(&topic),
                    partition,
                }));
            }

            for partition in &own {
                unread.remove(partition);
            }
            blocking(move || look(&inner, &group, unread, timeout))
                .await?
                .map_err(failed)
        }
    }
}

// Uses the older group list API, because the newer describe call has a use-after-free in librdkafka 2.12. If that call
// times out, librdkafka resumes it when the coordinator is back and then uses freed memory.
fn look(
    consumer: &ResilientConsumer,
    group: &str,
    mut unread: HashSet<TopicPartition>,
    timeout: Duration,
) -> KafkaResult<Coverage> {
    if !unread.is_empty() {
        let groups = consumer.client().fetch_group_list(Some(group), timeout)?;
        let found = groups.groups().iter().find(|found| found.name() == group);
        let Some(found) = found.filter(|found| found.state() == STABLE) else {
            return Ok(Coverage::Rebalancing);
        };
        let members = found.members().iter().filter_map(GroupMemberInfo::assignment);
        for partition in members.flat_map(assigned) {
            unread.remove(&partition);
        }
    }
    Ok(Coverage::Unread(unread.into_iter().collect()))
}

/// Parses a member assignment in the consumer protocol's wire format. Assignor data after the partitions is ignored,
/// and partitions that cannot be parsed count as unassigned.
fn assigned(bytes: &[u8]) -> Vec<TopicPartition> {
    let mut all = Vec::new();
    let mut rest = bytes;
    let topics = short(&mut rest).and_then(|_version| int(&mut rest));
    for _ in 0..topics.unwrap_or(0) {
        let Some((name, partitions)) = topic(&mut rest) else {
            break;
        };
        all.extend(partitions.into_iter().map(|partition| TopicPartition {
            topic: Arc::clone(&name),
            partition,
        }));
    }
    all
}

fn topic(rest: &mut &[u8]) -> Option<(Arc<str>, Vec<i32>)> {
    let len = usize::try_from(short(rest)?).ok()?;
    let (name, after) = rest.split_at_checked(len)?;
    *rest = after;
    let name = Arc::from(std::str::from_utf8(name).ok()?);
    let count = int(rest)?;
    let partitions: Option<Vec<i32>> = (0..count).map(|_| int(rest)).collect();
    Some((name, partitions?))
}

fn short(rest: &mut &[u8]) -> Option<i16> {
    let (bytes, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(i16::from_be_bytes(*bytes))
}

fn int(rest: &mut &[u8]) -> Option<i32> {
    let (bytes, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(i32::from_be_bytes(*bytes))
}

pub(super) fn group_of(config: &ClientConfig) -> String {
    config.get("group.id").unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_assignment_parses_to_a_prefix_of_its_partitions() {
        let mut bytes = vec![0, 1, 0, 0, 0, 2];
        for (topic, partitions) in [("a", &[0_i32, 7][..]), ("bc", &[1])] {
            bytes.extend(i16::try_from(topic.len()).unwrap().to_be_bytes());
            bytes.extend(topic.as_bytes());
            bytes.extend(i32::try_from(partitions.len()).unwrap().to_be_bytes());
            partitions
                .iter()
                .for_each(|partition| bytes.extend(partition.to_be_bytes()));
        }
        let whole = bytes.len();
        bytes.extend([255; 4]);
        let partition = |topic: &str, partition| TopicPartition {
            topic: Arc::from(topic),
            partition,
        };
        let all = [partition("a", 0), partition("a", 7), partition("bc", 1)];
        assert_eq!(assigned(&bytes), all);
        for len in 0..whole {
            let some = assigned(&bytes[..len]);
            assert!(all.starts_with(&some), "{len}: {some:?}");
        }
    }
}
