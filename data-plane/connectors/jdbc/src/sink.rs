//! The JDBC sink, which writes each batch of records in one transaction. `task` receives the batches; `plan` and
//! `layout` map a schema to columns; `tables` and `ddl` create missing tables and columns; `binding` and `conversion`
//! fit the fields to a table's columns; `batch` groups rows; and `writer` writes them through a `Store` from `engines`.
//! `capacity` checks that values fit their columns, and `row_faults` lists the errors that make a bad record. For change
//! events, `evolution` alters columns and keys, and `source_types` keeps the column types of the source.
//! `offsets` keeps positions in the database, and `locks` and `parking` keep a locked table from stopping the others.
//! `debezium` adapts the sink to Debezium's class, and `verify` reads the tables back for `kcctl verify`.

mod batch;
mod binding;
mod capacity;
mod cell;
mod change;
mod connector;
mod conversion;
mod ddl;
mod debezium;
mod engines;
mod evolution;
mod identity;
mod isolation;
mod json;
mod key_mark;
mod keys;
mod layout;
mod locks;
mod naming;
mod new_columns;
mod offsets;
mod parking;
mod parsing;
mod plan;
mod prefetch;
mod reading;
mod retries;
mod rounding;
mod row_faults;
mod settings;
mod source_types;
mod sqlite_dates;
mod sqlite_pragmas;
mod store;
mod tables;
mod task;
mod text;
mod validation;
mod verify;
mod writer;

use towpath_connect::{Plugin, PluginFactory};

use crate::keys::Flavour;
use connector::JdbcSinkConnector;
use keys::sink_definition;
use settings::SinkClass;

pub(crate) fn plugins() -> Vec<Plugin> {
    vec![
        Plugin {
            class: "io.confluent.connect.jdbc.JdbcSinkConnector",
            // The other classes have the same short names. These aliases resolve them to Confluent's.
            aliases: &["JdbcSinkConnector", "JdbcSink"],
            version: env!("CARGO_PKG_VERSION"),
            config_def: || {
                sink_definition(Flavour::Confluent).probe_claims_with(|config| {
                    Box::pin(identity::probe(SinkClass::Jdbc(Flavour::Confluent), config))
                })
            },
            factory: PluginFactory::Sink(|| {
                Box::new(JdbcSinkConnector::new(SinkClass::Jdbc(Flavour::Confluent)))
            }),
        },
        Plugin {
            class: "io.aiven.connect.jdbc.JdbcSinkConnector",
            aliases: &[],
            version: env!("CARGO_PKG_VERSION"),
            config_def: || {
                sink_definition(Flavour::Aiven).probe_claims_with(|config| {
                    Box::pin(identity::probe(SinkClass::Jdbc(Flavour::Aiven), config))
                })
            },
            factory: PluginFactory::Sink(|| {
                Box::new(JdbcSinkConnector::new(SinkClass::Jdbc(Flavour::Aiven)))
            }),
        },
        Plugin {
            class: "io.debezium.connector.jdbc.JdbcSinkConnector",
            aliases: &[],
            version: env!("CARGO_PKG_VERSION"),
            config_def: || {
                keys::debezium::definition()
                    .probe_claims_with(|config| Box::pin(identity::probe(SinkClass::Debezium, config)))
            },
            factory: PluginFactory::Sink(|| Box::new(JdbcSinkConnector::new(SinkClass::Debezium))),
        },
    ]
}
