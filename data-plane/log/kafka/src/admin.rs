//! Admin operations on a Kafka cluster.

mod members;
mod probe;
mod shared;

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use rdkafka::admin::{AdminOptions, ResourceSpecifier};
use rdkafka::error::KafkaResult;
use rdkafka::metadata::MetadataTopic;
use rdkafka::{Offset, TopicPartitionList};
use tokio::time::Instant;
use towpath_backoff::Backoff;
use towpath_connect::{ConfigMap, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{ClientError, NewTopic};
use towpath_librdkafka::{
    CreateTopics, ErrorCode, GroupOffsets, GroupOffsetsError, TopicCreationError, TopicDescriptions,
    TopicPartition as GroupPartition, TopicRequest, change_group_offsets, controller_id, create_topics,
    describe_topics_with,
};

pub(crate) use self::members::MemberListings;
pub(crate) use self::probe::Probe;
pub(crate) use self::shared::SharedAdmins;
use self::shared::{Deletion, KafkaAdmin};
use crate::config::{Settings, Translated};
use crate::errors::{client_error, is_permanent, is_unrecoverable, kafka_error};
use crate::subscription::DESCRIBE_TIMEOUT;

/// Backoff before retrying a request whose group coordinator is not available yet.
pub(crate) const COORDINATOR_PAUSE: Duration = Duration::from_millis(100);
/// The first and the longest interval between metadata checks for a newly created topic.
const NEW_TOPIC_PAUSE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(100));

/// The start of the cluster ID of librdkafka's mock broker.
const MOCK_CLUSTER: &str = "mockCluster";

const NO_CREATION: &str =
    "the broker does not support CreateTopics, so the topic must be created by other means";

const NO_DELETE_ACL: &str = "the connector's Kafka user lacks the DELETE permission on the topic";
/// How long brokers may still list a deleted topic. A topic that is listed for longer has been auto-created by another
/// client.
const DELETION_DELAY: Duration = Duration::from_secs(3);

/// How often to check for connection errors while waiting for a response.
const ERROR_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Runs admin operations with a given set of admin client settings.
#[derive(Clone)]
pub struct Admin {
    settings: Settings,
    timeout: Duration,
    clients: Arc<SharedAdmins>,
}

/// The result of a metadata lookup for a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Found {
    Topic,
    Nothing,
    /// The topic does not exist and the cluster has no controller that could create it, as with librdkafka's mock
    /// broker.
    NoController,
    /// The principal is not authorized to describe the topic, so the broker does not reveal whether it exists.
    Hidden,
}

impl Admin {
    pub(crate) fn new(mut translated: Translated, clients: Arc<SharedAdmins>) -> Self {
        // A metadata request must not auto-create the topic.
        translated.librdkafka.set("allow.auto.create.topics", "false");
        Self {
            settings: translated.librdkafka,
            timeout: translated.local.api_timeout,
            clients,
        }
    }

    /// Returns the cluster id.
    pub async fn cluster_id(&self) -> Result<String, ClientError> {
        Probe::default().cluster_id(self).await
    }

    /// Returns whether the topic exists, or `Fatal` if the principal is not authorized to describe it.
    pub(crate) async fn topic_exists(&self, topic: &str) -> Result<bool, ClientError> {
        let what = format!("topic \"{topic}\" could not be described");
        let client = self.client().map_err(|error| kafka_error(&what, &error))?;
        match self.look_for(&client, topic).await? {
            Found::Topic => Ok(true),
            Found::Nothing | Found::NoController => Ok(false),
            Found::Hidden => Err(client_error(what, ErrorCode::TopicAuthorizationFailed)),
        }
    }

    /// Returns all topics with their partition counts.
    pub async fn topics(&self) -> Result<BTreeMap<String, i32>, ClientError> {
        let timeout = self.timeout;
        let found = self.ask("the topics could not be listed", move |client| {
            let metadata = client.inner().fetch_metadata(None, timeout)?;
            let count = |partitions: usize| i32::try_from(partitions).unwrap_or(i32::MAX);
            let topics = metadata.topics().iter();
            Ok(topics
                .map(|topic| (topic.name().to_owned(), count(topic.partitions().len())))
                .collect())
        });
        found.await
    }

