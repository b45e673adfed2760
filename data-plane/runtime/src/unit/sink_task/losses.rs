//! Reports the records that Kafka deleted before the sink read them.

use towpath_connect::{
    Finding, FindingKind, Gap, GapScope, Severity, SinkTaskContext, TopicPartitionOffsets,
};
use towpath_kafka_api::{LossCause, LostRecords};
use tracing::warn;

use crate::unit::supervise::UnitContext;

const RETENTION_FIX: &str = "increase the topic's `retention.ms` or `retention.bytes`";
const DELETION_FIX: &str = "if records were written shortly before the deletion, or while the sink was not running, \
                            send them again";

/// Reports a loss for each offset that the task had stored for a topic that was since deleted. Skips the partitions in
/// `committed`: Kafka deletes a group's offsets with the topic, so a committed offset means that another task has run
/// since the deletion and reported any loss.
pub(super) fn report_recreated(
    context: &UnitContext,
    requests: &SinkTaskContext,
    committed: &TopicPartitionOffsets,
    cause: LossCause,
) {
    for (partition, offset) in requests.take_recreated() {
        if !committed.contains_key(&partition) {
            report_loss(
                context,
                requests,
                &LostRecords {
                    topic_id: requests.topic_id(&partition.topic),
                    partition,
                    offsets: offset..offset,
                    cause,
                },
            );
        }
    }
}

pub(super) fn report_loss(context: &UnitContext, requests: &SinkTaskContext, lost: &LostRecords) {
    warn!(topic = %lost.partition.topic, partition = lost.partition.partition, offset = lost.offsets.start, "{lost}");
    // Add no finding for a sink that checks its own delivery, because it reports the gap itself until it has reloaded
    // the tables.
    if context.handling.checks_own_delivery {
        return;
    }

    let (cause, severity, fix) = match lost.cause {
        LossCause::Retention | LossCause::RetentionAndReset => {
            ("retention", Severity::Degraded, RETENTION_FIX)
        }
        LossCause::RecordOrMarker => ("record-or-marker", Severity::Notice, RETENTION_FIX),
        LossCause::TopicDeleted => ("topic-deleted", Severity::Degraded, ""),
        // Use the higher severity only if the sink keeps a copy, because only then can a verification decide whether
        // records were lost.
        LossCause::UnknownTopicEnd if requests.keeps_copy() => ("topic-deleted", Severity::Degraded, ""),
        LossCause::UnknownTopicEnd | LossCause::ReadTopicDeleted => {
            ("topic-end", Severity::Notice, DELETION_FIX)
        }
    };

    let finding = Finding::new(FindingKind::RecordsLost, severity, lost.to_string(), fix);
    let scope = GapScope::Partition(lost.partition.topic.to_string(), lost.partition.partition);
    // Identify the loss by topic ID and offsets, because the same loss is detected at every assignment until a later
    // offset is committed.
    let topic_id = lost.topic_id.as_deref().unwrap_or_default();
    let occurrence = format!("{topic_id} {} {}", lost.offsets.start, lost.offsets.end);
    context
        .monitor
        .record_gaps(finding.with_gaps(cause, [Gap::new(scope, occurrence)]));
}
