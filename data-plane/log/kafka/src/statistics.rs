//! Holds the latest statistics of each Kafka client in a worker.

mod reading;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use towpath_kafka_api::{ClientOwner, ClientStatistics, RoleStatistics};
use towpath_librdkafka::{BufferUsage, Listener, TopicPartition};

use crate::config::Settings;

/// The base interval at which a client emits statistics.
const INTERVAL_MS: u32 = 10_000;
/// The number of clients for which the statistics interval grows by another `INTERVAL_MS`. A report takes 0.1 ms of
/// CPU, so 1,500 clients use less than 1% of a core.
const AT_FULL_PACE: usize = 500;
/// The upper limit of the statistics interval.
const MAX_INTERVAL_MS: u32 = 120_000;

/// The registry of live clients.
#[derive(Debug, Default)]
pub(crate) struct Statistics {
    /// The statistics of each client. A std mutex: never held across an await.
    clients: Mutex<Vec<Weak<ClientStats>>>,
}

/// The latest statistics of one client.
#[derive(Debug)]
pub(crate) struct ClientStats {
    info: ClientInfo,
    latest: Mutex<Option<Arc<ClientStatistics>>>,
    unavailable: Mutex<Unavailable>,
    /// The number of failed records, by topic.
    failures: Mutex<HashMap<Box<str>, u64>>,
    /// The reports of a producer's additional clients, kept until the producer's own next report.
    additional: Mutex<Vec<String>>,
}

/// What a consumer was waiting for at its latest report: a partition leader or its group coordinator. librdkafka
/// reports neither as an error.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unavailable {
    /// An assigned partition that has no leader.
    pub(crate) leaderless: Option<TopicPartition>,
    pub(crate) coordinator: bool,
    /// Set if the coordinator is disconnected, or its response is overdue.
    pub(crate) outage: Option<ReportedOutage>,
}

/// An outage of a group coordinator. It is measured on the reports' clock, because they queue up between polls.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReportedOutage {
    began_at_us: f64,
    reported_at_us: f64,
    received_at: Instant,
}

impl ReportedOutage {
    pub(crate) fn elapsed(self) -> Duration {
        let reported = Duration::try_from_secs_f64((self.reported_at_us - self.began_at_us) / 1e6);
        reported.unwrap_or_default() + self.received_at.elapsed()
    }
}

impl Unavailable {
    /// Applies the next report. An outage that continues keeps its start.
    fn update(&mut self, mut next: Self) {
        if let (Some(earlier), Some(outage)) = (self.outage, &mut next.outage) {
            outage.began_at_us = outage.began_at_us.min(earlier.began_at_us);
        }
        *self = next;
    }
}

/// Facts about a client that librdkafka's statistics omit or report unreliably.
#[derive(Debug)]
struct ClientInfo {
    client_id: Arc<str>,
    /// The connector and task number, or `None` if tasks share the client.
    task: Option<(Arc<str>, u32)>,
    /// Whether the consumer uses `read_committed`, in which case lag is measured up to the last stable offset.
    reads_committed: bool,
    /// The queried end offsets of paused partitions. A std mutex: held only briefly.
    ends: Mutex<HashMap<TopicPartition, i64>>,
    /// The next offsets that the consumer will return. A std mutex: held only briefly.
    positions: Mutex<HashMap<TopicPartition, i64>>,
}

