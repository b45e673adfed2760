//! Reports the records that Kafka deleted before the sink read them.

use towpath_connect::{Finding, FindingKind, Gap, GapScope, Severity, TopicPartitionOffsets};
use towpath_kafka_api::{LossCause, LostRecords};
use tracing::warn;

use super::SinkLoop;

const RETENTION_FIX: &str = "increase the topic's `retention.ms` or `retention.bytes`";
const DELETION_FIX: &str = "if records were written shortly before the deletion, or while the sink was not running, \
                            send them again";

impl SinkLoop {
    /// Reports the losses that the consumer has found, and returns whether there were any.
    pub(super) fn collect_losses(&mut self) -> bool {
        let losses = self.consumer.take_lost_records();
        for lost in &losses {
            self.report_loss(lost);
            self.update_note_after(lost);
        }
        !losses.is_empty()
    }

    /// Reports all known losses now, including those that the plugin has found.
    pub(super) fn collect_gaps(&mut self) {
        self.collect_losses();
        self.collect_plugin_findings();
    }

    /// Reports the task's stored offsets in deleted topics. Kafka deletes the group's offsets with a topic, so a partition
    /// in `committed` has since had a task that reported its loss, if there was one.
    pub(super) fn report_recreated(&self, committed: &TopicPartitionOffsets, cause: LossCause) {
        for (partition, offset) in self.task.requests.take_recreated() {
            if !committed.contains_key(&partition) {
                self.report_loss(&LostRecords {
                    topic_id: self.task.requests.topic_id(&partition.topic),
                    partition,
                    offsets: offset..offset,
                    cause,
                });
            }
        }
    }

    pub(super) fn report_loss(&self, lost: &LostRecords) {
        warn!(topic = %lost.partition.topic, partition = lost.partition.partition, offset = lost.offsets.start, "{lost}");
        // The sink reports the gap itself, until it has loaded the tables again.
        if self.context.handling.checks_own_delivery {
            return;
        }

        let (cause, severity, fix) = match lost.cause {
            LossCause::Retention | LossCause::RetentionAndReset => {
                ("retention", Severity::Degraded, RETENTION_FIX)
            }
            LossCause::RecordOrMarker => ("record-or-marker", Severity::Notice, RETENTION_FIX),
            LossCause::TopicDeleted => ("topic-deleted", Severity::Degraded, ""),
            // A verification can decide whether records were lost only if the sink keeps a copy.
            LossCause::UnknownTopicEnd if self.task.requests.keeps_copy() => {
                ("topic-deleted", Severity::Degraded, "")
            }
            LossCause::UnknownTopicEnd | LossCause::ReadTopicDeleted => {
                ("topic-end", Severity::Notice, DELETION_FIX)
            }
        };

        let finding = Finding::new(FindingKind::RecordsLost, severity, lost.to_string(), fix);
        let scope = GapScope::Partition(lost.partition.topic.to_string(), lost.partition.partition);
        // The same loss is found at every assignment until a later offset is committed.
        let topic_id = lost.topic_id.as_deref().unwrap_or_default();
        let occurrence = format!("{topic_id} {} {}", lost.offsets.start, lost.offsets.end);
        self.context
            .history
            .record_gaps(finding.with_gaps(cause, [Gap::new(scope, occurrence)]));
    }
}
