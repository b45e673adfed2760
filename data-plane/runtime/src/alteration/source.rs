//! Alters a source's offsets in the Kafka offsets topics. If the connector uses or has used exactly-once delivery, the
//! producers of earlier tasks are fenced first and the changes are written in one transaction.

use towpath_config::worker_config::{ExactlyOnceSource, OffsetsInKafka};
use towpath_connect::{ConfigMap, SourceConnector, Topic};
use towpath_kafka_api::{ClientError, NewTopic, OutgoingRecord, RawHeader, TransactionalProducer};

use super::{AlterOffsetsError, Alteration, Altered, Change, SourceChange, await_connector, input};
use crate::offsets::KafkaOffsetMarks;
use crate::offsets::partitions::first_occurrences;
use crate::offsets::shared::{Change as OffsetChange, OffsetsOwner, SharedOffsets, send_all};
use crate::offsets::topic_form::{self, TopicOffsets};
use crate::offsets::topics::{OffsetsTopics, TopicsError};
use crate::unit::Environment;

/// The task whose transactional id is used to write the offsets, as in Kafka Connect.
const FIRST_TASK: u32 = 0;
const FENCING_FAILED: &str =
    "Failed to perform zombie fencing for source connector prior to modifying offsets";

pub(super) async fn alter(
    environment: &Environment,
    mut connector: Box<dyn SourceConnector>,
    config: &ConfigMap,
    request: Alteration<'_>,
) -> Result<Altered, AlterOffsetsError> {
    let given = match &request.change {
        Change::Alter(entries) => Some(input::source_changes(entries)?),
        Change::Reset => None,
    };

    let kafka = InKafka::open(environment, config, &request).await?;
    let is_reset = given.is_none();
    let changes = given.unwrap_or_else(|| all_deletions(kafka.as_ref(), &request));

    let is_complete = await_connector(connector.alter_offsets(config, &changes), "source", &request).await;
    connector.stop().await;
    let is_complete = is_complete?;

    let mut in_kafka = Vec::new();
    if let Some(mut kafka) = kafka {
        let written = tokio::time::timeout_at(request.deadline, kafka.write(&changes)).await;
        let connector = request.connector;
        match written {
            Ok(Ok(())) => in_kafka = kafka.names(),
            Ok(Err(cause)) => {
                let what = format!("Failed to modify offsets for source connector {connector}");
                return Err(AlterOffsetsError::failed(what, cause));
            }
            Err(_elapsed) => {
                let what =
                    format!("Timed out while attempting to modify offsets for source connector {connector}");
                return Err(AlterOffsetsError::new(500, what));
            }
        }
    }

    Ok(Altered {
        changes: if is_reset { Vec::new() } else { changes },
        in_kafka,
        is_complete,
    })
}

/// Returns a deletion for every source partition known to the control plane or to Kafka.
fn all_deletions(kafka: Option<&InKafka>, request: &Alteration<'_>) -> Vec<SourceChange> {
    let kept = request.kept.offsets.iter().map(|(partition, _)| Some(partition));
    let topics = kafka.into_iter().flat_map(InKafka::topics);
    let written = topics.flat_map(|(_, offsets)| offsets.partitions());
    let mut is_first = first_occurrences();
    let partitions = kept.chain(written).filter(|partition| is_first(*partition));
    partitions.map(|partition| (partition.cloned(), None)).collect()
}

/// The connector's offsets topics and a writer for them.
enum InKafka {
    Shared(SharedOffsets),
    Fenced(Fenced),
}

/// Writes offsets with a transactional producer, after all of the connector's other producers have been fenced.
struct Fenced {
    producer: Box<dyn TransactionalProducer>,
    topics: Vec<(Topic, TopicOffsets)>,
    connector: String,
    epoch: RawHeader,
}