    /// Creates a topic and waits until it is usable. Returns `false` if it already exists.
    pub async fn create_topic(&self, topic: &NewTopic) -> Result<bool, ClientError> {
        let what = format!("topic \"{}\" could not be created", topic.name);
        let client = self.client().map_err(|error| kafka_error(&what, &error))?;

        // Check first: a principal that may write to a topic may lack the permission to create it.
        let found = self.look_for(&client, &topic.name).await?;
        if found == Found::Topic {
            return Ok(false);
        }
        if found == Found::NoController {
            if self.create_on_mock_broker(&topic.name).await? {
                return Ok(true);
            }
            return Err(ClientError::Fatal(format!("{what}: {NO_CREATION}")));
        }

        let request = CreateTopics {
            topics: vec![topic_request(topic)],
            validates_only: false,
            timeout: self.timeout,
        };
        let is_new = match send_creation(&client, &what, &request).await?.pop() {
            Some((_, error)) if error.code == ErrorCode::TopicAlreadyExists => false,
            Some((_, error)) => return Err(creation_error(&what, &error)),
            None => true,
        };

        // Wait for the new topic's metadata, which can take a moment to reach all brokers.
        let deadline = Instant::now() + self.timeout;
        let mut backoff = Backoff::new(NEW_TOPIC_PAUSE.0, NEW_TOPIC_PAUSE.1);
        while self.look_for(&client, &topic.name).await? != Found::Topic && Instant::now() < deadline {
            tokio::time::sleep(backoff.next_wait()).await;
        }
        Ok(is_new)
    }

    /// Makes librdkafka's mock broker auto-create a topic. Returns `false` for a real cluster, where the default
    /// settings of an auto-created topic could lose records.
    async fn create_on_mock_broker(&self, topic: &str) -> Result<bool, ClientError> {
        if !self
            .cluster_id()
            .await
            .is_ok_and(|id| id.starts_with(MOCK_CLUSTER))
        {
            return Ok(false);
        }
        let mut settings = self.settings.clone();
        settings.set("allow.auto.create.topics", "true");
        let client = self.clients.get(&settings);
        let client = client.map_err(|error| kafka_error("the topic could not be auto-created", &error))?;
        tracing::warn!(
            topic,
            "the built-in broker ignores topic settings, and creates 4 partitions"
        );
        Ok(self.look_for(&client, topic).await? == Found::Topic)
    }

    /// Creates the missing topics in one request, because each request waits for the controller's log. Returns the
    /// topics that are usable afterwards, each with whether it is new.
    pub(crate) async fn create_topics(
        &self,
        topics: &[NewTopic],
    ) -> Result<HashMap<String, bool>, ClientError> {
        const WHAT: &str = "the topics could not be created";
        let client = self.client().map_err(|error| kafka_error(WHAT, &error))?;
        let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();
        if let Some(first) = names.first() {
            // Fetch metadata first, so that a new client learns the brokers. Otherwise it would wait for a controller
            // that is not among the brokers it knows.
            let found = tokio::time::timeout(DESCRIBE_TIMEOUT, self.look_for(&client, first)).await;
            found.map_err(|_| crate::topic_ids::unanswered())??;
        }
        let existing = self.describe(&client, &names).await?;
        let mut usable: HashMap<_, _> = existing.into_keys().map(|name| (name, false)).collect();

        // Kafka treats names that differ only in `.` and `_` as colliding. Create only the first of them here, and
        // leave the others to a separate request, which reports the collision.
        let mut missing = BTreeMap::new();
        for topic in topics.iter().filter(|topic| !usable.contains_key(&topic.name)) {
            missing.entry(topic.name.replace('.', "_")).or_insert(topic);
        }
        let mut awaited: Vec<_> = missing.values().map(|topic| topic.name.clone()).collect();
        match awaited.first() {
            Some(first) if self.look_for(&client, first).await? == Found::Nothing => {}
            _ => return Ok(usable),
        }

        let request = CreateTopics {
            topics: missing.into_values().map(topic_request).collect(),
            validates_only: false,
            timeout: self.timeout,
        };
        let rejected: BTreeMap<_, _> = send_creation(&client, WHAT, &request)
            .await?
            .into_iter()
            .collect();
        awaited.retain(|name| !rejected.contains_key(name));

        let deadline = Instant::now() + self.timeout;
        let mut backoff = Backoff::new(NEW_TOPIC_PAUSE.0, NEW_TOPIC_PAUSE.1);
        while !awaited.is_empty() && Instant::now() < deadline {
            tokio::time::sleep(backoff.next_wait()).await;
            let found = self.describe(&client, &awaited).await?;
            awaited.retain(|name| !found.contains_key(name));
            usable.extend(found.into_keys().map(|name| (name, true)));
        }
        Ok(usable)
    }

