//! JDBC source and sink connectors for MySQL, MariaDB, PostgreSQL and SQLite. The source copies tables or query results
//! to topics, including rows added later; the sink (in `sink`) writes records to tables. Configuration keys, offsets
//! and records match the Java JDBC connectors, but each database is accessed through a native client, without JDBC or a
//! JVM.

mod keys;
mod sink;
mod source;

use towpath_connect::{Plugin, PluginFactory};

use crate::source::connector::JdbcSourceConnector;

/// Which vendor's keys and defaults apply. Both share one implementation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flavour {
    Confluent,
    Aiven,
}

/// The connectors of this crate.
pub fn plugins() -> Vec<Plugin> {
    let mut all = sources();
    all.extend(sink::plugins());
    all
}

fn sources() -> Vec<Plugin> {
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
