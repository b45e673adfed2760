//! Adds clients to a busy producer, and divides the partitions among them. All clients are added together, because each
//! move costs a partition an extra request, and the first client is overloaded until the last one has joined.
//!
//! Each partition has a fixed slot. It uses the first client until the client of its slot has described its topic, and
//! changes clients only while it has no record in librdkafka, which keeps its order. A
//! [replacement](crate::producer::replacement) removes the additional clients.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, Weak};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::Load;
use super::meter::Period;
use crate::native::Topic;
use crate::producer::clients::Native;
use crate::producer::metadata::{MAX_PRODUCER_ID_ATTEMPTS, Metadata};
use crate::producer::topic::ProducerTopic;
use crate::producer::{Shared, replacement};

/// The interval between decisions to add or close clients. The start of a burst triggers a decision early.
const PERIOD: Duration = Duration::from_millis(500);
const MOST_CLIENTS: usize = 8;
/// Clients are added only while they and the first one have at most this many connections to brokers together.
const MOST_CONNECTIONS: usize = 24;
/// An additional client gets no more topics once its topics have this many partitions, because each partition costs
/// memory.
const MOST_PARTITIONS: usize = 2500;
/// A period with fewer produce requests is quiet.
const BUSY_REQUESTS: u32 = 20;
/// With this many replicated partitions per broker, the requests of a round would queue, so clients are added
/// without waiting for a queue to form.
const MANY_PARTITIONS: usize = 32;
/// With this many topics, visiting their partitions is most of a request's cost in a single client.
const MANY_TOPICS: usize = 500;
/// Clients are added if a request waits this long behind others, on average.
const LONG_QUEUE: Duration = Duration::from_millis(10);
/// The size above which a request counts as large. Large requests queue for bandwidth, not for replication.
const LARGE_REQUEST_BYTES: usize = 256 << 10;
/// The additional clients are closed after this long without a busy period.
const CLOSE_AFTER: Duration = Duration::from_secs(300);
/// The additional clients are removed if one of them is disconnected while a partition has been stalled for this long
/// with no other known cause. This is long enough for Kafka to replace a crashed leader.
const STRANDED_AFTER: Duration = Duration::from_secs(15);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before the next attempt if a new client cannot connect.
const CONNECT_BACKOFF: Duration = Duration::from_secs(60);

/// The client of one partition. `None` stands for the first client.
#[derive(Debug, Default)]
pub(in crate::producer) struct Route {
    current: Option<Arc<Topic>>,
    next: Option<Arc<Topic>>,
}

impl Route {
    pub(in crate::producer) fn handle<'a>(&'a self, first: &'a Topic) -> &'a Topic {
        self.current.as_deref().unwrap_or(first)
    }

    /// Completes a pending move to another client, and returns whether there was one. Call this only while librdkafka
    /// has none of the partition's records.
    pub(in crate::producer) fn advance(&mut self) -> bool {
        let has_moved = self.current.as_ref().map(Arc::as_ptr) != self.next.as_ref().map(Arc::as_ptr);
        if has_moved {
            self.current.clone_from(&self.next);
        }
        has_moved
    }

    pub(in crate::producer) fn move_to(&mut self, handle: Option<&Arc<Topic>>) {
        self.next = handle.cloned();
    }
}

/// The state of one topic.
#[derive(Debug)]
pub(in crate::producer) struct Spreading {
    /// The slot of partition 0, before it is reduced to the number of slots.
    first_slot: usize,
    /// The slots whose clients have the topic.
    is_attached: [bool; MOST_CLIENTS],
    /// Whether the topic has received records since the last period.
    pub(in crate::producer) is_active: bool,
}

impl Spreading {
    pub(in crate::producer) fn new() -> Self {
        static TOPICS: AtomicUsize = AtomicUsize::new(0);
        Self {
            // Start after slot 0, so that small topics avoid the first client, which visits the partitions of all
            // topics for each request.
            first_slot: 1 + TOPICS.fetch_add(1, Ordering::Relaxed) % (MOST_CLIENTS - 1),
            is_attached: [false; MOST_CLIENTS],
            is_active: false,
        }
    }

    /// Detaches the topic from all additional clients, and returns whether any was attached.
    pub(in crate::producer) fn detach(&mut self) -> bool {
        std::mem::take(&mut self.is_attached).contains(&true)
    }

    /// Returns the partitions of a slot. Consecutive partitions usually have different leaders, so a slot gets as many
    /// consecutive partitions as there are brokers.
    fn partitions_of(
        &self,
        slot: usize,
        count: usize,
        brokers: usize,
    ) -> impl Iterator<Item = usize> + use<> {
        let first_slot = self.first_slot;
        (0..count).filter(move |partition| (first_slot + partition / brokers) % slots(brokers) == slot)
    }
}

