//! Reads the committed offsets of a sink's consumer group. Its consumer does not subscribe, so it does not join the
//! group or cause a rebalance.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::TopicPartitionList;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use towpath_connect::TopicPartitionOffsets;
use towpath_kafka_api::{ClientError, GroupReader, Subscription};
use towpath_librdkafka::ResilientConsumer;

use crate::admin::{COORDINATOR_PAUSE, blocking, offsets_in};
use crate::config::Translated;
use crate::errors::kafka_error;
use crate::subscription::TopicPattern;

/// How long the subscribed partitions are cached. Listing them requires the metadata of all topics.
const PARTITIONS_TTL: Duration = Duration::from_secs(2);
/// The maximum number of client events, such as connection errors, that one read discards.
const MAX_EVENTS: usize = 1000;

enum Topics {
    Named(Vec<String>),
    Matching(TopicPattern),
}

pub(crate) struct CommittedOffsets {
    consumer: ResilientConsumer,
    topics: Topics,
    timeout: Duration,
    /// The start of error messages.
    what: String,
    /// The subscribed partitions, and when they were listed.
    partitions: Mutex<Option<(TopicPartitionList, Instant)>>,
}

impl CommittedOffsets {
    pub(crate) fn new(translated: &Translated, subscription: &Subscription) -> Result<Self, ClientError> {
        let group = translated.librdkafka.get("group.id").unwrap_or_default();
        let what = format!("the offsets of group \"{group}\" could not be read");
        let topics = match subscription {
            Subscription::Topics(names) => Topics::Named(names.clone()),
            Subscription::Pattern(pattern) => {
                Topics::Matching(TopicPattern::new(pattern, &translated.local)?)
            }
        };
        let consumer = ResilientConsumer::new(&translated.librdkafka.to_client_config());
        Ok(Self {
            consumer: consumer.map_err(|error| kafka_error(&what, &error))?,
            topics,
            timeout: translated.local.api_timeout,
            what,
            partitions: Mutex::default(),
        })
    }

    /// Reads the offsets on a blocking thread.
    pub(crate) async fn read_once(self) -> Result<TopicPartitionOffsets, ClientError> {
        let what = self.what.clone();
        blocking(&what, move || self.read()).await
    }

    #[expect(clippy::disallowed_methods, reason = "a backoff on a blocking thread")]
    fn read(&self) -> KafkaResult<TopicPartitionOffsets> {
        // Discard the queued client events. The requests below report any error that affects them.
        let events = std::iter::from_fn(|| self.consumer.poll(Duration::ZERO));
        events.take(MAX_EVENTS).for_each(drop);
        let wanted = self.partitions()?;
        if wanted.count() == 0 {
            return Ok(TopicPartitionOffsets::new());
        }
        let began = Instant::now();
        loop {
            let left = self.timeout.saturating_sub(began.elapsed());
            match self.consumer.committed_offsets(wanted.clone(), left) {
                // Retry while the coordinator is moving, because librdkafka looks up the new coordinator but does not
                // repeat the request.
                Err(error) if is_moving(&error) && began.elapsed() + COORDINATOR_PAUSE < self.timeout => {
                    std::thread::sleep(COORDINATOR_PAUSE);
                }
                result => return Ok(offsets_in(&result?)),
            }
        }
    }

    fn partitions(&self) -> KafkaResult<TopicPartitionList> {
        let mut cached = self.partitions.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((partitions, listed_at)) = &*cached
            && listed_at.elapsed() < PARTITIONS_TTL
        {
            return Ok(partitions.clone());
        }
        let metadata = self.consumer.fetch_metadata(None, self.timeout)?;
        let mut partitions = TopicPartitionList::new();
        for topic in metadata
            .topics()
            .iter()
            .filter(|topic| self.subscribes_to(topic.name()))
        {
            for partition in topic.partitions() {
                partitions.add_partition(topic.name(), partition.id());
            }
        }
        *cached = Some((partitions.clone(), Instant::now()));
        Ok(partitions)
    }
}

fn is_moving(error: &KafkaError) -> bool {
    use RDKafkaErrorCode as Code;
    matches!(
        error.rdkafka_error_code(),
        Some(Code::CoordinatorLoadInProgress | Code::CoordinatorNotAvailable | Code::NotCoordinator)
    )
}

impl GroupReader for CommittedOffsets {
    fn subscribes_to(&self, topic: &str) -> bool {
        match &self.topics {
            Topics::Named(names) => names.iter().any(|name| name == topic),
            Topics::Matching(pattern) => pattern.matches(topic),
        }
    }

    fn committed(&self) -> Result<TopicPartitionOffsets, ClientError> {
        self.read().map_err(|error| kafka_error(&self.what, &error))
    }
}
