//! Writes a sink task's dead letters, and the records that the sink produces to its own topics. Offsets are committed
//! only after all these records are acknowledged.

use std::collections::{HashMap, HashSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use towpath_config::tenant::{Tenant, TopicAccess};
use towpath_connect::{ConfigMap, Topic, TopicRecord};
use towpath_kafka_api::{
    ClientError, ClientOwner, Delivery, KafkaClients, NewTopic, OutgoingRecord, RecordProducer,
};

use crate::meter::TaskMeter;
use crate::unit::TaskStart;
use crate::unit::supervise::UnitContext;

/// The delay before a failed send is retried.
const SEND_RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long to wait for the producer to accept a record. After this timeout the task restarts, before the consumer
/// group would evict it. The restart also recreates the topic if it was deleted.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

/// Describes a record for error messages.
#[derive(Clone)]
pub(super) enum WriteTarget {
    /// The dead letter of `record`.
    DeadLetter { topic: Topic, record: String },
    /// A record for one of the sink's own topics.
    Own { topic: Topic },
}

/// A failed write.
#[derive(Clone)]
pub(super) struct WriteError {
    pub(super) about: WriteTarget,
    pub(super) error: ClientError,
}

pub(super) struct TopicWriter {
    clients: Arc<dyn KafkaClients>,
    owner: ClientOwner,
    admin: ClientOwner,
    /// The producer, created on first use.
    producer: Option<Box<dyn RecordProducer>>,
    /// Descriptions of the in-flight records, by token.
    in_flight: HashMap<u64, WriteTarget>,
    next_token: u64,
    /// The first failed write. Every later call returns this error, so that no offset is committed past the record.
    failed: Option<WriteError>,
    stop: CancellationToken,
    /// How long a record may still wait for the producer after a stop request. The final commit waits for that record.
    stop_grace: Duration,
    /// A buffer for delivery reports, reused between calls.
    deliveries: Vec<Delivery>,
    /// The sink's own topics that are known to exist.
    known: HashSet<Topic>,
    tenant: Option<Arc<Tenant>>,
    meter: Arc<TaskMeter>,
}

impl TopicWriter {
    pub(super) fn new(context: &UnitContext, start: &TaskStart) -> Self {
        Self {
            clients: Arc::clone(&context.environment.clients),
            owner: start.owner("producer.override."),
            admin: start.owner("admin.override."),
            producer: None,
            in_flight: HashMap::new(),
            next_token: 0,
            failed: None,
            stop: context.stop.clone(),
            // Use only half of the flush timeout, because the final commit needs the other half.
            stop_grace: context.environment.settings.offset_flush_timeout / 2,
            deliveries: Vec::new(),
            known: HashSet::new(),
            tenant: context.environment.tenant.clone(),
            meter: Arc::clone(&context.monitor.meter),
        }
    }

    /// Writes a record to one of the sink's own topics, creating the topic if necessary.
    pub(super) async fn write_own(&mut self, record: TopicRecord) -> Result<(), WriteError> {
        let about = WriteTarget::Own {
            topic: Arc::clone(&record.topic),
        };
        if !self.known.contains(&record.topic) {
            let tenant = self.tenant.as_ref();
            if let Some(Err(denied)) =
                tenant.map(|tenant| tenant.check_topic(&record.topic, TopicAccess::Write))
            {
                return Err(self.fail(about, ClientError::Config(denied.to_string())).clone());
            }

            let topic = NewTopic {
                name: record.topic.to_string(),
                partitions: -1,
                replication_factor: -1,
                configs: ConfigMap::new(),
            };
            if let Err(error) = self.clients.create_topic(&self.admin, &topic).await {
                return Err(self.fail(about, error).clone());
            }
            self.known.insert(Arc::clone(&record.topic));
        }

        let record = OutgoingRecord {
            topic: record.topic,
            partition: None,
            key: record.key,
            owns_value: false,
            value: record.value,
            timestamp: None,
            headers: record.headers.into(),
            token: 0,
        };
        self.write(about, record).await
    }

    /// Hands a record to the producer, waiting for buffer space.
    pub(super) async fn write(
        &mut self,
        about: WriteTarget,
        record: OutgoingRecord,
    ) -> Result<(), WriteError> {
        match self.enqueue(record).await {
            Ok(token) => {
                self.in_flight.insert(token, about);
                self.settle()
            }
            Err(error) => Err(self.fail(about, error).clone()),
        }
    }

    /// Counts a failed write, and returns the first failure so far.
    fn fail(&mut self, about: WriteTarget, error: ClientError) -> &WriteError {
        if matches!(about, WriteTarget::DeadLetter { .. }) {
            self.meter.lost_dead_letters.add(1);
        }
        self.failed.get_or_insert(WriteError { about, error })
    }

    async fn enqueue(&mut self, mut record: OutgoingRecord) -> Result<u64, ClientError> {
        record.token = self.next_token;
        self.next_token += 1;

        let producer = match &mut self.producer {
            Some(producer) => producer,
            none => none.insert(self.clients.producer(&self.owner).await?),
        };

        let deadline = Instant::now() + SEND_TIMEOUT;
        let mut gives_up = pin!(async {
            self.stop.cancelled().await;
            tokio::time::sleep(self.stop_grace).await;
        });

        loop {
            let taken = tokio::select! {
                biased;
                taken = tokio::time::timeout_at(deadline, producer.send(std::slice::from_ref(&record))) => taken,
                () = &mut gives_up => {
                    let what = format!("the task is stopping, and topic \"{}\" did not take the record in time", record.topic);
                    return Err(ClientError::RestartTask(what));
                }
            };
            match taken {
                Ok(Ok(0)) => {}
                Ok(Ok(_)) => return Ok(record.token),
                Ok(Err(ClientError::Retriable(_))) if Instant::now() < deadline => {
                    tokio::time::sleep(SEND_RETRY_DELAY).await;
                }
                Ok(Err(error @ (ClientError::Fatal(_) | ClientError::Config(_)))) => return Err(error),
                Ok(Err(error)) => return Err(ClientError::RestartTask(error.to_string())),
                Err(_elapsed) => {
                    let seconds = SEND_TIMEOUT.as_secs();
                    let what = format!(
                        "topic \"{}\" has accepted no records for {seconds} s",
                        record.topic
                    );
                    return Err(ClientError::RestartTask(what));
                }
            }
        }
    }

    /// Waits until Kafka has acknowledged every record. Returns `false` if the deadline passes first.
    pub(super) async fn flush_until(&mut self, deadline: Instant) -> Result<bool, WriteError> {
        self.settle()?;
        while !self.in_flight.is_empty() {
            let Some(producer) = &mut self.producer else { break };
            producer.flush();
            if tokio::time::timeout_at(deadline, producer.delivered())
                .await
                .is_err()
            {
                return Ok(false);
            }
            self.settle()?;
        }
        Ok(true)
    }

    pub(super) fn stall(&self) -> Option<String> {
        self.producer.as_ref()?.stall()
    }

    fn settle(&mut self) -> Result<(), WriteError> {
        if let Some(producer) = &mut self.producer {
            producer.drain_deliveries(&mut self.deliveries);
        }
        let mut deliveries = std::mem::take(&mut self.deliveries);
        for delivery in deliveries.drain(..) {
            if let (Some(about), Err(error)) = (self.in_flight.remove(&delivery.token), delivery.result) {
                self.fail(about, error);
            }
        }
        self.deliveries = deliveries;
        self.failed.clone().map_or(Ok(()), Err)
    }
}
