//! Tests the metrics requests that a collector receives.

use std::io::Read as _;

use flate2::read::GzDecoder;
use http::HeaderMap;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use prost::Message as _;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use url::Url;

use super::*;
use crate::collector::to_otlp_resource;
use crate::metrics::Kind;
use crate::settings::Protocol;

/// Accepts the next request, responds with `status`, and returns the request's head and body.
async fn request(listener: &TcpListener, status: &str) -> (String, Vec<u8>) {
    let (stream, _) = listener.accept().await.unwrap();
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        stream.read_line(&mut head).await.unwrap();
    }
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap()];
    stream.read_exact(&mut body).await.unwrap();
    let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    stream.write_all(answer.as_bytes()).await.unwrap();
    (head, body)
}

#[tokio::test]
async fn a_collector_that_was_away_gets_the_next_metrics() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/v1/metrics", listener.local_addr().unwrap());
    let target = Target {
        protocol: Protocol::Http,
        url: Url::parse(&url).unwrap(),
        headers: HeaderMap::new(),
        timeout: Duration::from_secs(10),
        is_compressed: true,
        certificate: None,
    };
    let attributes = [opentelemetry::KeyValue::new("service.name", "towpath-worker")];
    let resource = opentelemetry_sdk::Resource::builder_empty().with_attributes(attributes);
    let export = MetricExport::new(
        (target, Duration::from_millis(5)),
        to_otlp_resource(&resource.build()),
    );
    let collect = |out: &mut dyn Samples| {
        out.family("records_total", Kind::Counter, "records");
        out.sample(&[("task", "0".into())], 7.0);
    };
    let collected = async {
        request(&listener, "500 Internal Server Error").await;
        request(&listener, "200 OK").await
    };
    let (head, body) = tokio::select! {
        request = collected => request,
        () = export.run(Arc::new(collect)) => panic!("it goes on for ever"),
    };
    assert!(head.starts_with("POST /v1/metrics HTTP/1.1\r\n"), "{head}");
    assert!(
        head.contains("\r\ncontent-type: application/x-protobuf\r\n"),
        "{head}"
    );
    let mut plain = Vec::new();
    GzDecoder::new(body.as_slice()).read_to_end(&mut plain).unwrap();
    let sent = ExportMetricsServiceRequest::decode(plain.as_slice()).unwrap();
    let about = &sent.resource_metrics[0];
    assert_eq!(about.resource.as_ref().unwrap().attributes[0].key, "service.name");
    let metric = &about.scope_metrics[0].metrics[0];
    assert_eq!(metric.name, "records_total");
    let Some(Data::Sum(sum)) = &metric.data else {
        panic!("{metric:?}");
    };
    let point = &sum.data_points[0];
    assert_eq!(point.attributes[0].key, "task");
    assert!(point.start_time_unix_nano > 0 && point.start_time_unix_nano <= point.time_unix_nano);
}
