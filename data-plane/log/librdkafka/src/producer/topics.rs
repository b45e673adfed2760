//! The topics that a producer knows, and which of them are still used.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::topic::ProducerTopic;
use crate::native::{Topic, TopicId};

/// The topics of a producer. Lock them before the state of any topic.
#[derive(Debug, Default)]
pub(super) struct Topics {
    entries: HashMap<Arc<str>, Entry>,
    /// Whether all new records are held, because the client is being [replaced](super::replacement).
    is_suspended: bool,
}

#[derive(Debug)]
struct Entry {
    /// The topic. Each lane that has written to it holds another reference.
    topic: Arc<ProducerTopic>,
    /// When the topic was last looked up or seen in a lane.
    used: Instant,
    id: Option<TopicId>,
}

impl Entry {
    fn is_unused(&mut self, after: Duration) -> bool {
        if Arc::strong_count(&self.topic) > 1 {
            self.used = Instant::now();
        }
        self.used.elapsed() >= after
    }
}

impl Topics {
    pub(super) fn get(&mut self, name: &str) -> Option<Arc<ProducerTopic>> {
        let entry = self.entries.get_mut(name)?;
        entry.used = Instant::now();
        Some(Arc::clone(&entry.topic))
    }

    pub(super) fn insert(&mut self, topic: ProducerTopic) -> Arc<ProducerTopic> {
        if self.is_suspended {
            topic.lock().suspend();
        }
        let topic = Arc::new(topic);
        let entry = Entry {
            topic: Arc::clone(&topic),
            used: Instant::now(),
            id: None,
        };
        self.entries.insert(Arc::clone(&topic.name), entry);
        topic
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<ProducerTopic>> {
        self.entries.values().map(|entry| &entry.topic)
    }

    pub(super) fn has_unused(&mut self, after: Duration) -> bool {
        let unused = self.entries.values_mut().map(|entry| entry.is_unused(after));
        // Visit every topic, which keeps their times of last use current.
        unused.filter(|is_unused| *is_unused).count() > 0
    }

    pub(super) fn has_stalled(&self, after: Duration) -> bool {
        self.iter()
            .any(|topic| topic.lock().stalled(after).next().is_some())
    }

    /// Returns the topics that are stalled, or in use without a known ID.
    pub(super) fn needing_id(&self, stalled_after: Duration) -> Vec<String> {
        let needs_id = |entry: &&Entry| {
            let is_new = entry.id.is_none() && Arc::strong_count(&entry.topic) > 1;
            is_new || entry.topic.lock().stalled(stalled_after).next().is_some()
        };
        let topics = self.entries.values().filter(needs_id);
        topics.map(|entry| entry.topic.name.to_string()).collect()
    }

    /// Stores the topics' IDs, and returns the topics whose ID has changed.
    pub(super) fn note_ids(&mut self, ids: HashMap<String, TopicId>) -> Vec<String> {
        let mut changed = Vec::new();
        for (name, id) in ids {
            let known = self
                .entries
                .get_mut(&*name)
                .and_then(|entry| entry.id.replace(id));
            if known.is_some_and(|known| known.contradicts(id)) {
                changed.push(name);
            }
        }
        changed
    }

    pub(super) fn suspend(&mut self) {
        self.is_suspended = true;
        self.entries
            .values()
            .for_each(|entry| entry.topic.lock().suspend());
    }

    /// Whether librdkafka has reported every record.
    pub(super) fn is_drained(&self) -> bool {
        self.entries.values().all(|entry| entry.topic.lock().is_drained())
    }

    /// Gives the topics their handles in a new client, and forgets the unused ones.
    pub(super) fn rebind(&mut self, unused_after: Duration, handle: impl Fn(&str) -> Option<Topic>) {
        self.entries
            .retain(|_, entry| !(entry.is_unused(unused_after) && entry.topic.lock().is_empty()));
        for (name, entry) in &self.entries {
            let native = handle(name).expect("the previous client has accepted the name");
            entry.topic.lock().rebind(native);
        }
    }

    /// Ends the suspension. The caller must resume each returned topic.
    pub(super) fn resume(&mut self) -> impl Iterator<Item = &Arc<ProducerTopic>> {
        self.is_suspended = false;
        self.iter()
    }
}
