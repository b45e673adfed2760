//! What the clients and the storage thread share in memory. Nothing here does I/O.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, oneshot};
use towpath_connect::TopicPartition;
use towpath_kafka_api::{BatchLimit, ClientError, ConsumedRecord, Delivery, OutgoingRecord};
use uuid::Uuid;

pub(crate) type Topics = BTreeMap<Arc<str>, Topic>;

#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// A std mutex: never held across an await or during I/O.
    state: Mutex<State>,
    work: Condvar,
    /// Wakes the waiting clients.
    pub(crate) changed: Notify,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) topics: Topics,
    /// The unwritten records, each with its producer's ID. Each producer limits how much it queues here.
    pub(crate) queue: VecDeque<(Uuid, OutgoingRecord)>,
    pub(crate) producers: HashMap<Uuid, Outbox>,
    /// The latest consumer of each connector. Earlier ones are fenced.
    pub(crate) consumers: HashMap<Arc<str>, Uuid>,
    pub(crate) reads: Vec<(Read, oneshot::Sender<Vec<ConsumedRecord>>)>,
    /// The pending flush requests. Each sender is dropped after the next attempt to store `topics`, which wakes its
    /// caller.
    pub(crate) flushes: Vec<oneshot::Sender<()>>,
    /// Why the log cannot be written.
    pub(crate) stall: Option<String>,
    /// The configured limit.
    pub(crate) max_bytes: u64,
    /// The current limit, which is lower if the disk is short of space.
    pub(crate) limit_bytes: u64,
    pub(crate) space: Space,
    pub(crate) is_closed: bool,
    has_work: bool,
}

/// The storage thread's latest measurement of the log and its disk.
#[derive(Debug, Default)]
pub(crate) struct Space {
    pub(crate) log_bytes: u64,
    pub(crate) free_bytes: u64,
    pub(crate) is_disk_full: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) connector: Arc<str>,
    /// The topic of the latest record.
    pub(crate) topic: Arc<str>,
    /// The log's size limit when the task started. The task has sized its loads to fit this limit.
    pub(crate) limit_bytes: u64,
    pub(crate) restart_reason: Option<&'static str>,
    pub(crate) queued_bytes: usize,
    pub(crate) deliveries: Vec<Delivery>,
}

/// A request for a batch of records, starting at the first offset in `offsets` that the log still has.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) topic: Arc<str>,
    pub(crate) topic_id: String,
    pub(crate) offsets: Range<i64>,
    pub(crate) limit: BatchLimit,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Topic {
    pub(crate) id: String,
    /// The bounds of the durable records. Only the storage thread moves them.
    pub(crate) start: LogPosition,
    pub(crate) end: LogPosition,
    /// The consumer groups, by connector name.
    pub(crate) groups: BTreeMap<Arc<str>, Group>,
    /// The first offset that each running verification may read.
    #[serde(skip)]
    pub(crate) pins: Vec<(Weak<()>, i64)>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct LogPosition {
    pub(crate) offset: i64,
    /// The stored size of all earlier records, including deleted ones.
    pub(crate) bytes: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Group {
    pub(crate) committed: Option<i64>,
    /// Since when the group has had no consumer.
    pub(crate) empty_since_ms: Option<i64>,
    /// The first offset of the batch that the sink is applying or waiting for.
    #[serde(skip)]
    pub(crate) position: i64,
    /// When the sink last asked for records, unless it has paused since.
    #[serde(skip)]
    pub(crate) polled_at: Option<Instant>,
    /// Whether unread records fill half of the log, and this group has yet to read many of them.
    #[serde(skip)]
    pub(crate) is_at_risk: bool,
}

impl Default for Topic {
    fn default() -> Self {
        Self {
            id: Uuid::new_v4().simple().to_string(),
            start: LogPosition::default(),
            end: LogPosition::default(),
            groups: BTreeMap::new(),
            pins: Vec::new(),
        }
    }
}

impl Topic {
    pub(crate) fn bytes(&self) -> u64 {
        self.end.bytes.saturating_sub(self.start.bytes)
    }

    /// Returns the offset up to which all groups have committed. Returns 0 if there is no group, so that the records
    /// are kept for the first group.
    pub(crate) fn committed(&self) -> i64 {
        let committed = |group: &Group| group.committed.unwrap_or(0).min(group.position);
        self.groups.values().map(committed).min().unwrap_or(0)
    }

    /// The first offset that a sink or a verification may still read.
    pub(crate) fn first_needed(&self) -> i64 {
        let pinned = self.pins.iter().map(|(_, offset)| *offset);
        pinned.fold(self.committed(), i64::min).min(self.end.offset)
    }
}

impl State {
    /// Returns the topic, unless it has been deleted or replaced.
    pub(crate) fn topic_mut(&mut self, name: &str, id: &str) -> Option<&mut Topic> {
        self.topics.get_mut(name).filter(|topic| topic.id == id)
    }

    /// Restarts a topic's source if the log's limit has at least halved since the source started, because every reload
    /// could then overtake the sink.
    pub(crate) fn refit_source(&mut self, topic: &str) {
        for outbox in self.producers.values_mut() {
            if *outbox.topic == *topic && outbox.limit_bytes / 2 >= self.limit_bytes {
                outbox.restart_reason = Some("the local log has shrunk, because the disk is almost full");
            }
        }
    }

    pub(crate) fn check_open(&self) -> Result<(), ClientError> {
        if self.is_closed {
            return Err(ClientError::Fatal("the local log is closed".to_owned()));
        }
        Ok(())
    }
}

impl Shared {
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state, and wakes the storage thread.
    pub(crate) fn submit<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        state.has_work = true;
        self.work.notify_one();
        change(&mut state)
    }

    pub(crate) fn wait_for_work(&self, timeout: Duration) {
        let waited = self
            .work
            .wait_timeout_while(self.lock(), timeout, |state| !state.has_work);
        waited.unwrap_or_else(PoisonError::into_inner).0.has_work = false;
    }

    /// Waits until `check` returns a value. Cancel-safe.
    pub(crate) async fn wait_for<T>(&self, mut check: impl FnMut(&mut State) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = check(&mut self.lock()) {
                return found;
            }
            changed.await;
        }
    }

    /// Submits a read, and returns the channel for its records. The channel closes without an answer if the topic no
    /// longer exists.
    pub(crate) fn read(&self, read: Read) -> oneshot::Receiver<Vec<ConsumedRecord>> {
        let (sender, receiver) = oneshot::channel();
        self.submit(|state| state.reads.extend((!state.is_closed).then_some((read, sender))));
        receiver
    }

    /// Waits for one attempt to store the topics and their groups. A failed attempt is retried in the background.
    pub(crate) async fn flush(&self) {
        let (sender, receiver) = oneshot::channel();
        self.submit(|state| state.flushes.extend((!state.is_closed).then_some(sender)));
        let _closed = receiver.await;
    }
}

pub(crate) fn partition_of(topic: &Arc<str>) -> TopicPartition {
    TopicPartition {
        topic: Arc::clone(topic),
        partition: 0,
    }
}
