//! Encodes spans as OTLP protobuf (`opentelemetry/proto/trace/v1/trace.proto`).
//!
//! Record spans are encoded directly, without allocating. With the OpenTelemetry SDK, creating the spans for one record
//! takes as long as processing seven records, even before encoding.

mod context;
#[cfg(test)]
pub(crate) mod tests;

use std::time::{SystemTime, UNIX_EPOCH};

pub use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{ScopeSpans, SpanFlags};
use opentelemetry_sdk::trace::SpanData;
use prost::Message as _;

pub use context::TraceContext;

/// Protobuf's wire types.
const VARINT: u8 = 0;
const FIXED_64: u8 = 1;
const DELIMITED: u8 = 2;
const FIXED_32: u8 = 5;

/// Returns the one-byte protobuf tag for a field number below 16.
const fn key(number: u8, wire_type: u8) -> u8 {
    number << 3 | wire_type
}

const SCOPE_SPAN: u8 = key(2, DELIMITED);
/// The tag of the trace ID. The trace ID and span ID have the same field numbers in a span and in a link.
const TRACE_ID: u8 = key(1, DELIMITED);
const SPAN_ID: u8 = key(2, DELIMITED);
const TRACE_STATE: u8 = key(3, DELIMITED);
const PARENT_SPAN_ID: u8 = key(4, DELIMITED);
const NAME: u8 = key(5, DELIMITED);
const KIND: u8 = key(6, VARINT);
const START_TIME: u8 = key(7, FIXED_64);
const END_TIME: u8 = key(8, FIXED_64);
const ATTRIBUTE: u8 = key(9, DELIMITED);
const LINK: u8 = key(13, DELIMITED);
const STATUS: u8 = key(15, DELIMITED);
/// Field 16, whose key takes two bytes.
const FLAGS: [u8; 2] = [0x80 | FIXED_32, 1];
const ATTRIBUTE_KEY: u8 = key(1, DELIMITED);
const ATTRIBUTE_VALUE: u8 = key(2, DELIMITED);
const STRING_VALUE: u8 = key(1, DELIMITED);
const BOOL_VALUE: u8 = key(2, VARINT);
const INT_VALUE: u8 = key(3, VARINT);
const STATUS_MESSAGE: u8 = key(2, DELIMITED);
const STATUS_CODE: u8 = key(3, VARINT);

/// The value of an attribute.
#[derive(Clone, Copy, Debug)]
pub enum Attribute<'a> {
    Text(&'a str),
    Number(i64),
    Flag(bool),
}

/// Attributes that many spans share, encoded once.
#[derive(Clone, Debug, Default)]
pub struct CommonAttributes(Vec<u8>);

impl CommonAttributes {
    pub const NONE: &'static Self = &Self(Vec::new());

    /// Returns a copy with `more` appended.
    #[must_use]
    pub fn with(&self, more: &[(&str, Attribute<'_>)]) -> Self {
        let mut encoded = self.0.clone();
        put_attributes(&mut encoded, more);
        Self(encoded)
    }
}

/// A finished span.
#[derive(Clone, Copy, Debug)]
pub struct Span<'a> {
    pub context: &'a TraceContext,
    /// The parts of the name, concatenated without a separator.
    pub name: &'a [&'a str],
    pub kind: SpanKind,
    pub from: SystemTime,
    pub to: SystemTime,
    pub common: &'a CommonAttributes,
    pub attributes: &'a [(&'a str, Attribute<'a>)],
    /// Related spans other than the parent.
    pub links: &'a [TraceContext],
    pub failure: Option<Failure<'a>>,
}

/// The error that a span ended with.
#[derive(Clone, Copy, Debug)]
pub struct Failure<'a> {
    /// A low-cardinality value for the `error.type` attribute.
    pub kind: &'a str,
    pub message: &'a str,
}

/// Encoded spans.
#[derive(Debug, Default)]
pub struct Spans {
    encoded: Vec<u8>,
    count: usize,
}

impl Spans {
    /// Encodes a span created by the OpenTelemetry SDK.
    pub(crate) fn from_sdk_span(span: SpanData) -> Self {
        let spans = ScopeSpans {
            spans: vec![span.into()],
            ..ScopeSpans::default()
        };
        Self {
            encoded: spans.encode_to_vec(),
            count: 1,
        }
    }

    /// Creates an empty buffer with slightly more capacity than `others` uses.
    pub(crate) fn with_capacity_like(others: &Self) -> Self {
        Self {
            encoded: Vec::with_capacity(others.encoded.len() / 4 * 5),
            count: 0,
        }
    }

    pub fn push(&mut self, span: &Span<'_>) {
        self.count += 1;
        put_nested(&mut self.encoded, SCOPE_SPAN, |out| put_span(out, span));
    }

    pub(crate) fn append(&mut self, others: &Self) {
        self.count += others.count;
        self.encoded.extend_from_slice(&others.encoded);
    }

