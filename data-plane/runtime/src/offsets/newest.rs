//! Chooses the latest offset of a source partition among those in Kafka and in the control plane.

use towpath_connect::{OffsetMap, Topic};
use towpath_types::Epoch;

use super::KeptOffsets;
use super::topic_form::TopicOffsets;

/// An offset and where it was found.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Newest<'a> {
    pub(crate) offset: &'a OffsetMap,
    pub(crate) is_in_kafka: bool,
}

/// Returns a partition's latest offset. `topics` must list the connector's own topic before the worker's.
pub(crate) fn newest<'a>(
    topics: &'a [(Topic, TopicOffsets)],
    kept: &'a KeptOffsets,
    partition: &OffsetMap,
) -> Option<Newest<'a>> {
    let in_kafka = in_topics(topics, partition);
    let here = || {
        let offset = kept.get(partition)?;
        Some(Newest {
            offset,
            is_in_kafka: false,
        })
    };
    let there = |(offset, _): (&'a OffsetMap, Option<Epoch>)| Newest {
        offset,
        is_in_kafka: true,
    };

    let Some(marks) = &kept.in_kafka else {
        // Prefer the control plane's offset. Towpath never wrote this connector's offsets to Kafka, so any offset in
        // Kafka is an older one from Kafka Connect.
        return here().or(in_kafka.map(there));
    };

    let newer_here = marks.newer_here.get(partition);
    let is_reset = |(topic, offsets): &(Topic, TopicOffsets)| {
        marks.topics.first().is_some_and(|used| **used == **topic) && offsets.is_deleted(partition)
    };
    match (newer_here, in_kafka) {
        (Some(epoch), Some((offset, Some(written)))) if written > *epoch => Some(there((offset, None))),
        // The control plane's change is newer, so it wins even if it deleted the offset.
        (Some(_), _) => here(),
        (None, Some(found)) => Some(there(found)),
        // Kafka has a tombstone, so the offset was reset through Kafka Connect.
        (None, None) if topics.iter().any(is_reset) => None,
        // Fall back to the control plane's copy, so that losing the topic does not restart the source from the
        // beginning.
        (None, None) => here(),
    }
}

/// Finds a partition's offset in the topics. As in Kafka Connect, the first topic with an offset wins. If Towpath wrote
/// to both topics, the later epoch wins instead, because the connector's own topic may have been unused for a while.
fn in_topics<'a>(
    topics: &'a [(Topic, TopicOffsets)],
    partition: &OffsetMap,
) -> Option<(&'a OffsetMap, Option<Epoch>)> {
    let found = topics
        .iter()
        .filter_map(|(_, offsets)| offsets.get_with_epoch(partition));
    found.reduce(|first, other| match (first.1, other.1) {
        (Some(before), Some(later)) if later > before => other,
        _ => first,
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::super::KafkaOffsetMarks;
    use super::super::topic_form::{header, key, value};
    use super::*;
    use towpath_kafka_api::{CompactedRecord, CompactedTopic};

    fn partition() -> OffsetMap {
        OffsetMap::new().with("p", 1)
    }

    fn offset(n: i64) -> OffsetMap {
        OffsetMap::new().with("n", n)
    }

    /// Returns a topic with one offset. An `epoch` of `None` means that Kafka Connect wrote it.
    fn topic(n: i64, epoch: Option<u64>) -> (Topic, TopicOffsets) {
        let record = CompactedRecord {
            value: value(&offset(n)),
            headers: epoch.map(|epoch| header(Epoch(epoch))).into_iter().collect(),
        };
        let all: CompactedTopic = [(key("c", Some(&partition())), Some(record))].into();
        ("offsets".into(), TopicOffsets::read("c", &all).unwrap())
    }

    fn kept(n: Option<i64>, newer_here: Option<u64>) -> KeptOffsets {
        KeptOffsets {
            notes: Default::default(),
            offsets: n.map(|n| (partition(), offset(n))).into_iter().collect(),
            in_kafka: Some(KafkaOffsetMarks {
                newer_here: newer_here
                    .map(|epoch| (partition(), Epoch(epoch)))
                    .into_iter()
                    .collect(),
                topics: vec!["offsets".to_owned()],
                ..KafkaOffsetMarks::default()
            }),
        }
    }

    fn found(topics: &[(Topic, TopicOffsets)], kept: &KeptOffsets) -> Option<i64> {
        newest(topics, kept, &partition()).map(|newest| newest.offset.get_long("n").unwrap())
    }

    #[test]
    fn offset_with_the_later_epoch_wins_in_either_store() {
        let topics = [topic(10, Some(5))];
        assert_eq!(
            found(&topics, &kept(Some(7), Some(4))),
            Some(10),
            "exactly-once came later"
        );
        assert_eq!(
            found(&topics, &kept(Some(7), Some(6))),
            Some(7),
            "at-least-once came later"
        );
        assert_eq!(found(&topics, &kept(None, Some(6))), None, "which has deleted it");
        assert_eq!(
            found(&topics, &kept(Some(7), None)),
            Some(10),
            "a copy is never newer"
        );
    }

    #[test]
    fn kafka_connect_offset_overrides_only_a_copied_control_plane_offset() {
        let topics = [topic(10, None)];
        assert_eq!(found(&topics, &kept(Some(7), None)), Some(10));
        assert_eq!(found(&topics, &kept(Some(7), Some(0))), Some(7));
        let unmarked = KeptOffsets {
            in_kafka: None,
            ..kept(Some(7), None)
        };
        assert_eq!(found(&topics, &unmarked), Some(7));
        assert_eq!(found(&topics, &KeptOffsets::default()), Some(10));
    }

    #[test]
    fn offset_reset_in_kafka_connect_invalidates_the_control_plane_copy() {
        let tombstone: CompactedTopic = [(key("c", Some(&partition())), None)].into();
        let reset = |name: &str| [(Topic::from(name), TopicOffsets::read("c", &tombstone).unwrap())];
        assert_eq!(found(&reset("offsets"), &kept(Some(7), None)), None);
        assert_eq!(
            found(&reset("offsets"), &kept(Some(7), Some(1))),
            Some(7),
            "set here since"
        );
        assert_eq!(
            found(&reset("other"), &kept(Some(7), None)),
            Some(7),
            "not where the copy is from"
        );
    }

    #[test]
    fn control_plane_copy_is_used_when_kafka_has_no_offset() {
        assert_eq!(found(&[], &kept(Some(7), None)), Some(7));
    }

    #[test]
    fn connector_offsets_topic_takes_precedence_unless_stale() {
        let nothing = kept(None, None);
        assert_eq!(found(&[topic(1, Some(5)), topic(2, Some(5))], &nothing), Some(1));
        assert_eq!(found(&[topic(1, None), topic(2, Some(5))], &nothing), Some(1));
        assert_eq!(found(&[topic(1, Some(4)), topic(2, Some(5))], &nothing), Some(2));
        let empty = ("own".into(), TopicOffsets::default());
        assert_eq!(found(&[empty, topic(2, None)], &nothing), Some(2));
        assert_eq!(Bytes::from("7"), header(Epoch(7)).1.unwrap());
    }
}