impl InKafka {
    /// Opens the connector's offsets topics, or returns `None` if it has none.
    async fn open(
        environment: &Environment,
        config: &ConfigMap,
        request: &Alteration<'_>,
    ) -> Result<Option<Self>, AlterOffsetsError> {
        let Some(settings) = environment.offsets_in_kafka.as_deref() else {
            return Ok(None);
        };

        let marks = request.kept.in_kafka.as_ref();
        let has_transactions = marks.is_some_and(|marks| marks.tasks > 0);
        if settings.support == ExactlyOnceSource::Disabled && !has_transactions {
            let offsets_owner = OffsetsOwner {
                connector: &request.connector.into(),
                task: FIRST_TASK,
                config,
                epoch: request.epoch,
            };
            let opened = with_deadline(SharedOffsets::open(environment, offsets_owner), request).await?;
            return Ok((!opened.topics().is_empty()).then_some(Self::Shared(opened)));
        }

        let topics = OffsetsTopics {
            clients: environment.clients.as_ref(),
            fences: &environment.fences,
            settings,
            connector: request.connector.into(),
            task: FIRST_TASK,
            config,
        };

        let wanted = topics_of(settings, config, marks);
        let below = request.fence_below;
        let fenced = tokio::time::timeout_at(request.deadline, fence(&topics, &wanted, below)).await;
        let producer = match fenced {
            Ok(Ok(producer)) => producer,
            Ok(Err(cause)) => return Err(AlterOffsetsError::failed(FENCING_FAILED, cause)),
            Err(elapsed) => return Err(AlterOffsetsError::failed(FENCING_FAILED, elapsed)),
        };

        Ok(Some(Self::Fenced(Fenced {
            producer,
            topics: with_deadline(topics.read(&wanted), request).await?,
            connector: request.connector.to_owned(),
            epoch: topic_form::header(request.epoch),
        })))
    }

    fn topics(&self) -> &[(Topic, TopicOffsets)] {
        match self {
            Self::Shared(shared) => shared.topics(),
            Self::Fenced(fenced) => &fenced.topics,
        }
    }

    fn names(&self) -> Vec<String> {
        self.topics().iter().map(|(topic, _)| topic.to_string()).collect()
    }

    async fn write(&mut self, changes: &[SourceChange]) -> Result<(), ClientError> {
        let changes: Vec<OffsetChange<'_>> = changes
            .iter()
            .map(|(partition, offset)| (partition.as_ref(), offset.as_ref()))
            .collect();
        match self {
            Self::Shared(shared) => shared.write(&changes).await,
            Self::Fenced(fenced) => fenced.write(&changes).await,
        }
    }
}

impl Fenced {
    /// Writes all changes in one transaction.
    async fn write(&mut self, changes: &[OffsetChange<'_>]) -> Result<(), ClientError> {
        let connector = &self.connector;
        let epoch = &self.epoch;

        let records: Vec<OutgoingRecord> = changes
            .iter()
            .flat_map(|change| {
                let topics = self.topics.iter();
                topics.filter_map(|(topic, offsets)| offsets.record(topic, connector, *change, epoch))
            })
            .collect();
        if records.is_empty() {
            return Ok(());
        }

        self.producer.begin().await?;
        send_all(&mut *self.producer, &records).await?;
        self.producer.commit().await
    }
}

async fn fence(
    topics: &OffsetsTopics<'_>,
    wanted: &[NewTopic],
    below: u32,
) -> Result<Box<dyn TransactionalProducer>, ClientError> {
    topics.ensure(wanted).await?;
    topics.fence_tasks(FIRST_TASK + 1..below).await?;
    // Taking over the first task's transactional id fences that task's producer.
    topics.producer().await
}

async fn with_deadline<T>(
    reading: impl Future<Output = Result<T, TopicsError>>,
    request: &Alteration<'_>,
) -> Result<T, AlterOffsetsError> {
    let connector = request.connector;
    let what = format!("Failed to retrieve offsets for source connector {connector}");
    match tokio::time::timeout_at(request.deadline, reading).await {
        Ok(Ok(read)) => Ok(read),
        Ok(Err(TopicsError::Client(cause))) => Err(AlterOffsetsError::failed(what, cause)),
        Ok(Err(TopicsError::Offset(cause))) => Err(AlterOffsetsError::failed(what, cause)),
        Err(_elapsed) => Err(AlterOffsetsError::new(
            500,
            format!(
                "Timed out while trying to read to the end of the offsets topic prior to modifying offsets for source \
                 connector {connector}"
            ),
        )),
    }
}

/// Returns the offsets topics that the next exactly-once run would write to, and those that earlier runs wrote to.
fn topics_of(
    settings: &OffsetsInKafka,
    config: &ConfigMap,
    marks: Option<&KafkaOffsetMarks>,
) -> Vec<NewTopic> {
    let mut topics = match settings.support {
        ExactlyOnceSource::Disabled => Vec::new(),
        ExactlyOnceSource::Preparing | ExactlyOnceSource::Enabled => settings.topics(config),
    };
    for name in marks.into_iter().flat_map(|marks| &marks.topics) {
        if !topics.iter().any(|topic| topic.name == *name) {
            topics.push(settings.topic_named(name));
        }
    }
    topics
}
