//! The HTTP sink: sends records to an endpoint, in order and at least once. Accepts the configurations of Confluent's and
//! Aiven's connectors. `message` encodes records, `sender` queues and retries them, and `endpoint` makes the requests.

mod addresses;
mod body;
mod client;
mod connector;
mod endpoint;
mod keys;
mod message;
mod oauth;
mod reporter;
mod retry;
mod sender;
mod settings;
mod task;
mod template;
mod unsupported;

use towpath_connect::{Plugin, PluginFactory};
use towpath_connector_kit::ConnectorClass;

use crate::connector::HttpSinkConnector;
use crate::keys::Flavour;

/// The plugins of this crate.
pub fn plugins() -> Vec<Plugin> {
    vec![
        Plugin {
            class: "io.confluent.connect.http.HttpSinkConnector",
            // Aiven's class has the same short names. These aliases make the short names resolve to Confluent's class.
            aliases: &["HttpSinkConnector", "HttpSink"],
            version: env!("CARGO_PKG_VERSION"),
            config_def: || Flavour::Confluent.keys(),
            factory: PluginFactory::Sink(|| Box::new(HttpSinkConnector::new(Flavour::Confluent))),
        },
        Plugin {
            class: "io.aiven.kafka.connect.http.HttpSinkConnector",
            aliases: &[],
            version: env!("CARGO_PKG_VERSION"),
            config_def: || Flavour::Aiven.keys(),
            factory: PluginFactory::Sink(|| Box::new(HttpSinkConnector::new(Flavour::Aiven))),
        },
    ]
}