    /// Removes all spans but keeps the allocation.
    pub fn clear(&mut self) {
        self.count = 0;
        self.encoded.clear();
    }

    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns an encoded OTLP `ScopeSpans` message that contains only the spans.
    pub fn as_bytes(&self) -> &[u8] {
        &self.encoded
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.encoded
    }
}

fn put_span(out: &mut Vec<u8>, span: &Span<'_>) {
    const SAMPLED: u32 = 1;

    let context = span.context;
    put_ids(out, context);
    if let Some(state) = context.tracestate() {
        put_bytes(out, TRACE_STATE, state.as_bytes());
    }

    let mut flags = SAMPLED | SpanFlags::ContextHasIsRemoteMask as u32;
    if let Some(parent) = context.parent {
        out.extend_from_slice(&joined::<10>(&[
            &[PARENT_SPAN_ID, 8],
            &parent.id.get().to_be_bytes(),
        ]));
        if parent.is_remote {
            flags |= SpanFlags::ContextIsRemoteMask as u32;
        }
    }

    put_nested(out, NAME, |out| {
        for part in span.name {
            out.extend_from_slice(part.as_bytes());
        }
    });
    out.extend_from_slice(&joined::<26>(&[
        &[KIND, span.kind as u8, START_TIME],
        &unix_nanos(span.from).to_le_bytes(),
        &[END_TIME],
        &unix_nanos(span.to).to_le_bytes(),
        &FLAGS,
        &flags.to_le_bytes(),
    ]));

    out.extend_from_slice(&span.common.0);
    put_attributes(out, span.attributes);
    for link in span.links {
        put_nested(out, LINK, |out| put_ids(out, link));
    }

    if let Some(Failure { kind, message }) = span.failure {
        put_attributes(out, &[("error.type", Attribute::Text(kind))]);
        put_nested(out, STATUS, |out| {
            put_bytes(out, STATUS_MESSAGE, message.as_bytes());
            out.extend_from_slice(&[STATUS_CODE, StatusCode::Error as u8]);
        });
    }
}

fn put_ids(out: &mut Vec<u8>, context: &TraceContext) {
    out.extend_from_slice(&joined::<28>(&[
        &[TRACE_ID, 16],
        &context.trace_id.get().to_be_bytes(),
        &[SPAN_ID, 8],
        &context.span.id.get().to_be_bytes(),
    ]));
}

/// Concatenates fixed-size fields that total `N` bytes, so that appending them needs only one capacity check.
#[inline]
fn joined<const N: usize>(parts: &[&[u8]]) -> [u8; N] {
    let mut all = [0; N];
    let mut length = 0;
    for part in parts {
        all[length..length + part.len()].copy_from_slice(part);
        length += part.len();
    }
    debug_assert_eq!(length, N);
    all
}

fn unix_nanos(time: SystemTime) -> u64 {
    let nanos = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
    u64::try_from(nanos).unwrap_or(u64::MAX)
}

fn put_attributes(out: &mut Vec<u8>, attributes: &[(&str, Attribute<'_>)]) {
    for &(name, value) in attributes {
        put_nested(out, ATTRIBUTE, |out| {
            put_bytes(out, ATTRIBUTE_KEY, name.as_bytes());
            put_nested(out, ATTRIBUTE_VALUE, |out| match value {
                Attribute::Text(text) => put_bytes(out, STRING_VALUE, text.as_bytes()),
                Attribute::Number(number) => {
                    out.push(INT_VALUE);
                    put_varint(out, number.cast_unsigned());
                }
                Attribute::Flag(flag) => out.extend_from_slice(&[BOOL_VALUE, flag.into()]),
            });
        });
    }
}

#[inline]
fn put_bytes(out: &mut Vec<u8>, key: u8, bytes: &[u8]) {
    out.push(key);
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Writes a length-delimited field whose length is known only after `put` has run. One byte is reserved for the length,
/// which is usually enough.
#[inline]
fn put_nested(out: &mut Vec<u8>, key: u8, put: impl FnOnce(&mut Vec<u8>)) {
    out.extend_from_slice(&[key, 0]);
    let start = out.len();
    put(out);
    let mut length = (out.len() - start) as u64;
    out[start - 1] = next_of_varint(&mut length);
    for at in start.. {
        if length == 0 {
            break;
        }
        out.insert(at, next_of_varint(&mut length));
    }
}

#[inline]
fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    out.push(next_of_varint(&mut number));
    while number != 0 {
        out.push(next_of_varint(&mut number));
    }
}

/// Returns the next varint byte: the low seven bits of `rest`, with the high bit set if more follow.
#[inline]
fn next_of_varint(rest: &mut u64) -> u8 {
    let low = (*rest & 0x7f) as u8;
    *rest >>= 7;
    low | u8::from(*rest != 0) << 7
}
