//! Reads and commits the source offsets of an at-least-once task. The control plane stores them, and they are also
//! written to Kafka Connect's offsets topic. The most recently written offset wins.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::timeout;
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, ErrorKind, OffsetMap, OffsetReader, Result};
use towpath_kafka_api::ClientError;
use tracing::{info, warn};

use crate::offsets::newest::newest;
use crate::offsets::shared::{Change, OffsetsOwner, SharedOffsets};
use crate::offsets::topics::{OffsetsTopics, TopicsError, retry_backoff};
use crate::offsets::{KafkaOffsetMarks, KeptOffsets, OffsetCommit};
use crate::tracker::Committable;
use crate::unit::supervise::UnitContext;
use crate::unit::task_start::TaskStart;
use crate::unit::{Environment, UnitSpec, client_error};

/// How long to wait for the offsets topic when the control plane has offsets to fall back on.
const TOPIC_READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads a connector's offsets from the control plane. Waits while it is unavailable, because a task may start during a
/// leader election.
///
/// # Errors
/// When the control plane rejects the request.
pub async fn read_from_store(environment: &Environment, connector: &str) -> Result<KeptOffsets> {
    let mut backoff = retry_backoff();
    loop {
        match environment.offsets.read(connector).await {
            Err(error) if error.kind() == ErrorKind::Retriable => {
                if backoff.attempts() == 0 {
                    warn!(error = %Chain(&error), "cannot read the source offsets from the control plane; retrying");
                }
                tokio::time::sleep(backoff.next_wait()).await;
            }
            found => return found,
        }
    }
}

pub(super) struct SourceOffsets {
    environment: Environment,
    start: Arc<TaskStart>,
    spec: Arc<UnitSpec>,
    /// The offsets topics as last read. A std mutex: held briefly, never across an await.
    in_kafka: Mutex<Option<Arc<SharedOffsets>>>,
}

impl SourceOffsets {
    pub(super) fn new(context: &UnitContext, start: &Arc<TaskStart>) -> Self {
        Self {
            environment: context.environment.clone(),
            start: Arc::clone(start),
            spec: Arc::clone(&context.spec),
            in_kafka: Mutex::default(),
        }
    }

    /// Returns once the control plane has stored the offsets. They are written to Kafka first. If that fails, the
    /// control plane records that its own offsets are newer.
    ///
    /// Returns `false` if an offsets topic lacks the offsets because of a transient error. The source must then keep
    /// its data, because Kafka Connect would resume from the topic's older offsets.
    ///
    /// # Errors
    /// The same as [`OffsetStore::commit`](crate::offsets::OffsetStore::commit).
    pub(super) async fn commit(&self, offsets: &[Committable]) -> Result<bool> {
        let in_kafka = self.write_to_kafka(offsets).await;
        let is_complete = in_kafka.is_some();
        let commit = self.to_commit(offsets, in_kafka.unwrap_or_default());
        self.environment.offsets.commit(commit).await?;
        Ok(is_complete)
    }

    /// Builds the commit for the control plane. `in_kafka` lists the offsets topics that already have these offsets.
    pub(super) fn to_commit(&self, offsets: &[Committable], in_kafka: Vec<String>) -> OffsetCommit {
        OffsetCommit {
            unit: self.spec.unit.clone(),
            epoch: self.spec.epoch,
            in_kafka,
            without_transactions: true,
            offsets: offsets
                .iter()
                .map(|(partition, offset)| (Arc::clone(partition), Some(offset.clone())))
                .collect(),
        }
    }

    /// Writes the offsets to Kafka and returns the topics that now have them, or `None` after a transient error.
    /// Returns an empty list after a permanent error, such as a missing ACL, because waiting for the write would make
    /// the source keep data forever.
    async fn write_to_kafka(&self, offsets: &[Committable]) -> Option<Vec<String>> {
        if self.environment.offsets_in_kafka.is_none() {
            return Some(Vec::new());
        }

        let changes: Vec<Change<'_>> = offsets
            .iter()
            .map(|(partition, offset)| (Some(&**partition), Some(offset)))
            .collect();
        let write = async {
            let known = self.in_kafka().clone();
            let topics = match known {
                Some(topics) => topics,
                None => {
                    let kept = read_from_store(&self.environment, &self.start.connector).await?;
                    self.open(&kept).await?
                }
            };
            topics.write(&changes).await.map_err(|error| match error {
                // Treat this error as retriable, because the next write uses a new producer.
                ClientError::RestartTask(what) => ConnectorError::retriable(what),
                other => client_error(other),
            })?;
            Ok::<_, ConnectorError>(topics.names())
        };

        // Leave half of the timeout for the commit to the control plane.
        let limit = self.environment.settings.offset_flush_timeout / 2;
        let error = match timeout(limit, write).await {
            Ok(Ok(names)) => return Some(names),
            Ok(Err(error)) => error,
            Err(_elapsed) => {
                ConnectorError::retriable(format!("Kafka has not answered within {} ms", limit.as_millis()))
            }
        };

        warn!(
            error = %Chain(&error),
            "source offsets were not written to the offsets topic: only the control plane has them until the next commit"
        );
        (error.kind() != ErrorKind::Retriable).then(Vec::new)
    }

