//! The test data source: random records from an annotated Avro schema, configured like Confluent's Datagen connector.

mod annotations;
mod connector;
mod dialect;
mod generator;
mod literal;
mod schema;
mod schema_text;
mod settings;
mod task;
mod text;

use towpath_connect::{Plugin, PluginFactory};

/// The plugins of this crate.
pub fn plugins() -> Vec<Plugin> {
    vec![Plugin {
        class: "io.confluent.kafka.connect.datagen.DatagenConnector",
        aliases: &[],
        version: env!("CARGO_PKG_VERSION"),
        config_def: settings::keys,
        factory: PluginFactory::Source(|| Box::<connector::DatagenConnector>::default()),
    }]
}
