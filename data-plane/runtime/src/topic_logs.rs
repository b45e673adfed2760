//! The topics in which source tasks keep their own state. The Kafka clients for these topics use only the settings that
//! the task passes. As in Kafka Connect, the worker's override policy does not apply to a connector's own clients.
//!
//! A task that passes no settings uses the same cluster and credentials as for its records. A task's settings are never
//! merged with the worker's, because that could send the worker's credentials to another server.

mod inbox;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::{Mutex, mpsc};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};
use towpath_config::tenant::{Tenant, TopicAccess};
use towpath_connect::topic_log::{TopicInbox, TopicLog, TopicLogSettings, TopicLogs};
use towpath_connect::{ConfigMap, ConnectorError, Result, Topic, TopicPartition};
use towpath_kafka_api::{
    ClientError, ClientOwner, KafkaClients, Mark, NewTopic, OffsetRanges, OutgoingRecord, ReadAs,
    RecordProducer, TopicReader,
};
use towpath_types::quoted;

use self::inbox::KafkaInbox;

/// How long an append may wait for the next acknowledgement.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of records that the reading thread passes on at once.
const READ_BATCH: usize = 256;
/// The number of batches that the reading thread may be ahead.
const READ_AHEAD: usize = 4;

/// Opens the topics of one task.
pub struct TaskTopicLogs {
    clients: Arc<dyn KafkaClients>,
    connector: Arc<str>,
    task: u32,
    tenant: Option<Arc<Tenant>>,
    /// The connector's `producer.override.*` settings. Its `admin.override.*` settings must not be used here, because
    /// the override policy checks them only for a source that creates topics.
    overrides: ConfigMap,
}

impl TaskTopicLogs {
    /// Creates the opener for one task. `clients` are the worker's Kafka clients. A task that passes its own settings
    /// uses only [`KafkaClients::isolated_clients`].
    pub fn new(clients: Arc<dyn KafkaClients>, connector: Arc<str>, task: u32) -> Self {
        Self {
            clients,
            connector,
            task,
            tenant: None,
            overrides: ConfigMap::new(),
        }
    }

    pub(crate) fn with_tenant(self, tenant: Option<Arc<Tenant>>) -> Self {
        Self { tenant, ..self }
    }

    /// Applies the overrides in the connector's configuration to topics that are opened without settings.
    #[must_use]
    pub fn with_overrides(self, config: &ConfigMap) -> Self {
        let overrides = config.with_prefix("producer.override.");
        Self { overrides, ..self }
    }

    fn isolated_clients(&self) -> Result<Arc<dyn KafkaClients>> {
        let clients = self.clients.isolated_clients();
        clients
            .ok_or_else(|| ConnectorError::config("these Kafka clients do not support a task's own topics"))
    }

    fn owner(&self, settings: &ConfigMap) -> ClientOwner {
        ClientOwner {
            connector: Arc::clone(&self.connector),
            task: self.task,
            overrides: settings.clone(),
        }
    }
}

impl std::fmt::Debug for TaskTopicLogs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TaskTopicLogs").finish_non_exhaustive()
    }
}

#[async_trait]
impl TopicLogs for TaskTopicLogs {
    async fn open(&self, settings: &TopicLogSettings) -> Result<Box<dyn TopicLog>> {
        if let Some(tenant) = &self.tenant {
            tenant.check_topic(&settings.topic, TopicAccess::Write)?;
        }

        let is_isolated = !(settings.producer.is_empty() && settings.consumer.is_empty());
        let (clients, admins, writer, reader) = if is_isolated {
            let clients = self.isolated_clients()?;
            (
                Arc::clone(&clients),
                clients,
                &settings.producer,
                &settings.consumer,
            )
        } else {
            let admins = self.clients.producer_admin_clients();
            let admins = admins.unwrap_or_else(|| Arc::clone(&self.clients));
            (
                Arc::clone(&self.clients),
                admins,
                &self.overrides,
                &self.overrides,
            )
        };

        let mut log = KafkaLog {
            clients,
            admins,
            topic: settings.topic.as_str().into(),
            is_isolated,
            writer: self.owner(writer),
            reader: self.owner(reader),
            producer: Mutex::new(None),
        };

        // Create a reader to report invalid consumer settings now, because the first read may happen at a restart
        // months later.
        log.with_reader(|_| Ok(())).await?;
        *log.producer.get_mut() = Some(log.new_producer().await?);
        Ok(Box::new(log))
    }

