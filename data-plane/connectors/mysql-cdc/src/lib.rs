//! Change data capture (CDC) for MySQL and MariaDB, with the configuration, records and offsets of Debezium's connectors.
//!
//! The task reads a snapshot and then the binlog, as a replica does. The binlog has no column names, so the task keeps the
//! tables' definitions at its position, and stores their changes in Debezium's schema history.

mod catalog;
mod connector;
mod debezium;
mod hash;
mod keys;
mod ordered;
mod server;
mod settings;
mod stored;
mod validation;

use towpath_connect::{Plugin, PluginFactory};
use towpath_connector_kit::ConnectorClass;

use crate::connector::BinlogConnector;
use crate::keys::Class;

/// The connectors of this crate.
pub fn plugins() -> Vec<Plugin> {
    vec![
        Plugin {
            class: "io.debezium.connector.mysql.MySqlConnector",
            aliases: &[],
            version: env!("CARGO_PKG_VERSION"),
            config_def: || Class::MySql.keys(),
            factory: PluginFactory::Source(|| Box::new(BinlogConnector::new(Class::MySql))),
        },
        Plugin {
            class: "io.debezium.connector.mariadb.MariaDbConnector",
            aliases: &[],
            version: env!("CARGO_PKG_VERSION"),
            config_def: || Class::MariaDb.keys(),
            factory: PluginFactory::Source(|| Box::new(BinlogConnector::new(Class::MariaDb))),
        },
    ]
}
