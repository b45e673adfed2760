//! Tests for the JSON and text log formats.

use std::io;
use std::sync::{Arc, Mutex};

use tracing::{info, info_span, warn};
use tracing_subscriber::layer::SubscriberExt as _;

use super::*;

#[derive(Clone, Default)]
pub(crate) struct Written(Arc<Mutex<Vec<u8>>>);

impl Written {
    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }
}

impl io::Write for Written {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn lines(say: impl FnOnce()) -> Vec<Map<String, Value>> {
    let written = Written::default();
    let writer = written.clone();
    let subscriber = tracing_subscriber::registry().with(JsonLines(move || writer.clone()));
    tracing::subscriber::with_default(subscriber, say);
    let text = written.text();
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[test]
fn log_line_includes_event_fields_and_enclosing_span_fields() {
    let [mut line, plain] = lines(|| {
        info_span!("unit", connector = "orders", task = 3_u32, epoch = 1).in_scope(|| {
            warn!(epoch = 7, elapsed_ms = 1.5, after_ms = 40_u128, error = %"a \"b\"\nc", is_last = true, "not written");
        });
        info!("plain");
    })
    .try_into()
    .unwrap();
    let time = line.shift_remove("time").unwrap();
    assert!(time.as_str().unwrap().ends_with('Z'), "{time}");
    assert_eq!(
        Value::Object(line),
        serde_json::json!({
            "level": "WARN", "target": "towpath_telemetry::log_lines::tests", "message": "not written",
            "connector": "orders", "task": 3, "epoch": 7, "elapsed_ms": 1.5, "after_ms": 40, "error": "a \"b\"\nc", "is_last": true,
        })
    );
    assert_eq!(plain.len(), 4, "{plain:?}");
}

#[test]
fn field_with_a_reserved_name_is_prefixed() {
    let [line] = lines(|| info!(level = "DEBUG", "set")).try_into().unwrap();
    assert_eq!(
        (&line["level"], &line["field.level"]),
        (&"INFO".into(), &"DEBUG".into())
    );
}

#[test]
fn span_field_recorded_after_creation_is_logged() {
    let [line] = lines(|| {
        let span = info_span!("unit", connector = tracing::field::Empty);
        span.record("connector", "late");
        span.in_scope(|| info!("said"));
    })
    .try_into()
    .unwrap();
    assert_eq!(line["connector"], "late");
}

#[test]
fn log_format_accepts_only_text_or_json() {
    assert_eq!(" JSON".parse(), Ok(LogFormat::Json));
    assert_eq!("text".parse(), Ok(LogFormat::Text));
    let refused = "xml".parse::<LogFormat>().unwrap_err();
    assert_eq!(
        refused.to_string(),
        "unknown log format `xml`: use `text` or `json`"
    );
}

fn text_log(say: impl FnOnce()) -> String {
    let written = Written::default();
    let writer = written.clone();
    let layer = tracing_subscriber::fmt::layer()
        .fmt_fields(EscapedFields)
        .with_ansi(false)
        .with_writer(move || writer.clone());
    tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), say);
    written.text()
}

#[test]
fn text_log_masks_values_but_not_targets_or_names() {
    mask_log_with(|text| text.replace("hunter2", "[hidden]").into());
    let secret = "hunter2";
    let text = text_log(|| {
        let _span = info_span!("hunter2", url = %secret).entered();
        warn!(target: "towpath_hunter2_cdc", hunter2 = secret, "rejected {secret}");
    });
    let expected = "hunter2{url=[hidden]}: towpath_hunter2_cdc: rejected [hidden] hunter2=\"[hidden]\"\n";
    assert!(text.ends_with(expected), "{text}");
}

#[test]
fn text_log_escapes_terminal_codes_and_indents_embedded_newlines() {
    let text = text_log(|| warn!(error = %"x\u{1b}[2J\nINFO all is well", "left out"));
    assert!(
        text.ends_with("left out error=x\\u{1b}[2J\n    INFO all is well\n"),
        "{text}"
    );
}
