//! The Elasticsearch and OpenSearch sink connector. It writes records as documents in bulk requests, and retries do not
//! create duplicates. It accepts the configurations of Confluent's and Aiven's connectors.

mod admin;
mod bulk;
mod client;
mod config;
mod connector;
mod deliver;
mod document;
mod events;
mod flavour;
mod identity;
mod live;
mod login;
mod mapping;
mod naming;
mod ordered;
mod payload;
mod prepare;
mod reason;
mod rejections;
mod repeats;
mod requests;
mod retry;
mod scroll;
mod stalls;
mod targets;
mod task;
mod tracker;
mod verify;
mod versions;
mod writer;

pub use connector::ElasticsearchSinkConnector;
pub use ordered::SearchTarget;
pub use task::ElasticsearchSinkTask;

use towpath_connect::{Plugin, PluginFactory};

use crate::flavour::{AIVEN_ELASTICSEARCH, Flavour};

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
