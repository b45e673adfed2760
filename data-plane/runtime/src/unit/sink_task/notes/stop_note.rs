//! A sink's note on when it stopped reading a partition. It tells an expired consumer group, whose sink must continue,
//! from a group that the user has deleted or replaced in order to read everything again.

use towpath_connect::TopicPartition;

/// Kafka's default `offsets.retention.minutes` is seven days. An hour is subtracted for clock skew.
const EXPIRY_MS: i64 = (7 * 24 - 1) * 3_600_000;

/// The control plane removes the notes with this prefix when the user changes the sink's offsets.
pub(super) fn key(partition: &TopicPartition) -> String {
    format!("stopped/{}/{}", partition.topic, partition.partition)
}

/// `group` is empty for the default group.
pub(super) fn text(group: &str, now_ms: i64) -> String {
    format!("{now_ms}@{group}")
}

pub(super) fn may_have_expired(text: &str, group: &str, now_ms: i64) -> bool {
    let Some((stopped_ms, noted_group)) = text.split_once('@') else {
        return false;
    };
    noted_group == group
        && stopped_ms
            .parse()
            .is_ok_and(|stopped_ms: i64| now_ms - stopped_ms >= EXPIRY_MS)
}
