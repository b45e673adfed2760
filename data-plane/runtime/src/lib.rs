//! Runs connectors and tasks.

pub mod alteration;
pub mod clients;
pub mod connector_file;
mod connector_instance;
mod dead_letters;
pub mod diagnostics;
pub mod errors;
pub mod meter;
pub mod offsets;
pub mod pipeline;
pub mod plugin;
pub mod plugin_view;
pub mod properties;
pub mod secrets;
mod topic_creation;
pub mod traces;
pub mod tracker;
pub mod unit;
pub mod validation;
pub mod worker_config;