    /// Reads the current content of the offsets topics.
    async fn open(&self, kept: &KeptOffsets) -> Result<Arc<SharedOffsets>> {
        let opened = match &kept.in_kafka {
            Some(marks) if marks.tasks > 0 => self.after_transactions(marks).await,
            _ => SharedOffsets::open(&self.environment, self.offsets_owner()).await,
        };
        let opened = Arc::new(opened.map_err(|error| match error {
            TopicsError::Client(error) => client_error(error),
            TopicsError::Offset(error) => error,
        })?);
        *self.in_kafka() = Some(Arc::clone(&opened));
        Ok(opened)
    }

    fn in_kafka(&self) -> MutexGuard<'_, Option<Arc<SharedOffsets>>> {
        self.in_kafka.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn offsets_owner(&self) -> OffsetsOwner<'_> {
        OffsetsOwner {
            connector: &self.start.connector,
            task: self.start.number,
            config: &self.start.config,
            epoch: self.spec.epoch,
        }
    }

    /// Reads the offsets topics of a connector that has used exactly-once, whose latest offsets may be only in Kafka.
    async fn after_transactions(&self, marks: &KafkaOffsetMarks) -> Result<SharedOffsets, TopicsError> {
        let Some(topics) = OffsetsTopics::for_task(&self.environment, &self.start) else {
            warn!("the connector has offsets in Kafka, which only a distributed worker can read");
            return SharedOffsets::open(&self.environment, self.offsets_owner()).await;
        };

        info!("the connector has used exactly-once delivery before; reading its offsets from Kafka");
        let wanted: Vec<_> = marks
            .topics
            .iter()
            .map(|name| topics.settings.topic_named(name))
            .collect();
        topics.ensure(&wanted).await?;
        if let Err(error) = self.end_transactions(&topics).await {
            // Continue anyway: the read waits for open transactions, and at worst some records are sent again.
            warn!(error = %error, "the producers of earlier tasks could not be fenced");
        }

        let found = topics.read(&wanted).await?;
        let environment = &self.environment;
        Ok(SharedOffsets::from_read_topics(
            environment,
            self.offsets_owner(),
            found,
        ))
    }

    /// Aborts the open transactions of tasks that were killed or disconnected.
    async fn end_transactions(&self, topics: &OffsetsTopics<'_>) -> Result<(), ClientError> {
        if let Some(order) = self.spec.fence {
            topics.fence(order).await?;
        }
        topics.producer().await.map(drop)
    }

    /// Reads the offsets topics. Returns `None` if Kafka does not respond and the control plane's offsets can be used
    /// instead.
    async fn read_topics(&self, kept: &KeptOffsets) -> Result<Option<Arc<SharedOffsets>>> {
        let has_transactions = kept.in_kafka.as_ref().is_some_and(|marks| marks.tasks > 0);
        if kept.offsets.is_empty() || has_transactions {
            let opened = self.open(kept).await?;
            opened.require_readable()?;
            return Ok(Some(opened));
        }
        if let Ok(opened) = timeout(TOPIC_READ_TIMEOUT, self.open(kept)).await {
            return opened.map(Some);
        }
        warn!(
            "timed out reading the offsets topic; resuming from the control plane's offsets and ignoring any newer \
             ones from Kafka Connect"
        );
        Ok(None)
    }

    /// Writes the offsets to both Kafka and the control plane, so that the API shows them and Kafka Connect could
    /// resume from them.
    async fn backfill(&self, offsets: &[Committable]) {
        let limit = self.environment.settings.offset_flush_timeout;
        let error = match timeout(limit, self.commit(offsets)).await {
            Ok(Ok(_)) => return,
            Ok(Err(error)) => Chain(&error).to_string(),
            Err(_elapsed) => format!("no answer within {} ms", limit.as_millis()),
        };
        warn!(
            error,
            "failed to copy the task's starting offsets to the control plane"
        );
    }
}

#[async_trait]
impl OffsetReader for SourceOffsets {
    async fn offsets(&self, partitions: &[OffsetMap]) -> Result<Vec<Option<OffsetMap>>> {
        let connector = &self.start.connector;
        let unreadable = |cause: ConnectorError| {
            let what = format!("could not read the source offsets of connector \"{connector}\"");
            ConnectorError::new(cause.kind(), what).with_source(cause)
        };

        let kept = read_from_store(&self.environment, connector)
            .await
            .map_err(unreadable)?;
        let in_kafka = self.read_topics(&kept).await.map_err(unreadable)?;
        let topics = in_kafka.as_deref().map(SharedOffsets::topics).unwrap_or_default();
        let find = |partition| newest(topics, &kept, partition).map(|found| found.offset.clone());
        let found: Vec<Option<OffsetMap>> = partitions.iter().map(find).collect();

        let missing: Vec<Committable> = partitions
            .iter()
            .zip(&found)
            .filter_map(|(partition, offset)| Some((partition, offset.as_ref()?)))
            .filter(|&(partition, offset)| {
                let mut there = topics.iter().map(|(_, offsets)| offsets.get(Some(partition)));
                kept.get(partition) != Some(offset) || there.any(|there| there != Some(offset))
            })
            .map(|(partition, offset)| (Arc::new(partition.clone()), offset.clone()))
            .collect();
        if !missing.is_empty() {
            self.backfill(&missing).await;
        }
        Ok(found)
    }
}
