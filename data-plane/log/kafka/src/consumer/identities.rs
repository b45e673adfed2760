//! Remembers the ID under which a consumer first saw each topic, and what has become of that topic. It does no I/O.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use towpath_librdkafka::{TopicDescription, TopicDescriptions};

/// The state of the topic that the consumer first saw under a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicState {
    Exists,
    /// The topic was absent from one metadata response. It may not be deleted: a broker also omits a new topic that it
    /// has not learned of yet.
    Missing,
    Deleted,
    Recreated,
}

type Topics = HashMap<String, (TopicDescription, TopicState)>;

/// The ID and state of every topic that the consumer has ever subscribed to. Entries are never removed, because
/// librdkafka can also remember a topic for the consumer's lifetime. Clones share the entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct Identities {
    topics: Arc<Mutex<Topics>>,
    cluster_id: Arc<OnceLock<String>>,
}

impl Identities {
    pub(crate) fn note_found(&self, found: &TopicDescriptions) {
        let mut topics = self.lock();
        for (name, found) in found {
            let (known, state) = topics.entry(name.clone()).or_insert((*found, TopicState::Exists));
            if *state == TopicState::Recreated || known.id.contradicts(found.id) {
                *state = TopicState::Recreated;
            } else {
                *known = *found;
                *state = TopicState::Exists;
            }
        }
    }

    /// Records that the topics selected by `is_missing` were absent from a metadata response.
    pub(crate) fn note_missing(&self, is_missing: impl Fn(&str) -> bool) {
        for (_, (_, state)) in self.lock().iter_mut().filter(|(name, _)| is_missing(name)) {
            *state = match *state {
                TopicState::Exists => TopicState::Missing,
                TopicState::Missing | TopicState::Deleted => TopicState::Deleted,
                TopicState::Recreated => TopicState::Recreated,
            };
        }
    }

    /// Returns the names of the topics in this state, sorted.
    pub(crate) fn names(&self, wanted: TopicState) -> Vec<String> {
        let topics = self.lock();
        let selected = topics.iter().filter(|(_, (_, state))| *state == wanted);
        let mut names: Vec<_> = selected.map(|(name, _)| name.clone()).collect();
        names.sort_unstable();
        names
    }

    /// Returns the topic's state. A topic that was never described counts as existing.
    pub(super) fn state(&self, topic: &str) -> TopicState {
        self.lock()
            .get(topic)
            .map_or(TopicState::Exists, |(_, state)| *state)
    }

    pub(super) fn id(&self, topic: &str) -> Option<String> {
        self.lock().get(topic)?.0.id.to_hex()
    }

    /// Records the cluster ID. As with a topic's ID, only the first one is kept.
    pub(super) fn note_cluster(&self, cluster_id: String) {
        self.cluster_id.get_or_init(|| cluster_id);
    }

    pub(super) fn qualified_id(&self, topic: &str) -> Option<String> {
        Some(crate::topic_ids::qualified(
            &self.id(topic)?,
            self.cluster_id.get()?,
        ))
    }

    pub(super) fn partition_count(&self, topic: &str) -> Option<usize> {
        Some(self.lock().get(topic)?.0.partitions)
    }

    fn lock(&self) -> MutexGuard<'_, Topics> {
        self.topics.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
