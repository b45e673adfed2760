//! Tests the metrics requests that a collector receives.

use std::io::Read as _;

use flate2::read::GzDecoder;
use http::HeaderMap;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use prost::Message as _;
use towpath_testkit::http::{Mock, reply};
use towpath_testkit::wait_until;
use url::Url;

use super::*;
use crate::collector::to_otlp_resource;
use crate::metrics::Kind;
use crate::settings::Protocol;

#[tokio::test]
async fn metrics_export_resumes_after_a_collector_outage() {
    let mut status = 500;
    let collector = Mock::start(move |_| reply(std::mem::replace(&mut status, 200), ""));
    let url = format!("{}/v1/metrics", collector.url);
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
    let second = || async { collector.requests().into_iter().nth(1) };
    let request = tokio::select! {
        request = wait_until("a second export", Duration::from_secs(60), second) => request.unwrap(),
        () = export.run(Arc::new(collect)) => panic!("it goes on for ever"),
    };

    assert_eq!(request.line(), "POST /v1/metrics");
    assert_eq!(request.headers["content-type"], "application/x-protobuf");

    let mut plain = Vec::new();
    GzDecoder::new(&*request.body).read_to_end(&mut plain).unwrap();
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
