//! The Elasticsearch and OpenSearch sink connector. It writes records as documents in bulk requests, and retries do not
//! create duplicates. It accepts the configurations of Confluent's and Aiven's connectors.

mod added_partitions;
mod bulk;
mod clock;
mod config;
mod connector;
mod deliver;
mod document;
mod events;
mod history;
mod identity;
mod live;
mod mapping;
mod moved_keys;
mod naming;
mod payload;
mod prepare;
mod rejections;
mod repeats;
mod stalls;
mod targets;
mod task;
mod tracker;
mod verify;
mod versions;
mod writer;

pub use connector::ElasticsearchSinkConnector;
pub use task::ElasticsearchSinkTask;

use towpath_connect::{Plugin, PluginFactory};
use towpath_search_client::flavour::Flavour;

use crate::config::AIVEN_ELASTICSEARCH;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The plugins of this crate.
pub fn plugins() -> Vec<Plugin> {
    vec![
        Plugin {
            class: "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector",
            // Aiven's fork is an alias, because a second plugin would make `ElasticsearchSinkConnector` ambiguous.
            aliases: &[AIVEN_ELASTICSEARCH],
            version: VERSION,
            config_def: || {
                config::keys::confluent()
                    .probe_claims_with(|config| Box::pin(identity::probe(Flavour::Confluent, config)))
            },
            factory: PluginFactory::Sink(|| Box::new(ElasticsearchSinkConnector::new(Flavour::Confluent))),
        },
        Plugin {
            class: "io.aiven.kafka.connect.opensearch.OpenSearchSinkConnector",
            aliases: &[
                "io.aiven.kafka.connect.opensearch.OpensearchSinkConnector",
                "OpensearchSinkConnector",
                "OpensearchSink",
            ],
            version: VERSION,
            config_def: || {
                config::keys::opensearch()
                    .probe_claims_with(|config| Box::pin(identity::probe(Flavour::OpenSearch, config)))
            },
            factory: PluginFactory::Sink(|| Box::new(ElasticsearchSinkConnector::new(Flavour::OpenSearch))),
        },
    ]
}
