//! The stored form of a record: a Protobuf message, compressed with zstd.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use towpath_connect::TimestampType;
use towpath_kafka_api::{ConsumedRecord, OutgoingRecord};
use zstd::bulk::Decompressor;

const COMPRESSION_LEVEL: i32 = 1;

#[derive(Message)]
struct Frame {
    #[prost(int64, tag = "1")]
    timestamp: i64,
    #[prost(bytes = "bytes", optional, tag = "2")]
    key: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "3")]
    value: Option<Bytes>,
    #[prost(message, repeated, tag = "4")]
    headers: Vec<Header>,
}

#[derive(Message)]
struct Header {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bytes = "bytes", optional, tag = "2")]
    value: Option<Bytes>,
}

pub(crate) fn encode(record: &OutgoingRecord) -> Vec<u8> {
    let headers = record.headers.iter().map(|(key, value)| Header {
        key: key.to_string(),
        value: value.clone(),
    });
    let frame = Frame {
        timestamp: record.timestamp.unwrap_or_else(towpath_clock::now_ms),
        key: record.key.clone(),
        value: record.value.clone(),
        headers: headers.collect(),
    };
    zstd::bulk::compress(&frame.encode_to_vec(), COMPRESSION_LEVEL).expect("zstd accepts any input")
}

/// Decodes a frame. The caller must verify the checksum first, because the frame says how much memory to allocate.
pub(crate) fn decode(
    zstd: &mut Decompressor<'_>,
    topic: &Arc<str>,
    offset: i64,
    stored: &[u8],
) -> Option<ConsumedRecord> {
    let size = zstd::zstd_safe::get_frame_content_size(stored).ok()??;
    let plain = zstd.decompress(stored, size.try_into().ok()?).ok()?;
    let frame = Frame::decode(Bytes::from(plain)).ok()?;
    let headers = frame.headers.into_iter();
    Some(ConsumedRecord {
        topic: Arc::clone(topic),
        partition: 0,
        offset,
        key: frame.key,
        value: frame.value,
        timestamp: Some(frame.timestamp),
        timestamp_type: TimestampType::CreateTime,
        headers: headers.map(|header| (header.key.into(), header.value)).collect(),
    })
}

pub(crate) fn content_bytes(parts: [&Option<Bytes>; 2]) -> usize {
    parts.into_iter().flatten().map(Bytes::len).sum()
}
