//! Replaces a producer's librdkafka client while its lanes stay open. That is the only way to make librdkafka
//!
//! - stop sending the records of a closed lane, which would otherwise land after those of the task's next run;
//! - forget a topic, which its metadata requests would otherwise recreate after a deletion (its issue 2786);
//! - accept the lower leader epoch of a recreated topic (its issue 4898).
//!
//! New records are held until the old client has reported all of its own, so each lane keeps its order. If waiting for
//! those reports is not possible, the old client's queues are purged, and the new client sends the records of open
//! lanes again. A record is written twice only if an earlier request for its partition was unanswered or failed after
//! the append.
//!
//! A transactional producer is never replaced. It has one lane, and its successor fences it. If one of its topics is
//! recreated, its records fail, so that the task starts a new producer.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::returned::Settled;
use super::{BatchProducer, Shared, Topics, enqueue};
use crate::native::{self, Topic};

/// The interval between checks for unused and recreated topics.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a topic must be unused by all lanes before it is forgotten. A task restart takes less time than this.
const UNUSED_AFTER: Duration = Duration::from_secs(3);
/// How long a partition may wait for a report before its topic's ID is checked.
const STALLED_AFTER: Duration = Duration::from_secs(5);
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between purges. It is shorter than librdkafka's backoff, so a failed request is purged, not retried.
const PURGE_INTERVAL: Duration = Duration::from_millis(10);
/// A purge resets the connections if a closed lane's request is unanswered for this long. That can repeat records of
/// other lanes, which is better than old records landing after those of the task's next run.
const RESET_AFTER: Duration = Duration::from_secs(3);
/// The delay before each check for an unanswered request of a closed lane. It gives responses that are on their way
/// time to arrive.
const RESET_INTERVAL: Duration = Duration::from_millis(300);
/// The longest time for which records are held when the client is replaced only to forget a topic. The limit keeps a
/// stalled partition from blocking the other lanes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay before the next attempt to forget a topic.
const FORGET_BACKOFF: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Replacement {
    /// Whether the client's queues are being purged. Changed only under the lock of the producer's topics.
    is_purging: AtomicBool,
    purge_began: Arc<Notify>,
    topic_added: Arc<Notify>,
    /// Whether the clients should be replaced as soon as that needs no purge.
    is_requested: AtomicBool,
    /// The recreated topic that has ended a transactional producer.
    recreated: OnceLock<String>,
}

impl Replacement {
    pub(super) fn is_purging(&self) -> bool {
        self.is_purging.load(Ordering::SeqCst)
    }

    /// Requests the topic's ID at once. If the topic were recreated before the ID is read, the change could not be seen.
    pub(super) fn note_new_topic(&self) {
        self.topic_added.notify_one();
    }

    /// Returns the tasks that replace the client when necessary. They end with the producer.
    pub(super) fn start(shared: &Arc<Shared>) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        let purge_began = Arc::clone(&shared.replacement.purge_began);
        if !shared.is_transactional {
            tasks.spawn(replace_when_due(Arc::downgrade(shared), purge_began));
        }
        let topic_added = Arc::clone(&shared.replacement.topic_added);
        tasks.spawn(watch_topic_ids(Arc::downgrade(shared), topic_added));
        tasks
    }
}

impl BatchProducer {
    /// Returns the topic whose recreation has ended this transactional producer. Its outstanding records are purged.
    pub fn recreated_topic(&self) -> Option<&str> {
        self.shared.replacement.recreated.get().map(String::as_str)
    }
}

/// Asks for a single new client, without any record being repeated.
pub(super) fn request(shared: &Shared) {
    shared.replacement.is_requested.store(true, Ordering::Relaxed);
}

impl Shared {
    fn purge(&self) {
        self.clients()
            .iter()
            .for_each(|native| enqueue::purge(&native.client));
    }

    /// Stops all sending at once. The client is replaced when the requests in flight have ended.
    pub(super) fn begin_purge(&self) {
        let mut topics = self.topics();
        topics.suspend();
        self.replacement.is_purging.store(true, Ordering::SeqCst);
        self.purge();
        self.replacement.purge_began.notify_one();
    }

    /// Fails the held records, and those that are not on their way to a broker.
    fn fail_all(&self) {
        let mut settled = Vec::new();
        for topic in self.topics().iter() {
            topic.lock().resume(|_| true, &mut settled, &mut Vec::new());
        }
        self.settle(settled);
        self.purge();
    }

    fn settle(&self, settled: Vec<Settled>) {
        let mut lanes = self.lanes();
        for report in settled {
            lanes.deliver(report.opaque, report.bytes, report.result);
        }
        drop(lanes);
        self.freed.notify_waiters();
    }

    fn reset_if_sending_for_closed_lanes(&self) {
        self.pump();
        let closed = self.lanes().closed();
        let topics = self.topics();
        if topics
            .iter()
            .any(|topic| topic.lock().is_sending(RESET_AFTER, |opaque| closed.owns(opaque)))
        {
            for native in self.clients().iter() {
                native.client.broker_status().sockets.reset();
            }
        }
    }