impl ClientInfo {
    fn ends(&self) -> MutexGuard<'_, HashMap<TopicPartition, i64>> {
        self.ends.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn positions(&self) -> MutexGuard<'_, HashMap<TopicPartition, i64>> {
        self.positions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Statistics {
    /// Enables statistics in `settings` and returns the listener for the new client. The client stays registered until
    /// the listener is dropped.
    pub(crate) fn register(&self, settings: &mut Settings, owner: Option<&ClientOwner>) -> Arc<ClientStats> {
        let mut clients = self.clients();
        let task = owner.map(|owner| (Arc::clone(&owner.connector), owner.task));
        let wanted = settings.get("client.id").unwrap_or_default();
        let stats = Arc::new(ClientStats {
            info: ClientInfo {
                client_id: free_name(wanted, task.as_ref(), &clients),
                task,
                reads_committed: settings.get("isolation.level") == Some("read_committed"),
                ends: Mutex::default(),
                positions: Mutex::default(),
            },
            latest: Mutex::default(),
            unavailable: Mutex::default(),
            failures: Mutex::default(),
            additional: Mutex::default(),
        });
        clients.retain(|known| known.strong_count() > 0);
        clients.push(Arc::downgrade(&stats));
        settings.set("statistics.interval.ms", interval_ms(clients.len()).to_string());
        stats
    }

    /// Returns the latest statistics of all clients, in no particular order. Clients that have not reported yet are
    /// omitted.
    pub(crate) fn all(&self) -> Vec<Arc<ClientStatistics>> {
        let clients: Vec<_> = self.clients().iter().filter_map(Weak::upgrade).collect();
        clients.iter().filter_map(|stats| stats.latest()).collect()
    }

    fn clients(&self) -> MutexGuard<'_, Vec<Weak<ClientStats>>> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns `wanted`, with a numeric suffix if another client has that id, because Prometheus drops series with
/// duplicate labels. The same task's previous client, which may still be closing, is ignored.
fn free_name(wanted: &str, task: Option<&(Arc<str>, u32)>, clients: &[Weak<ClientStats>]) -> Arc<str> {
    let others = clients.iter().filter_map(Weak::upgrade);
    let taken: HashSet<Arc<str>> = others
        .filter(|other| task.is_none() || other.info.task.as_ref() != task)
        .filter(|other| other.info.client_id.starts_with(wanted))
        .map(|other| Arc::clone(&other.info.client_id))
        .collect();

    let mut name = wanted.to_owned();
    let mut number = 1_u32;
    while taken.contains(name.as_str()) {
        number += 1;
        name = format!("{wanted}-{number}");
    }
    name.into()
}

/// Returns the statistics interval for a new client, given the total number of clients.
fn interval_ms(clients: usize) -> u32 {
    let times = u32::try_from(clients.div_ceil(AT_FULL_PACE)).unwrap_or(u32::MAX);
    INTERVAL_MS.saturating_mul(times.max(1)).min(MAX_INTERVAL_MS)
}

impl ClientStats {
    pub(crate) fn latest(&self) -> Option<Arc<ClientStatistics>> {
        self.lock().clone()
    }

    /// Returns a consumer's total lag.
    pub(crate) fn lag(&self) -> Option<u64> {
        self.lock().as_ref()?.lag()
    }

    /// Returns the partitions in which a consumer waits for an open transaction, each with that transaction's offset.
    pub(crate) fn open_transactions(&self) -> Vec<(towpath_connect::TopicPartition, i64)> {
        let mut found = Vec::new();
        for topic in self.latest().iter().flat_map(|latest| &latest.topics) {
            found.extend(topic.partitions.iter().filter_map(|one| {
                let partition = towpath_connect::TopicPartition {
                    topic: Arc::clone(&topic.topic),
                    partition: one.partition,
                };
                Some((partition, one.open_transaction?))
            }));
        }
        found
    }

    /// Whether a consumer's latest report covers this many partitions, and shows no lag.
    pub(crate) fn has_no_lag_in(&self, partitions: usize) -> bool {
        self.latest().is_some_and(|latest| {
            let reported: usize = latest.topics.iter().map(|topic| topic.partitions.len()).sum();
            reported == partitions && latest.lag() == Some(0)
        })
    }

    /// Whether a consumer has connected to its coordinator several times without ever sending a heartbeat. This is the
    /// only symptom that librdkafka shows if the coordinator does not support `group.protocol=consumer`.
    pub(crate) fn never_heartbeats(&self) -> bool {
        matches!(
            self.lock().as_ref().map(|latest| &latest.role),
            Some(RoleStatistics::Consumer(own)) if own.coordinator_responses >= 3.0 && own.heartbeats.total < 1.0
        )
    }

    pub(crate) fn unavailable(&self) -> MutexGuard<'_, Unavailable> {
        self.unavailable.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The end offsets of the consumer's paused partitions.
    pub(crate) fn ends(&self) -> MutexGuard<'_, HashMap<TopicPartition, i64>> {
        self.info.ends()
    }

    fn lock(&self) -> MutexGuard<'_, Option<Arc<ClientStatistics>>> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn failures(&self) -> MutexGuard<'_, HashMap<Box<str>, u64>> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Listener for ClientStats {
    fn statistics(&self, json: &str, buffer: Option<BufferUsage>) {
        let before = self.latest();
        let additional = std::mem::take(&mut *self.additional.lock().unwrap_or_else(PoisonError::into_inner));
        let read = reading::read(
            json,
            &additional,
            buffer,
            &self.info,
            (before.as_deref(), &self.failures()),
        );
        match read {
            Ok((new, unavailable)) => {
                *self.lock() = Some(Arc::new(new));
                self.unavailable().update(unavailable);
            }
            Err(error) => {
                tracing::debug!(client = %self.info.client_id, %error, "could not parse the statistics of a Kafka client");
            }
        }
    }

    fn additional_statistics(&self, json: Vec<String>) {
        *self.additional.lock().unwrap_or_else(PoisonError::into_inner) = json;
    }

    fn positions(&self, next: HashMap<TopicPartition, i64>) {
        *self.info.positions() = next;
    }

    fn not_written(&self, topic: &str) {
        let mut failures = self.failures();
        match failures.get_mut(topic) {
            Some(count) => *count += 1,
            None => {
                failures.insert(topic.into(), 1);
            }
        }
    }
}
