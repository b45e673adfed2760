//! The binary record format between the worker and a host. A schema is sent once and referenced by number afterwards.
//! Values are tagged, and a struct's values are in field order. `docs/reference/plugin-protocol.md` specifies the format.

mod edited;
mod number;
mod plain;
mod read;
mod write;

pub(crate) use edited::{EditedRecord, EditedRecords, PlainPartRecord};
pub(crate) use plain::{PlainRecords, PlainSinkRecord};
pub(crate) use read::SourceRecordReader;
pub(crate) use write::SinkRecordWriter;

use towpath_connect::Type;

/// Frame flag: discard all previously sent schemas.
const FORGET_SCHEMAS: u8 = 1;
/// Frame flag: each record ends with a number. For a placeholder, it identifies the real record that the JVM holds;
/// otherwise it is 0.
const HAS_HELD_NUMBERS: u8 = 2;
/// Encodes a missing timestamp.
const NO_TIMESTAMP: i64 = i64::MIN;

/// Schema types, indexed by their wire number.
const TYPES: [Type; 12] = [
    Type::Int8,
    Type::Int16,
    Type::Int32,
    Type::Int64,
    Type::Float32,
    Type::Float64,
    Type::Boolean,
    Type::String,
    Type::Bytes,
    Type::Array,
    Type::Map,
    Type::Struct,
];

/// The type tag that precedes each value.
mod tag {
    pub(super) const NULL: u8 = 0;
    pub(super) const INT8: u8 = 1;
    pub(super) const INT16: u8 = 2;
    pub(super) const INT32: u8 = 3;
    pub(super) const INT64: u8 = 4;
    pub(super) const FLOAT32: u8 = 5;
    pub(super) const FLOAT64: u8 = 6;
    pub(super) const FALSE: u8 = 7;
    pub(super) const TRUE: u8 = 8;
    pub(super) const STRING: u8 = 9;
    pub(super) const BYTES: u8 = 10;
    pub(super) const ARRAY: u8 = 11;
    pub(super) const MAP: u8 = 12;
    pub(super) const STRUCT: u8 = 13;
    pub(super) const DECIMAL: u8 = 14;
    pub(super) const INSTANT: u8 = 15;
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::{Bytes, BytesMut};
    use towpath_connect::{OffsetMap, Schema, SinkRecord, TimestampType, Value};
    use towpath_plugin_catalog::stages::held_number;

    use super::*;

    /// A frame captured from the Java host, after Kafka's file source had read the lines `a` and `b`.
    const LINES: &[u8] =
        b"\x00\x00\x00\x00\x01\x07\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\
              \x00\x00\x00\x00\
              \x02\x00\x00\x00\x01t\xff\xff\xff\xff\x00\x00\x01\xa2\x9fLu\xed\x00\x00\x00\x00\x00\x00\
              \x00\x00\x01\x09\x00\x00\x00\x01a\x00\x00\x00\x00\x0c\x00\x00\x00\x01\x09\x00\x00\x00\x08f\
              ilename\x09\x00\x00\x00\x0e/data/rows.txt\x0c\x00\x00\x00\x01\x09\x00\x00\x00\x08position\
              \x04\x00\x00\x00\x00\x00\x00\x00\
              \x02\x00\x00\x00\x01t\xff\xff\xff\xff\x00\x00\x01\xa2\x9fLu\xee\x00\x00\x00\x00\x00\x00\
              \x00\x00\x01\x09\x00\x00\x00\x01b\x00\x00\x00\x00\x0c\x00\x00\x00\x01\x09\x00\x00\x00\x08f\
              ilename\x09\x00\x00\x00\x0e/data/rows.txt\x0c\x00\x00\x00\x01\x09\x00\x00\x00\x08position\
              \x04\x00\x00\x00\x00\x00\x00\x00\x04";

    #[test]
    fn records_of_the_java_host_are_read() {
        let mut reader = SourceRecordReader::default();
        let records = reader.read(Bytes::from_static(LINES)).unwrap();
        let values: Vec<_> = records.iter().map(|record| record.record.value.clone()).collect();
        assert_eq!(values, [Value::from("a"), Value::from("b")]);

        let first = &records[0];
        let second = &records[1];
        assert_eq!(first.record.value_schema, Some(Schema::required(Type::String)));
        assert_eq!((first.record.partition, &*first.record.topic), (None, "t"));
        assert_eq!(second.source_offset, Some(OffsetMap::new().with("position", 4)));

        let partitions = [first, second].map(|record| record.source_partition.clone().unwrap());
        assert_eq!(
            *partitions[0],
            OffsetMap::new().with("filename", "/data/rows.txt")
        );
        assert!(Arc::ptr_eq(&partitions[0], &partitions[1]), "one is shared");
    }

    #[test]
    fn record_held_in_the_host_is_sent_back_by_reference_number() {
        // Flags, no schemas, one record: topic `t`, no partition, timestamp, key, value or headers.
        let head: &[u8] = b"\x02\0\0\0\0\0\0\0\x01\0\0\0\x01t\xff\xff\xff\xff\x80\0\0\0\0\0\0\0\
                            \0\0\0\0\0\0\0\0\0\0\0\0\0\0";
        let number = 7_i64.to_be_bytes();
        let no_source_offset: &[u8] = b"\0\0";
        let frame = [head, no_source_offset, &number].concat();
        let placeholder = SourceRecordReader::default()
            .read(frame.into())
            .unwrap()
            .remove(0);
        assert_eq!(held_number(&placeholder.record), Some(7));

        let record = SinkRecord::new(placeholder.record, -1, 3, TimestampType::CreateTime);
        let mut sent = BytesMut::new();
        SinkRecordWriter::with_held_numbers().write(std::iter::once(&record), &mut sent);
        let place: &[u8] = b"\0\0\0\x01t\xff\xff\xff\xff\0\0\0\0\0\0\0\x03\x01";
        assert_eq!(sent.to_vec(), [head, place, &number].concat());
    }

    #[test]
    fn record_count_too_large_for_the_frame_is_an_error() {
        let read = |count: i32| {
            // No flags or schemas, the count, and the smallest possible record.
            let frame = [&[0; 5][..], &count.to_be_bytes(), &[0; 32]].concat();
            SourceRecordReader::default().read(frame.into())
        };
        assert_eq!(read(1).unwrap().len(), 1);
        let error = read(i32::MAX).unwrap_err();
        assert!(error.to_string().contains("malformed"), "{error}");
    }

    #[test]
    fn a_frame_that_ends_early_is_an_error() {
        for length in 0..LINES.len() {
            let frame = Bytes::from_static(&LINES[..length]);
            SourceRecordReader::default().read(frame).unwrap_err();
        }
    }
}