    async fn describe(
        &self,
        client: &Arc<KafkaAdmin>,
        names: &[String],
    ) -> Result<TopicDescriptions, ClientError> {
        let timeout = self.timeout.min(DESCRIBE_TIMEOUT);
        let found = describe_topics_with(client, |admin: &KafkaAdmin| admin.inner(), names, timeout);
        let found = async { found.await.ok_or_else(crate::topic_ids::unanswered) };
        await_response(client, "the topics could not be described", found).await
    }

    /// Returns the missing topics that the brokers would not create, each with the reason. Creates none.
    pub async fn validate_topics(&self, topics: &[NewTopic]) -> Result<Vec<(String, String)>, ClientError> {
        const WHAT: &str = "could not check whether the topics can be created";
        let existing = self.topics().await?;
        let missing = topics.iter().filter(|topic| !existing.contains_key(&topic.name));
        let missing: BTreeMap<_, _> = missing
            .map(|topic| (topic.name.as_str(), topic_request(topic)))
            .collect();
        let Some(&first) = missing.keys().next() else {
            return Ok(Vec::new());
        };

        let client = self.client().map_err(|error| kafka_error(WHAT, &error))?;
        if self.look_for(&client, first).await? == Found::NoController {
            return Err(ClientError::Fatal(format!("{WHAT}: {NO_CREATION}")));
        }

        let request = CreateTopics {
            topics: missing.into_values().collect(),
            validates_only: true,
            timeout: self.timeout,
        };
        let mut refused = Vec::new();
        for (topic, error) in send_creation(&client, WHAT, &request).await? {
            match error.code {
                ErrorCode::TopicAlreadyExists => {}
                code if is_permanent(code) => refused.push((topic, creation_reason(&error))),
                _ => return Err(creation_error(WHAT, &error)),
            }
        }
        Ok(refused)
    }

    /// Deletes the topics that exist, and waits briefly until they are no longer listed. Returns the topics that
    /// remain, each with the reason.
    pub(crate) async fn delete_topics(
        &self,
        topics: &[String],
    ) -> Result<Vec<(String, String)>, ClientError> {
        const WHAT: &str = "the request to delete topics failed";
        let client = self.client().map_err(|error| kafka_error(WHAT, &error))?;
        let listed = self.topics().await?;
        let names: Vec<_> = topics.iter().map(String::as_str).collect();
        let options = self.options();
        let results = client.delete_topics(&names, &options);
        let results = results.map_err(|error| kafka_error(WHAT, &error));

        let mut deleted = Vec::new();
        let mut remaining = Vec::new();
        for result in await_response(&client, WHAT, results).await? {
            match result {
                Ok(topic) | Err((topic, ErrorCode::UnknownTopicOrPartition)) => deleted.push(topic),
                // Report the topic as remaining even if it is not listed, because brokers do not list a topic without
                // the DESCRIBE permission.
                Err((topic, ErrorCode::TopicAuthorizationFailed)) => {
                    remaining.push((topic, NO_DELETE_ACL.to_owned()));
                }
                Err((topic, code)) if listed.contains_key(&topic) => {
                    remaining.push((topic, code.to_string()));
                }
                Err(_) => {}
            }
        }

        let deadline = Instant::now() + DELETION_DELAY;
        let mut backoff = Backoff::new(NEW_TOPIC_PAUSE.0, NEW_TOPIC_PAUSE.1);
        while !deleted.is_empty() && Instant::now() < deadline {
            tokio::time::sleep(backoff.next_wait()).await;
            let listed = self.topics().await?;
            deleted.retain(|topic| listed.contains_key(topic));
        }
        Ok(remaining)
    }

    async fn look_for(&self, client: &Arc<KafkaAdmin>, topic: &str) -> Result<Found, ClientError> {
        let what = format!("could not check whether topic \"{topic}\" exists");
        let asked = Arc::clone(client);
        let topic = topic.to_owned();
        let timeout = self.timeout;
        let found = blocking(&what, move || {
            let metadata = asked.inner().fetch_metadata(Some(&topic), timeout)?;
            if metadata
                .topics()
                .iter()
                .any(|topic| !topic.partitions().is_empty())
            {
                return Ok(Found::Topic);
            }

            let mut errors = metadata.topics().iter().filter_map(MetadataTopic::error);
            if errors.any(|error| ErrorCode::from(error) == ErrorCode::TopicAuthorizationFailed) {
                return Ok(Found::Hidden);
            }

            let controller = controller_id(asked.inner());
            let is_there = |id| metadata.brokers().iter().any(|broker| broker.id() == id);
            Ok(if controller.is_none_or(is_there) {
                Found::Nothing
            } else {
                Found::NoController
            })
        });
        await_response(client, &what, found).await
    }

