//! Makes the sink of an exact copy seek to offset 0 in partitions that have no committed offset. The runtime then
//! reports the records that have expired, which `auto.offset.reset` would skip silently.

use towpath_connect::{ConfigMap, SinkTaskContext, TopicPartition, TopicPartitionOffsets};

/// Whether the connector overrides `auto.offset.reset` with `earliest`, as the sinks of `kcctl replicate` do. Only the
/// override counts, because a task cannot see the worker's default.
pub fn may_seek_beginning(config: &ConfigMap) -> bool {
    let reset = config.get("consumer.override.auto.offset.reset");
    reset.is_some_and(|reset| reset.trim().eq_ignore_ascii_case("earliest"))
}

/// Seeks to offset 0. Call this in `open`. A later seek takes precedence.
pub fn seek_beginning(
    context: &SinkTaskContext,
    partitions: &[TopicPartition],
    committed: &TopicPartitionOffsets,
) {
    let new = partitions
        .iter()
        .filter(|partition| !committed.contains_key(*partition));
    context.seek(&new.map(|partition| (partition.clone(), 0)).collect());
}
