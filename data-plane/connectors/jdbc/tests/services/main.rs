//! Tests the connectors against real databases, through the plugin traits. Each test has its own database, so tests run
//! in parallel; tests that disrupt a server get their own server.

#![cfg(test)]

mod certificates;
mod conformance;
mod databases;
mod ddl_proxy;
mod discovery;
mod driver_properties;
mod events;
mod fake_mysql;
mod kafka;
mod late_rows;
mod logins;
mod look_back;
mod mariadb;
mod mariadb_types;
mod ordered;
mod outages;
mod pipeline;
mod postgres;
mod postgres_types;
mod queries;
mod reused_ids;
mod runs;
mod silent_servers;
mod sink_changes;
mod sink_configurations;
mod sink_copies;
mod sink_debezium;
mod sink_dropped_tables;
mod sink_errors;
mod sink_events;
mod sink_evolution;
mod sink_existing_tables;
mod sink_grants;
mod sink_locks;
mod sink_many_tables;
mod sink_mariadb_sqlite;
mod sink_model;
mod sink_outages;
mod sink_postgres;
mod sink_restores;
mod sink_rollback;
mod sink_source_types;
mod sink_type_changes;
mod sink_values;
mod sink_verify;
mod sinks;
mod sqlite;
mod streaming;
mod timestamp_bounds;
mod tls;
mod validation;
mod warnings;
