//! Formats the log on standard error as human-readable text or as JSON. Filtering is configured elsewhere.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::io::{IsTerminal as _, Write as _, stderr};
use std::str::FromStr;
use std::sync::OnceLock;

use opentelemetry::Context as TraceContext;
use opentelemetry::trace::TraceContextExt as _;
use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Subscriber};
use tracing_log::NormalizeEvent as _;
use tracing_subscriber::Layer;
use tracing_subscriber::field::{RecordFields, VisitOutput as _};
use tracing_subscriber::fmt::format::{DefaultVisitor, Writer};
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::fmt::{FormatFields, MakeWriter};
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::{LookupSpan, Scope};

/// The format of log lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogFormat {
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// The error for an unknown log format.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown log format `{0}`: use `text` or `json`")]
pub struct LogFormatError(String);

impl FromStr for LogFormat {
    type Err = LogFormatError;

    fn from_str(text: &str) -> Result<Self, LogFormatError> {
        match text.trim().to_ascii_lowercase().as_str() {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err(LogFormatError(text.to_owned())),
        }
    }
}

/// Returns a layer that writes the log to standard error. It does no filtering.
pub fn log_layer<S>(format: LogFormat) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'span> LookupSpan<'span>,
{
    match format {
        LogFormat::Text => tracing_subscriber::fmt::layer()
            .fmt_fields(EscapedFields)
            .with_ansi(stderr().is_terminal())
            .with_writer(stderr)
            // Do not report logging errors: on a full disk that report would fail too, and the logging thread would
            // panic.
            .log_internal_errors(false)
            .boxed(),
        LogFormat::Json => JsonLines(stderr).boxed(),
    }
}

type Mask = fn(&str) -> Cow<'_, str>;

static MASK: OnceLock<Mask> = OnceLock::new();

/// Passes all later log messages, field values and span attributes through `mask`, to hide secrets. Only the first call
/// has an effect.
pub fn mask_log_with(mask: Mask) {
    MASK.get_or_init(|| mask);
}

pub(crate) fn masked(text: &str) -> Cow<'_, str> {
    MASK.get().map_or(Cow::Borrowed(text), |mask| mask(text))
}

/// Escapes log fields. They can hold data from records and external systems, which must not inject terminal escapes or
/// forge log lines.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        // Mask before escaping, because a multi-line secret would no longer match afterwards.
        let mut values = MaskedValues(DefaultVisitor::new(Writer::new(&mut text), true));
        fields.record(&mut values);
        values.0.finish()?;
        for c in text.chars() {
            match c {
                '\n' => writer.write_str("\n    ")?,
                c if c.is_control() && c != '\t' => write!(writer, "{}", c.escape_unicode())?,
                c => writer.write_char(c)?,
            }
        }
        Ok(())
    }
}

/// Masks only the values of fields. Masking fixed text, such as a field's name or a line's target, would reveal the
/// secret.
struct MaskedValues<'writer>(DefaultVisitor<'writer>);

impl Visit for MaskedValues<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.record_str(field, &masked(value));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.0
            .record_debug(field, &format_args!("{}", masked(&format!("{value:?}"))));
    }
}

/// The reserved JSON keys of a log line. A field with one of these names is written as `field.NAME`.
const OWN: [&str; 5] = ["time", "level", "target", "message", "trace_id"];

/// Writes each event as one JSON object that also includes the fields of its enclosing spans.
struct JsonLines<W>(W);

/// The fields of a span or an event, by name.
#[derive(Debug, Default)]
struct Fields(BTreeMap<&'static str, Value>);

impl<S, W> Layer<S> for JsonLines<W>
where
    S: Subscriber + for<'span> LookupSpan<'span>,
    W: for<'writer> MakeWriter<'writer> + 'static,
{
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        if let Some(span) = context.span(id) {
            span.extensions_mut().insert(fields);
        }
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        if let Some(span) = context.span(id)
            && let Some(fields) = span.extensions_mut().get_mut::<Fields>()
        {
            values.record(fields);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut line = line(event, &context);
        line.push(b'\n');
        // Ignore a failure to write the log, because there is nowhere to report it.
        let _lost = self.0.make_writer().write_all(&line);
    }
}

fn line<S>(event: &Event<'_>, context: &Context<'_, S>) -> Vec<u8>
where
    S: Subscriber + for<'span> LookupSpan<'span>,
{
    // Events from the `log` crate carry their target and source location in fields.
    let normalized = event.normalized_metadata();
    let metadata = normalized.as_ref().unwrap_or_else(|| event.metadata());
    let mut own = Fields::default();
    event.record(&mut own);

    let mut members = Map::new();
    members.insert("time".to_owned(), now().into());
    members.insert("level".to_owned(), metadata.level().as_str().into());
    members.insert("target".to_owned(), metadata.target().into());
    let message = own.0.remove("message").unwrap_or_default();
    members.insert("message".to_owned(), message);

    let mut add = |fields: &Fields| {
        for (name, value) in &fields.0 {
            let name = if OWN.contains(name) {
                format!("field.{name}")
            } else {
                (*name).to_owned()
            };
            members.insert(name, value.clone());
        }
    };
    for span in context.event_scope(event).into_iter().flat_map(Scope::from_root) {
        if let Some(fields) = span.extensions().get::<Fields>() {
            add(fields);
        }
    }
    add(&own);

    if let Some(trace) = trace_id() {
        members.insert("trace_id".to_owned(), trace.into());
    }
    serde_json::to_vec(&members).unwrap_or_default()
}

/// Returns the ID of the current trace, if any.
fn trace_id() -> Option<String> {
    TraceContext::map_current(|context| {
        let span = context.span();
        let trace = span.span_context();
        trace.is_valid().then(|| trace.trace_id().to_string())
    })
}

/// Returns the current UTC time, formatted as in the text log.
fn now() -> String {
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _written = SystemTime.format_time(&mut Writer::new(&mut text));
    text
}

impl Visit for Fields {
    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value.into());
    }

    /// Records a `u128`, such as `Duration::as_millis`, as a number if it fits.
    fn record_u128(&mut self, field: &Field, value: u128) {
        match u64::try_from(value) {
            Ok(number) => self.record_u64(field, number),
            Err(_) => self.record_debug(field, &value),
        }
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value.into());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, masked(value).into());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}

impl Fields {
    fn add(&mut self, field: &Field, value: Value) {
        // Skip the `log.*` fields of `log` crate events, because the metadata already covers them.
        if !field.name().starts_with("log.") {
            self.0.insert(field.name(), value);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
