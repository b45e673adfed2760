//! Copies the trace context that an application stores in an outbox row to the record's headers. The runtime creates the
//! spans.

use towpath_connect::{ConfigMap, Headers, Schema, Struct, Type, Value, properties};

use super::config::{SPAN_CONTEXT, Settings};

const TRACEPARENT: &str = "traceparent";
/// The fields of OpenTelemetry's default propagators: W3C Trace Context and Baggage.
const FIELDS: [&str; 3] = [TRACEPARENT, "tracestate", "baggage"];

/// The column with the trace context.
#[derive(Debug)]
pub(super) struct SpanContext {
    column: String,
    /// Whether the user has configured the column's name. Most outbox tables lack a column with the default name.
    is_expected: bool,
    has_warned: bool,
}

impl SpanContext {
    pub(super) fn from_settings(settings: &Settings, config: &ConfigMap) -> Option<Self> {
        Some(Self {
            column: settings.columns.span_context.clone()?,
            is_expected: config.contains_key(SPAN_CONTEXT),
            has_warned: false,
        })
    }

    /// Replaces the trace headers with the row's context. An unusable context never fails the record.
    pub(super) fn propagate(&mut self, row: &Struct, headers: &mut Headers) {
        match self.read(row) {
            Ok(Some(context)) => write(&context, headers),
            Err(problem) if !self.has_warned => {
                self.has_warned = true;
                tracing::warn!(
                    column = self.column,
                    "the column in `{SPAN_CONTEXT}` {problem}, so the event does not continue a trace; this is logged \
                     only once"
                );
            }
            Ok(None) | Err(_) => {}
        }
    }

    fn read(&self, row: &Struct) -> Result<Option<ConfigMap>, &'static str> {
        let text = match row
            .schema()
            .field(&self.column)
            .map(|field| row.get_at(field.index))
        {
            None if self.is_expected => return Err("is not in the outbox table"),
            None | Some(Value::Null) => return Ok(None),
            Some(value) => value.as_str().ok_or("is not a string")?,
        };

        let context = properties::parse(text).map_err(|_| "is not in the format of Java properties")?;
        // An empty context is not an error: an application without a current span stores only the comment line that
        // `Properties.store` writes.
        if context.is_empty() {
            return Ok(None);
        }
        if !context.get(TRACEPARENT).is_some_and(is_traceparent) {
            return Err("has no valid line `traceparent=00-TRACE_ID-SPAN_ID-FLAGS`");
        }
        Ok(Some(context))
    }
}

fn write(context: &ConfigMap, headers: &mut Headers) {
    for name in FIELDS {
        // Remove any existing header, because the fields of an earlier context belong to another trace.
        headers.remove(name);
        if let Some(value) = context.get(name).map(str::trim).filter(|value| !value.is_empty()) {
            headers.add(name, Some(Schema::required(Type::String)), Value::string(value));
        }
    }
}

/// Whether the text is a version, a trace ID, a span ID and flags, as W3C Trace Context defines them.
fn is_traceparent(text: &str) -> bool {
    let is_hex = |part: &str, digits| {
        part.len() == digits
            && part
                .bytes()
                .all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
    };
    let is_id = |part: &str, digits| is_hex(part, digits) && part.bytes().any(|digit| digit != b'0');

    let parts: Vec<&str> = text.trim().split('-').collect();
    let [version, trace, span, flags, ref later @ ..] = parts[..] else {
        return false;
    };
    let is_known = version != "ff" && (version != "00" || later.is_empty());
    is_known && is_hex(version, 2) && is_id(trace, 32) && is_id(span, 16) && is_hex(flags, 2)
}
