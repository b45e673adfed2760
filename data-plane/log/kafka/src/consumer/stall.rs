//! Explains why a consumer that is connected to Kafka reads nothing. librdkafka keeps retrying in these cases.

use std::time::Duration;

use towpath_connect::{Finding, FindingKind, Severity};
use towpath_librdkafka::{BatchConsumer, TopicPartition};

use super::assignment::Assignment;
use super::joining::Joining;
use crate::outage::ConnectionState;
use crate::statistics::ClientStats;
use crate::subscription::SubscriptionWatcher;

/// Kafka's limit on the length of a topic name.
const LONGEST_TOPIC_NAME: usize = 249;
/// How long a producer that starts after the sink has to write to an auto-created topic.
const PRODUCER_WAIT: Duration = Duration::from_secs(60);

/// Returns a finding for an empty topic that was missing earlier, because a broker that auto-creates topics turns a
/// misspelled name into an empty topic. A topic that existed before the task, or has ever had a record, is only idle
/// and is not reported.
pub(super) fn find_auto_created(
    consumer: &BatchConsumer,
    watched: &SubscriptionWatcher,
    assignment: &Assignment,
) -> Option<Finding> {
    let empty = watched.once_missing().filter_map(|(topic, missing_at)| {
        let own: Vec<_> = assignment
            .partitions()
            .iter()
            .filter(|own| *own.topic == **topic)
            .collect();

        // The topic is certainly empty only if this task fetches all of its partitions. Paused partitions and those of
        // other tasks may have records.
        let fetched = own.iter().filter(|own| !assignment.is_paused(own)).count();
        let is_certain = watched.identities.partition_count(topic) == Some(fetched);
        let severity = if is_certain && missing_at.elapsed() >= PRODUCER_WAIT {
            Severity::Degraded
        } else {
            Severity::Notice
        };

        let is_empty = !own.is_empty() && own.iter().all(|own| consumer.known_end(own) == 0);
        is_empty.then_some((severity, topic))
    });

    let (severity, topic) = empty.max()?;
    Some(Finding::new(
        FindingKind::MissingInput,
        severity,
        format!(
            "topic \"{topic}\" was missing and may have been auto-created; the task has read no record from it"
        ),
        "correct the name in `topics`, or start the topic's producer",
    ))
}

pub(super) fn find_stall(
    watched: &SubscriptionWatcher,
    own: &[TopicPartition],
    joining: &Joining,
    connection: &ConnectionState,
    stats: &ClientStats,
) -> Option<String> {
    if connection.connection_failure().is_some() {
        return None;
    }

    if let Some(topic) = watched.missing().find(|topic| !is_valid_name(topic)) {
        return Some(format!(
            "`topics` contains \"{topic}\", which is not a valid topic name. Separate names with commas, or use \
                 `topics.regex` for a pattern"
        ));
    }

    let unavailable = stats.unavailable().clone();
    if let Some(found) = unavailable.leaderless.filter(|found| own.contains(found)) {
        return Some(format!(
            "partition {} of topic \"{}\" has no leader: start a broker that has one of its replicas",
            found.partition, found.topic
        ));
    }

    if !own.is_empty() || watched.topics().is_empty() {
        return None;
    }

    let reason = if joining.awaits_epoch() && !connection.has_error() && stats.never_heartbeats() {
        "`group.protocol=consumer` needs Kafka 4.0 or later. Set `consumer.override.group.protocol=classic`"
    } else if unavailable.coordinator {
        "its coordinator is unavailable. Start the brokers that have replicas of `__consumer_offsets`"
    } else {
        return None;
    };
    Some(format!("the task cannot join its consumer group: {reason}"))
}

fn is_valid_name(topic: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    topic.len() <= LONGEST_TOPIC_NAME && topic.bytes().all(is_allowed)
}
