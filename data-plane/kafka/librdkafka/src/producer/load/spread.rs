//! Adds clients while requests queue on their connections, and divides the partitions among them.
//!
//! Each partition has a fixed slot. It uses the first client until the client of its slot has described its topic, and
//! changes clients only while it has no record in librdkafka, which keeps its order. A
//! [replacement](crate::producer::replacement) removes the additional clients.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use super::meter::Period;
use crate::native::Topic;
use crate::producer::clients::Native;
use crate::producer::metadata::Metadata;
use crate::producer::topic::ProducerTopic;
use crate::producer::{Shared, replacement};

/// The interval between decisions. At most one client is added in each, because managed services limit the rate of new
/// connections.
const PERIOD: Duration = Duration::from_millis(500);
const MOST_CLIENTS: usize = 8;
/// Clients are added only while they and the first one have at most this many connections to brokers together.
const MOST_CONNECTIONS: usize = 24;
/// An additional client gets no more topics once they have this many partitions, each of which costs memory.
const MOST_PARTITIONS: usize = 2500;
/// A period with fewer produce requests is quiet.
const BUSY_REQUESTS: u32 = 20;
/// A client is added if a request waits this long behind others, on average.
const LONG_QUEUE: Duration = Duration::from_millis(10);
/// Larger requests queue for bandwidth, not for replication.
const LARGE_REQUEST_BYTES: usize = 256 << 10;
/// The additional clients are closed after this long without a busy period.
const CLOSE_AFTER: Duration = Duration::from_secs(300);
/// The additional clients are removed if one is disconnected while a partition waits this long for no other reason.
/// By then Kafka has replaced a leader that has crashed.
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

    /// Completes a move, and returns whether there was one. Call it only while librdkafka has none of the records.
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
    /// Whether the topic has got records since the last period.
    pub(in crate::producer) is_active: bool,
}

impl Spreading {
    pub(in crate::producer) fn new() -> Self {
        static TOPICS: AtomicUsize = AtomicUsize::new(0);
        Self {
            first_slot: TOPICS.fetch_add(1, Ordering::Relaxed) % MOST_CLIENTS,
            is_attached: [false; MOST_CLIENTS],
            is_active: false,
        }
    }

    /// Returns whether any client was attached.
    pub(in crate::producer) fn detach(&mut self) -> bool {
        std::mem::take(&mut self.is_attached).contains(&true)
    }

    /// Returns the partitions of a slot. Consecutive partitions usually have different leaders, so a slot gets as many
    /// in a row as there are brokers.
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

/// What the task of [`adapt`] remembers between periods.
struct Adapter {
    last_busy: Instant,
    next_attempt: Instant,
    /// For each slot, the partition counts of the topics that its client knows.
    known: [HashMap<Arc<str>, usize>; MOST_CLIENTS],
}

pub(super) async fn adapt(shared: Weak<Shared>) {
    let mut adapter = Adapter {
        last_busy: Instant::now(),
        next_attempt: Instant::now(),
        known: Default::default(),
    };
    loop {
        tokio::time::sleep(PERIOD).await;
        let Some(shared) = shared.upgrade() else { return };
        let period = shared.load.state().totals.take_period();
        let has_several = shared.clients().len() > 1;
        if has_several && has_stranded_partition(&shared) {
            tracing::warn!(
                "an additional Kafka client of a producer cannot connect; continuing with one client"
            );
            adapter.next_attempt = Instant::now() + CONNECT_BACKOFF;
            shared.begin_purge();
            continue;
        }
        if period.requests < BUSY_REQUESTS || shared.load.brokers.load(Ordering::Relaxed) == 0 {
            if has_several && adapter.last_busy.elapsed() >= CLOSE_AFTER {
                adapter.last_busy = Instant::now();
                replacement::request(&shared);
            }
            continue;
        }
        adapter.last_busy = Instant::now();
        if has_several || is_queueing(period) {
            let step = move || {
                adapter.step(&shared, period);
                adapter
            };
            let Ok(stepped) = tokio::task::spawn_blocking(step).await else {
                return;
            };
            adapter = stepped;
        }
    }
}

/// A broker may refuse the connection of an additional client, for example because of a limit.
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

impl Adapter {
    fn step(&mut self, shared: &Shared, period: Period) {
        let brokers = shared.load.brokers.load(Ordering::Relaxed).max(1);
        let take_activity =
            |topic: &&Arc<ProducerTopic>| std::mem::take(&mut topic.lock().spreading.is_active);
        let active: Vec<_> = shared.topics().iter().filter(take_activity).cloned().collect();
        let count = shared.clients().len();
        let is_due = is_queueing(period) && count < slots(brokers) && Instant::now() >= self.next_attempt;
        if let Some(topic) = active.first().filter(|_| is_due) {
            self.known[count].clear();
            if let Err(reason) = add_client(shared, count, &topic.name) {
                tracing::warn!(
                    reason,
                    "could not add a Kafka client to a busy producer; continuing without it"
                );
                self.next_attempt = Instant::now() + CONNECT_BACKOFF;
            }
        }
        for (slot, native) in shared.clients().iter().enumerate().skip(1) {
            let handles = self.new_handles(&active, (slot, native), brokers);
            if !handles.is_empty() {
                attach(shared, handles, (slot, native), brokers);
            }
        }
    }

