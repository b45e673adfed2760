//! Makes an exact copy that has no offset ask for offset 0. The runtime then reports the records that have expired, which
//! `auto.offset.reset` would skip silently.

use towpath_connect::{ConfigMap, SinkTaskContext, TopicPartition, TopicPartitionOffsets};

/// Whether the connector asks for all records, as those of `kcctl replicate` do. A task cannot see the worker's default.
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
