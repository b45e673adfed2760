//! Change data capture for PostgreSQL. The connector reads a snapshot of the captured tables, and then the changes of a
//! logical replication slot with the `pgoutput` plugin. Its configuration, records and offsets are Debezium's,
//! unless it is the source of an ordered copy.
//!
//! - `debezium` has the task that writes Debezium's records, with its snapshots, stream and backfills.
//! - `ordered` is the source of an ordered copy (`copy.ordered`).
//! - `catalog` surveys the captured tables, and maintains the publication.
//! - `server` has the connections, the slot and its feed, and positions in the log.
//!
//! The formats never import each other, and `server` and `catalog` import neither. `keys` and `settings` describe the
//! whole configuration. Only `connector` and `validation` know both formats.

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
        config_def: connector::definition,
        factory: PluginFactory::Source(|| Box::<connector::PostgresConnector>::default()),
    }]
}