    /// Begins to replace the client if a topic is unused or a replacement was requested. Returns whether it has begun.
    fn begin_forgetting(&self) -> bool {
        let mut topics = self.topics();
        let is_wanted =
            topics.has_unused(UNUSED_AFTER) || self.replacement.is_requested.load(Ordering::Relaxed);
        let is_due = is_wanted && !topics.has_stalled(STALLED_AFTER);
        if is_due {
            topics.suspend();
        }
        is_due
    }

    /// Advances a replacement. Returns `None` while it is in progress, and otherwise whether the client was replaced.
    fn try_replace(&self, has_timed_out: bool) -> Option<bool> {
        if self.replacement.is_purging() {
            self.purge();
        }
        self.pump();

        let mut topics = self.topics();
        // Do not replace the client if no lane is open, because the producer is then about to close.
        let is_due = topics.is_drained() && self.lanes().open_count() > 0;
        if !is_due && (self.replacement.is_purging() || !has_timed_out) {
            return None;
        }

        let is_replaced = is_due && self.install_client(&mut topics);
        self.replacement.is_purging.store(false, Ordering::SeqCst);

        // Report only at the end, because a closed lane's index is reused after its last report.
        let closed = self.lanes().closed();
        let mut settled = Vec::new();
        let mut reports = Vec::new();
        for topic in topics.resume() {
            let mut rejected = Vec::new();
            topic
                .lock()
                .resume(|opaque| closed.owns(opaque), &mut settled, &mut rejected);
            reports.push((&topic.name, rejected));
        }

        self.settle(settled);
        for (topic, rejected) in reports {
            self.report_rejected(topic, &rejected);
        }
        Some(is_replaced)
    }

    fn install_client(&self, topics: &mut Topics) -> bool {
        let native = match self.new_client() {
            Ok(native) => native,
            Err(error) => {
                tracing::warn!(%error, "could not replace a producer's Kafka client; continuing with the old one");
                return false;
            }
        };
        topics.rebind(UNUSED_AFTER, |name| Topic::new(&native.client, name));
        tracing::debug!(client = %native.client.name(), "replaced a producer's Kafka client");
        self.set_clients([native].into());
        self.replacement.is_requested.store(false, Ordering::Relaxed);
        true
    }
}

async fn replace_when_due(shared: Weak<Shared>, purge_began: Arc<Notify>) {
    let mut next_forgetting = Instant::now();
    loop {
        let _either = tokio::time::timeout(CHECK_INTERVAL, purge_began.notified()).await;
        let began = Instant::now();
        let is_due = |shared: Arc<Shared>| {
            shared.replacement.is_purging() || (began >= next_forgetting && shared.begin_forgetting())
        };
        if !shared.upgrade().is_some_and(is_due) {
            continue;
        }

        let mut reset_at = None;
        let is_replaced = loop {
            let Some(shared) = shared.upgrade() else { return };
            let now = Instant::now();
            if shared.replacement.is_purging() && now >= *reset_at.get_or_insert(now + RESET_INTERVAL) {
                shared.reset_if_sending_for_closed_lanes();
                reset_at = Some(now + RESET_INTERVAL);
            }
            if let Some(is_replaced) = shared.try_replace(began.elapsed() >= DRAIN_TIMEOUT) {
                shared.pump_in_background();
                if is_replaced {
                    shared.request_producer_id();
                }
                break is_replaced;
            }
            drop(shared);
            tokio::time::sleep(PURGE_INTERVAL).await;
        };

        if !is_replaced {
            next_forgetting = Instant::now() + FORGET_BACKOFF;
        }
    }
}

/// Learns the ID of each new topic, and compares it while one of the topic's partitions is stalled.
async fn watch_topic_ids(shared: Weak<Shared>, topic_added: Arc<Notify>) {
    loop {
        let _either = tokio::time::timeout(CHECK_INTERVAL, topic_added.notified()).await;
        let request = shared.upgrade().and_then(|shared| {
            let names = shared.topics().needing_id(STALLED_AFTER);
            let client = Arc::clone(&shared.native().client);
            // SAFETY: the second argument owns the client.
            (!names.is_empty())
                .then(|| unsafe { native::describe_topics(client.ptr(), client, &names, DESCRIBE_TIMEOUT) })
        });

        let Some(request) = request else { continue };
        let found = request.await.unwrap_or_default();
        let ids: HashMap<_, _> = found.into_iter().map(|(name, topic)| (name, topic.id)).collect();

        let Some(producer) = shared.upgrade() else { return };
        let recreated = producer.topics().note_ids(ids);
        if !recreated.is_empty() {
            tracing::info!(
                topics = recreated.join(", "),
                "topics were deleted and created again; reconnecting"
            );
            if producer.is_transactional {
                producer
                    .replacement
                    .recreated
                    .get_or_init(|| recreated[0].clone());
                break;
            }
            producer.begin_purge();
        }
    }

    // Fail the records repeatedly, because a request in flight can fail later, which queues its records again.
    while let Some(producer) = shared.upgrade() {
        producer.fail_all();
        let is_drained = producer.topics().is_drained();
        drop(producer);
        tokio::time::sleep(if is_drained {
            CHECK_INTERVAL
        } else {
            PURGE_INTERVAL
        })
        .await;
    }
}
