//! Metrics that Java connectors and tasks register themselves: Kafka Connect's group `plugins`.

use std::collections::BTreeMap;

use towpath_plugin_catalog::interned;
use towpath_plugin_host::PluginMetric;
use towpath_telemetry::metrics::{Kind, Label, Samples};

pub(super) fn write_plugins(out: &mut dyn Samples, metrics: &[PluginMetric]) {
    // Deduplicate by labels: while a task moves to a new JVM, both may report it, and a scrape must not repeat a
    // series.
    let mut families: BTreeMap<String, BTreeMap<Vec<Label<'_>>, &PluginMetric>> = BTreeMap::new();
    for metric in metrics {
        let name = identifier(&format!("kafka_connect_plugins_{}", metric.name));
        let tags = metric.tags.iter();
        let labels: BTreeMap<_, _> = tags
            .map(|(key, value)| (interned(&identifier(key)), value.into()))
            .collect();
        families
            .entry(name)
            .or_default()
            .insert(labels.into_iter().collect(), metric);
    }

    for (name, series) in &families {
        let kind = if name.ends_with("_total") {
            Kind::Counter
        } else {
            Kind::Gauge
        };
        let help = series.values().next().map_or("", |metric| &metric.description);
        out.family(name, kind, &help.replace(['\n', '\r', '\\'], " "));
        for (labels, metric) in series {
            out.sample(labels, metric.value.unwrap_or(f64::NAN));
        }
    }
}

/// Converts a name into a valid Prometheus identifier.
pub(super) fn identifier(name: &str) -> String {
    let name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    if name.starts_with(|c: char| c.is_ascii_alphabetic()) {
        name
    } else {
        format!("tag_{name}")
    }
}
