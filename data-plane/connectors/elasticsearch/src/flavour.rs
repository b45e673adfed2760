//! [`Flavour`] selects Confluent's or Aiven's Java connector, which differ in key names, defaults and class names.

use towpath_connect::ConfigMap;

use crate::config::events;

/// The class of Aiven's fork of Confluent's connector (version 5). It is treated as [`Flavour::Confluent`], except that
/// `behavior.on.null.values` defaults to `ignore`.
pub(crate) const AIVEN_ELASTICSEARCH: &str = "io.aiven.connect.elasticsearch.ElasticsearchSinkConnector";

/// Which Java connector's keys a configuration uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flavour {
    /// Confluent's Elasticsearch sink.
    Confluent,
    /// Aiven's OpenSearch sink.
    OpenSearch,
}

impl Flavour {
    /// Derives the flavour from `connector.class`, which may be an alias.
    pub(crate) fn from_config(config: &ConfigMap) -> Self {
        let class = config.get("connector.class").unwrap_or_default();
        if class.to_ascii_lowercase().contains("opensearch") {
            Self::OpenSearch
        } else {
            Self::Confluent
        }
    }

    pub(crate) fn task_class(self) -> &'static str {
        match self {
            Self::Confluent => "io.confluent.connect.elasticsearch.ElasticsearchSinkTask",
            Self::OpenSearch => "io.aiven.kafka.connect.opensearch.OpenSearchSinkTask",
        }
    }

    /// The key that selects whether documents are replaced or merged.
    pub(crate) fn write_method_key(self) -> &'static str {
        match self {
            Self::Confluent => "write.method",
            Self::OpenSearch => "index.write.method",
        }
    }

    /// The prefix of the standard `ssl.*` keys.
    pub(crate) fn tls_prefix(self) -> &'static str {
        match self {
            Self::Confluent => "elastic.https.",
            Self::OpenSearch => "connection.",
        }
    }

    /// Adds the defaults that depend on `connector.class`.
    pub(crate) fn with_class_defaults(self, config: &ConfigMap) -> ConfigMap {
        const NULL_VALUES: &str = "behavior.on.null.values";
        let mut config = config.clone();
        let is_fork = config.get("connector.class") == Some(AIVEN_ELASTICSEARCH);
        if is_fork && !config.contains_key(NULL_VALUES) && !events::unwraps(&config) {
            config.insert(NULL_VALUES, "ignore");
        }
        config
    }
}
