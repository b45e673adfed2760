//! Trace contexts in the headers of records.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use towpath_connect::{
    HeaderConverter, Headers, RawHeader, Result, Schema, SchemaAndValue, SchemaRef, Type, Value,
};
use towpath_kafka_api::OutgoingRecord;
use towpath_telemetry::spans::TraceContext;

/// The size above which a record gets no trace header, so that the header cannot push it over Kafka's limit. This is
/// half of the default limit.
const LARGE_RECORD_BYTES: usize = 512 << 10;
pub(super) const TRACEPARENT: &str = "traceparent";
pub(super) const TRACESTATE: &str = "tracestate";
/// The W3C trace context headers. Their values are text.
const CONTEXT: [&str; 3] = [TRACEPARENT, TRACESTATE, "baggage"];

/// Wraps a header converter, and reads trace headers as text if the converter cannot parse them. Tracers add these
/// headers after serialization, and a record must not fail because it is traced.
#[derive(Debug)]
pub(crate) struct HeaderReader(pub(crate) Box<dyn HeaderConverter>);

impl HeaderConverter for HeaderReader {
    fn from_connect_header(
        &mut self,
        topic: &str,
        header: &str,
        schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        self.0.from_connect_header(topic, header, schema, value)
    }

    fn to_connect_header(
        &mut self,
        topic: &str,
        header: &str,
        bytes: Option<&Bytes>,
    ) -> Result<SchemaAndValue> {
        let read = self.0.to_connect_header(topic, header, bytes);
        read.or_else(|error| context_as_text(header, bytes).ok_or(error))
    }

    fn is_stateless(&self) -> bool {
        self.0.is_stateless()
    }
}

fn context_as_text(header: &str, bytes: Option<&Bytes>) -> Option<SchemaAndValue> {
    let text = std::str::from_utf8(bytes?).ok()?;
    CONTEXT.contains(&header).then(|| SchemaAndValue {
        schema: Some(Schema::optional(Type::String)),
        value: Value::string(text),
    })
}

/// Reads the trace context from a source record's headers, whether or not it is sampled.
pub(crate) fn from_source_headers(headers: &Headers) -> Option<TraceContext> {
    read(|name| match &headers.last_with_name(name)?.value {
        Value::String(text) => Some(text.as_bytes()),
        Value::Bytes(bytes) => Some(bytes),
        _ => None,
    })
}

/// Reads the trace context from a Kafka record's headers, whether or not it is sampled.
pub(crate) fn from_kafka_headers(headers: &[RawHeader]) -> Option<TraceContext> {
    read(|name| {
        let (_, value) = headers.iter().rev().find(|(key, _)| &**key == name)?;
        // A JSON header converter writes the text in quotes.
        Some(match &**value.as_ref()? {
            [b'"', text @ .., b'"'] | text => text,
        })
    })
}

#[inline]
fn read<'a>(header: impl Fn(&str) -> Option<&'a [u8]>) -> Option<TraceContext> {
    let context = TraceContext::from_traceparent(header(TRACEPARENT)?)?;
    Some(match header(TRACESTATE) {
        Some(state) if context.is_sampled() => context.with_tracestate(state),
        _ => context,
    })
}

/// Adds a trace context to a record's headers, unless the record is large or already has a `traceparent`, even an
/// invalid one.
pub(crate) fn write(context: &TraceContext, record: &mut OutgoingRecord) {
    static NAME: LazyLock<Arc<str>> = LazyLock::new(|| TRACEPARENT.into());
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let is_large = length(&record.key) + length(&record.value) > LARGE_RECORD_BYTES;
    if is_large || record.headers.iter().any(|(name, _)| &**name == TRACEPARENT) {
        return;
    }
    let mut headers = record.headers.to_vec();
    headers.push((Arc::clone(&NAME), Some(Bytes::from_owner(context.traceparent()))));
    if let Some(state) = context.tracestate() {
        headers.push((TRACESTATE.into(), Some(state.to_owned().into())));
    }
    record.headers = headers.into();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trace_header_is_omitted_near_the_record_size_limit() {
        for (length, headers) in [(1_000, 1), (1_048_500, 0)] {
            let mut record = OutgoingRecord {
                topic: "t".into(),
                partition: None,
                timestamp: None,
                key: None,
                owns_value: false,
                value: Some(vec![0; length].into()),
                headers: Default::default(),
                token: 0,
            };
            write(&TraceContext::root(), &mut record);
            assert_eq!(record.headers.len(), headers, "{length}");
        }
    }
}
