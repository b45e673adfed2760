//! Tests span export against a fake collector on a local socket.

use std::net::TcpListener;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Method, StatusCode};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use prost::Message as _;
use towpath_testkit::http::{Mock, reply, self_signed};

use super::*;
use crate::Operation;
use crate::log_lines::tests::Written;
use crate::settings::Batching;
use crate::spans::tests::named;

const PROGRAM: Program = Program {
    name: "towpath-test",
    version: "1",
    instance: None,
};

fn settings(port: u16) -> Settings {
    let endpoint = format!("http://127.0.0.1:{port}");
    Settings::from_lookup(|name| match name {
        "OTEL_EXPORTER_OTLP_ENDPOINT" => Some(endpoint.clone()),
        "OTEL_EXPORTER_OTLP_HEADERS" => Some("api-key=open%20sesame".to_owned()),
        _ => None,
    })
    .unwrap()
}

#[test]
fn shutdown_flushes_command_and_record_spans_even_to_a_busy_collector() {
    let mut status = 503;
    let collector = Mock::start(move |_| reply(std::mem::replace(&mut status, 200), ""));
    let traces = Traces::start_with(&PROGRAM, settings(collector.address.port())).unwrap();
    let route = Some("/connectors/{connector}/config".to_owned());
    let operation = Operation::http_server(
        &http::HeaderMap::new(),
        &Method::PUT,
        "/connectors/a/config",
        route,
    );
    operation.answered(StatusCode::BAD_GATEWAY);
    drop(operation);
    (record_traces().unwrap().export)(&named("poll a"));

    assert!(traces.end(Duration::from_secs(20)));

    let received = &collector.requests()[1];
    assert_eq!(received.line(), "POST /v1/traces");
    assert_eq!(received.headers["api-key"], "open sesame");
    let request = ExportTraceServiceRequest::decode(&*received.body).unwrap();
    let scope = &request.resource_spans[0].scope_spans[0];
    assert_eq!(scope.scope.as_ref().unwrap().name, "towpath");
    let names: Vec<_> = scope.spans.iter().map(|span| &span.name).collect();
    assert_eq!(names, ["PUT /connectors/{connector}/config", "poll a"]);
    let body = String::from_utf8_lossy(&received.body);
    for text in ["towpath-test", "error.type", "502"] {
        assert!(body.contains(text), "{text}: {body}");
    }
}

#[test]
fn shutdown_returns_immediately_without_a_collector() {
    let traces = Traces::start_with(&PROGRAM, Settings::from_lookup(|_| None).unwrap()).unwrap();
    assert!(traces.exporting.is_none());
    assert!(traces.end(Duration::ZERO));
}

/// Returns what `run` logs on the current thread.
fn logged(run: impl FnOnce()) -> String {
    let log = Written::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(move || writer.clone())
        .finish();
    tracing::subscriber::with_default(subscriber, run);
    log.text()
}

#[test]
fn unreachable_collector_is_logged_once_without_secrets() {
    // The listener is dropped immediately, which leaves a closed port.
    let port = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .port();
    let log = log_of_exports(&settings(port), 2);
    assert_eq!(log.lines().count(), 1, "{log}");
    assert!(
        log.contains("traces cannot be exported") && log.contains("onnection refused"),
        "{log}"
    );
    assert!(!log.contains("sesame"), "{log}");
}

#[test]
fn invalid_certificate_file_error_names_the_variable() {
    let variable = "OTEL_EXPORTER_OTLP_CERTIFICATE";
    let mut settings = settings(1);
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
    settings.target.as_mut().unwrap().certificate = Some((variable, file.to_owned()));
    let Err(TracesError::Exporter(error)) = Traces::start_with(&PROGRAM, settings) else {
        panic!("it is taken");
    };
    assert!(error.to_string().contains(variable), "{error}");
}

#[test]
fn spans_are_batched_and_queue_overflow_is_logged_once() {
    let queue = Queue::new(Batching {
        room: 5,
        batch: 2,
        delay: Duration::MAX,
    });

    let log = logged(|| (0..100).for_each(|_| queue.add(&named("a"))));
    assert!(log.contains("OTEL_BSP_MAX_QUEUE_SIZE"), "{log}");
    assert_eq!(log.lines().count(), 1, "{log}");

    let batches = || {
        std::iter::from_fn(|| queue.take())
            .map(|spans| spans.count())
            .collect::<Vec<_>>()
    };
    assert_eq!(batches(), [2, 2, 1]);

    queue.add(&named("a"));
    assert_eq!(batches(), [1], "there is room again");
}

/// Exports `batches` batches, and returns what is logged.
fn log_of_exports(settings: &Settings, batches: usize) -> String {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _inside = runtime.enter();
    let resource = to_otlp_resource(&resource(&PROGRAM, settings));
    let mut exporter = Exporter::new(settings.target.as_ref().unwrap(), &resource).unwrap();
    logged(|| {
        for _ in 0..batches {
            runtime.block_on(exporter.send(named("a")));
        }
    })
}

#[test]
fn a_partial_success_and_a_redirect_to_a_login_page_are_logged() {
    // The first body is a `partial_success` with two rejected spans.
    for (response, expected) in [
        (
            reply(200, "\x0a\x09\x08\x02\x12\x05quota"),
            r#"rejected=2 reason="quota""#,
        ),
        (reply(302, "").header("location", "/login"), "302 Found"),
    ] {
        let collector = Mock::start(move |_| response.clone());
        let log = log_of_exports(&settings(collector.address.port()), 2);
        assert!(log.lines().count() == 1 && log.contains(expected), "{log}");
        let [first, _] = collector.requests().try_into().unwrap();
        assert!(first.header("user-agent").unwrap().starts_with("towpath/"));
    }
}

#[test]
fn a_self_signed_collector_is_trusted_if_its_certificate_is_configured() {
    let (certificate, tls) = self_signed(Some("127.0.0.1"));
    let file = tempfile::NamedTempFile::new().unwrap();
    let encoded = STANDARD.encode(certificate);
    let pem = format!("-----BEGIN CERTIFICATE-----\n{encoded}\n-----END CERTIFICATE-----\n");
    std::fs::write(&file, pem).unwrap();
    let collector = Mock::with_tls(Some(tls), |_| reply(200, ""));
    let mut settings = settings(collector.address.port());
    let target = settings.target.as_mut().unwrap();
    target.url.set_scheme("https").unwrap();
    target.certificate = Some((
        "OTEL_EXPORTER_OTLP_CERTIFICATE",
        file.path().display().to_string(),
    ));

    assert_eq!(log_of_exports(&settings, 1), "");
    assert_eq!(collector.requests()[0].line(), "POST /v1/traces");
}
