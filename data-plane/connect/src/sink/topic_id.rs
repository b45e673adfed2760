//! Compares a topic ID that was stored with an offset to the current one.

/// Why a topic's [ID](super::SinkTaskContext::topic_id) has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicChange {
    /// The topic was deleted and recreated, so the stored offsets no longer apply to it.
    Recreated,
    /// The topic is in another Kafka cluster, which may be a mirror with the same offsets.
    OtherCluster,
}

impl TopicChange {
    /// Returns `None` if both IDs name the same topic.
    pub fn between(stored: &str, current: &str) -> Option<Self> {
        let [(old_topic, old_cluster), (topic, cluster)] =
            [stored, current].map(|id| id.split_once('/').unwrap_or((id, "")));
        if old_topic == topic {
            None
        } else if old_cluster == cluster || old_cluster.is_empty() || cluster.is_empty() {
            Some(Self::Recreated)
        } else {
            Some(Self::OtherCluster)
        }
    }
}
