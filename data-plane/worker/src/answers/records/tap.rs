//! A tap: a live view of the newest records in a connector's topics. It skips ahead if it cannot keep up.

use std::collections::HashMap;

use prost::Message as _;
use towpath_config::ordered_copy::source_topic;
use towpath_config::tenant::TopicAccess;
use towpath_kafka_api::{ConsumedRecord, OffsetRanges, ReadAs, Subscription, TopicReader};
use towpath_wire::v1;

use super::shown::Decoder;
use super::{RecordsError, Subject, checked_limit, cursor, ordered_copy, refuse, window};

const DEFAULT_RECORDS: u32 = 20;
const MAX_RECORDS: u32 = 500;
/// The maximum number of offsets that one request reads, over all partitions.
pub(super) const MAX_OFFSETS: u32 = 2_000;
/// The display limit for a key or value.
pub(super) const SHOWN_BYTES: usize = 16 << 10;
/// The maximum response size. It is small because responses share the session stream with heartbeats and commits.
pub(super) const MAX_ANSWER_BYTES: usize = 1 << 20;

impl Subject<'_> {
    pub(super) fn tap(
        &self,
        request: &v1::TapRequest,
        used_topics: Vec<String>,
    ) -> Result<v1::TappedRecords, RecordsError> {
        let limit = checked_limit(request.limit.unwrap_or(DEFAULT_RECORDS), MAX_RECORDS)?;
        let Some(after) = cursor::parse(&request.after) else {
            return refuse("`after` must be the cursor from the previous response");
        };

        let (reader, topics) = if self.is_sink {
            (
                self.reader(ReadAs::Consumer)?,
                self.environment.subscription(self.config)?,
            )
        } else if let Some(topic) = source_topic(self.config) {
            (self.reader(ReadAs::Producer)?, Subscription::Topics(vec![topic]))
        } else if self.environment.settings.topic_tracking {
            (self.reader(ReadAs::Producer)?, Subscription::Topics(used_topics))
        } else {
            return refuse(
                "a source's topics are not known: set `topic.tracking.enable=true` on the workers",
            );
        };

        let mut partitions = reader.partitions(&topics)?;
        // Omit the topics that the tenant may not use, because a source's active topics may predate the current
        // allowlists.
        partitions.retain(|partition| {
            self.environment
                .check_topic(&partition.topic, TopicAccess::Read)
                .is_ok()
        });
        if !request.topic.is_empty() {
            partitions.retain(|partition| *partition.topic == *request.topic);
            if partitions.is_empty() {
                return refuse(format!(
                    "topic \"{}\" does not exist or is not one of the connector's",
                    request.topic
                ));
            }
        }

        let mut new = window::available(&*reader, &partitions)?;
        for (partition, range) in &mut new {
            // Ignore a cursor beyond the end offset, which means that the topic was recreated.
            if let Some(read) = after.get(partition).filter(|read| **read <= range.end) {
                range.start = range.start.max(*read);
            }
        }
        let ends = new
            .iter()
            .map(|(partition, range)| (partition.clone(), range.end))
            .collect();

        let tapped = if self.config.is_ordered_copy() {
            ordered_copy::tap(&*reader, new, limit)?
        } else {
            self.read_newest(&*reader, &new, limit)?
        };

        Ok(v1::TappedRecords {
            after: cursor::write(&ends),
            skipped: if after.is_empty() { 0 } else { tapped.skipped },
            ..tapped
        })
    }

    /// Reads the newest records. The result has no cursor.
    fn read_newest(
        &self,
        reader: &dyn TopicReader,
        new: &OffsetRanges,
        limit: u32,
    ) -> Result<v1::TappedRecords, RecordsError> {
        // Read twice the limit, because every second offset may be a transaction marker.
        let wanted = window::newest(new, 2 * limit, MAX_OFFSETS);
        let passed_over = window::count(new) - window::count(&wanted);
        let (mut read, unread) = window::read(reader, wanted, Some)?;
        let records = self.take_newest(&mut read, limit)?;
        Ok(v1::TappedRecords {
            records,
            after: String::new(),
            skipped: passed_over + window::count(&unread) + read.len() as i64,
            is_partial: !unread.is_empty(),
        })
    }

    /// Removes the newest records from `read` and renders them. Records that do not fit in the response stay in `read`.
    fn take_newest(
        &self,
        read: &mut Vec<ConsumedRecord>,
        limit: u32,
    ) -> Result<Vec<v1::ShownRecord>, RecordsError> {
        let mut shown = Vec::new();
        let mut bytes = 0;
        if read.is_empty() {
            return Ok(shown);
        }

        sort(read);
        let mut decoder = Decoder::new(self)?;
        while shown.len() < limit as usize
            && bytes < MAX_ANSWER_BYTES
            && let Some(record) = read.pop()
        {
            let record = decoder.show(&record, SHOWN_BYTES);
            bytes += record.encoded_len();
            shown.push(record);
        }

        shown.reverse();
        Ok(shown)
    }
}

/// Sorts by timestamp, but keeps each partition's records in offset order.
fn sort(records: &mut Vec<ConsumedRecord>) {
    let mut latest = HashMap::new();
    let mut timed = Vec::new();
    for record in records.drain(..) {
        let time = latest
            .entry((record.topic.clone(), record.partition))
            .or_default();
        *time = record.timestamp.max(*time);
        timed.push((*time, record));
    }
    timed.sort_by_key(|(time, _)| *time);
    records.extend(timed.into_iter().map(|(_, record)| record));
}
