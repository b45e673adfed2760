//! Change data capture for PostgreSQL. The connector reads a snapshot of the captured tables, and then the changes of a
//! logical replication slot with the `pgoutput` plugin. Its configuration, records and offsets are Debezium's,
//! unless it is the source of an ordered copy.

pub mod leftovers;

mod auto_backfill;
mod captured;
mod claims;
mod connector;
mod database;
mod gap;
mod identity_trigger;
mod keys;
mod messages;
mod monitor;
mod on_demand;
mod ordered;
mod partitions;
mod position;
mod publication;
mod record_key;
mod records;
mod resources;
mod row_reader;
mod server_history;
mod settings;
mod slot;
mod snapshot;
mod standby_names;
mod stream;
mod task;
mod validation;
mod writes;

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
