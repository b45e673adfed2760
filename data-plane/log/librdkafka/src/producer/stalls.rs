//! Finds out why a partition gets no delivery reports. librdkafka retries such errors without reporting them.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::TopicConfig;
use super::metadata::{Metadata, PartitionMetadata};
use super::topic::ProducerTopic;
use super::{BatchProducer, Shared, limits};

/// How long a partition may wait for a report before its cause is looked up.
const STALLED_AFTER: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the causes stay valid without another check.
const CURRENT_FOR: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of topics that are looked up in one check.
const TOPICS_PER_CHECK: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Stalls {
    checked: Option<Instant>,
    is_asking: bool,
    /// The known causes, by topic.
    causes: BTreeMap<Arc<str>, String>,
    /// The number of lookups so far, used to rotate the lookups through the stalled topics.
    lookups: usize,
}

impl BatchProducer {
    /// Returns a cause that a recent [`Lane::stall`](super::Lane::stall) call found, even if the records have failed
    /// since.
    pub fn last_stall(&self) -> Option<String> {
        let stalls = self.shared.stalls();
        let is_current = stalls.checked.is_some_and(|at| at.elapsed() < CURRENT_FOR);
        stalls.causes.values().next().filter(|_| is_current).cloned()
    }
}

impl Shared {
    fn stalls(&self) -> MutexGuard<'_, Stalls> {
        self.stalls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn has_stall_cause(&self) -> bool {
        !self.stalls().causes.is_empty()
    }

    /// Returns the cause of a stall in a topic for which `is_relevant` holds. It is looked up in the background.
    pub(super) fn stall(self: &Arc<Self>, is_relevant: impl Fn(&str) -> bool) -> Option<String> {
        let mut stalls = self.stalls();
        if stalls.checked.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL) {
            stalls.checked = Some(Instant::now());
            self.check_stalls(&mut stalls);
        }
        let mut causes = stalls.causes.iter();
        causes.find_map(|(topic, cause)| is_relevant(topic).then(|| cause.clone()))
    }

    fn check_stalls(self: &Arc<Self>, stalls: &mut Stalls) {
        let is_stalled = |topic: &&Arc<ProducerTopic>| topic.lock().stalled(STALLED_AFTER).next().is_some();
        let topics = self.topics();
        let stalled = topics.iter().filter(is_stalled);
        let stalled: BTreeMap<_, _> = stalled.map(|topic| (&topic.name, topic)).collect();
        stalls.causes.retain(|name, _| stalled.contains_key(name));
        if stalled.is_empty() || std::mem::replace(&mut stalls.is_asking, true) {
            return;
        }
        let rotated = stalled.values().cycle().skip(stalls.lookups % stalled.len());
        let asked = rotated.take(stalled.len().min(TOPICS_PER_CHECK));
        let asked: Vec<_> = asked.map(|topic| Arc::clone(topic)).collect();
        stalls.lookups += asked.len();
        let shared = Arc::clone(self);
        let _detached = tokio::task::spawn_blocking(move || shared.look_up_causes(&asked));
    }

    fn look_up_causes(&self, topics: &[Arc<ProducerTopic>]) {
        for topic in topics {
            let Ok(metadata) = Metadata::of_topic(&topic.native(), REQUEST_TIMEOUT) else {
                // No broker responds. Clear the causes, because the connection error already explains the stall.
                self.stalls().causes.clear();
                break;
            };
            match self.find_cause(topic, &metadata) {
                Some(cause) => self.stalls().causes.insert(Arc::clone(&topic.name), cause),
                None => self.stalls().causes.remove(&topic.name),
            };
        }
        self.stalls().is_asking = false;
    }

    fn find_cause(&self, topic: &ProducerTopic, metadata: &Metadata) -> Option<String> {
        let name = &topic.name;
        let all = metadata.partitions(name).ok()?;
        let stalled: Vec<_> = topic.lock().stalled(STALLED_AFTER).collect();
        let partitions = all.iter().filter(|partition| stalled.contains(&partition.id));
        let worst = partitions.min_by_key(|partition| (partition.leader.is_some(), partition.in_sync))?;
        let PartitionMetadata {
            id,
            replicas,
            in_sync,
            ..
        } = *worst;

        let partition = format!("partition {id} of topic \"{name}\"");
        if worst.leader.is_none() {
            return Some(format!(
                "{partition} has no leader: start a broker that has one of its replicas"
            ));
        }
        if in_sync >= replicas || !limits::waits_for_replicas(&self.config) {
            return None;
        }

        topic.lock().mark_described(worst.leader);
        let config = self
            .topic_configs(std::slice::from_ref(name), REQUEST_TIMEOUT)
            .remove(name);
        let read = |config: TopicConfig| config.get("min.insync.replicas")?.parse::<i32>().ok();
        let requirement = match config.and_then(read) {
            Some(least) if in_sync >= least => return None,
            Some(least) => format!("`min.insync.replicas` is {least}"),
            None => "`min.insync.replicas` probably requires more".to_owned(),
        };
        Some(format!(
            "{partition} has {in_sync} of {replicas} replicas in sync, and {requirement}: restore the brokers that \
             have the other replicas"
        ))
    }
}
