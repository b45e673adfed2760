//! The format of Kafka Connect's offsets topic: the key is `["connector",{partition}]` and the value is `{offset}`.
//! Kafka Connect compares keys as bytes, so an existing key is rewritten byte for byte. A header, which Kafka Connect
//! ignores, carries the epoch of the run that wrote the offset.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use serde_json::value::RawValue;
use towpath_connect::{ConnectorError, OffsetMap, Result, Topic};

use towpath_kafka_api::{CompactedTopic, OutgoingRecord, RawHeader};
use towpath_types::Epoch;

/// The header with the epoch, in decimal digits.
const EPOCH_HEADER: &str = "towpath.epoch";

/// One connector's offsets in one topic.
#[derive(Debug, Default)]
pub struct TopicOffsets {
    /// The offsets, keyed by the [`canonical`] form of their partition.
    entries: HashMap<String, Entry>,
    /// Partitions that have a tombstone, in the same canonical form.
    deleted: HashSet<String>,
}

#[derive(Debug)]
struct Entry {
    /// The key's original bytes.
    key: Bytes,
    partition: Option<OffsetMap>,
    offset: OffsetMap,
    /// The epoch of the run that wrote the offset, or `None` if Kafka Connect wrote it.
    epoch: Option<Epoch>,
}

impl TopicOffsets {
    /// Extracts a connector's offsets from a topic. Keys that are not a connector name and a partition are ignored.
    ///
    /// # Errors
    /// When one of the connector's offsets cannot be parsed. An unreadable offset is never treated as missing.
    pub fn read(connector: &str, topic: &CompactedTopic) -> Result<Self> {
        let mut entries = HashMap::new();
        let mut deleted = HashSet::new();
        for (key, record) in topic {
            let Some(partition) = partition_of(connector, key) else {
                continue;
            };
            let Some(record) = record else {
                deleted.insert(canonical(partition.as_ref()));
                continue;
            };
            let offset = serde_json::from_slice(&record.value).map_err(|cause| {
                let key = String::from_utf8_lossy(key);
                ConnectorError::data(format!("the stored source offset of {key} cannot be read"))
                    .with_source(cause)
            })?;

            let entry = Entry {
                key: key.clone(),
                partition,
                offset,
                epoch: epoch_of(&record.headers),
            };
            entries.insert(canonical(entry.partition.as_ref()), entry);
        }
        Ok(Self { entries, deleted })
    }

    /// The offset of a partition.
    pub fn get(&self, partition: Option<&OffsetMap>) -> Option<&OffsetMap> {
        self.entries.get(&canonical(partition)).map(|entry| &entry.offset)
    }

    /// Returns a partition's offset and, if Towpath wrote it, the epoch of the run that did.
    pub(crate) fn get_with_epoch(&self, partition: &OffsetMap) -> Option<(&OffsetMap, Option<Epoch>)> {
        let entry = self.entries.get(&canonical(Some(partition)))?;
        Some((&entry.offset, entry.epoch))
    }

    /// Whether the topic still has a tombstone for the partition.
    pub(crate) fn is_deleted(&self, partition: &OffsetMap) -> bool {
        self.deleted.contains(&canonical(Some(partition)))
    }

    /// All partitions, the null one included.
    pub fn partitions(&self) -> impl Iterator<Item = Option<&OffsetMap>> {
        self.entries.values().map(|entry| entry.partition.as_ref())
    }

    /// Iterates over the partitions and their offsets, except for the null partition.
    pub fn iter(&self) -> impl Iterator<Item = (&OffsetMap, &OffsetMap)> {
        self.entries
            .values()
            .filter_map(|entry| Some((entry.partition.as_ref()?, &entry.offset)))
    }

    /// Returns the record key for a partition's offset, reusing the bytes of the topic's existing key if there is one.
    pub fn key(&self, connector: &str, partition: Option<&OffsetMap>) -> Bytes {
        match self.entries.get(&canonical(partition)) {
            Some(entry) => entry.key.clone(),
            None => key(connector, partition),
        }
    }

    /// Builds the record that replaces or deletes a partition's offset. Returns `None` if there is no offset to delete.
    pub(crate) fn record(
        &self,
        topic: &Topic,
        connector: &str,
        (partition, offset): (Option<&OffsetMap>, Option<&OffsetMap>),
        epoch: &RawHeader,
    ) -> Option<OutgoingRecord> {
        (offset.is_some() || self.get(partition).is_some()).then(|| OutgoingRecord {
            topic: Arc::clone(topic),
            partition: None,
            key: Some(self.key(connector, partition)),
            owns_value: false,
            value: offset.map(value),
            timestamp: None,
            headers: vec![epoch.clone()].into(),
            token: 0,
        })
    }
}

/// Returns whether a key may belong to this connector. This is a cheap filter for topics that many connectors share.
pub(crate) fn is_key_of(connector: &str, key: &[u8]) -> bool {
    serde_json::from_slice::<(&RawValue, &RawValue)>(key)
        .ok()
        .and_then(|(name, _)| serde_json::from_str::<String>(name.get()).ok())
        .is_some_and(|name| name == connector)
}

