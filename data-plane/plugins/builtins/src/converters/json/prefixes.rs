//! Caches the start of each topic's envelopes, up to the payload. The messages of a topic almost always start the same
//! way.

use indexmap::IndexMap;
use towpath_connect::SchemaRef;

use super::layout::{LearnThrottle, StructLayout};

/// The bytes before an envelope's payload, and the schema parsed from them.
#[derive(Debug)]
pub(super) struct Prefix {
    pub(super) text: Box<[u8]>,
    pub(super) schema: Option<SchemaRef>,
    pub(super) layout: Option<StructLayout>,
}

#[derive(Debug, Default)]
struct Learned {
    prefix: Option<Prefix>,
    throttle: LearnThrottle,
}

#[derive(Debug)]
pub(super) struct Prefixes {
    limit: usize,
    by_topic: IndexMap<Box<str>, Learned, foldhash::fast::RandomState>,
    /// The index of the topic of the current message.
    current: usize,
}

impl Prefixes {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            by_topic: IndexMap::default(),
            current: 0,
        }
    }

    /// Selects the entry for the topic of the message that is about to be read.
    #[inline]
    pub(super) fn select(&mut self, topic: &str) {
        let current = self.by_topic.get_index(self.current);
        if current.is_none_or(|(current, _)| **current != *topic) {
            self.current = self.by_topic.get_index_of(topic).unwrap_or_else(|| {
                // The topics beyond the limit share one entry.
                let key = if self.by_topic.len() < self.limit {
                    topic
                } else {
                    ""
                };
                let entry = self.by_topic.entry(key.into());
                let index = entry.index();
                entry.or_default();
                index
            });
        }
    }

    #[inline]
    pub(super) fn current(&self) -> Option<&Prefix> {
        self.by_topic.get_index(self.current)?.1.prefix.as_ref()
    }

    /// Resets the throttle after the current message's schema had to be parsed, because learning the prefix costs less
    /// than parsing the schema again.
    pub(super) fn note_parse(&mut self) {
        if let Some((_, learned)) = self.by_topic.get_index_mut(self.current) {
            learned.throttle = LearnThrottle::default();
        }
    }

    /// Notes that the current message did not match its topic's cached prefix, and replaces that prefix if the throttle
    /// allows it.
    pub(super) fn note_miss(&mut self, text: &str, schema: Option<&SchemaRef>) {
        if let Some((_, learned)) = self.by_topic.get_index_mut(self.current)
            && learned.throttle.record_miss()
        {
            learned.prefix = Some(Prefix {
                text: text.as_bytes().into(),
                schema: schema.cloned(),
                layout: schema.and_then(StructLayout::for_schema),
            });
        }
    }
}