    async fn open_inbox(&self, topic: &str, consumer: &ConfigMap) -> Result<Box<dyn TopicInbox>> {
        if let Some(tenant) = &self.tenant {
            tenant.check_topic(topic, TopicAccess::Read)?;
        }
        let inbox = KafkaInbox::open(self.isolated_clients()?, self.owner(consumer), topic).await?;
        Ok(Box::new(inbox))
    }
}

struct KafkaLog {
    clients: Arc<dyn KafkaClients>,
    /// Admin clients that create the topic with the writer's settings, and look it up with the reader's.
    admins: Arc<dyn KafkaClients>,
    topic: Topic,
    /// Whether the task passed its own client settings. Otherwise the worker's settings apply, with the connector's
    /// overrides.
    is_isolated: bool,
    writer: ClientOwner,
    reader: ClientOwner,
    /// The producer. `None` after a failed or cancelled append, whose queued records were dropped with the producer.
    /// The mutex is never locked; it makes the log `Sync`.
    producer: Mutex<Option<Box<dyn RecordProducer>>>,
}

impl KafkaLog {
    fn error(&self, action: &str, error: ClientError) -> ConnectorError {
        let error = match error {
            ClientError::RestartTask(what) => ConnectorError::retriable(what),
            // Do not report this as a `Data` error, because `errors.tolerance` might skip it.
            ClientError::Refused(what) => ConnectorError::external(format!(
                "{what}; the topic needs `cleanup.policy=delete` and a sufficient `max.message.bytes`"
            )),
            error => crate::unit::client_error(error),
        };
        // The settings reach the clients as overrides, but the user of an isolated log did not write them that way.
        let prefixes: &[_] = if self.is_isolated {
            &[
                ("admin.override.", "producer."),
                ("producer.override.", "producer."),
                ("consumer.override.", "consumer."),
            ]
        } else {
            &[("admin.override.", "producer.override.")]
        };
        let cause = quoted::replace_prefixes(error.message(), prefixes);
        ConnectorError::new(
            error.kind(),
            format!("cannot {action} topic \"{}\": {cause}", self.topic),
        )
    }

    async fn new_producer(&self) -> Result<Box<dyn RecordProducer>> {
        let producer = self.clients.producer(&self.writer).await;
        producer.map_err(|error| self.error("write to", error))
    }

    /// Runs `read` on a thread that may block.
    async fn with_reader(
        &self,
        read: impl FnOnce(&dyn TopicReader) -> Result<(), ClientError> + Send + 'static,
    ) -> Result<()> {
        let clients = Arc::clone(&self.clients);
        let owner = self.reader.clone();
        let login = if self.is_isolated {
            ReadAs::Consumer
        } else {
            ReadAs::Producer
        };
        spawn_blocking(move || read(&*clients.reader(&owner, login)?))
            .await
            .map_err(|error| ConnectorError::bug("the thread that reads a topic failed").with_source(error))?
            .map_err(|error| self.error("read", error))
    }
}

#[async_trait]
impl TopicLog for KafkaLog {
    async fn create(&mut self) -> Result<bool> {
        let configs = [
            ("cleanup.policy", "delete"),
            ("retention.ms", "-1"),
            ("retention.bytes", "-1"),
        ];
        let topic = NewTopic {
            name: self.topic.to_string(),
            partitions: 1,
            replication_factor: -1,
            configs: configs.into_iter().collect(),
        };
        let created = self.admins.create_topic(&self.writer, &topic).await;
        created.map_err(|error| self.error("create", error))
    }