fn slots(brokers: usize) -> usize {
    (MOST_CONNECTIONS / brokers).clamp(1, MOST_CLIENTS)
}

fn is_queueing(period: Period) -> bool {
    period.requests >= BUSY_REQUESTS
        && period.queued / period.requests >= LONG_QUEUE
        && period.bytes / (period.requests as usize) < LARGE_REQUEST_BYTES
}

/// Whether a busy producer benefits from additional clients even before its requests queue.
fn is_wide(shared: &Shared, is_burst: bool, brokers: usize) -> bool {
    let topics = shared.topics();
    let partitions = topics.iter().map(|topic| topic.lock().partition_count());
    topics.len() >= MANY_TOPICS || (is_burst && partitions.sum::<usize>() >= MANY_PARTITIONS * brokers)
}

pub(super) async fn adapt(shared: Weak<Shared>, load: Arc<Load>) {
    let mut last_busy = Instant::now();
    let mut failed_at = None;
    let mut is_burst = false;
    loop {
        if is_burst {
            tokio::time::sleep(PERIOD).await;
        }
        is_burst = tokio::time::timeout(PERIOD, load.record_held.notified())
            .await
            .is_ok();
        let Some(shared) = shared.upgrade() else { return };

        let period = load.state().totals.take_period();
        let count = shared.clients().len();
        let brokers = load.brokers.load(Ordering::Relaxed).max(1);

        if count > 1 && has_stranded_partition(&shared) {
            tracing::warn!(
                "an additional Kafka client of a producer cannot connect; continuing with one client"
            );
            failed_at = Some(Instant::now());
            shared.begin_purge();
            continue;
        }

        if !is_burst && period.requests < BUSY_REQUESTS {
            if count > 1 && last_busy.elapsed() >= CLOSE_AFTER {
                last_busy = Instant::now();
                replacement::request(&shared);
            }
            continue;
        }
        last_busy = Instant::now();

        let queues = is_queueing(period) && load.is_replicated.load(Ordering::Relaxed);
        // Add only one client at a time with a token login, because managed services limit the rate of such logins. Do
        // the same after a failure, which suggests a limit on connections.
        let wanted = match failed_at {
            Some(at) => usize::from(queues && at.elapsed() >= CONNECT_BACKOFF),
            None if !queues && !is_wide(&shared, is_burst, brokers) => 0,
            None if shared.config.get(crate::TOKEN_LOGIN).is_some() => 1,
            None => MOST_CLIENTS,
        };
        let added = wanted.min(slots(brokers).saturating_sub(count));

        if count + added > 1
            && let Err(reason) = spread(&shared, added, brokers).await
        {
            tracing::warn!(
                reason,
                "could not add a Kafka client to a busy producer; continuing without it"
            );
            failed_at = Some(Instant::now());
        }
    }
}

/// Whether a partition is stuck on a disconnected client. A broker may refuse the connection of an additional client,
/// for example because of a limit.
fn has_stranded_partition(shared: &Shared) -> bool {
    let clients = shared.clients();
    let mut are_connected = clients
        .iter()
        .map(|native| native.client.broker_status().has_connected());
    are_connected.next() == Some(true)
        && !are_connected.all(|is_connected| is_connected)
        && !shared.replacement.is_purging()
        && !shared.has_stall_cause()
        && shared.topics().has_stalled(STRANDED_AFTER)
}

/// Adds `added` clients, and gives all additional clients their partitions of the active topics, in parallel.
async fn spread(shared: &Arc<Shared>, added: usize, brokers: usize) -> Result<(), String> {
    let take_activity = |topic: &&Arc<ProducerTopic>| std::mem::take(&mut topic.lock().spreading.is_active);
    let active: Arc<[_]> = shared.topics().iter().filter(take_activity).cloned().collect();
    if active.is_empty() {
        return Ok(());
    }

    if added > 0 {
        // Extend the round, so that the held records wait for the new clients instead of queueing in the first one.
        shared.load.state().rounds.extend();
    }

    let clients = shared.clients();
    let mut tasks = JoinSet::new();
    for slot in 1..clients.len() + added {
        let shared = Arc::clone(shared);
        let active = Arc::clone(&active);
        let native = clients.get(slot).cloned();
        tasks.spawn_blocking(move || -> Result<(), String> {
            let joined = match native {
                Some(native) => Some((slot, native)),
                None => add_client(&shared, &active[0].name)?,
            };
            if let Some((slot, native)) = joined {
                attach(&shared, &active, (slot, &native), brokers);
            }
            Ok(())
        });
    }

    let mut outcome = Ok(());
    while let Some(joined) = tasks.join_next().await {
        outcome = outcome.and(joined.unwrap_or(Ok(())));
    }

    if added > 0 {
        shared.end_round();
    }
    outcome
}

