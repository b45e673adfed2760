//! Tests span export against a fake collector on a local socket.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use http::{Method, StatusCode};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use prost::Message as _;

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

/// Accepts the next request, responds with `status`, and returns the request's head and body.
fn receive(listener: &TcpListener, status: &str) -> (String, Vec<u8>) {
    let (stream, _) = listener.accept().unwrap();
    let mut reader = BufReader::new(&stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert!(reader.read_line(&mut head).unwrap() > 0, "{head}");
    }
    let head = head.to_lowercase();
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "))
        .unwrap();
    let mut body = vec![0; length.parse().unwrap()];
    reader.read_exact(&mut body).unwrap();
    answer(&stream, status).unwrap();
    (head, body)
}

fn answer(mut stream: &TcpStream, status: &str) -> io::Result<()> {
    write!(
        stream,
        "HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
    )
}

#[test]
fn spans_of_commands_and_records_arrive_together_before_the_end_also_at_a_busy_collector() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let traces = Traces::start_with(&PROGRAM, settings(listener.local_addr().unwrap().port())).unwrap();
    let route = Some("/connectors/{connector}/config".to_owned());
    let operation = Operation::http_server(
        &http::HeaderMap::new(),
        &Method::PUT,
        ("/connectors/a/config", route),
    );
    operation.answered(StatusCode::BAD_GATEWAY);
    drop(operation);
    (record_traces().unwrap().export)(&named("poll a"));
    let received = std::thread::spawn(move || {
        receive(&listener, "503 Service Unavailable");
        receive(&listener, "200 OK")
    });

    assert!(traces.end(Duration::from_secs(20)));

    let (head, body) = received.join().unwrap();
    assert!(head.starts_with("post /v1/traces http/1.1\r\n"), "{head}");
    assert!(head.contains("\r\napi-key: open sesame\r\n"), "{head}");
    let request = ExportTraceServiceRequest::decode(body.as_slice()).unwrap();
    let scope = &request.resource_spans[0].scope_spans[0];
    assert_eq!(scope.scope.as_ref().unwrap().name, "towpath");
    let names: Vec<_> = scope.spans.iter().map(|span| &span.name).collect();
    assert_eq!(names, ["PUT /connectors/{connector}/config", "poll a"]);
    let body = String::from_utf8_lossy(&body);
    for text in ["towpath-test", "error.type", "502"] {
        assert!(body.contains(text), "{text}: {body}");
    }
}

#[test]
fn without_a_collector_there_is_nothing_to_end() {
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
fn a_collector_that_is_away_is_told_once_without_secrets() {
    // The listener is dropped immediately, which leaves a closed port.
    let port = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .port();
    let settings = settings(port);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _inside = runtime.enter();
    let resource = to_otlp_resource(&resource(&PROGRAM, &settings));
    let mut exporter = Exporter::new(settings.target.as_ref().unwrap(), &resource).unwrap();
    let log = logged(|| {
        for _ in 0..2 {
            runtime.block_on(exporter.send(named("a")));
        }
    });
    assert_eq!(log.lines().count(), 1, "{log}");
    assert!(
        log.contains("traces cannot be exported") && log.contains("onnection refused"),
        "{log}"
    );
    assert!(!log.contains("sesame"), "{log}");
}

#[test]
fn a_file_that_is_no_certificate_is_refused_with_its_variable() {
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
fn spans_leave_in_batches_and_those_without_room_are_told_of_once() {
    let queue = Queue::new(Batching {
        room: 5,
        batch: 2,
        delay: Duration::MAX,
    });
    let log = logged(|| (0..100).for_each(|_| queue.add(&named("a"))));
    assert!(log.contains("OTEL_BSP_MAX_QUEUE_SIZE"), "{log}");
    assert_eq!(log.lines().count(), 1, "{log}");
    let batches = || Vec::from_iter(std::iter::from_fn(|| queue.take()).map(|spans| spans.count()));
    assert_eq!(batches(), [2, 2, 1]);
    queue.add(&named("a"));
    assert_eq!(batches(), [1], "there is room again");
}