    /// Creates handles in a slot's client for the topics that have partitions in that slot and are not attached yet.
    fn new_handles(
        &mut self,
        active: &[Arc<ProducerTopic>],
        (slot, native): (usize, &Arc<Native>),
        brokers: usize,
    ) -> Vec<(Arc<ProducerTopic>, Topic)> {
        let known = &mut self.known[slot];
        let (mut total, mut handles) = (known.values().sum::<usize>(), Vec::new());
        for topic in active {
            let state = topic.lock();
            let (count, spreading) = (state.partition_count(), &state.spreading);
            let is_wanted = !spreading.is_attached[slot]
                && spreading.partitions_of(slot, count, brokers).next().is_some();
            drop(state);
            if is_wanted && (total < MOST_PARTITIONS || known.contains_key(&topic.name)) {
                total = total + count - known.insert(Arc::clone(&topic.name), count).unwrap_or(0);
                let handle = Topic::new(&native.client, &topic.name);
                handles.extend(handle.map(|handle| (Arc::clone(topic), handle)));
            }
        }
        handles
    }
}

/// The client joins only once it has logged in. It describes `topic` for that, because a request without a topic would
/// make it cache the whole cluster's metadata.
fn add_client(shared: &Shared, slot: usize, topic: &str) -> Result<(), String> {
    let native = shared.new_client().map_err(|error| error.to_string())?;
    let topic = Topic::new(&native.client, topic).ok_or("the topic's name is invalid")?;
    Metadata::of_topic(&topic, REQUEST_TIMEOUT).map_err(|code| code.to_string())?;
    let _no_replacement = shared.topics();
    let clients = shared.clients();
    if clients.len() == slot {
        tracing::debug!(client = %native.client.name(), slot, "added a Kafka client to a busy producer");
        shared.set_clients(clients.iter().cloned().chain([native]).collect());
    }
    Ok(())
}

/// Moves only the partitions that the client has seen, because it would reject the records of others.
fn attach(
    shared: &Shared,
    handles: Vec<(Arc<ProducerTopic>, Topic)>,
    (slot, native): (usize, &Arc<Native>),
    brokers: usize,
) {
    let Ok(metadata) = Metadata::of_known_topics(&native.client, REQUEST_TIMEOUT) else {
        return;
    };
    let _no_replacement = shared.topics();
    if !shared.clients().iter().any(|client| Arc::ptr_eq(client, native)) {
        return;
    }
    for (topic, handle) in handles {
        let count = metadata.partitions(&topic.name).map_or(0, <[_]>::len);
        let (mut state, handle) = (topic.lock(), Arc::new(handle));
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
            let of_slot = |slot| Vec::from_iter(spreading.partitions_of(slot, 240, brokers));
            let shares = Vec::from_iter((0..clients).map(of_slot));
            assert!(shares.iter().all(|share| share.len() == 240 / clients));
            let mut all = shares.concat();
            all.sort_unstable();
            assert_eq!(all, Vec::from_iter(0..240));
        }
    }
}
