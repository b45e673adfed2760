//! Replaces a producer's librdkafka client while its lanes stay open. That is the only way to make librdkafka
//!
//! - stop sending the records of a closed lane, which would otherwise land after those of the task's next run;
//! - forget a topic, which its metadata requests would otherwise recreate after a deletion (its issue 2786);
//! - accept the lower leader epoch of a recreated topic (its issue 4898).
//!
//! New records are held until the old client has reported all of its own, so each lane keeps its order. If those cannot
//! be waited for, the client's queues are purged, and the records of open lanes are sent again by the new client. They
//! are written twice only if an earlier request for their partition was unanswered or failed after the append.
//!
//! A transactional producer is never replaced. It has one lane, and its successor fences it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::{Native, Shared, Topics, enqueue};
use crate::native::{self, Topic};

/// The interval between checks for unused and recreated topics.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long no lane must have used a topic before it is forgotten. A task that restarts is back sooner.
const UNUSED_AFTER: Duration = Duration::from_secs(3);
/// How long a partition may wait for a report before its topic's ID is checked.
const STALLED_AFTER: Duration = Duration::from_secs(5);
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between purges. It is shorter than librdkafka's backoff, so a failed request is purged, not retried.
const PURGE_INTERVAL: Duration = Duration::from_millis(10);
/// How long records are held only to forget a topic. A stalled partition must not block the other lanes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay before the next attempt to forget a topic.
const FORGET_BACKOFF: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Replacement {
    /// Whether the client's queues are being purged. Changed only under the lock of the producer's topics.
    is_purging: AtomicBool,
    purge_began: Arc<Notify>,
}

impl Replacement {
    pub(super) fn is_purging(&self) -> bool {
        self.is_purging.load(Ordering::SeqCst)
    }

    /// Returns the tasks that replace the client when necessary. They end with the producer.
    pub(super) fn start(shared: &Arc<Shared>) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        let purge_began = Arc::clone(&shared.replacement.purge_began);
        tasks.spawn(replace_when_due(Arc::downgrade(shared), purge_began));
        tasks.spawn(watch_topic_ids(Arc::downgrade(shared)));
        tasks
    }
}

impl Shared {
    /// Stops all sending at once. The client is replaced when the requests in flight have ended.
    pub(super) fn begin_purge(&self) {
        let mut topics = self.topics();
        topics.suspend();
        self.replacement.is_purging.store(true, Ordering::SeqCst);
        enqueue::purge(&self.native().client);
        self.replacement.purge_began.notify_one();
    }

    /// Begins to replace the client if a topic is unused. Returns whether it has.
    fn begin_forgetting(&self) -> bool {
        let mut topics = self.topics();
        let is_due = topics.has_unused(UNUSED_AFTER) && !topics.has_stalled(STALLED_AFTER);
        if is_due {
            topics.suspend();
        }
        is_due
    }

    /// Advances a replacement. Returns `None` while it continues, and then whether the client was replaced.
    fn try_replace(&self, has_timed_out: bool) -> Option<bool> {
        if self.replacement.is_purging() {
            enqueue::purge(&self.native().client);
        }
        self.pump();
        let mut topics = self.topics();
        // Without lanes, the producer is about to close.
        let is_due = topics.is_drained() && self.lanes().open_count() > 0;
        if !is_due && (self.replacement.is_purging() || !has_timed_out) {
            return None;
        }
        let is_replaced = is_due && self.install_client(&mut topics);
        self.replacement.is_purging.store(false, Ordering::SeqCst);
        // Report only at the end, because a closed lane's index is reused after its last report.
        let (closed, mut settled, mut reports) = (self.lanes().closed(), Vec::new(), Vec::new());
        for topic in topics.resume() {
            let mut rejected = Vec::new();
            topic
                .lock()
                .resume(|opaque| closed.owns(opaque), &mut settled, &mut rejected);
            reports.push((&topic.name, rejected));
        }
        let mut lanes = self.lanes();
        for report in settled {
            lanes.deliver(report.opaque, report.bytes, report.result);
        }
        drop(lanes);
        self.freed.notify_waiters();
        for (topic, rejected) in reports {
            self.report_rejected(topic, &rejected);
        }
        Some(is_replaced)
    }

    fn install_client(&self, topics: &mut Topics) -> bool {
        let native = match Native::new(&self.config, &self.ready) {
            Ok(native) => Arc::new(native),
            Err(error) => {
                tracing::warn!(%error, "could not replace a producer's Kafka client; continuing with the old one");
                return false;
            }
        };
        topics.rebind(UNUSED_AFTER, |name| Topic::new(&native.client, name));
        tracing::debug!(client = %native.client.name(), "replaced a producer's Kafka client");
        self.set_native(native);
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
        let is_replaced = loop {
            let Some(shared) = shared.upgrade() else { return };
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
async fn watch_topic_ids(shared: Weak<Shared>) {
    let mut pause = CHECK_INTERVAL;
    loop {
        tokio::time::sleep(std::mem::replace(&mut pause, CHECK_INTERVAL)).await;
        let request = shared.upgrade().and_then(|shared| {
            let names = shared.topics().needing_id(STALLED_AFTER);
            let client = Arc::clone(&shared.native().client);
            // SAFETY: the second argument owns the client.
            (!names.is_empty())
                .then(|| unsafe { native::topic_ids(client.ptr(), client, &names, DESCRIBE_TIMEOUT) })
        });
        let Some(request) = request else { continue };
        let ids = request.await.unwrap_or_default();
        let Some(shared) = shared.upgrade() else { return };
        let recreated = shared.topics().note_ids(ids);
        if !recreated.is_empty() {
            tracing::info!(
                topics = recreated.join(", "),
                "topics were deleted and created again; reconnecting"
            );
            shared.begin_purge();
        }
    }
}
