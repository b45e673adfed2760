//! The metadata that a sink stores with each committed offset. Kafka accepts a commit by topic name, so without the
//! metadata an offset of a deleted topic would look valid in a recreated topic.

use std::ops::Range;

const FORMAT: &str = "towpath/1";

/// The log that an offset belongs to. An ID is empty if the brokers report none.
pub(super) struct LogIdentity<'a> {
    pub(super) cluster_id: &'a str,
    pub(super) topic_id: &'a str,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum OffsetOrigin {
    /// Another program has committed the offset, or has translated it from another cluster and copied its metadata.
    Unknown,
    /// The offset belongs to the current topic. Only transaction markers lie between `records_end` and the offset.
    ThisTopic {
        records_end: i64,
    },
    DeletedTopic,
}

impl LogIdentity<'_> {
    /// Returns the metadata for a commit of the offset at which `markers` ends.
    pub(super) fn metadata(&self, markers: &Range<i64>) -> String {
        format!(
            "{FORMAT},{},{},{},{}",
            markers.start, markers.end, self.topic_id, self.cluster_id
        )
    }

    pub(super) fn origin(&self, offset: i64, metadata: &str) -> OffsetOrigin {
        let fields: Vec<_> = metadata.splitn(5, ',').collect();
        let [FORMAT, start, end, topic_id, cluster_id] = fields[..] else {
            return OffsetOrigin::Unknown;
        };
        if cluster_id != self.cluster_id || end.parse() != Ok(offset) {
            return OffsetOrigin::Unknown;
        }
        if topic_id != self.topic_id && !topic_id.is_empty() && !self.topic_id.is_empty() {
            return OffsetOrigin::DeletedTopic;
        }
        start
            .parse()
            .map_or(OffsetOrigin::Unknown, |records_end| OffsetOrigin::ThisTopic {
                records_end,
            })
    }
}

#[cfg(test)]
mod tests {
    use super::OffsetOrigin::{DeletedTopic, ThisTopic, Unknown};
    use super::*;

    #[test]
    fn committed_offset_is_rejected_only_for_another_topic_id_in_the_same_cluster() {
        let log = LogIdentity {
            cluster_id: "east",
            topic_id: "0a",
        };
        assert_eq!(log.metadata(&(7..9)), "towpath/1,7,9,0a,east");
        for (metadata, expected) in [
            ("towpath/1,7,9,0a,east", ThisTopic { records_end: 7 }),
            ("towpath/1,7,9,,east", ThisTopic { records_end: 7 }),
            ("towpath/1,7,9,0b,east", DeletedTopic),
            ("towpath/1,7,9,0b,west", Unknown),
            ("towpath/1,2,3,0a,east", Unknown),
            ("towpath/2,7,9,0b,east", Unknown),
            ("", Unknown),
        ] {
            assert_eq!(log.origin(9, metadata), expected, "{metadata}");
        }
    }
}
