//! Observes the Kafka Connect cluster that has this worker's `group.id` and `config.storage.topic`.
//!
//! A check asks for the config topic's end offset, and reads only the records that are new. It lists Kafka Connect's
//! workers only for a connector that is active in that topic.

use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use towpath_connect::{ConfigMap, TopicPartition};
use towpath_kafka_api::{ClientError, KafkaConnectState, OffsetRanges, ReadAs, TopicReader as _};
use towpath_librdkafka::DropOnThread;

use crate::admin::blocking;
use crate::config::Translated;
use crate::config_topic::Connectors;
use crate::groups::Group;
use crate::reader::Reader;
use crate::shared_request::SharedRequest;

/// The interval between attempts after a permanent error. It is long because the broker logs every such error.
const DENIAL_TTL: Duration = Duration::from_secs(300);
/// After this long without a check, the whole topic is read again, because compaction may have removed tombstones.
const MAX_SNAPSHOT_AGE: Duration = Duration::from_secs(3600);

/// The names that identify a Kafka Connect cluster.
pub(crate) struct ClusterNames {
    pub(crate) group_id: String,
    config_topic: String,
}

impl ClusterNames {
    /// Returns `None` unless the worker configuration has both names.
    pub(crate) fn from_worker_config(worker: &ConfigMap) -> Option<Self> {
        let name = |key| worker.get(key).map(str::trim).filter(|name| !name.is_empty());
        Some(Self {
            group_id: name("group.id")?.to_owned(),
            config_topic: name("config.storage.topic")?.to_owned(),
        })
    }
}

pub(crate) struct KafkaConnect {
    client: Arc<Client>,
    connectors: SharedRequest<Arc<Connectors>>,
    /// The address of one worker, if there is any.
    worker: SharedRequest<Option<String>>,
    warning: Once,
}

struct Client {
    names: ClusterNames,
    settings: Translated,
    /// Created on demand, and closed while the topic may not be read. A std mutex: never held across an await.
    group: Mutex<Option<Arc<DropOnThread<Group>>>>,
    /// A std mutex: never held across an await.
    snapshot: Mutex<Option<Snapshot>>,
}

/// The config topic up to an offset.
#[derive(Clone)]
struct Snapshot {
    connectors: Arc<Connectors>,
    end: i64,
    checked_at: Instant,
}

impl KafkaConnect {
    /// `settings` are a consumer's, with the worker's own credentials and `group.id`.
    pub(crate) fn new(names: ClusterNames, settings: Translated) -> Self {
        Self {
            client: Arc::new(Client {
                names,
                settings,
                group: Mutex::default(),
                snapshot: Mutex::default(),
            }),
            connectors: SharedRequest::new(DENIAL_TTL),
            worker: SharedRequest::new(DENIAL_TTL),
            warning: Once::new(),
        }
    }

    pub(crate) async fn state(
        &self,
        connector: &str,
        since: Instant,
    ) -> Result<KafkaConnectState, ClientError> {
        let state = self.request_state(connector, since).await;
        if let Err(ClientError::Fatal(error)) = &state {
            self.warning.call_once(|| {
                tracing::warn!(
                    error,
                    "cannot check whether Kafka Connect runs the same connectors; grant READ on \
                     `config.storage.topic` and DESCRIBE on the group `group.id`, or remove `config.storage.topic`"
                );
            });
        }
        state
    }

    async fn request_state(&self, connector: &str, since: Instant) -> Result<KafkaConnectState, ClientError> {
        let read = || Arc::clone(&self.client).read_connectors().boxed();
        let connectors = self.connectors.get(since, read).await;
        if matches!(connectors, Err(ClientError::Fatal(_))) {
            lock(&self.client.group).take();
        }
        if !connectors?.is_active(connector) {
            return Ok(KafkaConnectState::Inactive);
        }

        let find = || Arc::clone(&self.client).find_worker().boxed();
        Ok(match self.worker.get(since, find).await? {
            Some(host) => KafkaConnectState::Active {
                group_id: self.client.names.group_id.clone(),
                host,
            },
            None => KafkaConnectState::WithoutWorkers,
        })
    }
}

impl Client {
    async fn find_worker(self: Arc<Self>) -> Result<Option<String>, ClientError> {
        let members = self.group()?.members().await?;
        Ok(members.into_iter().map(|member| member.host).min())
    }

    async fn read_connectors(self: Arc<Self>) -> Result<Arc<Connectors>, ClientError> {
        let checked_at = Instant::now();
        let end = self.group()?.end_offset().await?.unwrap_or(0);

        // A lower end offset means that the topic was recreated.
        let is_usable = |known: &Snapshot| known.end <= end && known.checked_at.elapsed() < MAX_SNAPSHOT_AGE;
        let known = lock(&self.snapshot).clone().filter(is_usable);
        let start = known.as_ref().map_or(0, |known| known.end);
        let mut connectors = known.map(|known| known.connectors).unwrap_or_default();

        if start < end {
            let client = Arc::clone(&self);
            let earlier = Arc::unwrap_or_clone(connectors);
            let read = blocking("the config topic could not be read", move || {
                Ok(client.read(start..end, earlier))
            });
            connectors = Arc::new(read.await??);
        }

        *lock(&self.snapshot) = Some(Snapshot {
            connectors: Arc::clone(&connectors),
            end,
            checked_at,
        });
        Ok(connectors)
    }

    /// Applies a range of the config topic to `connectors`. Blocks the thread.
    fn read(
        &self,
        offsets: std::ops::Range<i64>,
        mut connectors: Connectors,
    ) -> Result<Connectors, ClientError> {
        let topic = &self.names.config_topic;
        let reader = Reader::new(self.settings.clone(), "config-topic", ReadAs::Consumer)?;
        // Kafka Connect requires a config topic with one partition.
        let partition = TopicPartition {
            topic: topic.as_str().into(),
            partition: 0,
        };

        let mut unread = OffsetRanges::from([(partition, offsets)]);
        while !unread.is_empty() {
            let left = reader.read(unread.clone(), &mut |record| {
                connectors.apply(&record.key.unwrap_or_default(), record.value.as_deref());
                ControlFlow::Continue(())
            })?;
            if left == unread {
                return Err(ClientError::Retriable(format!(
                    "topic \"{topic}\" could not be read in time"
                )));
            }
            unread = left;
        }
        Ok(connectors)
    }

    fn group(&self) -> Result<Arc<DropOnThread<Group>>, ClientError> {
        let mut group = lock(&self.group);
        if let Some(group) = &*group {
            return Ok(Arc::clone(group));
        }

        let created = Group::new(&self.settings, &self.names.config_topic)?;
        Ok(Arc::clone(group.insert(Arc::new(DropOnThread::new(created)))))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
