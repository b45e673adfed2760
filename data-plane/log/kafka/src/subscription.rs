//! Maintains a sink's subscription where librdkafka differs from the Java client.
//!
//! Patterns: like the Java client, Towpath matches topic names itself and subscribes to the matches. librdkafka's own
//! matching uses POSIX regular expressions, which lack `\d` and look-ahead.
//!
//! Missing topics: the Java consumer requests their metadata continuously, which also lets brokers auto-create them.
//! librdkafka requests it only every five minutes and does not trigger auto-creation.
//!
//! Recreated topics: librdkafka ignores a partition's new leader epoch if it is lower, and then never fetches it again
//! (its issue 4898). Towpath therefore compares topic IDs, so that the consumer can be replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _};
use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::{Finding, Pattern};
use towpath_kafka_api::{ClientError, Subscription};
use towpath_librdkafka::{BatchConsumer, ConsumerError, TopicDescriptions};

use crate::config::LocalSettings;
use crate::consumer::identities::{Identities, TopicState};
use crate::scheduled::Scheduled;

/// Kafka's internal topics, to which `exclude.internal.topics` applies.
const INTERNAL_TOPICS: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];

/// The interval between descriptions of the subscribed topics, and the shorter one while a named topic is missing.
pub(crate) const DESCRIBE_INTERVAL: Duration = Duration::from_secs(5);
const MISSING_TOPIC_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for a description. It is short, because the next one may go to a broker that is available.
pub(crate) const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before the next listing when no topic matches a pattern yet, or the cluster did not respond.
const LISTING_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long a subscription stays unchanged, per matching topic and up to a limit, while each listing finds new topics.
/// A rebalance closes and reopens all partitions, so without this delay a sink would do little but rebalance while a
/// source creates thousands of topics.
const SUBSCRIPTION_TIME_PER_TOPIC: Duration = Duration::from_millis(20);
const MAX_SUBSCRIPTION_TIME: Duration = Duration::from_secs(30);
/// The interval between requests to auto-create the missing topics. Each topic needs a request and a thread.
const CREATE_INTERVAL: Duration = Duration::from_secs(10);
const CONCURRENT_CREATIONS: usize = 4;

/// A subscription, and the requests that keep it current.
pub(crate) struct SubscriptionWatcher {
    subscription: Subscription,
    /// The result of the last description of named topics, or of the last listing for a pattern.
    missing_input: Option<Finding>,
    /// The subscribed topics, sorted and distinct.
    topics: Arc<[String]>,
    /// The pattern that selects `topics`, if they are not named.
    pub(crate) pattern: Option<Arc<TopicPattern>>,
    listing: Scheduled<Result<Vec<String>, ConsumerError>>,
    listing_interval: Duration,
    /// The number of matching topics in the last listing.
    listed_count: usize,
    /// Until this time, a growing number of matching topics does not change the subscription.
    kept_until: Instant,
    description: Scheduled<Option<TopicDescriptions>>,
    pub(crate) identities: Identities,
    /// The named topics that did not exist at the last description.
    missing: BTreeSet<String>,
    /// The named topics that were ever missing, each with the time at which it was last seen to be missing.
    once_missing: BTreeMap<String, Instant>,
    /// Whether librdkafka has reported since the last description that a topic is missing. It does not say which.
    is_any_reported: bool,
    creation: Scheduled<()>,
    timeout: Duration,
}

/// What the consumer must do about a change of its topics.
pub(crate) enum Change {
    /// Subscribe to [`SubscriptionWatcher::topics`] again, because the group notices a new topic only on a new
    /// subscription.
    Resubscribe,
    /// Review the [`Identities`], and subscribe again if a missing topic has appeared.
    Described { has_appeared: bool },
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
        let now = Instant::now();
        let (topics, pattern, listing, description) = match subscription {
            Subscription::Topics(names) => {
                let names: BTreeSet<_> = names.iter().cloned().collect();
                (
                    names.into_iter().collect::<Vec<_>>(),
                    None,
                    Scheduled::Never,
                    Scheduled::At(now),
                )
            }
            Subscription::Pattern(text) => {
                let pattern = TopicPattern::new(text, local)?;
                (
                    Vec::new(),
                    Some(Arc::new(pattern)),
                    Scheduled::At(now),
                    Scheduled::Never,
                )
            }
        };