    /// Returns the `cleanup.policy` of a topic, or `None` if it cannot be read.
    pub async fn cleanup_policy(&self, topic: &str) -> Option<String> {
        let settings = self.topic_settings(topic).await?;
        settings.get("cleanup.policy").map(str::to_owned)
    }

    pub(crate) async fn topic_settings(&self, topic: &str) -> Option<ConfigMap> {
        let client = self.client().ok()?;
        let described = client
            .describe_configs(&[ResourceSpecifier::Topic(topic)], &self.options())
            .await;
        let resource = described.ok()?.into_iter().next()?.ok()?;
        let entries = resource.entries.into_iter();
        let settings: ConfigMap = entries
            .filter_map(|entry| Some((entry.name, entry.value?)))
            .collect();
        (!settings.is_empty()).then_some(settings)
    }

    /// Deletes a consumer group and its offsets. Returns `false` if the group does not exist.
    pub async fn delete_group(&self, group: &str) -> Result<bool, ClientError> {
        let what = format!("group \"{group}\" could not be deleted");
        let client = self
            .clients
            .for_deletion(&self.settings, Deletion::Group)
            .map_err(|error| kafka_error(&what, &error))?;

        let groups = [group];
        let options = self.options();
        let deleted = client.delete_groups(&groups, &options);
        let deleted = deleted.map_err(|error| kafka_error(&what, &error));
        match await_response(&client, &what, deleted).await?.into_iter().next() {
            Some(Err((_, ErrorCode::GroupIdNotFound))) => Ok(false),
            Some(Err((_, code @ ErrorCode::UnsupportedFeature))) => {
                self.clients
                    .mark_unsupported(&self.settings, Deletion::Group, Arc::clone(&client));
                Err(client_error(what, code))
            }
            Some(Err((_, code @ ErrorCode::NonEmptyGroup))) => {
                Err(ClientError::GroupInUse(format!("{what}: {code}")))
            }
            Some(Err((_, code))) => Err(client_error(what, code)),
            Some(Ok(_)) | None => Ok(true),
        }
    }

    /// Sets the committed offsets of a group that has no members. An offset of `None` deletes the partition's offset.
    pub async fn alter_group_offsets(
        &self,
        group: &str,
        offsets: &[(TopicPartition, Option<i64>)],
    ) -> Result<(), ClientError> {
        self.check_partitions(offsets).await?;

        let mut kept = Vec::new();
        let mut removed = Vec::new();
        for (entry, offset) in offsets {
            let entry = GroupPartition {
                topic: Arc::clone(&entry.topic),
                partition: entry.partition,
            };
            match offset {
                Some(offset) => kept.push((entry, *offset)),
                None => removed.push(entry),
            }
        }
        let kept = Arc::new(kept);
        let removed = Arc::new(removed);

        let what = format!("the offsets of group \"{group}\" could not be changed");
        let deadline = Instant::now() + self.timeout;
        loop {
            let admin = self.clone();
            let group = group.to_owned();
            let kept = Arc::clone(&kept);
            let removed = Arc::clone(&removed);
            let changed = blocking(&what, move || {
                let client = admin.client()?;
                let change = |change| change_group_offsets(client.inner(), &group, change, admin.timeout);
                let mut changed = Ok(());
                if !kept.is_empty() {
                    changed = change(GroupOffsets::Set(&kept));
                }
                if changed.is_ok() && !removed.is_empty() {
                    let own = admin.clients.for_deletion(&admin.settings, Deletion::Offsets)?;
                    changed = change_group_offsets(
                        own.inner(),
                        &group,
                        GroupOffsets::Delete(&removed),
                        admin.timeout,
                    );
                    if changed
                        .as_ref()
                        .is_err_and(|error| error.code == ErrorCode::UnsupportedFeature)
                    {
                        admin
                            .clients
                            .mark_unsupported(&admin.settings, Deletion::Offsets, own);
                    }
                }
                Ok(changed)
            });

            match changed.await? {
                // Retry, because the coordinator is loading or moving and will be available soon.
                Err(error) if error.is_moving() && Instant::now() < deadline => {
                    tokio::time::sleep(COORDINATOR_PAUSE).await;
                }
                done => return done.map_err(|error| group_error(&error)),
            }
        }
    }

    /// Checks that every partition whose offset is being set exists, because brokers do not always check this.
    async fn check_partitions(&self, offsets: &[(TopicPartition, Option<i64>)]) -> Result<(), ClientError> {
        let topics = self.topics().await?;
        let is_unknown = |entry: &TopicPartition| {
            let partitions = topics.get(entry.topic.as_ref()).copied().unwrap_or(0);
            !(0..partitions).contains(&entry.partition)
        };
        let mut set = offsets.iter().filter(|(_, offset)| offset.is_some());
        match set.find(|(entry, _)| is_unknown(entry)) {
            None => Ok(()),
            Some((unknown, _)) => Err(ClientError::Fatal(format!(
                "there is no partition {} of topic \"{}\"",
                unknown.partition, unknown.topic
            ))),
        }
    }

