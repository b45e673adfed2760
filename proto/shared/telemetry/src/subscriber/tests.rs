//! Tests which spans are exported, and that exporting them leaves the log unchanged.

use std::pin::pin;
use std::task::{self, Poll, Waker};
use std::time::Duration;

use opentelemetry::trace::TracerProvider as _;
use opentelemetry_proto::tonic::trace::v1::{ScopeSpans, Span};
use prost::Message as _;
use tracing::{debug, debug_span, error, error_span, info, info_span, warn};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;
use tracing_subscriber::EnvFilter;

use super::*;
use crate::Operation;
use crate::log_lines::tests::Written;
use crate::queue::Queue;
use crate::settings::{Batching, Sampling};
use crate::traces::{SCOPE, provider};

fn log_to(written: &Written) -> impl Layer<Registry> + Send + Sync + use<> {
    let writer = written.clone();
    let layer = tracing_subscriber::fmt::layer().with_ansi(false).without_time();
    layer.with_writer(move || writer.clone())
}

/// Runs `work` with these log levels and this record ratio. Returns the log and the exported spans.
fn run_exporting(levels: &str, record_ratio: f64, work: impl FnOnce()) -> (String, Vec<Span>) {
    let queue = Queue::new(Batching {
        room: 100,
        batch: 100,
        delay: Duration::MAX,
    });
    let sampling = Sampling {
        record_ratio,
        ..Sampling::default()
    };
    let tracer = provider(sampling, queue.clone()).tracer(SCOPE);
    let written = Written::default();
    let subscriber = exporting(EnvFilter::new(levels), log_to(&written), bridge::layer(tracer));
    dispatcher::with_default(&subscriber, work);
    let spans = ScopeSpans::decode(queue.take().unwrap_or_default().as_bytes()).unwrap();
    (written.text(), spans.spans)
}

/// Lists the spans as `parent > name`, in the order in which they ended.
fn edges(spans: &[Span]) -> Vec<String> {
    let edge = |span: &Span| match spans.iter().find(|parent| parent.span_id == span.parent_span_id) {
        Some(parent) => format!("{} > {}", parent.name, span.name),
        None => span.name.clone(),
    };
    spans.iter().map(edge).collect()
}

fn start_a_task() {
    let unit = error_span!(target: "towpath_runtime", "unit", connector = "a");
    let start = Operation::begin("start task");
    start.in_scope(|| {
        let _unit = unit.enter();
        // A query without an event, as rdkafka makes for each client, must not affect the next line or span.
        let _is_enabled = tracing::enabled!(tracing::Level::DEBUG);
        warn!("starting");
        let _is_enabled = tracing::enabled!(tracing::Level::ERROR);
        let _connect = info_span!(target: "plugin", "connect", host = "db").entered();
        let _detail = debug_span!(target: "plugin", "detail").entered();
        let _noise = info_span!(target: "h2::proto", "connection").entered();
        let _query = Operation::begin("query");
        debug!("handshake");
        info!("connected");
        error!("lost");
    });
}

const LEVELS: [&str; 6] = [
    "off",
    "warn",
    "info",
    "debug",
    "warn,plugin=debug",
    "error,[unit{connector=a}]=debug",
];

#[test]
fn the_same_spans_are_exported_at_every_log_level() {
    for levels in LEVELS {
        let (_, spans) = run_exporting(levels, 0.0, start_a_task);
        let expected = ["connect > query", "start task > connect", "start task"];
        assert_eq!(edges(&spans), expected, "{levels}");
        let keys: Vec<_> = spans[1].attributes.iter().map(|field| &field.key).collect();
        assert_eq!(keys, ["host"]);
        for span in spans {
            assert_eq!((span.events.len(), span.dropped_events_count), (0, 0));
            assert!(span.start_time_unix_nano < span.end_time_unix_nano);
        }
    }
}

#[test]
fn the_log_is_the_same_with_and_without_a_collector() {
    for levels in LEVELS {
        let written = Written::default();
        dispatcher::with_default(&log_only(EnvFilter::new(levels), log_to(&written)), start_a_task);
        let (log, _) = run_exporting(levels, 0.0, start_a_task);
        assert_eq!(log, written.text(), "{levels}");
        assert_eq!(log.contains("lost"), levels != "off", "{levels}: {log}");
        assert!(!log.contains("command"), "{levels}: {log}");
    }
}

