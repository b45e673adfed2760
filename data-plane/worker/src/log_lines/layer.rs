//! Finds out which unit a line of the log is about, and keeps it.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use towpath_runtime::secrets::{SecretScope, masked};
use towpath_types::{ConnectorName, TaskNumber, UnitId};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::LookupSpan;

use super::{KEPT, Line, LogLines, MAX_LINE_BYTES};

/// The span in which everything happens that a unit does, and a field with its name.
const UNIT: &str = "unit";
const CONNECTOR: &str = "connector";
const TASK: &str = "task";
/// What the `log` crate's lines have in front of the names of their fields.
const OF_LOG_CRATE: &str = "log.";

/// Keeps what the layers below it let pass. See [`log_lines`].
#[derive(Debug)]
pub struct LogLinesLayer(pub(super) Arc<LogLines>);

/// Has the process keep the last lines about each unit, for `kcctl logs`. Put it on top of [`crate::log_filter`], so that
/// it sees exactly what is logged.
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
        // Before anything is locked: what formats a value may log itself.
        let read = || {
            let mut seen = Seen::default();
            event.record(&mut seen);
            seen
        };
        let Some(unit) = around.or_else(|| read().unit()) else {
            return;
        };
        // The line may come from a thread outside of the unit's scope, but its readers are those of this connector.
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

#[expect(clippy::disallowed_methods, reason = "when a line is logged")]
fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// The fields of a span or of a line.
#[derive(Debug, Default)]
struct Seen {
    connector: Option<String>,
    task: Option<u32>,
    /// Of a line that came through the `log` crate.
    target: Option<String>,
    message: String,
    fields: Vec<(&'static str, String)>,
    /// Of `message` and `fields`.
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
        // Masked before it is cut, which could leave half a secret.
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
            // Said by the line already.
            UNIT => {}
            name if name.starts_with(OF_LOG_CRATE) => {}
            name => {
                let text = self.text(format_args!("{value:?}"));
                self.fields.push((name, text));
            }
        }
    }
}
