//! One stream to the control plane, with its send queues and the requests that await a response.

use std::collections::{HashMap, VecDeque};
use std::future::Future;
use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::sync::mpsc::OwnedPermit;
use tokio::sync::mpsc::error::SendError;
use tokio::time::Instant;
use towpath_connect::ConnectorError;
use towpath_connect::error::Chain;
use towpath_types::UnitId;
use towpath_wire::v1;
use towpath_wire::v1::worker_message::Message as FromWorker;

use super::SessionError;
use super::encode;
use super::lease::Lease;
use crate::outbox::{CommitAnswer, Outgoing, ReadAnswer};

pub(super) struct Stream {
    outgoing: mpsc::Sender<v1::WorkerMessage>,
    /// The send queue. Its size is bounded, because nothing more is taken from the outbox until the queue is empty.
    waiting: VecDeque<FromWorker>,
    /// A lower-priority queue for task configurations, which can be numerous.
    task_sets: VecDeque<FromWorker>,
    pub(super) lease: Lease,
    /// The send time of each unacknowledged heartbeat.
    sent_heartbeats: HashMap<u64, Instant>,
    next_id: u64,
    commits: HashMap<u64, Vec<(UnitId, CommitAnswer)>>,
    reads: HashMap<u64, Vec<ReadAnswer>>,
}

impl Stream {
    pub(super) fn new(outgoing: mpsc::Sender<v1::WorkerMessage>, lease: Lease) -> Self {
        Self {
            outgoing,
            waiting: VecDeque::new(),
            task_sets: VecDeque::new(),
            lease,
            sent_heartbeats: HashMap::new(),
            next_id: 1,
            commits: HashMap::new(),
            reads: HashMap::new(),
        }
    }

    pub(super) fn has_messages(&self) -> bool {
        !self.waiting.is_empty() || !self.task_sets.is_empty()
    }

    /// Whether more may be taken from the outbox.
    pub(super) fn is_free(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Waits until the connection can take another message.
    pub(super) fn room(
        &self,
    ) -> impl Future<Output = Result<OwnedPermit<v1::WorkerMessage>, SendError<()>>> + use<> {
        self.outgoing.clone().reserve_owned()
    }

    pub(super) fn send_next(&mut self, room: OwnedPermit<v1::WorkerMessage>) {
        let next = self.waiting.pop_front().or_else(|| self.task_sets.pop_front());
        if let Some(message) = next {
            room.send(v1::WorkerMessage {
                message: Some(message),
            });
        }
    }

    /// Sends the queued messages, then `last`. Task configurations are skipped, because the worker is shutting down.
    pub(super) async fn send_last(&mut self, last: FromWorker) -> Result<(), SessionError> {
        self.waiting.push_back(last);
        while !self.waiting.is_empty() {
            let room = self.room().await.map_err(|_| SessionError::Closed)?;
            self.send_next(room);
        }
        Ok(())
    }

    pub(super) fn enqueue(&mut self, message: FromWorker) {
        self.waiting.push_back(message);
    }

    pub(super) fn enqueue_each(&mut self, messages: Vec<FromWorker>) {
        self.waiting.extend(messages);
    }

    /// Queues a heartbeat ahead of all other messages.
    pub(super) fn heartbeat(&mut self, kafka_cluster_id: String) {
        let sequence = self.take_id();
        self.sent_heartbeats.insert(sequence, Instant::now());
        self.waiting.push_front(FromWorker::Heartbeat(v1::Heartbeat {
            sequence,
            kafka_cluster_id,
        }));
    }

    /// Handles a heartbeat acknowledgement. Returns whether it extended the lease.
    pub(super) fn heartbeat_answered(&mut self, sequence: u64) -> bool {
        let Some(sent) = self.sent_heartbeats.remove(&sequence) else {
            return false;
        };
        self.sent_heartbeats.retain(|other, _| *other > sequence);
        self.lease.answered(sent);
        true
    }

    pub(super) fn kafka_state(&mut self, error: Option<String>) {
        self.enqueue(FromWorker::KafkaState(v1::KafkaState { error }));
    }

    /// When the oldest unacknowledged heartbeat was sent.
    pub(super) fn unanswered_since(&self) -> Option<Instant> {
        self.sent_heartbeats.values().min().copied()
    }

    pub(super) async fn silent_for_too_long(&self) {
        match self.unanswered_since() {
            Some(oldest) => tokio::time::sleep_until(oldest + self.lease.duration()).await,
            None => std::future::pending().await,
        }
    }

    pub(super) fn has_commit_in_flight(&self) -> bool {
        !self.commits.is_empty()
    }

    /// Queues the messages that were taken from the outbox.
    pub(super) fn enqueue_all(&mut self, outgoing: Outgoing) {
        self.waiting.extend(encode::unit_reports(&outgoing.units));
        for report in &outgoing.task_configs {
            self.task_sets.extend(encode::task_configs(report));
        }
        for (task, topics) in &outgoing.topics {
            self.enqueue(FromWorker::TopicsUsed(encode::topics(task, topics)));
        }
        for (connector, answers) in outgoing.reads {
            let request_id = self.take_id();
            self.reads.insert(request_id, answers);
            self.enqueue(FromWorker::OffsetRead(v1::OffsetRead {
                request_id,
                connector,
            }));
        }
        for (units, answers) in encode::commits(outgoing.commits) {
            let request_id = self.take_id();
            self.commits.insert(request_id, answers);
            self.enqueue(FromWorker::OffsetCommit(v1::OffsetCommit { request_id, units }));
        }
    }

    pub(super) fn commit_answered(&mut self, answer: &v1::OffsetCommitted) {
        for (unit, waiter) in self.commits.remove(&answer.request_id).into_iter().flatten() {
            let wire = v1::UnitId::from(&unit);
            let result = match &answer.error {
                Some(error) => Err(ConnectorError::retriable(error.clone())),
                None if answer.refused.contains(&wire) => Err(ConnectorError::external(format!(
                    "the offsets of {unit} were rejected: the task has been restarted or reassigned"
                ))),
                None => Ok(()),
            };
            // Ignore a send error, because a task that has stopped waiting will commit again.
            let _gone = waiter.send(result);
        }
    }

    pub(super) fn read_answered(&mut self, answer: v1::OffsetsFound) {
        let waiting = self.reads.remove(&answer.request_id).unwrap_or_default();
        let found = encode::offsets_found(answer).map(Arc::new);
        for waiter in waiting {
            let found = match &found {
                Ok(offsets) => Ok(Arc::clone(offsets)),
                Err(error) => Err(ConnectorError::new(error.kind(), Chain(error).to_string())),
            };
            let _gone = waiter.send(found);
        }
    }

    fn take_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }
}
