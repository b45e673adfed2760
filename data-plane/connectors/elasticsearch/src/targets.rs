//! Caches the target index or data stream of each topic.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_connect::{SinkRecord, Topic};

use crate::naming::{Naming, Target};

/// The maximum number of topics whose target is cached.
const MAX_KNOWN_TOPICS: usize = 10_000;

#[derive(Debug, Default)]
pub(crate) struct Targets {
    known: HashMap<(Topic, Topic), Arc<Target>>,
    /// The previous record's target. Consecutive records usually have the same topic.
    last: Option<(Topic, Topic, Arc<Target>)>,
}

impl Targets {
    /// Returns a record's target, or `None` if topics are mapped to existing resources and its topic has no mapping.
    pub(crate) fn for_record(&mut self, naming: &Naming, record: &SinkRecord) -> Option<Arc<Target>> {
        let topic = &record.record.topic;
        let original = record.original_topic();
        if let Some((last_topic, last_original, target)) = &self.last
            && Arc::ptr_eq(last_topic, topic)
            && Arc::ptr_eq(last_original, original)
        {
            return Some(Arc::clone(target));
        }

        let key = (Arc::clone(topic), Arc::clone(original));
        let target = match self.known.get(&key) {
            Some(target) => Arc::clone(target),
            None => {
                let target = Arc::new(naming.target(topic, original)?);
                if self.known.len() >= MAX_KNOWN_TOPICS {
                    self.known.clear();
                }
                self.known.insert(key, Arc::clone(&target));
                target
            }
        };

        self.last = Some((Arc::clone(topic), Arc::clone(original), Arc::clone(&target)));
        Some(target)
    }
}
