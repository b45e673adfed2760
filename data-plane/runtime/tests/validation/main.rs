//! Tests of connector configuration validation through the public functions. `golden` compares against Kafka Connect
//! 4.3.1, and the other modules test individual rules.
#![cfg(test)]

mod client_overrides;
mod converters;
mod embedded;
mod fixture;
mod framework_keys;
mod golden;
mod local_plugins;
mod parsing;
mod plugin_versions;
mod plugin_views;
mod refusals;
mod secrets;
mod sinks;
mod sources;
mod warnings;