#[test]
fn long_lived_span_does_not_prolong_its_command_span_or_trace() {
    let (_, spans) = run_exporting("info", 1.0, || {
        let reader = Operation::begin("start task").in_scope(|| {
            let reader = info_span!("reader");
            reader.in_scope(|| drop(info_span!("first read")));
            reader
        });
        reader.in_scope(|| info_span!("later read").in_scope(|| drop(info_span!("decode"))));
    });
    let expected = [
        "reader > first read",
        "start task",
        "later read > decode",
        "later read",
        "start task > reader",
    ];
    assert_eq!(edges(&spans), expected);
    assert_eq!(spans[0].trace_id, spans[1].trace_id);
    assert_ne!(spans[3].trace_id, spans[1].trace_id);
}

#[test]
fn spans_outside_of_commands_are_sampled_at_the_record_ratio() {
    let put = || info_span!("put").in_scope(|| drop(info_span!("insert")));
    assert_eq!(edges(&run_exporting("warn", 1.0, put).1), ["put > insert", "put"]);
    assert!(run_exporting("warn", 0.0, put).1.is_empty());
}

#[test]
fn program_without_a_parent_span_starts_a_sampled_trace() {
    let run = || drop(Operation::for_program("kcctl apply", (None, None)));
    assert_eq!(edges(&run_exporting("off", 0.0, run).1), ["kcctl apply"]);
}

#[test]
fn secrets_in_spans_are_masked() {
    crate::mask_log_with(|text| text.replace("hunter2", "[hidden]").into());
    let (_, spans) = run_exporting("info", 1.0, || {
        drop(info_span!("connect", url = "db://u:hunter2@h"));
        Operation::begin("start task").set_error("wrong password hunter2".to_owned());
    });
    let spans = format!("{spans:?}");
    assert_eq!(spans.matches("[hidden]").count(), 2, "{spans}");
    assert!(!spans.contains("hunter2"), "{spans}");
}

#[test]
fn event_is_not_exported_when_evaluating_its_field_logs_another_event() {
    let describe = || {
        info!("describing");
        "db://u:hunter2@h"
    };
    let (log, spans) = run_exporting("info", 1.0, || {
        info_span!("connect").in_scope(|| error!(url = %describe(), "refused"));
    });
    assert!(log.contains("describing") && log.contains("refused"), "{log}");
    assert_eq!(spans[0].events, []);
    // The export layer marks a span as failed if it receives an error event.
    assert_eq!(spans[0].status.as_ref().map_or(0, |status| status.code), 0);
}

#[test]
fn events_added_directly_to_a_span_are_not_exported() {
    let (_, spans) = run_exporting("info", 1.0, || {
        info_span!("connect").add_event("password hunter2", Vec::new());
    });
    assert_eq!(spans[0].events, []);
}

/// Calls `spawn` in a unit, then logs a warning in the span that it returns, as a background task does.
fn warn_in_background(spawn: impl FnOnce() -> tracing::Span) {
    let span = error_span!(target: "towpath_runtime", "unit", connector = "a").in_scope(spawn);
    span.in_scope(|| warn!("lost"));
}

#[test]
fn task_spawned_in_an_operation_logs_with_its_unit_span() {
    for levels in ["warn", "info"] {
        let (log, spans) = run_exporting(levels, 0.0, || {
            warn_in_background(|| {
                let operation = Operation::begin("task_configs");
                let call = pin!(operation.run_as_parent(async {
                    drop(info_span!("list tables"));
                    tracing::Span::current()
                }));
                match call.poll(&mut task::Context::from_waker(Waker::noop())) {
                    Poll::Ready(span) => span,
                    Poll::Pending => panic!("the call awaits nothing"),
                }
            });
        });
        assert!(log.contains(r#"unit{connector="a"}"#), "{levels}: {log}");
        assert_eq!(edges(&spans), ["task_configs > list tables", "task_configs"]);
    }
}

/// Checks the advice in `docs/operate/traces.md`.
#[test]
fn task_with_an_error_span_logs_its_unit_under_a_disabled_parent_span() {
    let (log, _) = run_exporting("warn", 0.0, || {
        warn_in_background(|| info_span!("start").in_scope(|| error_span!("reader")));
    });
    assert!(log.contains(r#"unit{connector="a"}:reader:"#), "{log}");
}
