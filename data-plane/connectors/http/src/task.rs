//! The sink task. It queues records, pauses its partitions while the queue is full, and never commits queued records.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::record::SinkPlace;
use towpath_connect::{
    ConfigMap, ConnectorError, Finding, Result, SinkRecord, SinkTask, SinkTaskContext, TopicPartition,
    TopicPartitionOffsets,
};

use crate::keys::Flavour;
use crate::sender::{NewRequests, Sender};
use crate::settings::Settings;

/// How long the runtime may wait for new records before it calls `put` again, while the queue is not empty.
const LINGER: Duration = Duration::from_millis(1);
/// How often a task with a full queue requests a commit. The task consumes nothing while its queue is full, so only its
/// commits show progress.
const PAUSED_COMMIT_INTERVAL: Duration = Duration::from_secs(4);

pub(crate) struct HttpSinkTask {
    flavour: Flavour,
    running: Option<Running>,
}

struct Running {
    context: SinkTaskContext,
    sender: Sender,
    assigned: Vec<TopicPartition>,
    /// When the task next requests a commit. `None` unless it has paused its partitions.
    paused_commit_at: Option<Instant>,
    /// A fatal error, saved for `put` to return. Returning it from `pre_commit` would only cause redelivery.
    failure: Option<ConnectorError>,
}

impl HttpSinkTask {
    pub(crate) fn new(flavour: Flavour) -> Self {
        Self {
            flavour,
            running: None,
        }
    }

    fn running(&mut self) -> &mut Running {
        self.running
            .as_mut()
            .expect("a task is started before it is used")
    }
}

#[async_trait]
impl SinkTask for HttpSinkTask {
    async fn start(&mut self, context: SinkTaskContext, config: &ConfigMap) -> Result<()> {
        let sender = Sender::new(Settings::parse(self.flavour, config)?, context.clone());
        self.running = Some(Running {
            context,
            sender,
            assigned: Vec::new(),
            paused_commit_at: None,
            failure: None,
        });
        Ok(())
    }

    async fn open(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.running().assigned.extend_from_slice(partitions);
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let task = self.running();
        // Send only the records queued by earlier `put` calls. The runtime already counts those as delivered, so if one
        // fails, the offsets before it can still be committed.
        task.work(NewRequests::Any).await;
        if let Some(error) = &task.failure {
            return Err(ConnectorError::new(error.kind(), Chain(error).to_string()));
        }

        if task.context.is_paused_by_user() {
            // Request no timeout, because nothing is sent or retried until the connector resumes.
            task.sender.enqueue(records);
            return Ok(());
        }
        if let Some((reason, wait)) = task.sender.retrying() {
            task.context.timeout(wait.max(LINGER));
            return Err(ConnectorError::retriable(reason));
        }

        task.apply_backpressure();
        task.sender.enqueue(records);
        if task.sender.pending().next().is_some() {
            task.context.timeout(LINGER);
        }
        Ok(())
    }

    async fn pre_commit(&mut self, delivered: &TopicPartitionOffsets) -> Result<TopicPartitionOffsets> {
        let task = self.running();
        // Start only requests that should finish within this turn. The partitions may be closed next, and their new
        // task would repeat any request that is still in flight.
        task.work(NewRequests::WithinTurn).await;
        let mut done = delivered.clone();
        for place in task.sender.pending() {
            if let Some(offset) = done.get_mut(&partition_of(place)) {
                *offset = place.offset.min(*offset);
            }
        }
        Ok(done)
    }

    fn findings(&self) -> Vec<Finding> {
        self.running
            .iter()
            .flat_map(|task| task.sender.findings())
            .collect()
    }

    async fn close(&mut self, partitions: &[TopicPartition]) {
        let task = self.running();
        task.assigned.retain(|partition| !partitions.contains(partition));
        task.sender
            .forget(|place| partitions.contains(&partition_of(place)));
    }

    async fn stop(&mut self) {
        self.running = None;
    }
}

impl Running {
    async fn work(&mut self, new_requests: NewRequests) {
        if self.failure.is_none() {
            self.failure = self.sender.work(new_requests).await.err();
        }
    }

    fn apply_backpressure(&mut self) {
        if self.sender.is_full() {
            // Pause on every call, to include newly assigned partitions.
            self.context.pause(&self.assigned);
            let now = Instant::now();
            let commit_at = self.paused_commit_at.get_or_insert(now + PAUSED_COMMIT_INTERVAL);
            if *commit_at <= now {
                *commit_at = now + PAUSED_COMMIT_INTERVAL;
                self.context.request_commit();
            }
        } else if self.paused_commit_at.take().is_some() {
            self.context.resume(&self.assigned);
        }
    }
}

fn partition_of(place: &SinkPlace) -> TopicPartition {
    TopicPartition {
        topic: Arc::clone(&place.topic),
        partition: place.partition,
    }
}
