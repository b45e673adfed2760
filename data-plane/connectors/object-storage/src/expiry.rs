//! Decides when a quiet partition's open batch must be uploaded, so that Kafka's retention cannot delete its records
//! first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{Instant, timeout};
use towpath_connect::Topic;
use towpath_connect::sink::ConsumerGroup;

/// Kafka's default, which is assumed for a topic whose configuration cannot be read.
const DEFAULT_RETENTION: Duration = Duration::from_hours(7 * 24);
const REFRESH_INTERVAL: Duration = Duration::from_mins(5);
/// Short, because a stopping task may be waiting.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a batch of old records stays open at least, so that a backlog does not become many small objects.
const MIN_OPEN_MS: i64 = 600_000;

/// When a batch began, in milliseconds since the epoch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Beginning {
    pub(crate) opened_at: i64,
    /// The timestamp of the first record.
    pub(crate) timestamp: Option<i64>,
}

#[derive(Debug, Default)]
pub(crate) struct Retentions {
    /// `None` for a topic whose records never expire.
    topics: BTreeMap<Topic, Option<Duration>>,
    read_at: Option<Instant>,
}

impl Retentions {
    /// Asks Kafka if one of these topics is new, or if the last response is old.
    pub(crate) async fn refresh(&mut self, group: &dyn ConsumerGroup, topics: BTreeSet<Topic>) {
        let is_recent = self.read_at.is_some_and(|at| at.elapsed() < REFRESH_INTERVAL);
        let mut topics = Vec::from_iter(topics);
        topics.retain(|topic| !is_recent || !self.topics.contains_key(topic));
        if topics.is_empty() {
            return;
        }

        let found = timeout(READ_TIMEOUT, group.retentions(&topics)).await;
        self.topics.extend(found.unwrap_or_default());
        for topic in topics {
            self.topics.entry(topic).or_insert(Some(DEFAULT_RETENTION));
        }
        if !is_recent {
            self.read_at = Some(Instant::now());
        }
    }

    pub(crate) fn is_due(&self, topic: &str, beginning: Beginning, now: i64) -> bool {
        let retention = self.topics.get(topic).copied().flatten();
        retention.is_some_and(|retention| deadline(beginning, retention) <= now)
    }
}

/// Returns the time at which the first record has used up half of the retention.
fn deadline(beginning: Beginning, retention: Duration) -> i64 {
    let Beginning { opened_at, timestamp } = beginning;
    let half = i64::try_from(retention.as_millis() / 2).unwrap_or(i64::MAX);
    let age = timestamp.map_or(0, |timestamp| opened_at.saturating_sub(timestamp));

    let wait = half.saturating_sub(age).max(MIN_OPEN_MS).min(half);
    opened_at.saturating_add(wait)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_is_due_at_half_the_retention_but_old_records_are_collected_for_a_while() {
        const MINUTE: i64 = 60_000;
        for (retention, age, wait) in [
            (120, Some(0), 60),
            (120, None, 60),
            (120, Some(45), 15),
            (120, Some(500), 10),
            (120, Some(-500), 60),
            (4, Some(500), 2),
        ] {
            let beginning = Beginning {
                opened_at: 0,
                timestamp: age.map(|age| -age * MINUTE),
            };
            assert_eq!(
                deadline(beginning, Duration::from_mins(retention)),
                wait * MINUTE,
                "{retention} {age:?}"
            );
        }
    }
}
