//! The errant records that a hosted sink task reports. The task names a record only by its position, so the worker
//! keeps the consumed bytes for its dead letter.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use towpath_connect::error::Chain;
use towpath_connect::record::SinkPlace;
use towpath_connect::{
    OriginalRecord, RecordReference, Result, SinkRecord, SinkTaskContext, TimestampType, TopicPartition,
    TopicPartitionOffsets,
};

use crate::failure;
use crate::messages::{Report, ReportedContent, ToHost, partition};

/// Request a commit once `originals` has grown by this many bytes, because only a commit releases those records.
const COMMIT_AFTER_BYTES: usize = 64 << 20;
/// The approximate memory overhead of an entry in `originals`, apart from the record's content.
const RECORD_OVERHEAD_BYTES: usize = 200;

pub(super) struct Reports {
    context: SinkTaskContext,
    /// The consumed records that the task may still report. Kept only if there is a dead letter topic.
    originals: HashMap<TopicPartition, VecDeque<(i64, RecordReference)>>,
    /// The bytes added to `originals` since the last commit or commit request.
    kept_bytes: usize,
    /// How many records the task has reported.
    reported: u64,
    /// How many of the reported records are known to have their dead letters in Kafka.
    flushed: u64,
}

impl Reports {
    pub(super) fn new(context: SinkTaskContext) -> Self {
        Self {
            context,
            originals: HashMap::new(),
            kept_bytes: 0,
            reported: 0,
            flushed: 0,
        }
    }

    pub(super) fn report(&mut self, report: Report) -> Result<()> {
        self.reported += 1;
        let partition = partition((report.topic, report.partition));
        let record = self.find(&partition, report.offset).unwrap_or_else(|| {
            // The consumed record is not kept if the task rebuilt it under another topic name, or has already committed
            // it. Use the content from the report instead.
            let place = SinkPlace {
                topic: partition.topic,
                partition: partition.partition,
                offset: report.offset,
                timestamp_type: TimestampType::CreateTime,
            };
            RecordReference::new(place, report.record.map(decode))
        });
        self.context.report(&record, failure::reported(report.error))
    }

    fn find(&self, partition: &TopicPartition, offset: i64) -> Option<RecordReference> {
        let kept = self.originals.get(partition)?;
        let index = kept.binary_search_by_key(&offset, |(known, _)| *known).ok()?;
        kept.get(index).map(|(_, record)| record.clone())
    }

    /// Waits for the dead letters of all reports so far, and returns the response to the task.
    pub(super) async fn flush(&mut self) -> ToHost<'static> {
        let flushed = self.context.flush_reports().await;
        if matches!(flushed, Ok(true)) {
            self.flushed = self.reported;
        }
        ToHost::ReportsFlushed {
            count: self.flushed,
            failure: flushed.err().map(|error| Chain(&error).to_string()),
        }
    }

    pub(super) fn keep_originals(&mut self, records: &[SinkRecord]) {
        for record in records {
            let reference = record.reference();
            let Some(original) = reference.original() else {
                return;
            };
            self.kept_bytes += size_of_original(original);

            let partition = TopicPartition {
                topic: record.original_topic().clone(),
                partition: record.original_partition(),
            };
            let offset = record.original_offset();
            let kept = self.originals.entry(partition).or_default();
            // Drop entries that are being redelivered after a seek or a retried batch.
            while kept.pop_back_if(|(known, _)| *known >= offset).is_some() {}
            kept.push_back((offset, reference));
        }

        if self.kept_bytes >= COMMIT_AFTER_BYTES {
            self.kept_bytes = 0;
            self.context.request_commit();
        }
    }

    /// Releases the records before the offsets that `pre_commit` has returned, or that the sink has committed itself.
    /// Some sinks, such as Iceberg's, commit directly to the consumer group and omit those partitions from `written`.
    pub(super) async fn forget_written(&mut self, written: &TopicPartitionOffsets) {
        self.kept_bytes = 0;
        self.forget_before(written);

        let omitted: Vec<TopicPartition> = self
            .originals
            .iter()
            .filter(|(partition, kept)| !kept.is_empty() && !written.contains_key(*partition))
            .map(|(partition, _)| partition.clone())
            .collect();
        let Some(group) = self.context.consumer_group().filter(|_| !omitted.is_empty()) else {
            return;
        };
        let committed = group.committed(&omitted).await;
        match committed {
            Ok(committed) => self.forget_before(&committed),
            Err(error) => tracing::debug!(%error, "consumed records are kept until the next commit"),
        }
    }

    fn forget_before(&mut self, offsets: &TopicPartitionOffsets) {
        for (partition, offset) in offsets {
            if let Some(kept) = self.originals.get_mut(partition) {
                while kept.pop_front_if(|(known, _)| *known < *offset).is_some() {}
            }
        }
    }

    pub(super) fn forget_partitions(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.originals.remove(partition);
        }
    }
}

fn size_of_original(original: &OriginalRecord) -> usize {
    let headers = original.headers.iter().map(|(_, value)| value);
    let parts = [&original.key, &original.value].into_iter().chain(headers);
    RECORD_OVERHEAD_BYTES + parts.flatten().map(Bytes::len).sum::<usize>()
}

/// Decodes a reported record. Text that is not Base64 is kept as it is, so that the dead letter still has it.
fn decode(content: ReportedContent) -> Arc<OriginalRecord> {
    let bytes = |text: String| BASE64.decode(&text).map_or_else(|_| text.into(), Bytes::from);
    let header = |(name, value): (String, Option<String>)| (name.into(), value.map(bytes));
    Arc::new(OriginalRecord {
        key: content.key.map(bytes),
        value: content.value.map(bytes),
        timestamp: content.timestamp.filter(|timestamp| *timestamp >= 0),
        headers: content.headers.into_iter().map(header).collect(),
    })
}
