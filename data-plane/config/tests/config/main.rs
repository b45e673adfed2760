//! Tests of connector validation and of the files that a worker starts with. `golden` compares validation against Kafka
//! Connect 4.3.1.
#![cfg(test)]

mod client_overrides;
mod cloud_events;
mod connector_files;
mod converters;
mod debezium;
mod debezium_stages;
mod environment;
mod fixture;
mod framework_keys;
mod golden;
mod listeners;
mod local_plugins;
mod ordered_copies;
mod parsing;
mod plugin_versions;
mod plugin_views;
mod properties;
mod secrets;
mod sinks;
mod sources;
mod tenants;
mod transforms_and_predicates;
mod validation_errors;
mod warnings;
mod worker_keys;
mod worker_warnings;
mod written_files;
