//! Change data capture (CDC) for MySQL and MariaDB, in two formats.
//!
//! - `debezium` has the configuration, records and offsets of Debezium's connectors.
//! - `ordered` is the source of an ordered copy (`copy.ordered`).
//! - `catalog` has what both know of the captured tables, and the order of validation's checks.
//! - `server` has the connections, the binlog position and the checks of the server.
//!
//! The formats never import each other, and `server` and `catalog` import neither. `keys` and `settings` describe the
//! whole configuration. Only `connector` and `validation` choose between the formats.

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
