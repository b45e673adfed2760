//! Tests trace context propagation between processes. The tests in `traces` cover what collectors receive.

use opentelemetry_sdk::propagation::TraceContextPropagator;

use super::*;

const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
/// The length of the version and trace ID in `traceparent`. The span ID after them changes if there is an exporter.
const TRACE_BYTES: usize = 35;

fn headers_of_caller() -> HeaderMap {
    global::set_text_map_propagator(TraceContextPropagator::new());
    let mut headers = HeaderMap::new();
    headers.insert("traceparent", PARENT.parse().unwrap());
    headers.insert("tracestate", "vendor=x".parse().unwrap());
    headers
}

#[tokio::test]
async fn incoming_trace_context_propagates_to_outgoing_calls() {
    let headers = headers_of_caller();
    let answering = Operation::http_server(&headers, &Method::PUT, "/connectors/a/config", None);
    let mut sent = HeaderMap::new();
    answering
        .run(async { Operation::rpc_client("/towpath.v1.Connectors/PutConfig").write_to(&mut sent) })
        .await;
    let parent = sent["traceparent"].to_str().unwrap();
    assert_eq!(parent.get(..TRACE_BYTES), PARENT.get(..TRACE_BYTES));
    assert_eq!(sent["tracestate"], "vendor=x");
}

#[test]
fn trace_context_round_trips_through_traceparent_and_tracestate() {
    let parent = caller(&headers_of_caller()).span().span_context().clone();
    let carried = PropagatedContext::from_span_context(&parent).unwrap();
    assert_eq!(
        (carried.traceparent.as_str(), carried.tracestate.as_str()),
        (PARENT, "vendor=x")
    );
    assert_eq!(carried.context().unwrap(), parent);
    for wrong in ["", "00-0-0-01", "a\nb", PARENT.get(..50).unwrap()] {
        let carried = PropagatedContext {
            traceparent: wrong.to_owned(),
            tracestate: String::new(),
        };
        assert_eq!(carried.context(), None, "{wrong:?}");
    }
}
