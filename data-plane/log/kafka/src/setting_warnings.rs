//! Reports unsupported client settings during validation, and marks those that block a new connector.

use towpath_connect::ConfigMap;
use towpath_connect::config_def::ConfigWarning;
use towpath_kafka_api::{Client, ClientSettings};

use crate::config::{self, Layer};

/// Keys that name Java classes which see, change or route every record.
const PRODUCER_CLASS_KEYS: &[&str] = &[
    "partitioner.class",
    "interceptor.classes",
    "key.serializer",
    "value.serializer",
];
const CONSUMER_CLASS_KEYS: &[&str] = &["interceptor.classes", "key.deserializer", "value.deserializer"];

/// Packages whose classes are safe to ignore: Kafka's own, which are translated, and monitoring interceptors.
const HARMLESS_PACKAGES: [&str; 6] = [
    "org.apache.kafka.",
    "io.confluent.monitoring.clients.interceptor.",
    "io.opentelemetry.instrumentation.kafkaclients.",
    "io.opentracing.contrib.kafka.",
    "brave.kafka.interceptor.",
    "com.hortonworks.smm.kafka.monitoring.interceptors.",
];

pub(crate) fn find(worker: &ConfigMap, settings: ClientSettings<'_>) -> Vec<ConfigWarning> {
    let override_prefix = settings.client.override_prefix();
    let prefix = override_prefix.trim_end_matches("override.");
    let inherited = worker.with_prefix(prefix);
    let layers = [(prefix, &inherited), (override_prefix, settings.overrides)]
        .map(|(prefix, settings)| Layer { prefix, settings });

    let defaults = [(
        "bootstrap.servers",
        worker.get("bootstrap.servers").unwrap_or_default(),
    )];
    let translated = if settings.is_transactional {
        config::translate_transactional("validation", &defaults, &layers)
    } else {
        config::translate(settings.client, &defaults, &layers)
    };

    let mut others: Vec<ConfigWarning> = match translated {
        Ok(translated) => {
            let warnings = translated.warnings.into_iter();
            warnings
                .map(|warning| ConfigWarning::new(warning.key, warning.what_happens))
                .collect()
        }
        // Ignore the error: the worker's unprefixed settings, which admin clients inherit, may supply what is missing.
        Err(_) if settings.client == Client::Admin => Vec::new(),
        Err(error) => {
            let problems = error.problems.into_iter();
            let message = |text| format!("{text}; the client cannot be created until this is fixed");
            problems
                .map(|problem| ConfigWarning::new(&problem.key, message(problem.reason())))
                .collect()
        }
    };

    let mut warnings = custom_classes(settings.client, &layers);
    // An empty override disables a class that the worker configuration sets, so it needs no warning.
    let is_empty = |key: &str| {
        let name = key.strip_prefix(override_prefix);
        name.and_then(|name| settings.overrides.get(name))
            .is_some_and(|value| value.trim().is_empty())
    };
    others.retain(|other| !is_empty(&other.key) && warnings.iter().all(|warning| warning.key != other.key));
    warnings.extend(others);
    warnings
}

fn custom_classes(client: Client, layers: &[Layer<'_>]) -> Vec<ConfigWarning> {
    let keys = match client {
        Client::Producer => PRODUCER_CLASS_KEYS,
        Client::Consumer => CONSUMER_CLASS_KEYS,
        Client::Admin => &[],
    };
    let is_custom = |class: &str| {
        !class.is_empty() && !HARMLESS_PACKAGES.iter().any(|package| class.starts_with(package))
    };
    let check = |key: &&str| {
        let (prefix, classes) = layers
            .iter()
            .rev()
            .find_map(|layer| Some((layer.prefix, layer.settings.get(key)?)))?;
        let message = "Kafka clients do not load Java classes, and this class may decide what is written or where; \
                       remove the key, or do its work in a transform or converter";
        let has_custom = classes.split(',').map(str::trim).any(is_custom);
        has_custom.then(|| ConfigWarning::blocking(format!("{prefix}{key}"), message))
    };
    keys.iter().filter_map(check).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    type Entries<'a> = &'a [(&'a str, &'a str)];

    fn found(client: Client, worker: Entries<'_>, overrides: Entries<'_>) -> Vec<(String, bool)> {
        let servers = [("bootstrap.servers", "broker.invalid:9092")];
        let worker = worker.iter().chain(&servers).copied().collect();
        let settings = ClientSettings {
            client,
            overrides: &overrides.iter().copied().collect(),
            is_transactional: false,
        };
        let warnings = find(&worker, settings).into_iter();
        warnings
            .map(|warning| (warning.key, warning.is_blocking))
            .collect()
    }

    #[test]
    fn custom_class_is_blocking_but_monitoring_interceptor_is_a_warning() {
        let monitor = "io.confluent.monitoring.clients.interceptor.MonitoringProducerInterceptor";
        let both = format!("{monitor}, com.example.Encrypt");
        for (key, value, is_blocking) in [
            ("partitioner.class", "com.example.ByRegion", true),
            ("value.serializer", "com.example.Encrypt", true),
            ("interceptor.classes", both.as_str(), true),
            ("interceptor.classes", monitor, false),
            ("acks", "some", false),
        ] {
            let expected = [(format!("producer.override.{key}"), is_blocking)];
            assert_eq!(found(Client::Producer, &[], &[(key, value)]), expected, "{value}");
        }
    }

    #[test]
    fn worker_interceptor_class_blocks_a_connector_unless_overridden() {
        let worker = [("consumer.interceptor.classes", "com.example.Decrypt")];
        let expected = [("consumer.interceptor.classes".to_owned(), true)];
        assert_eq!(found(Client::Consumer, &worker, &[]), expected);
        assert_eq!(
            found(Client::Consumer, &worker, &[("interceptor.classes", "")]),
            []
        );
        assert_eq!(found(Client::Producer, &worker, &[]), []);
    }
}