/// Serializes a key without whitespace, as Kafka Connect does.
pub fn key(connector: &str, partition: Option<&OffsetMap>) -> Bytes {
    json(&(connector, partition))
}

/// Builds the header that marks a record with the epoch of its run.
pub fn header(epoch: Epoch) -> RawHeader {
    (EPOCH_HEADER.into(), Some(epoch.get().to_string().into()))
}

fn epoch_of(headers: &[RawHeader]) -> Option<Epoch> {
    let (_, value) = headers.iter().rfind(|(name, _)| name.as_ref() == EPOCH_HEADER)?;
    let text = std::str::from_utf8(value.as_ref()?).ok()?;
    text.parse().ok().map(Epoch)
}

/// Serializes an offset as a record value.
pub fn value(offset: &OffsetMap) -> Bytes {
    json(offset)
}

fn json(value: &impl serde::Serialize) -> Bytes {
    serde_json::to_vec(value)
        .expect("maps of primitives with text keys have a JSON form")
        .into()
}

/// Parses the source partition in a key. `None` if the key is not this connector's, `Some(None)` for a null partition.
fn partition_of(connector: &str, key: &[u8]) -> Option<Option<OffsetMap>> {
    let (name, partition) = serde_json::from_slice::<(String, Option<OffsetMap>)>(key).ok()?;
    (name == connector).then_some(partition)
}

/// Returns a canonical form of the partition that does not depend on the order of its fields.
fn canonical(partition: Option<&OffsetMap>) -> String {
    let Some(partition) = partition else {
        return "null".to_owned();
    };
    let mut members: Vec<_> = partition.iter().collect();
    members.sort_by_key(|(name, _)| *name);
    serde_json::to_string(&members).expect("pairs of texts and primitives have a JSON form")
}

#[cfg(test)]
mod tests {
    use super::*;
    use towpath_kafka_api::CompactedRecord;

    fn topic(records: &[(&'static str, &'static str)]) -> CompactedTopic {
        let bytes = |text: &'static str| Bytes::from_static(text.as_bytes());
        let record = |value: &'static str| CompactedRecord {
            value: bytes(value),
            headers: Vec::new(),
        };
        records.iter().map(|(k, v)| (bytes(k), Some(record(v)))).collect()
    }

    #[test]
    fn offset_records_match_kafka_connect_byte_for_byte() {
        // From the offsets topic of Kafka Connect 4.3.1 with a file source `src`.
        let partition = OffsetMap::new().with("filename", "/data/in.txt");
        assert_eq!(
            key("src", Some(&partition)),
            r#"["src",{"filename":"/data/in.txt"}]"#
        );
        assert_eq!(
            value(&OffsetMap::new().with("position", 14)),
            r#"{"position":14}"#
        );
        assert_eq!(key("src", None), r#"["src",null]"#);
    }

    #[test]
    fn existing_offset_key_is_rewritten_with_identical_bytes() {
        let written = r#"["c",{"b":1,"a":"x"}]"#;
        let read = TopicOffsets::read("c", &topic(&[(written, r#"{"n":7}"#)])).unwrap();
        let same = OffsetMap::new().with("a", "x").with("b", 1);
        assert_eq!(read.get(Some(&same)).unwrap().get_long("n"), Some(7));
        assert_eq!(read.key("c", Some(&same)), written);
        let other = OffsetMap::new().with("a", "y");
        assert_eq!(read.key("c", Some(&other)), r#"["c",{"a":"y"}]"#);
    }

    #[test]
    fn epoch_header_round_trips_and_is_ignored_if_malformed() {
        assert_eq!(epoch_of(&[header(Epoch(42))]), Some(Epoch(42)));
        let odd = |value: &'static [u8]| (EPOCH_HEADER.into(), Some(Bytes::from_static(value)));
        assert_eq!(epoch_of(&[odd(b"-1")]), None);
        assert_eq!(epoch_of(&[(EPOCH_HEADER.into(), None)]), None);
        assert_eq!(
            epoch_of(&[("other".into(), Some(Bytes::from_static(b"1")))]),
            None
        );
    }

    #[test]
    fn malformed_offset_keys_and_keys_of_other_connectors_are_skipped() {
        let offset = r#"{"n":1}"#;
        let read = topic(&[
            (r#"["d",{"a":1}]"#, offset),
            (r#"["c"]"#, offset),
            ("c", offset),
            (r#"{"c":1}"#, offset),
            (r#"["c",null]"#, offset),
        ]);
        let read = TopicOffsets::read("c", &read).unwrap();
        assert_eq!(read.iter().count(), 0);
        assert_eq!(read.get(None).unwrap().get_long("n"), Some(1));
        assert!(is_key_of("c", br#"["c",{"a":1}]"#));
        assert!(!is_key_of("c", br#"["d",{"a":1}]"#));
        assert!(!is_key_of("c", b"c"));
    }

    #[test]
    fn an_offset_that_cannot_be_read_is_an_error() {
        assert!(TopicOffsets::read("c", &topic(&[(r#"["c",{"a":1}]"#, "[]")])).is_err());
    }
}
