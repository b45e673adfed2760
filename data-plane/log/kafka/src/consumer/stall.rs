//! Explains why a consumer that is connected to Kafka reads nothing. librdkafka keeps retrying in these cases.

use std::time::Duration;

use towpath_connect::{Finding, FindingKind, Severity};
use towpath_librdkafka::BatchConsumer;

use super::TaskConsumer;

/// Kafka's limit on the length of a topic name.
const LONGEST_TOPIC_NAME: usize = 249;
/// How long a producer that starts after the sink has to write to an auto-created topic.
const PRODUCER_WAIT: Duration = Duration::from_secs(60);

impl TaskConsumer {
    /// With `group.protocol=consumer`, librdkafka reports no empty assignment, and its statistics omit heartbeats. Only the
    /// member epoch shows that a consumer without partitions has joined its group.
    pub(super) async fn check_membership(&mut self) {
        let is_unknown = self.has_new_protocol && !self.has_joined && self.own.is_empty();
        let Some(group) = self
            .consumer
            .as_ref()
            .filter(|_| is_unknown)
            .map(BatchConsumer::group_view)
        else {
            return;
        };
        self.has_joined = group
            .metadata()
            .await
            .is_ok_and(|member| member.generation_id > 0);
    }

    pub(super) fn is_at_end(&mut self) -> bool {
        if self.own.is_empty() {
            return self.has_joined;
        }

        // Only the statistics account for open transactions, whose records a `read_committed` consumer cannot read.
        let is_fetched = self.stats.has_no_lag_in(self.own.len())
            || self.consumer.as_mut().is_some_and(BatchConsumer::has_read_to_end);
        is_fetched && self.peeked.records().is_empty()
    }

    /// A broker that auto-creates topics turns a misspelled name into an empty topic. A topic that existed before the
    /// task, or has ever had a record, is only idle.
    pub(super) fn find_auto_created(&self) -> Option<Finding> {
        let consumer = self.consumer.as_ref().filter(|_| self.may_create_topics)?;
        let empty = self.watched.once_missing().filter_map(|(topic, missing_at)| {
            let own = Vec::from_iter(self.own.iter().filter(|own| *own.topic == **topic));
            // Paused partitions and those of other tasks may have records.
            let fetched = own.iter().filter(|own| !self.paused.includes(own)).count();
            let is_certain = self.watched.identities.partition_count(topic) == Some(fetched);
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

    pub(super) fn find_stall(&self) -> Option<String> {
        if self.connection.connection_failure().is_some() {
            return None;
        }
        if let Some(topic) = self.watched.missing().find(|topic| !is_valid_name(topic)) {
            return Some(format!(
                "`topics` contains \"{topic}\", which is not a valid topic name. Separate names with commas, or use \
                 `topics.regex` for a pattern"
            ));
        }
        let unavailable = self.stats.unavailable().clone();
        if let Some(found) = unavailable.leaderless.filter(|found| self.own.contains(found)) {
            return Some(format!(
                "partition {} of topic \"{}\" has no leader: start a broker that has one of its replicas",
                found.partition, found.topic
            ));
        }
        if !self.own.is_empty() || self.watched.topics().is_empty() {
            return None;
        }
        let is_outside = self.has_new_protocol && !self.has_joined;
        let reason = if is_outside && !self.connection.has_error() && self.stats.never_heartbeats() {
            "`group.protocol=consumer` needs Kafka 4.0 or later. Set `consumer.override.group.protocol=classic`"
        } else if unavailable.coordinator {
            "its coordinator is unavailable. Start the brokers that have replicas of `__consumer_offsets`"
        } else {
            return None;
        };
        Some(format!("the task cannot join its consumer group: {reason}"))
    }
}

fn is_valid_name(topic: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    topic.len() <= LONGEST_TOPIC_NAME && topic.bytes().all(is_allowed)
}
