//! The `tracing` layer that attributes log lines to connectors and tasks, and buffers them.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use towpath_clock::now_ms;
use towpath_config::secrets::{SecretScope, masked};
use towpath_types::{ConnectorName, TaskNumber, UnitId};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::LookupSpan;

use super::{KEPT, Line, LogLines, MAX_LINE_BYTES};

/// The name of the span that a connector or task runs in, and of the field that holds its id.
const UNIT: &str = "unit";
const CONNECTOR: &str = "connector";
const TASK: &str = "task";
/// The prefix of the field names in lines from the `log` crate.
const OF_LOG_CRATE: &str = "log.";

/// A `tracing` layer that buffers log lines for `kcctl logs`. See [`log_lines`].
#[derive(Debug)]
pub struct LogLinesLayer(pub(super) Arc<LogLines>);

/// Returns a layer that buffers the recent log lines of each connector and task for `kcctl logs`. Add it after
/// [`crate::log_filter`], so that it sees exactly the lines that are logged.
pub fn log_lines() -> LogLinesLayer {
    LogLinesLayer(Arc::clone(KEPT.get_or_init(|| Arc::new(LogLines::new()))))
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for LogLinesLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        if attributes.metadata().name() != UNIT {
            return;
        }
        let mut seen = Seen::default();
        attributes.record(&mut seen);
        if let (Some(unit), Some(span)) = (seen.unit(), context.span(id)) {
            span.extensions_mut().replace(unit);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut spans = context.event_scope(event).into_iter().flatten();
        let around = spans.find_map(|span| span.extensions().get::<UnitId>().cloned());
        if around.is_none() && event.metadata().fields().field(CONNECTOR).is_none() {
            return;
        }

        // Format the fields before taking any lock, because formatting a value may itself log.
        let read = || {
            let mut seen = Seen::default();
            event.record(&mut seen);
            seen
        };
        let Some(unit) = around.or_else(|| read().unit()) else {
            return;
        };

        // Enter the connector's secret scope, because its users will read this line, and the logging thread may be
        // outside that scope.
        let seen = SecretScope::connector(unit.connector_name().as_str()).enter(read);
        let metadata = event.metadata();
        let line = Line {
            time_ms: now_ms(),
            level: metadata.level().as_str(),
            target: seen.target.map_or(Cow::Borrowed(metadata.target()), Cow::Owned),
            message: seen.message,
            fields: seen.fields,
        };
        self.0.add(unit, line);
    }
}

/// The collected fields of a span or event.
#[derive(Debug, Default)]
struct Seen {
    connector: Option<String>,
    task: Option<u32>,
    /// The target of a line from the `log` crate.
    target: Option<String>,
    message: String,
    fields: Vec<(&'static str, String)>,
    /// The total size of `message` and `fields`.
    bytes: usize,
}

impl Seen {
    fn unit(&self) -> Option<UnitId> {
        let connector = ConnectorName::new(self.connector.as_deref()?).ok()?;
        Some(match self.task {
            Some(number) => UnitId::Task(connector, TaskNumber(number)),
            None => UnitId::Connector(connector),
        })
    }

    fn text(&mut self, value: fmt::Arguments<'_>) -> String {
        // Mask before truncating, which could otherwise leave half a secret.
        let text = value.to_string();
        let text = masked(&text);
        let room = MAX_LINE_BYTES.saturating_sub(self.bytes);
        let (kept, rest) = text.split_at(text.floor_char_boundary(room));
        self.bytes += kept.len();
        [kept, if rest.is_empty() { "" } else { "…" }].concat()
    }
}

impl Visit for Seen {
    fn record_u64(&mut self, field: &Field, value: u64) {
        if field.name() == TASK {
            self.task = u32::try_from(value).ok();
        } else {
            self.record_debug(field, &value);
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => self.message = self.text(format_args!("{value:?}")),
            CONNECTOR => self.connector = Some(format!("{value:?}")),
            TASK => self.task = format!("{value:?}").parse().ok(),
            "log.target" => self.target = Some(format!("{value:?}")),
            // Skip this field, because the line is already stored under its unit.
            UNIT => {}
            name if name.starts_with(OF_LOG_CRATE) => {}
            name => {
                let text = self.text(format_args!("{value:?}"));
                self.fields.push((name, text));
            }
        }
    }
}
