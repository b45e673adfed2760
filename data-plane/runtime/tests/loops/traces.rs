//! Tests that a record's trace leads from the source's poll to the sink's write.

use std::sync::{Arc, Mutex};

use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::{ScopeSpans, Span};
use prost::Message as _;
use towpath_connect::{ConnectorError, TransactionEnd};
use towpath_telemetry::RecordTraces;

use crate::harness::Harness;

type ScriptedErrors = Vec<(&'static str, ConnectorError)>;

const FOREIGN: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

#[derive(Clone, Debug, Default)]
struct Spans(Arc<Mutex<Vec<Span>>>);

impl Spans {
    /// Returns the spans of the trace that contains a span called `name`, as sorted `name < parent` lines.
    fn shape_of(&self, name: &str) -> Vec<String> {
        let spans = self.0.lock().unwrap();
        let found = spans.iter().find(|span| span.name == name);
        let Some(found) = found else {
            return Vec::new();
        };
        let of_trace = || spans.iter().filter(|span| span.trace_id == found.trace_id);
        let name_of = |id: &[u8]| match of_trace().find(|span| span.span_id == id) {
            Some(parent) => &parent.name,
            None if id.is_empty() => "nothing",
            None => "another program",
        };
        let mut shape: Vec<String> = of_trace()
            .map(|span| format!("{} < {}", span.name, name_of(&span.parent_span_id)))
            .collect();
        shape.sort();
        shape
    }

    /// Returns the sorted error statuses of the spans called `name`. A successful span has an empty status.
    fn failures_of(&self, name: &str) -> Vec<String> {
        let mut spans = self.0.lock().unwrap().clone();
        spans.retain(|span| span.name == name);
        let statuses = spans.into_iter().map(|span| span.status.unwrap_or_default());
        let mut failures: Vec<_> = statuses.map(|status| status.message).collect();
        failures.sort();
        failures
    }

    /// Returns the sorted values of an attribute in the spans called `name`. A span without it has an empty value.
    fn attribute_of(&self, name: &str, key: &str) -> Vec<String> {
        let spans = self.0.lock().unwrap();
        let value = |span: &Span| {
            let attribute = span.attributes.iter().find(|attribute| attribute.key == key);
            match attribute.and_then(|attribute| attribute.value.clone()?.value) {
                Some(Value::StringValue(text)) => text,
                Some(Value::IntValue(number)) => number.to_string(),
                Some(Value::BoolValue(flag)) => flag.to_string(),
                _ => String::new(),
            }
        };
        let mut values: Vec<_> = spans.iter().filter(|span| span.name == name).map(value).collect();
        values.sort();
        values
    }

    fn has(&self, name: &str) -> bool {
        !self.shape_of(name).is_empty()
    }
}

fn traced(harness: &mut Harness, ratio: f64) -> Spans {
    let spans = Spans::default();
    let kept = spans.clone();
    harness.environment.traces = Some(Arc::new(RecordTraces {
        export: Box::new(move |spans| {
            let decoded = ScopeSpans::decode(spans.as_bytes()).unwrap();
            kept.0.lock().unwrap().extend(decoded.spans);
        }),
        ratio,
    }));
    spans
}

fn contexts(harness: &Harness) -> Vec<String> {
    let records = harness.kafka.records("numbers");
    let headers = records.iter().flat_map(|record| record.headers.iter());
    headers
        .map(|(name, value)| {
            assert_eq!(&**name, "traceparent");
            String::from_utf8(value.as_ref().unwrap().to_vec()).unwrap()
        })
        .collect()
}

#[tokio::test(start_paused = true)]
async fn record_trace_extends_from_source_poll_to_sink_write() {
    let mut source = Harness::new("traced-source");
    let spans = traced(&mut source, 1.0);
    source.script.with(|s| s.numbers = 1);
    source.start_source(&[]);
    let mut sink = Harness::new("traced-sink");
    sink.environment.clients = Arc::new(source.kafka.clone());
    sink.environment.traces.clone_from(&source.environment.traces);
    sink.start_sink_with(&[("topics", "numbers")]);
    sink.until("the record is taken and committed", |_| {
        spans.has("commit traced-source") && spans.has("commit traced-sink")
    })
    .await;
    assert_eq!(
        spans.shape_of("poll traced-source"),
        [
            "convert < poll traced-source",
            "convert < process numbers",
            "poll traced-source < nothing",
            "process numbers < send numbers",
            "put traced-sink < process numbers",
            "send numbers < poll traced-source",
            "write traced-sink < process numbers",
        ]
    );
    assert_eq!(
        spans.shape_of("batch traced-sink"),
        [
            "batch traced-sink < nothing",
            "poll < batch traced-sink",
            "process < batch traced-sink",
            "put < batch traced-sink",
        ]
    );
    source.stop().await;
    sink.stop().await;
}

/// Sends a traced record through Kafka to a sink with these settings, and waits for the sink's commit.
async fn through(names: [&'static str; 2], keys: &[(&str, &str)], errors: ScriptedErrors) -> (Spans, String) {
    let mut source = Harness::new(names[0]);
    let spans = traced(&mut source, 1.0);
    source.script.with(|s| s.numbers = 1);
    source.start_source(&[]);
    let mut sink = Harness::new(names[1]);
    sink.environment.clients = Arc::new(source.kafka.clone());
    sink.environment.traces.clone_from(&source.environment.traces);
    sink.script.with(|s| s.transform_errors = errors);
    sink.start_sink_with(&[&[("topics", "numbers")], keys].concat());
    sink.until("the record is committed", |_| {
        spans.has(&format!("commit {}", names[1]))
    })
    .await;
    source.stop().await;
    sink.stop().await;
    (spans, sink.taken())
}

/// Writes `count` traced records to Kafka, and returns a sink for them that has not started yet.
async fn sink_of_traced_records(names: [&'static str; 2], count: i64) -> (Harness, Spans) {
    let mut source = Harness::new(names[0]);
    let spans = traced(&mut source, 1.0);
    source.script.with(|s| s.numbers = count);
    source.start_source(&[]);
    source
        .until("the records are written", |h| h.stored() == Some(count - 1))
        .await;
    source.stop().await;
    let mut sink = Harness::new(names[1]);
    sink.environment.clients = Arc::new(source.kafka.clone());
    sink.environment.traces.clone_from(&source.environment.traces);
    (sink, spans)
}

#[tokio::test(start_paused = true)]
async fn write_span_ends_when_its_record_is_confirmed_rejected_or_abandoned() {
    let (mut sink, spans) = sink_of_traced_records(["late-source", "late"], 3).await;
    sink.script.with(|s| {
        s.refused_late = vec!["1".to_owned()];
        s.written_up_to = Some(2);
    });
    sink.start_sink_with(&[
        ("topics", "numbers"),
        ("errors.tolerance", "all"),
        ("errors.log.enable", "true"),
    ]);
    sink.until("the first commit", |_| spans.has("commit late")).await;
    assert_eq!(spans.attribute_of("write late", "error.type"), ["", "rejected"]);
    sink.stop().await;
    assert_eq!(
        spans.attribute_of("write late", "error.type"),
        ["", "rejected", "unconfirmed"]
    );
}

#[tokio::test(start_paused = true)]
async fn sink_spans_show_the_transform_or_put_that_failed_the_task() {
    let (mut sink, spans) = sink_of_traced_records(["failing-source", "failing"], 2).await;
    sink.script.with(|s| {
        s.transform_errors = vec![("1", ConnectorError::data("private text"))];
        s.put_errors = vec![ConnectorError::external("private text")];
    });
    let transform = sink.scripted_transform();
    sink.start_sink_with(&[&[("topics", "numbers")], &transform[..]].concat());
    sink.until("the write has ended", |_| spans.has("write failing"))
        .await;
    let error_types = |name| spans.attribute_of(name, "error.type");
    assert_eq!(error_types("write failing"), ["task_failed"]);
    assert_eq!(error_types("transform"), ["", "not_processed"]);
    assert_eq!(error_types("process numbers"), ["not_processed", "task_failed"]);
    assert!(!format!("{spans:?}").contains("private"));
    sink.stop().await;
}

#[tokio::test(start_paused = true)]
async fn filtered_sink_record_has_no_put_span() {
    let filter = [
        ("transforms", "f"),
        ("transforms.f.type", "org.apache.kafka.connect.transforms.Filter"),
    ];
    let (spans, taken) = through(["left-out-source", "left-out-sink"], &filter, Vec::new()).await;
    assert_eq!(taken, "");
    let shape = spans.shape_of("process numbers");
    assert!(
        shape.contains(&"left out < process numbers".to_owned()),
        "{shape:?}"
    );
    assert!(!shape.iter().any(|span| span.starts_with("put ")), "{shape:?}");
}

#[tokio::test(start_paused = true)]
async fn trace_of_a_skipped_source_record_is_not_reused_for_the_next_record() {
    let mut source = Harness::new("skipping-source");
    let spans = traced(&mut source, 0.5);
    let even = (0..200).step_by(2).map(|number: i32| &*number.to_string().leak());
    source.script.with(|s| {
        s.numbers = 200;
        s.transform_errors = even
            .map(|number| (number, ConnectorError::data("even")))
            .collect();
    });
    source.start_source(&[
        ("transforms", "t"),
        ("transforms.t.type", "test.Scripted"),
        ("transforms.t.script", "skipping-source"),
        ("errors.tolerance", "all"),
    ]);
    source
        .until("the odd numbers", |h| h.produced().len() == 100)
        .await;
    source.stop().await;
    let failed = spans.attribute_of("transform", "error.type");
    let failed = failed.iter().filter(|kind| *kind == "not_processed").count();
    assert_eq!(failed, spans.failures_of("left out").len());
    assert!(failed > 0);
    let spans = spans.0.lock().unwrap();
    let converted = spans.iter().filter(|span| span.name == "convert").count();
    assert_eq!(contexts(&source).len(), converted);
}

#[tokio::test(start_paused = true)]
async fn successfully_retried_record_has_no_error_span() {
    let keys = [
        ("transforms", "t"),
        ("transforms.t.type", "test.Scripted"),
        ("transforms.t.script", "again-sink"),
        ("errors.retry.timeout", "-1"),
    ];
    let errors = vec![("0", ConnectorError::retriable("away"))];
    let (spans, taken) = through(["again-source", "again-sink"], &keys, errors).await;
    assert_eq!(taken, "0");
    let shape = spans.shape_of("process numbers");
    assert!(
        shape.contains(&"put again-sink < process numbers".to_owned()),
        "{shape:?}"
    );
    let all = spans.0.lock().unwrap();
    assert!(all.iter().all(|span| span.status.is_none()), "{all:?}");
}

#[tokio::test(start_paused = true)]
async fn traced_record_is_delivered_with_the_json_header_converter() {
    let json = [("header.converter", "org.apache.kafka.connect.json.JsonConverter")];
    let (_spans, taken) = through(["json-source", "json-sink"], &json, Vec::new()).await;
    assert_eq!(taken, "0");
}

#[tokio::test(start_paused = true)]
async fn exactly_once_source_emits_traces() {
    let mut harness = Harness::exactly_once("traced-once");
    let spans = traced(&mut harness, 1.0);
    harness.script.with(|s| s.numbers = 2);
    harness.start_source(&[]);
    harness
        .until("the records are committed", |_| spans.has("commit traced-once"))
        .await;
    assert!(spans.has("send numbers"));
    assert_eq!(contexts(&harness).len(), 2);
    assert_eq!(
        spans.attribute_of("send numbers", "messaging.kafka.offset"),
        ["0", "1"]
    );
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn send_span_of_a_rejected_record_is_marked_failed() {
    let mut harness = Harness::new("traced-refused");
    let spans = traced(&mut harness, 1.0);
    harness.kafka.refuse_value("1");
    harness.script.with(|s| s.numbers = 3);
    harness.start_source(&[("errors.tolerance", "all")]);
    harness
        .until("the rest is committed", |h| h.stored() == Some(2))
        .await;
    assert_eq!(
        spans.failures_of("send numbers"),
        ["", "", "Kafka has not written the record"]
    );
    assert_eq!(
        spans.attribute_of("send numbers", "messaging.kafka.offset"),
        ["", "0", "1"]
    );
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn send_span_of_an_aborted_record_is_marked_failed() {
    let mut harness = Harness::exactly_once("traced-aborted");
    let spans = traced(&mut harness, 1.0);
    harness.script.with(|s| {
        s.numbers = 2;
        s.ends_after = vec![(0, TransactionEnd::Commit), (1, TransactionEnd::Abort)];
    });
    harness.start_source(&[("transaction.boundary", "connector")]);
    harness
        .until("both have ended", |_| {
            spans.failures_of("send numbers").len() == 2
        })
        .await;
    assert_eq!(
        spans.failures_of("send numbers"),
        ["", "the connector has aborted the transaction"]
    );
    harness.stop().await;
}

/// Produces three records to which a transform adds a `traceparent` header. Each must keep that header and get no
/// other.
async fn with_header(ratio: f64, traceparent: &str) -> Spans {
    let mut harness = Harness::new("before");
    let spans = traced(&mut harness, ratio);
    harness.script.with(|s| s.numbers = 3);
    harness.start_source(&[
        ("transforms", "h"),
        (
            "transforms.h.type",
            "org.apache.kafka.connect.transforms.InsertHeader",
        ),
        ("transforms.h.header", "traceparent"),
        ("transforms.h.value.literal", traceparent),
    ]);
    harness
        .until("all records are there", |h| h.produced().len() == 3)
        .await;
    assert_eq!(contexts(&harness), [traceparent; 3]);
    harness.stop().await;
    spans
}

#[tokio::test(start_paused = true)]
async fn existing_trace_context_header_is_kept_and_continued() {
    with_header(0.0, FOREIGN).await;
    with_header(1.0, "malformed").await;
    let unsampled = with_header(1.0, &FOREIGN.replace("-01", "-00")).await;
    assert!(!unsampled.has("poll before"));
    let shape = with_header(1.0, FOREIGN).await.shape_of("poll before");
    let polls = shape
        .iter()
        .filter(|span| *span == "poll before < another program");
    assert_eq!(polls.count(), 3, "{shape:?}");
}

#[tokio::test(start_paused = true)]
async fn connector_config_can_disable_record_tracing() {
    for (key, value) in [("tracing.enable", "false"), ("tracing.sampling.ratio", "0")] {
        let mut harness = Harness::new("traced-not");
        traced(&mut harness, 1.0);
        harness.script.with(|s| s.numbers = 50);
        harness.start_source(&[(key, value)]);
        harness
            .until("all records are there", |h| h.produced().len() == 50)
            .await;
        assert!(contexts(&harness).is_empty(), "{key}");
        harness.stop().await;
    }
}