/// Creates handles in a slot's client for the topics that have partitions in that slot and are not attached yet.
fn new_handles(
    active: &[Arc<ProducerTopic>],
    (slot, native): (usize, &Arc<Native>),
    brokers: usize,
) -> Vec<(Arc<ProducerTopic>, Topic)> {
    let mut known = native.topics.lock().unwrap_or_else(PoisonError::into_inner);
    let mut total = known.values().sum::<usize>();
    let mut handles = Vec::new();

    for topic in active {
        let state = topic.lock();
        let count = state.partition_count();
        let spreading = &state.spreading;
        let is_wanted =
            !spreading.is_attached[slot] && spreading.partitions_of(slot, count, brokers).next().is_some();
        drop(state);
        if is_wanted && (total < MOST_PARTITIONS || known.contains_key(&topic.name)) {
            total = total + count - known.insert(Arc::clone(&topic.name), count).unwrap_or(0);
            let handle = Topic::new(&native.client, &topic.name);
            handles.extend(handle.map(|handle| (Arc::clone(topic), handle)));
        }
    }
    handles
}

/// Adds a client and returns it with its slot, or `None` if the clients were replaced meanwhile. The client is added
/// only once it has logged in, which it does by describing `topic`. A request without a topic would make it cache the
/// whole cluster's metadata.
fn add_client(shared: &Shared, topic: &str) -> Result<Option<(usize, Arc<Native>)>, String> {
    let first = Arc::downgrade(&shared.native());
    let native = shared.new_client().map_err(|error| error.to_string())?;
    let topic = Topic::new(&native.client, topic).ok_or("the topic's name is invalid")?;
    Metadata::of_topic(&topic, REQUEST_TIMEOUT).map_err(|code| code.to_string())?;
    let _no_replacement = shared.topics();
    let clients = shared.clients();
    if first.as_ptr() != Arc::as_ptr(&clients[0]) {
        return Ok(None);
    }
    let slot = clients.len();
    tracing::debug!(client = %native.client.name(), slot, "added a Kafka client to a busy producer");
    shared.set_clients(clients.iter().chain([&native]).cloned().collect());
    Ok(Some((slot, native)))
}

/// Moves a slot's partitions to the slot's client. Only the partitions that the client has seen in its metadata are
/// moved, because it would reject records for any other.
fn attach(
    shared: &Shared,
    active: &[Arc<ProducerTopic>],
    (slot, native): (usize, &Arc<Native>),
    brokers: usize,
) {
    let handles = new_handles(active, (slot, native), brokers);
    if handles.is_empty() {
        return;
    }

    // Fetch the metadata, which also makes a new client request its producer ID. Retry, because a request on the
    // closing bootstrap connection fails.
    let end = Instant::now() + REQUEST_TIMEOUT;
    let describe =
        |_| Metadata::of_known_topics(&native.client, end.checked_duration_since(Instant::now())?).ok();
    let Some(metadata) = (0..MAX_PRODUCER_ID_ATTEMPTS).find_map(describe) else {
        return;
    };

    let _no_replacement = shared.topics();
    if !shared.clients().iter().any(|client| Arc::ptr_eq(client, native)) {
        return;
    }

    for (topic, handle) in handles {
        let count = metadata.partitions(&topic.name).map_or(0, <[_]>::len);
        let mut state = topic.lock();
        let handle = Arc::new(handle);
        state.spreading.is_attached[slot] = count > 0;
        for partition in state.spreading.partitions_of(slot, count, brokers) {
            state.move_partition(partition, &handle);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_divide_all_partitions_evenly_within_the_connection_limit() {
        let spreading = Spreading::new();
        for (brokers, clients) in [(3, 8), (6, 4), (12, 2), (30, 1)] {
            assert_eq!(slots(brokers), clients);
            let of_slot = |slot| spreading.partitions_of(slot, 240, brokers).collect::<Vec<_>>();
            let shares: Vec<_> = (0..clients).map(of_slot).collect();
            assert!(shares.iter().all(|share| share.len() == 240 / clients));
            let mut all = shares.concat();
            all.sort_unstable();
            assert_eq!(all, (0..240).collect::<Vec<_>>());
        }
    }
}
