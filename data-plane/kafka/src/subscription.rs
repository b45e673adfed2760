//! Maintains a sink's subscription where librdkafka differs from the Java client.
//!
//! Patterns: like the Java client, Towpath matches topic names itself and subscribes to the matches. librdkafka's own
//! matching uses POSIX regular expressions, which lack `\d` and look-ahead.
//!
//! Missing topics: the Java consumer requests their metadata continuously, which also lets brokers auto-create them.
//! librdkafka requests it only every five minutes and does not trigger auto-creation.

use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::Pattern;
use towpath_connect::error::Chain;
use towpath_kafka_api::{ClientError, Subscription};
use towpath_librdkafka::{BatchConsumer, ConsumerError};

use crate::config::LocalSettings;

/// Kafka's internal topics, to which `exclude.internal.topics` applies.
const INTERNAL_TOPICS: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];

/// The interval between checks for a missing topic.
const MISSING_TOPIC: Duration = Duration::from_secs(1);
/// The delay before the next check when no topic matches a pattern yet, or the cluster did not respond.
const NOTHING_YET: Duration = Duration::from_secs(5);

/// A subscription and the time of its next refresh.
#[derive(Debug)]
pub(crate) struct SubscriptionWatcher {
    target: Target,
    timeout: Duration,
    next_refresh: Option<Instant>,
}

#[derive(Debug)]
enum Target {
    Topics {
        names: Vec<String>,
        missing: Missing,
    },
    Pattern {
        pattern: TopicPattern,
        interval: Duration,
        topics: Vec<String>,
    },
}

/// Which of the subscribed topics do not exist.
#[derive(Debug)]
enum Missing {
    /// No topic is known to be missing.
    Nothing,
    /// librdkafka has reported that a topic is missing, but not which one.
    Something,
    These(Vec<String>),
}

/// A compiled `topics.regex`.
#[derive(Debug)]
pub(crate) struct TopicPattern {
    pattern: Pattern,
    excludes_internal: bool,
}

impl TopicPattern {
    pub(crate) fn new(text: &str, local: &LocalSettings) -> Result<Self, ClientError> {
        let invalid = |error| ClientError::Config(format!("`topics.regex` is not a valid pattern: {error}"));
        let pattern = Pattern::compile(text).map_err(invalid)?;
        Ok(Self {
            pattern,
            excludes_internal: local.exclude_internal_topics,
        })
    }

    pub(crate) fn matches(&self, topic: &str) -> bool {
        let internal = self.excludes_internal && INTERNAL_TOPICS.contains(&topic);
        !internal && self.pattern.is_full_match(topic)
    }
}

impl SubscriptionWatcher {
    pub(crate) fn new(subscription: &Subscription, local: &LocalSettings) -> Result<Self, ClientError> {
        let timeout = local.api_timeout;
        Ok(match subscription {
            Subscription::Topics(names) => Self {
                target: Target::Topics {
                    names: names.clone(),
                    missing: Missing::Nothing,
                },
                timeout,
                next_refresh: None,
            },
            Subscription::Pattern(text) => {
                let pattern = TopicPattern::new(text, local)?;
                let target = Target::Pattern {
                    pattern,
                    interval: local.metadata_max_age,
                    topics: Vec::new(),
                };
                Self {
                    target,
                    timeout,
                    next_refresh: Some(Instant::now()),
                }
            }
        })
    }

    /// The topics that are subscribed to.
    pub(crate) fn topics(&self) -> &[String] {
        match &self.target {
            Target::Topics { names, .. } => names,
            Target::Pattern { topics, .. } => topics,
        }
    }

    /// When [`Self::refresh`] is due next.
    pub(crate) fn next_refresh(&self) -> Option<Instant> {
        self.next_refresh
    }

    /// Schedules an immediate refresh because a subscribed topic does not exist.
    pub(crate) fn mark_topic_missing(&mut self) {
        if let Target::Topics {
            missing: missing @ Missing::Nothing,
            ..
        } = &mut self.target
        {
            *missing = Missing::Something;
            self.next_refresh = Some(Instant::now());
        }
    }

    /// Schedules another refresh after a failure.
    pub(crate) fn retry_later(&mut self) {
        self.next_refresh = Some(Instant::now() + NOTHING_YET);
    }

    /// Fetches topic metadata and subscribes to new topics. If the future is dropped, the refresh happens later.
    pub(crate) async fn refresh(&mut self, consumer: &mut BatchConsumer) -> Result<(), ConsumerError> {
        match &mut self.target {
            Target::Topics { names, missing } => {
                let looked_for = if let Missing::These(these) = &missing {
                    these
                } else {
                    &*names
                };
                let mut still = Vec::new();
                for topic in looked_for {
                    if !consumer.has_topic(topic, self.timeout).await.unwrap_or(false) {
                        still.push(topic.clone());
                    }
                }
                let found = match missing {
                    Missing::These(before) => still.len() < before.len(),
                    // The topic that was reported missing exists now.
                    Missing::Nothing | Missing::Something => still.is_empty(),
                };
                if found {
                    // The group notices a new topic only when the consumer subscribes again.
                    consumer.subscribe(names.iter().map(String::as_str))?;
                }
                self.next_refresh = (!still.is_empty()).then(|| Instant::now() + MISSING_TOPIC);
                *missing = if still.is_empty() {
                    Missing::Nothing
                } else {
                    Missing::These(still)
                };
            }
            Target::Pattern {
                pattern,
                interval,
                topics,
            } => {
                let pause = match consumer.topics(self.timeout).await {
                    Ok(found) => {
                        resubscribe(consumer, pattern, topics, found)?;
                        if topics.is_empty() {
                            NOTHING_YET.min(*interval)
                        } else {
                            *interval
                        }
                    }
                    Err(error) => {
                        tracing::warn!(error = %Chain(&error), "the topics for a pattern could not be listed");
                        NOTHING_YET
                    }
                };
                self.next_refresh = Some(Instant::now() + pause);
            }
        }
        Ok(())
    }
}

fn resubscribe(
    consumer: &mut BatchConsumer,
    pattern: &TopicPattern,
    topics: &mut Vec<String>,
    found: Vec<String>,
) -> Result<(), ConsumerError> {
    let mut matching: Vec<_> = found.into_iter().filter(|topic| pattern.matches(topic)).collect();
    matching.sort_unstable();
    if matching != *topics {
        tracing::info!(
            topics = matching.len(),
            pattern = pattern.pattern.as_str(),
            "topics match the pattern"
        );
        consumer.subscribe(matching.iter().map(String::as_str))?;
        *topics = matching;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_regex_matches_whole_names_and_skips_internal_topics_by_default() {
        let mut local = LocalSettings::default();
        let pattern = TopicPattern::new(r"(?!secret).*events-\d+|__.*", &local).unwrap();
        let names = [
            "my-events-1",
            "my-events-1x",
            "secret-events-1",
            "__mine",
            "__consumer_offsets",
        ];
        assert_eq!(
            names.map(|name| pattern.matches(name)),
            [true, false, false, true, false]
        );
        local.exclude_internal_topics = false;
        assert!(
            TopicPattern::new("__.*", &local)
                .unwrap()
                .matches("__consumer_offsets")
        );
        let error = TopicPattern::new("(", &local).unwrap_err();
        assert!(
            matches!(&error, ClientError::Config(text) if text.contains("topics.regex")),
            "{error}"
        );
    }
}