    fn client(&self) -> KafkaResult<Arc<KafkaAdmin>> {
        self.clients.get(&self.settings)
    }

    fn options(&self) -> AdminOptions {
        AdminOptions::new()
            .operation_timeout(Some(self.timeout))
            .request_timeout(Some(self.timeout))
    }

    /// Runs `question` on a blocking thread.
    async fn ask<T: Send + 'static>(
        &self,
        what: &str,
        question: impl FnOnce(&Arc<KafkaAdmin>) -> KafkaResult<T> + Send + 'static,
    ) -> Result<T, ClientError> {
        let client = self.client().map_err(|error| kafka_error(what, &error))?;
        let asked = Arc::clone(&client);
        await_response(&client, what, blocking(what, move || question(&asked))).await
    }
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin")
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

/// Waits for a response, but fails early on a permanent connection error such as a rejected login. If the request fails
/// with a retriable error, the last connection error is added to the message.
async fn await_response<T>(
    client: &KafkaAdmin,
    what: &str,
    answer: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    let mut answer = std::pin::pin!(answer);
    loop {
        let answered = tokio::time::timeout(ERROR_CHECK_INTERVAL, &mut answer).await;
        match (answered, client.connection_error()) {
            (Err(_), Some(error)) if is_unrecoverable(error.code, &error.text) => {
                return Err(ClientError::Fatal(format!("{what}: {}", error.text)));
            }
            (Err(_), _) => {}
            (Ok(Err(ClientError::Retriable(text))), Some(error)) => {
                return Err(ClientError::Retriable(format!("{text}: {}", error.text)));
            }
            (Ok(answered), _) => return answered,
        }
    }
}

fn topic_request(topic: &NewTopic) -> TopicRequest<'_> {
    TopicRequest {
        name: &topic.name,
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: topic
            .configs
            .iter()
            .map(|(key, value)| (key, value.unwrap_or_default()))
            .collect(),
    }
}

async fn send_creation(
    client: &Arc<KafkaAdmin>,
    what: &str,
    request: &CreateTopics<'_>,
) -> Result<Vec<(String, TopicCreationError)>, ClientError> {
    let rejected = async {
        let rejected = create_topics(client, |admin: &KafkaAdmin| admin.inner(), request).await;
        rejected.map_err(|error| creation_error(what, &error))
    };
    await_response(client, what, rejected).await
}

fn creation_reason(error: &TopicCreationError) -> String {
    let text = error.to_string();
    let text = text.trim_end_matches('.');
    match error.code {
        ErrorCode::UnsupportedFeature | ErrorCode::UnsupportedVersion => NO_CREATION.to_owned(),
        ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed => {
            format!("{text}; grant CREATE and DESCRIBE on the topic to the admin client's user")
        }
        _ => text.to_owned(),
    }
}

fn creation_error(what: &str, error: &TopicCreationError) -> ClientError {
    let text = format!("{what}: {}", creation_reason(error));
    if is_permanent(error.code) {
        ClientError::Fatal(text)
    } else {
        ClientError::Retriable(text)
    }
}

fn group_error(error: &GroupOffsetsError) -> ClientError {
    if error.is_in_use() {
        return ClientError::GroupInUse(error.to_string());
    }
    client_error(
        format!(
            "the offsets of group \"{}\" could not be changed: {}",
            error.group, error.reason
        ),
        error.code,
    )
}

pub(crate) fn offsets_in(list: &TopicPartitionList) -> TopicPartitionOffsets {
    let mut offsets = TopicPartitionOffsets::new();
    for entry in list.elements() {
        if let Offset::Offset(offset) = entry.offset() {
            let partition = TopicPartition {
                topic: Arc::from(entry.topic()),
                partition: entry.partition(),
            };
            offsets.insert(partition, offset);
        }
    }
    offsets
}

/// Runs a blocking call on Tokio's blocking thread pool.
pub(crate) async fn blocking<T: Send + 'static>(
    what: &str,
    call: impl FnOnce() -> KafkaResult<T> + Send + 'static,
) -> Result<T, ClientError> {
    match tokio::task::spawn_blocking(call).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(kafka_error(what, &error)),
        Err(_) => Err(ClientError::Retriable(format!(
            "{what}: the runtime is shutting down"
        ))),
    }
}
