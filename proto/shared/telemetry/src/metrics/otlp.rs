//! Encodes metrics as OTLP, with the same names and labels as the Prometheus output.

use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::{
    AggregationTemporality, Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint, ResourceMetrics,
    ScopeMetrics, Sum, number_data_point,
};
use opentelemetry_proto::tonic::resource::v1::Resource;

use super::{DURATION_BOUNDS, HistogramCounts, Kind, Label, Samples};
use crate::traces::SCOPE;

/// The maximum number of data points per request. Collectors accept messages of up to 4 MiB, and a point with its
/// labels takes a few hundred bytes.
const POINTS: usize = 5_000;

/// The timestamps of data points, in nanoseconds since the epoch.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Times {
    /// The time at which the counters were zero.
    pub(super) began: u64,
    pub(super) now: u64,
}

/// Batches samples into OTLP export requests.
pub(super) struct Requests<F> {
    resource: Resource,
    times: Times,
    metrics: Vec<Metric>,
    /// The number of data points in the current request.
    points: usize,
    /// The family that was started but has no sample yet.
    next: Option<(String, Kind, String)>,
    out: F,
}

impl<F: FnMut(ExportMetricsServiceRequest)> Requests<F> {
    /// Creates a batcher that calls `out` with each request as soon as it is full.
    pub(super) fn new(resource: Resource, times: Times, out: F) -> Self {
        Self {
            resource,
            times,
            metrics: Vec::new(),
            points: 0,
            next: None,
            out,
        }
    }

    /// Emits the last request.
    pub(super) fn finish(mut self) {
        self.flush();
    }

    fn flush(&mut self) {
        let metrics = std::mem::take(&mut self.metrics);
        self.points = 0;
        if metrics.is_empty() {
            return;
        }
        (self.out)(ExportMetricsServiceRequest {
            resource_metrics: vec![ResourceMetrics {
                resource: Some(self.resource.clone()),
                scope_metrics: vec![ScopeMetrics {
                    scope: Some(InstrumentationScope {
                        name: SCOPE.to_owned(),
                        ..InstrumentationScope::default()
                    }),
                    metrics,
                    ..ScopeMetrics::default()
                }],
                ..ResourceMetrics::default()
            }],
        });
    }

    /// Returns the current family's metric in the current request, starting a new request if this one is full.
    fn metric(&mut self) -> Option<&mut Data> {
        if self.points >= POINTS {
            let last = self.metrics.last();
            let again = last.map(|last| (last.name.clone(), kind_of(last), last.description.clone()));
            self.flush();
            self.next = self.next.take().or(again);
        }
        if let Some((name, kind, description)) = self.next.take() {
            self.metrics.push(Metric {
                name,
                description,
                data: Some(empty(kind)),
                ..Metric::default()
            });
        }
        self.points += 1;
        self.metrics.last_mut()?.data.as_mut()
    }
}

impl<F: FnMut(ExportMetricsServiceRequest)> Samples for Requests<F> {
    fn family(&mut self, name: &str, kind: Kind, help: &str) {
        self.next = Some((name.to_owned(), kind, help.to_owned()));
    }

    fn sample(&mut self, labels: &[Label<'_>], value: f64) {
        // Skip NaN (an average of no values). Only the Prometheus output needs NaN, because there a missing series
        // looks like a dead process.
        if value.is_nan() {
            return;
        }
        let point = NumberDataPoint {
            attributes: attributes(labels),
            start_time_unix_nano: self.times.began,
            time_unix_nano: self.times.now,
            value: Some(number_data_point::Value::AsDouble(value)),
            ..NumberDataPoint::default()
        };
        match self.metric() {
            Some(Data::Gauge(gauge)) => gauge.data_points.push(point),
            Some(Data::Sum(sum)) => sum.data_points.push(point),
            _ => {}
        }
    }

    fn histogram(&mut self, labels: &[Label<'_>], counts: &HistogramCounts) {
        let point = HistogramDataPoint {
            attributes: attributes(labels),
            start_time_unix_nano: self.times.began,
            time_unix_nano: self.times.now,
            count: counts.total(),
            sum: Some(counts.sum),
            bucket_counts: counts.counts.to_vec(),
            explicit_bounds: DURATION_BOUNDS.to_vec(),
            ..HistogramDataPoint::default()
        };
        if let Some(Data::Histogram(histogram)) = self.metric() {
            histogram.data_points.push(point);
        }
    }
}

fn empty(kind: Kind) -> Data {
    let cumulative = AggregationTemporality::Cumulative.into();
    match kind {
        Kind::Counter => Data::Sum(Sum {
            aggregation_temporality: cumulative,
            is_monotonic: true,
            ..Sum::default()
        }),
        Kind::Gauge | Kind::Untyped => Data::Gauge(Gauge::default()),
        Kind::Histogram => Data::Histogram(Histogram {
            aggregation_temporality: cumulative,
            ..Histogram::default()
        }),
    }
}

fn kind_of(metric: &Metric) -> Kind {
    match &metric.data {
        Some(Data::Sum(_)) => Kind::Counter,
        Some(Data::Histogram(_)) => Kind::Histogram,
        _ => Kind::Gauge,
    }
}

fn attribute(key: &str, value: &str) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue {
            value: Some(Value::StringValue(value.to_owned())),
        }),
        ..KeyValue::default()
    }
}

fn attributes(labels: &[Label<'_>]) -> Vec<KeyValue> {
    labels.iter().map(|(key, value)| attribute(key, value)).collect()
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use super::*;

    #[test]
    fn large_metric_family_is_split_across_requests() {
        let mut requests = Vec::new();
        let times = Times { began: 1, now: 2 };
        let mut out = Requests::new(Resource::default(), times, |request| requests.push(request));
        out.family("empty", Kind::Gauge, "");

        out.family("records_total", Kind::Counter, "records");
        for task in 0..POINTS + 3 {
            out.sample(&[("task", Cow::Owned(task.to_string()))], 7.0);
        }
        out.family("ratio", Kind::Gauge, "");
        out.sample(&[], f64::NAN);
        out.sample(&[], 0.5);
        out.finish();

        let metrics = |request: &ExportMetricsServiceRequest| -> Vec<(String, usize)> {
            let metrics = &request.resource_metrics[0].scope_metrics[0].metrics;
            let points = |metric: &Metric| match metric.data.as_ref().unwrap() {
                Data::Sum(sum) => {
                    assert!(sum.is_monotonic);
                    sum.data_points.len()
                }
                Data::Gauge(gauge) => gauge.data_points.len(),
                other => panic!("{other:?}"),
            };
            metrics
                .iter()
                .map(|metric| (metric.name.clone(), points(metric)))
                .collect()
        };
        let found: Vec<_> = requests.iter().map(metrics).collect();
        let named = |name: &str, points| (name.to_owned(), points);
        assert_eq!(
            found,
            [
                vec![named("records_total", POINTS)],
                vec![named("records_total", 3), named("ratio", 1)],
            ]
        );
    }
}
