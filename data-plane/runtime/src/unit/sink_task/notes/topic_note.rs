//! The stored form of a sink's note on a partition, and the records that count as lost if the topic is deleted.
//! Performs no I/O.

use std::fmt;

use towpath_connect::TopicPartition;
use towpath_kafka_api::{LossCause, LostRecords, SinkPosition};

/// The prefix of a note's topic ID once a copy has seen the topic's deletion. After that, only a recreation of the
/// topic is reported.
pub(super) const DELETED: &str = "deleted-";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TopicNote {
    pub(super) topic_id: String,
    /// The last task's final position. `None` once a later task has committed past it.
    pub(super) position: Option<SinkPosition>,
}

impl TopicNote {
    pub(super) fn key(partition: &TopicPartition) -> String {
        format!("topic/{}/{}", partition.topic, partition.partition)
    }

    pub(super) fn parse(key: &str, text: &str) -> Option<(TopicPartition, Self)> {
        let (topic, number) = key.strip_prefix("topic/")?.rsplit_once('/')?;
        let partition = TopicPartition {
            topic: topic.into(),
            partition: number.parse().ok()?,
        };

        let (offsets, topic_id) = text.split_once('@')?;
        let offsets: Vec<_> = offsets
            .split(',')
            .map_while(|offset| offset.parse::<i64>().ok())
            .collect();
        let position = match offsets[..] {
            [records_end, next, log_end, ..] => Some(SinkPosition {
                next,
                records_end,
                log_end,
            }),
            _ => None,
        };

        Some((
            partition,
            Self {
                topic_id: topic_id.to_owned(),
                position,
            },
        ))
    }

    pub(super) fn lost_with_topic(&self, partition: &TopicPartition) -> LostRecords {
        let SinkPosition { next, log_end, .. } = self.position.unwrap_or_default();
        LostRecords {
            partition: partition.clone(),
            topic_id: Some(self.topic_id.clone()),
            offsets: next..log_end.max(next),
            cause: if next < log_end {
                LossCause::TopicDeleted
            } else {
                LossCause::UnknownTopicEnd
            },
        }
    }
}

impl fmt::Display for TopicNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(SinkPosition {
            next,
            records_end,
            log_end,
        }) = self.position
        {
            write!(f, "{records_end},{next},{log_end}")?;
        }
        write!(f, "@{}", self.topic_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_note_is_a_known_loss_only_if_the_sink_was_behind() {
        for (text, offsets, cause) in [
            ("@0a/east", 0..0, LossCause::UnknownTopicEnd),
            ("3,4,4@0a/east", 4..4, LossCause::UnknownTopicEnd),
            ("3,4,0@0a/east", 4..4, LossCause::UnknownTopicEnd),
            ("3,4,9@0a/east", 4..9, LossCause::TopicDeleted),
        ] {
            let (partition, note) = TopicNote::parse("topic/a.b/2", text).unwrap();
            assert_eq!(
                [TopicNote::key(&partition), note.to_string()],
                ["topic/a.b/2", text]
            );
            let lost = note.lost_with_topic(&partition);
            assert_eq!((lost.offsets, lost.cause), (offsets, cause), "{text}");
        }
    }
}
