//! Lists the cluster's topics for a consumer, which also refreshes the consumer's metadata.
//!
//! librdkafka searches its list of topics once for each topic in a response. A consumer of many topics therefore
//! fetches the metadata through a second client, whose list is empty. The consumer sends the request itself only if the
//! response has changed.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::KafkaResult;
use rdkafka::metadata::Metadata;

use crate::context::take_connection_error;
use crate::rebootstrap::ResilientConsumer;

/// The number of assigned topics at which the searches start to cost more than a second client.
pub(super) const MANY_TOPICS: usize = 500;
/// The consumer lists the topics itself at least this often, in case it has received stale metadata from a lagging
/// broker since the last time.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// The timeout of the second client's request. It is short, because the consumer repeats a failed request itself.
const SECOND_CLIENT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the second client is not used after a failure. A connection limit is one possible cause of failure.
const FAILURE_BACKOFF: Duration = Duration::from_secs(60);

pub(super) struct Listing {
    config: ClientConfig,
    /// Locked only on blocking threads.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    second: Option<ResilientConsumer>,
    failed_at: Option<Instant>,
    /// The time and fingerprint of the consumer's last own listing.
    refreshed: Option<(Instant, u64)>,
}

impl Listing {
    pub(super) fn new(config: &ClientConfig) -> Self {
        let mut config = config.clone();
        for key in ["group.id", "group.instance.id", "statistics.interval.ms"] {
            config.remove(key);
        }
        Self {
            config,
            state: Mutex::default(),
        }
    }

    /// Fetches the cluster's metadata. Blocks the thread.
    pub(super) fn fetch(&self, consumer: &ResilientConsumer, timeout: Duration) -> KafkaResult<Metadata> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((at, known)) = state.refreshed
            && at.elapsed() < REFRESH_INTERVAL
            && state.failed_at.is_none_or(|at| at.elapsed() >= FAILURE_BACKOFF)
        {
            match state.ask_second(&self.config, timeout.min(SECOND_CLIENT_TIMEOUT)) {
                Ok(metadata) if fingerprint(&metadata) == known => return Ok(metadata),
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(%error, "a second Kafka client could not list the topics; using the consumer");
                    state.failed_at = Some(Instant::now());
                }
            }
        }
        state.refreshed = None;
        let metadata = consumer.fetch_metadata(None, timeout)?;
        state.refreshed = Some((Instant::now(), fingerprint(&metadata)));
        Ok(metadata)
    }
}

impl State {
    /// Fetches the metadata through the second client. A failure closes that client.
    fn ask_second(&mut self, config: &ClientConfig, timeout: Duration) -> KafkaResult<Metadata> {
        let second = self
            .second
            .take()
            .map_or_else(|| ResilientConsumer::new(config), Ok)?;
        let metadata = second.fetch_metadata(None, timeout)?;
        // Drain the client's events here, because nothing else does.
        let _recovered = take_connection_error(second.client());
        self.second = Some(second);
        Ok(metadata)
    }
}

/// Hashes the brokers, partitions and leaders. The hash ignores their order, which differs between brokers.
fn fingerprint(metadata: &Metadata) -> u64 {
    let hash = |entry: (&str, i32, i32)| {
        let mut hasher = DefaultHasher::new();
        entry.hash(&mut hasher);
        hasher.finish()
    };
    let brokers = metadata
        .brokers()
        .iter()
        .map(|broker| (broker.host(), broker.port(), broker.id()));
    let partitions = metadata.topics().iter().flat_map(|topic| {
        topic
            .partitions()
            .iter()
            .map(move |partition| (topic.name(), partition.id(), partition.leader()))
    });
    brokers.chain(partitions).map(hash).fold(0, u64::wrapping_add)
}

#[cfg(test)]
mod tests {
    use rdkafka::mocking::MockCluster;

    use super::*;

    #[test]
    fn listing_refreshes_the_consumer_after_a_new_topic_or_leader() {
        let cluster = MockCluster::new(2).unwrap();
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", cluster.bootstrap_servers());
        let consumer = ResilientConsumer::new(&config).unwrap();
        let listing = Listing::new(&config);
        let list = || {
            let metadata = listing.fetch(&consumer, Duration::from_secs(30)).unwrap();
            let (_, known) = listing.state.lock().unwrap().refreshed.unwrap();
            (metadata.topics().len(), known)
        };
        cluster.create_topic("a", 1, 2).unwrap();
        cluster.partition_leader("a", 0, Some(1)).unwrap();
        let first = list();
        assert_eq!(list(), first);

        cluster.partition_leader("a", 0, Some(2)).unwrap();
        let moved = list();
        assert_ne!(moved, first);

        cluster.create_topic("b", 1, 2).unwrap();
        let (topics, known) = list();
        assert_eq!(topics, 2);
        assert_ne!(known, moved.1);
    }
}