        Ok(Self {
            subscription: subscription.clone(),
            missing_input: None,
            topics: topics.into(),
            pattern,
            listing,
            listing_interval: local.metadata_max_age,
            listed_count: 0,
            kept_until: now,
            description,
            identities: Identities::default(),
            missing: BTreeSet::new(),
            once_missing: BTreeMap::new(),
            is_any_reported: false,
            creation: Scheduled::Never,
            timeout: local.api_timeout,
        })
    }

    /// The topics that are subscribed to.
    pub(crate) fn topics(&self) -> &Arc<[String]> {
        &self.topics
    }

    /// The named topics that did not exist at the last description.
    pub(crate) fn missing(&self) -> impl Iterator<Item = &String> {
        self.missing.iter()
    }

    pub(crate) fn once_missing(&self) -> impl Iterator<Item = (&String, &Instant)> {
        self.once_missing.iter()
    }

    pub(crate) fn missing_input(&self) -> Option<&Finding> {
        self.missing_input.as_ref()
    }

    /// Describes the topics at once, because librdkafka has reported that one does not exist.
    pub(crate) fn mark_topic_missing(&mut self) {
        if self.pattern.is_none() && self.missing.is_empty() && !self.is_any_reported {
            self.is_any_reported = true;
            self.description = Scheduled::At(Instant::now());
        }
    }

    /// Describes the topics immediately. Called after an event that may mean that a topic was deleted.
    pub(crate) fn describe_now(&mut self) {
        self.description = Scheduled::At(Instant::now());
    }

    /// Advances the requests without waiting, so that they also run while records keep arriving.
    pub(crate) fn poll_change(&mut self, consumer: &BatchConsumer) -> Option<Change> {
        let is_active = self.listing.is_active() || self.description.is_active() || self.creation.is_active();
        is_active.then(|| self.change(consumer).now_or_never()).flatten()
    }

    /// Waits until the topics change. Cancel safe.
    pub(crate) async fn change(&mut self, consumer: &BatchConsumer) -> Change {
        loop {
            let create = || {
                let requests = self
                    .missing
                    .iter()
                    .map(|topic| consumer.has_topic(topic, self.timeout));
                // Ignore the results, because the next description shows whether the topics were created.
                futures::stream::iter(requests.collect::<Vec<_>>())
                    .for_each_concurrent(CONCURRENT_CREATIONS, |request| request.map(drop))
            };

            let describe = || {
                // Keep describing a topic that has disappeared from a pattern's listing, until its deletion is certain.
                let known =
                    [TopicState::Exists, TopicState::Missing].map(|state| self.identities.names(state));
                let names = self
                    .topics
                    .iter()
                    .cloned()
                    .chain(known.into_iter().flatten())
                    .collect::<BTreeSet<_>>();
                consumer.describe_topics(&names.into_iter().collect::<Vec<_>>(), DESCRIBE_TIMEOUT)
            };

            let change = tokio::select! {
                found = self.listing.answer(|| consumer.topics(self.timeout)) => self.listed(found),
                found = self.description.answer(describe) => self.described(found),
                () = self.creation.answer(create) => {
                    self.creation = Scheduled::At(Instant::now() + CREATE_INTERVAL);
                    None
                }
            };
            if let Some(change) = change {
                return change;
            }
        }
    }

    fn listed(&mut self, found: Result<Vec<String>, ConsumerError>) -> Option<Change> {
        self.listing = Scheduled::At(Instant::now() + LISTING_RETRY_INTERVAL);

        let warn =
            |error: &_| tracing::warn!(error = %Chain(error), "the topics for a pattern could not be listed");
        let pattern = self.pattern.as_ref()?;
        let mut matching = found.inspect_err(warn).ok()?;
        matching.retain(|topic| pattern.matches(topic));
        matching.sort_unstable();

        let existing = matching.iter().map(String::as_str);
        self.missing_input = self.subscription.missing_input(existing);
        if !matching.is_empty() || self.listing_interval < LISTING_RETRY_INTERVAL {
            self.listing = Scheduled::At(Instant::now() + self.listing_interval);
        }

        let is_growing = std::mem::replace(&mut self.listed_count, matching.len()) < matching.len();
        if *matching == *self.topics {
            return None;
        }

        let can_wait = is_growing && Instant::now() + self.listing_interval <= self.kept_until;
        if can_wait
            && self
                .topics
                .iter()
                .all(|topic| matching.binary_search(topic).is_ok())
        {
            return None;
        }

        let kept_for = SUBSCRIPTION_TIME_PER_TOPIC * u32::try_from(matching.len()).unwrap_or(u32::MAX);
        self.kept_until = Instant::now() + kept_for.min(MAX_SUBSCRIPTION_TIME);
        tracing::info!(
            topics = matching.len(),
            pattern = pattern.pattern.as_str(),
            "topics match the pattern"
        );

        self.topics = matching.into();
        self.description = Scheduled::At(Instant::now());
        Some(Change::Resubscribe)
    }

    fn described(&mut self, found: Option<TopicDescriptions>) -> Option<Change> {
        let Some(found) = found else {
            self.description = Scheduled::At(Instant::now() + MISSING_TOPIC_INTERVAL);
            return None;
        };
        if self.pattern.is_none() {
            self.missing_input = self.subscription.missing_input(found.keys().map(String::as_str));
        } else if found.is_empty() && !self.topics.is_empty() {
            // List the topics now, because the last matching topic was deleted and the next regular listing may be
            // minutes away.
            self.listing = Scheduled::At(Instant::now());
        }
        let has_appeared = self.pattern.is_none() && self.note_missing(&found);
        self.identities.note_found(&found);
        self.identities.note_missing(|topic| !found.contains_key(topic));
        let pause = if self.missing.is_empty() && self.identities.names(TopicState::Missing).is_empty() {
            DESCRIBE_INTERVAL
        } else {
            MISSING_TOPIC_INTERVAL
        };
        self.description = Scheduled::At(Instant::now() + pause);
        Some(Change::Described { has_appeared })
    }

    /// Returns whether a topic that was missing exists now.
    fn note_missing(&mut self, found: &TopicDescriptions) -> bool {
        let missing: BTreeSet<_> = self
            .topics
            .iter()
            .filter(|topic| !found.contains_key(*topic))
            .cloned()
            .collect();
        let was_reported = std::mem::take(&mut self.is_any_reported);
        let has_appeared = !self.missing.is_subset(&missing) || (was_reported && missing.is_empty());
        if missing.is_empty() {
            self.creation = Scheduled::Never;
        } else if !missing.is_subset(&self.missing) {
            self.creation = Scheduled::At(Instant::now());
        }
        self.once_missing
            .extend(missing.iter().map(|topic| (topic.clone(), Instant::now())));
        self.missing = missing;
        has_appeared
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn large_subscription_follows_new_topics_when_they_stop_appearing_or_after_a_while() {
        let pattern = Subscription::Pattern("t.*".to_owned());
        let mut watcher = SubscriptionWatcher::new(&pattern, &LocalSettings::default()).unwrap();
        watcher.listing_interval = Duration::from_secs(2);
        for (seconds, existing, subscribed) in [
            (0, 5, 5),
            (2, 900, 900),
            (2, 950, 900),
            (30, 990, 990),
            (2, 999, 990),
            (2, 999, 999),
            (2, 998, 998),
        ] {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            watcher.listed(Ok((0..existing).map(|number| format!("t{number}")).collect()));
            assert_eq!(watcher.topics().len(), subscribed);
        }
    }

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
