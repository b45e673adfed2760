//! The JDBC source, which copies tables or query results to topics. `monitor` finds the tables, and `connector` assigns
//! them to tasks. A task's `reader` polls each table, and `work` is one such read: `fence` decides how far it is safe
//! to read, `statement` builds the SQL, and `rows` makes records. `look_back` finds the rows that arrived late.
//! `engines` implements `Session` for each database.

mod connector;
mod cursor;
mod cursor_columns;
mod engines;
mod fence;
mod filter;
mod keys;
mod look_back;
mod monitor;
mod number;
mod offset;
mod outages;
mod query;
mod reader;
mod reused_ids;
mod rows;
mod schema;
mod session;
mod settings;
mod statement;
mod table;
mod task;
mod temporal;
mod types;
mod unread;
mod validation;
mod work;

use towpath_connect::{Plugin, PluginFactory};

use crate::keys::Flavour;
use connector::JdbcSourceConnector;

pub(crate) fn plugins() -> Vec<Plugin> {
    vec![
        Plugin {
            class: "io.confluent.connect.jdbc.JdbcSourceConnector",
            // Aiven's class has the same short names. These aliases make the short names resolve to Confluent's class.
            aliases: &["JdbcSourceConnector", "JdbcSource"],
            version: env!("CARGO_PKG_VERSION"),
            config_def: || keys::definition(Flavour::Confluent),
            factory: PluginFactory::Source(|| Box::new(JdbcSourceConnector::new(Flavour::Confluent))),
        },
        Plugin {
            class: "io.aiven.connect.jdbc.JdbcSourceConnector",
            aliases: &[],
            version: env!("CARGO_PKG_VERSION"),
            config_def: || keys::definition(Flavour::Aiven),
            factory: PluginFactory::Source(|| Box::new(JdbcSourceConnector::new(Flavour::Aiven))),
        },
    ]
}