    async fn read(&mut self, take: &mut (dyn FnMut(Bytes) -> Result<()> + Send)) -> Result<()> {
        // Look the topic up with an admin client first, because it reports why a login or a TLS handshake fails, and
        // the reader does not.
        let exists = self.admins.topic_exists(&self.reader, &self.topic).await;
        if !exists.map_err(|error| self.error("read", error))? {
            return Ok(());
        }
        let partition = TopicPartition {
            topic: Arc::clone(&self.topic),
            partition: 0,
        };
        let (sender, mut batches) = mpsc::channel(READ_AHEAD);
        let reading = self.with_reader(move |reader| read_all(reader, &partition, &sender));
        let taking = async move {
            while let Some(batch) = batches.recv().await {
                for value in batch {
                    take(value)?;
                }
            }
            Ok(())
        };
        tokio::try_join!(taking, reading).map(drop)
    }

    async fn append(&mut self, values: Vec<Bytes>) -> Result<()> {
        let mut producer = match self.producer.get_mut().take() {
            Some(producer) => producer,
            None => self.new_producer().await?,
        };
        let record = |(value, token)| OutgoingRecord {
            topic: Arc::clone(&self.topic),
            partition: Some(0),
            key: None,
            owns_value: false,
            value: Some(value),
            timestamp: None,
            headers: Default::default(),
            token,
        };
        let records: Vec<_> = values.into_iter().zip(0..).map(record).collect();
        let written = write_all(&mut *producer, &records).await;
        written.map_err(|error| self.error("write to", error))?;
        *self.producer.get_mut() = Some(producer);
        Ok(())
    }
}

/// Sends every value up to the partition's current end, unless the receiver is dropped first.
fn read_all(
    reader: &dyn TopicReader,
    partition: &TopicPartition,
    sender: &mpsc::Sender<Vec<Bytes>>,
) -> Result<(), ClientError> {
    let retriable = |what: &str| ClientError::Retriable(what.to_owned());
    let offset = |mark| {
        let offsets = reader.offsets(std::slice::from_ref(partition), mark)?;
        let found = offsets.get(partition).copied();
        found.ok_or_else(|| retriable("the broker returned no offset"))
    };

    let start = offset(Mark::Start)?;
    let mut unread = OffsetRanges::from([(partition.clone(), start..offset(Mark::End)?)]);
    let mut batch = Vec::new();
    while !unread.is_empty() && !sender.is_closed() {
        let rest = reader.read(unread.clone(), &mut |record| {
            batch.extend(record.value);
            if batch.len() >= READ_BATCH && sender.blocking_send(std::mem::take(&mut batch)).is_err() {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        if rest == unread {
            return Err(retriable("the broker stopped sending records before the end"));
        }
        unread = rest;
    }

    // Fail if the start offset has moved, because a consumer silently skips records that are deleted before it reaches
    // them.
    if sender.blocking_send(batch).is_ok() && offset(Mark::Start)? != start {
        return Err(retriable("its oldest records were deleted during the read"));
    }
    Ok(())
}

async fn write_all(producer: &mut dyn RecordProducer, records: &[OutgoingRecord]) -> Result<(), ClientError> {
    let mut sent = 0;
    let mut acknowledged = 0;
    let mut deliveries = Vec::new();
    let mut deadline = Instant::now() + PROGRESS_TIMEOUT;
    while acknowledged < records.len() {
        let step = async {
            if sent < records.len() {
                return producer.send(&records[sent..]).await;
            }
            producer.flush();
            producer.delivered().await;
            Ok(0)
        };

        let Ok(count) = timeout_at(deadline, step).await else {
            let reason = producer
                .stall()
                .or_else(|| Some(producer.connection_failure()?.reason));
            let seconds = PROGRESS_TIMEOUT.as_secs();
            return Err(ClientError::Retriable(reason.unwrap_or_else(|| {
                format!("Kafka has acknowledged no record for {seconds} s")
            })));
        };

        let count = count?;
        sent += count;
        producer.drain_deliveries(&mut deliveries);
        if count > 0 || !deliveries.is_empty() {
            deadline = Instant::now() + PROGRESS_TIMEOUT;
        }
        for delivery in deliveries.drain(..) {
            delivery.result?;
            acknowledged += 1;
        }
    }
    Ok(())
}
