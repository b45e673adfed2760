//! Change data capture for PostgreSQL. The connector reads a snapshot of the captured tables, and then the changes of a
//! logical replication slot with the `pgoutput` plugin. Its configuration, records and offsets are Debezium's,
//! unless it is the source of an ordered copy.

pub mod leftovers;

mod catalog;
mod claims;
mod connector;
mod debezium;
mod keys;
mod ordered;
mod server;
mod settings;
mod validation;

use towpath_connect::{Plugin, PluginFactory};

/// The connector of this crate.
pub fn plugins() -> Vec<Plugin> {
    vec![Plugin {
        class: "io.debezium.connector.postgresql.PostgresConnector",
        aliases: &[],
        version: env!("CARGO_PKG_VERSION"),
        config_def: keys::definition,
        factory: PluginFactory::Source(|| Box::<connector::PostgresConnector>::default()),
    }]
}
