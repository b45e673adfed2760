//! Lists the members of a Kafka group, and can join a group for the sole purpose of appearing in that list. Sink tasks
//! use `consumer` instead.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rdkafka::TopicPartitionList;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::metadata::MetadataTopic;
use towpath_kafka_api::{ClientError, GroupMember};
use towpath_librdkafka::{ErrorCode, ListedMember, ResilientConsumer, list_groups};

use crate::admin::blocking;
use crate::config::Translated;
use crate::errors::{is_permanent, kafka_error};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_TIMEOUT: Duration = Duration::from_millis(10);
const MAX_EVENTS_PER_POLL: usize = 1000;
const HEARTBEAT_INTERVAL_MS: &str = "2000";
/// How long leaving may delay a shutdown. A member that could not leave expires with its session.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// A client for one group. It joins only on request, and never commits offsets.
#[derive(Debug)]
pub struct Group(Arc<Client>);

#[derive(Debug)]
struct Client {
    consumer: ResilientConsumer,
    group: String,
    topic: String,
    /// Whether the broker has denied access to the group. librdkafka reports the denial only once, and later requests
    /// just time out.
    was_denied: AtomicBool,
}

impl Group {
    /// How long a killed member stays in the group. This is the minimum session timeout that brokers accept by default.
    pub const SESSION_TIMEOUT: Duration = Duration::from_secs(6);

    pub(crate) fn new(translated: &Translated, topic: &str) -> Result<Self, ClientError> {
        let group = translated.librdkafka.get("group.id").unwrap_or_default();
        let mut config = translated.librdkafka.to_client_config();
        config
            .set("allow.auto.create.topics", "false")
            .set("auto.offset.reset", "latest")
            .set(
                "session.timeout.ms",
                Self::SESSION_TIMEOUT.as_millis().to_string(),
            )
            .set("heartbeat.interval.ms", HEARTBEAT_INTERVAL_MS);
        let consumer = ResilientConsumer::new(&config)
            .map_err(|error| kafka_error(format!("cannot create a client for group \"{group}\""), &error))?;
        Ok(Self(Arc::new(Client {
            consumer,
            group: group.to_owned(),
            topic: topic.to_owned(),
            was_denied: AtomicBool::new(false),
        })))
    }

    /// Returns the current members of a classic group, such as that of Kafka Connect's workers.
    pub async fn members(&self) -> Result<Vec<GroupMember>, ClientError> {
        let what = format!("the members of group \"{}\" could not be listed", self.0.group);
        let client = Arc::clone(&self.0);
        blocking(&what, move || {
            client.check_coordinator()?;
            // Use the group listing. DescribeConsumerGroups would ask only the coordinator, but librdkafka's
            // implementation of it rejects Kafka Connect's groups.
            let list = list_groups(client.consumer.client(), Some(&client.group), REQUEST_TIMEOUT)?;
            let mut members = Vec::new();
            for group in list.groups {
                members.extend(group.members.map_err(KafkaError::GroupListFetch)?);
            }
            Ok(members.into_iter().map(to_member).collect())
        })
        .await
    }

    /// Returns the end offset of the topic's first partition, or `None` if the topic does not exist.
    pub async fn end_offset(&self) -> Result<Option<i64>, ClientError> {
        let what = format!("topic \"{}\" could not be read", self.0.topic);
        let client = Arc::clone(&self.0);
        blocking(&what, move || {
            // Ignore the result of the poll. The requests below report any error that affects them.
            let _handled = client.poll();
            let consumer = &client.consumer;
            let topic = client.topic.as_str();
            let metadata = consumer.fetch_metadata(Some(topic), REQUEST_TIMEOUT)?;
            match metadata
                .topics()
                .iter()
                .find_map(MetadataTopic::error)
                .map(ErrorCode::from)
            {
                Some(ErrorCode::UnknownTopicOrPartition) => Ok(None),
                Some(code) => Err(KafkaError::MetadataFetch(code)),
                None => Ok(Some(consumer.fetch_watermarks(topic, 0, REQUEST_TIMEOUT)?.1)),
            }
        })
        .await
    }

    /// Starts to join the group. The topic must exist. Call [`Self::poll`] regularly from now on.
    pub fn join(&self) -> Result<(), ClientError> {
        let subscribed = self.0.consumer.subscribe(&[&self.0.topic]);
        subscribed.map_err(|error| kafka_error(self.not_joined(), &error))
    }

    /// Takes part in rebalances, and pauses the assigned partitions. Fails only on a permanent error.
    pub async fn poll(&self) -> Result<(), ClientError> {
        let client = Arc::clone(&self.0);
        blocking(&self.not_joined(), move || {
            client.poll()?;
            let assigned = client.consumer.assignment();
            // If this fails during a rebalance, the next poll discards the records and pauses again.
            let _retried = assigned.and_then(|assigned| client.consumer.pause(&assigned));
            Ok(())
        })
        .await
    }

    /// Leaves the group.
    pub async fn leave(self) {
        let (closed, wait) = tokio::sync::oneshot::channel::<()>();
        // Drop the consumer on its own thread, outside the async runtime, because the drop blocks until the consumer
        // has left the group.
        let _detached = std::thread::Builder::new().spawn(move || {
            drop(self);
            drop(closed);
        });
        let _expires_otherwise = tokio::time::timeout(LEAVE_TIMEOUT, wait).await;
    }

    fn not_joined(&self) -> String {
        format!("group \"{}\" could not be joined", self.0.group)
    }
}

pub(crate) fn to_member(member: ListedMember) -> GroupMember {
    GroupMember {
        id: member.id,
        client_id: member.client_id,
        host: member.host.trim_start_matches('/').to_owned(),
    }
}

impl Client {
    fn poll(&self) -> KafkaResult<()> {
        let events = std::iter::from_fn(|| self.consumer.poll(POLL_TIMEOUT));
        for error in events.take(MAX_EVENTS_PER_POLL).filter_map(Result::err) {
            let code = error.rdkafka_error_code();
            if code == Some(ErrorCode::GroupAuthorizationFailed) {
                self.was_denied.store(true, Ordering::Relaxed);
            }
            if code.is_some_and(is_permanent) {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Fails unless the group's coordinator answers this client. This check is needed because a group listing silently
    /// omits a group that the principal may not describe, or whose coordinator is down.
    fn check_coordinator(&self) -> KafkaResult<()> {
        let mut any = TopicPartitionList::new();
        any.add_partition(&self.topic, 0);
        let Err(error) = self.consumer.committed_offsets(any, REQUEST_TIMEOUT) else {
            self.was_denied.store(false, Ordering::Relaxed);
            return Ok(());
        };
        self.poll()?;
        if self.was_denied.load(Ordering::Relaxed) {
            return Err(KafkaError::GroupListFetch(ErrorCode::GroupAuthorizationFailed));
        }
        Err(error)
    }
}
