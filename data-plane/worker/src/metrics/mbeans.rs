//! Exports the MBeans that Java plugins register, and the equivalent metrics of native tasks. Debezium's MBeans get the
//! names and labels that its public dashboards query.

use std::collections::BTreeMap;

use towpath_connect::metrics::MBean;
use towpath_plugin_catalog::interned;
use towpath_plugin_host::MBeanSample;
use towpath_telemetry::metrics::{Kind, Label, Samples};

use super::plugins::identifier;

pub(super) fn write_mbeans(out: &mut dyn Samples, samples: &[MBeanSample]) {
    // Deduplicate by labels: while a task moves to a new JVM, both may report it, and a scrape must not repeat a
    // series.
    let mut families: BTreeMap<String, BTreeMap<Vec<Label<'_>>, f64>> = BTreeMap::new();
    for sample in samples {
        let (name, labels) = series(sample);
        let value = sample.value.unwrap_or(f64::NAN);
        families.entry(name).or_default().insert(labels, value);
    }
    for (name, series) in &families {
        out.family(name, Kind::Gauge, "An attribute of an MBean of a plugin");
        for (labels, value) in series {
            out.sample(labels, *value);
        }
    }
}

/// Converts the MBean of a native task.
pub(super) fn samples_of(mbean: MBean) -> impl Iterator<Item = MBeanSample> {
    let attributes = mbean.attributes.into_iter();
    attributes.map(move |(attribute, key, value)| MBeanSample {
        domain: mbean.domain.clone(),
        properties: mbean.properties.clone(),
        attribute: attribute.to_owned(),
        key,
        value: Some(value),
    })
}

fn series(sample: &MBeanSample) -> (String, Vec<Label<'_>>) {
    let MBeanSample {
        domain, attribute, ..
    } = sample;
    let properties = sample.properties.iter();
    let mut labels: BTreeMap<&str, &str> = properties.map(|(key, value)| (&**key, &**value)).collect();

    let is_connector = labels.get("type") == Some(&"connector-metrics");
    let debezium = domain.strip_prefix("debezium.").filter(|_| is_connector);
    if let Some(plugin) = debezium {
        labels.remove("type");
        labels.insert("plugin", plugin);
        if let Some(server) = labels.remove("server") {
            labels.insert("name", server);
        }
    }

    if let Some(key) = &sample.key {
        let is_table = debezium.is_some() && attribute == "RowsScanned";
        labels.insert(if is_table { "table" } else { "key" }, key);
    }

    let name = match debezium {
        Some(_) => format!("debezium_metrics_{attribute}"),
        // Add `mbean_`, so that a plugin's metric cannot collide with one of the worker's.
        None => format!("mbean_{domain}_{attribute}"),
    };

    // Deduplicate again, because two keys may map to the same identifier.
    let labels = labels.into_iter();
    let labels: BTreeMap<_, _> = labels
        .map(|(key, value)| (interned(&identifier(key)), value.into()))
        .collect();
    (identifier(&name), labels.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(mbean: &str, attribute: &str, key: Option<&str>) -> String {
        let (domain, properties) = mbean.split_once(':').unwrap();
        let properties = properties.split(',').map(|pair| pair.split_once('=').unwrap());
        let sample = MBeanSample {
            domain: domain.to_owned(),
            properties: properties
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .collect(),
            attribute: attribute.to_owned(),
            key: key.map(str::to_owned),
            value: None,
        };
        let (name, labels) = series(&sample);
        let labels: Vec<_> = labels
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        format!("{name} {}", labels.join(" "))
    }

    #[test]
    fn debezium_mbeans_get_the_metric_names_of_debezium_dashboards() {
        let snapshot = "debezium.postgres:type=connector-metrics,context=snapshot,server=shop";
        assert_eq!(
            shown(snapshot, "RowsScanned", Some("public.orders")),
            "debezium_metrics_RowsScanned context=snapshot name=shop plugin=postgres table=public.orders"
        );
        let streaming =
            "debezium.sql_server:type=connector-metrics,server=erp,task=0,context=streaming,database=a";
        assert_eq!(
            shown(streaming, "Connected", None),
            "debezium_metrics_Connected context=streaming database=a name=erp plugin=sql_server task=0"
        );
    }

    #[test]
    fn other_mbeans_are_named_by_domain_and_attribute() {
        assert_eq!(
            shown("com.acme:type=source-task,client-id=a", "records-read", None),
            "mbean_com_acme_records_read client_id=a type=source-task"
        );
    }
}
