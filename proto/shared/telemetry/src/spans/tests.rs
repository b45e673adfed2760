//! Checks the custom span encoding and header parsing against OpenTelemetry's own libraries.

use std::collections::HashMap;
use std::time::Duration;

use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry::trace::TraceContextExt as _;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use proptest::prelude::*;

use super::*;

const FOREIGN: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

fn plain<'a>(context: &'a TraceContext, name: &'a [&'a str]) -> Span<'a> {
    Span {
        context,
        name,
        kind: SpanKind::Internal,
        from: UNIX_EPOCH,
        to: UNIX_EPOCH,
        common: CommonAttributes::NONE,
        attributes: &[],
        links: &[],
        failure: None,
    }
}

/// Encodes one span with this name.
pub(crate) fn named(name: &str) -> Spans {
    let mut spans = Spans::default();
    spans.push(&plain(&TraceContext::root(), &[name]));
    spans
}

fn decoded(span: &Span<'_>) -> opentelemetry_proto::tonic::trace::v1::Span {
    let mut spans = named("before");
    spans.push(span);
    spans.append(&named("after"));
    let mut spans = ScopeSpans::decode(spans.as_bytes()).unwrap().spans;
    assert_eq!(spans.len(), 3);
    spans.swap_remove(1)
}

/// Round-trips a header through OpenTelemetry's propagator. Returns `None` if it is rejected.
fn by_the_library(traceparent: &str) -> Option<String> {
    let propagator = TraceContextPropagator::new();
    let mut headers = HashMap::from([("traceparent".to_owned(), traceparent.to_owned())]);
    let context = propagator.extract(&headers);
    propagator.inject_context(&context, &mut headers);
    headers
        .remove("traceparent")
        .filter(|_| context.span().span_context().is_valid())
}

fn by_us(traceparent: &str) -> Option<String> {
    let context = TraceContext::from_traceparent(traceparent.as_bytes())?;
    Some(String::from_utf8(context.traceparent().to_vec()).unwrap())
}

#[test]
fn child_of_a_remote_span_inherits_trace_id_and_tracestate() {
    let foreign = TraceContext::from_traceparent(FOREIGN.as_bytes()).unwrap();
    let context = foreign.with_tracestate(b"a=1,b=2").child();
    let span = decoded(&plain(&context, &["a"]));
    assert_eq!(
        span.trace_id,
        0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c_u128.to_be_bytes()
    );
    assert_eq!(span.parent_span_id, 0xb7ad_6b71_6920_3331_u64.to_be_bytes());
    assert_eq!((&*span.trace_state, span.flags), ("a=1,b=2", 0x301));

    let below = decoded(&plain(&context.child(), &["b"]));
    assert_eq!((below.parent_span_id, below.flags), (span.span_id, 0x101));
    let root = decoded(&plain(&TraceContext::root(), &["c"]));
    assert!(root.parent_span_id.is_empty() && root.status.is_none());
}

#[test]
fn invalid_w3c_trace_context_is_rejected() {
    for wrong in [
        "",
        "00-00000000000000000000000000000000-b7ad6b7169203331-01",
        "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
        "00-0AF7651916CD43DD8448EB211C80319C-b7ad6b7169203331-01",
        "00-8448eb211c80319c-b7ad6b7169203331-01",
        "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-more",
        "01-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01more",
        "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
    ] {
        assert_eq!(by_us(wrong), None, "{wrong}");
    }
    for state in [&b"a=\xff"[..], b"a=\n", &[b'a'; 513]] {
        assert_eq!(TraceContext::root().with_tracestate(state).tracestate(), None);
    }
}

proptest! {
    #[test]
    fn traceparent_parsing_matches_opentelemetry(
        text in " ?(00|01|cc|ff)-[0-9a-f]{31}[0-9a-fA-G]-[0-9a-f]{16}-[0-9a-f]{2}(-[a-z]{1,3})? ?"
    ) {
        prop_assert_eq!(by_us(&text), by_the_library(&text));
    }

    #[test]
    fn corrupted_traceparent_is_accepted_only_if_opentelemetry_accepts_it(place in 0..FOREIGN.len(), other in ".{0,2}") {
        let mut text = FOREIGN.to_owned();
        text.replace_range(place..=place, &other);
        if let Some(ours) = by_us(&text) {
            prop_assert_eq!(Some(ours), by_the_library(&text));
        }
    }

    /// The strings are long enough to need length prefixes of one, two and three bytes.
    #[test]
    fn span_round_trips_through_otlp_encoding(
        text in prop_oneof![".{0,150}", "a{16300,16400}"],
        number: i64,
        nanos: u64,
        links in 0..130_usize,
    ) {
        let context = TraceContext::root();
        let span = decoded(&Span {
            kind: SpanKind::Consumer,
            to: UNIX_EPOCH + Duration::from_nanos(nanos),
            common: &CommonAttributes::NONE.with(&[("t", Attribute::Text(&text))]),
            attributes: &[("n", Attribute::Number(number))],
            links: &vec![context.clone(); links],
            failure: Some(Failure { kind: "k", message: &text }),
            ..plain(&context, &["of ", &text])
        });

        prop_assert_eq!(span.kind(), SpanKind::Consumer);
        prop_assert_eq!(span.name, format!("of {text}"));
        prop_assert_eq!((span.start_time_unix_nano, span.end_time_unix_nano), (0, nanos));

        let attributes = span.attributes.into_iter();
        let attributes: Vec<_> = attributes.map(|pair| (pair.key, pair.value.unwrap().value.unwrap())).collect();
        let expected = [
            ("t".to_owned(), Value::StringValue(text.clone())),
            ("n".to_owned(), Value::IntValue(number)),
            ("error.type".to_owned(), Value::StringValue("k".to_owned())),
        ];
        prop_assert_eq!(attributes, expected);

        prop_assert_eq!(span.links.len(), links);
        prop_assert!(span.links.iter().all(|link| link.span_id == span.span_id && link.trace_id == span.trace_id));
        let status = span.status.unwrap();
        prop_assert_eq!((status.code(), status.message), (StatusCode::Error, text));
    }
}
